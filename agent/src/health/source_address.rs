//! Selects the source address and firewall mark of a probe's packets.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, AsRawFd as _};

use lvsmesh_core::model::Check;
use nix::sys::socket::sockopt::{IpBindAddressNoPort, Mark};
use nix::sys::socket::{SockaddrStorage, bind, setsockopt};

/// The source address and fwmark to set on a probe's socket before it connects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ProbeSource {
    /// `None` lets the kernel choose the source address.
    address: Option<IpAddr>,
    mark: Option<u32>,
}

impl ProbeSource {
    /// Selects the source for probes of `check` to `target`. Fails if none of `local_addresses` is in the
    /// `check.source` network. A network of the other IP version is ignored.
    pub(super) fn select(
        check: &Check,
        target: IpAddr,
        local_addresses: &[IpAddr],
    ) -> Result<Self, String> {
        let network = check.source.filter(|source| source.addr().is_ipv4() == target.is_ipv4());
        let source_ip = network.map(|network| {
            let matching = local_addresses.iter().copied().find(|address| network.contains(address));
            matching.ok_or_else(|| {
                format!(
                    "`check.source` needs an address in {network}: add one to `source_addresses` under an \
                     uncommented `[checks]` in agent.toml"
                )
            })
        });
        Ok(Self { address: source_ip.transpose()?, mark: check.fwmark })
    }

    pub(super) fn apply_to(self, socket: &impl AsFd) -> io::Result<()> {
        if let Some(mark) = self.mark {
            setsockopt(socket, Mark, &mark)?;
        }
        if let Some(source) = self.address {
            // Otherwise `bind` would reserve the source port for all destinations.
            setsockopt(socket, IpBindAddressNoPort, &true)?;
            let source = SockaddrStorage::from(SocketAddr::new(source, 0));
            bind(socket.as_fd().as_raw_fd(), &source)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use lvsmesh_core::model::CheckKind;
    use tokio::net::TcpListener;

    use super::*;
    use crate::config::Config;
    use crate::health::command::AllowedPrograms;
    use crate::health::connect::{Target, connect};

    #[test]
    fn configured_source_addresses_precede_node_addresses_and_are_reloaded() {
        let config = |checks: &str| {
            let node = "name = 'a'\nroles = ['director']\naddresses = ['192.0.2.1']";
            Config::read(&format!("{node}\n[checks]\n{checks}")).unwrap()
        };
        let initial = config("source_addresses = ['198.51.100.11', '192.0.2.11']");
        let allowed = AllowedPrograms::with_scripts(&initial);
        let check =
            Check { source: Some("192.0.2.0/24".parse().unwrap()), ..Check::new(CheckKind::Tcp) };
        let selected = || {
            let candidates = allowed.source_candidates(&initial.addresses);
            ProbeSource::select(&check, [192, 0, 2, 3].into(), &candidates).unwrap().address
        };
        assert_eq!(selected(), Some(IpAddr::from([192, 0, 2, 11])));
        allowed.reload(&config(""));
        assert_eq!(selected(), Some(IpAddr::from([192, 0, 2, 1])));
    }

    #[tokio::test]
    async fn probe_uses_local_address_in_source_network() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let local_addresses =
            ["::1", "192.0.2.1", "127.0.9.1", "127.0.9.2"].map(|it| it.parse().unwrap());
        let check = |source: &str| Check {
            source: Some(source.parse().unwrap()),
            ..Check::new(CheckKind::Tcp)
        };
        for (source, expected) in [("127.0.9.0/24", "127.0.9.1"), ("::/0", "127.0.0.1")] {
            let probe_source =
                ProbeSource::select(&check(source), address.ip(), &local_addresses).unwrap();
            let _connection =
                connect(&Target { source: probe_source, ..address.into() }).await.ok().unwrap();
            let (_, from) = listener.accept().await.unwrap();
            assert_eq!(from.ip().to_string(), expected, "{source}");
        }
        let missing = ProbeSource::select(&check("127.1.0.0/16"), address.ip(), &local_addresses);
        assert_matches!(missing, Err(reason) if reason.contains("127.1.0.0/16"));
    }
}
