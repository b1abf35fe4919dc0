//! Detects a probe that has connected to itself.
//!
//! If a port of this machine is free and in `ip_local_port_range`, the kernel may choose it as the source port of a
//! connection to that same port. TCP then completes a simultaneous open, and UDP receives its own datagram. A stopped
//! server would pass its health check, and could not bind its port again until the connection has left TIME_WAIT.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::time::Duration;

use nix::errno::Errno;
use socket2::SockRef;

/// Fails with `ECONNREFUSED` if the socket's local address equals its destination `target`. Any other source port would
/// have produced that error.
pub(super) fn reject_self_connect(socket: &impl AsFd, target: SocketAddr) -> io::Result<()> {
    let socket = SockRef::from(socket);
    let is_target = |local: SocketAddr| {
        local.port() == target.port() && (local.ip() == target.ip() || target.ip().is_unspecified())
    };
    if !socket.local_addr()?.as_socket().is_some_and(is_target) {
        return Ok(());
    }
    // A reset leaves no TIME_WAIT.
    socket.set_linger(Some(Duration::ZERO))?;
    Err(Errno::ECONNREFUSED.into())
}

#[cfg(test)]
#[cfg(feature = "privileged")]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};
    use std::process::Command;
    use std::sync::Arc;

    use lvsmesh_core::model::{Check, CheckKind};
    use nix::sched::{CloneFlags, unshare};

    use super::*;
    use crate::health::connect::ProbeResult;
    use crate::health::probe::{Probe, ProbeKind};
    use crate::health::tcp_probe::TcpConnect;

    #[tokio::test]
    async fn self_connect_fails_probe_and_leaves_port_free() {
        unshare(CloneFlags::CLONE_NEWNET).expect("this test needs root");
        assert!(Command::new("ip").args(["link", "set", "lo", "up"]).status().unwrap().success());
        std::fs::write("/proc/sys/net/ipv4/ip_local_port_range", "50052 50052").unwrap();

        for ip in [Ipv4Addr::LOCALHOST, Ipv4Addr::UNSPECIFIED] {
            let address = SocketAddr::from((ip, 50052));
            let refused =
                ProbeResult::Failed(format!("connecting to {address}: Connection refused"));
            let result = match TcpConnect::start(&address.into()) {
                Ok(connecting) => connecting.finish().await,
                Err(result) => result,
            };
            assert_eq!(result, refused);
            TcpListener::bind(address).unwrap();

            for kind in [CheckKind::Tcp, CheckKind::Http, CheckKind::Udp, CheckKind::Dns] {
                let probe_kind = ProbeKind::from_check(&Check::new(kind), &Arc::default());
                let probe = Probe {
                    kind: probe_kind,
                    target: address.into(),
                    timeout: Duration::from_secs(20),
                };
                assert_eq!(probe.run().await, refused, "{kind:?}");
                TcpListener::bind(address).unwrap();
            }
        }
    }
}
