//! Ping health check: the machine is healthy if it replies to an ICMP echo request.

use std::net::SocketAddr;

use lvsmesh_kernel::icmp_echo::EchoSocket;

use crate::health::connect::{ProbeResult, classify_error, error_text};

pub(super) fn describe(target: SocketAddr) -> String {
    format!("ping of {}", target.ip())
}

pub(super) async fn run(target: SocketAddr) -> ProbeResult {
    let socket = match EchoSocket::open(target.is_ipv6()) {
        Ok(socket) => socket,
        Err(error) => return ProbeResult::NotRun(format!("ping: {}", error_text(&error))),
    };
    // A random value keeps a late reply to the previous probe from matching this one.
    let nonce = match getrandom::u32() {
        Ok(nonce) => nonce,
        Err(error) => return ProbeResult::NotRun(error.to_string()),
    };
    match socket.ping(target.ip(), nonce).await {
        Ok(()) => ProbeResult::Healthy,
        Err(error) => classify_error(&describe(target), &error),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use lvsmesh_core::model::{Check, CheckKind};

    use super::*;
    use crate::health::probe::{Probe, ProbeKind};

    #[tokio::test]
    async fn loopback_ping_passes_or_is_not_run_without_permission() {
        for target in ["127.0.0.1:1", "[::1]:1"] {
            let kind = ProbeKind::from_check(&Check::new(CheckKind::Ping), &Arc::default());
            let target = target.parse::<SocketAddr>().unwrap();
            let result =
                Probe { kind, target: target.into(), timeout: Duration::from_secs(20) }.run().await;
            let expected = match EchoSocket::open(target.is_ipv6()) {
                Ok(_) => ProbeResult::Healthy,
                Err(_) => ProbeResult::NotRun("ping: Operation not permitted".to_owned()),
            };
            assert_eq!(result, expected);
        }
    }
}
