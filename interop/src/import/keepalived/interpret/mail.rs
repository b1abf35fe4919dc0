//! Parses keepalived's mail recipients and SMTP settings.

use std::num::NonZeroU16;

use lvsmesh_core::document::faults;
use lvsmesh_core::document::reading::mail_server;
use lvsmesh_core::model::{Document, Mail, MailTls};

use super::inherited_flags::is_on;
use super::value;
use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

#[derive(Clone, Debug, PartialEq, Eq)]
struct SmtpServer {
    host: String,
    port: Option<u16>,
    statement_id: usize,
}

/// The mail settings in `global_defs`, each with its statement ID.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MailSettings {
    /// Statement ID of the `notification_email` block.
    block_statement_id: Option<usize>,
    recipients: Vec<(String, usize)>,
    sender: Option<(String, usize)>,
    server: Option<SmtpServer>,
    helo_name: Option<(String, usize)>,
    timeout: Option<(std::time::Duration, usize)>,
}

impl MailSettings {
    pub(super) fn apply_statement(&mut self, node: &Node, outcomes: &mut Outcomes) {
        let mut text = || value::required(node, outcomes).map(|text| (text.to_owned(), node.id));
        match node.keyword() {
            "notification_email" => {
                self.block_statement_id = Some(node.id);
                let lines = node.children.iter();
                self.recipients.extend(lines.map(|line| (line.keyword().to_owned(), line.id)));
            }
            "notification_email_from" => self.sender = text(),
            "smtp_server" => {
                let port = node.value(2).map(str::parse::<NonZeroU16>);
                if let Some(Err(_)) = port {
                    let note = "the value after the SMTP server is not a valid port";
                    outcomes.mark_invalid(node.id, note);
                } else if let Some((server, id)) = text() {
                    let port = port.and_then(Result::ok).map(NonZeroU16::get);
                    let Some((host, embedded_port)) = mail_server(&server) else {
                        return outcomes
                            .mark_invalid(id, format!("`{server}` is not a mail server"));
                    };
                    let port = port.or(embedded_port);
                    self.server = Some(SmtpServer { host, port, statement_id: id });
                }
            }
            "smtp_helo_name" => self.helo_name = text(),
            "smtp_connect_timeout" => {
                self.timeout = value::parse_timer(node, outcomes).map(|timeout| (timeout, node.id));
            }
            _ => {}
        }
    }

    /// Discards the settings if the configuration has VRRP instances but nothing enables `smtp_alert`.
    pub(super) fn discard_if_alerts_disabled(&mut self, nodes: &[Node], outcomes: &mut Outcomes) {
        // Real servers have `smtp_alert` by default.
        let enables_alerts = |node: &Node| {
            node.keyword() == "real_server"
                || (node.keyword().starts_with("smtp_alert") && is_on(node))
        };
        let statements = || nodes.iter().flat_map(|block| &block.children);
        if nodes.iter().any(|node| node.keyword() == "vrrp_instance")
            && !statements().any(enables_alerts)
        {
            *self = Self::default();
            for node in statements().filter(|it| {
                ["notification_email", "smtp_"].iter().any(|start| it.keyword().starts_with(start))
            }) {
                outcomes.mark_not_needed(node.id, "no mail is sent without smtp_alert");
            }
        }
    }

    /// Returns the statement ID of the `notification_email` block.
    pub(crate) const fn statement_id(&self) -> Option<usize> {
        self.block_statement_id
    }

    /// Converts the settings to the document's mail settings. Invalid values are reported and skipped.
    pub(crate) fn to_mail(&self, outcomes: &mut Outcomes) -> Option<Mail> {
        let unused_note = "no mail is sent without notification_email and smtp_server";
        let other_origins =
            [&self.sender, &self.helo_name].into_iter().flatten().map(|(_, id)| *id);
        let other_origins = other_origins.chain(self.timeout.map(|(_, id)| id));
        let (Some(block), Some(SmtpServer { host, port, statement_id: server_origin })) =
            (self.block_statement_id, &self.server)
        else {
            let server = self.server.as_ref().map(|server| server.statement_id);
            for id in other_origins.chain(server).chain(self.block_statement_id) {
                outcomes.mark_not_needed(id, unused_note);
            }
            return None;
        };
        let mut mail = Mail {
            to: Vec::new(),
            from: String::new(),
            server: host.clone(),
            port: *port,
            tls: MailTls::None,
            verify: true,
            user: None,
            password_file: None,
            helo: None,
            timeout: std::time::Duration::from_secs(30),
        };
        for (to, id) in &self.recipients {
            if mail.to.contains(to) {
                continue;
            }
            mail.to.push(to.clone());
            if let Some(reason) = validation_error(&mail, &format!("to[{}]", mail.to.len() - 1)) {
                outcomes.mark_unsupported(*id, reason);
                mail.to.pop();
            }
        }
        let Some(first) = mail.to.first().cloned() else {
            if self.recipients.is_empty() {
                outcomes.mark_not_needed(block, unused_note);
            } else {
                outcomes.mark_unsupported(block, "no valid recipient remains");
            }
            other_origins
                .chain([*server_origin])
                .for_each(|id| outcomes.mark_not_needed(id, unused_note));
            return None;
        };
        mail.from = self.sender.as_ref().map_or_else(|| first.clone(), |(from, _)| from.clone());
        match (&self.sender, validation_error(&mail, "from")) {
            (None, _) => outcomes.mark_changed(
                block,
                format!("notification_email_from is missing: using {first} as the sender"),
            ),
            (Some(_), None) => {}
            (Some((_, id)), Some(reason)) => {
                outcomes
                    .mark_changed(*id, format!("using {first} as the sender instead: {reason}"));
                mail.from = first;
            }
        }
        if let Some((helo, id)) = &self.helo_name {
            mail.helo = Some(helo.clone());
            if let Some(reason) = validation_error(&mail, "helo") {
                outcomes.mark_unsupported(*id, reason);
                mail.helo = None;
            }
        }
        if let Some((timeout, id)) = self.timeout {
            let default_timeout = std::mem::replace(&mut mail.timeout, timeout);
            if let Some(reason) = validation_error(&mail, "timeout") {
                outcomes.mark_changed(id, format!("skipped: {reason}"));
                mail.timeout = default_timeout;
            }
        }
        Some(mail)
    }
}

/// Returns the validation error for `key` of `fleet.notifications.mail`, if there is one.
fn validation_error(mail: &Mail, key: &str) -> Option<String> {
    let mut document = Document::default();
    document.fleet.notifications.mail = Some(mail.clone());
    let path = format!("fleet.notifications.mail.{key}");
    let fault = faults(&document).into_iter().find(|fault| fault.path == path)?;
    Some(fault.message)
}
