//! How real servers are checked.

use std::net::SocketAddr;
use std::time::Duration;

use lvsmesh_core::model::{By, Check, CheckKind, HeaderValue, HttpCheck, Method, Pattern, Through};

use super::writer::{Writer, quoted, seconds};

impl Writer {
    /// The block inside a real server. `usual`: the interval that the virtual server says.
    pub(super) fn check(&mut self, check: &Check, at: SocketAddr, usual: Duration) {
        let page = check.page.clone().unwrap_or_default();
        match check.kind {
            CheckKind::Tcp | CheckKind::Tls | CheckKind::Grpc | CheckKind::Grpcs => {
                self.block("TCP_CHECK", |out| out.timing(check, usual));
            }
            CheckKind::Ping => self.block("PING_CHECK", |out| out.timing(check, usual)),
            CheckKind::Http => self.block("HTTP_GET", |out| out.page_check(check, &page, usual)),
            CheckKind::Https => self.block("SSL_GET", |out| out.page_check(check, &page, usual)),
            CheckKind::Command => self.misc_check(check, at, usual),
            CheckKind::File => self.file_check(check),
            CheckKind::Smtp => self.block("SMTP_CHECK", |out| {
                if let Some(helo) = &check.helo {
                    out.line(format_args!("helo_name {helo}"));
                }
                out.timing(check, usual);
            }),
            CheckKind::Udp => self.block("UDP_CHECK", |out| {
                let exchange = check.exchange.clone().unwrap_or_default();
                let payload = Pattern::read(&exchange.payload).unwrap_or_default();
                out.line(format_args!("payload {payload}"));
                if let Some(reply) = &exchange.reply {
                    let reply = Pattern::read(reply).unwrap_or_default();
                    out.line(format!("require_reply {reply}").trim_end());
                    // It would take a shorter answer for one that begins so, and refuse more than 255 bytes.
                    out.line(format_args!("min_reply_length {}", reply.len()));
                    out.line("max_reply_length 65535");
                }
                out.timing(check, usual);
            }),
            CheckKind::Dns => self.block("DNS_CHECK", |out| {
                let lookup = check.lookup.clone().unwrap_or_default();
                out.line(format_args!("type {}", lookup.record.name().to_uppercase()));
                out.line(format_args!("name {}", lookup.name));
                out.timing(check, usual);
            }),
        }
    }

    /// What keepalived does differently.
    pub(super) fn check_notes(&mut self, pool: &str, check: &Check) {
        let unknown = check.command.as_ref().filter(|name| self.check_script(name).is_none());
        let mut note = |applies: bool, what: &str| {
            if applies {
                self.note(format!("pool {pool}: {what}"));
            }
        };
        note(check.kind == CheckKind::Tls, "keepalived has no TLS-only health check");
        note(check.kind.is_grpc(), "keepalived checks gRPC servers only with a TCP connection");
        if let Some(command) = unknown {
            let what = format!(
                "add a MISC_CHECK with the program named `{command}` in `agent.toml`, or export with --agent-config"
            );
            note(true, &what);
        }
        note(check.dynamic && unknown.is_some(), "add `misc_dynamic` to that MISC_CHECK");
        note(check.source.is_some(), "add `bindto` with the director's own address");
        note(
            check.kind == CheckKind::Https && check.verify,
            "keepalived does not verify certificates",
        );
        let head = check.page.as_ref().is_some_and(|page| page.method == Method::Head);
        note(head, "keepalived always uses GET");
        note(
            check.page.as_ref().is_some_and(|page| page.http2),
            "keepalived does not support HTTP/2",
        );
        let headers = check
            .page
            .as_ref()
            .is_some_and(|page| page.headers.len() > check.host_header().iter().len());
        note(headers, "keepalived cannot send custom headers");
        note(
            check.through == Through::Vip,
            "keepalived cannot probe a real server through the VIP",
        );
        note(check.by != By::Director, "keepalived cannot run health checks on the real server");
        note(check.rise > 1, "keepalived has no `rise`: one success is enough");
    }

    fn page_check(&mut self, check: &Check, page: &HttpCheck, usual: Duration) {
        self.block("url", |out| {
            out.line(format_args!("path {}", quoted(&page.path)));
            let status: Vec<String> = page.status.iter().map(ToString::to_string).collect();
            out.line(format_args!("status_code {}", status.join(" ")));
            let header = check.host_header().and_then(|it| {
                if let HeaderValue::Text(text) = &it.value { Some(text) } else { None }
            });
            if let Some(host) = header.or(check.host.as_ref()) {
                out.line(format_args!("virtualhost {}", quoted(host)));
            }
            if let Some(digest) = &page.digest {
                out.line(format_args!("digest {digest}"));
            }
            if let Some(body) = &page.body {
                out.line(format_args!("regex {}", quoted(body)));
            }
        });
        if check.kind == CheckKind::Https && check.host.is_some() {
            self.line("enable_sni");
        }
        self.timing(check, usual);
    }

    fn timing(&mut self, check: &Check, usual: Duration) {
        if let Some(port) = check.port {
            self.line(format_args!("connect_port {port}"));
        }
        if let Some(fwmark) = check.fwmark {
            self.line(format_args!("fwmark {fwmark}"));
        }
        if check.interval != usual {
            self.line(format_args!("delay_loop {}", seconds(check.interval)));
        }
        self.line(format_args!("connect_timeout {}", seconds(check.timeout)));
        self.line(format_args!("retry {}", check.retries));
        self.line(format_args!("delay_before_retry {}", seconds(check.delay_before_retry)));
    }
}
