//! Who touched one object: what of the history is about it.

use std::net::{IpAddr, SocketAddr};

use lvsmesh_core::document::{Change, Detail, Effect};
use lvsmesh_proto::v1::{Act, HistoryResponse, NodeStatus, Revision};

use crate::completion_argument_kinds::Names;

/// The object; none: all of them.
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
    /// Whether one is named.
    pub(super) const fn is_one(&self) -> bool {
        self.service.is_some()
            || self.pool.is_some()
            || self.vip.is_some()
            || self.real_server.is_some()
    }

    /// `service web`.
    pub(super) fn told(&self) -> String {
        let named = [
            ("service", &self.service),
            ("pool", &self.pool),
            ("VIP group", &self.vip),
            ("real server", &self.real_server),
        ];
        let named =
            named.into_iter().find_map(|(kind, name)| Some(format!("{kind} {}", name.as_ref()?)));
        named.unwrap_or_default()
    }

    /// What is left of a history. `nodes` say which addresses a node's name means.
    pub(super) fn pick(&self, history: HistoryResponse, nodes: &[NodeStatus]) -> HistoryResponse {
        let HistoryResponse { revisions, stale, acts } = history;
        let real_server = self.real_server.as_deref().map(|name| places(name, nodes));
        let change = |line: &String| {
            let change = Change::parse(line)?;
            match &real_server {
                Some(places) => of_real_server(change, places),
                None => self.is_object(&change).then(|| line.clone()),
            }
        };
        let revision = |revision: Revision| {
            let changes: Vec<String> = revision.changes.iter().filter_map(change).collect();
            (!changes.is_empty()).then_some(Revision { changes, ..revision })
        };
        let act = |act: &Act| match &real_server {
            Some(places) => is_said_of(&act.what, places, nodes),
            None => self.is_act(&act.what),
        };
        HistoryResponse {
            revisions: revisions.into_iter().filter_map(revision).collect(),
            stale,
            acts: acts.into_iter().filter(act).collect(),
        }
    }

    /// `services/web: scheduler wlc -> rr` is of service `web`.
    fn is_object(&self, change: &Change<'_>) -> bool {
        let kinds = [("services", &self.service), ("pools", &self.pool), ("vips", &self.vip)];
        kinds.into_iter().any(|(list, wanted)| {
            list == change.list && wanted.is_some() && wanted.as_deref() == change.name
        })
    }

    fn is_act(&self, what: &str) -> bool {
        let said = what.split(": ").next().unwrap_or_default();
        let mut words = said.split(' ').skip_while(|word| *word != "--service").skip(1);
        let moved = self.vip.is_some() && said.starts_with("failover");
        moved || (self.service.is_some() && words.next() == self.service.as_deref())
    }
}

/// An address, and its port if one port alone is meant.
type Place = (IpAddr, Option<u16>);

/// What `ADDRESS`, `ADDRESS:PORT` or a node's name means.
fn places(name: &str, nodes: &[NodeStatus]) -> Vec<Place> {
    if let Ok(address) = name.parse() {
        return vec![(address, None)];
    }
    if let Ok(at) = name.parse::<SocketAddr>() {
        return vec![(at.ip(), Some(at.port()))];
    }
    let node = nodes.iter().filter(|node| node.name == name);
    let addresses = node.flat_map(|node| &node.addresses).filter_map(|text| text.parse().ok());
    addresses.map(|address| (address, None)).collect()
}

/// Whether somebody can be meant by that.
pub(super) fn is_place(name: &str, nodes: &[NodeStatus]) -> bool {
    !places(name, nodes).is_empty()
}

fn meet((one, port): Place, (other, also): Place) -> bool {
    one == other && (port.is_none() || also.is_none() || port == also)
}

/// What a pool's change says of these real servers: `pools/web: real server 192.0.2.3:80 weight 1 -> 2`.
fn of_real_server(mut change: Change<'_>, places: &[Place]) -> Option<String> {
    let Effect::Modified(details) = &mut change.effect else { return None };
    let is_meant = |at: SocketAddr| places.iter().any(|it| meet(*it, (at.ip(), Some(at.port()))));
    details.retain(|detail| Detail::real_server(*detail).is_some_and(is_meant));
    (!details.is_empty()).then(|| change.to_string())
}

/// Whether a drain or an override was about these: `drain rs-1: new kernel`.
fn is_said_of(what: &str, meant: &[Place], nodes: &[NodeStatus]) -> bool {
    let mut words = what.split(' ');
    if !matches!(words.next(), Some("drain" | "undrain" | "override")) {
        return false;
    }
    // A colon stands behind it if a reason follows.
    let name = words.next().unwrap_or_default();
    let said = places(name.strip_suffix(':').unwrap_or(name), nodes);
    said.iter().any(|said| meant.iter().any(|place| meet(*place, *said)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history() -> HistoryResponse {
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
    fn an_object_has_a_history_of_its_own() {
        let nodes = [NodeStatus {
            name: "rs-1".into(),
            addresses: vec!["192.0.2.3".into()],
            ..<_>::default()
        }];
        let found = |about: HistoryFilter| {
            let HistoryResponse { revisions, acts, .. } = about.pick(history(), &nodes);
            let changes = revisions.into_iter().flat_map(|it| it.changes);
            changes.chain(acts.into_iter().map(|act| act.what)).collect::<Vec<_>>()
        };
        let of = |name: &str| Some(name.to_owned());
        let real =
            |name: &str| found(HistoryFilter { real_server: of(name), ..HistoryFilter::default() });

        assert_eq!(
            found(HistoryFilter { service: of("web"), ..HistoryFilter::default() }),
            ["services/web: scheduler wlc -> rr", "drain 192.0.2.4 --service web: it is slow"]
        );
        assert_eq!(
            found(HistoryFilter { vip: of("web"), ..HistoryFilter::default() }),
            ["vips/web: interface eth0 -> eth1", "failover --to lvs-2"]
        );
        assert_eq!(found(HistoryFilter { pool: of("web"), ..HistoryFilter::default() }).len(), 2);
        let one = ["pools/web: real server 192.0.2.3:80 weight 1 -> 2", "drain rs-1: new kernel"];
        assert_eq!(real("192.0.2.3:80"), one);
        let both = [one[0], "pools/web: real server 192.0.2.3:81 removed", one[1]];
        assert_eq!(real("rs-1"), both);
        assert_eq!(real("192.0.2.3"), both);
        assert_eq!(real("rs-9"), [""; 0]);
    }
}
