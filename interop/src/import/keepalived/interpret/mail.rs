//! Whom keepalived sends mail, and by which server.

use std::num::NonZeroU16;

use lvsmesh_core::document::faults;
use lvsmesh_core::document::reading::mail_server;
use lvsmesh_core::model::{Document, Mail, MailTls};

use super::value;
use crate::import::keepalived::syntax_tree::Node;
use crate::import::report::Outcome;
use crate::import::statement_results::Outcomes;

/// What `global_defs` say about mail, each with its statement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MailSettings {
    /// `notification_email` itself.
    block: Option<usize>,
    to: Vec<(String, usize)>,
    from: Option<(String, usize)>,
    server: Option<(String, Option<u16>, usize)>,
    helo: Option<(String, usize)>,
    timeout: Option<(std::time::Duration, usize)>,
}

impl MailSettings {
    /// Takes one statement of `global_defs`, if it is about mail.
    pub(super) fn take(&mut self, node: &Node, outcomes: &mut Outcomes) {
        let mut text = || {
            let text = node.value(1).map(|text| (text.to_owned(), node.id));
            if text.is_none() {
                outcomes.wrong(node.id, "missing value");
            }
            text
        };
        match node.keyword() {
            "notification_email" => {
                self.block = Some(node.id);
                let lines = node.children.iter();
                self.to.extend(lines.map(|line| (line.keyword().to_owned(), line.id)));
            }
            "notification_email_from" => self.from = text(),
            "smtp_server" => {
                let port = node.value(2).map(str::parse::<NonZeroU16>);
                if let Some(Err(_)) = port {
                    outcomes.wrong(node.id, "the value after the SMTP server is not a valid port");
                } else if let Some((server, id)) = text() {
                    let port = port.and_then(Result::ok).map(NonZeroU16::get);
                    match mail_server(&server) {
                        Some((host, attached)) => self.server = Some((host, port.or(attached), id)),
                        None => outcomes.wrong(id, format!("`{server}` is not a mail server")),
                    }
                }
            }
            "smtp_helo_name" => self.helo = text(),
            "smtp_connect_timeout" => {
                self.timeout = value::timer(node, outcomes).map(|span| (span, node.id));
            }
            _ => {}
        }
    }

    /// Forgets the settings of instances that send no mail.
    pub(super) fn drop_if_dormant(&mut self, nodes: &[Node], outcomes: &mut Outcomes) {
        // Real servers have `smtp_alert` by default.
        let alerts = |node: &Node| {
            node.keyword() == "real_server"
                || (node.keyword().starts_with("smtp_alert")
                    && !matches!(node.value(1), Some("false" | "off" | "no")))
        };
        let statements = || nodes.iter().flat_map(|block| &block.children);
        if nodes.iter().any(|node| node.keyword() == "vrrp_instance") && !statements().any(alerts) {
            *self = Self::default();
            for node in statements().filter(|it| {
                ["notification_email", "smtp_"].iter().any(|start| it.keyword().starts_with(start))
            }) {
                outcomes.set(node.id, Outcome::Idle, "no mail is sent without smtp_alert");
            }
        }
    }

    /// The statement that says who gets mail.
    pub(crate) const fn origin(&self) -> Option<usize> {
        self.block
    }

    /// The same in the document's words; what its rules refuse is left out, and said.
    pub(crate) fn mail(&self, outcomes: &mut Outcomes) -> Option<Mail> {
        let idle = "no mail is sent without notification_email and smtp_server";
        let others = [&self.from, &self.helo].into_iter().flatten().map(|(_, id)| *id);
        let others = others.chain(self.timeout.map(|(_, id)| id));
        let (Some(block), Some((server, port, at))) = (self.block, &self.server) else {
            let server = self.server.as_ref().map(|(_, _, id)| *id);
            others.chain(server).for_each(|id| outcomes.set(id, Outcome::Idle, idle));
            if let Some(block) = self.block {
                outcomes.unsupported(
                    block,
                    "smtp_server is missing: set `fleet.notifications.mail.server`",
                );
            }
            return None;
        };
        let mut mail = Mail {
            to: Vec::new(),
            from: String::new(),
            server: server.clone(),
            port: *port,
            tls: MailTls::None,
            verify: true,
            user: None,
            password_file: None,
            helo: None,
            timeout: std::time::Duration::from_secs(30),
        };
        for (to, id) in &self.to {
            if mail.to.contains(to) {
                continue;
            }
            mail.to.push(to.clone());
            if let Some(why) = fault(&mail, &format!("to[{}]", mail.to.len() - 1)) {
                outcomes.unsupported(*id, why);
                mail.to.pop();
            }
        }
        let Some(first) = mail.to.first().cloned() else {
            outcomes.unsupported(block, "no valid recipient remains");
            others.chain([*at]).for_each(|id| outcomes.set(id, Outcome::Idle, idle));
            return None;
        };
        mail.from = self.from.as_ref().map_or_else(|| first.clone(), |(from, _)| from.clone());
        match (&self.from, fault(&mail, "from")) {
            (None, _) => outcomes.changed(
                block,
                format!("notification_email_from is missing: using {first} as the sender"),
            ),
            (Some(_), None) => {}
            (Some((_, id)), Some(why)) => {
                outcomes.changed(*id, format!("using {first} as the sender instead: {why}"));
                mail.from = first;
            }
        }
        if let Some((helo, id)) = &self.helo {
            mail.helo = Some(helo.clone());
            if let Some(why) = fault(&mail, "helo") {
                outcomes.unsupported(*id, why);
                mail.helo = None;
            }
        }
        if let Some((timeout, id)) = self.timeout {
            let before = std::mem::replace(&mut mail.timeout, timeout);
            if let Some(why) = fault(&mail, "timeout") {
                outcomes.changed(id, format!("skipped: {why}"));
                mail.timeout = before;
            }
        }
        Some(mail)
    }
}

/// What the document's rules say against that key of `fleet.notifications.mail`.
fn fault(mail: &Mail, key: &str) -> Option<String> {
    let mut document = Document::default();
    document.fleet.notifications.mail = Some(mail.clone());
    let path = format!("fleet.notifications.mail.{key}");
    let fault = faults(&document).into_iter().find(|fault| fault.path == path)?;
    Some(fault.message)
}
