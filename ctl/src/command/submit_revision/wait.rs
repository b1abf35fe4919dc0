//! Waits until a new revision has arrived everywhere, and says how far that is.

use std::time::{Duration, Instant};

use lvsmesh_core::service_health::Reason as Why;
use lvsmesh_proto::v1::{RealServerStatus, StatusRequest, StatusResponse, VipStatus};

use crate::client::{Client, Repeat};
use crate::error::{Exit, Failure};
use crate::output::tell;
use crate::render::service_health;

/// What to wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(in crate::command) enum Until {
    /// Every node has applied the revision to its kernel.
    Applied,
    /// In addition, every VIP is served, every health check has a result, and every real server that should get
    /// traffic does.
    Ready,
}

/// How often the fleet is asked.
const LOOK: Duration = Duration::from_millis(500);
/// Whatever takes longer does not come by itself.
const PATIENCE: Duration = Duration::from_secs(5 * 60);

/// A host that answers for a VIP and sends no advert for this long is not a VRRP master.
const UNCLAIMED: Duration = Duration::from_secs(20);

/// Returns when that revision has come so far.
pub(super) async fn wait(client: &Client, revision: u64, until: Until) -> Result<(), Failure> {
    let began = Instant::now();
    let mut told = String::new();
    let mut unblocked = began;
    loop {
        let status = client
            .call(Repeat::Freely, StatusRequest::default(), async |control, request| {
                control.status(request).await
            })
            .await?;
        if status.revision > revision {
            let message = format!(
                "revision {revision} was superseded: the fleet is at revision {}",
                status.revision
            );
            return Err(Failure::new(Exit::Conflict, message).hint("see `lvsctl history`"));
        }
        let progress = Progress::of(&status, revision, until);
        if progress.missing.is_empty() {
            for service in status.services.iter().filter(|_| until == Until::Ready) {
                let suspicions = service.reasons.iter().filter(|it| it.fix.is_some());
                suspicions.for_each(|it| {
                    tell(&format!("warning: service {}: {}", service.name, it.message));
                });
            }
            return Ok(());
        }
        if progress.line != told {
            tell(&progress.line);
            told.clone_from(&progress.line);
        }
        if until == Until::Applied || status.vips.iter().all(|vip| vip.unclaimed_reason.is_empty())
        {
            unblocked = Instant::now();
        }
        if began.elapsed() >= PATIENCE || unblocked.elapsed() >= UNCLAIMED {
            let message =
                format!("revision {revision} is committed; timed out waiting for the rollout");
            let failure = Failure::new(Exit::TimedOut, message);
            return Err(Failure { details: progress.missing, ..failure }
                .hint("follow its progress with `lvsctl status`"));
        }
        tokio::time::sleep(LOOK).await;
    }
}

struct Progress {
    /// For people.
    line: String,
    /// What is awaited, one line each.
    missing: Vec<String>,
}

impl Progress {
    fn of(status: &StatusResponse, revision: u64, until: Until) -> Self {
        let there = |node: &&lvsmesh_proto::v1::NodeStatus| {
            node.reachable && node.converged && node.revision >= revision
        };
        let kernels = status.nodes.iter().filter(there).count();
        let mut missing: Vec<String> = status
            .nodes
            .iter()
            .filter(|node| !there(node))
            .map(|node| match (node.reachable, node.warnings.first()) {
                (false, _) => format!("{} is unreachable", node.name),
                (true, Some(warning)) => format!("{}: {warning}", node.name),
                (true, None) => format!("{} has not applied it yet", node.name),
            })
            .collect();
        let mut line =
            format!("revision {revision} applied on {kernels} of {} nodes", status.nodes.len());
        if until == Until::Ready {
            let wanted = status.services.iter().flat_map(|service| {
                service.real_servers.iter().map(move |real| (&service.name, real))
            });
            let wanted: Vec<_> = wanted
                .filter(|(_, real)| gets_traffic(real) || !service_health::is_intended(real))
                .collect();
            let ready = wanted.iter().filter(|(_, real)| gets_traffic(real)).count();
            line += &format!(", {ready} of {} real servers get traffic", wanted.len());
            missing.extend(wanted.iter().filter(|(_, real)| !gets_traffic(real)).map(
                |(service, real)| format!("{} of service {service}: {}", real.address, real.reason),
            ));
            for service in &status.services {
                let name = &service.name;
                if service.pending_checks > 0 {
                    missing.push(format!(
                        "service {name}: {} real servers have no health check result yet",
                        service.pending_checks
                    ));
                }
                // Two states are intended: no real server, and a VIP left to another VRRP router.
                let verdict = service_health::Verdict::of(service, &status.vips);
                let yields =
                    service.reasons.first().is_some_and(|it| it.kind == Why::Silent.kind());
                if verdict.is_alarm() && !yields && service.real_servers.iter().any(gets_traffic) {
                    missing.push(format!("service {name} is {verdict}"));
                }
            }
            line.extend(status.vips.iter().find_map(unserved).map(|why| format!("; {why}")));
            missing.extend(status.vips.iter().filter_map(unserved));
        }
        Self { line, missing }
    }
}

/// Why nobody serves that group. One that is left to another VRRP router is served.
fn unserved(vip: &VipStatus) -> Option<String> {
    if vip.holder.is_empty() {
        return Some(crate::render::routed_vips::dark(vip));
    }
    let tracked = Why::TrackedItemFails(String::new());
    let failure =
        vip.reasons.first().filter(|it| vip.verdict == "down" || it.kind == tracked.kind());
    let why = failure
        .filter(|_| !vip.silent || vip.external_priority == 0)
        .map_or(&vip.unclaimed_reason, |it| &it.message);
    (!why.is_empty()).then(|| format!("VIP group {} is not served: {why}", vip.name))
}

const fn gets_traffic(real: &RealServerStatus) -> bool {
    real.serving && real.weight > 0
}

#[cfg(test)]
mod tests {
    use lvsmesh_proto::v1::{NodeStatus, Reason, ServiceStatus};

    use super::*;

    #[test]
    fn a_fleet_that_yields_its_vip_is_ready() {
        let missing = |why: Why| {
            let service = ServiceStatus {
                name: "web".into(),
                verdict: why.level().name().into(),
                reasons: vec![Reason::from(&why)],
                real_servers: vec![RealServerStatus {
                    weight: 1,
                    serving: true,
                    ..Default::default()
                }],
                ..Default::default()
            };
            let status = StatusResponse { services: vec![service], ..Default::default() };
            Progress::of(&status, 1, Until::Ready).missing.len()
        };
        assert_eq!([missing(Why::Silent), missing(Why::Disconnected)], [0, 1]);
    }

    #[test]
    fn what_is_awaited_is_named() {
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
        let applied = Progress::of(&status, 7, Until::Applied);
        assert_eq!(applied.line, "revision 7 applied on 1 of 3 nodes");
        assert_eq!(applied.missing, ["b has not applied it yet", "c has not applied it yet"]);
        let ready = Progress::of(&status, 7, Until::Ready);
        assert_eq!(
            ready.line,
            "revision 7 applied on 1 of 3 nodes, 1 of 2 real servers get traffic"
        );
        assert_eq!(ready.missing[2..], ["192.0.2.4:80 of service web: refused"]);
    }
}
