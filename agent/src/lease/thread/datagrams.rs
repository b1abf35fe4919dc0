//! Sends datagrams to the members' lease ports, on the registered path and on the spare (ADR 0018).

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr, UdpSocket};

use lvsmesh_core::fleet::peer_paths::{Path, Probe, VerifiedSpare, copy_header};
use lvsmesh_core::model::NodeId;
use lvsmesh_kernel::bind_with_priority;
use socket2::SockRef;

use super::state::LeaseThread;

#[derive(Debug)]
pub(super) struct SparePaths {
    /// This run of the agent, if it answers on spares.
    pub(super) own_incarnation: Option<u64>,
    spares: BTreeMap<NodeId, VerifiedSpare>,
    /// Only sends. Datagrams to a dead neighbour stay charged to their socket, and must not fill the main one.
    socket: Option<UdpSocket>,
}

impl SparePaths {
    /// Opens the socket at once, because the running lease thread opens none. A node that listens on one address uses
    /// no spare.
    pub(super) fn open(listen: IpAddr) -> io::Result<Self> {
        let open_socket = || -> io::Result<UdpSocket> {
            let socket = bind_with_priority((listen, 0).into())?;
            socket.set_nonblocking(true)?;
            SockRef::from(&socket).set_recv_buffer_size(0)?;
            Ok(socket)
        };
        let socket = listen.is_unspecified().then(open_socket).transpose()?;
        Ok(Self { own_incarnation: None, spares: BTreeMap::new(), socket })
    }
}

impl LeaseThread {
    pub(super) fn set_spares(
        &mut self,
        own_incarnation: Option<u64>,
        spares: BTreeMap<NodeId, VerifiedSpare>,
    ) {
        let paths = &mut self.transport.spare_paths;
        (paths.own_incarnation, paths.spares) = (own_incarnation, spares);
        self.send_voters_to_guard();
    }

    /// Sends to a member's lease port on both paths, and returns whether that worked on either. A failed send is like
    /// a lost datagram, which every receiver tolerates.
    pub(super) fn send_datagram(&self, to: NodeId, datagram: &[u8]) -> bool {
        self.send_to_registered(to, datagram) | self.send_to_spare(to, datagram)
    }

    pub(super) fn send_path_probes(&self, probes: &[(NodeId, Probe)]) {
        for (to, probe) in probes {
            let Some(datagram) = self.transport.authenticator.write_path_probe(probe) else {
                return;
            };
            match probe.path {
                Path::Registered => self.send_to_registered(*to, &datagram),
                Path::Spare => self.send_to_spare(*to, &datagram),
            };
        }
    }

    fn send_to_registered(&self, to: NodeId, datagram: &[u8]) -> bool {
        let Some(address) = self.transport.member_lease_addresses.get(&to) else { return false };
        let Err(error) = self.transport.socket.send_to(datagram, address) else { return true };
        self.outputs.counters.send_errors.add();
        tracing::trace!(%to, %error, "cannot send a lease datagram");
        false
    }

    fn send_to_spare(&self, to: NodeId, datagram: &[u8]) -> bool {
        let socket = self.transport.spare_paths.socket.as_ref();
        socket.zip(self.spare_of(to)).is_some_and(|(socket, (address, incarnation))| {
            let header = copy_header(incarnation);
            let parts = [&header, datagram].map(IoSlice::new);
            SockRef::from(socket).send_to_vectored(&parts, &address.into()).is_ok()
        })
    }

    /// Returns the member's spare lease address, and the incarnation that was verified there.
    fn spare_of(&self, member: NodeId) -> Option<(SocketAddr, u64)> {
        let spare = self.transport.spare_paths.spares.get(&member)?;
        let port = self.transport.member_lease_addresses.get(&member)?.port();
        Some((SocketAddr::new(spare.address, port), spare.incarnation))
    }

    /// Sends the voters' lease addresses to the guard, which needs them for its RELINQUISH.
    pub(super) fn send_voters_to_guard(&self) {
        let Some(guard) = &self.kernel.guard else { return };
        let addresses = self.fleet.voters.iter().flat_map(|voter| {
            let registered = self.transport.member_lease_addresses.get(voter).copied();
            registered.into_iter().chain(self.spare_of(*voter).map(|(address, _)| address))
        });
        guard.set_voter_addresses(addresses.collect());
    }
}
