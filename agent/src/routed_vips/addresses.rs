//! Maintains the addresses on the three dummy devices (local, spare and ready), and renews those that expire.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lvsmesh_core::command::{Announcement, Route, RouteReport};
use lvsmesh_core::error_chain::chain;
use lvsmesh_core::probes::Reach;
use lvsmesh_core::routed_vips::{Announcer, Decision, Freshness, Inputs, has_other_ready_director};
use lvsmesh_kernel::address::Addresses;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_kernel::dummy_devices::{self, Assignment};
use lvsmesh_kernel::{Errno, KernelError};
use tokio::time::{Instant, sleep_until};

use super::task_context::RoutedContext;
use crate::fleet::reports::route_announcement_status::OwnRoute;
use crate::reconcile::RoutedRound;
use crate::watch_channel::send_if_changed;

/// Interval between renewals of the VIPs on the dummy devices. A ready VIP expires after five intervals.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps the routed VIPs on the dummy devices up to date, until the reconciler stops.
pub(super) async fn maintain_addresses(shared: &RoutedContext) {
    let (mut rounds, mut probe_results) =
        (shared.handles.reconciler_rounds.clone(), shared.handles.probe_results.clone());
    let (mut exports, mut order_checks) =
        (shared.exports.subscribe(), shared.order_confirmed_by_group.subscribe());
    // Until the reconciler has read the kernel, the devices stay as the last run left them.
    if rounds.wait_for(Option::is_some).await.is_err() {
        return;
    }
    let mut controller = RouteController {
        shared,
        announcers: BTreeMap::new(),
        assigned_addresses: None,
        assign_errors: BTreeMap::new(),
        renew_addresses_at: Instant::now(),
    };
    loop {
        // Pick up a finished round regardless of which event woke the loop.
        let (round, is_new_round) = {
            let latest = rounds.borrow_and_update();
            (latest.clone(), latest.has_changed())
        };
        let Some(round) = round else { return };
        if is_new_round {
            shared
                .kernel_freshness
                .send_modify(|freshness| freshness.reconciled(round.state.applied()));
        }
        controller.reconcile_routes(&round).await;
        tokio::select! {
            changed = rounds.changed() => {
                if changed.is_err() {
                    return;
                }
                rounds.mark_changed();
            }
            Ok(()) = exports.changed() => {}
            Ok(()) = order_checks.changed() => {}
            Ok(()) = probe_results.changed() => {}
            () = sleep_until(controller.renew_addresses_at), if !round.tables.is_empty() || controller.assigned_addresses.is_none() => {}
        }
    }
}

struct RouteController<'a> {
    shared: &'a RoutedContext,
    announcers: BTreeMap<String, Announcer>,
    /// The addresses last assigned to the devices. `None` if unknown.
    assigned_addresses: Option<Assignment>,
    /// By group: the reason why the kernel rejected its addresses.
    assign_errors: BTreeMap<String, String>,
    renew_addresses_at: Instant,
}

impl RouteController<'_> {
    async fn reconcile_routes(&mut self, round: &RoutedRound) {
        self.sync_announcers(round).await;
        let rates = self.shared.handles.routes.borrow().packet_rates.clone();
        let idle = rates
            .into_iter()
            .filter_map(|(group, rate)| rate.ok()?.idle.then_some(group))
            .collect();
        let decisions = self.decide_announcements(round, &idle);
        let announced_at_least = |minimum| {
            decisions
                .values()
                .filter(|it| it.announcement >= minimum)
                .flat_map(|it| it.addresses.clone())
                .collect()
        };
        let local = round.tables.values().flat_map(|table| table.local.clone()).collect();
        let desired = [
            local,
            announced_at_least(Announcement::Spare),
            announced_at_least(Announcement::Ready),
        ];
        if self.assigned_addresses.as_ref() != Some(&desired)
            || (!decisions.is_empty() && Instant::now() >= self.renew_addresses_at)
        {
            self.renew_addresses_at = Instant::now() + RENEWAL_INTERVAL;
            self.assign_addresses(round, desired).await;
        }
        self.publish_routes(decisions, &idle);
    }

    /// Creates and removes announcers, so that each group has one.
    async fn sync_announcers(&mut self, round: &RoutedRound) {
        self.announcers.retain(|group, _| round.tables.contains_key(group));
        if self.announcers.len() == round.tables.len() {
            return;
        }
        if self.announcers.is_empty() {
            // No heartbeats were sent while there was no routed group, so restart the staleness timers.
            self.shared.kernel_freshness.send_replace(Freshness::new(raw_now()));
        }
        let [.., ready] =
            async { dummy_devices::read(&Addresses::open()?).await }.await.unwrap_or_default();
        for (group, table) in &round.tables {
            let resumed = !table.local.is_disjoint(&ready);
            self.announcers.entry(group.clone()).or_insert_with(|| {
                if resumed { Announcer::resumed() } else { Announcer::default() }
            });
        }
    }

    fn decide_announcements(
        &mut self,
        round: &RoutedRound,
        idle: &BTreeSet<String>,
    ) -> BTreeMap<String, Decision> {
        let handles = &self.shared.handles;
        let (fleet, state, now) = (&handles.fleet, &round.state, raw_now());
        let (identity, freshness) = (&fleet.identity, *self.shared.kernel_freshness.borrow());
        let removed = fleet.membership.non_member().is_some()
            || fleet.applied_state().member(identity.id).is_none();
        let tracked = handles.tracked_items.borrow().common();
        let excluded = removed
            .then(|| "it is no longer a fleet member".to_owned())
            .or_else(|| Some(tracked.ineligible_reason()?.sentence));
        let is_log_unavailable = freshness.has_lost_leader(now) || fleet.raft.fault().is_some();
        let demotion_reason =
            freshness.stale_reason(now).map(str::to_owned).or_else(|| self.local_fault());
        let pending = tracked.unready_reason();
        let pending = pending
            .as_deref()
            .or((!freshness.has_caught_up()).then_some("it is catching up with the leader"));
        let mut decisions = BTreeMap::new();
        for vip in state.document().routed() {
            let (Some(table), Some(announcer)) =
                (round.tables.get(&vip.name), self.announcers.get_mut(&vip.name))
            else {
                continue;
            };
            let reach = handles.probe_results.borrow().groups.get(&vip.name).cloned();
            let (cut_off, unprobed) = match &reach {
                Some(Reach::Good) => (None, None),
                Some(Reach::Pending(detail)) => (None, Some(detail.as_str())),
                Some(Reach::CutOff(detail)) => (Some(detail.as_str()), None),
                None => (None, Some("its health checks have not started yet")),
            };
            let inputs = Inputs {
                table,
                included: state.member(identity.id).is_some_and(|it| vip.routed.includes(it)),
                unserved: vip.routed.unserved,
                warm_up: vip.routed.warm_up(state.document().fleet.ipvs.sync.is_some()),
                demotion_reason: demotion_reason.as_deref(),
                cut_off,
                pool_failed: handles.probe_results.borrow().with_failed_pool.contains(&vip.name),
                pending: pending.or(unprobed),
                in_order: self.shared.order_confirmed_by_group.borrow().get(&vip.name)
                    == Some(&true),
                drain: state.routes().drains.get(&identity.name),
                idle: idle.contains(&vip.name),
                relieved: !is_log_unavailable && has_other_ready_director(state, vip, identity.id),
            };
            let decision = match excluded.clone() {
                Some(reason) => Decision { reason, ..Decision::default() },
                None => announcer.step(now, &inputs),
            };
            decisions.insert(vip.name.clone(), decision);
        }
        fleet.serving.set_detached(is_log_unavailable && !removed && !decisions.is_empty());
        let awaiting = decisions.iter().filter(|(_, it)| it.awaits_order);
        send_if_changed(
            &self.shared.order_confirmed_by_group,
            awaiting.map(|(group, _)| (group.clone(), false)).collect(),
        );
        decisions
    }

    /// Returns a local fault that demotes this director's route to spare. The same faults make a holder hand over.
    fn local_fault(&self) -> Option<String> {
        let tracked = self.shared.handles.tracked_items.borrow().common();
        let log_fault = self.shared.handles.fleet.raft.fault();
        tracked
            .fault()
            .or(tracked.score(None).lowered)
            .map(|fault| fault.sentence)
            .or(log_fault.map(|fault| format!("its Raft log cannot be written: {fault}")))
    }

    async fn assign_addresses(&mut self, round: &RoutedRound, desired: Assignment) {
        let outcome = async {
            let kernel = Addresses::open()?;
            match round.tables.is_empty() {
                true => dummy_devices::remove(&kernel).await.map(|()| BTreeMap::new()),
                false => {
                    if *self.shared.is_frr_10_or_later.borrow() {
                        dummy_devices::adapt_to_frr_10(&kernel).await?;
                    }
                    dummy_devices::assign(&kernel, &desired).await
                }
            }
        };
        let outcome = outcome.await;
        if let (Err(error), true) = (&outcome, round.tables.is_empty()) {
            tracing::warn!(error = chain(error), "cannot remove the devices of routed VIP groups");
        }
        let errors = round.tables.iter().filter_map(|(group, table)| {
            let error = outcome
                .as_ref()
                .map_or_else(Some, |errors| table.local.iter().find_map(|it| errors.get(it)));
            Some((group.clone(), describe_error(error?)))
        });
        self.assign_errors = errors.collect();
        // Without groups no renewal would retry, so leave a failed assignment unknown.
        self.assigned_addresses = (outcome.is_ok() || !round.tables.is_empty()).then_some(desired);
    }

    fn publish_routes(&self, decisions: BTreeMap<String, Decision>, idle: &BTreeSet<String>) {
        let exports = self.shared.exports.borrow().clone();
        let route = |(group, mut decision): (String, Decision)| {
            if let Some(reason) = self.assign_errors.get(&group) {
                decision = Decision { reason: reason.clone(), ..Decision::default() };
            }
            let Decision { announcement, addresses: announced_addresses, mut reason, .. } =
                decision;
            let export = exports
                .get(&group)
                .copied()
                .filter(|_| !announced_addresses.is_empty())
                .unwrap_or_default();
            if let Some(failure) = export.failure() {
                failure.clone_into(&mut reason);
            }
            let report =
                RouteReport { group: group.clone(), route: Route { announcement, export }, reason };
            let order_rank = self.announcers.get(&group).map_or_default(Announcer::rank);
            let was_idle = idle.contains(&group);
            (group, OwnRoute { report, announced_addresses, order_rank, was_idle })
        };
        let groups: BTreeMap<String, OwnRoute> = decisions.into_iter().map(route).collect();
        self.shared.handles.routes.send_if_modified(|published| {
            for (vip, OwnRoute { report, .. }) in &groups {
                let state = report.route.effective();
                let previous = published.routes_by_group.get(vip);
                if previous.is_none_or(|it| it.report.route.effective() != state) {
                    tracing::info!(
                        vip,
                        reason = report.reason,
                        "this director's route is {}",
                        state.name()
                    );
                }
            }
            let changed = published.routes_by_group != groups;
            published.routes_by_group = groups;
            changed
        });
    }
}

fn describe_error(error: &KernelError) -> String {
    let hint = if error.errno() == Some(Errno::EOPNOTSUPP) { "; run `modprobe dummy`" } else { "" };
    format!("{}{hint}", chain(error))
}
