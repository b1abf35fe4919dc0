//! Tests a named failover set, which needs no lease and moves by heartbeats.

use std::collections::BTreeMap;
use std::net::UdpSocket;

use lvsmesh_core::failover::SetConfig;
use lvsmesh_core::lease::wire::fleet_hash;
use lvsmesh_core::model::SetName;
use lvsmesh_core::vip_engine::{Heartbeat, MoveError};
use tokio::sync::mpsc;

use super::*;
use crate::transport::lease_hmac::Authenticator;

const OTHER_ID: NodeId = NodeId(2);
const REVISION: u64 = 7;

/// The kinds of a set's entry in a heartbeat.
const HOLDING: u8 = 1;
const OFFERING: u8 = 2;
const READY: u8 = 3;
const YIELDED: u8 = 4;

fn db() -> SetName {
    SetName::new("db")
}

/// The lease socket of the set's other director.
struct OtherDirector {
    socket: UdpSocket,
    authenticator: Authenticator,
}

impl OtherDirector {
    fn new() -> Self {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let keys = [LeaseKey { id: 1, secret: [7; 32] }];
        Self { socket, authenticator: Authenticator::new("blue", OTHER_ID, 1, &keys) }
    }

    /// Waits for a heartbeat of this kind, and returns its source.
    fn wait_for(&self, kind: u8) -> SocketAddr {
        let (mut buffer, deadline) = ([0; 1500], Instant::now() + TIMEOUT);
        loop {
            assert!(Instant::now() < deadline, "no heartbeat of kind {kind}");
            let (length, source) = self.socket.recv_from(&mut buffer).unwrap();
            let heartbeat = self.authenticator.read_set_heartbeat(&buffer[..length]);
            if let Some(bytes) = heartbeat.map(|it| it.encode()).filter(|bytes| bytes[28] == kind) {
                assert_eq!(bytes[8..16], REVISION.to_be_bytes());
                return source;
            }
        }
    }

    fn send(&self, kind: u8, to: SocketAddr) {
        let mut bytes = [OTHER_ID.0, REVISION].map(u64::to_be_bytes).concat();
        bytes.extend(200_u32.to_be_bytes());
        bytes.extend(fleet_hash("db").to_be_bytes());
        bytes.push(kind);
        bytes.extend([OWN_ID.0, 1, 0].map(u64::to_be_bytes).concat());
        let heartbeat = Heartbeat::decode(&bytes).unwrap();
        let datagram = self.authenticator.write_set_heartbeat(&heartbeat).unwrap();
        self.socket.send_to(&datagram, to).unwrap();
    }
}

fn set_tenure(holder: &Holder) -> Option<Tenure> {
    holder.handle.set_tenures.borrow().get(&db()).copied()
}

/// Starts a director that is never elected, and waits until it holds the set.
fn start_set_holder(other: &OtherDirector) -> Holder {
    let holder = Holder::start();
    let config = SetConfig { rank: 0, other_directors: [OTHER_ID].into(), is_eligible: true };
    for command in [
        LeaseCommand::Peers([(OTHER_ID, other.socket.local_addr().unwrap())].into()),
        LeaseCommand::Input(Input::Voters([OWN_ID, OTHER_ID].into())),
        LeaseCommand::NamedSets([(db(), config)].into()),
        LeaseCommand::Vips(vec![Vip { failover_set: db(), ..reference_vip() }]),
        LeaseCommand::Revision(REVISION),
    ] {
        holder.handle.inputs.send_command(command);
    }
    wait_until("it prepares", || set_tenure(&holder) == Some(Tenure::Preparing { epoch: 1 }));
    assert!(!vip_is_on_interface(), "the table is not ready");
    holder.handle.inputs.send_command(LeaseCommand::SetTableReady { set: db(), epoch: 1 });
    wait_until("it holds", || set_tenure(&holder) == Some(Tenure::Holding { epoch: 1 }));
    wait_until("the VIP is added", vip_is_on_interface);
    holder
}

fn request_move(holder: &Holder) -> mpsc::Receiver<Result<(), MoveError>> {
    let (reply, result) = mpsc::channel(1);
    holder.handle.inputs.send_command(LeaseCommand::MoveSet { set: db(), to: OTHER_ID, reply });
    result
}

#[test]
fn named_set_is_held_without_affecting_the_default_set() {
    let neighbour = Neighbour::new();
    let other = OtherDirector::new();
    let holder = start_set_holder(&other);
    neighbour.wait_for(Observed::Advert { priority: 199 });
    other.wait_for(HOLDING);
    wait_until("the claim is published", || {
        holder.handle.status.borrow().claimed_groups().count() == 1
    });
    let status = holder.handle.status.borrow().clone();
    assert!(status.sets[&db()].is_holding, "{status:?}");
    assert_eq!((status.unleased, status.claims_default_group), (None, false));
    assert_eq!(*holder.handle.tenure.borrow(), Tenure::None);
    assert_eq!(holder.handle.counters.takeovers.get(), 0);

    let tenures = holder.handle.set_tenures.clone();
    holder.stop();
    neighbour.wait_for(Observed::Advert { priority: 0 });
    assert_eq!(*tenures.borrow(), BTreeMap::new());
    assert!(!vip_is_on_interface());
}

#[test]
fn planned_move_ends_the_tenure_when_the_successor_holds() {
    let _neighbour = Neighbour::new();
    let other = OtherDirector::new();
    let holder = start_set_holder(&other);
    let mut first = request_move(&holder);
    assert_eq!(request_move(&holder).blocking_recv(), Some(Err(MoveError::InProgress)));

    let address = other.wait_for(OFFERING);
    other.send(READY, address);
    other.wait_for(YIELDED);
    assert_eq!(set_tenure(&holder), Some(Tenure::Holding { epoch: 1 }), "it keeps its table");
    other.send(HOLDING, address);
    assert_eq!(first.blocking_recv(), Some(Ok(())));
    assert_eq!(set_tenure(&holder), None);
    assert!(!vip_is_on_interface());
    holder.stop();
}
