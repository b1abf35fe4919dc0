//! How the packets of a probe leave this machine: from which of its addresses, and with which firewall mark.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, AsRawFd as _};

use lvsmesh_core::model::Check;
use nix::sys::socket::sockopt::{IpBindAddressNoPort, Mark};
use nix::sys::socket::{SockaddrStorage, bind, setsockopt};

/// What sockets are given before they connect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ProbeSource {
    /// `None`: as the system routes them.
    from: Option<IpAddr>,
    mark: Option<u32>,
}

impl ProbeSource {
    /// For probes of that check to `target`, by a machine that has the addresses `own`; or why it can make none. A network of the other IP version says nothing about
    /// them.
    pub(super) fn of(check: &Check, target: IpAddr, own: &[IpAddr]) -> Result<Self, String> {
        let network = check.source.filter(|source| source.addr().is_ipv4() == target.is_ipv4());
        let from = network.map(|network| {
            let found = own.iter().copied().find(|address| network.contains(address));
            found.ok_or_else(|| format!("`check.source` needs an address in {network}, but `addresses` in agent.toml has none"))
        });
        Ok(Self { from: from.transpose()?, mark: check.fwmark })
    }

    pub(super) fn prepare(self, socket: &impl AsFd) -> io::Result<()> {
        if let Some(mark) = self.mark {
            setsockopt(socket, Mark, &mark)?;
        }
        if let Some(from) = self.from {
            // Otherwise each would keep a port from all others, whomever they ask.
            setsockopt(socket, IpBindAddressNoPort, &true)?;
            let from = SockaddrStorage::from(SocketAddr::new(from, 0));
            bind(socket.as_fd().as_raw_fd(), &from)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::model::CheckKind;
    use tokio::net::TcpListener;

    use super::*;
    use crate::health::connect::{Target, connect};

    #[tokio::test]
    async fn a_probe_comes_from_the_address_that_the_machine_has_in_that_network() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        let own = ["::1", "192.0.2.1", "127.0.9.1", "127.0.9.2"].map(|it| it.parse().unwrap());
        let check = |source: &str| Check {
            source: Some(source.parse().unwrap()),
            ..Check::new(CheckKind::Tcp)
        };
        for (source, expected) in [("127.0.9.0/24", "127.0.9.1"), ("::/0", "127.0.0.1")] {
            let leaving = ProbeSource::of(&check(source), at.ip(), &own).unwrap();
            let _connection = connect(&Target { leaving, ..at.into() }).await.ok().unwrap();
            let (_, from) = listener.accept().await.unwrap();
            assert_eq!(from.ip().to_string(), expected, "{source}");
        }
        let missing = ProbeSource::of(&check("127.1.0.0/16"), at.ip(), &own);
        assert!(matches!(missing, Err(why) if why.contains("127.1.0.0/16")));
    }
}
