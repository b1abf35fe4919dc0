//! Sends a datagram, as keepalived's UDP_CHECK does. Where no answer is asked for, silence is well: a machine that has nobody on that port refuses the datagram, and one that is dead is reported by the last router.

use std::net::SocketAddr;
use std::time::Duration;

use lvsmesh_core::model::{Exchange, Pattern};
use lvsmesh_kernel::datagram_error_queue::receive;

use tokio::time::timeout;

use crate::health::connect::{ProbeResult, Target, datagrams, fault};

/// Linux refuses one datagram a second after the first few (`icmp_ratelimit`, icmp(7)) and is silent about the others. Where silence is well, the
/// datagram is sent again after so long, or a closed port would count as up in between.
const AGAIN: Duration = Duration::from_secs(1);

/// The payload and expected reply of a UDP health check.
#[derive(Clone, Debug)]
pub(in crate::health) struct UdpProbe {
    payload: Vec<u8>,
    /// `None`: there need be none.
    reply: Option<Pattern>,
}

impl From<&Exchange> for UdpProbe {
    fn from(exchange: &Exchange) -> Self {
        // The document's rules have read both before.
        let payload = Pattern::read(&exchange.payload).and_then(|pattern| pattern.bytes());
        let reply = exchange.reply.as_deref();
        Self {
            payload: payload.unwrap_or_default(),
            reply: reply.map(|reply| Pattern::read(reply).unwrap_or_default()),
        }
    }
}

impl UdpProbe {
    pub(super) fn what(target: SocketAddr) -> String {
        format!("a datagram to {target}")
    }

    /// Whether silence is well.
    pub(super) const fn needs_no_answer(&self) -> bool {
        self.reply.is_none()
    }

    pub(super) async fn ask(&self, target: &Target) -> ProbeResult {
        let what = Self::what(target.at);
        let socket = match datagrams(target).await {
            Ok(socket) => socket,
            Err(found) => return found,
        };
        let mut answer = vec![0; self.reply.as_ref().map_or(1, |reply| reply.len().max(1))];
        let received = loop {
            if let Err(error) = socket.send(&self.payload).await {
                return fault(&what, &error);
            }
            let received = receive(&socket, &mut answer);
            if !self.needs_no_answer() {
                break received.await;
            }
            if let Ok(received) = timeout(AGAIN, received).await {
                break received;
            }
        };
        match received {
            Ok(length)
                if self.reply.as_ref().is_none_or(|it| it.is_prefix_of(&answer[..length])) =>
            {
                ProbeResult::Well
            }
            Ok(_) => ProbeResult::Failed(format!("{what}: the reply does not match `check.reply`")),
            Err(error) => fault(&what, &error),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use lvsmesh_core::model::{Check, CheckKind};
    use tokio::net::UdpSocket;

    use super::*;
    use crate::health::probe::{Probe, ProbeKind};

    async fn probe(at: SocketAddr, exchange: Exchange, patience: Duration) -> ProbeResult {
        let check = Check { exchange: Some(exchange), ..Check::new(CheckKind::Udp) };
        Probe { how: ProbeKind::of(&check, &Arc::default()), target: at.into(), patience }
            .run()
            .await
    }

    /// Answers `ping` with these datagrams, and nothing else with anything.
    async fn answering(answers: &'static [&'static str]) -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let at = socket.local_addr().unwrap();
        tokio::spawn(async move {
            let mut question = [0; 99];
            while let Ok((length, from)) = socket.recv_from(&mut question).await {
                for answer in answers.iter().filter(|_| &question[..length] == b"ping") {
                    let _sent = socket.send_to(answer.as_bytes(), from).await;
                }
            }
        });
        at
    }

    /// What is sent, what the answer is to begin with, what comes, how long that is waited for, and what is wrong.
    type Case<'a> = (&'a str, Option<&'a str>, &'a [&'a str], Duration, Option<&'a str>);

    #[tokio::test]
    async fn an_answer_is_well_if_it_begins_as_it_should() {
        let long = Duration::from_secs(20);
        let brief = Duration::from_millis(300);
        let wrong = Some("the reply does not match `check.reply`");
        let silent = Some("no response within 300ms");
        #[rustfmt::skip]
        let cases: [Case<'_>; 10] = [
            ("ping",       Some("pong"),     &["pong and more"], long,  None),
            ("0x70696e67", Some("0x706XXX"), &["pong"],          long,  None),
            ("ping",       Some(""),         &[""],              long,  None),
            ("ping",       None,             &["whatever"],      long,  None),
            ("ping",       Some("pong"),     &["po"],            long,  wrong),
            ("ping",       Some("pong"),     &["", "pong"],      long,  wrong),
            ("ping",       Some("pong"),     &["no", "pong"],    long,  wrong),
            ("ping",       Some("pong"),     &[],                brief, silent),
            ("else",       Some(""),         &["pong"],          brief, silent),
            ("else",       None,             &["pong"],          brief, None),
        ];
        for (payload, reply, answers, patience, fault) in cases {
            let at = answering(answers).await;
            let reply = reply.map(ToOwned::to_owned);
            let exchange = Exchange { payload: payload.into(), reply };
            let expected = fault.map_or(ProbeResult::Well, |fault| {
                ProbeResult::Failed(format!("a datagram to {at}: {fault}"))
            });
            assert_eq!(probe(at, exchange.clone(), patience).await, expected, "{exchange:?}");
        }
    }

    #[tokio::test]
    async fn a_refusal_that_is_left_out_comes_the_next_time() {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let at = socket.local_addr().unwrap();
        // The first datagram is swallowed, and from then on nobody is there.
        tokio::spawn(async move { socket.recv(&mut [0; 9]).await });
        let found = probe(at, Exchange::default(), Duration::from_secs(20)).await;
        assert_eq!(found, ProbeResult::Failed(format!("a datagram to {at}: Connection refused")));
    }

    #[tokio::test]
    async fn a_datagram_that_is_refused_is_a_failure_at_once() {
        for family in ["127.0.0.1:0", "[::1]:0"] {
            let at = UdpSocket::bind(family).await.unwrap().local_addr().unwrap();
            let found = probe(at, Exchange::default(), Duration::from_secs(20)).await;
            let fault = format!("a datagram to {at}: Connection refused");
            assert_eq!(found, ProbeResult::Failed(fault));
        }
    }
}
