//! Sends notifications over SMTP.

use lettre::Address;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::message::{Mailbox, MessageBuilder};
use lettre::transport::smtp::Error;
use lettre::transport::smtp::authentication::{Credentials, Mechanism};
use lettre::transport::smtp::client::{AsyncSmtpConnection, TlsParameters};
use lettre::transport::smtp::commands::{Data, Mail as Sender, Rcpt};
use lettre::transport::smtp::extension::ClientId;
use lvsmesh_core::error_chain::chain;
use lvsmesh_core::model::{Mail, MailTls};
use lvsmesh_core::script_output::without_script_output;
use tokio::time::timeout;

use super::message::{Delivery, Message};
use crate::external_clients::secret_files::Secrets;

/// Sends `message` to all recipients that the server accepts. With `waits_for_all`, it sends nothing if the server
/// defers one of them.
pub(crate) async fn send(
    secrets: &Secrets,
    mail: &Mail,
    message: &Message,
    waits_for_all: bool,
) -> Result<Delivery, String> {
    let email = build_email(mail, message)?;
    let with_server = |reason: String| format!("{}: {reason}", mail.shown_server());
    match timeout(mail.timeout, deliver(secrets, mail, &email, waits_for_all)).await {
        Ok(Ok(Delivery::Accepted)) => Ok(Delivery::Accepted),
        Ok(Ok(Delivery::Rejected(reason))) => Ok(Delivery::Rejected(with_server(reason))),
        Ok(Err(reason)) => Err(with_server(reason)),
        Err(_) => Err(with_server(format!("timed out after {:?}", mail.timeout))),
    }
}

/// Refusals of the login, the sender or all recipients are errors, and so are retried: they do not concern the message,
/// and can be repaired.
async fn deliver(
    secrets: &Secrets,
    mail: &Mail,
    email: &lettre::Message,
    waits_for_all: bool,
) -> Result<Delivery, String> {
    let to_message = |error: Error| error.to_string();
    let mut connection = connect(secrets, mail).await?;
    let envelope = email.envelope();
    let sender = Sender::new(envelope.from().cloned(), Vec::new());
    connection.command(sender).await.map_err(to_message)?;
    let mut refusal = None;
    let mut has_recipient = false;
    for to in envelope.to() {
        match connection.command(Rcpt::new(to.clone(), Vec::new())).await {
            Ok(_) => has_recipient = true,
            Err(error) if error.is_permanent() || (error.is_transient() && !waits_for_all) => {
                let reason = format!("{to}: {error}");
                tracing::warn!(reason, "the mail server refused a recipient");
                refusal = Some(reason);
            }
            Err(error) => return Err(format!("{to}: {error}")),
        }
    }
    if let Some(reason) = refusal.take_if(|_| !has_recipient) {
        return Err(reason);
    }
    connection.command(Data).await.map_err(to_message)?;
    let loss = match connection.message(&email.formatted()).await {
        Ok(_) => refusal.map(|reason| format!("{reason}; the mail went only to the others")),
        // A rejected message must not be repeated (RFC 5321 §4.2.1).
        Err(error) if error.is_permanent() => Some(format!("{error}; the mail was dropped")),
        Err(error) => return Err(to_message(error)),
    };
    // The outcome is final, so ignore errors from QUIT.
    drop(connection.quit().await);
    Ok(loss.map_or(Delivery::Accepted, Delivery::Rejected))
}

fn build_email(mail: &Mail, message: &Message) -> Result<lettre::Message, String> {
    let mailbox = |address: &String| {
        let address: Address = address.parse().map_err(|error| format!("{address}: {error}"))?;
        Ok::<_, String>(Mailbox::new(None, address))
    };
    let shown = |text: &str| match mail.tls {
        MailTls::None => without_script_output(text),
        MailTls::Starttls | MailTls::Tls => text.to_owned(),
    };
    let from = mailbox(&mail.from)?;
    let id = format!("<{}@{}>", message.id, from.email.domain());
    let mut builder: MessageBuilder = lettre::Message::builder()
        .message_id(Some(id))
        .date(message.last_event_at)
        .from(from)
        .subject(shown(&message.mail_text.subject))
        // Suppresses automatic replies (RFC 3834).
        .raw_header(HeaderValue::new(
            HeaderName::new_from_ascii_str("Auto-Submitted"),
            "auto-generated".to_owned(),
        ))
        .header(ContentType::TEXT_PLAIN);
    for to in &mail.to {
        builder = builder.to(mailbox(to)?);
    }
    builder.body(shown(&message.mail_text.text)).map_err(|error| chain(&error))
}

/// Connects to the SMTP server, with TLS and authentication if configured.
async fn connect(secrets: &Secrets, mail: &Mail) -> Result<AsyncSmtpConnection, String> {
    let to_message = |error: Error| error.to_string();
    let tls_parameters = || {
        TlsParameters::builder(mail.server.clone())
            .dangerous_accept_invalid_certs(!mail.verify)
            .dangerous_accept_invalid_hostnames(!mail.verify)
            .build()
            .map_err(to_message)
    };
    let client_id = ClientId::Domain(mail.helo.clone().unwrap_or_else(helo_name));
    let implicit_tls = if mail.tls == MailTls::Tls { Some(tls_parameters()?) } else { None };
    let server = (mail.server.as_str(), mail.port());
    let connection = AsyncSmtpConnection::connect_tokio1(
        server,
        Some(mail.timeout),
        &client_id,
        implicit_tls,
        None,
    );
    let mut connection = connection.await.map_err(to_message)?;
    if mail.tls == MailTls::Starttls {
        connection.starttls(tls_parameters()?, &client_id).await.map_err(to_message)?;
    }
    if let (Some(user), Some(file)) = (&mail.user, &mail.password_file) {
        let credentials =
            Credentials::new(user.clone(), secrets.load(file).await?.expose().to_owned());
        connection
            .auth(&[Mechanism::Plain, Mechanism::Login], &credentials)
            .await
            .map_err(to_message)?;
    }
    Ok(connection)
}

/// Returns the host name for the SMTP greeting, fully qualified (RFC 5321 §2.3.5) if `/etc/hosts` has the FQDN.
fn helo_name() -> String {
    let name = nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok());
    let name = name.filter(|name| !name.is_empty()).unwrap_or_else(|| "localhost".to_owned());
    let hosts = std::fs::read_to_string("/etc/hosts").unwrap_or_default();
    find_fqdn(&name, &hosts).unwrap_or(&name).to_owned()
}

fn find_fqdn<'a>(name: &str, hosts: &'a str) -> Option<&'a str> {
    let lines = hosts.lines().map(|line| line.split('#').next().unwrap_or_default());
    let mut names = lines.flat_map(|line| line.split_whitespace().skip(1));
    names.find(|candidate| candidate.split_once('.').is_some_and(|(host, _)| host == name))
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use lvsmesh_core::notify::mail_text::MailText;

    use super::*;

    #[test]
    fn output_of_a_script_is_mailed_only_with_tls() {
        let text = "`db`: exit status: 1: hunter2".to_owned();
        let message = Message {
            id: "lab.1".into(),
            fleet: "lab".into(),
            mail_text: MailText { subject: text.clone(), text },
            events: Vec::new(),
            last_event_at: UNIX_EPOCH,
        };
        for (tls, count) in [(MailTls::None, 0), (MailTls::Starttls, 2), (MailTls::Tls, 2)] {
            let mail = Mail {
                to: vec!["ops@example.org".into()],
                from: "lvs@example.org".into(),
                server: "mail.example.org".into(),
                port: None,
                tls,
                verify: true,
                user: None,
                password_file: None,
                helo: None,
                timeout: Duration::from_secs(1),
            };
            let email =
                String::from_utf8(build_email(&mail, &message).unwrap().formatted()).unwrap();
            assert_eq!(email.matches("exit status: 1").count(), 2, "{email}");
            assert_eq!(email.matches("hunter2").count(), count, "{email}");
        }
    }

    #[test]
    fn fqdn_is_found_in_hosts_file() {
        let hosts = "127.0.0.1 localhost # lb1.old.test\n127.0.1.1\tlb1.example.org lb1\n";
        assert_eq!(find_fqdn("lb1", hosts), Some("lb1.example.org"));
        assert_eq!(find_fqdn("lb", hosts), None);
    }
}
