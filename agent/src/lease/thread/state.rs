//! What the lease thread keeps.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lvsmesh_core::lease::{Effects, Lease, LeaseConfig, Standing, Timing};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::time::{Mono, nanos};
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;
use tokio::sync::watch;

use super::interface_poller::InterfacePoller;
use super::socket_opener::Opening;
use crate::crash_guard::{Credentials, Guard, SharedMemory};
use crate::lease::address_renewal::Addresses;
use crate::lease::clock::Clock;
use crate::lease::commands::LeaseReceiver;
use crate::lease::config::{LeaseStartError, LeaseThreadConfig};
use crate::lease::counters::Counters;
use crate::lease::egress_filter::Gates;
use crate::lease::failover_timing::{Stopwatch, Takeover};
use crate::lease::persisted_lease_promise::{Bound, FILE, PromiseRecord};
use crate::lease::status::{LeaseStatus, Tenure};
use crate::lease::vip_group::{Group, NodeTerms, Resources};
use crate::raft::Directive;
use crate::transport::lease_hmac::{Authenticator, LeaseKey};

/// At least this often the thread looks at suspends, interfaces and foreign masters that have fallen silent.
pub(super) const LOOK: Duration = Duration::from_secs(1);

/// How often the gate is attached again: an operator may have removed it, and no netlink event says so.
pub(super) const RENEW: Duration = Duration::from_secs(30);

/// Where directives to Raft go.
pub(crate) type DirectiveSink = Box<dyn Fn(Directive) + Send>;

/// Everything that the thread keeps.
pub(super) struct Thread {
    pub(super) clock: Clock,
    pub(super) lease: Lease,
    pub(super) timing: Timing,
    pub(super) effects: Effects,
    /// Until when this node is bound by promises.
    pub(super) record: PromiseRecord,
    pub(super) receiver: LeaseReceiver,
    pub(super) wire: Wire,
    pub(super) groups: Vec<Group>,
    pub(super) opening: Opening,
    pub(super) poller: InterfacePoller,
    pub(super) kernel: Kernel,
    pub(super) fleet: Fleet,
    pub(super) hold: Hold,
    pub(super) shown: Outputs,
    pub(super) pace: LoopTimers,
}

/// Lease datagrams.
pub(super) struct Wire {
    pub(super) seal: Authenticator,
    /// This node, and what else the guard has to know to speak for it.
    own: NodeId,
    fleet: String,
    realtime: bool,
    pub(super) socket: UdpSocket,
    /// Where the lease sockets of the members listen.
    pub(super) peers: BTreeMap<NodeId, SocketAddr>,
}

/// What the groups share to change the kernel, and who cleans up after this process.
pub(super) struct Kernel {
    pub(super) routes: Addresses,
    pub(super) gates: Gates,
    pub(super) guard: Option<Guard>,
    /// When the last announcement went out on an interface.
    pub(super) announced: BTreeMap<u32, Mono>,
}

/// What the rest of the agent has said about the fleet and this node's place in it.
pub(super) struct Fleet {
    pub(super) voters: BTreeSet<NodeId>,
    /// All addresses of the members.
    pub(super) members: BTreeSet<IpAddr>,
    /// The addresses of each other director.
    pub(super) directors: Vec<BTreeSet<IpAddr>>,
    /// What this node may do without a quorum.
    pub(super) terms: NodeTerms,
    /// As the rest of the agent says it.
    pub(super) standing: Standing,
    /// As the lease machine was told: a node that holds without a lease is to get the next one.
    pub(super) told: Standing,
}

/// What this node holds.
pub(super) struct Hold {
    /// VIPs are claimed, and not released.
    pub(super) holding: bool,
    /// They are claimed under a lease.
    pub(super) leased: bool,
    /// When the lease ended, while another is asked for.
    pub(super) lapsed: Option<Mono>,
    /// The tenure that is held and not published yet.
    pub(super) unsaid: Option<u64>,
    /// While a group is held without a lease, or probes in order to be.
    pub(super) unleased: Option<UnleasedTenure>,
    /// An earlier run may have left VIPs.
    pub(super) leftovers: bool,
    /// How long before the lease's end the release begins, as the lease machine was told.
    pub(super) release_margin: Duration,
}

/// The tenure that all groups without a lease share.
#[derive(Clone, Copy)]
pub(super) struct UnleasedTenure {
    /// No lease of this node has this number.
    pub(super) epoch: u64,
    /// The reconciler reports this only while the tenure is prepared, but a group may begin to probe at any time.
    pub(super) table_ready: bool,
}

/// The status and counters that this thread publishes.
pub(super) struct Outputs {
    /// Directives to Raft.
    pub(super) tell: DirectiveSink,
    pub(super) tenure: watch::Sender<Tenure>,
    pub(super) outlook: watch::Sender<LeaseStatus>,
    pub(super) counters: Arc<Counters>,
    pub(super) stopwatch: Stopwatch,
    pub(super) takeover: watch::Sender<Option<Takeover>>,
    /// Where the guard sees that this thread is alive, and what there is to relinquish if it is not.
    pub(super) page: Option<SharedMemory>,
}

/// Deadlines of the thread's loop.
pub(super) struct LoopTimers {
    /// When to look at suspends, interfaces and foreign masters again.
    pub(super) look_at: Mono,
    /// When to check again whether the gate is still where it was put.
    pub(super) renew_at: Mono,
    /// Since when the thread is to end.
    pub(super) stopping: Option<Mono>,
    /// The last round came too early for anything to do.
    pub(super) restless: bool,
    pub(super) done: bool,
}

impl Thread {
    pub(super) fn new(
        config: LeaseThreadConfig,
        receiver: LeaseReceiver,
        tell: DirectiveSink,
        tenure: watch::Sender<Tenure>,
        outlook: watch::Sender<LeaseStatus>,
    ) -> Result<Self, LeaseStartError> {
        let system = |what| move |source: io::Error| LeaseStartError::System { what, source };
        let bind = |source| LeaseStartError::Bind { address: config.listen, source };
        let socket = UdpSocket::bind(config.listen).map_err(bind)?;
        socket.set_nonblocking(true).map_err(bind)?;
        let (record, left) = PromiseRecord::open(&config.run_dir).map_err(|source| {
            LeaseStartError::Promise { path: config.run_dir.join(FILE), source }
        })?;
        let clock = Clock::new().map_err(system("clock"))?;
        let routes = Addresses::open().map_err(system("netlink socket"))?;
        let silent_until = match left {
            Some(bound) => bound.until,
            None if config.voted_before => clock.now().after(config.timing.promise_max),
            None => Mono(0),
        };
        if silent_until > clock.now() {
            let silence = silent_until.remaining(clock.now());
            tracing::info!(
                ?silence,
                "a VIP lease granted before the restart may still be valid; not voting in Raft elections until it expires"
            );
        }
        // Only for people who read packets.
        let incarnation = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, nanos);
        let lease_config = LeaseConfig::new(config.own, config.timing, config.term);
        let thread = Self {
            lease: Lease::new(lease_config, silent_until),
            timing: config.timing,
            effects: Effects::new(),
            record,
            receiver,
            wire: Wire {
                seal: Authenticator::new(&config.fleet, config.own, incarnation, &config.keys),
                own: config.own,
                fleet: config.fleet,
                realtime: config.realtime,
                socket,
                peers: BTreeMap::new(),
            },
            groups: vec![],
            opening: Opening::new(config.inputs.clone()),
            poller: InterfacePoller::start(config.inputs.clone()).map_err(system("thread"))?,
            fleet: Fleet {
                voters: BTreeSet::new(),
                members: BTreeSet::new(),
                directors: vec![],
                terms: NodeTerms::unknown(config.timing.longest().promise),
                standing: Standing::default(),
                told: Standing::default(),
            },
            hold: Hold {
                holding: false,
                leased: false,
                lapsed: None,
                unsaid: None,
                unleased: None,
                leftovers: left.is_some_and(|bound| bound.holding),
                release_margin: config.timing.release_margin,
            },
            shown: Outputs {
                tell,
                tenure,
                outlook,
                counters: Arc::new(Counters::default()),
                stopwatch: Stopwatch::default(),
                takeover: watch::Sender::new(None),
                page: config.guard.as_ref().map(Guard::page),
            },
            kernel: Kernel {
                routes,
                gates: Gates::load(config.gate, &config.inputs),
                guard: config.guard,
                announced: BTreeMap::new(),
            },
            pace: LoopTimers {
                look_at: clock.now(),
                renew_at: clock.now().after(RENEW),
                stopping: None,
                restless: false,
                done: false,
            },
            clock,
        };
        thread.empower_guard(&config.keys);
        Ok(thread)
    }

    /// Seals with the first of these keys, and hears what was sealed with any of them, and nothing else.
    pub(super) fn take_keys(&mut self, keys: &[LeaseKey]) {
        self.wire.seal.go_by(keys);
        self.empower_guard(keys);
    }

    /// The guard frees the voters in this node's name, as this node would seal it.
    fn empower_guard(&self, keys: &[LeaseKey]) {
        let (Some(guard), Some(key)) = (&self.kernel.guard, keys.first()) else { return };
        let Wire { own, fleet, realtime, .. } = &self.wire;
        let (own, realtime) = (*own, *realtime);
        guard.empower(Credentials { own, fleet: fleet.clone(), key: key.clone(), realtime });
    }

    /// Does something with each group.
    pub(super) fn with_groups(&mut self, mut act: impl FnMut(&mut Group, &mut Resources<'_>)) {
        let mut tools = Resources {
            lease: &self.lease,
            clock: &self.clock,
            routes: &mut self.kernel.routes,
            gates: &mut self.kernel.gates,
            counters: &self.shown.counters,
            guard: self.kernel.guard.as_ref(),
            outlook: &self.shown.outlook,
            announced: &mut self.kernel.announced,
        };
        for group in &mut self.groups {
            act(group, &mut tools);
        }
    }

    pub(super) fn with_group(
        &mut self,
        index: usize,
        mut act: impl FnMut(&mut Group, &mut Resources<'_>),
    ) {
        let mut at = 0;
        self.with_groups(|group, tools| {
            if at == index {
                act(group, tools);
            }
            at += 1;
        });
    }

    pub(super) fn publish(&mut self) {
        let now = self.clock.now();
        let mut seen = LeaseStatus::default();
        for group in &self.groups {
            group.describe(now, &self.kernel.gates, &mut seen);
        }
        self.shown.outlook.send_if_modified(|outlook| {
            let changed = *outlook != seen;
            *outlook = seen;
            changed
        });
    }

    pub(super) fn set_holding(&mut self, holding: bool) {
        self.hold.holding = holding;
        if let Some(page) = self.shown.page {
            page.set_holding(holding);
        }
        if let (true, Some(guard)) = (holding, &self.kernel.guard) {
            guard.watch();
        }
    }

    /// Writes down until when this node is bound by its promises, before it makes them.
    pub(super) fn keep_bound(&mut self, at_least: Mono, holding: bool) -> bool {
        let bound = self.lease.bound_until().max(at_least);
        match self.record.keep(Bound { until: bound, holding: holding || self.hold.leftovers }) {
            Ok(()) => true,
            Err(error) => {
                tracing::error!(%error, "cannot write the file that records granted VIP leases; this node cannot grant leases or vote in Raft elections");
                false
            }
        }
    }

    /// Whether a promise to that node runs.
    pub(super) fn promised_to(&self, node: NodeId) -> bool {
        let now = self.clock.now();
        self.lease.promise().is_some_and(|promise| promise.to == node && promise.until > now)
    }

    /// Whether no other director can hold without a lease: each has promised. See also [`Group::acquired`].
    pub(super) fn is_alone(&self) -> bool {
        let now = self.clock.now();
        let directors: &BTreeSet<NodeId> = &self.fleet.terms.directors;
        self.fleet.terms.policy == Policy::Strict
            || directors.iter().all(|director| self.lease.has_promised(*director, now))
    }
}
