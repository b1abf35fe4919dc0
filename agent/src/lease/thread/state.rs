//! The state of the lease thread.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lvsmesh_core::lease::HeartbeatLoss;
use lvsmesh_core::lease::{LeaseConfig, Timing};
use lvsmesh_core::model::{NodeId, SetName};
use lvsmesh_core::time::{Mono, nanos};
use lvsmesh_core::vip_engine::hand_back_requests::HandBacks;
use lvsmesh_core::vip_engine::{Engine, GroupEffect, GroupId, LocalAddresses, PreviousRun};
use lvsmesh_kernel::bind_with_priority;
use tokio::sync::watch;

use super::datagrams::SparePaths;
use super::interface_poller::InterfacePoller;
use super::named_sets::NamedSets;
use super::receive::Dispatch;
use super::socket_opener::SocketOpener;
use crate::crash_guard::{Credentials, Guard, SharedMemory};
use crate::lease::address_renewal::AddressManager;
use crate::lease::advert_socket::{AdvertKey, AdvertSocket};
use crate::lease::clock::Clock;
use crate::lease::commands::LeaseReceiver;
use crate::lease::config::{LeaseStartError, LeaseThreadConfig};
use crate::lease::counters::Counters;
use crate::lease::egress_filter::FilterManager;
use crate::lease::failover_timing::{Takeover, TakeoverRecorder};
use crate::lease::persisted_lease_promise::{PromiseRecord, PromiseState, RECORD_FILE};
use crate::lease::segment::{Segment, SegmentKey};
use crate::lease::status::{LeaseStatus, Tenure};
use crate::lease::vip_group::{GroupContext, PendingRemovals, VipGroup};
use crate::lease::work_budget::WorkBudget;
use crate::raft::Directive;
use crate::transport::lease_hmac::{Authenticator, LeaseKey};

/// Maximum time between checks for suspends, interface changes and foreign masters that have stopped advertising.
pub(super) const PERIODIC_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How often the egress filter is reattached, because an operator may remove it without causing a netlink event.
pub(super) const FILTER_REATTACH_INTERVAL: Duration = Duration::from_secs(30);

pub(crate) type DirectiveSink = Box<dyn Fn(Directive) + Send>;

pub(super) struct LeaseThread {
    pub(super) clock: Clock,
    pub(super) engine: Engine,
    pub(super) timing: Timing,
    pub(super) promise_record: PromiseRecord,
    pub(super) command_receiver: LeaseReceiver,
    pub(super) transport: LeaseTransport,
    pub(super) groups: BTreeMap<GroupId, VipGroup>,
    pub(super) segments: BTreeMap<SegmentKey, Segment>,
    pub(super) advert_sockets: BTreeMap<AdvertKey, AdvertSocket>,
    pub(super) dispatch: Dispatch,
    /// The arbiters that have been probed for the current step's effects.
    pub(super) probed_arbiters: BTreeSet<(SegmentKey, IpAddr)>,
    /// The current step's effects that go back to the engine.
    pub(super) withheld: Vec<(GroupId, GroupEffect)>,
    pub(super) budget: WorkBudget,
    pub(super) is_interface_poll_due: bool,
    pub(super) socket_opener: SocketOpener,
    pub(super) interface_poller: InterfacePoller,
    pub(super) kernel: KernelHandles,
    pub(super) fleet: FleetFacts,
    pub(super) named_sets: NamedSets,
    pub(super) previous_run: PreviousRun,
    pub(super) outputs: Outputs,
    pub(super) timers: LoopTimers,
}

/// The socket, keys and peer addresses for lease datagrams.
pub(super) struct LeaseTransport {
    pub(super) authenticator: Authenticator,
    /// This node's ID, for the credentials that the guard needs to send RELINQUISH.
    node_id: NodeId,
    fleet_name: String,
    wants_realtime_priority: bool,
    pub(super) socket: UdpSocket,
    pub(super) spare_paths: SparePaths,
    pub(super) member_lease_addresses: BTreeMap<NodeId, SocketAddr>,
    /// The incarnation in each voter's last lease message, and its time of arrival.
    pub(super) last_heard: BTreeMap<NodeId, (u64, Mono)>,
    pub(super) heartbeat_loss: HeartbeatLoss,
}

/// Handles for changing kernel state, shared by all groups, and the guard that cleans up after a crash.
pub(super) struct KernelHandles {
    pub(super) address_manager: AddressManager,
    pub(super) egress_filter: FilterManager,
    pub(super) removals: PendingRemovals,
    pub(super) guard: Option<Guard>,
}

/// What the rest of the agent has told the lease thread about the fleet.
#[derive(Default)]
pub(super) struct FleetFacts {
    pub(super) voters: BTreeSet<NodeId>,
    /// The IP addresses of each other director.
    pub(super) director_addresses: Vec<BTreeSet<IpAddr>>,
    /// The VIPs that other programs on this machine have, as last passed to the engine.
    pub(super) local_conflicts: LocalAddresses,
    /// The addresses of the groups on trial. Nothing is sent from them, even if they are on an interface.
    pub(super) trial_vips: BTreeSet<IpAddr>,
    /// The requests that have arrived with groups that are not installed yet.
    pub(super) hand_backs: HandBacks,
}

/// The channels, counters and shared memory through which the lease thread reports.
pub(super) struct Outputs {
    pub(super) directive_sink: DirectiveSink,
    pub(super) tenure_tx: watch::Sender<Tenure>,
    pub(super) status_tx: watch::Sender<LeaseStatus>,
    pub(super) is_status_outdated: bool,
    pub(super) counters: Arc<Counters>,
    /// When the lease expired, while the holder tries to renew it.
    pub(super) lapsed_since: Option<Mono>,
    pub(super) takeover_recorders: BTreeMap<SetName, TakeoverRecorder>,
    pub(super) takeover_tx: watch::Sender<Option<Takeover>>,
    /// Memory shared with the guard: the thread's iteration count, and the tenure to relinquish after a crash.
    pub(super) guard_memory: Option<SharedMemory>,
}

/// Deadlines and shutdown state of the event loop.
pub(super) struct LoopTimers {
    /// When to check for suspends, interface changes and foreign masters next.
    pub(super) next_periodic_check_at: Mono,
    pub(super) next_filter_reattach_at: Mono,
    /// The expiry of the lease for which the egress filter's deadlines were last set, during its first half.
    pub(super) filter_extended_for: Option<Mono>,
    pub(super) stopping_since: Option<Mono>,
    /// Whether the last wait had an overdue deadline and no ready socket, which suggests a busy loop.
    pub(super) may_be_spinning: bool,
    /// Whether the last wait ignored the lease socket.
    pub(super) are_datagrams_deferred: bool,
    /// What the Raft thread was last told with [`Directive::Steady`].
    pub(super) is_steady: bool,
    pub(super) should_exit: bool,
}

impl LeaseThread {
    pub(super) fn new(
        config: LeaseThreadConfig,
        command_receiver: LeaseReceiver,
        directive_sink: DirectiveSink,
        tenure_tx: watch::Sender<Tenure>,
        status_tx: watch::Sender<LeaseStatus>,
    ) -> Result<Self, LeaseStartError> {
        let system_error = |what| move |source: io::Error| LeaseStartError::System { what, source };
        let bind_error = |source| LeaseStartError::Bind { address: config.listen, source };
        let socket = bind_with_priority(config.listen).map_err(bind_error)?;
        socket.set_nonblocking(true).map_err(bind_error)?;
        let (promise_record, previous_run) =
            PromiseRecord::open(&config.run_dir).map_err(|source| LeaseStartError::Promise {
                path: config.run_dir.join(RECORD_FILE),
                source,
            })?;
        let clock = Clock::new().map_err(system_error("clock"))?;
        let address_manager = AddressManager::open().map_err(system_error("netlink socket"))?;
        let restart_wait_until = match previous_run {
            Some(state) => state.bound_until,
            None if config.voted_before => clock.now().after(config.timing.promise_max),
            None => Mono(0),
        };
        if restart_wait_until > clock.now() {
            let silence = restart_wait_until.remaining(clock.now());
            tracing::info!(
                ?silence,
                "a VIP lease granted before the restart may still be valid; not voting in Raft elections until it expires"
            );
        }
        // The incarnation only shows a restart. The lease does not depend on it.
        let incarnation = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, nanos);
        let lease_config = LeaseConfig::new(config.own, config.timing, config.term);
        let authenticator =
            Authenticator::new(&config.fleet, config.own, incarnation, &config.keys);
        let thread = Self {
            engine: Engine::new(lease_config, restart_wait_until),
            timing: config.timing,
            promise_record,
            command_receiver,
            transport: LeaseTransport {
                authenticator,
                node_id: config.own,
                fleet_name: config.fleet,
                wants_realtime_priority: config.realtime,
                socket,
                spare_paths: SparePaths::open(config.listen.ip())
                    .map_err(system_error("socket for spare paths"))?,
                member_lease_addresses: BTreeMap::new(),
                last_heard: BTreeMap::new(),
                heartbeat_loss: HeartbeatLoss::default(),
            },
            groups: BTreeMap::new(),
            segments: BTreeMap::new(),
            advert_sockets: BTreeMap::new(),
            dispatch: Dispatch::default(),
            probed_arbiters: BTreeSet::new(),
            withheld: Vec::new(),
            budget: WorkBudget::new(config.timing.span.lease),
            is_interface_poll_due: false,
            socket_opener: SocketOpener::new(config.inputs.clone()),
            interface_poller: InterfacePoller::start(config.inputs.clone())
                .map_err(system_error("thread"))?,
            fleet: FleetFacts::default(),
            named_sets: NamedSets::default(),
            previous_run: PreviousRun::new(
                clock.now(),
                previous_run.is_some_and(|state| state.may_hold_vips),
            ),
            outputs: Outputs {
                directive_sink,
                tenure_tx,
                status_tx,
                is_status_outdated: false,
                counters: Arc::new(Counters::default()),
                lapsed_since: None,
                takeover_recorders: BTreeMap::new(),
                takeover_tx: watch::Sender::new(None),
                guard_memory: config.guard.as_ref().map(Guard::page),
            },
            kernel: KernelHandles {
                address_manager,
                egress_filter: FilterManager::load(config.gate, &config.inputs),
                removals: PendingRemovals::default(),
                guard: config.guard,
            },
            timers: LoopTimers {
                next_periodic_check_at: clock.now(),
                next_filter_reattach_at: clock.now().after(FILTER_REATTACH_INTERVAL),
                filter_extended_for: None,
                stopping_since: None,
                may_be_spinning: false,
                are_datagrams_deferred: false,
                is_steady: false,
                should_exit: false,
            },
            clock,
        };
        thread.send_credentials_to_guard(&config.keys);
        Ok(thread)
    }

    /// Replaces the HMAC keys. The first one signs, and only datagrams signed with one of them are accepted.
    pub(super) fn set_keys(&mut self, keys: &[LeaseKey]) {
        self.transport.authenticator.set_keys(keys);
        self.send_credentials_to_guard(keys);
    }

    /// Gives the guard the identity and signing key that it needs to send RELINQUISH for this node.
    fn send_credentials_to_guard(&self, keys: &[LeaseKey]) {
        let (Some(guard), Some(key)) = (&self.kernel.guard, keys.first()) else { return };
        let LeaseTransport { node_id, fleet_name, wants_realtime_priority, .. } = &self.transport;
        let (own, realtime) = (*node_id, *wants_realtime_priority);
        guard.set_credentials(Credentials {
            own,
            fleet: fleet_name.clone(),
            key: key.clone(),
            realtime,
        });
    }

    fn groups_and_context(&mut self) -> (&mut BTreeMap<GroupId, VipGroup>, GroupContext<'_>) {
        let context = GroupContext {
            engine: &self.engine,
            clock: &self.clock,
            segments: &self.segments,
            advert_sockets: &self.advert_sockets,
            address_manager: &mut self.kernel.address_manager,
            egress_filter: &mut self.kernel.egress_filter,
            removals: &mut self.kernel.removals,
            budget: &mut self.budget,
            withheld: &mut self.withheld,
            counters: &self.outputs.counters,
            guard: self.kernel.guard.as_ref(),
            status_tx: &self.outputs.status_tx,
            directors: &self.fleet.director_addresses,
            probed_arbiters: &mut self.probed_arbiters,
            is_interface_poll_due: &mut self.is_interface_poll_due,
        };
        (&mut self.groups, context)
    }

    pub(super) fn context(&mut self) -> GroupContext<'_> {
        self.groups_and_context().1
    }

    pub(super) fn for_each_group(
        &mut self,
        mut action: impl FnMut(&mut VipGroup, &mut GroupContext<'_>),
    ) {
        let (groups, mut context) = self.groups_and_context();
        groups.values_mut().for_each(|group| action(group, &mut context));
    }

    pub(super) fn with_group(
        &mut self,
        id: GroupId,
        action: impl FnOnce(&mut VipGroup, &mut GroupContext<'_>),
    ) {
        let (groups, mut context) = self.groups_and_context();
        if let Some(group) = groups.get_mut(&id) {
            action(group, &mut context);
        }
    }

    /// Saves the time before which this node must not vote after a restart: the end of its promise or lease, or
    /// `at_least` if later. Call it before sending an ACK (ADR 0002 rule 7). Returns whether the write succeeded.
    pub(super) fn persist_promise_record(&mut self, at_least: Mono, holding: bool) -> bool {
        let bound_until = self.engine.lease().bound_until().max(at_least);
        let may_hold_vips = holding
            || !self.kernel.removals.is_empty()
            || self.previous_run.counts_as_holding(self.clock.now());
        match self.promise_record.store(PromiseState { bound_until, may_hold_vips }) {
            Ok(()) => true,
            Err(error) => {
                tracing::error!(%error, "cannot write the file that records granted VIP leases; this node cannot grant leases or vote in Raft elections");
                false
            }
        }
    }
}
