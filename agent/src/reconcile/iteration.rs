//! One round: observe, plan, record, perform, read back.
//!
//! A round reads as little of the table as it can ([`ReadDepth`]), and compares only services that may differ. So the cost of changing one weight does not grow
//! with the table. If the table turns out to be other than it was believed to be, the same round reads all of it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use lvsmesh_core::doctor::{Check, Finding};
use lvsmesh_core::kernel_planner::{Change, IncrementalPlanner, Interfaces, needs_table};
use lvsmesh_core::model::{Member, NodeId, Vip, text};
use lvsmesh_core::plan::hash_schedulers::RestingWeights;
use lvsmesh_core::plan::{
    Action, Destination, Extent, HostAction, NodePlan, Observed, Op, Owned, Plan, ServiceKey,
    Sysctl, TableAction, arp_fault, diff_within, real_server_fault,
};
use lvsmesh_core::routed_vips::{self, GroupTable};
use lvsmesh_kernel::{Kernel, Scope, chain, ipvs_missing};

use super::execute::{AGAIN, Failure, explain, perform};
use super::interface_monitor::Links;
use super::report::{NodeReport, shortened};
use super::table_cache::{ReadDepth, TableCache};
use crate::crash_guard::Guard;
use crate::lease::Tenure;
use crate::node::owned_kernel_objects::{OwnedError, OwnerRecord};
use crate::raft::Applied;

/// More of what the kernel refuses has the same reason.
const OBSTACLES: usize = 16;

/// What stays from round to round.
#[derive(Debug)]
pub(super) struct Rounds<K> {
    own: NodeId,
    kernel: K,
    record: OwnerRecord,
    guard: Option<Guard>,
    /// What the record on the disk says.
    owned: Owned,
    memory: TableCache,
    /// The kernel may have services that only a holder may have.
    borrowed: bool,
    placer: IncrementalPlanner,
    resting: RestingWeights,
    /// How the plan has changed since the last round that could read the kernel.
    pending: Change,
    last: Option<Last>,
    report: NodeReport,
    routed: BTreeMap<String, GroupTable>,
}

/// Real servers that stand in another order than on the director that this one follows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PutBack {
    /// Of which service.
    pub service: ServiceKey,
    /// In the order in which they are added again.
    pub real_servers: Vec<SocketAddr>,
}

/// How the last round that could read the kernel ended.
#[derive(Debug)]
struct Last {
    /// Operations that were still to do: they failed, or somebody undid them at once.
    left: BTreeSet<Action>,
    /// Failures that were logged.
    failures: BTreeSet<String>,
}

/// The outcome of planning and performing once.
struct Pass {
    observed: Observed,
    /// The services that `left` is about: the others are as planned.
    extent: Extent,
    left: Plan,
    failures: Vec<Failure>,
    /// Something failed that did not fail in the round before.
    surprised: bool,
}

impl<K: Kernel> Rounds<K> {
    pub(super) fn new(
        own: NodeId,
        kernel: K,
        record: OwnerRecord,
        guard: Option<Guard>,
    ) -> Result<Self, OwnedError> {
        let owned = record.load()?;
        let (memory, report) = (TableCache::default(), NodeReport::default());
        Ok(Self {
            own,
            kernel,
            record,
            guard,
            owned,
            memory,
            borrowed: false,
            placer: IncrementalPlanner::new(own),
            resting: RestingWeights::default(),
            pending: Change::none(),
            last: None,
            report,
            routed: BTreeMap::new(),
        })
    }

    pub(super) fn with_interfaces(self, interfaces: Interfaces) -> Self {
        Self { placer: self.placer.with_interfaces(interfaces), ..self }
    }

    pub(super) fn report(&self) -> &NodeReport {
        &self.report
    }

    /// How long to wait before the next regular look.
    pub(super) fn pause(&self) -> Duration {
        // A director that looks too seldom would count as behind the log.
        let longest =
            if self.routed.is_empty() { Duration::MAX } else { routed_vips::PATIENCE / 3 };
        self.memory.pause().min(longest)
    }

    pub(super) const fn routed(&self) -> &BTreeMap<String, GroupTable> {
        &self.routed
    }

    pub(super) fn is_routed(&self, service: &ServiceKey) -> bool {
        self.routed.values().any(|table| table.services.contains(service))
    }

    /// Counts a change that others made to what is ours.
    pub(super) fn drift(&mut self, what: String) {
        tracing::warn!(drift = %what, "reverting an external change to the kernel state");
        self.count_drift(1, &what);
    }

    /// Whether the address is one that the plan is about.
    pub(super) fn concerns(&self, address: IpAddr) -> bool {
        let plan = self.placer.plan();
        plan.real_server.addresses.contains(&address)
            || plan.vips.iter().any(|vip| vip.addresses.contains(&address))
    }

    /// Whether the table that a holder needs was there when the kernel was last read.
    pub(super) fn stands(&mut self, applied: &Applied) -> bool {
        self.place(applied, true);
        self.pending.services.is_empty()
            && self.last.as_ref().is_some_and(|last| !last.left.iter().any(Action::is_about_table))
    }

    /// Takes real servers out of a service of ours and adds them again at once, which changes their order alone. If that fails, the next round reads
    /// everything and adds what is missing.
    pub(super) async fn put_back(&mut self, PutBack { service, real_servers }: &PutBack) {
        let Some(known) = self.memory.service(service) else { return };
        let plan = self.placer.plan();
        let mut actions: Vec<Action> = Vec::new();
        for (&at, &settings) in
            real_servers.iter().filter_map(|at| known.destinations.get_key_value(at))
        {
            let resting = plan
                .table
                .get(service)
                .and_then(|it| it.resting.get(&at).copied())
                .filter(|_| settings.weight == 0);
            let first = Destination { weight: resting.unwrap_or(settings.weight), ..settings };
            actions.push(TableAction::RemoveDestination(*service, at).into());
            actions.push(TableAction::AddDestination(*service, at, first).into());
            actions.extend(
                resting.map(|_| TableAction::SetDestination(*service, at, settings).into()),
            );
        }
        // With this on, the kernel ends the connections of a real server that is removed for a moment.
        let name = Sysctl("net/ipv4/vs/expire_nodest_conn".to_owned());
        let scope = Scope { sysctls: [name.clone()].into(), ..Scope::default() };
        let Ok(observed) = self.kernel.observe(&scope).await else { return };
        if let Some(&value) = observed.sysctls.get(&name).filter(|value| **value != 0) {
            actions.insert(0, HostAction::SetSysctl { name: name.clone(), value: 0 }.into());
            actions.push(HostAction::SetSysctl { name, value }.into());
        }
        tracing::info!(%service, real_servers = real_servers.len(), "reordering real servers so that the hash scheduler agrees with the other directors");
        let outcomes = self.kernel.perform_all(&actions.iter().collect::<Vec<_>>()).await;
        self.report.operations += outcomes.iter().flatten().count() as u64;
        if outcomes.iter().any(Result::is_err) {
            self.resting.forget();
            self.memory.forget();
        }
    }

    fn resting_due(
        &mut self,
        extent: &Extent,
        observed: &Observed,
        plan: &NodePlan,
    ) -> Vec<Action> {
        let Some(table) = &observed.table else { return Vec::new() };
        let keys: Vec<&ServiceKey> = match extent {
            Extent::All => plan.table.keys().collect(),
            Extent::Only(keys) => keys.iter().collect(),
        };
        let due = keys.into_iter().flat_map(|key| {
            self.resting.take_due_actions(*key, table.get(key), plan.table.get(key))
        });
        due.map(Into::into).collect()
    }

    /// Writes resting weights. They go to the kernel together, because a real server gets clients between its two.
    async fn rest(&mut self, actions: &[Action]) {
        if !actions.is_empty()
            && self
                .kernel
                .perform_all(&actions.iter().collect::<Vec<_>>())
                .await
                .iter()
                .any(Result::is_err)
        {
            self.resting.forget();
            self.memory.forget();
        }
    }

    /// Brings the plan up to date, and remembers what of it is new to the kernel.
    fn place(&mut self, applied: &Applied, holding: bool) {
        let change = self.placer.update(&applied.state, holding);
        self.pending.merge(change);
    }

    /// Whether the kernel still has what only a holder may have.
    pub(super) fn must_clear(&self, tenure: Tenure) -> bool {
        tenure == Tenure::None && self.borrowed
    }

    /// Runs a round and leaves its findings in [`Self::report`]. Says whether the kernel could be read.
    pub(super) async fn run(
        &mut self,
        applied: &Applied,
        tenure: Tenure,
        links: &Links,
        look: ReadDepth,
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
        self.report.obstacles.clear();
        let Some(member) = state.member(self.own) else {
            // An unknown or removed node leaves its kernel as it is; only `lvs-agent leave` clears it.
            let why =
                "this node is not a fleet member according to its own copy of the replicated state";
            self.report.converged = false;
            self.report.ineligible = Some(why.to_owned());
            self.report.real_server_fault = Some(why.to_owned());
            self.report.items.clear();
            return false;
        };
        self.place(applied, tenure != Tenure::None);
        let plan = self.placer.plan();
        let borrowed = member.is_director() && member.is_real_server() && tenure != Tenure::None;
        self.borrowed |= borrowed;
        match self.reconcile(member, &plan, look).await {
            Ok(pass) => {
                self.borrowed = borrowed;
                let needs_ipvs = member.is_director() && needs_table(state);
                self.conclude(member, &plan, pass, needs_ipvs, links);
                true
            }
            Err(fault) => {
                // `ineligible` stays as it was: one failed reading is no reason to move the VIPs.
                tracing::error!(error = %fault, "reconciliation failed, retrying");
                self.report.converged = false;
                self.report.obstacles.push(Finding::fault(Check::Kernel, fault.clone(), AGAIN));
                self.report.warnings.push(fault);
                false
            }
        }
    }

    /// Plans and performs. After an unexpected failure the table may be other than it was believed to be: then all of it is read, and the rest is planned anew.
    async fn reconcile(
        &mut self,
        member: &Member,
        plan: &NodePlan,
        look: ReadDepth,
    ) -> Result<Pass, String> {
        let scope = self.scope(member, plan);
        let whole = look == ReadDepth::Whole || !scope.ipvs || self.memory.is_empty();
        let pass = self.pass(member, plan, &scope, look).await?;
        if whole || !pass.surprised {
            return Ok(pass);
        }
        self.pass(member, plan, &scope, ReadDepth::Whole).await
    }

    /// Observes, plans, records, performs and reads back.
    async fn pass(
        &mut self,
        member: &Member,
        plan: &NodePlan,
        scope: &Scope,
        look: ReadDepth,
    ) -> Result<Pass, String> {
        let extent = match look {
            ReadDepth::Change | ReadDepth::Known if scope.ipvs && !self.memory.is_empty() => {
                self.unsettled()
            }
            ReadDepth::Change | ReadDepth::Known | ReadDepth::Part | ReadDepth::Whole => {
                Extent::All
            }
        };
        // Something beside the table has changed, or was left to do.
        let others =
            self.last.as_ref().is_none_or(|last| !last.left.iter().all(Action::is_about_table));
        let look = if self.pending.others || others { look.max(ReadDepth::Known) } else { look };
        let observed =
            self.memory.observe(&mut self.kernel, scope, look).await.map_err(|e| explain(&e))?;
        let work = diff_within(&extent, &observed, plan, &self.owned);
        self.keep(&work.record)?;
        self.note_drift(&work.ops);

        let borrowed = member.is_director() && member.is_real_server();
        if let Some(guard) = &self.guard {
            // Before the first operation. A pure director's table is meant to outlive its agent.
            guard.set_services(&if borrowed { held(&work.record, plan) } else { BTreeSet::new() });
        }
        let resting = self.resting_due(&extent, &observed, plan);
        if work.ops.is_empty() {
            self.rest(&resting).await;
            self.settle(&work.settled, borrowed)?;
            return Ok(Pass { observed, extent, left: work, failures: vec![], surprised: false });
        }
        let performed = perform(&mut self.kernel, &work.ops).await;
        self.report.operations += performed.done;
        self.rest(&resting).await;
        if performed.failures.is_empty() {
            self.settle(&work.settled, borrowed)?;
        }
        let none = BTreeSet::new();
        let known = self.last.as_ref().map_or(&none, |last| &last.failures);
        let surprised = performed.failures.iter().any(|failure| !known.contains(&failure.text));
        // The answer was lost, so only reading back shows whether it was performed.
        let uncertain = performed.failures.iter().any(|failure| failure.uncertain);
        let (observed, read) = self
            .memory
            .read_back(&mut self.kernel, scope, observed.table, &work.ops, uncertain)
            .await
            .map_err(|error| explain(&error))?;
        let mut extent = extent;
        extent.add(read);
        let left = diff_within(&extent, &observed, plan, &self.owned);
        Ok(Pass { observed, extent, left, failures: performed.failures, surprised })
    }

    /// The services that may differ from the plan, if nobody else has changed the kernel.
    fn unsettled(&self) -> Extent {
        let mut extent = self.pending.services.clone();
        match &self.last {
            Some(last) => {
                let left = last.left.iter().filter_map(Action::service).copied();
                extent.add(Extent::Only(left.collect()));
            }
            None => extent = Extent::All,
        }
        extent
    }

    /// Everything that was to be done is done.
    fn settle(&mut self, settled: &Owned, borrowed: bool) -> Result<(), String> {
        self.keep(settled)?;
        if let Some(guard) = self.guard.as_ref().filter(|_| borrowed) {
            guard.set_services(&held(settled, &self.placer.plan()));
        }
        Ok(())
    }

    fn conclude(
        &mut self,
        member: &Member,
        plan: &NodePlan,
        pass: Pass,
        needs_ipvs: bool,
        links: &Links,
    ) {
        let Pass { observed, extent, left, failures, .. } = pass;
        let known = self.last.take().map(|last| last.failures).unwrap_or_default();
        let refused = failures.iter().filter_map(|failure| failure.finding.clone());
        let withheld = left.withheld.iter().map(|line| Finding::fault(Check::Kernel, line, AGAIN));
        self.report.obstacles = refused.chain(withheld).take(OBSTACLES).collect();
        let failures: BTreeSet<String> = failures.into_iter().map(|failure| failure.text).collect();
        for failure in shortened(failures.difference(&known)) {
            tracing::warn!(%failure, "a kernel operation failed; continuing with the others");
        }
        self.routed = routed_vips::inspect(&observed, plan, &left);
        let no_ipvs = needs_ipvs && observed.table.is_none();
        let report = &mut self.report;
        report.warnings.extend(shortened(&failures));
        report.converged =
            left.ops.is_empty() && left.withheld.is_empty() && (plan.table.is_empty() || !no_ipvs);
        report.digest = plan.real_server.digest();
        report.real_server_fault = real_server_fault(&observed, &plan.real_server);
        // Items are looked at one by one only if something is wrong.
        let whole = report.real_server_fault.is_none();
        let fault = |item| if whole { None } else { real_server_fault(&observed, &item) };
        report.items =
            plan.real_server.items().into_iter().map(|(key, item)| (key, fault(item))).collect();
        let is_empty = |key: &&ServiceKey| {
            observed
                .table
                .as_ref()
                .and_then(|table| table.get(*key))
                .is_none_or(|it| it.destinations.is_empty())
        };
        let unfinished = left.ops.iter().filter_map(|op| op.action.service());
        report.refused = unfinished
            .filter(|key| plan.table.contains_key(key))
            .filter(is_empty)
            .copied()
            .collect();
        report.vips_attached = attached(&observed, &plan.vips);
        report.look_at_services(&extent, &observed, plan, left.foreign);
        report.warnings.extend(left.withheld);
        let ipvs = no_ipvs.then(|| explain(&ipvs_missing()));
        report.warnings.extend(ipvs.clone());
        report.ineligible = if member.is_director() {
            ipvs.or_else(|| arp_fault(&observed, &plan.director))
        } else {
            Some("this node is not a director".to_owned())
        };
        let down = plan
            .vips
            .iter()
            .filter_map(|vip| Some((vip.name.clone(), interface_fault(vip, links)?)));
        report.look_at_addresses(&observed, plan);
        report.cannot_claim(down, plan.vips.len());
        self.memory.keep(observed);
        self.pending = Change::none();
        let left = left.ops.into_iter().map(|op| op.action).collect();
        self.last = Some(Last { left, failures });
    }

    fn scope(&self, member: &Member, plan: &NodePlan) -> Scope {
        let ipvs = member.is_director() || !self.owned.services.is_empty();
        Scope::of(ipvs, plan, &self.owned)
    }

    /// Puts `owned` on the disk, unless it is there already.
    fn keep(&mut self, owned: &Owned) -> Result<(), String> {
        if *owned != self.owned {
            self.record
                .store(owned)
                .map_err(|error| format!("{}; {}", chain(&error), error.hint()))?;
            self.owned = owned.clone();
        }
        Ok(())
    }

    /// Reports drift: what matched the plan after the last round, and no longer matches the same plan, was changed by someone else.
    fn note_drift(&mut self, ops: &[Op]) {
        let Some(last) = self.last.as_ref().filter(|_| self.pending.is_none()) else { return };
        let drifted: Vec<&Op> = ops.iter().filter(|op| !last.left.contains(&op.action)).collect();
        let Some(latest) = drifted.last() else { return };
        let lines = drifted.iter().map(|op| format!("{} ({})", op.action, op.reason));
        for drift in shortened(lines) {
            tracing::warn!(%drift, "reverting an external change to the kernel state");
        }
        self.count_drift(drifted.len() as u64, &format!("{} ({})", latest.action, latest.reason));
    }

    /// People look at a status hours later, and want to know whether it still happens.
    fn count_drift(&mut self, changes: u64, last: &str) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now = text::time(u64::try_from(now.as_millis()).unwrap_or_default());
        self.report.drift_repaired += changes;
        self.report.last_drift = format!("{last} at {now}");
        self.report.drifted = Some(Instant::now());
    }
}

/// Our services without those of routed groups, which go on forwarding when the agent dies.
fn held(owned: &Owned, plan: &NodePlan) -> BTreeSet<ServiceKey> {
    &owned.services - &plan.director.routed_services().copied().collect()
}

/// Why a VIP could not be claimed on its interface.
fn interface_fault(vip: &Vip, links: &Links) -> Option<String> {
    let (name, interface) = (&vip.name, &vip.interface);
    match links.get(interface) {
        None => Some(format!("vips/{name}: this machine has no interface {interface}")),
        Some(link) if !link.up => Some(format!("vips/{name}: interface {interface} is down")),
        Some(link) if !link.usable() => {
            Some(format!("vips/{name}: interface {interface} has no carrier"))
        }
        Some(_) => None,
    }
}

fn attached(observed: &Observed, vips: &[Vip]) -> Vec<IpAddr> {
    let on = |vip: &Vip, address: &IpAddr| {
        let same = |seen: &lvsmesh_core::plan::Address| {
            seen.interface == vip.interface && seen.address == *address
        };
        observed.addresses.iter().any(same)
    };
    let attached: BTreeSet<IpAddr> = vips
        .iter()
        .flat_map(|vip| vip.addresses.iter().filter(move |address| on(vip, address)).copied())
        .collect();
    attached.into_iter().collect()
}
