//! Finds what a rollout still lacks, according to one status response.

use std::collections::BTreeSet;

use lvsmesh_core::verdict::service_health::Level;
use lvsmesh_core::verdict::service_health::Reason as Why;
use lvsmesh_proto::v1::{NodeStatus, RealServerStatus, ServiceStatus, StatusResponse, VipStatus};

use super::WaitUntil;
use super::baseline::Baseline;
use crate::command::objects::vip::is_left_to_external_master;
use crate::render::abridged;
use crate::render::service_health::ServiceHealth;

/// Maximum number of a group's unserved addresses that are named.
const MAX_SHOWN_ADDRESSES: usize = 10;

/// What is to be expected of an unmet condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outlook {
    /// It is a normal step of a rollout.
    InProgress,
    /// It may be the change's fault.
    Fault,
    /// An address that the change has added is not served.
    AddressUnserved,
    /// The change has not made it worse.
    Excused,
}

pub(super) struct Condition {
    pub(super) text: String,
    pub(super) outlook: Outlook,
}

pub(super) struct RolloutProgress {
    /// One-line summary for the user.
    pub(super) summary: String,
    pub(super) unmet: Vec<Condition>,
}

impl RolloutProgress {
    /// Without a `baseline`, nothing is excused.
    pub(super) fn from_status(
        status: &StatusResponse,
        revision: u64,
        until: WaitUntil,
        baseline: Option<&Baseline>,
    ) -> Self {
        // An agent that lacks the revision reports on the previous document.
        let baseline = baseline.filter(|_| status.revision >= revision);
        let has_applied =
            |node: &&NodeStatus| node.reachable && node.converged && node.revision >= revision;
        let summary = format!(
            "revision {revision} applied on {} of {} nodes",
            status.nodes.iter().filter(has_applied).count(),
            status.nodes.len()
        );
        let mut progress = Self { summary, unmet: Vec::new() };
        for node in status.nodes.iter().filter(|node| !has_applied(node)) {
            let text = match (node.reachable, node.warnings.first()) {
                (false, _) => format!("{} is unreachable", node.name),
                (true, Some(warning)) => format!("{}: {warning}", node.name),
                (true, None) => format!("{} has not applied it yet", node.name),
            };
            progress.push(text, baseline.map(|it| it.judge_node(node)));
        }
        if until != WaitUntil::Applied {
            progress.await_real_servers(status, baseline);
            progress.await_services(status, baseline);
            progress.await_groups(status, baseline);
        }
        progress
    }

    /// Adds the unserved addresses that are not among `old`.
    pub(super) fn await_added_addresses(
        &mut self,
        status: &StatusResponse,
        old: &BTreeSet<String>,
    ) {
        for vip in &status.vips {
            let added = vip.unserved_addresses.iter().filter(|it| !old.contains(*it));
            let shown = abridged(&Vec::from_iter(added), MAX_SHOWN_ADDRESSES);
            if shown.is_empty() {
                continue;
            }
            let cause = vip.reasons.first().map_or_default(|it| format!(": {}", it.message));
            let list = shown.join(", ");
            let text = format!("VIP group {} does not serve {list}{cause}", vip.name);
            self.push(text, Some(Outlook::AddressUnserved));
        }
    }

    fn push(&mut self, text: String, outlook: Option<Outlook>) {
        self.unmet.push(Condition { text, outlook: outlook.unwrap_or(Outlook::InProgress) });
    }

    fn await_real_servers(&mut self, status: &StatusResponse, baseline: Option<&Baseline>) {
        let on_trial = groups_on_trial(status);
        let (mut ready, mut wanted) = (0, 0);
        for service in status.services.iter().filter(|it| !on_trial.contains(&it.vip)) {
            for real in &service.real_servers {
                ready += usize::from(gets_traffic(real));
                wanted += usize::from(gets_traffic(real) || is_down(real));
                if is_down(real) {
                    let text =
                        format!("{} of service {}: {}", real.address, service.name, real.reason);
                    self.push(text, baseline.map(|it| it.judge_real_server(service, real)));
                }
            }
        }
        if wanted > 0 {
            self.summary += &format!(", {ready} of {wanted} real servers get traffic");
        }
    }

    fn await_services(&mut self, status: &StatusResponse, baseline: Option<&Baseline>) {
        let on_trial = groups_on_trial(status);
        // Any other group without a holder is an unmet condition of its own.
        let has_external_master = status.vips.iter().any(is_left_to_external_master);
        for service in &status.services {
            let ServiceStatus { name, pending_checks, real_servers, .. } = service;
            if *pending_checks > 0 {
                let text = format!(
                    "service {name}: {pending_checks} real servers have no health check result yet"
                );
                self.push(text, baseline.map(|it| it.judge_pending_checks(service)));
            }
            if on_trial.contains(&service.vip) {
                continue;
            }
            // Two states are intended: no real server, and a VIP left to another VRRP router.
            let verdict = ServiceHealth::for_service(service);
            let yields = service.reasons.first().is_some_and(|it| {
                it.kind == Why::Silent.kind()
                    || (has_external_master && it.kind == Why::NoHolder.kind())
            });
            let may_be_down = verdict.may_be_down() && !yields;
            // Real servers that are down may be excused, so the service must be judged as well.
            let lacks_servers = baseline.is_some()
                && real_servers.iter().any(is_down)
                && (may_be_down || has_reason(service, &Why::BelowQuorum(String::new())));
            if lacks_servers || (may_be_down && real_servers.iter().any(gets_traffic)) {
                let text = format!("service {name} is {verdict}");
                self.push(text, baseline.map(|it| it.judge_service(service)));
            }
        }
    }

    fn await_groups(&mut self, status: &StatusResponse, baseline: Option<&Baseline>) {
        let first = status.vips.iter().find_map(unserved_reason);
        self.summary.extend(first.map(|reason| format!("; {reason}")));
        for vip in &status.vips {
            if let Some(reason) = unserved_reason(vip) {
                self.push(reason, baseline.map(|it| it.judge_group(vip)));
            }
        }
    }
}

fn groups_on_trial(status: &StatusResponse) -> BTreeSet<&String> {
    status.vips.iter().filter(|vip| vip.trial.is_some()).map(|vip| &vip.name).collect()
}

pub(super) fn has_reason(service: &ServiceStatus, reason: &Why) -> bool {
    service.reasons.iter().any(|it| it.kind == reason.kind())
}

/// Whether the real server should get traffic, and does not.
pub(super) fn is_down(real: &RealServerStatus) -> bool {
    !gets_traffic(real) && !real.intended()
}

/// Returns the reason why `vip` is not served, if any. A group that yields to another VRRP router counts as served.
pub(super) fn unserved_reason(vip: &VipStatus) -> Option<String> {
    if let Some(trial) = &vip.trial {
        return trial.pending.then(|| format!("looking for the master of VIP group {}", vip.name));
    }
    if is_left_to_external_master(vip) {
        return None;
    }
    if vip.holder.is_empty() {
        return Some(crate::render::routed_vips::unserved_message(vip));
    }
    let tracked = Why::TrackedItemFails(String::new());
    let failure = vip
        .reasons
        .first()
        .filter(|it| vip.level() == Some(Level::Down) || it.kind == tracked.kind());
    let reason = failure
        .filter(|_| !vip.silent || vip.external_priority == 0)
        .map_or(&vip.unclaimed_reason, |it| &it.message);
    (!reason.is_empty()).then(|| format!("VIP group {} is not served: {reason}", vip.name))
}

pub(super) const fn gets_traffic(real: &RealServerStatus) -> bool {
    real.serving && real.weight > 0
}

#[cfg(test)]
mod tests {
    use lvsmesh_proto::v1::Reason;

    use super::*;

    fn unmet(status: &StatusResponse, revision: u64, until: WaitUntil) -> Vec<String> {
        let progress = RolloutProgress::from_status(status, revision, until, None);
        progress.unmet.into_iter().map(|it| it.text).collect()
    }

    #[test]
    fn rollout_counts_as_ready_when_vip_yields_to_another_vrrp_router() {
        let missing = |reason: Why| {
            let service = ServiceStatus {
                name: "web".into(),
                verdict: reason.level().name().into(),
                reasons: vec![Reason::from(&reason)],
                real_servers: vec![RealServerStatus {
                    weight: 1,
                    serving: true,
                    ..Default::default()
                }],
                ..Default::default()
            };
            let status = StatusResponse { services: vec![service], ..Default::default() };
            unmet(&status, 1, WaitUntil::Ready).len()
        };
        assert_eq!([missing(Why::Silent), missing(Why::Disconnected)], [0, 1]);
    }

    #[test]
    fn named_set_needs_a_holder_or_an_external_master() {
        let missing = |external_priority| {
            let service = ServiceStatus {
                verdict: Why::NoHolder.level().name().into(),
                reasons: vec![Reason::from(&Why::NoHolder)],
                real_servers: vec![RealServerStatus {
                    weight: 1,
                    serving: true,
                    ..Default::default()
                }],
                ..Default::default()
            };
            let vip =
                VipStatus { failover_set: "db".into(), external_priority, ..Default::default() };
            let status =
                StatusResponse { services: vec![service], vips: vec![vip], ..Default::default() };
            unmet(&status, 1, WaitUntil::Ready).len()
        };
        assert_eq!([missing(100), missing(0)], [0, 2]);
    }

    #[test]
    fn progress_omits_real_servers_if_there_are_none() {
        let progress =
            RolloutProgress::from_status(&StatusResponse::default(), 2, WaitUntil::Ready, None);
        assert_eq!(progress.summary, "revision 2 applied on 0 of 0 nodes");
    }

    #[test]
    fn progress_lists_pending_nodes_and_real_servers() {
        let node = |name: &str, revision, converged| NodeStatus {
            name: name.into(),
            reachable: true,
            revision,
            converged,
            ..NodeStatus::default()
        };
        let real = |address: &str, weight, serving, reason: &str| RealServerStatus {
            address: address.into(),
            weight,
            serving,
            reason: reason.into(),
            intended: Some(serving),
            ..RealServerStatus::default()
        };
        let real_servers = vec![
            real("192.0.2.3:80", 1, true, ""),
            real("192.0.2.4:80", 1, false, "refused"),
            real("192.0.2.5:80", 0, true, "drained by operator/ann"),
        ];
        let service = ServiceStatus {
            name: "web".into(),
            verdict: "degraded".into(),
            ready: 1,
            real_servers,
            ..Default::default()
        };
        let status = StatusResponse {
            nodes: vec![node("a", 7, true), node("b", 6, true), node("c", 7, false)],
            services: vec![service],
            ..StatusResponse::default()
        };
        let applied = RolloutProgress::from_status(&status, 7, WaitUntil::Applied, None);
        assert_eq!(applied.summary, "revision 7 applied on 1 of 3 nodes");
        assert_eq!(
            unmet(&status, 7, WaitUntil::Applied),
            ["b has not applied it yet", "c has not applied it yet"]
        );
        let ready = RolloutProgress::from_status(&status, 7, WaitUntil::Ready, None);
        assert_eq!(
            ready.summary,
            "revision 7 applied on 1 of 3 nodes, 1 of 2 real servers get traffic"
        );
        assert_eq!(
            unmet(&status, 7, WaitUntil::Ready)[2..],
            ["192.0.2.4:80 of service web: refused"]
        );
    }

    #[test]
    fn only_added_addresses_are_awaited() {
        let unserved_addresses = vec!["192.0.2.1".to_owned(), "192.0.2.2".to_owned()];
        let vip = VipStatus { name: "web".into(), unserved_addresses, ..VipStatus::default() };
        let status = StatusResponse { vips: vec![vip], ..StatusResponse::default() };
        let awaited = |old: &[&str]| {
            let mut progress = RolloutProgress::from_status(&status, 1, WaitUntil::Applied, None);
            progress.await_added_addresses(&status, &old.iter().map(|it| (*it).into()).collect());
            Vec::from_iter(progress.unmet.into_iter().map(|it| it.text))
        };
        assert_eq!(awaited(&["192.0.2.1"]), ["VIP group web does not serve 192.0.2.2"]);
        assert_eq!(awaited(&["192.0.2.1", "192.0.2.2"]), [""; 0]);
    }
}
