//! The reference deployment, for tests: directors `lvs-1` (.101) and `lvs-2` (.102), real servers `lvs-2` and `web-1`
//! (.3), VIP .100 on `eth0`.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use lvsmesh_core::command::{Apply, Candidate, Command, Outcome, Readiness};
use lvsmesh_core::kernel_target::plan_node;
use lvsmesh_core::model::{
    Attach, Document, Fleet, NodeId, Pool, RealServer, Role, Service, SetName, Vip,
};
use lvsmesh_core::state::State;
use lvsmesh_kernel::address::Link;

use crate::raft::Applied;
use crate::reconcile::Links;

pub(crate) mod active_active;
mod reserved_port;

pub(crate) use reserved_port::ReservedPort;

/// A node that is only a director.
pub(crate) const LVS_1: NodeId = NodeId(1);
/// A node that is both a director and a real server.
pub(crate) const LVS_2: NodeId = NodeId(2);
/// A node that is only a real server.
pub(crate) const WEB_1: NodeId = NodeId(3);

pub(crate) fn ip(last: u8) -> IpAddr {
    IpAddr::from([192, 168, 3, last])
}

pub(crate) fn reference_vip() -> Vip {
    Vip {
        attach: Attach::Address,
        preference: vec!["lvs-1".into()],
        ..Vip::new("web", "eth0", 51, vec![ip(100)])
    }
}

pub(crate) fn reference_document() -> Document {
    let real_server = |last| RealServer::new(ip(last), 80, 3);
    Document {
        fleet: Fleet { name: "blue".into(), ..Fleet::default() },
        vips: vec![reference_vip()],
        pools: vec![Pool::new("web", vec![real_server(3), real_server(102)])],
        services: vec![Service::new("web", "web", 80, "web")],
    }
}

/// Returns the reference document plus a group, service and pool called `db`, in the failover set `db`.
pub(crate) fn document_with_named_set() -> Document {
    let mut document = reference_document();
    let vip = Vip::new("db", "eth0", 52, vec![ip(110)]);
    document.vips.push(Vip { failover_set: SetName::new("db"), ..vip });
    document.pools.push(Pool::new("db", vec![RealServer::new(ip(4), 3306, 1)]));
    document.services.push(Service::new("db", "db", 3306, "db"));
    document
}

/// Replicated state that tests change by applying commands directly, without Raft.
#[derive(Debug)]
pub(crate) struct TestFleet {
    pub(crate) state: State,
}

impl TestFleet {
    /// Creates the reference deployment with every node ready.
    pub(crate) fn new() -> Self {
        Self::with_document(reference_document())
    }

    pub(crate) fn with_document(document: Document) -> Self {
        let mut fleet = Self::without_readiness(document);
        fleet.mark_ready(LVS_2);
        fleet.mark_ready(WEB_1);
        fleet
    }

    /// Creates the fleet before any real server has reported its readiness.
    pub(crate) fn without_readiness(document: Document) -> Self {
        let candidate = |name: &str, last, roles: &[Role]| Candidate {
            name: name.into(),
            roles: roles.iter().copied().collect(),
            addresses: vec![ip(last)],
            grpc: SocketAddr::new(ip(last), 7400),
            lease: SocketAddr::new(ip(last), 7401),
        };
        let first = candidate("lvs-1", 101, &[Role::Director]);
        let mut fleet = Self { state: State::init("blue", first) };
        fleet.apply_command(Command::Admit(candidate(
            "lvs-2",
            102,
            &[Role::Director, Role::RealServer],
        )));
        fleet.apply_command(Command::Admit(candidate("web-1", 3, &[Role::RealServer])));
        fleet.apply_document(document);
        fleet
    }

    pub(crate) fn mark_ready(&mut self, node: NodeId) {
        let digest = plan_node(&self.state, node, false).real_server.digest();
        self.apply_command(Command::Ready(Readiness { node, digest, fault: None, items: None }));
    }

    pub(crate) fn apply_command(&mut self, command: Command) -> Outcome {
        let outcome = self.state.apply(self.state.applied() + 1, command);
        assert!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
        outcome
    }

    pub(crate) fn apply_document(&mut self, document: Document) {
        self.apply_command(Command::Apply(Apply {
            document,
            expected_revision: None,
            author: "test".into(),
            message: String::new(),
            unix_ms: 0,
        }));
    }

    pub(crate) fn applied(&self) -> Applied {
        Applied { state: Arc::new(self.state.clone()), ..Applied::default() }
    }
}

/// Returns a link table in which `eth0` is up.
pub(crate) fn reference_links() -> Links {
    let link = Link {
        index: 2,
        name: "eth0".into(),
        mac: Some([2, 0, 0, 0, 0, 1]),
        up: true,
        carrier: true,
        operational: true,
        answers: true,
        mtu: 1500,
    };
    BTreeMap::from([(link.name.clone(), link)])
}
