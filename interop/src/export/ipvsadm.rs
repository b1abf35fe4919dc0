//! Exports a document as rules for `ipvsadm -R`, in the format of `ipvsadm -Sn`.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use lvsmesh_core::command::{Apply, Candidate, Command};
use lvsmesh_core::kernel_diff::Table;
use lvsmesh_core::kernel_target::{plan_node, service_keys};
use lvsmesh_core::model::{
    Document, Listen, NewServers, NodeId, PoolIndex, PoolSource, Role, Service, SetName, VipIndex,
};
use lvsmesh_core::state::State;
use lvsmesh_proto::v1::ListIpvsResponse;

use super::Exported;
use super::firewall_notes::{notrack_note, source_nat_note};
use crate::ipvsadm::listing::{Saved, save};

/// Returns the rules for the IPVS table of a director that holds all VIPs, assuming that all real servers are healthy.
pub fn export(document: &Document) -> Exported {
    let mut notes = Vec::new();
    for pool in &document.pools {
        if matches!(pool.source, PoolSource::Discovery(_)) {
            notes.push(format!(
                "pool {}: its real servers come from service discovery, and are not exported",
                pool.name
            ));
        }
    }
    for service in &document.services {
        if matches!(service.listen, Listen::Mark { marking: Some(_), .. }) {
            notes.push(format!(
                "service {}: ipvsadm rules do not mark packets; add firewall rules for that",
                service.name
            ));
        }
    }
    notes.extend(document.services.iter().filter(|it| it.source_nat).map(source_nat_note));
    notes.extend(notrack_note(document));
    let table = table(document);
    let services = table.iter().map(Into::into).collect();
    let listed = ListIpvsResponse { services, ..Default::default() };
    let Saved { text, unsaid, refused } = save(&listed, false);
    notes.extend(unsaid);
    notes.extend(refused.iter().map(|reason| format!("`ipvsadm -R` would fail at {reason}")));
    let (groups, pools) = (VipIndex::new(document), PoolIndex::new(document));
    let omitted =
        document.services.iter().filter(|service| !is_served(&groups, &pools, service, &table));
    Exported { text, notes, omitted_services: omitted.map(|it| it.name.clone()).collect() }
}

/// Whether `table` has `service` with its real servers.
fn is_served(
    groups: &VipIndex<'_>,
    pools: &PoolIndex<'_>,
    service: &Service,
    table: &Table,
) -> bool {
    let Some((vip, pool)) = groups.get(&service.vip).zip(pools.get(&service.pool)) else {
        return false;
    };
    !matches!(pool.source, PoolSource::Discovery(_))
        && service_keys(service, vip).iter().all(|key| table.contains_key(key))
}

/// Returns the desired IPVS table of a director that holds the VIPs and is not itself a real server.
pub fn table(document: &Document) -> Table {
    let unspecified = SocketAddr::from(([0, 0, 0, 0], 0));
    let director = Candidate {
        name: "director".to_owned(),
        roles: BTreeSet::from([Role::Director]),
        addresses: vec![unspecified.ip()],
        grpc: unspecified,
        lease: unspecified,
    };
    let mut state = State::init(document.fleet.name.clone(), director);
    let mut document = document.clone();
    for vip in &mut document.vips {
        vip.failover_set = SetName::DEFAULT;
        vip.directors.clear();
        vip.trial = false;
    }
    // Nothing is probed here, so a server that waits for its first health check would be left out.
    for pool in &mut document.pools {
        pool.new_servers = NewServers::Up;
    }
    let apply = Apply {
        document,
        expected_revision: None,
        author: String::new(),
        message: String::new(),
        unix_ms: 0,
    };
    // The result can be ignored: a rejected document is not stored, so the planner returns an empty table.
    let _outcome = state.apply(1, Command::Apply(apply));
    plan_node(&state, NodeId(1), true).table
}
