//! Keeps the addresses of the three devices, and renews those that expire.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lvsmesh_core::command::{Announcement, Route, RouteReport};
use lvsmesh_core::health_probes::Reach;
use lvsmesh_core::routed_vips::{Announcer, Decision, Freshness, Inputs, has_other_ready_director};
use lvsmesh_kernel::address::Addresses;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_kernel::dummy_devices::{self, Assignment};
use lvsmesh_kernel::{Errno, KernelError, chain};
use tokio::time::{Instant, sleep_until};

use super::task_context::Shared;
use crate::fleet::route_announcement_status::OwnRoute;
use crate::fleet::watch_channel::send_if_changed;
use crate::reconcile::RoutedRound;

/// A ready address lasts five times as long.
const RENEWAL: Duration = Duration::from_secs(1);

/// Runs as long as the reconciler.
pub(super) async fn keep(shared: &Shared) {
    let (mut rounds, mut probed) = (shared.task.rounds.clone(), shared.task.probed.clone());
    let (mut exports, mut unordered) = (shared.exports.subscribe(), shared.unordered.subscribe());
    // Until the reconciler has read the kernel, the devices stay as the last run left them.
    if rounds.wait_for(Option::is_some).await.is_err() {
        return;
    }
    let mut keeper = RouteController {
        shared,
        announcers: BTreeMap::new(),
        assigned: None,
        refused: BTreeMap::new(),
        due: Instant::now(),
    };
    loop {
        // Whatever woke this loop, a round that has ended counts.
        let (round, new) = {
            let latest = rounds.borrow_and_update();
            (latest.clone(), latest.has_changed())
        };
        let Some(round) = round else { return };
        if new {
            shared.freshness.send_modify(|freshness| freshness.reconciled(round.state.applied()));
        }
        keeper.step(&round).await;
        tokio::select! {
            changed = rounds.changed() => {
                if changed.is_err() {
                    return;
                }
                rounds.mark_changed();
            }
            Ok(()) = exports.changed() => {}
            Ok(()) = unordered.changed() => {}
            Ok(()) = probed.changed() => {}
            () = sleep_until(keeper.due), if !round.tables.is_empty() || keeper.assigned.is_none() => {}
        }
    }
}

struct RouteController<'a> {
    shared: &'a Shared,
    announcers: BTreeMap<String, Announcer>,
    /// What the devices were last given; `None`: unknown.
    assigned: Option<Assignment>,
    /// By group: why the kernel did not take its addresses.
    refused: BTreeMap<String, String>,
    /// The next renewal.
    due: Instant,
}

impl RouteController<'_> {
    async fn step(&mut self, round: &RoutedRound) {
        self.meet(round).await;
        let rates = self.shared.task.routes.borrow().packet_rates.clone();
        let idle = rates
            .into_iter()
            .filter_map(|(group, rate)| rate.ok()?.idle.then_some(group))
            .collect();
        let decisions = self.decide(round, &idle);
        let of = |least| {
            decisions
                .values()
                .filter(|it| it.announcement >= least)
                .flat_map(|it| it.addresses.clone())
                .collect()
        };
        let local = round.tables.values().flat_map(|table| table.local.clone()).collect();
        let wanted = [local, of(Announcement::Spare), of(Announcement::Ready)];
        if self.assigned.as_ref() != Some(&wanted)
            || (!decisions.is_empty() && Instant::now() >= self.due)
        {
            self.due = Instant::now() + RENEWAL;
            self.assign(round, wanted).await;
        }
        self.show(decisions, &idle);
    }

    /// Keeps one announcer for each group.
    async fn meet(&mut self, round: &RoutedRound) {
        self.announcers.retain(|group, _| round.tables.contains_key(group));
        if self.announcers.len() == round.tables.len() {
            return;
        }
        if self.announcers.is_empty() {
            // No leader was asked while there was no routed group.
            self.shared.freshness.send_replace(Freshness::new(raw_now()));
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

    fn decide(
        &mut self,
        round: &RoutedRound,
        idle: &BTreeSet<String>,
    ) -> BTreeMap<String, Decision> {
        let (fleet, state, now) = (&self.shared.task.fleet, &round.state, raw_now());
        let (own, freshness) = (&fleet.identity, *self.shared.freshness.borrow());
        let removed = fleet.membership.non_member().is_some()
            || fleet.applied_state().member(own.id).is_none();
        let excluded = removed
            .then(|| "it is no longer a fleet member".to_owned())
            .or_else(|| self.shared.task.tracked.borrow().exclusion());
        let lost = freshness.has_lost_leader(now) || fleet.raft.fault().is_some();
        let doubt = freshness.stale_reason(now).map(str::to_owned).or_else(|| self.local_doubt());
        let pending = self.shared.task.tracked.borrow().doubt();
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
            let reach = self.shared.task.probed.borrow().groups.get(&vip.name).cloned();
            let (cut_off, unprobed) = match &reach {
                Some(Reach::Good) => (None, None),
                Some(Reach::Pending(why)) => (None, Some(why.as_str())),
                Some(Reach::CutOff(why)) => (Some(why.as_str()), None),
                None => (None, Some("its health checks have not started yet")),
            };
            let inputs = Inputs {
                table,
                included: state.member(own.id).is_some_and(|it| vip.routed.includes(it)),
                unserved: vip.routed.unserved,
                warm_up: vip.routed.warm_up(state.document().fleet.ipvs.sync.is_some()),
                doubt: doubt.as_deref(),
                cut_off,
                pool_failed: self.shared.task.probed.borrow().with_failed_pool.contains(&vip.name),
                pending: pending.or(unprobed),
                in_order: self.shared.unordered.borrow().get(&vip.name) == Some(&true),
                drain: state.routes().drains.get(&own.name),
                idle: idle.contains(&vip.name),
                relieved: !lost && has_other_ready_director(state, vip, own.id),
            };
            let decision = match excluded.clone() {
                Some(reason) => Decision { reason, ..Decision::default() },
                None => announcer.step(now, &inputs),
            };
            decisions.insert(vip.name.clone(), decision);
        }
        fleet.serving.set_detached(lost && !removed && !decisions.is_empty());
        let awaiting = decisions.iter().filter(|(_, it)| it.awaits_order);
        send_if_changed(
            &self.shared.unordered,
            awaiting.map(|(group, _)| (group.clone(), false)).collect(),
        );
        decisions
    }

    /// What would make a holder hand over.
    fn local_doubt(&self) -> Option<String> {
        let fitness = self.shared.task.fleet.local.fitness();

        let tracked = self.shared.task.tracked.borrow().fault();
        tracked
            .or(fitness.score.lowered)
            .or(fitness.log.map(|fault| format!("its Raft log cannot be written: {fault}")))
    }

    async fn assign(&mut self, round: &RoutedRound, wanted: Assignment) {
        let outcome = async {
            let kernel = Addresses::open()?;
            match round.tables.is_empty() {
                true => dummy_devices::remove(&kernel).await.map(|()| BTreeMap::new()),
                false => {
                    if *self.shared.frr_10.borrow() {
                        dummy_devices::adapt_to_frr_10(&kernel).await?;
                    }
                    dummy_devices::assign(&kernel, &wanted).await
                }
            }
        };
        let outcome = outcome.await;
        if let (Err(error), true) = (&outcome, round.tables.is_empty()) {
            tracing::warn!(error = chain(error), "cannot remove the devices of routed VIP groups");
        }
        let refused = round.tables.iter().filter_map(|(group, table)| {
            let error = outcome
                .as_ref()
                .map_or_else(Some, |refused| table.local.iter().find_map(|it| refused.get(it)));
            Some((group.clone(), explain(error?)))
        });
        self.refused = refused.collect();
        // Without groups there is no renewal that would try again.
        self.assigned = (outcome.is_ok() || !round.tables.is_empty()).then_some(wanted);
    }

    fn show(&self, decisions: BTreeMap<String, Decision>, idle: &BTreeSet<String>) {
        let exports = self.shared.exports.borrow().clone();
        let route = |(group, mut decision): (String, Decision)| {
            if let Some(reason) = self.refused.get(&group) {
                decision = Decision {
                    reason: reason.clone(),
                    addresses: BTreeSet::new(),
                    ..Decision::default()
                };
            }
            let Decision { announcement, addresses, mut reason, .. } = decision;
            let export =
                exports.get(&group).copied().filter(|_| !addresses.is_empty()).unwrap_or_default();
            if let Some(failure) = export.failure() {
                failure.clone_into(&mut reason);
            }
            let report =
                RouteReport { group: group.clone(), route: Route { announcement, export }, reason };
            let rank = self.announcers.get(&group).map(Announcer::rank).unwrap_or_default();
            let idle = idle.contains(&group);
            (group, OwnRoute { report, addresses, rank, idle })
        };
        let groups: BTreeMap<String, OwnRoute> = decisions.into_iter().map(route).collect();
        self.shared.task.routes.send_if_modified(|known| {
            for (vip, OwnRoute { report, .. }) in &groups {
                let state = report.route.effective();
                if known.groups.get(vip).is_none_or(|it| it.report.route.effective() != state) {
                    tracing::info!(
                        vip,
                        reason = report.reason,
                        "this director's route is {}",
                        state.name()
                    );
                }
            }
            known.groups != groups && {
                known.groups = groups;
                true
            }
        });
    }
}

fn explain(error: &KernelError) -> String {
    let hint = if error.errno() == Some(Errno::EOPNOTSUPP) { "; run `modprobe dummy`" } else { "" };
    format!("{}{hint}", chain(error))
}
