//! Greets a mail server, as keepalived's SMTP_CHECK does: it is well if it greets with 220, answers `HELO` with 250, and answers `QUIT`.

use std::net::{IpAddr, SocketAddr};

use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader, split,
};

use crate::health::connect::{ProbeResult, Target, connect};
use crate::scripts::program::first_line;

/// Of all that the server says. RFC 5321 §4.5.3.1.5 allows 512 bytes a line, and some greet with many.
const MOST: u64 = 16 << 10;

/// Of a line, as much is shown.
const SHOWN: usize = 200;

pub(super) fn what(target: SocketAddr) -> String {
    format!("SMTP with {target}")
}

/// `name`: what the server is told that this machine is called.
pub(super) async fn ask(target: &Target, name: Option<&str>) -> ProbeResult {
    let connection = match connect(target).await {
        Ok(connection) => connection,
        Err(found) => return found,
    };
    // RFC 5321 §4.1.4: who has no name gives its address.
    let name = match (name, connection.own()) {
        (Some(name), _) => name.to_owned(),
        (None, Ok(IpAddr::V4(own))) => format!("[{own}]"),
        (None, Ok(IpAddr::V6(own))) => format!("[IPv6:{own}]"),
        (None, Err(error)) => return ProbeResult::Unasked(error.to_string()),
    };
    let (answers, mut questions) = split(connection);
    let mut answers = BufReader::new(answers.take(MOST));
    let talk = async {
        expect(&mut answers, "its greeting", Some(220)).await?;
        // Whether it can still be written to shows in what is read.
        let _sent = questions.write_all(format!("HELO {name}\r\n").as_bytes()).await;
        expect(&mut answers, "its reply to HELO", Some(250)).await?;
        let _sent = questions.write_all(b"QUIT\r\n").await;
        expect(&mut answers, "its reply to QUIT", None).await
    };
    match talk.await {
        Ok(()) => ProbeResult::Well,
        Err(reason) => ProbeResult::Failed(format!("{}: {reason}", what(target.at))),
    }
}

/// Reads one answer, which may have several lines, and checks its code.
async fn expect(
    answers: &mut BufReader<impl AsyncRead + Unpin>,
    which: &str,
    code: Option<u16>,
) -> Result<(), String> {
    loop {
        let mut line = Vec::new();
        let read = answers.read_until(b'\n', &mut line).await;
        if read.is_err() || line.last() != Some(&b'\n') {
            return Err(format!("{which} is incomplete"));
        }
        let shown = || first_line(&line[..line.len().min(SHOWN)]);
        match Line::of(&line) {
            None => return Err(format!("{which} is not valid SMTP: `{}`", shown())),
            Some(line) if code.is_some_and(|code| code != line.code) => {
                return Err(format!("{which} is `{}`", shown()));
            }
            Some(Line { last: true, .. }) => return Ok(()),
            Some(Line { last: false, .. }) => {}
        }
    }
}

/// One line of an answer (RFC 5321 §4.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Line {
    code: u16,
    /// Whether none of the same answer follows.
    last: bool,
}

impl Line {
    fn of(line: &[u8]) -> Option<Self> {
        let (code, rest) = line.split_at_checked(3)?;
        let code =
            std::str::from_utf8(code).ok().filter(|_| code.iter().all(u8::is_ascii_digit))?;
        let last = match rest.first()? {
            b'-' => false,
            b' ' | b'\r' | b'\n' => true,
            _ => return None,
        };
        Some(Self { code: code.parse().ok()?, last })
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

    /// Says one of these at the beginning and after each line, and then keeps the connection or closes it. Gives back what it was told.
    async fn talking(answers: &[&str], keeps: bool) -> (SocketAddr, JoinHandle<String>) {
        let answers: Vec<String> = answers.iter().map(ToString::to_string).collect();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        let heard = tokio::spawn(async move {
            let (connection, _) = listener.accept().await.unwrap();
            let (questions, mut says) = connection.into_split();
            let mut questions = BufReader::new(questions);
            let mut heard = String::new();
            for (index, answer) in answers.iter().enumerate() {
                let _sent = says.write_all(answer.as_bytes()).await;
                if keeps || index + 1 < answers.len() {
                    let _read = questions.read_line(&mut heard).await;
                }
            }
            if keeps {
                // Until the other end gives up.
                let _read = questions.read_line(&mut heard).await;
            }
            heard
        });
        (at, heard)
    }

    async fn probe(at: SocketAddr, helo: Option<&str>, patience: Duration) -> ProbeResult {
        let check = Check { helo: helo.map(ToOwned::to_owned), ..Check::new(CheckKind::Smtp) };
        Probe { how: ProbeKind::of(&check, &Arc::default()), target: at.into(), patience }
            .run()
            .await
    }

    #[tokio::test]
    async fn a_mail_server_is_well_if_it_greets_back() {
        let long = Duration::from_secs(20);
        let brief = Duration::from_millis(300);
        const LONG: &str = "220-still greeting, with a line that has some length\r\n";
        let (greeting, line) = (LONG.repeat(400), "x".repeat(20_000));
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
        for (answers, keeps, patience, fault) in cases {
            let (at, _heard) = talking(answers, keeps).await;
            let expected = fault.map_or(ProbeResult::Well, |fault| {
                ProbeResult::Failed(format!("SMTP with {at}: {fault}"))
            });
            let found = probe(at, None, patience).await;
            assert_eq!(found, expected, "{:?}", answers.first().map(|it| &it[..it.len().min(40)]));
        }
    }

    #[tokio::test]
    async fn it_is_told_a_name_or_an_address() {
        for (helo, told) in [(Some("lvs.example.org"), "lvs.example.org"), (None, "[127.0.0.1]")] {
            let (at, heard) = talking(&["220 a\r\n", "250 b\r\n", "221 c\r\n"], false).await;
            assert_eq!(probe(at, helo, Duration::from_secs(20)).await, ProbeResult::Well);
            assert_eq!(heard.await.unwrap(), format!("HELO {told}\r\nQUIT\r\n"));
        }
    }

    proptest! {
        #[test]
        fn a_line_has_a_code_or_is_refused(line in proptest::collection::vec(any::<u8>(), 0..9), code in 0u16..1000) {
            if let Some(read) = Line::of(&line) {
                prop_assert!(line[..3].iter().all(u8::is_ascii_digit));
                prop_assert!(read.code < 1000);
            }
            let with = |rest: &str| Line::of(format!("{code:03}{rest}").as_bytes());
            prop_assert_eq!(with(" x\r\n"), Some(Line { code, last: true }));
            prop_assert_eq!(with("-x\r\n"), Some(Line { code, last: false }));
            prop_assert_eq!(with("0 x\r\n"), None);
        }
    }
}
