//! Pings a machine: it is well if it sends an ICMP echo.

use std::net::SocketAddr;

use lvsmesh_kernel::icmp_echo::EchoSocket;

use crate::health::connect::{ProbeResult, fault, reason};

pub(super) fn what(target: SocketAddr) -> String {
    format!("ping of {}", target.ip())
}

pub(super) async fn ask(target: SocketAddr) -> ProbeResult {
    let socket = match EchoSocket::open(target.is_ipv6()) {
        Ok(socket) => socket,
        Err(error) => return ProbeResult::Unasked(format!("ping: {}", reason(&error))),
    };
    // Without randomness an answer to the probe before could be taken for one to this.
    let number = match getrandom::u32() {
        Ok(number) => number,
        Err(error) => return ProbeResult::Unasked(error.to_string()),
    };
    match socket.ask(target.ip(), number).await {
        Ok(()) => ProbeResult::Well,
        Err(error) => fault(&what(target), &error),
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
    async fn this_machine_answers_itself_or_may_not_ask() {
        for target in ["127.0.0.1:1", "[::1]:1"] {
            let how = ProbeKind::of(&Check::new(CheckKind::Ping), &Arc::default());
            let target = target.parse::<SocketAddr>().unwrap();
            let found =
                Probe { how, target: target.into(), patience: Duration::from_secs(20) }.run().await;
            let expected = match EchoSocket::open(target.is_ipv6()) {
                Ok(_) => ProbeResult::Well,
                Err(_) => ProbeResult::Unasked("ping: Operation not permitted".to_owned()),
            };
            assert_eq!(found, expected);
        }
    }
}
