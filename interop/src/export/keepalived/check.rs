//! Exports health checks as keepalived checker blocks.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use lvsmesh_core::model::{By, Check, CheckKind, HeaderValue, HttpCheck, Method, Pattern, Through};

use super::writer::{Writer, format_seconds, quote_if_needed};

impl Writer {
    /// Writes a checker block inside a `real_server`. `default_interval` is the virtual server's `delay_loop`.
    pub(super) fn write_check(
        &mut self,
        check: &Check,
        real_server: SocketAddr,
        default_interval: Duration,
    ) {
        // As in the agent, a source network of the other IP version does not apply.
        let source = check.source.filter(|it| it.addr().is_ipv6() == real_server.is_ipv6());
        let check = &Check { source, ..check.clone() };
        let page = check.page.clone().unwrap_or_default();
        match check.kind {
            CheckKind::Tcp | CheckKind::Tls | CheckKind::Grpc | CheckKind::Grpcs => {
                self.write_block("TCP_CHECK", |out| {
                    out.write_common_check_options(check, default_interval);
                });
            }
            CheckKind::Ping => self.write_block("PING_CHECK", |out| {
                out.write_common_check_options(check, default_interval);
            }),
            CheckKind::Http => self.write_block("HTTP_GET", |out| {
                out.write_http_check(check, &page, default_interval);
            }),
            CheckKind::Https => self
                .write_block("SSL_GET", |out| out.write_http_check(check, &page, default_interval)),
            CheckKind::Command => self.write_misc_check(check, real_server, default_interval),
            CheckKind::File => self.write_file_check(check),
            CheckKind::Smtp => self.write_block("SMTP_CHECK", |out| {
                out.write_optional("helo_name", check.helo.as_ref());
                out.write_common_check_options(check, default_interval);
            }),
            CheckKind::Udp => self.write_block("UDP_CHECK", |out| {
                let exchange = check.exchange.clone().unwrap_or_default();
                let payload = Pattern::read(&exchange.payload).unwrap_or_default();
                out.write_line(format_args!("payload {payload}"));
                if let Some(reply) = &exchange.reply {
                    let reply = Pattern::read(reply).unwrap_or_default();
                    out.write_line(format!("require_reply {reply}").trim_end());
                    // By default keepalived accepts a truncated reply, and rejects one over 255 bytes.
                    out.write_line(format_args!("min_reply_length {}", reply.len()));
                    out.write_line("max_reply_length 65535");
                }
                out.write_common_check_options(check, default_interval);
            }),
            CheckKind::Dns => self.write_block("DNS_CHECK", |out| {
                let lookup = check.lookup.clone().unwrap_or_default();
                out.write_line(format_args!("type {}", lookup.record.name().to_uppercase()));
                out.write_line(format_args!("name {}", lookup.name));
                out.write_common_check_options(check, default_interval);
            }),
        }
    }

    /// Adds a note for each setting of `check` that keepalived lacks or handles differently.
    pub(super) fn add_check_notes(&mut self, pool: &str, check: &Check) {
        let undefined_command =
            check.command.as_ref().filter(|name| self.find_check_script(name).is_none());
        let lacks_source_address = check.source.is_some() && self.source_address(check).is_none();
        let mut note_if = |applies: bool, message: &str| {
            if applies {
                self.add_note(format!("pool {pool}: {message}"));
            }
        };
        note_if(check.kind == CheckKind::Tls, "keepalived has no TLS-only health check");
        note_if(check.kind.is_grpc(), "keepalived checks gRPC servers only with a TCP connection");
        if let Some(command) = undefined_command {
            let message = format!(
                "add a MISC_CHECK with the program named `{command}` in `agent.toml`, or export with --agent-config"
            );
            note_if(true, &message);
        }
        note_if(
            check.dynamic && undefined_command.is_some(),
            "add `misc_dynamic` to that MISC_CHECK",
        );
        note_if(
            lacks_source_address,
            "add `bindto` with the director's own address, or export with --agent-config",
        );
        note_if(
            check.kind == CheckKind::Https && check.verify,
            "keepalived does not verify certificates",
        );
        let uses_head = check.page.as_ref().is_some_and(|page| page.method == Method::Head);
        note_if(uses_head, "keepalived always uses GET");
        note_if(
            check.page.as_ref().is_some_and(|page| page.http2),
            "keepalived does not support HTTP/2",
        );
        let has_custom_headers = check
            .page
            .as_ref()
            .is_some_and(|page| page.headers.len() > check.host_header().iter().len());
        note_if(has_custom_headers, "keepalived cannot send custom headers");
        note_if(
            check.through == Through::Vip,
            "keepalived cannot probe a real server through the VIP",
        );
        note_if(check.by != By::Director, "keepalived cannot run health checks on the real server");
        note_if(
            check.lookup.as_ref().is_some_and(|it| it.name.get(1..2) == Some(".")),
            "keepalived 2.2.7 asks for `.` instead of a name whose first label has one character",
        );
        note_if(check.rise > 1, "keepalived has no `rise`: one success is enough");
    }

    fn write_http_check(&mut self, check: &Check, page: &HttpCheck, default_interval: Duration) {
        self.write_block("url", |out| {
            out.write_literal("path", &HttpCheck::encode_path(&page.path));
            let status: Vec<String> = page.status.iter().map(ToString::to_string).collect();
            out.write_line(format_args!("status_code {}", status.join(" ")));
            let header = check.host_header().and_then(|it| {
                if let HeaderValue::Text(text) = &it.value { Some(text) } else { None }
            });
            let host = header.or(check.host.as_ref());
            out.write_optional("virtualhost", host.map(|host| quote_if_needed(host)));
            out.write_optional("digest", page.digest.as_ref());
            out.write_optional("regex", page.body.as_deref().map(quote_if_needed));
        });
        if check.kind == CheckKind::Https && check.host.is_some() {
            self.write_line("enable_sni");
        }
        self.write_common_check_options(check, default_interval);
    }

    /// Returns the director's address that the check's `source` selects.
    fn source_address(&self, check: &Check) -> Option<IpAddr> {
        let network = check.source?;
        self.source_candidates.iter().copied().find(|address| network.contains(address))
    }

    fn write_common_check_options(&mut self, check: &Check, default_interval: Duration) {
        self.write_optional("connect_port", check.port);
        self.write_optional("bindto", self.source_address(check));
        self.write_optional("fwmark", check.fwmark);
        self.write_check_interval(check, default_interval);
        self.write_line(format_args!("connect_timeout {}", format_seconds(check.timeout)));
        self.write_check_retries(check);
    }

    pub(super) fn write_check_interval(&mut self, check: &Check, default_interval: Duration) {
        if check.interval != default_interval {
            self.write_line(format_args!("delay_loop {}", format_seconds(check.interval)));
        }
    }

    pub(super) fn write_check_retries(&mut self, check: &Check) {
        let delay = format_seconds(check.delay_before_retry);
        self.write_line(format_args!("retry {}", check.retries));
        self.write_line(format_args!("delay_before_retry {delay}"));
    }
}
