//! What a takeover would change in found services, and in those of VIP groups on trial.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use crate::kernel_diff::diff::ipvs_table;
use crate::kernel_diff::{Action, Extent, Op, ServiceKey, Table, TableAction};
use crate::kernel_target::holdings::vip_group_of;
use crate::kernel_target::{ServiceView, explain, plan_node, service_keys};
use crate::model::{Document, NodeId, Vip};
use crate::state::State;

/// Maximum number of changes that are listed for one service.
const MAX_LISTED_CHANGES: usize = 8;

/// A found service on one of the document's VIPs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preview {
    pub key: ServiceKey,
    pub group: String,
    /// Whether the kernel has the service.
    pub exists: bool,
    /// Whether it has a real server that gets new connections.
    pub is_usable: bool,
    /// For example, "would remove 192.0.2.3:443: TLS handshake failed".
    pub changes: Vec<String>,
}

/// Compares the `found` services and those on trial with the table that `node` would have as holder.
#[must_use]
pub fn preview(
    state: &State,
    node: NodeId,
    observed: &Table,
    found: &BTreeSet<ServiceKey>,
) -> Vec<Preview> {
    let document = state.declared_document();
    let found_groups =
        found.iter().filter_map(|key| Some((*key, vip_group_of(document, key)?.name.clone())));
    let groups: BTreeMap<ServiceKey, String> =
        found_groups.chain(services_on_trial(document, observed)).collect();
    if groups.is_empty() {
        return Vec::new();
    }
    let state = &state.as_if_trials_ended();
    let desired = plan_node(state, node, true).table;
    let views = explain(state);
    let views: BTreeMap<&ServiceKey, &ServiceView> =
        views.iter().flat_map(|view| view.listens.iter().map(move |key| (key, view))).collect();
    let preview_one = |(key, group): (ServiceKey, String)| {
        let existing = observed.get(&key);
        let changes = match (existing, views.get(&key)) {
            (None, None) => return None,
            (None, Some(_)) => Vec::new(),
            (Some(_), None) => {
                vec!["would not serve it: the document has no such service".to_owned()]
            }
            (Some(_), Some(view)) => list_changes(key, observed, &desired, view),
        };
        let is_usable = existing.is_some_and(|it| it.destinations.values().any(|it| it.weight > 0));
        Some(Preview { key, group, exists: existing.is_some(), is_usable, changes })
    };
    groups.into_iter().filter_map(preview_one).collect()
}

/// Returns the IPVS services that the document or the kernel has on the groups on trial, each with its group.
fn services_on_trial(document: &Document, observed: &Table) -> Vec<(ServiceKey, String)> {
    let groups: BTreeMap<&String, &Vip> =
        document.trial_groups().map(|it| (&it.name, it)).collect();
    if groups.is_empty() {
        return Vec::new();
    }
    let owners: BTreeMap<&IpAddr, &Vip> =
        groups.values().flat_map(|vip| vip.addresses.iter().map(move |it| (it, *vip))).collect();
    let existing = observed.keys().filter_map(|key| match key {
        ServiceKey::Address { address, .. } => Some((*key, *owners.get(address)?)),
        ServiceKey::Mark { .. } => None,
    });
    let listed = document.services.iter().filter_map(|it| Some((it, *groups.get(&it.vip)?)));
    let listed = listed.flat_map(|(service, vip)| {
        service_keys(service, vip).into_iter().map(move |key| (key, vip))
    });
    existing.chain(listed).map(|(key, vip)| (key, vip.name.clone())).collect()
}

fn list_changes(
    key: ServiceKey,
    observed: &Table,
    desired: &Table,
    view: &ServiceView,
) -> Vec<String> {
    let extent = Extent::Only([key].into());
    let diff = ipvs_table::diff(&extent, Some(observed), desired, &BTreeSet::new(), "the document");
    let ops = [diff.reductions, diff.services, diff.removals, diff.additions].concat();
    let mut changes: Vec<String> =
        ops.iter().take(MAX_LISTED_CHANGES).map(|op| describe(op, key, view)).collect();
    if ops.len() > MAX_LISTED_CHANGES {
        changes.push(format!("would make {} more changes", ops.len() - MAX_LISTED_CHANGES));
    }
    changes
}

fn describe(op: &Op, key: ServiceKey, view: &ServiceView) -> String {
    let cause = |address: &SocketAddr| {
        let sorry_servers = view.sorry.iter().flat_map(|sorry| &sorry.real_servers);
        let mut servers = view.real_servers.iter().chain(sorry_servers);
        servers.find(|it| key.destination(it.address) == *address)?.reason.as_deref()
    };
    let Action::Table(action) = &op.action else { return format!("would {}", op.action) };
    match action {
        TableAction::RemoveDestination(_, address) => {
            format!("would remove {address}: {}", cause(address).unwrap_or(&op.reason))
        }
        TableAction::AddDestination(_, address, _) => {
            let default = "it is in the pool, and has not failed the fleet's health checks";
            format!("would add {address}: {}", cause(address).unwrap_or(default))
        }
        TableAction::SetDestination(_, address, _) => {
            let cause = cause(address).map_or_default(|it| format!(" ({it})"));
            format!("would change {address}: {}{cause}", op.reason)
        }
        TableAction::AddService(..)
        | TableAction::SetService(..)
        | TableAction::RemoveService(_) => {
            format!("would change the service: {}", op.reason)
        }
    }
}
