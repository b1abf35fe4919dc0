//! `--wait no-worse`: tells the faults that a change may have caused from those that the fleet had before.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::verdict::service_health::Reason as Why;
use lvsmesh_proto::v1::{NodeStatus, RealServerStatus, ServiceStatus, StatusResponse, VipStatus};

use super::progress::{Outlook, gets_traffic, has_reason, is_down, unserved_reason};

/// The state of the fleet before a change.
#[derive(Default)]
pub(super) struct Baseline {
    /// The nodes that were unreachable, or failed to apply their configuration.
    broken_nodes: BTreeSet<String>,
    node_warnings: BTreeMap<String, Vec<String>>,
    /// The real servers that got traffic from any service. `None` stands for all.
    serving: Option<BTreeSet<String>>,
    /// By service: the real servers that were down.
    down: BTreeMap<String, BTreeSet<String>>,
    /// By service: the kinds of its verdict's reasons.
    service_reasons: BTreeMap<String, BTreeSet<String>>,
    /// By VIP group that was not served: its symptoms.
    unserved_groups: BTreeMap<String, Symptoms>,
}

/// The kind of a VIP group's worst reason, and why it is not claimed.
type Symptoms = (Option<String>, String);

fn symptoms(vip: &VipStatus) -> Symptoms {
    (vip.reasons.first().map(|it| it.kind.clone()), vip.unclaimed_reason.clone())
}

impl Baseline {
    pub(super) fn new(status: &StatusResponse) -> Self {
        let mut baseline = Self::default();
        for node in &status.nodes {
            // Without a warning, a node is merely busy.
            let is_behind = !node.converged || node.revision < status.revision;
            if !node.reachable || (is_behind && !node.warnings.is_empty()) {
                baseline.broken_nodes.insert(node.name.clone());
            }
            baseline.node_warnings.insert(node.name.clone(), node.warnings.clone());
        }
        let serving = baseline.serving.insert(BTreeSet::new());
        for service in &status.services {
            let addresses = |is_wanted: fn(&RealServerStatus) -> bool| {
                let wanted = service.real_servers.iter().filter(move |it| is_wanted(it));
                wanted.map(|it| it.address.clone())
            };
            serving.extend(addresses(gets_traffic));
            baseline.down.insert(service.name.clone(), addresses(is_down).collect());
            let kinds = service.reasons.iter().map(|it| it.kind.clone());
            baseline.service_reasons.insert(service.name.clone(), kinds.collect());
        }
        let unserved = status.vips.iter().filter(|vip| unserved_reason(vip).is_some());
        baseline.unserved_groups = unserved.map(|vip| (vip.name.clone(), symptoms(vip))).collect();
        baseline
    }

    pub(super) fn excusing_nothing() -> Self {
        Self::default()
    }

    /// Judges a node that has not applied the revision.
    pub(super) fn judge_node(&self, node: &NodeStatus) -> Outlook {
        let old = self.node_warnings.get(&node.name);
        let has_new_warning =
            node.warnings.iter().any(|it| old.is_some_and(|old| !old.contains(it)));
        if self.broken_nodes.contains(&node.name) {
            Outlook::Excused
        } else if !node.reachable || has_new_warning {
            Outlook::Fault
        } else {
            Outlook::InProgress
        }
    }

    /// Judges a real server that is down. One that got no traffic before, as when it is new, loses none.
    pub(super) fn judge_real_server(
        &self,
        service: &ServiceStatus,
        real: &RealServerStatus,
    ) -> Outlook {
        excuse_if(
            self.serving.as_ref().is_some_and(|serving| !serving.contains(&real.address))
                || self.down.get(&service.name).is_some_and(|down| down.contains(&real.address))
                || self.broken_nodes.contains(&real.node),
        )
    }

    /// Judges a service that lacks results. A check that cannot run never has one.
    pub(super) fn judge_pending_checks(&self, service: &ServiceStatus) -> Outlook {
        let unchecked = Why::Unchecked { all: false, why: String::new() };
        match has_reason(service, &unchecked) {
            true => excuse_if(self.had_reason(service, unchecked.kind())),
            false => Outlook::InProgress,
        }
    }

    /// Judges a service that may be down, or is below its quorum. Its real servers are judged one by one.
    pub(super) fn judge_service(&self, service: &ServiceStatus) -> Outlook {
        let servers_down = Why::RealServersDown { down: 0, total: 0 }.kind();
        let is_old = |kind: &str| kind == servers_down || self.had_reason(service, kind);
        excuse_if(!service.reasons.is_empty() && service.reasons.iter().all(|it| is_old(&it.kind)))
    }

    /// Judges a VIP group that is not served.
    pub(super) fn judge_group(&self, vip: &VipStatus) -> Outlook {
        if self.unserved_groups.get(&vip.name) == Some(&symptoms(vip)) {
            Outlook::Excused
        } else if vip.trial.is_some() || vip.routed.is_some() {
            // These depend on the timers of other routers.
            Outlook::InProgress
        } else {
            Outlook::Fault
        }
    }

    fn had_reason(&self, service: &ServiceStatus, kind: &str) -> bool {
        self.service_reasons.get(&service.name).is_some_and(|kinds| kinds.contains(kind))
    }
}

const fn excuse_if(is_excused: bool) -> Outlook {
    if is_excused { Outlook::Excused } else { Outlook::Fault }
}

#[cfg(test)]
mod tests {
    use lvsmesh_proto::v1::Reason;

    use super::super::WaitUntil;
    use super::super::progress::RolloutProgress;
    use super::*;

    /// Returns a fleet with a node and a real server for each letter. A capital stands for a broken one.
    fn status(nodes: &str, servers: &str, reason: Option<Why>) -> StatusResponse {
        let node = |name: char| NodeStatus {
            name: name.to_lowercase().collect(),
            reachable: name.is_lowercase(),
            converged: name.is_lowercase(),
            ..NodeStatus::default()
        };
        let server = |name: char| RealServerStatus {
            address: name.to_lowercase().collect(),
            serving: name.is_lowercase(),
            intended: Some(name.is_lowercase()),
            weight: 1,
            reason: "refused".into(),
            ..RealServerStatus::default()
        };
        let service = ServiceStatus {
            name: "web".into(),
            real_servers: servers.chars().map(server).collect(),
            verdict: reason.as_ref().map_or("serving", |it| it.level().name()).into(),
            reasons: reason.iter().map(Reason::from).collect(),
            ..ServiceStatus::default()
        };
        let nodes = nodes.chars().map(node).collect();
        StatusResponse { nodes, services: vec![service], ..StatusResponse::default() }
    }

    fn unexcused(baseline: &Baseline, after: &StatusResponse) -> Vec<String> {
        let progress = RolloutProgress::from_status(after, 0, WaitUntil::NoWorse, Some(baseline));
        let unmet = progress.unmet.into_iter().filter(|it| it.outlook != Outlook::Excused);
        unmet.map(|it| it.text).collect()
    }

    #[test]
    fn only_nodes_and_real_servers_that_worked_before_are_awaited() {
        let baseline = Baseline::new(&status("abC", "xyZ", None));
        assert_eq!(unexcused(&baseline, &status("abC", "xyZN", None)), [""; 0]);
        let worse = status("aBC", "xYZ", None);
        assert_eq!(unexcused(&baseline, &worse), ["b is unreachable", "y of service web: refused"]);
        assert_eq!(unexcused(&Baseline::excusing_nothing(), &worse).len(), 4);
    }

    #[test]
    fn new_real_servers_that_are_down_do_not_excuse_their_service() {
        let baseline = Baseline::new(&status("a", "xy", None));
        let down = status("a", "MN", Some(Why::NoRealServer));
        assert_eq!(
            unexcused(&baseline, &down),
            ["service web is down: no real server gets traffic"]
        );
        let short = status("a", "xN", Some(Why::BelowQuorum("1 of 2".into())));
        assert_eq!(unexcused(&baseline, &short), ["service web is degraded: 1 of 2"]);
        assert_eq!(unexcused(&Baseline::new(&down), &down), [""; 0]);
        assert_eq!(unexcused(&Baseline::new(&short), &down).len(), 1);
    }

    #[test]
    fn group_is_excused_only_while_it_fails_as_before() {
        let with_group = |holder: &str, unclaimed_reason: &str| {
            let (holder, unclaimed_reason) = (holder.into(), unclaimed_reason.into());
            let vips = vec![VipStatus { holder, unclaimed_reason, ..VipStatus::default() }];
            StatusResponse { vips, ..StatusResponse::default() }
        };
        let blocked = with_group("a", "another host answers");
        assert_eq!(unexcused(&Baseline::new(&blocked), &blocked).len(), 0);
        assert_eq!(unexcused(&Baseline::new(&blocked), &with_group("a", "not yet")).len(), 1);
        assert_eq!(unexcused(&Baseline::new(&with_group("a", "")), &blocked).len(), 1);
    }

    #[test]
    fn agent_without_the_revision_excuses_nothing() {
        let status = status("A", "", None);
        let baseline = Baseline::new(&status);
        let progress =
            RolloutProgress::from_status(&status, 1, WaitUntil::NoWorse, Some(&baseline));
        assert_eq!(progress.unmet[0].outlook, Outlook::InProgress);
    }
}
