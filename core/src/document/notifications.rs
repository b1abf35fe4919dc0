//! `fleet.notifications`: mail and webhook notifications of events.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::time::Duration;

use super::discovery::{validate_file_path, validate_http_endpoint};
use super::grammar::{
    At, Difference, Faults, Findings, Map, Object, Value, boolean, format_list, list,
    optional_clause, string, write_list, write_object,
};
use crate::document::grammar::keys;
use crate::document::grammar::scalars::enum_fields;
use crate::document::grammar::simple_fields::settings;
use crate::document::grammar::{Key, Kind, literal};
use crate::document::tls;
use crate::model::{Mail, MailTls, Notifications, Webhook, WebhookFormat, WebhookUrl};

#[rustfmt::skip]
pub(crate) const NOTIFICATIONS: Object = Object { name: "Notifications", planned: &[], keys: &[
    Key::new("mail", Kind::Map(&MAIL), "SMTP delivery"),
    Key::new("webhooks", Kind::List(&Kind::Map(&WEBHOOK)), "Up to 16 webhooks").up_to(*WEBHOOK_COUNT.end()),
] };

settings! {
    MAIL, SETTINGS: Mail { to, server, port }
    Key::new("to", Kind::List(&Kind::Text("mail address")), "1 to 50 recipients")
        .up_to(*RECIPIENT_COUNT.end()).required();
    Key::new("from", Kind::Text("mail address"), "Sender").required() => from;
    Key::new("server", Kind::Text("`HOST` or `HOST:PORT`"),
        "SMTP server. The default port is 25, 587 with `starttls`, and 465 with `tls`").required();
    Key::new("tls", Kind::Word(&MailTls::KEYWORDS), "Encryption. `starttls` never falls back to plain text")
        .defaults_to(literal!("none")) => tls;
    keys::VERIFY => verify.write_if(|it| it.tls != MailTls::None);
    Key::new("user", Kind::Text("1 to 255 bytes"), "SMTP user name. Requires TLS") => user;
    keys::PASSWORD_FILE => password_file;
    Key::new("helo", Kind::Text("host name"), "Name in the EHLO command").default("the machine's") => helo;
    Key::new("timeout", Kind::Duration(&SMTP_TIMEOUT), "Timeout of one delivery")
        .defaults_to(literal!("30s")) => timeout;
}

enum_fields!(MailTls);

#[rustfmt::skip]
pub(crate) const WEBHOOK: Object = Object { name: "Webhook", planned: &[], keys: &[
    Key::new("url", Kind::Text("URL"), "Webhook URL that events are posted to").default("required, or `url_file`"),
    keys::TOKEN_FILE,
    keys::VERIFY,
    Key::new("url_file", Kind::SecretFile, "File containing the webhook URL, read before each request. Use it instead of `url` if the URL contains a secret"),
    Key::new("format", Kind::Word(&WebhookFormat::KEYWORDS), "Payload format").defaults_to(literal!("json")),
    keys::CA_FILE,
    keys::CERT_FILE,
    keys::KEY_FILE,
] };

const SMTP_TIMEOUT: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_mins(5);

const RECIPIENT_COUNT: RangeInclusive<usize> = 1..=50;

/// Valid numbers of webhooks. Each runs in its own task.
const WEBHOOK_COUNT: RangeInclusive<usize> = 0..=16;

/// Valid lengths in bytes of a mail address, and of the part before the `@` (RFC 5321 section 4.5.3.1).
const MAIL_ADDRESS_LEN: RangeInclusive<usize> = 3..=254;
const LOCAL_PART_LEN: RangeInclusive<usize> = 1..=64;

const SMTP_USER_LEN: RangeInclusive<usize> = 1..=255;

pub(super) fn read(at: At<'_>, faults: &mut Faults) -> Notifications {
    let mut map = Map::open(at, &NOTIFICATIONS, faults);
    Notifications {
        mail: map.optional("mail", read_mail),
        webhooks: map.list("webhooks", read_webhook),
    }
}

fn read_webhook(at: At<'_>, faults: &mut Faults) -> Webhook {
    let path = at.path.clone();
    let mut map = Map::open(at, &WEBHOOK, faults);
    let (token_file, verify) =
        (map.optional("token_file", string), map.optional("verify", boolean).unwrap_or(true));
    let tls = tls::read(&mut map);
    let format = map.optional_keyword("format", &WebhookFormat::KEYWORDS).unwrap_or_default();
    let Some(file) = map.optional("url_file", string) else {
        let url = WebhookUrl::Inline(map.required("url", string).unwrap_or_default());
        return Webhook { url, token_file, verify, tls, format };
    };
    if map.optional("url", string).is_some() {
        let hint = "keep `url_file` if the URL contains a secret";
        faults.hint(&format!("{path}.url_file"), "cannot be combined with `url`", hint);
    }
    Webhook { url: WebhookUrl::File(file), token_file, verify, tls, format }
}

fn read_mail(at: At<'_>, faults: &mut Faults) -> Mail {
    let mut map = Map::open(at, &MAIL, faults);
    let to = map.required("to", |at, faults| list(at, faults, string)).unwrap_or_default();
    let bound_fields = SETTINGS.read(&mut map);
    let (server, port) = map.required("server", read_mail_server).flatten().unwrap_or_default();

    Mail { to, server, port, ..bound_fields }
}

/// Reads a mail server: `mail.example.org`, `mail.example.org:587`, `192.0.2.25` or `[2001:db8::25]:25`.
fn read_mail_server(at: At<'_>, faults: &mut Faults) -> Option<(String, Option<u16>)> {
    let path = at.path.clone();
    let text = string(at, faults);
    if text.is_empty() {
        return None;
    }
    let parsed = mail_server(&text);
    if parsed.is_none() {
        let hint = "use `HOST` or `HOST:PORT`, such as `mail.example.org:587`";
        faults.hint(&path, format!("invalid mail server {text:?}"), hint);
    }
    parsed
}

/// Parses `HOST` or `HOST:PORT`; `None` if the text is not a valid mail server for a document.
#[must_use]
pub fn mail_server(text: &str) -> Option<(String, Option<u16>)> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return Some((address.to_string(), None));
    }
    if let Ok(socket_addr) = text.parse::<SocketAddr>() {
        return (socket_addr.port() > 0)
            .then(|| (socket_addr.ip().to_string(), Some(socket_addr.port())));
    }
    let (host, port) = match text.split_once(':') {
        None => (text, None),
        Some((host, port)) => (host, Some(port.parse().ok().filter(|port| *port > 0)?)),
    };
    is_host_name(host).then(|| (host.to_owned(), port))
}

/// Whether the text is a valid host name for DNS or `/etc/hosts`.
fn is_host_name(text: &str) -> bool {
    let is_valid_char = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    let label = |label: &str| (1..=63).contains(&label.len()) && label.chars().all(is_valid_char);
    text.len() <= 253 && text.split('.').all(label)
}

pub(super) fn write(notifications: &Notifications) -> Value {
    let Notifications { mail, webhooks } = notifications;
    let webhook = |hook: &Webhook| {
        let (url, file) = match &hook.url {
            WebhookUrl::Inline(url) => (Some(url.as_str()), None),
            WebhookUrl::File(file) => (None, Some(file.as_str())),
        };
        let [ca_file, cert_file, key_file] = tls::write(&hook.tls);
        let encrypted = url.is_none_or(|url| url.starts_with("https:"));
        write_object(
            &WEBHOOK,
            [
                url.map(Into::into),
                hook.token_file.as_deref().map(Into::into),
                encrypted.then_some(Value::Bool(hook.verify)),
                file.map(Into::into),
                (hook.format != WebhookFormat::Json).then(|| hook.format.name().into()),
                ca_file,
                cert_file,
                key_file,
            ],
        )
    };
    let webhooks = (!webhooks.is_empty()).then(|| write_list(webhooks, webhook));
    write_object(&NOTIFICATIONS, [mail.as_ref().map(write_mail), webhooks])
}

fn write_mail(mail: &Mail) -> Value {
    let to = write_list(&mail.to, |to| to.as_str().into());
    SETTINGS.write(mail, [Some(to), Some(mail.shown_server().into())])
}

pub(super) fn validate(notifications: &Notifications, findings: &mut Findings) {
    let path = "fleet.notifications";
    if let Some(mail) = &notifications.mail {
        validate_mail(&format!("{path}.mail"), mail, findings);
    }
    let hooks = &notifications.webhooks;
    findings.validate_count(&format!("{path}.webhooks"), "webhooks", hooks.len(), &WEBHOOK_COUNT);
    let mut seen = BTreeSet::new();
    for (index, hook) in hooks.iter().enumerate() {
        let path = format!("{path}.webhooks[{index}]");
        let (key, noun) = match &hook.url {
            WebhookUrl::Inline(url) => {
                let token_file = hook.token_file.as_deref();
                validate_http_endpoint(&path, url, token_file, hook.verify, findings);
                ("url", "URL")
            }
            WebhookUrl::File(file) => {
                validate_file_path(&format!("{path}.url_file"), file, findings);
                if let Some(file) = &hook.token_file {
                    validate_file_path(&format!("{path}.token_file"), file, findings);
                }
                ("url_file", "file")
            }
        };
        let may_use_https = !hook.url.as_str().starts_with("http:");
        tls::validate(&path, &hook.tls, may_use_https, hook.verify, findings);
        if !seen.insert((key, hook.url.as_str())) {
            findings.add(format!("{path}.{key}"), format!("the {noun} is listed twice"));
        }
    }
}

fn validate_mail(path: &str, mail: &Mail, findings: &mut Findings) {
    findings.validate_count(&format!("{path}.to"), "recipients", mail.to.len(), &RECIPIENT_COUNT);
    let mut seen = BTreeSet::new();
    for (index, to) in mail.to.iter().enumerate() {
        let path = format!("{path}.to[{index}]");
        validate_mail_address(&path, to, findings);
        if !seen.insert(to) {
            findings.add(path, format!("{to} is listed twice"));
        }
    }
    validate_mail_address(&format!("{path}.from"), &mail.from, findings);
    let (tls_path, user_path) = (format!("{path}.tls"), format!("{path}.user"));
    let password_path = format!("{path}.password_file");
    if !mail.verify && mail.tls == MailTls::None {
        findings
            .add(format!("{path}.verify"), "has no effect without `tls`")
            .hint("remove it, or set `tls: starttls` or `tls: tls`")
            .depends_on([tls_path.clone()]);
    }
    if let Some(name) = mail.user.as_ref().filter(|name| !SMTP_USER_LEN.contains(&name.len())) {
        findings.report_length(&user_path, name.len(), "bytes", &SMTP_USER_LEN);
    }
    match (&mail.user, &mail.password_file) {
        (Some(_), Some(file)) => {
            validate_file_path(&password_path, file, findings);
            if mail.tls == MailTls::None {
                findings
                    .add(user_path, "the password would be sent unencrypted")
                    .hint("set `tls: starttls` or `tls: tls`")
                    .depends_on([tls_path]);
            }
        }
        (Some(_), None) => {
            findings
                .add(user_path, "requires `password_file`")
                .hint("set it to a file on the directors that contains the password");
        }
        (None, Some(_)) => {
            findings.add(password_path, "requires `user`").hint("set `user` to the SMTP user name");
        }
        (None, None) => {}
    }
    if let Some(helo) = mail.helo.as_ref().filter(|helo| !is_host_name(helo)) {
        findings.add(format!("{path}.helo"), format!("invalid host name {helo:?}"));
    }
    SETTINGS.validate(path, mail, findings);
}

/// Validates a mail address as RFC 5321's `Dot-string@Domain`, which every mail server accepts without quoting.
fn validate_mail_address(path: &str, text: &str, findings: &mut Findings) {
    if !MAIL_ADDRESS_LEN.contains(&text.len()) {
        findings.report_length(path, text.len(), "bytes", &MAIL_ADDRESS_LEN);
        return;
    }
    let is_valid_char = |c: char| c.is_ascii_alphanumeric() || "!#$%&'*+-/=?^_`{|}~".contains(c);
    let is_address = text.rsplit_once('@').is_some_and(|(local, host)| {
        LOCAL_PART_LEN.contains(&local.len())
            && local.split('.').all(|part| !part.is_empty() && part.chars().all(is_valid_char))
            && is_host_name(host)
    });
    if !is_address {
        findings
            .add(path.to_owned(), format!("invalid mail address {text:?}"))
            .hint("use only the address, such as `ops@example.org`");
    }
}

pub(super) fn diff(old: &Notifications, new: &Notifications, difference: &mut Difference) {
    match (&old.mail, &new.mail) {
        (Some(old), Some(new)) => {
            difference.compare_by("notifications.mail.to", old, new, |mail| format_list(&mail.to));
            SETTINGS.diff_keys("notifications.mail.", "from", (old, new), difference);
            difference.compare_by("notifications.mail.server", old, new, Mail::shown_server);
            let keys = "tls verify user password_file helo timeout";
            SETTINGS.diff_keys("notifications.mail.", keys, (old, new), difference);
        }
        (old, new) => {
            let to =
                |mail: &Option<Mail>| mail.as_ref().map_or_default(|mail| format_list(&mail.to));
            difference.compare_field("notifications.mail to", to(old), to(new));
        }
    }
    let hooks = |notifications: &Notifications| -> Vec<String> {
        notifications.webhooks.iter().map(describe_webhook).collect()
    };
    difference.compare_list("notifications.webhooks", &hooks(old), &hooks(new), Clone::clone);
}

/// Formats all fields of a webhook as one line.
fn describe_webhook(hook: &Webhook) -> String {
    let token = optional_clause("with the token in", hook.token_file.as_deref());
    let mut options = token + &tls::describe(&hook.tls, hook.verify);
    if hook.format != WebhookFormat::Json {
        options = format!("{options} for {}", hook.format.name());
    }
    match &hook.url {
        WebhookUrl::Inline(url) => format!("{url}{options}"),
        WebhookUrl::File(file) => format!("the URL in {file}{options}"),
    }
}
