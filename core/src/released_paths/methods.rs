//! Released names of methods that have been renamed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use crate::auto_rollback::{Countdown, CountdownAction};
use crate::change_preview::ProjectedState;
use crate::change_trace::Offset;
use crate::command::{
    Command, ConfirmationUpdate, Discovered, DynamicWeight, Export, HealthChange, Outcome, Place,
    Rejection, Route, SlowStartStep,
};
use crate::data_path::{Monitor, Probe};
use crate::director_ranking::{Criterion, Damping};
use crate::discovery::{SafeguardedResult, Safeguards};
use crate::doctor::Purpose;
use crate::events::{ClusterSample, Fact, FailureTracker, MonitoredComponent, NodeMonitor};
use crate::failback::{Machine, Observation, Sample, Verdict};
use crate::failover::{Posture, Rival};
use crate::health_probes::{HealthView, HealthViewTracker, ProbeScheduler, Query, SlowStart};
use crate::kernel_planner::{Change, RealServerAvailability, ServiceView, SorryView};
use crate::lease::{Span, Timing};
use crate::model::ipvs::Setting;
use crate::model::{
    CheckKind, Discovery, Document, DocumentDelta, Failback, NoQuorum, NodeId, Pattern, Pool,
    RealServer, Registry, Role, Scheduler, SchedulerFlag, Sorry, Vip,
};
use crate::notify::batching::{BatchAction, Batcher};
use crate::notify::hooks::NotifiedRealServers;
use crate::pki::join_tokens::{Bearer, JoinTokens, TokenRefusal};
use crate::pki::lease_keys::{KeyName, LeaseKeys};
use crate::pki::operators::{Operator, Operators};
use crate::plan::hash_schedulers::RestingWeights;
use crate::plan::{Action, Failed, ServiceKey, TableAction, VirtualService};
use crate::routed_vips::{ExportMonitor, Freshness, Session};
use crate::service_health::{Announced, Reason};
use crate::service_registration::{Entry, Ledger};
use crate::state::{
    AuditLog, EarlierRevision, Events, History, IdempotencyCache, Inconsistent, Journal,
    PendingChange, RecordedRoute, ReportedState, Revision, Routes, State,
};
use crate::time::Mono;
use crate::vrrp::address_conflicts::AddressConflicts;
use crate::vrrp::foreign_master_coexistence::Foreign;
use crate::vrrp::no_quorum_fallback::{Effect, FallbackConfig, Policy, TakeoverPolicy};
use crate::vrrp::{Advert, Coexist, Fallback};

#[doc(hidden)]
impl Countdown {
    pub fn look(
        &mut self,
        now: Mono,
        pending: Option<&PendingChange>,
        regression: Option<&str>,
    ) -> Option<CountdownAction> {
        self.poll(now, pending, regression)
    }
}

#[doc(hidden)]
impl CountdownAction {
    pub fn fate(self, author: String, unix_ms: u64) -> ConfirmationUpdate {
        self.into_update(author, unix_ms)
    }
}

#[doc(hidden)]
impl ProjectedState {
    pub fn of(state: &State, command: Option<Command>) -> Result<Self, Rejection> {
        Self::new(state, command)
    }
}

#[doc(hidden)]
impl Offset {
    pub const fn is_known(self) -> bool {
        self.is_significant()
    }
}

#[doc(hidden)]
impl Place {
    pub const fn whole(address: IpAddr) -> Self {
        Self::all_ports(address)
    }
}

#[doc(hidden)]
impl Monitor {
    pub fn probed(&mut self, now: Mono, index: usize, probe: Option<Probe>) {
        self.record_probe(now, index, probe);
    }
}

#[doc(hidden)]
impl Damping {
    pub fn look(&mut self, now: Mono, better: Option<(NodeId, Criterion)>) -> bool {
        self.should_move(now, better)
    }
}

#[doc(hidden)]
impl Safeguards {
    pub fn drains(&self) -> bool {
        self.is_draining()
    }

    pub fn take(
        &mut self,
        pool: &str,
        result: Result<Vec<RealServer>, String>,
        last: Option<&Discovered>,
        in_use: Option<&BTreeSet<SocketAddr>>,
        now: Mono,
    ) -> SafeguardedResult {
        self.apply(pool, result, last, in_use, now)
    }

    pub fn apply(
        &mut self,
        pool: &str,
        result: Result<Vec<RealServer>, String>,
        last: Option<&Discovered>,
        in_use: Option<&BTreeSet<SocketAddr>>,
        now: Mono,
    ) -> SafeguardedResult {
        self.evaluate(pool, result, last, in_use, |_, _| BTreeSet::new(), now)
    }
}

#[doc(hidden)]
impl Purpose {
    pub fn directs(&self) -> bool {
        self.is_director()
    }
}

#[doc(hidden)]
impl FailureTracker {
    pub fn look(
        &mut self,
        now: Mono,
        failing: &BTreeMap<MonitoredComponent, String>,
        recorded: &BTreeSet<MonitoredComponent>,
    ) -> Vec<Fact> {
        self.debounce_changes(now, failing, recorded)
    }
}

#[doc(hidden)]
impl NodeMonitor {
    pub fn look(&mut self, sample: &ClusterSample<'_>) -> Vec<Fact> {
        self.derive_facts(sample)
    }
}

#[doc(hidden)]
impl Machine {
    pub fn announce(&mut self, now: Mono) {
        self.announce_manual_move(now);
    }

    pub fn look(
        &mut self,
        now: Mono,
        policy: Failback,
        tenure: u64,
        observations: &[Observation],
        sync_enabled: bool,
    ) -> Verdict {
        self.decide(now, policy, tenure, observations, sync_enabled)
    }

    pub fn compared(&self, to: NodeId, outcome: Result<(), String>) -> Verdict {
        self.on_sync_checked(to, outcome)
    }

    pub fn moved(&mut self, to: NodeId, now: Mono) {
        self.record_move(to, now);
    }

    pub fn failed(&mut self, to: NodeId, now: Mono) {
        self.record_failure(to, now);
    }
}

#[doc(hidden)]
impl Sample {
    pub fn take(&mut self, digest: u64) {
        self.insert(digest);
    }
}

#[doc(hidden)]
impl Rival {
    pub fn of(priority: u8, configured: u8, outranks: bool) -> Self {
        Self::classify(priority, configured, outranks)
    }
}

#[doc(hidden)]
impl Posture {
    pub fn stance(
        &self,
        group: &str,
        configured: u8,
        has_arbiters: bool,
        voter_count: usize,
    ) -> TakeoverPolicy {
        self.takeover_policy(group, configured, has_arbiters, voter_count)
    }
}

#[doc(hidden)]
impl ProbeScheduler {
    pub fn with_room(max_in_flight: usize) -> Self {
        Self::with_max_in_flight(max_in_flight)
    }

    pub fn sparse(max_in_flight: usize) -> Self {
        Self::for_standby(max_in_flight)
    }

    pub fn ratings(&self, query: &Query, weight: Option<u32>) -> Vec<DynamicWeight> {
        self.weight_changes(query, weight)
    }

    pub fn has_news(&self) -> bool {
        self.has_pending_changes()
    }

    pub fn take_news(&mut self) -> Vec<HealthChange> {
        self.take_pending_changes()
    }

    pub fn not_told(&mut self, changes: Vec<HealthChange>) {
        self.requeue_changes(changes);
    }

    pub fn askers(&self, query: &Query) -> impl Iterator<Item = (&str, SocketAddr)> {
        self.servers_using_query(query)
    }
}

#[doc(hidden)]
impl SlowStart {
    pub fn take(&mut self, now: Mono) -> Vec<SlowStartStep> {
        self.take_due_steps(now)
    }
}

#[doc(hidden)]
impl HealthViewTracker {
    pub fn look(&mut self, scheduler: &ProbeScheduler, now: Mono) -> HealthView {
        self.update(scheduler, now)
    }
}

#[doc(hidden)]
impl HealthView {
    pub fn discount(&mut self, uncommitted: &[Command]) {
        self.subtract_uncommitted_changes(uncommitted);
    }

    pub fn told(&self) -> Option<String> {
        self.describe()
    }
}

#[doc(hidden)]
impl ServiceView {
    pub fn stand_in(&self) -> Option<&SorryView> {
        self.active_sorry_pool()
    }
}

#[doc(hidden)]
impl Change {
    pub fn and(&mut self, later: Self) {
        self.merge(later);
    }
}

#[doc(hidden)]
impl Span {
    pub fn of(promise: Duration) -> Self {
        Self::from_promise(promise)
    }
}

#[doc(hidden)]
impl Timing {
    pub fn of(span: Span) -> Self {
        Self::from_span(span)
    }
}

#[doc(hidden)]
impl Discovery {
    pub fn asks_the_same_as(&self, other: &Self) -> bool {
        self.has_same_query(other)
    }
}

#[doc(hidden)]
impl DocumentDelta {
    pub fn on(&self, base: &Document) -> Option<Document> {
        self.apply_to(base)
    }
}

#[doc(hidden)]
impl CheckKind {
    pub const fn leaves(self) -> bool {
        self.sends_to_port()
    }

    pub const fn asks_for_a_page(self) -> bool {
        self.is_http()
    }

    pub const fn asks_for_health(self) -> bool {
        self.is_grpc()
    }
}

#[doc(hidden)]
impl Pattern {
    pub fn begins(&self, datagram: &[u8]) -> bool {
        self.is_prefix_of(datagram)
    }
}

#[doc(hidden)]
impl Setting {
    pub fn kernel(&self) -> String {
        self.kernel_default_text()
    }
}

#[doc(hidden)]
impl Sorry {
    pub fn needed(&self, was_below_quorum: bool) -> u64 {
        self.required_weight(was_below_quorum)
    }
}

#[doc(hidden)]
impl Pool {
    pub fn stand_in(&self) -> Option<&str> {
        self.sorry_pool()
    }
}

#[doc(hidden)]
impl SchedulerFlag {
    pub const fn is_of(self, scheduler: Scheduler) -> bool {
        self.is_valid_for(scheduler)
    }
}

#[doc(hidden)]
impl Registry {
    pub fn place(&self) -> String {
        self.description()
    }

    pub fn is_at(&self, other: &Self) -> bool {
        self.is_same_as(other)
    }

    pub fn may_be(&self, other: &Self) -> bool {
        self.may_be_same_as(other)
    }
}

#[doc(hidden)]
impl Vip {
    pub fn written(&self, address: IpAddr) -> String {
        self.format_address(address)
    }
}

#[doc(hidden)]
impl Batcher {
    pub fn turn(&mut self, now: Mono, last: u64, done: u64, begun: u64) -> BatchAction {
        self.next_action(now, last, done, begun)
    }
}

#[doc(hidden)]
impl NotifiedRealServers {
    pub fn news(&mut self, statuses: Vec<RealServerAvailability>) -> Vec<RealServerAvailability> {
        self.pending_changes(statuses)
    }

    pub fn told(&mut self, status: &RealServerAvailability) {
        self.mark_notified(status);
    }
}

#[doc(hidden)]
impl JoinTokens {
    pub fn enter(
        &mut self,
        id: &str,
        bearer: Bearer<'_>,
        replaced_roles: Option<&BTreeSet<Role>>,
        now_ms: u64,
    ) -> Result<(), TokenRefusal> {
        self.redeem(id, bearer, replaced_roles, now_ms)
    }

    pub fn keep(&mut self, node: NodeId, key: [u8; 32]) {
        self.record_key(node, key);
    }

    pub fn forget(&mut self, node: NodeId) {
        self.remove_key(node);
    }

    pub fn forget_others(&mut self, node: NodeId) {
        self.remove_other_keys(node);
    }
}

#[doc(hidden)]
impl LeaseKeys {
    pub fn sealing(&self) -> Option<KeyName> {
        self.signing_key()
    }

    pub fn arranged(&self, held: impl IntoIterator<Item = u32>) -> Vec<u32> {
        self.active_ids(held)
    }

    pub fn named(&self) -> impl Iterator<Item = KeyName> {
        self.required_keys()
    }
}

#[doc(hidden)]
impl Operators {
    pub fn called<'a>(&'a self, name_or_id: &'a str) -> impl Iterator<Item = &'a Operator> {
        self.find_by_name_or_id(name_or_id)
    }
}

#[doc(hidden)]
impl<'a> Failed<'a> {
    pub fn note(&mut self, action: &'a Action) {
        self.record(action);
    }
}

#[doc(hidden)]
impl RestingWeights {
    pub fn due(
        &mut self,
        key: ServiceKey,
        observed: Option<&VirtualService>,
        desired: Option<&VirtualService>,
    ) -> Vec<TableAction> {
        self.take_due_actions(key, observed, desired)
    }
}

#[doc(hidden)]
impl ExportMonitor {
    pub fn look(
        &mut self,
        now: Mono,
        announced: &BTreeSet<IpAddr>,
        sessions: &[Session],
    ) -> Export {
        self.check_exports(now, announced, sessions)
    }
}

#[doc(hidden)]
impl Freshness {
    pub fn heard(&mut self, now: Mono, index: u64) {
        self.record_leader_index(now, index);
    }

    pub fn has_lost_log(&self, now: Mono) -> bool {
        self.has_lost_leader(now)
    }

    pub fn doubt(&self, now: Mono) -> Option<&'static str> {
        self.stale_reason(now)
    }
}

#[doc(hidden)]
impl Reason {
    pub fn about(&self, service: &str) -> String {
        self.describe_for_service(service)
    }
}

#[doc(hidden)]
impl crate::service_health::Verdict {
    pub fn is_dark(&self) -> bool {
        self.is_outage()
    }
}

#[doc(hidden)]
impl Announced {
    pub fn by(directors: impl Iterator<Item = (Option<Route>, bool)>) -> Self {
        Self::from_routes(directors)
    }
}

#[doc(hidden)]
impl Ledger {
    pub fn found(&mut self, observed: BTreeSet<Entry>) {
        self.record_observed(observed);
    }

    pub fn changed(&mut self, change: crate::service_registration::Change) {
        self.record_applied(change);
    }
}

#[doc(hidden)]
impl State {
    pub fn with_doors(self, join_tokens: JoinTokens) -> Self {
        self.with_join_tokens(join_tokens)
    }

    pub fn needed(&self, pool: &Pool) -> u64 {
        self.required_weight(pool)
    }

    pub fn remembers_since(&self) -> Option<u64> {
        self.history_start_ms()
    }

    pub fn at(&self, revision: u64) -> Option<Revision> {
        self.get_revision(revision)
    }

    pub const fn doors(&self) -> &JoinTokens {
        self.join_tokens()
    }

    pub const fn acts(&self) -> &AuditLog {
        self.audit_log()
    }

    pub const fn answered(&self) -> &IdempotencyCache {
        self.idempotency_cache()
    }

    pub const fn trial(&self) -> Option<&PendingChange> {
        self.pending_change()
    }

    pub fn share(&self, pool: &str, real_server: SocketAddr) -> Option<u8> {
        self.slow_start_tenths(pool, real_server)
    }

    pub fn shares(&self) -> impl Iterator<Item = SlowStartStep> {
        self.slow_starts()
    }
}

#[doc(hidden)]
impl Events {
    pub const fn known(&self) -> &ReportedState {
        self.reported_state()
    }
}

#[doc(hidden)]
impl History {
    pub fn of(earlier: Vec<EarlierRevision>, current: Revision) -> Result<Self, Inconsistent> {
        Self::from_deltas(earlier, current)
    }

    pub fn whole(revisions: Vec<Revision>) -> Result<Self, Inconsistent> {
        Self::from_revisions(revisions)
    }
}

#[doc(hidden)]
impl IdempotencyCache {
    pub fn of(&self, author: &str, request: &str) -> Option<Outcome> {
        self.get(author, request)
    }
}

#[doc(hidden)]
impl Journal {
    pub fn net(&self, replicated: &State, view: &State) -> Vec<Command> {
        self.net_effect_commands(replicated, view)
    }
}

#[doc(hidden)]
impl Routes {
    pub fn of(&self, group: &str, director: &str) -> Option<RecordedRoute> {
        self.get(group, director)
    }
}

#[doc(hidden)]
impl AddressConflicts {
    pub fn claimed(&mut self, address: IpAddr, group_addresses: &[IpAddr]) -> bool {
        self.record_claim(address, group_addresses)
    }

    pub fn probed(&mut self) -> bool {
        self.record_probe_round()
    }
}

#[doc(hidden)]
impl Coexist {
    pub fn succeed(&mut self, old: &Self) {
        self.inherit_from(old);
    }

    pub fn vouched(&mut self, now: Mono) {
        self.record_member_ownership(now);
    }

    pub fn doubt(&mut self) {
        self.require_probes();
    }

    pub fn stands_back(&self) -> bool {
        self.should_hand_back()
    }

    pub fn goes_on(&mut self) {
        self.mark_already_active();
    }

    pub fn unimpressed(&self) -> Option<IpAddr> {
        self.unyielding_master()
    }
}

#[doc(hidden)]
impl Foreign {
    pub fn of(advert: &Advert, source: IpAddr) -> Self {
        Self::from_advert(advert, source)
    }
}

#[doc(hidden)]
impl Policy {
    pub const fn of(policy: NoQuorum, directors: usize) -> Self {
        Self::resolve(policy, directors)
    }
}

#[doc(hidden)]
impl Fallback {
    pub fn terms(&self) -> &FallbackConfig {
        self.config()
    }

    pub fn change(&mut self, now: Mono, config: FallbackConfig) -> Option<Effect> {
        self.reconfigure(now, config)
    }

    pub fn is_orphan(&self, now: Mono) -> bool {
        self.is_quorum_lost(now)
    }

    pub fn listened(&mut self, now: Mono) {
        self.record_poll(now);
    }

    pub fn last_sign(&self) -> Mono {
        self.holder_seen_at()
    }
}

#[doc(hidden)]
impl Advert {
    pub fn of(vip: &Vip) -> Self {
        Self::from_vip(vip)
    }
}
