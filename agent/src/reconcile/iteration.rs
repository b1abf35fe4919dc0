//! One reconcile round: observe, diff, record ownership, execute and read back.
//!
//! A round reads as little of the IPVS table as possible ([`ReadDepth`]) and compares only services that may differ, so
//! the cost of a weight change does not grow with the table. If the cached table proves stale, the same round reads the
//! whole table.

mod connection_copy;
pub(super) mod found_services;
mod hashing;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use lvsmesh_core::doctor::{Check, Finding};
use lvsmesh_core::error_chain::chain;
use lvsmesh_core::kernel_diff::CONNTRACK_TABLE;
use lvsmesh_core::kernel_diff::ConntrackAction;
use lvsmesh_core::kernel_diff::firewall_marks::TABLE as MARK_TABLE;
use lvsmesh_core::kernel_diff::hash_schedulers::{
    RealServerOrders, RestingWeights, sort_additions,
};
use lvsmesh_core::kernel_diff::ip_forwarding::follows_routes;
use lvsmesh_core::kernel_diff::{
    Action, Extent, GlobalsAction, Method, NodePlan, Observed, Op, Owned, Plan, ServiceKey,
    SyncDaemon, VirtualService, arp_fault, diff_within, real_server_fault,
};
use lvsmesh_core::kernel_target::{Change, IncrementalPlanner, Interfaces};
use lvsmesh_core::kernel_target::{
    HandedOverServices, Holdings, node_needs_table, paused_sync_warning, undeclared_address_faults,
};
use lvsmesh_core::model::{Member, NodeId, Vip, text};
use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::FaultKind;
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::routed_vips::{self, GroupTable};
use lvsmesh_core::state::State;
use lvsmesh_core::time::millis;
use lvsmesh_kernel::{COPY_GUARD_TABLE, Kernel, Scope, ipvs_missing};

use self::connection_copy::{CopyRound, with_switched_sysctls};
use self::found_services::FoundServices;
pub(crate) use self::hashing::ReorderRequest;
use super::execute::{DEFAULT_REMEDY, Failure, describe_error, execute_ops};
use super::interface_monitor::Links;
use super::report::{NodeReport, kernel_errors, kernel_not_read, truncate_lines};
use super::table_cache::{ReadDepth, TableCache};
use crate::crash_guard::Guard;
use crate::node::interface_faults::missing_interface;
use crate::node::owned_kernel_objects::{OwnedError, OwnerRecord};
use crate::node::sysctl_pause::SysctlPause;
use crate::raft::Applied;
use crate::watch_channel::send_if_changed;

/// Maximum length of [`NodeReport::obstacles`]. Further kernel errors usually have the same cause.
const MAX_REPORTED_OBSTACLES: usize = 16;

/// Runs reconcile rounds and keeps the state shared between them.
#[derive(Debug)]
pub(super) struct RoundRunner<K> {
    node_id: NodeId,
    kernel: K,
    owner_record: OwnerRecord,
    guard: Option<Guard>,
    owned: Owned,
    /// The ownership record on disk. It may have more sysctls than `owned`.
    stored: Owned,
    copy: CopyRound,
    found: FoundServices,
    table_cache: TableCache,
    /// Whether the kernel may contain services that a dual-role node may have only as holder.
    has_holder_only_services: bool,
    planner: IncrementalPlanner,
    resting_weights: RestingWeights,
    /// The order in which to add the real servers of each service with a hash scheduler.
    orders: RealServerOrders,
    /// What the node keeps for a while after a tenure. Empty unless it has both roles.
    handed_over: HandedOverServices,
    /// Whether the last round found that `backup_only` makes the kernel ignore its IPVS table.
    ignores_table: bool,
    /// Plan changes since the last round that could read the kernel.
    pending_plan_change: Change,
    last_round: Option<LastRound>,
    report: NodeReport,
    routed_tables: BTreeMap<String, GroupTable>,
}

/// The outcome of the last round that could read the kernel.
#[derive(Debug)]
struct LastRound {
    /// Actions that were still needed after the round, because they failed or were immediately undone.
    remaining_actions: BTreeSet<Action>,
    logged_failures: BTreeSet<String>,
}

/// The outcome of one diff-and-execute pass.
struct PassOutcome {
    /// The part of the plan that was applied.
    plan: Arc<NodePlan>,
    observed: Observed,
    /// The services that `remaining_diff` covers. All others match the plan.
    compared_services: Extent,
    remaining_diff: Plan,
    failures: Vec<Failure>,
    /// Whether an operation failed that did not fail in the previous round.
    has_new_failure: bool,
}

impl<K: Kernel> RoundRunner<K> {
    pub(super) fn new(
        node_id: NodeId,
        kernel: K,
        owner_record: OwnerRecord,
        guard: Option<Guard>,
    ) -> Result<Self, OwnedError> {
        let owned = owner_record.load()?;
        let mut copy = CopyRound::default();
        copy.has_guard = owned.daemons.iter().any(SyncDaemon::is_for_copy);
        Ok(Self {
            node_id,
            kernel,
            owner_record,
            guard,
            stored: owned.clone(),
            owned,
            copy,
            found: FoundServices::default(),
            table_cache: TableCache::default(),
            has_holder_only_services: false,
            planner: IncrementalPlanner::new(node_id),
            resting_weights: RestingWeights::default(),
            orders: RealServerOrders::new(),
            handed_over: HandedOverServices::default(),
            ignores_table: false,
            pending_plan_change: Change::none(),
            last_round: None,
            report: NodeReport::default(),
            routed_tables: BTreeMap::new(),
        })
    }

    pub(super) fn with_interfaces(self, interfaces: Interfaces) -> Self {
        Self { planner: self.planner.with_interfaces(interfaces), ..self }
    }

    pub(super) fn report(&self) -> &NodeReport {
        &self.report
    }

    /// Waits until this node's nftables tables may have changed, and makes the next round read them. Cancel safe.
    pub(super) async fn nft_tables_changed(&mut self) {
        let tables = [
            (MARK_TABLE, self.owned.marks),
            (CONNTRACK_TABLE, self.owned.conntrack),
            (COPY_GUARD_TABLE, self.copy.has_guard),
        ];
        let tables: Vec<&str> = tables.into_iter().filter(|it| it.1).map(|it| it.0).collect();
        if tables.is_empty() {
            return std::future::pending().await;
        }
        self.kernel.nft_tables_changed(&tables).await;
        self.expire_guard();
        self.table_cache.expire_nft_rules();
    }

    pub(super) fn drift_check_interval(&self) -> Duration {
        // With routed VIPs, a director that checks too rarely would be considered behind the log.
        let max_interval = if self.routed_tables.is_empty() {
            Duration::MAX
        } else {
            routed_vips::MAX_STALENESS / 3
        };
        self.table_cache.drift_check_interval().min(max_interval)
    }

    pub(super) const fn routed_tables(&self) -> &BTreeMap<String, GroupTable> {
        &self.routed_tables
    }

    /// Returns the names of the VIP groups that this node holds or may hold.
    pub(super) fn planned_groups(&self) -> BTreeSet<String> {
        self.planner.plan().vips.iter().map(|vip| vip.name.clone()).collect()
    }

    /// Logs and counts one external change to an owned kernel object.
    pub(super) fn record_drift(&mut self, description: String) {
        tracing::warn!(drift = %description, "reverting an external change to the kernel state");
        self.count_drift(1, &description);
    }

    pub(super) fn is_planned_vip(&self, address: IpAddr) -> bool {
        let plan = self.planner.plan();
        plan.real_server.addresses.contains(&address)
            || plan.vips.iter().any(|vip| vip.addresses.contains(&address))
    }

    /// Switches the plan to `holdings`. Returns whether the kernel, as last read, already has that IPVS table.
    pub(super) fn is_table_ready(&mut self, applied: &Applied, holdings: &Holdings) -> bool {
        self.update_plan(applied, holdings);
        self.pending_plan_change.services.is_empty()
            && !self.ignores_table
            && self
                .last_round
                .as_ref()
                .is_some_and(|last| !last.remaining_actions.iter().any(Action::is_about_table))
    }

    /// Whether what the last round has found changes the plan, so that the next round should not wait.
    pub(super) fn has_new_plan(&mut self, applied: &Applied, holdings: &Holdings) -> bool {
        self.update_plan(applied, holdings);
        !self.pending_plan_change.is_none()
    }

    /// Updates the plan and adds the difference to `pending_plan_change`.
    fn update_plan(&mut self, applied: &Applied, holdings: &Holdings) {
        let copy_host = self.update_copy_host(&applied.state, holdings);
        send_if_changed(&self.copy.shared.host, copy_host.clone());
        let holdings = Holdings {
            copy_host,
            is_table_active: !self.ignores_table && !self.can_idle_table(),
            has_foreign_services: self.last_round.is_none() || !self.report.foreign.is_empty(),
            ..holdings.clone()
        };
        let change = self.planner.update_holding(&applied.state, &holdings);
        self.pending_plan_change.merge(change);
    }

    /// Whether the node no longer holds any set, but its kernel may still have services that only a holder may have.
    pub(super) fn must_remove_holder_services(&self, holdings: &Holdings) -> bool {
        holdings.sets.is_empty() && self.has_holder_only_services
    }

    /// Whether the node goes on forwarding for a while after a tenure, but only for as long as its agent runs.
    pub(super) fn hands_over_services(&self) -> bool {
        self.handed_over != HandedOverServices::default()
    }

    /// Reconciles the kernel once and updates [`Self::report`]. Returns whether the kernel could be read.
    pub(super) async fn run_round(
        &mut self,
        applied: &Applied,
        holdings: &Holdings,
        links: &Links,
        depth: ReadDepth,
    ) -> bool {
        if let Some(guard) = &self.guard
            && let Err(error) = guard.restart_if_dead()
        {
            tracing::error!(%error, "cannot start the guard process; a crashed agent would leave its VIPs behind");
        }
        let state = &applied.state;
        self.report.revision = state.revision();
        self.report.readiness = state.all_readiness().clone();
        self.report.warnings.clear();
        self.report.faults.clear();
        self.report.obstacles.clear();
        let Some(member) = state.member(self.node_id) else {
            // An unknown or removed node leaves its kernel as it is; only `lvs-agent leave` clears it.
            let reason =
                "this node is not a fleet member according to its own copy of the replicated state";
            self.report.converged = false;
            self.report.ineligible = Some(node_fault!(NotMember, "{reason}"));
            self.report.real_server_fault = Some(reason.to_owned());
            self.report.items.clear();
            return false;
        };
        self.read_missing_facts(state, member).await;
        self.update_plan(applied, holdings);
        while self.install_guard(depth).await {
            self.update_plan(applied, holdings);
        }
        let plan = self.planner.plan();
        let is_dual_role_holder = acts_in_both_roles(member, &plan)
            && !(holdings.sets.is_empty() && holdings.released_sets.is_empty());
        self.handed_over = match is_dual_role_holder {
            true => HandedOverServices::new(state, &plan),
            false => HandedOverServices::default(),
        };
        self.has_holder_only_services |= is_dual_role_holder;
        match self.run_pass_with_retry(state, member, holdings, depth).await {
            Ok(outcome) => {
                self.has_holder_only_services = is_dual_role_holder;
                self.ignores_table = outcome.observed.ignores_ipvs_table();
                let addresses = &outcome.observed.addresses;
                self.report.faults =
                    undeclared_address_faults(state, member, &plan, holdings, addresses);
                self.report.warnings.extend(paused_sync_warning(state.document(), &plan));
                let needs_ipvs = member.is_director() && node_needs_table(state, &plan);
                self.report_found_services(state, &outcome.observed);
                let changed = self.pending_plan_change.services.clone();
                self.finish_copy_round(state, member, &outcome.observed, &changed).await;
                self.record_round_outcome(member, outcome, needs_ipvs, links);
                true
            }
            Err(fault) => {
                // Leave `ineligible` unchanged, because one failed read must not move the VIPs.
                tracing::error!(error = %fault, "reconciliation failed, retrying");
                self.report.converged = false;
                self.report.obstacles.push(Finding::fault(
                    Check::Kernel,
                    fault.clone(),
                    DEFAULT_REMEDY,
                ));
                self.report.warnings.push(NodeFault::from_error(FaultKind::KernelError, fault));
                false
            }
        }
    }

    /// Diffs and updates the kernel. After a new failure, retries once with a full read of the IPVS table, because the
    /// cache may be stale.
    async fn run_pass_with_retry(
        &mut self,
        state: &State,
        member: &Member,
        holdings: &Holdings,
        depth: ReadDepth,
    ) -> Result<PassOutcome, String> {
        let mut scope = self.observation_scope(member, &self.planner.plan());
        Self::add_copy_scope(&mut scope, state, member);
        let depth = if self.may_miss_found_services().await { ReadDepth::FullTable } else { depth };
        let is_full_read =
            depth == ReadDepth::FullTable || !scope.ipvs || self.table_cache.is_empty();
        let outcome = self.run_pass(state, member, holdings, &scope, depth).await?;
        // An operation can make another one possible: a return route needs its gateway to have left this machine.
        // A report in between would call the node unready, and the directors would end its connections.
        if outcome.failures.is_empty() && !outcome.remaining_diff.ops.is_empty() {
            return self.run_pass(state, member, holdings, &scope, depth).await;
        }
        if is_full_read || !outcome.has_new_failure {
            return Ok(outcome);
        }
        self.run_pass(state, member, holdings, &scope, ReadDepth::FullTable).await
    }

    /// Reads the kernel, diffs it against the plan, records ownership, executes the operations and reads back.
    async fn run_pass(
        &mut self,
        state: &State,
        member: &Member,
        holdings: &Holdings,
        scope: &Scope,
        depth: ReadDepth,
    ) -> Result<PassOutcome, String> {
        let (mut observed, mut compared_services) = self.observe(scope, depth).await?;
        if self.update_marks(state, &observed, &compared_services).await? {
            (observed, compared_services) = self.observe(scope, ReadDepth::FullTable).await?;
        }
        let plan = &self.restricted_plan(state);
        let mut work = diff_within(&compared_services, &observed, plan, &self.owned);
        sort_additions(&mut work.ops, &self.orders);
        let repairs =
            work.ops.iter().filter(|op| !follows_routes(&op.action, &self.owned)).collect();
        self.persist_ownership(&work.record)?;
        self.detect_drift(repairs);

        let is_dual_role = acts_in_both_roles(member, plan);
        if let Some(guard) = &self.guard {
            // Register before the first operation. The table of a director that is not a real server should outlive its
            // agent.
            let services =
                if is_dual_role { services_to_remove(&work.record, plan) } else { BTreeSet::new() };
            guard.set_services_to_remove(&services, &self.handed_over);
        }
        let resting_actions = self.resting_weight_actions(&compared_services, &observed, plan);
        if work.ops.is_empty() {
            self.write_resting_weights(&resting_actions).await;
            self.commit_ownership(&work.settled, is_dual_role)?;
            return Ok(PassOutcome {
                plan: Arc::clone(plan),
                observed,
                compared_services,
                remaining_diff: work,
                failures: vec![],
                has_new_failure: false,
            });
        }
        // A dual-role node removes its services at every failover, and needs their connections if the VIPs return.
        let is_standby = holdings.sets.is_empty();
        let (expiry, sloppy) = match is_dual_role {
            true => (
                SysctlPause::for_removals(&mut self.kernel, &work.ops, is_standby).await,
                SysctlPause::for_hashed_services(&mut self.kernel, &work.ops).await,
            ),
            false => Default::default(),
        };
        let result = execute_ops(&mut self.kernel, &work.ops).await;
        expiry.end(&mut self.kernel).await;
        self.report.operations += result.success_count;
        self.write_resting_weights(&resting_actions).await;
        sloppy.end(&mut self.kernel).await;
        if result.failures.is_empty() {
            self.commit_ownership(&work.settled, is_dual_role)?;
        }
        let empty = BTreeSet::new();
        let known_failures = self.last_round.as_ref().map_or(&empty, |last| &last.logged_failures);
        let has_new_failure =
            result.failures.iter().any(|failure| !known_failures.contains(&failure.description));
        // If a response was lost, only reading back shows whether the operation took effect.
        let is_uncertain = result.failures.iter().any(|failure| failure.may_have_taken_effect);
        let (observed, read_extent) = self
            .table_cache
            .read_back(&mut self.kernel, scope, observed.table, &work.ops, is_uncertain)
            .await
            .map_err(|error| describe_error(&error))?;
        compared_services.add(read_extent);
        let remaining_diff = diff_within(&compared_services, &observed, plan, &self.owned);
        Ok(PassOutcome {
            plan: Arc::clone(plan),
            observed,
            compared_services,
            remaining_diff,
            failures: result.failures,
            has_new_failure,
        })
    }

    /// Reads the kernel. Also returns the services that must be compared with the plan.
    async fn observe(
        &mut self,
        scope: &Scope,
        depth: ReadDepth,
    ) -> Result<(Observed, Extent), String> {
        let compared_services = match depth {
            ReadDepth::CacheOnly | ReadDepth::SkipTable
                if scope.ipvs && !self.table_cache.is_empty() =>
            {
                self.dirty_services()
            }
            ReadDepth::CacheOnly
            | ReadDepth::SkipTable
            | ReadDepth::PartialTable
            | ReadDepth::FullTable => Extent::All,
        };
        // Non-table state must be read if its plan changed or operations on it remain.
        let has_non_table_work = self
            .last_round
            .as_ref()
            .is_none_or(|last| !last.remaining_actions.iter().all(Action::is_about_table));
        let depth = if self.pending_plan_change.others || has_non_table_work {
            depth.max(ReadDepth::SkipTable)
        } else {
            depth
        };
        let observed = self.table_cache.observe(&mut self.kernel, scope, depth).await;
        Ok((observed.map_err(|error| describe_error(&error))?, compared_services))
    }

    /// Returns the services that may differ from the plan, assuming no drift.
    fn dirty_services(&self) -> Extent {
        let Some(last) = &self.last_round else { return Extent::All };
        let mut extent = self.pending_plan_change.services.clone();
        let remaining = last.remaining_actions.iter().filter_map(Action::service).copied();
        extent.add(Extent::Only(remaining.collect()));
        extent
    }

    /// Stores the final ownership record and updates the guard after all operations have succeeded.
    fn commit_ownership(&mut self, settled: &Owned, is_dual_role: bool) -> Result<(), String> {
        self.persist_ownership(settled)?;
        if let Some(guard) = self.guard.as_ref().filter(|_| is_dual_role) {
            let services = services_to_remove(settled, &self.planner.plan());
            guard.set_services_to_remove(&services, &self.handed_over);
        }
        Ok(())
    }

    fn record_round_outcome(
        &mut self,
        member: &Member,
        outcome: PassOutcome,
        needs_ipvs: bool,
        links: &Links,
    ) {
        let PassOutcome { plan, observed, compared_services, mut remaining_diff, failures, .. } =
            outcome;
        let plan = plan.as_ref();
        let remaining_actions = remaining_diff.ops.iter().map(|op| op.action.clone()).collect();
        remaining_diff.ops.retain(|op| !is_optional(&op.action));
        let known_failures = self.last_round.take().map_or_default(|last| last.logged_failures);
        let refused = failures.iter().filter_map(|failure| failure.finding.clone());
        let withheld = remaining_diff
            .withheld
            .iter()
            .map(|line| Finding::fault(Check::Kernel, line, DEFAULT_REMEDY));
        let warnings = remaining_diff
            .warnings
            .iter()
            .map(|line| Finding::warning(Check::Kernel, line, DEFAULT_REMEDY));
        self.report.obstacles =
            refused.chain(withheld).chain(warnings).take(MAX_REPORTED_OBSTACLES).collect();
        let logged_failures: BTreeSet<String> =
            failures.into_iter().map(|failure| failure.description).collect();
        for failure in truncate_lines(logged_failures.difference(&known_failures)) {
            tracing::warn!(%failure, "a kernel operation failed; continuing with the others");
        }
        self.routed_tables = routed_vips::inspect(&observed, plan, &remaining_diff);
        let no_ipvs = needs_ipvs && observed.table.is_none();
        let report = &mut self.report;
        report.warnings.extend(kernel_errors(&logged_failures));
        report.converged = remaining_diff.ops.is_empty()
            && remaining_diff.withheld.is_empty()
            && (plan.table.is_empty() || !no_ipvs);
        report.digest = plan.real_server.digest();
        report.real_server_fault = real_server_fault(&observed, &plan.real_server);
        // Check items individually only if there is a fault.
        let is_ready = report.real_server_fault.is_none();
        let fault = |item| if is_ready { None } else { real_server_fault(&observed, &item) };
        report.items =
            plan.real_server.items().into_iter().map(|(key, item)| (key, fault(item))).collect();
        let is_empty = |key: &&ServiceKey| {
            let service = observed.table.as_ref().and_then(|table| table.get(*key));
            service.is_none_or(|it| it.destinations.is_empty())
        };
        let unfinished = remaining_diff.ops.iter().filter_map(|op| op.action.service());
        report.refused = unfinished
            .filter(|key| plan.table.contains_key(key))
            .filter(is_empty)
            .copied()
            .chain(plan.director.conntrack.broken_services(&observed.conntrack))
            .collect();
        report.vips_attached = attached_vips(&observed, &plan.vips);
        report.update_foreign_and_hashed(
            &compared_services,
            &observed,
            plan,
            remaining_diff.foreign,
        );
        for (kind, lines) in [
            (FaultKind::KernelChangeWithheld, remaining_diff.withheld),
            (FaultKind::KernelWarning, remaining_diff.warnings),
        ] {
            report.warnings.extend(lines.into_iter().map(|line| NodeFault::from_error(kind, line)));
        }
        report.missing_ipvs = observed
            .table
            .is_none()
            .then(|| node_fault!(IpvsMissing, "{}", describe_error(&ipvs_missing())));
        let ipvs = report.missing_ipvs.clone().filter(|_| needs_ipvs);
        report.warnings.extend(ipvs.clone());
        report.ineligible = if member.is_director() {
            let arp = || arp_fault(&observed, &plan.director);
            ipvs.or_else(|| Some(NodeFault::from_error(FaultKind::ArpNotSuppressed, arp()?)))
        } else {
            Some(node_fault!(NotDirector, "this node is not a director"))
        };
        let interface_faults = plan
            .vips
            .iter()
            .filter_map(|vip| Some((vip.name.clone(), interface_fault(vip, links)?)));
        report.update_address_faults(&observed, plan);
        report.add_unclaimable_groups(interface_faults, plan.vips.len());
        self.table_cache.store(observed);
        self.pending_plan_change = Change::none();
        self.last_round = Some(LastRound { remaining_actions, logged_failures });
    }

    fn observation_scope(&self, member: &Member, plan: &NodePlan) -> Scope {
        let ipvs = member.is_director() || !self.owned.services.is_empty();
        Scope::for_plan(ipvs, plan, &self.owned)
    }

    /// Writes the ownership record to disk if it changed.
    fn persist_ownership(&mut self, owned: &Owned) -> Result<(), String> {
        if *owned == self.owned {
            return Ok(());
        }
        let to_store = with_switched_sysctls(owned, &self.stored);
        if to_store != self.stored {
            self.owner_record
                .store(&to_store)
                .map_err(|error| format!("{}; {}", chain(&error), error.hint()))?;
            self.stored = to_store;
        }
        self.owned = owned.clone();
        Ok(())
    }

    /// Logs and counts as drift each operation in `ops` that is due neither to a plan change nor to an earlier failure.
    fn detect_drift(&mut self, ops: Vec<&Op>) {
        let Some(last) = self.last_round.as_ref().filter(|_| self.pending_plan_change.is_none())
        else {
            return;
        };
        let drifted: Vec<&Op> =
            ops.into_iter().filter(|op| !last.remaining_actions.contains(&op.action)).collect();
        let Some(latest) = drifted.last() else { return };
        let lines = drifted.iter().map(|op| format!("{} ({})", op.action, op.reason));
        for drift in truncate_lines(lines) {
            tracing::warn!(%drift, "reverting an external change to the kernel state");
        }
        self.count_drift(drifted.len() as u64, &format!("{} ({})", latest.action, latest.reason));
    }

    /// Adds to the report's drift count, and records the latest change with its time.
    fn count_drift(&mut self, changes: u64, latest_change: &str) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now = text::time(millis(now));
        self.report.drift_repaired += changes;
        self.report.last_drift = format!("{latest_change} at {now}");
        self.report.drifted = Some(Instant::now());
    }
}

/// Whether the node is ready even if `action` fails. That holds for `notrack` rules without source NAT, and for the
/// sync daemons of the copy.
fn is_optional(action: &Action) -> bool {
    matches!(action, Action::Conntrack(ConntrackAction::Set(rules)) if rules.source_nat.is_empty())
        || matches!(action, Action::Globals(GlobalsAction::StartDaemon(it)) if it.is_for_copy())
}

/// Whether the node is a director and a real server, by its roles or because a pool lists it.
fn acts_in_both_roles(member: &Member, plan: &NodePlan) -> bool {
    member.is_director() && (member.is_real_server() || !plan.real_server.addresses.is_empty())
}

/// Returns the owned services that a dual-role node must lose if its agent dies. Those of routed groups keep
/// forwarding. Those with only NAT cannot cause a loop, and must go on translating the replies that still arrive.
fn services_to_remove(owned: &Owned, plan: &NodePlan) -> BTreeSet<ServiceKey> {
    let has_only_nat = |it: &VirtualService| {
        !it.destinations.is_empty() && it.destinations.values().all(|it| it.method == Method::Masq)
    };
    let with_nat = plan.table.iter().filter(|(_, it)| has_only_nat(it)).map(|(key, _)| key);
    &owned.services - &plan.director.routed_services().chain(with_nat).copied().collect()
}

/// Returns why the VIP group cannot be claimed on its interface, if there is a reason.
pub(crate) fn interface_fault(vip: &Vip, links: &Links) -> Option<NodeFault> {
    let (name, interface) = (&vip.name, &vip.interface);
    match links.get(interface) {
        // Every machine has `lo`, so the first listing is still to come.
        None if links.is_empty() => Some(kernel_not_read()),
        None => Some(missing_interface(name, interface)),
        Some(link) if !link.up => Some(node_fault!(
            InterfaceDown(name, interface),
            "vips/{name}: interface {interface} is down"
        )),
        Some(link) if !link.usable() => Some(node_fault!(
            NoCarrier(name, interface),
            "vips/{name}: interface {interface} has no carrier"
        )),
        Some(_) => None,
    }
}

fn attached_vips(observed: &Observed, vips: &[Vip]) -> Vec<IpAddr> {
    let wanted: BTreeSet<(IpAddr, &str)> = vips
        .iter()
        .flat_map(|vip| vip.addresses.iter().map(|address| (*address, vip.interface.as_str())))
        .collect();
    let attached: BTreeSet<IpAddr> = observed
        .addresses
        .iter()
        .filter(|it| wanted.contains(&(it.address, it.interface.as_str())))
        .map(|it| it.address)
        .collect();
    attached.into_iter().collect()
}
