//! Detects a probe that has connected to itself.
//!
//! If a port of this machine is free and in `ip_local_port_range`, the kernel may choose it as the source port of a connection to that same port. TCP then
//! completes a simultaneous open, and UDP receives its own datagram. A stopped server would pass its health check, and could not bind its port again until
//! the connection has left TIME_WAIT.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::time::Duration;

use nix::errno::Errno;
use socket2::SockRef;

/// Fails with `ECONNREFUSED`, as any other source port would have, if a socket that connects to `at` has that address itself.
pub(super) fn refuse(socket: &impl AsFd, at: SocketAddr) -> io::Result<()> {
    let socket = SockRef::from(socket);
    let is_own = |own: SocketAddr| {
        own.port() == at.port() && (own.ip() == at.ip() || at.ip().is_unspecified())
    };
    if !socket.local_addr()?.as_socket().is_some_and(is_own) {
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
    async fn a_stopped_server_on_the_only_ephemeral_port_is_down_and_can_start_again() {
        unshare(CloneFlags::CLONE_NEWNET).expect("this test needs root");
        assert!(Command::new("ip").args(["link", "set", "lo", "up"]).status().unwrap().success());
        std::fs::write("/proc/sys/net/ipv4/ip_local_port_range", "50052 50052").unwrap();

        for ip in [Ipv4Addr::LOCALHOST, Ipv4Addr::UNSPECIFIED] {
            let at = SocketAddr::from((ip, 50052));
            let refused = ProbeResult::Failed(format!("connecting to {at}: Connection refused"));
            let found = match TcpConnect::at(&at.into()) {
                Ok(connecting) => connecting.answer().await,
                Err(found) => found,
            };
            assert_eq!(found, refused);
            TcpListener::bind(at).unwrap();

            for kind in [CheckKind::Tcp, CheckKind::Http, CheckKind::Udp, CheckKind::Dns] {
                let how = ProbeKind::of(&Check::new(kind), &Arc::default());
                let probe = Probe { how, target: at.into(), patience: Duration::from_secs(20) };
                assert_eq!(probe.run().await, refused, "{kind:?}");
                TcpListener::bind(at).unwrap();
            }
        }
    }
}
