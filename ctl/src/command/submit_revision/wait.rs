//! `--wait`: waits for the rollout of a new revision, and prints the progress.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use lvsmesh_core::service_health::Level;
use lvsmesh_core::service_health::Reason as Why;
use lvsmesh_proto::v1::{RealServerStatus, StatusRequest, StatusResponse, VipStatus};

use super::own_edit::OwnEdit;
use crate::client::Client;
use crate::command::get::fetch_latest_revision;
use crate::command::vip::is_left_to_external_master;
use crate::error::{Exit, Failure};
use crate::output::print_stderr;
use crate::render::service_health;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(in crate::command) enum WaitUntil {
    /// Every node has applied the revision to its kernel.
    Applied,
    /// In addition, every VIP is served, every health check has a result, and every real server that should get
    /// traffic does. For a VIP group on trial, the results are enough.
    Ready,
}

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A rollout that takes longer than this is assumed to be stuck.
const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// Maximum wait while a VIP stays unclaimed because another host answers for it. If that host sends no advert for this
/// long, it is not a VRRP master.
const UNCLAIMED_VIP_TIMEOUT: Duration = Duration::from_secs(20);

/// Waits until `revision` reaches the stage `until`. Fails on timeout, or if a newer revision supersedes it. An
/// `edit` is superseded only by a revision that undoes it.
pub(super) async fn wait_for_rollout(
    client: &Client,
    revision: u64,
    until: WaitUntil,
    edit: Option<&OwnEdit<'_>>,
) -> Result<(), Failure> {
    let mut stands_until = revision;
    let started_at = Instant::now();
    let mut last_printed = String::new();
    let mut last_unblocked_at = started_at;
    loop {
        let status = client
            .call(StatusRequest::default(), async |control, request| control.status(request).await)
            .await?;
        if status.revision > stands_until {
            let Some(edit) = edit else { return Err(superseded_error(revision, status.revision)) };
            let latest = fetch_latest_revision(client).await?;
            if !edit.stands_in(&latest.document) {
                return Err(superseded_error(revision, latest.revision));
            }
            stands_until = latest.revision;
        }
        let progress = RolloutProgress::from_status(&status, revision, until);
        if progress.unmet_conditions.is_empty() {
            if !last_printed.is_empty() && progress.summary != last_printed {
                print_stderr(&progress.summary);
            }
            for service in status.services.iter().filter(|_| until == WaitUntil::Ready) {
                let warnings = service.reasons.iter().filter(|it| it.fix.is_some());
                warnings.for_each(|it| {
                    print_stderr(&format!("warning: service {}: {}", service.name, it.message));
                });
            }
            for vip in
                status.vips.iter().filter(|it| until == WaitUntil::Ready && it.trial.is_some())
            {
                for reason in &vip.reasons {
                    print_stderr(&format!("warning: VIP group {}: {}", vip.name, reason.message));
                }
            }
            return Ok(());
        }
        if progress.summary != last_printed {
            print_stderr(&progress.summary);
            last_printed.clone_from(&progress.summary);
        }
        if until == WaitUntil::Applied
            || status.vips.iter().all(|vip| vip.unclaimed_reason.is_empty())
        {
            last_unblocked_at = Instant::now();
        }
        if started_at.elapsed() >= ROLLOUT_TIMEOUT
            || last_unblocked_at.elapsed() >= UNCLAIMED_VIP_TIMEOUT
        {
            let message =
                format!("revision {revision} is committed; timed out waiting for the rollout");
            let failure = Failure::new(Exit::TimedOut, message);
            return Err(Failure { details: progress.unmet_conditions, ..failure }
                .with_hint("follow its progress with `lvsctl status`"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub(super) fn superseded_error(revision: u64, latest: u64) -> Failure {
    let message = format!("revision {revision} was superseded: the fleet is at revision {latest}");
    Failure::new(Exit::Conflict, message).with_hint("see `lvsctl history`")
}

struct RolloutProgress {
    /// One-line summary for the user.
    summary: String,
    unmet_conditions: Vec<String>,
}

impl RolloutProgress {
    fn from_status(status: &StatusResponse, revision: u64, until: WaitUntil) -> Self {
        let has_applied = |node: &&lvsmesh_proto::v1::NodeStatus| {
            node.reachable && node.converged && node.revision >= revision
        };
        let applied_count = status.nodes.iter().filter(has_applied).count();
        let mut unmet_conditions: Vec<String> = status
            .nodes
            .iter()
            .filter(|node| !has_applied(node))
            .map(|node| match (node.reachable, node.warnings.first()) {
                (false, _) => format!("{} is unreachable", node.name),
                (true, Some(warning)) => format!("{}: {warning}", node.name),
                (true, None) => format!("{} has not applied it yet", node.name),
            })
            .collect();
        let mut summary = format!(
            "revision {revision} applied on {applied_count} of {} nodes",
            status.nodes.len()
        );
        if until == WaitUntil::Ready {
            let on_trial: BTreeSet<&String> =
                status.vips.iter().filter(|vip| vip.trial.is_some()).map(|vip| &vip.name).collect();
            let served = status.services.iter().filter(|service| !on_trial.contains(&service.vip));
            let wanted = served.flat_map(|service| {
                service.real_servers.iter().map(move |real| (&service.name, real))
            });
            let wanted: Vec<_> = wanted
                .filter(|(_, real)| {
                    gets_traffic(real) || !service_health::is_in_intended_state(real)
                })
                .collect();
            let ready = wanted.iter().filter(|(_, real)| gets_traffic(real)).count();
            if !wanted.is_empty() {
                summary += &format!(", {ready} of {} real servers get traffic", wanted.len());
            }
            unmet_conditions.extend(wanted.iter().filter(|(_, real)| !gets_traffic(real)).map(
                |(service, real)| format!("{} of service {service}: {}", real.address, real.reason),
            ));
            // Any other group without a holder is an unmet condition of its own.
            let has_external_master = status.vips.iter().any(is_left_to_external_master);
            for service in &status.services {
                let name = &service.name;
                if service.pending_checks > 0 {
                    unmet_conditions.push(format!(
                        "service {name}: {} real servers have no health check result yet",
                        service.pending_checks
                    ));
                }
                if on_trial.contains(&service.vip) {
                    continue;
                }
                // Two states are intended: no real server, and a VIP left to another VRRP router.
                let verdict = service_health::ServiceHealth::for_service(service, &status.vips);
                let yields = service.reasons.first().is_some_and(|it| {
                    it.kind == Why::Silent.kind()
                        || (has_external_master && it.kind == Why::NoHolder.kind())
                });
                if verdict.may_be_down() && !yields && service.real_servers.iter().any(gets_traffic)
                {
                    unmet_conditions.push(format!("service {name} is {verdict}"));
                }
            }
            summary.extend(
                status.vips.iter().find_map(unserved_reason).map(|reason| format!("; {reason}")),
            );
            unmet_conditions.extend(status.vips.iter().filter_map(unserved_reason));
        }
        Self { summary, unmet_conditions }
    }
}

/// Returns the reason why `vip` is not served, if any. A group that yields to another VRRP router counts as served.
fn unserved_reason(vip: &VipStatus) -> Option<String> {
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

const fn gets_traffic(real: &RealServerStatus) -> bool {
    real.serving && real.weight > 0
}

#[cfg(test)]
mod tests {
    use lvsmesh_proto::v1::{NodeStatus, Reason, ServiceStatus};

    use super::*;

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
            RolloutProgress::from_status(&status, 1, WaitUntil::Ready).unmet_conditions.len()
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
            RolloutProgress::from_status(&status, 1, WaitUntil::Ready).unmet_conditions.len()
        };
        assert_eq!([missing(100), missing(0)], [0, 2]);
    }

    #[test]
    fn progress_omits_real_servers_if_there_are_none() {
        let progress =
            RolloutProgress::from_status(&StatusResponse::default(), 2, WaitUntil::Ready);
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
            ..RealServerStatus::default()
        };
        let real_servers = vec![
            real("192.0.2.3:80", 1, true, ""),
            real("192.0.2.4:80", 1, false, "refused"),
            real("192.0.2.5:80", 0, true, "drained by operator/ann"),
        ];
        let service =
            ServiceStatus { name: "web".into(), ready: 1, real_servers, ..Default::default() };
        let status = StatusResponse {
            nodes: vec![node("a", 7, true), node("b", 6, true), node("c", 7, false)],
            services: vec![service],
            ..StatusResponse::default()
        };
        let applied = RolloutProgress::from_status(&status, 7, WaitUntil::Applied);
        assert_eq!(applied.summary, "revision 7 applied on 1 of 3 nodes");
        assert_eq!(
            applied.unmet_conditions,
            ["b has not applied it yet", "c has not applied it yet"]
        );
        let ready = RolloutProgress::from_status(&status, 7, WaitUntil::Ready);
        assert_eq!(
            ready.summary,
            "revision 7 applied on 1 of 3 nodes, 1 of 2 real servers get traffic"
        );
        assert_eq!(ready.unmet_conditions[2..], ["192.0.2.4:80 of service web: refused"]);
    }
}
