//! Decides which addresses of its machine a node reports. Each change of the report is a log entry.
//!
//! An address that a pool lists is reported at once. A few others are reported in advance, so that a preview knows
//! their machine and a drain of the node covers them. Containers and temporary IPv6 addresses come and go, so those
//! changes are rationed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use crate::model::Member;
use crate::state::State;
use crate::time::Mono;

/// Maximum number of addresses in a report.
pub const MAX_REPORTED_ADDRESSES: usize = 128;
/// Maximum number of those that no pool lists.
const MAX_UNLISTED: usize = 16;
/// How long the machine must have had an address that no pool lists.
const MIN_UNLISTED_AGE: Duration = Duration::from_mins(1);
/// Minimum time from one report to the next, if that changes no address that a pool lists.
const UNLISTED_INTERVAL: Duration = Duration::from_mins(10);

/// One node's memory of its addresses and reports.
#[derive(Debug, Default)]
pub struct AddressReporter {
    /// Since when the machine has had each address that could be reported.
    present_since: BTreeMap<IpAddr, Mono>,
    last_report_at: Option<Mono>,
}

impl AddressReporter {
    /// Takes the machine's current addresses, and returns the report to send, if one is due.
    pub fn update(
        &mut self,
        now: Mono,
        state: &State,
        member: &Member,
        machine: impl Iterator<Item = IpAddr>,
    ) -> Option<BTreeSet<IpAddr>> {
        self.observe(now, state, member, machine);
        let reported = state.reported_addresses(member.id);
        let mut candidates: BTreeSet<IpAddr> = self.present_since.keys().copied().collect();
        // The command that ends a node's drain or override must still cover an address that the machine has lost.
        let targets = state.drains().map(|(it, _)| it).chain(state.overrides().map(|(it, _)| it));
        let targeted: BTreeSet<IpAddr> =
            targets.map(|place| place.address).filter(|it| reported.contains(it)).collect();
        candidates.extend(&targeted);
        if candidates.is_empty() && reported.is_empty() {
            return None;
        }

        let pools = state.declared_document().pools.iter();
        let servers = pools.flat_map(|pool| state.real_servers(pool)).map(|it| it.address);
        let listed: BTreeSet<IpAddr> =
            servers.filter(|it| candidates.contains(it) || reported.contains(it)).collect();
        let is_settled = |address: &IpAddr| {
            let since = self.present_since.get(address);
            reported.contains(address) || since.is_some_and(|it| now.since(*it) >= MIN_UNLISTED_AGE)
        };
        let (mut wanted, mut unlisted): (Vec<IpAddr>, Vec<IpAddr>) =
            candidates.into_iter().partition(|it| listed.contains(it));
        unlisted.retain(is_settled);
        // At a limit, no address displaces one that is reported already.
        wanted.sort_by_key(|it| !reported.contains(it));
        unlisted.sort_by_key(|it| (!targeted.contains(it), !reported.contains(it)));
        wanted.extend(unlisted.into_iter().take(MAX_UNLISTED));
        let wanted: BTreeSet<IpAddr> = wanted.into_iter().take(MAX_REPORTED_ADDRESSES).collect();

        let is_ration_due = self.last_report_at.is_none_or(|at| now.since(at) >= UNLISTED_INTERVAL);
        let is_due =
            wanted.symmetric_difference(reported).any(|it| is_ration_due || listed.contains(it));
        is_due.then_some(wanted)
    }

    /// Records that the leader has accepted a report.
    pub const fn record_report(&mut self, now: Mono) {
        self.last_report_at = Some(now);
    }

    fn observe(
        &mut self,
        now: Mono,
        state: &State,
        member: &Member,
        machine: impl Iterator<Item = IpAddr>,
    ) {
        let mut present: BTreeSet<IpAddr> = machine.filter(|it| is_global(*it)).collect();
        let vips = state.declared_document().vips.iter().flat_map(|vip| &vip.addresses);
        for address in vips.chain(&member.addresses) {
            present.remove(address);
        }
        self.present_since.retain(|address, _| present.contains(address));
        for address in present {
            self.present_since.entry(address).or_insert(now);
        }
    }
}

pub(crate) fn is_global(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => !v4.is_loopback() && !v4.is_link_local(),
        IpAddr::V6(v6) => !v6.is_loopback() && !v6.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Apply, Candidate, Command, Drain, Place};
    use crate::model::{Document, NodeId, Pool, RealServer, Role, Vip};

    const NODE: NodeId = NodeId(1);

    fn ip(host: u8) -> IpAddr {
        IpAddr::from([192, 0, 2, host])
    }

    /// A real server that has joined with .1, in a fleet with the VIP .250.
    struct Node {
        state: State,
        reporter: AddressReporter,
    }

    impl Node {
        fn with_pool(hosts: impl IntoIterator<Item = u8>) -> Self {
            let candidate = Candidate {
                name: "rs-1".into(),
                roles: [Role::RealServer].into(),
                addresses: vec![ip(1)],
                grpc: (ip(1), 7400).into(),
                lease: (ip(1), 7401).into(),
            };
            let servers = hosts.into_iter().map(|host| RealServer::new(ip(host), 80, 1));
            let mut document = Document {
                vips: vec![Vip::new("web", "eth0", 51, vec![ip(250)])],
                pools: vec![Pool::new("web", servers.collect())],
                ..Document::default()
            };
            document.fleet.name = "shop".into();
            let (author, message) = (String::new(), String::new());
            let apply = Apply { document, expected_revision: None, author, message, unix_ms: 0 };
            let mut node = Self {
                state: State::init("shop", candidate),
                reporter: AddressReporter::default(),
            };
            node.commit(Command::Apply(apply));
            node
        }

        fn commit(&mut self, command: Command) {
            self.state.apply(self.state.applied() + 1, command);
        }

        /// Commits and returns the report that is due at `second` on a machine with `hosts`.
        fn report(
            &mut self,
            second: u64,
            hosts: impl IntoIterator<Item = u8>,
        ) -> Option<Vec<IpAddr>> {
            let now = Mono::default().after(Duration::from_secs(second));
            let machine = hosts.into_iter().map(ip).chain([IpAddr::from([127, 0, 0, 1])]);
            let Some(member) = self.state.member(NODE) else { panic!("the node is a member") };
            let addresses = self.reporter.update(now, &self.state, member, machine)?;
            self.reporter.record_report(now);
            self.commit(Command::Addresses { node: NODE, addresses: addresses.clone() });
            Some(addresses.into_iter().collect())
        }
    }

    #[test]
    fn listed_address_is_reported_and_withdrawn_at_once() {
        let mut node = Node::with_pool([1, 2, 250]);
        assert_eq!(node.report(0, [1, 250]), None);
        assert_eq!(node.report(1, [1, 2, 3, 250]), Some(vec![ip(2)]));
        assert_eq!(node.report(2, [1, 2, 3, 250]), None);
        assert_eq!(node.report(3, [1, 3, 250]), Some(Vec::new()));
    }

    #[test]
    fn changing_addresses_that_no_pool_lists_cause_one_report_in_ten_minutes() {
        let mut node = Node::with_pool([1]);
        // Every ten seconds, a new address replaces one that is two minutes old.
        let reports = (0..200_u8).filter_map(|step| {
            let second = u64::from(step) * 10;
            node.report(second, step + 2..step + 14).map(|_| second)
        });
        assert_eq!(reports.collect::<Vec<_>>(), [60, 660, 1260, 1860]);
    }

    #[test]
    fn report_has_128_addresses_of_which_16_may_be_unlisted() {
        let mut node = Node::with_pool([200]);
        assert_eq!(node.report(0, 2..=200), Some(vec![ip(200)]));
        assert_eq!(node.report(600, 2..=200).unwrap().len(), 17);

        let mut node = Node::with_pool(2..=200);
        assert_eq!(node.report(0, 73..=200).unwrap().len(), 128);
        assert_eq!(node.report(600, 2..=240), None);
    }

    #[test]
    fn lost_address_stays_reported_while_it_is_drained() {
        let mut node = Node::with_pool([2]);
        node.report(0, [2]).unwrap();
        let places = vec![Place::all_ports(ip(2))];
        let drain = Drain {
            author: "ann".into(),
            unix_ms: 0,
            message: String::new(),
            for_reboot: false,
            closed: false,
        };
        node.commit(Command::Drain { places: places.clone(), drain: Some(drain) });
        assert_eq!(node.report(1000, []), None);
        node.commit(Command::Drain { places, drain: None });
        assert_eq!(node.report(1001, []), Some(Vec::new()));
    }
}
