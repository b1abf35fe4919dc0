//! `fleet.notifications`: who is told what happens.

use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::time::Duration;

use super::discovery::{file_path, page};
use super::grammar::{
    At, Difference, Faults, Findings, Map, Object, Value, Words, boolean, list, names, object,
    string, values,
};
use crate::document::grammar::keys;
use crate::document::grammar::scalars::enum_fields;
use crate::document::grammar::simple_fields::settings;
use crate::document::grammar::{Key, Kind};
use crate::document::tls;
use crate::model::{Mail, MailTls, Notifications, Webhook, WebhookFormat, WebhookUrl};

#[rustfmt::skip]
pub(crate) const NOTIFICATIONS: Object = Object { name: "Notifications", planned: &[], keys: &[
    Key::new("mail", Kind::Map(&MAIL), "SMTP delivery"),
    Key::new("webhooks", Kind::List(&Kind::Map(&WEBHOOK)), "Up to 16 webhooks"),
] };

settings! {
    MAIL, SETTINGS: Mail { to, server, port }
    Key::new("to", Kind::List(&Kind::Text("mail address")), "1 to 50 recipients").required();
    Key::new("from", Kind::Text("mail address"), "Sender").required() => from;
    Key::new("server", Kind::Text("`HOST` or `HOST:PORT`"),
        "SMTP server. The default port is 25, 587 with `starttls`, and 465 with `tls`").required();
    Key::new("tls", Kind::Word(&TLS), "Encryption. `starttls` never falls back to plain text").default("`none`") => tls;
    keys::VERIFY => verify.write_if(|it| it.tls != MailTls::None);
    Key::new("user", Kind::Text("1 to 255 bytes"), "SMTP user name. Requires TLS") => user;
    keys::PASSWORD_FILE => password_file;
    Key::new("helo", Kind::Text("host name"), "Name in the EHLO command").default("the machine's") => helo;
    Key::new("timeout", Kind::Duration(&TIMEOUT), "Timeout of one delivery").default("`30s`") => timeout;
}

enum_fields!(MailTls: TLS);

/// One of `fleet.notifications.webhooks`.
#[rustfmt::skip]
pub(crate) const WEBHOOK: Object = Object { name: "Webhook", planned: &[], keys: &[
    Key::new("url", Kind::Text("URL"), "Webhook URL that events are posted to").default("required, or `url_file`"),
    keys::TOKEN_FILE,
    keys::VERIFY,
    Key::new("url_file", Kind::SecretFile, "File containing the webhook URL, read before each request. Use it instead of `url` if the URL contains a secret"),
    Key::new("format", Kind::Word(&FORMATS), "Payload format").default("`json`"),
    keys::CA_FILE,
    keys::CERT_FILE,
    keys::KEY_FILE,
] };

pub(crate) const TLS: Words<MailTls> =
    Words { noun: "TLS mode", all: &MailTls::ALL, name: MailTls::name, planned: &[] };

pub(crate) const FORMATS: Words<WebhookFormat> = Words {
    noun: "webhook format",
    all: &WebhookFormat::ALL,
    name: WebhookFormat::name,
    planned: &[],
};

/// How long a mail server may take.
const TIMEOUT: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(300);

/// Who gets one mail.
const RECIPIENTS: RangeInclusive<usize> = 1..=50;

/// Webhooks: each has a task of its own.
const WEBHOOKS: RangeInclusive<usize> = 0..=16;

/// Bytes of an address, and of the part before the `@` (RFC 5321 section 4.5.3.1).
const ADDRESS: RangeInclusive<usize> = 3..=254;
const LOCAL_PART: RangeInclusive<usize> = 1..=64;

/// Bytes of the name by which a server knows somebody.
const USER: RangeInclusive<usize> = 1..=255;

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
    let (tls, format) = (tls::read(&mut map), map.word("format", &FORMATS).unwrap_or_default());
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
    let bound = SETTINGS.read(&mut map);
    let (server, port) = map.required("server", read_server).flatten().unwrap_or_default();

    Mail { to, server, port, ..bound }
}

/// `mail.example.org`, `mail.example.org:587`, `192.0.2.25`, `[2001:db8::25]:25`.
fn read_server(at: At<'_>, faults: &mut Faults) -> Option<(String, Option<u16>)> {
    let path = at.path.clone();
    let text = string(at, faults);
    if text.is_empty() {
        return None;
    }
    let read = mail_server(&text);
    if read.is_none() {
        let hint = "use `HOST` or `HOST:PORT`, such as `mail.example.org:587`";
        faults.hint(&path, format!("invalid mail server {text:?}"), hint);
    }
    read
}

/// Host and port of `HOST` or `HOST:PORT`; `None` if a document cannot name that as its mail server.
#[must_use]
pub fn mail_server(text: &str) -> Option<(String, Option<u16>)> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return Some((address.to_string(), None));
    }
    if let Ok(at) = text.parse::<SocketAddr>() {
        return (at.port() > 0).then(|| (at.ip().to_string(), Some(at.port())));
    }
    let (host, port) = match text.split_once(':') {
        None => (text, None),
        Some((host, port)) => (host, Some(port.parse().ok().filter(|port| *port > 0)?)),
    };
    is_host(host).then(|| (host.to_owned(), port))
}

/// A name that DNS or `/etc/hosts` may know.
fn is_host(text: &str) -> bool {
    let legal = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    let label = |label: &str| (1..=63).contains(&label.len()) && label.chars().all(legal);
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
        object(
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
    object(
        &NOTIFICATIONS,
        [mail.as_ref().map(write_mail), (!webhooks.is_empty()).then(|| values(webhooks, webhook))],
    )
}

fn write_mail(mail: &Mail) -> Value {
    SETTINGS.write(
        mail,
        [Some(values(&mail.to, |to| to.as_str().into())), Some(mail.shown_server().into())],
    )
}

pub(super) fn rules(notifications: &Notifications, found: &mut Findings) {
    let path = "fleet.notifications";
    if let Some(mail) = &notifications.mail {
        mail_rules(&format!("{path}.mail"), mail, found);
    }
    let hooks = &notifications.webhooks;
    found.count(&format!("{path}.webhooks"), "webhooks", hooks.len(), &WEBHOOKS);
    for (index, hook) in hooks.iter().enumerate() {
        let path = format!("{path}.webhooks[{index}]");
        let (key, what) = match &hook.url {
            WebhookUrl::Inline(url) => {
                page(&path, url, hook.token_file.as_deref(), hook.verify, found);
                ("url", "URL")
            }
            WebhookUrl::File(file) => {
                file_path(&format!("{path}.url_file"), file, found);
                if let Some(file) = &hook.token_file {
                    file_path(&format!("{path}.token_file"), file, found);
                }
                ("url_file", "file")
            }
        };
        tls::rules(&path, &hook.tls, !hook.url.as_str().starts_with("http:"), hook.verify, found);
        if hooks[..index].iter().any(|other| other.url == hook.url) {
            found.add(format!("{path}.{key}"), format!("the {what} is listed twice"));
        }
    }
}

fn mail_rules(path: &str, mail: &Mail, found: &mut Findings) {
    found.count(&format!("{path}.to"), "recipients", mail.to.len(), &RECIPIENTS);
    for (index, to) in mail.to.iter().enumerate() {
        let path = format!("{path}.to[{index}]");
        address(&path, to, found);
        if mail.to[..index].contains(to) {
            found.add(path, format!("{to} is listed twice"));
        }
    }
    address(&format!("{path}.from"), &mail.from, found);
    let (tls, user) = (format!("{path}.tls"), format!("{path}.user"));
    let password = format!("{path}.password_file");
    if !mail.verify && mail.tls == MailTls::None {
        found
            .add(format!("{path}.verify"), "has no effect without `tls`")
            .hint("remove it, or set `tls: starttls` or `tls: tls`")
            .about([tls.clone()]);
    }
    if let Some(name) = mail.user.as_ref().filter(|name| !USER.contains(&name.len())) {
        found.length(&user, name.len(), "bytes", &USER);
    }
    match (&mail.user, &mail.password_file) {
        (Some(_), Some(file)) => {
            file_path(&password, file, found);
            if mail.tls == MailTls::None {
                found
                    .add(user, "the password would be sent unencrypted")
                    .hint("set `tls: starttls` or `tls: tls`")
                    .about([tls]);
            }
        }
        (Some(_), None) => {
            found
                .add(user, "requires `password_file`")
                .hint("set it to a file on the directors that contains the password");
        }
        (None, Some(_)) => {
            found.add(password, "requires `user`").hint("set `user` to the SMTP user name");
        }
        (None, None) => {}
    }
    if let Some(helo) = mail.helo.as_ref().filter(|helo| !is_host(helo)) {
        found.add(format!("{path}.helo"), format!("invalid host name {helo:?}"));
    }
    SETTINGS.validate(path, mail, found);
}

/// What every mail server takes without quotes: RFC 5321's `Dot-string@Domain`.
fn address(path: &str, text: &str, found: &mut Findings) {
    if !ADDRESS.contains(&text.len()) {
        found.length(path, text.len(), "bytes", &ADDRESS);
        return;
    }
    let legal = |c: char| c.is_ascii_alphanumeric() || "!#$%&'*+-/=?^_`{|}~".contains(c);
    let is_address = text.rsplit_once('@').is_some_and(|(local, host)| {
        LOCAL_PART.contains(&local.len())
            && local.split('.').all(|part| !part.is_empty() && part.chars().all(legal))
            && is_host(host)
    });
    if !is_address {
        found
            .add(path.to_owned(), format!("invalid mail address {text:?}"))
            .hint("use only the address, such as `ops@example.org`");
    }
}

pub(super) fn differences(old: &Notifications, new: &Notifications, difference: &mut Difference) {
    match (&old.mail, &new.mail) {
        (Some(old), Some(new)) => {
            difference.field("notifications.mail.to", names(&old.to), names(&new.to));
            SETTINGS.compare("notifications.mail.", "from", (old, new), difference);
            difference.field("notifications.mail.server", old.shown_server(), new.shown_server());
            SETTINGS.compare(
                "notifications.mail.",
                "tls verify user password_file helo timeout",
                (old, new),
                difference,
            );
        }
        (old, new) => {
            let to = |mail: &Option<Mail>| {
                mail.as_ref().map_or_else(String::new, |mail| names(&mail.to))
            };
            difference.field("notifications.mail to", to(old), to(new));
        }
    }
    let hooks = |notifications: &Notifications| -> Vec<String> {
        notifications.webhooks.iter().map(told).collect()
    };
    difference.list("notifications.webhooks", &hooks(old), &hooks(new), Clone::clone);
}

/// A webhook in one line, every field of it.
fn told(hook: &Webhook) -> String {
    let token = hook.token_file.as_ref();
    let token = token.map_or_else(String::new, |file| format!(" with the token in {file}"));
    let unverified = if hook.verify { "" } else { " unverified" };
    let mut rest = format!("{token}{}{unverified}", tls::told(&hook.tls));
    if hook.format != WebhookFormat::Json {
        rest = format!("{rest} for {}", hook.format.name());
    }
    match &hook.url {
        WebhookUrl::Inline(url) => format!("{url}{rest}"),
        WebhookUrl::File(file) => format!("the URL in {file}{rest}"),
    }
}
