//! Filters the history down to the changes that affect one object.

use std::net::{IpAddr, SocketAddr};

use lvsmesh_core::document::{Change, Detail, Effect};
use lvsmesh_core::stored_text::AuditedCommand;
use lvsmesh_proto::v1::{Act, HistoryResponse, NodeStatus, Revision};

use crate::completion_argument_kinds::Names;

/// Limits the history to one object.
#[derive(Clone, Debug, Default, clap::Args)]
#[group(multiple = false)]
pub(crate) struct HistoryFilter {
    /// Only changes to this service.
    #[arg(long, value_name = "NAME", add = Names::Services)]
    service: Option<String>,

    /// Only changes to this pool.
    #[arg(long, value_name = "NAME", add = Names::Pools)]
    pool: Option<String>,

    /// Only changes to this VIP group, and failovers.
    #[arg(long, value_name = "NAME", add = Names::Vips)]
    vip: Option<String>,

    /// Only changes to this real server: a node's name, ADDRESS or ADDRESS:PORT.
    #[arg(long, value_name = "REAL SERVER", add = Names::RealServers)]
    pub(super) real_server: Option<String>,
}

impl HistoryFilter {
    pub(super) const fn has_any_filter(&self) -> bool {
        self.service.is_some()
            || self.pool.is_some()
            || self.vip.is_some()
            || self.real_server.is_some()
    }

    /// Describes the selected object, such as `service web`.
    pub(super) fn describe_selection(&self) -> String {
        let selected = [
            ("service", &self.service),
            ("pool", &self.pool),
            ("VIP group", &self.vip),
            ("real server", &self.real_server),
        ];
        let selected = selected
            .into_iter()
            .find_map(|(kind, name)| Some(format!("{kind} {}", name.as_ref()?)));
        selected.unwrap_or_default()
    }

    /// Returns the matching revisions and audit log entries. `nodes` resolves node names to addresses.
    pub(super) fn filter_history(
        &self,
        history: HistoryResponse,
        nodes: &[NodeStatus],
    ) -> HistoryResponse {
        let HistoryResponse { revisions, stale, acts } = history;
        let real_server = self.real_server.as_deref().map(|name| resolve_real_server(name, nodes));
        let filter_change = |line: &String| {
            let filter_change = Change::parse(line)?;
            match &real_server {
                Some(targets) => filter_real_server_change(filter_change, targets),
                None => self.matches_change(&filter_change).then(|| line.clone()),
            }
        };
        let revision = |revision: Revision| {
            let changes: Vec<String> = revision.changes.iter().filter_map(filter_change).collect();
            (!changes.is_empty()).then_some(Revision { changes, ..revision })
        };
        let act = |act: &Act| match &real_server {
            Some(targets) => audit_entry_affects(&act.what, targets, nodes),
            None => self.matches_audit_entry(&act.what),
        };
        HistoryResponse {
            revisions: revisions.into_iter().filter_map(revision).collect(),
            stale,
            acts: acts.into_iter().filter(act).collect(),
        }
    }

    /// Whether `change` affects the selected service, pool or VIP group.
    fn matches_change(&self, change: &Change<'_>) -> bool {
        let kinds = [("services", &self.service), ("pools", &self.pool), ("vips", &self.vip)];
        kinds.into_iter().any(|(list, wanted)| {
            list == change.list && wanted.is_some() && wanted.as_deref() == change.name
        })
    }

    fn matches_audit_entry(&self, entry: &str) -> bool {
        let AuditedCommand { is_failover, service, .. } = AuditedCommand::parse(entry);
        (is_failover && self.vip.is_some())
            || (service.is_some() && service == self.service.as_deref())
    }
}

/// An address and optional port. Without a port, it matches all ports.
type AddressPattern = (IpAddr, Option<u16>);

/// Resolves `ADDRESS`, `ADDRESS:PORT` or a node name to address patterns.
fn resolve_real_server(name: &str, nodes: &[NodeStatus]) -> Vec<AddressPattern> {
    if let Ok(address) = name.parse() {
        return vec![(address, None)];
    }
    if let Ok(socket_addr) = name.parse::<SocketAddr>() {
        return vec![(socket_addr.ip(), Some(socket_addr.port()))];
    }
    let node = nodes.iter().filter(|node| node.name == name);
    let addresses = node.flat_map(|node| &node.addresses).filter_map(|text| text.parse().ok());
    addresses.map(|address| (address, None)).collect()
}

/// Whether `name` is an address or resolves to a node's addresses.
pub(super) fn is_resolvable_real_server(name: &str, nodes: &[NodeStatus]) -> bool {
    !resolve_real_server(name, nodes).is_empty()
}

fn patterns_overlap(
    (address, port): AddressPattern,
    (other_address, other_port): AddressPattern,
) -> bool {
    address == other_address && (port.is_none() || other_port.is_none() || port == other_port)
}

/// Keeps only the details of a pool change that concern the real servers in `targets`. Returns `None` if none do.
fn filter_real_server_change(mut change: Change<'_>, targets: &[AddressPattern]) -> Option<String> {
    let Effect::Modified(details) = &mut change.effect else { return None };
    let is_target = |address: SocketAddr| {
        targets.iter().any(|it| patterns_overlap(*it, (address.ip(), Some(address.port()))))
    };
    details.retain(|detail| Detail::real_server(*detail).is_some_and(is_target));
    (!details.is_empty()).then(|| change.to_string())
}

/// Whether an audit log entry such as `drain rs-1: new kernel` drains, undrains or overrides one of `targets`.
fn audit_entry_affects(entry: &str, targets: &[AddressPattern], nodes: &[NodeStatus]) -> bool {
    let Some(name) = AuditedCommand::parse(entry).real_server else { return false };
    resolve_real_server(name, nodes)
        .iter()
        .any(|affected| targets.iter().any(|target| patterns_overlap(*target, *affected)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_history() -> HistoryResponse {
        let revision = |revision, changes: &[&str]| Revision {
            revision,
            changes: changes.iter().map(ToString::to_string).collect(),
            ..Revision::default()
        };
        let act = |what: &str| Act { what: what.into(), ..Act::default() };
        HistoryResponse {
            revisions: vec![
                revision(
                    4,
                    &[
                        "pools/web: real server 192.0.2.3:80 weight 1 -> 2; real server 192.0.2.33:80 weight 1 -> 2",
                        "services/web-2: scheduler wlc -> rr",
                    ],
                ),
                revision(3, &["pools/web: real server 192.0.2.3:81 removed; min_healthy 0 -> 1"]),
                revision(
                    2,
                    &["services/web: scheduler wlc -> rr", "vips/web: interface eth0 -> eth1"],
                ),
            ],
            stale: false,
            acts: vec![
                act("failover --to lvs-2"),
                act("drain rs-1: new kernel"),
                act("override 192.0.2.33:80 --up"),
                act("drain 192.0.2.4 --service web: it is slow"),
            ],
        }
    }

    #[test]
    fn history_is_filtered_by_object() {
        let nodes = [NodeStatus {
            name: "rs-1".into(),
            addresses: vec!["192.0.2.3".into()],
            ..<_>::default()
        }];
        let matching_lines = |filter: HistoryFilter| {
            let HistoryResponse { revisions, acts, .. } =
                filter.filter_history(sample_history(), &nodes);
            let changes = revisions.into_iter().flat_map(|it| it.changes);
            changes.chain(acts.into_iter().map(|act| act.what)).collect::<Vec<_>>()
        };
        let some = |name: &str| Some(name.to_owned());
        let by_real_server = |name: &str| {
            matching_lines(HistoryFilter { real_server: some(name), ..HistoryFilter::default() })
        };

        assert_eq!(
            matching_lines(HistoryFilter { service: some("web"), ..HistoryFilter::default() }),
            ["services/web: scheduler wlc -> rr", "drain 192.0.2.4 --service web: it is slow"]
        );
        assert_eq!(
            matching_lines(HistoryFilter { vip: some("web"), ..HistoryFilter::default() }),
            ["vips/web: interface eth0 -> eth1", "failover --to lvs-2"]
        );
        assert_eq!(
            matching_lines(HistoryFilter { pool: some("web"), ..HistoryFilter::default() }).len(),
            2
        );
        let port_80 =
            ["pools/web: real server 192.0.2.3:80 weight 1 -> 2", "drain rs-1: new kernel"];
        assert_eq!(by_real_server("192.0.2.3:80"), port_80);
        let all_ports = [port_80[0], "pools/web: real server 192.0.2.3:81 removed", port_80[1]];
        assert_eq!(by_real_server("rs-1"), all_ports);
        assert_eq!(by_real_server("192.0.2.3"), all_ports);
        assert_eq!(by_real_server("rs-9"), [""; 0]);
    }
}
