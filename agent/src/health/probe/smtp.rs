//! SMTP health check, like keepalived's SMTP_CHECK. The server must greet with 220, reply to `HELO` with 250, and reply
//! to `QUIT`.

use std::net::{IpAddr, SocketAddr};

use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader,
};

use crate::health::connect::{ProbeResult, Target, connect};
use crate::scripts::program::first_line;

/// Maximum total bytes read from the server. RFC 5321 §4.5.3.1.5 allows 512 bytes per line, and some greetings have
/// many lines.
const MAX_SESSION_LEN: u64 = 16 << 10;

/// Holds a reply line of the maximum length. A longer one needs more reads.
const READ_BUFFER_LEN: usize = 512;

/// Maximum number of bytes of a reply line that are quoted in a failure reason.
const MAX_QUOTED_LEN: usize = 200;

pub(super) fn describe(target: SocketAddr) -> String {
    format!("SMTP with {target}")
}

/// Runs the SMTP dialogue. `name` is the host name to send in `HELO`.
pub(super) async fn run(target: &Target, name: Option<&str>) -> ProbeResult {
    let connection = match connect(target).await {
        Ok(connection) => connection,
        Err(result) => return result,
    };
    // RFC 5321 §4.1.4: a client without a name sends an address literal.
    let helo = match name {
        Some(name) => format!("HELO {name}\r\n"),
        None => match connection.local_ip() {
            Ok(IpAddr::V4(local_ip)) => format!("HELO [{local_ip}]\r\n"),
            Ok(IpAddr::V6(local_ip)) => format!("HELO [IPv6:{local_ip}]\r\n"),
            Err(error) => return ProbeResult::NotRun(error.to_string()),
        },
    };
    let mut reader = BufReader::with_capacity(READ_BUFFER_LEN, connection.take(MAX_SESSION_LEN));
    let dialogue = async {
        expect_reply(&mut reader, "its greeting", Some(220)).await?;
        // Write errors are ignored, because the next read detects a broken connection.
        let _sent = reader.get_mut().get_mut().write_all(helo.as_bytes()).await;
        expect_reply(&mut reader, "its reply to HELO", Some(250)).await?;
        let _sent = reader.get_mut().get_mut().write_all(b"QUIT\r\n").await;
        expect_reply(&mut reader, "its reply to QUIT", None).await
    };
    match dialogue.await {
        Ok(()) => ProbeResult::Healthy,
        Err(reason) => ProbeResult::Failed(format!("{}: {reason}", describe(target.address))),
    }
}

/// Reads one reply, which may span several lines, and checks its code. `label` names the reply in errors.
async fn expect_reply(
    reader: &mut BufReader<impl AsyncRead + Unpin>,
    label: &str,
    code: Option<u16>,
) -> Result<(), String> {
    loop {
        let mut line = Vec::new();
        let read = reader.read_until(b'\n', &mut line).await;
        if read.is_err() || line.last() != Some(&b'\n') {
            return Err(format!("{label} is incomplete"));
        }
        let quoted_line = || first_line(&line[..line.len().min(MAX_QUOTED_LEN)]);
        match ReplyLine::parse(&line) {
            None => return Err(format!("{label} is not valid SMTP: `{}`", quoted_line())),
            Some(line) if code.is_some_and(|code| code != line.code) => {
                return Err(format!("{label} is `{}`", quoted_line()));
            }
            Some(ReplyLine { is_last: true, .. }) => return Ok(()),
            Some(ReplyLine { is_last: false, .. }) => {}
        }
    }
}

/// One line of an SMTP reply (RFC 5321 §4.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ReplyLine {
    code: u16,
    is_last: bool,
}

impl ReplyLine {
    fn parse(line: &[u8]) -> Option<Self> {
        let (code, rest) = line.split_at_checked(3)?;
        let code =
            std::str::from_utf8(code).ok().filter(|_| code.iter().all(u8::is_ascii_digit))?;
        let is_last = match rest.first()? {
            b'-' => false,
            b' ' | b'\r' | b'\n' => true,
            _ => return None,
        };
        Some(Self { code: code.parse().ok()?, is_last })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use lvsmesh_core::model::{Check, CheckKind};
    use proptest::prelude::*;
    use tokio::net::TcpListener;
    use tokio::task::JoinHandle;

    use super::*;
    use crate::health::probe::{Probe, ProbeKind};

    /// Starts a server that sends one of `replies` on connect and after each received line. It then closes the
    /// connection unless `keep_open` is set. The task returns the received text.
    async fn spawn_server(replies: &[&str], keep_open: bool) -> (SocketAddr, JoinHandle<String>) {
        let replies: Vec<String> = replies.iter().map(ToString::to_string).collect();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let received = tokio::spawn(async move {
            let (connection, _) = listener.accept().await.unwrap();
            let (reader, mut writer) = connection.into_split();
            let mut reader = BufReader::new(reader);
            let mut received = String::new();
            for (index, reply) in replies.iter().enumerate() {
                let _sent = writer.write_all(reply.as_bytes()).await;
                if keep_open || index + 1 < replies.len() {
                    let _read = reader.read_line(&mut received).await;
                }
            }
            if keep_open {
                // Wait until the client closes the connection.
                let _read = reader.read_line(&mut received).await;
            }
            received
        });
        (address, received)
    }

    async fn probe(address: SocketAddr, helo: Option<&str>, timeout: Duration) -> ProbeResult {
        let check = Check { helo: helo.map(ToOwned::to_owned), ..Check::new(CheckKind::Smtp) };
        Probe {
            kind: ProbeKind::from_check(&check, &Arc::default()),
            target: address.into(),
            timeout,
        }
        .run()
        .await
    }

    #[tokio::test]
    async fn check_passes_only_after_valid_greeting_helo_and_quit() {
        let long = Duration::from_secs(20);
        let brief = Duration::from_millis(300);
        const GREETING_LINE: &str = "220-still greeting, with a line that has some length\r\n";
        let (greeting, line) = (GREETING_LINE.repeat(400), "x".repeat(20_000));
        #[rustfmt::skip]
        let cases: [(&[&str], bool, Duration, Option<&str>); 13] = [
            (&["220 mail\r\n", "250 hello\r\n", "221 bye\r\n"],            false, long,  None),
            (&["220-two\r\n220 lines\n", "250-a\r\n250\r\n", "500 what?\r\n"], true, long, None),
            (&["554 go\u{1b}[31m away\r\n"],                               true,  long,  Some("its greeting is `554 go[31m away`")),
            (&["220-mail\r\n421 too busy\r\n"],                            true,  long,  Some("its greeting is `421 too busy`")),
            (&["220 mail\r\n", "501 who?\r\n"],                            true,  long,  Some("its reply to HELO is `501 who?`")),
            (&["SSH-2.0-OpenSSH_9.2\r\n"],                                 true,  long,  Some("its greeting is not valid SMTP: `SSH-2.0-OpenSSH_9.2`")),
            (&[],                                                          false, long,  Some("its greeting is incomplete")),
            (&["220 half"],                                                false, long,  Some("its greeting is incomplete")),
            (&["220 mail\r\n", "250 hello\r\n"],                           false, long,  Some("its reply to QUIT is incomplete")),
            (&[&greeting],                                                 true,  long,  Some("its greeting is incomplete")),
            (&[&line],                                                     true,  long,  Some("its greeting is incomplete")),
            (&[],                                                          true,  brief, Some("no response within 300ms")),
            (&["220 mail\r\n", "250-and\r\n"],                             true,  brief, Some("no response within 300ms")),
        ];
        for (replies, keep_open, timeout, fault) in cases {
            let (address, _received) = spawn_server(replies, keep_open).await;
            let expected = fault.map_or(ProbeResult::Healthy, |fault| {
                ProbeResult::Failed(format!("SMTP with {address}: {fault}"))
            });
            let result = probe(address, None, timeout).await;
            assert_eq!(result, expected, "{:?}", replies.first().map(|it| &it[..it.len().min(40)]));
        }
    }

    #[tokio::test]
    async fn helo_sends_configured_name_or_local_address() {
        for (helo, expected) in
            [(Some("lvs.example.org"), "lvs.example.org"), (None, "[127.0.0.1]")]
        {
            let (address, received) =
                spawn_server(&["220 a\r\n", "250 b\r\n", "221 c\r\n"], false).await;
            assert_eq!(probe(address, helo, Duration::from_secs(20)).await, ProbeResult::Healthy);
            assert_eq!(received.await.unwrap(), format!("HELO {expected}\r\nQUIT\r\n"));
        }
    }

    proptest! {
        #[test]
        fn reply_line_requires_three_digit_code(line in proptest::collection::vec(any::<u8>(), 0..9), code in 0u16..1000) {
            if let Some(parsed) = ReplyLine::parse(&line) {
                prop_assert!(line[..3].iter().all(u8::is_ascii_digit));
                prop_assert!(parsed.code < 1000);
            }
            let parse_with_suffix = |rest: &str| ReplyLine::parse(format!("{code:03}{rest}").as_bytes());
            prop_assert_eq!(parse_with_suffix(" x\r\n"), Some(ReplyLine { code, is_last: true }));
            prop_assert_eq!(parse_with_suffix("-x\r\n"), Some(ReplyLine { code, is_last: false }));
            prop_assert_eq!(parse_with_suffix("0 x\r\n"), None);
        }
    }
}
