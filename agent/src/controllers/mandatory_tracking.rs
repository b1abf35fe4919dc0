//! Makes a director ineligible for the failover sets of a mandatory tracked item that does not pass, and blocks the
//! VIPs of those sets meanwhile.
//!
//! Runs apart from the reconciler, so that a slow reconciliation does not delay the release of the VIPs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::failover::TICK;
use lvsmesh_core::kernel_target::{BlockedVips, Exclusion, blocked_vips};
use lvsmesh_core::model::{Document, NodeId, SetName, Vip};
use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::FaultKind;
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::vrrp::Master;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_kernel::socket_listing::VrrpDaemons;
use lvsmesh_kernel::{EXCLUSION_TABLE, TableWatch};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::config::Config;
use crate::fleet::local::local_service_health::FailoverState;
use crate::health::track::results::TrackedResults;
use crate::lease::LeaseStatus;
use crate::raft::Applied;
use crate::reconcile::NodeReport;
use crate::reconcile::exclusion_table::ExclusionTable;
use crate::watch_channel::send_if_changed;

/// Interval at which the nftables table is verified, and a failed change is retried.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Advert intervals after the start in which a group without a known master may have one outside the fleet.
const LISTENING_INTERVALS: u32 = 4;

#[derive(Debug)]
pub(crate) struct MandatoryTracking {
    pub(crate) own_id: NodeId,
    pub(crate) tracked: watch::Receiver<TrackedResults>,
    pub(crate) served: watch::Receiver<Applied>,
    pub(crate) failover_state: watch::Receiver<FailoverState>,
    pub(crate) config: watch::Receiver<Arc<Config>>,
    pub(crate) lease_status: watch::Receiver<LeaseStatus>,
    /// The reconciler's reports.
    pub(crate) reconciled: watch::Receiver<NodeReport>,
    /// Publishes those reports, marked ineligible while this director is excluded or blocks its VIPs.
    pub(crate) report: watch::Sender<NodeReport>,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct TableStatus {
    /// The sets whose VIPs the table blocks, or is about to. This director must not claim them meanwhile.
    blocked_sets: BTreeSet<SetName>,
    /// Whether a previous agent may have left a table, which could block any set.
    is_inherited: bool,
    warning: Option<String>,
}

/// Runs until `shutdown` is cancelled, and then removes the nftables table.
pub(crate) async fn run(tracking: MandatoryTracking, shutdown: CancellationToken) {
    let status = watch::Sender::new(TableStatus {
        is_inherited: has_mandatory_item(&tracking.config),
        ..TableStatus::default()
    });
    let forward = forward_reports(
        tracking.reconciled.clone(),
        tracking.tracked.clone(),
        status.subscribe(),
        tracking.report.clone(),
    );
    // In one task, so that no report is forwarded between the decision to block and the change of `status`.
    let (_, ()) = tokio::join!(
        shutdown.run_until_cancelled(forward),
        block_while_excluded(tracking, &status, &shutdown)
    );
}

async fn forward_reports(
    mut reconciled: watch::Receiver<NodeReport>,
    mut tracked: watch::Receiver<TrackedResults>,
    mut status: watch::Receiver<TableStatus>,
    report: watch::Sender<NodeReport>,
) {
    loop {
        tokio::select! {
            Ok(()) = reconciled.changed() => {}
            Ok(()) = tracked.changed() => {}
            Ok(()) = status.changed() => {}
            else => return,
        }
        let mut latest = reconciled.borrow_and_update().clone();
        add_exclusions(&mut latest, &tracked.borrow(), &status.borrow());
        report.send_replace(latest);
    }
}

fn still_blocking() -> NodeFault {
    node_fault!(
        StillBlocking,
        "it still drops packets to the VIPs because of a mandatory tracked item"
    )
}

fn add_exclusions(report: &mut NodeReport, tracked: &TrackedResults, status: &TableStatus) {
    report.warnings.extend(
        status.warning.as_ref().map(|it| NodeFault::from_error(FaultKind::BlockingFailed, it)),
    );
    report.ineligible = report
        .ineligible
        .take()
        .or_else(|| tracked.common().ineligible_reason())
        .or_else(|| status.is_inherited.then(still_blocking));
    if report.ineligible.is_some() {
        return;
    }
    report.excluded_sets = tracked.excluded_sets();
    for set in &status.blocked_sets {
        report.excluded_sets.entry(set.clone()).or_insert_with(still_blocking);
    }
    report.ineligible = report.excluded_sets.get(&SetName::DEFAULT).cloned();
}

async fn block_while_excluded(
    tracking: MandatoryTracking,
    status: &watch::Sender<TableStatus>,
    shutdown: &CancellationToken,
) {
    let MandatoryTracking {
        own_id,
        mut tracked,
        mut served,
        failover_state,
        config,
        mut lease_status,
        ..
    } = tracking;
    let mut table = ExclusionTable::default();
    let mut table_watch = TableWatch::default();
    let mut daemons = VrrpDaemons::default();
    let mut exclusions = BTreeMap::<SetName, Exclusion>::new();
    let mut desired = Blocked::default();
    let mut next_check_at = Instant::now();
    let mut listening_until = BTreeMap::new();
    loop {
        let masters = lease_status.borrow_and_update().by_group(|it| Some(it.master));
        let has_daemon = has_mandatory_item(&config) && !daemons.current().await.is_empty();
        let state = Arc::clone(&served.borrow_and_update().state);
        let now = Instant::now();
        listening_until = listening_periods(&listening_until, state.document(), now);
        let results = tracked.borrow_and_update().clone();
        let mut sets: BTreeSet<SetName> =
            state.document().failover_sets().into_iter().cloned().collect();
        // Also without a group, so that an excluded director notices the first one.
        sets.insert(SetName::DEFAULT);
        sets.retain(|set| results.of_set(set).ineligible_reason().is_some());
        exclusions.retain(|set, _| sets.contains(set));
        let mut blocked = Blocked::default();
        for set in sets {
            let awaits_takeover = failover_state
                .borrow()
                .views
                .get(&set)
                .is_some_and(|it| it.awaits_takeover(own_id));
            let exclusion = exclusions.entry(set.clone()).or_default();
            *exclusion = exclusion.step(raw_now(), true, awaits_takeover);
            if *exclusion == Exclusion::Blocking {
                let mut vips = blocked_vips(&state, own_id, &set);
                // That daemon serves these clients, or is about to.
                let yielded = state.document().groups_in(&set).filter(|vip| {
                    let is_listening = listening_until.get(&vip.name).is_some_and(|it| now < *it);
                    let may_be_foreign =
                        |it: &Master| it.is_foreign() || (*it == Master::Unknown && is_listening);
                    // A director that may not hold the group never learns its master.
                    has_daemon && masters.get(&vip.name).is_none_or(may_be_foreign)
                });
                for address in yielded.flat_map(|vip| &vip.addresses) {
                    vips.remove(address);
                }
                blocked.add(vips, set);
            }
        }
        drop(state);
        if blocked != desired || Instant::now() >= next_check_at {
            desired = blocked;
            update_table(&mut table, &desired, status).await;
            next_check_at = Instant::now() + CHECK_INTERVAL;
        }
        let is_handing_over =
            exclusions.values().any(|it| matches!(it, Exclusion::HandingOver { .. }));
        let needs_check = has_mandatory_item(&config) || table.may_exist();
        let listening_ends_at =
            listening_until.values().copied().filter(|it| has_daemon && now < *it).min();
        let wake_at = listening_ends_at.map_or(next_check_at, |it| it.min(next_check_at));
        tokio::select! {
            biased;
            () = shutdown.cancelled() => break,
            Ok(()) = tracked.changed() => {}
            Ok(()) = served.changed(), if !exclusions.is_empty() => {}
            Ok(()) = lease_status.changed(), if !exclusions.is_empty() => {}
            () = table_watch.changed(&[EXCLUSION_TABLE]), if table.is_known_to_exist() => {
                next_check_at = now;
            }
            () = sleep(TICK), if is_handing_over => {}
            () = sleep_until(wake_at), if needs_check => {}
        }
    }
    if table.may_exist() {
        update_table(&mut table, &Blocked::default(), status).await;
    }
}

/// Returns for each group the time by which its master is known, if it has one. A new group's period starts `now`.
fn listening_periods(
    previous: &BTreeMap<String, Instant>,
    document: &Document,
    now: Instant,
) -> BTreeMap<String, Instant> {
    let period = |vip: &Vip| {
        let new = || now + vip.vrrp.advert_interval * LISTENING_INTERVALS;
        (vip.name.clone(), previous.get(&vip.name).copied().unwrap_or_else(new))
    };
    document.held().map(period).collect()
}

fn has_mandatory_item(config: &watch::Receiver<Arc<Config>>) -> bool {
    config.borrow().track.items.values().any(|item| item.mandatory)
}

/// The VIPs to block, and the sets that they are in.
#[derive(Debug, Default, PartialEq, Eq)]
struct Blocked {
    vips: BlockedVips,
    sets: BTreeSet<SetName>,
}

impl Blocked {
    fn add(&mut self, vips: BlockedVips, set: SetName) {
        if !vips.is_empty() {
            self.vips.extend(vips);
            self.sets.insert(set);
        }
    }
}

/// Makes the table block `blocked`, and publishes the outcome. Logs a repeated failure only once.
async fn update_table(
    table: &mut ExclusionTable,
    blocked: &Blocked,
    status: &watch::Sender<TableStatus>,
) {
    status.send_if_modified(|status| {
        let has_new_set = !blocked.sets.is_subset(&status.blocked_sets);
        status.blocked_sets.extend(blocked.sets.iter().cloned());
        has_new_set
    });
    let warning = table.block_vips(&blocked.vips).await;
    // A table that may not exist counts only until a change has failed, because `nft` may never work here.
    let blocked_sets = match (table.is_known_to_exist(), &warning) {
        (false, _) => BTreeSet::new(),
        (true, None) => blocked.sets.clone(),
        (true, Some(_)) => status.borrow().blocked_sets.clone(),
    };
    if let Some(warning) = warning.as_deref().filter(|_| warning != status.borrow().warning) {
        tracing::warn!(warning, "cannot update the nftables rules of mandatory tracking");
    }
    send_if_changed(status, TableStatus { blocked_sets, is_inherited: false, warning });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::track::results::Reading;
    use lvsmesh_core::node_fault::sentences;

    fn blocking(set: &str) -> TableStatus {
        TableStatus { blocked_sets: [SetName::new(set)].into(), ..TableStatus::default() }
    }

    #[tokio::test]
    async fn director_is_ineligible_until_its_vips_are_unblocked() {
        let reconciled =
            watch::Sender::new(NodeReport { ineligible: None, ..NodeReport::default() });
        let tracked = watch::Sender::new(TrackedResults::default());
        let status = watch::Sender::new(TableStatus::default());
        let (report, mut published) = watch::channel(NodeReport::default());
        let forward = forward_reports(
            reconciled.subscribe(),
            tracked.subscribe(),
            status.subscribe(),
            report,
        );
        let steps = async {
            status.send_replace(blocking("default"));
            published.changed().await.unwrap();
            assert_eq!(published.borrow().ineligible, Some(still_blocking()));

            let warning = Some("no nft".into());
            status.send_replace(TableStatus { warning, ..TableStatus::default() });
            published.changed().await.unwrap();
            assert_eq!(published.borrow().ineligible, None);
            assert_eq!(sentences(&published.borrow().warnings), ["no nft"]);
        };
        tokio::select! {
            () = forward => panic!("it ended"),
            () = steps => {}
        }
    }

    #[test]
    fn director_is_ineligible_only_for_the_sets_that_are_excluded_or_blocked() {
        let eligibility =
            |kernel_fault: Option<&str>, tracked: &TrackedResults, status: TableStatus| {
                let ineligible = kernel_fault.map(NodeFault::unclassified);
                let mut report = NodeReport { ineligible, ..NodeReport::default() };
                add_exclusions(&mut report, tracked, &status);
                assert_eq!(report.ineligible.as_ref(), report.ineligible_for(&SetName::DEFAULT));
                ["default", "db"].map(|set| report.ineligible_for(&SetName::new(set)).is_none())
            };
        let (passing, mut failing) = (TrackedResults::default(), TrackedResults::default());
        failing.0.insert("all".into(), Reading::Excludes(None));
        let inherited = TableStatus { is_inherited: true, ..TableStatus::default() };
        assert_eq!(eligibility(None, &passing, TableStatus::default()), [true, true]);
        assert_eq!(eligibility(None, &passing, blocking("db")), [true, false]);
        assert_eq!(eligibility(None, &passing, blocking("default")), [false, true]);
        assert_eq!(eligibility(None, &passing, inherited), [false, false]);
        assert_eq!(eligibility(None, &failing, blocking("db")), [false, false]);
        assert_eq!(eligibility(Some("no IPVS"), &passing, blocking("db")), [false, false]);
    }
}
