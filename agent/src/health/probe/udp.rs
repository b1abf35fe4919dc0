//! UDP health check, like keepalived's UDP_CHECK. If no reply is configured, a timeout passes, because a closed port or
//! a dead machine causes an ICMP error from the machine or the last router.

use std::net::SocketAddr;
use std::time::Duration;

use lvsmesh_core::model::{Exchange, Pattern};
use lvsmesh_kernel::datagram_error_queue::{receive, send};

use tokio::time::timeout;

use crate::health::connect::{ProbeResult, Target, classify_error, connect_udp};

/// Resend interval for checks that require no reply. After a short burst, Linux sends only one ICMP error per second
/// (`icmp_ratelimit`, icmp(7)), so without resending a closed port would sometimes count as up.
const RESEND_INTERVAL: Duration = Duration::from_secs(1);

/// The payload and expected reply of a UDP health check.
#[derive(Clone, Debug)]
pub(in crate::health) struct UdpProbe {
    payload: Vec<u8>,
    /// The expected prefix of the reply. `None` if no reply is required.
    reply: Option<Pattern>,
}

impl From<&Exchange> for UdpProbe {
    fn from(exchange: &Exchange) -> Self {
        // Document validation has already parsed both patterns.
        let payload = Pattern::read(&exchange.payload).and_then(|pattern| pattern.bytes());
        let reply = exchange.reply.as_deref();
        Self {
            payload: payload.unwrap_or_default(),
            reply: reply.map(|reply| Pattern::read(reply).unwrap_or_default()),
        }
    }
}

impl UdpProbe {
    pub(super) fn describe(target: SocketAddr) -> String {
        format!("a datagram to {target}")
    }

    /// Whether the check passes without a reply.
    pub(super) const fn is_reply_optional(&self) -> bool {
        self.reply.is_none()
    }

    pub(super) async fn run(&self, target: &Target) -> ProbeResult {
        let action = || Self::describe(target.address);
        let socket = match connect_udp(target).await {
            Ok(socket) => socket,
            Err(result) => return result,
        };
        let mut buffer = vec![0; self.reply.as_ref().map_or(1, |reply| reply.len().max(1))];
        let received = loop {
            if let Err(error) = send(&socket, &self.payload).await {
                return classify_error(&action(), &error);
            }
            let received = receive(&socket, &mut buffer);
            if !self.is_reply_optional() {
                break received.await;
            }
            if let Ok(received) = timeout(RESEND_INTERVAL, received).await {
                break received;
            }
        };
        match received {
            Ok(length)
                if self.reply.as_ref().is_none_or(|it| it.is_prefix_of(&buffer[..length])) =>
            {
                ProbeResult::Healthy
            }
            Ok(_) => {
                ProbeResult::Failed(format!("{}: the reply does not match `check.reply`", action()))
            }
            Err(error) => classify_error(&action(), &error),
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

    async fn probe(address: SocketAddr, exchange: Exchange, timeout: Duration) -> ProbeResult {
        let check = Check { exchange: Some(exchange), ..Check::new(CheckKind::Udp) };
        Probe {
            kind: ProbeKind::from_check(&check, &Arc::default()),
            target: address.into(),
            timeout,
        }
        .run()
        .await
    }

    /// Starts a server that replies to `ping` with `replies` and ignores other payloads.
    async fn spawn_server(replies: &'static [&'static str]) -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        tokio::spawn(async move {
            let mut request = [0; 99];
            while let Ok((length, from)) = socket.recv_from(&mut request).await {
                for reply in replies.iter().filter(|_| &request[..length] == b"ping") {
                    let _sent = socket.send_to(reply.as_bytes(), from).await;
                }
            }
        });
        address
    }

    /// Payload, expected reply prefix, the server's replies, timeout, and expected failure.
    type Case<'a> = (&'a str, Option<&'a str>, &'a [&'a str], Duration, Option<&'a str>);

    #[tokio::test]
    async fn reply_must_start_with_expected_pattern() {
        let long = Duration::from_secs(20);
        let brief = Duration::from_millis(300);
        let mismatch = Some("the reply does not match `check.reply`");
        let timed_out = Some("no response within 300ms");
        #[rustfmt::skip]
        let cases: [Case<'_>; 10] = [
            ("ping",       Some("pong"),     &["pong and more"], long,  None),
            ("0x70696e67", Some("0x706XXX"), &["pong"],          long,  None),
            ("ping",       Some(""),         &[""],              long,  None),
            ("ping",       None,             &["whatever"],      long,  None),
            ("ping",       Some("pong"),     &["po"],            long,  mismatch),
            ("ping",       Some("pong"),     &["", "pong"],      long,  mismatch),
            ("ping",       Some("pong"),     &["no", "pong"],    long,  mismatch),
            ("ping",       Some("pong"),     &[],                brief, timed_out),
            ("else",       Some(""),         &["pong"],          brief, timed_out),
            ("else",       None,             &["pong"],          brief, None),
        ];
        for (payload, reply, replies, timeout, fault) in cases {
            let address = spawn_server(replies).await;
            let reply = reply.map(ToOwned::to_owned);
            let exchange = Exchange { payload: payload.into(), reply };
            let expected = fault.map_or(ProbeResult::Healthy, |fault| {
                ProbeResult::Failed(format!("a datagram to {address}: {fault}"))
            });
            assert_eq!(probe(address, exchange.clone(), timeout).await, expected, "{exchange:?}");
        }
    }

    #[tokio::test]
    async fn resend_detects_closed_port_after_missing_icmp_error() {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        // The server consumes the first datagram and then closes the port.
        tokio::spawn(async move { socket.recv(&mut [0; 9]).await });
        let result = probe(address, Exchange::default(), Duration::from_secs(20)).await;
        assert_eq!(
            result,
            ProbeResult::Failed(format!("a datagram to {address}: Connection refused"))
        );
    }

    #[tokio::test]
    async fn probe_fails_immediately_when_port_is_closed() {
        for family in ["127.0.0.1:0", "[::1]:0"] {
            let address = UdpSocket::bind(family).await.unwrap().local_addr().unwrap();
            let result = probe(address, Exchange::default(), Duration::from_secs(20)).await;
            let fault = format!("a datagram to {address}: Connection refused");
            assert_eq!(result, ProbeResult::Failed(fault));
        }
    }
}
