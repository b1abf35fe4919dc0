//! Computes each service's health verdict, which all views, alerts and automatic decisions use.
//!
//! The inputs are a [`ServiceView`] and runtime [`Facts`] that the replicated state lacks. The output is a [`Verdict`]
//! with its reasons.

mod observed;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

pub use observed::{OwnClaims, silent_groups};

use crate::command::{Announcement, Export, Route};
use crate::failover::FleetView;
use crate::failover::director_ranking::{Fitness, GroupFitness};
use crate::kernel_diff::ServiceKey;
use crate::kernel_target::{RealServerView, ServiceView};
use crate::model::{Document, NodeId, SetName, Vip, keyword_enum};
use crate::node_fault::NodeFault;
use crate::routed_vips::directors;
use crate::state::State;
use crate::verdict::data_path::Fault;

keyword_enum!(
    /// The health level of a service, ordered from best to worst. The names appear in output, and are stable.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Level {
        /// The service's own pool serves clients.
        Serving = "serving",
        /// The pool serves clients, but with reduced capacity or a suspected problem.
        Degraded = "degraded",
        /// Clients may or may not be served.
        Unknown = "unknown",
        /// The service's own pool does not serve clients. A sorry pool may.
        Down = "down",
    }
);

/// A reason why a service is not fully healthy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// No director holds the VIPs.
    NoHolder,
    /// No reachable director holds the VIPs, but an unreachable one may.
    HolderUnknown,
    /// The holder cannot claim the service's VIP group. Holds the cause.
    Unclaimed(String),
    /// The holder yields the VIP to another VRRP router, or has not claimed it yet.
    Silent,
    /// The holder reaches neither the gateway nor an arbiter on the VIP's network.
    Disconnected,
    /// The holder has no lease.
    Unleased,
    /// No director announces the routed VIP group.
    NotAnnounced,
    /// No director is known to announce the routed VIP group, but one with an unreachable agent or routing daemon may.
    AnnouncementUnknown,
    /// Some directors of the routed VIP group are not ready.
    DirectorsNotReady {
        ready: usize,
        /// Number of directors that are not drained.
        total: usize,
    },
    /// The kernel rejects the service on the holder, or on every director of a routed group.
    NotInKernel,
    /// No real server gets new connections.
    NoRealServer,
    /// A sorry pool serves instead of the service's own pool.
    Sorry {
        /// The name of the sorry pool.
        pool: String,
        /// The reason why the service's own pool is not used.
        because: String,
    },
    /// All real servers that get traffic fail their health checks, and only `min_healthy` keeps them in service.
    AllFailing,
    /// The weight of the pool's healthy real servers is below its `quorum`.
    BelowQuorum(String),
    RealServersDown {
        down: usize,
        total: usize,
    },
    /// Health checks cannot run.
    Unchecked {
        /// Whether this affects all real servers that get traffic.
        all: bool,
        /// The reason why a check cannot run.
        why: String,
    },
    /// An unweighted tracked item fails on the holder. Holds the failure reason.
    TrackedItemFails(String),
    /// The holder does not serve one of the group's addresses. Holds the cause.
    AddressUnserved(String),
    /// No standby receives the holder's adverts, and there is no gateway to confirm the holder's connectivity.
    AdvertsMissed,
    /// Client connections or data path probes do not complete.
    Path(Fault),
    /// No director announces the addresses of this family: `IPv4` or `IPv6`.
    FamilyNotAnnounced(&'static str),
    /// Several directors have claimed the VIP group, which is in a named failover set.
    SeveralHolders,
    /// No director holds the group's named failover set, because another VRRP router is master.
    ForeignMaster,
    /// Real servers are suspect.
    RealServersSuspect {
        suspect: usize,
        /// Whether every real server that gets new connections is one of them.
        all: bool,
    },
    /// Nobody answers for a VIP group on trial.
    TrialUnserved,
    /// It is unknown who serves a VIP group on trial. Holds the cause.
    TrialUnobserved(String),
    /// A service on trial would not work after a takeover. Holds the cause.
    TakeoverWouldFail(String),
    /// Every real server that has a weight is at its connection limit. Open connections are served.
    RealServersFull,
}

impl Reason {
    /// Returns the stable identifier used in output, such as `no-holder`.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::NoHolder => "no-holder",
            Self::HolderUnknown => "holder-unknown",
            Self::Unclaimed(_) => "vip-unclaimed",
            Self::Silent | Self::ForeignMaster => "vip-silent",
            Self::Disconnected => "disconnected",
            Self::Unleased => "no-lease",
            Self::NotAnnounced => "not-announced",
            Self::AnnouncementUnknown => "announcement-unknown",
            Self::DirectorsNotReady { .. } => "directors-not-ready",
            Self::NotInKernel => "not-in-kernel",
            Self::NoRealServer => "no-real-server",
            Self::Sorry { .. } => "sorry-pool",
            Self::AllFailing => "all-failing",
            Self::BelowQuorum(_) => "below-quorum",
            Self::RealServersDown { .. } => "real-servers-down",
            Self::Unchecked { .. } => "check-cannot-run",
            Self::TrackedItemFails(_) => "tracked-item-fails",
            Self::AddressUnserved(_) => "address-unserved",
            Self::AdvertsMissed => "adverts-missed",
            Self::Path(Fault { clients_fail: true, .. }) => "clients-fail",
            Self::Path(_) => "path-suspect",
            Self::FamilyNotAnnounced(_) => "family-not-announced",
            Self::SeveralHolders => "several-holders",
            Self::RealServersSuspect { .. } => "real-servers-suspect",
            Self::TrialUnserved => "trial-unserved",
            Self::TrialUnobserved(_) => "trial-unobserved",
            Self::TakeoverWouldFail(_) => "takeover-would-fail",
            Self::RealServersFull => "real-servers-full",
        }
    }

    /// Returns the health level that this reason implies.
    #[must_use]
    pub const fn level(&self) -> Level {
        match self {
            Self::NoHolder
            | Self::Unclaimed(_)
            | Self::NotAnnounced
            | Self::NotInKernel
            | Self::NoRealServer
            | Self::TrialUnserved
            | Self::Sorry { .. } => Level::Down,
            Self::HolderUnknown
            | Self::Silent
            | Self::Disconnected
            | Self::AnnouncementUnknown
            | Self::AllFailing
            | Self::TrackedItemFails(_)
            | Self::AddressUnserved(_)
            | Self::AdvertsMissed
            | Self::Path(Fault { clients_fail: true, .. })
            | Self::FamilyNotAnnounced(_)
            | Self::SeveralHolders
            | Self::ForeignMaster
            | Self::TrialUnobserved(_)
            | Self::RealServersSuspect { all: true, .. }
            | Self::Unchecked { all: true, .. } => Level::Unknown,
            Self::Unleased
            | Self::DirectorsNotReady { .. }
            | Self::BelowQuorum(_)
            | Self::RealServersDown { .. }
            | Self::Path(_)
            | Self::TakeoverWouldFail(_)
            | Self::RealServersFull
            | Self::RealServersSuspect { all: false, .. }
            | Self::Unchecked { all: false, .. } => Level::Degraded,
        }
    }

    /// Whether the reason concerns the VIP group, and therefore all of its services.
    #[must_use]
    pub const fn is_about_vip(&self) -> bool {
        matches!(
            self,
            Self::NoHolder
                | Self::HolderUnknown
                | Self::Unclaimed(_)
                | Self::Silent
                | Self::Disconnected
                | Self::TrackedItemFails(_)
                | Self::AddressUnserved(_)
                | Self::AdvertsMissed
                | Self::Unleased
                | Self::SeveralHolders
                | Self::ForeignMaster
                | Self::FamilyNotAnnounced(_)
                | Self::NotAnnounced
                | Self::AnnouncementUnknown
                | Self::DirectorsNotReady { .. }
                | Self::TrialUnserved
                | Self::TrialUnobserved(_)
        )
    }

    /// Formats the reason as a sentence about `service`.
    #[must_use]
    pub fn describe_for_service(&self, service: &str) -> String {
        if *self == Self::NoRealServer {
            format!("service {service} has no real server that gets traffic")
        } else if let Self::Sorry { pool, because } = self {
            format!("service {service} is on its sorry pool {pool}: {because}")
        } else if let Self::BelowQuorum(shortage) = self {
            format!("service {service} is below its quorum: {shortage}")
        } else if self.level() == Level::Unknown {
            format!("service {service} may be down: {self}")
        } else {
            format!("service {service} is {}: {self}", self.level().name())
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoHolder => f.write_str("no director holds the VIP"),
            Self::HolderUnknown => f.write_str("no reachable director holds the VIP"),
            Self::SeveralHolders => f.write_str("more than one director holds the VIP"),
            Self::ForeignMaster => f.write_str("another VRRP router has the VIP"),
            Self::Unclaimed(cause) => write!(f, "the holder cannot claim the VIP: {cause}"),
            Self::Silent => f.write_str("the holder is not answering ARP or NDP for the VIP"),
            Self::Disconnected => {
                f.write_str("the holder reaches neither the gateway nor an arbiter")
            }
            Self::Unleased => f.write_str("the VIP is held without a lease from the Raft majority"),
            Self::NotAnnounced => f.write_str("no director announces the VIP to a router"),
            Self::AnnouncementUnknown => {
                f.write_str("no director is known to announce the VIP to a router")
            }
            Self::DirectorsNotReady { ready: 0, .. } => {
                f.write_str("no director is ready, so spare directors carry the traffic")
            }
            Self::DirectorsNotReady { ready, total } => {
                write!(f, "{ready} of {total} directors are ready")
            }
            Self::TrackedItemFails(cause) => write!(f, "on the holder, {cause}"),
            Self::AddressUnserved(cause) => {
                write!(f, "the holder does not serve every address: {cause}")
            }
            Self::AdvertsMissed => f.write_str("no standby receives the holder's VRRP adverts"),
            Self::Path(fault) => f.write_str(&fault.message),
            Self::FamilyNotAnnounced(family) => {
                write!(f, "no director announces the {family} addresses to a router")
            }
            Self::NotInKernel => f.write_str("the director's kernel refuses the service"),
            Self::NoRealServer => f.write_str("no real server gets traffic"),
            Self::Sorry { pool, because } => write!(f, "on sorry pool {pool}: {because}"),
            Self::AllFailing => f.write_str("every real server fails its health check"),
            Self::RealServersFull => f.write_str(
                "new connections are refused, because every real server is at its connection limit \
                (`upper_threshold`, or its weight under `ovf`)",
            ),
            Self::BelowQuorum(shortage) => f.write_str(shortage),
            Self::RealServersDown { down: 1, total } => {
                write!(f, "1 of {total} real servers is down")
            }
            Self::RealServersDown { down, total } => {
                write!(f, "{down} of {total} real servers are down")
            }
            Self::RealServersSuspect { all: true, .. } => {
                f.write_str("every real server that gets traffic is suspect")
            }
            Self::RealServersSuspect { suspect: 1, .. } => f.write_str("1 real server is suspect"),
            Self::RealServersSuspect { suspect, .. } => {
                write!(f, "{suspect} real servers are suspect")
            }
            Self::TrialUnserved => f.write_str(
                "nobody answers for the VIP, and the fleet does not claim a group on trial",
            ),
            Self::TrialUnobserved(cause) => write!(f, "it is unknown who serves the VIP: {cause}"),
            Self::TakeoverWouldFail(cause) => write!(f, "after a takeover, {cause}"),
            Self::Unchecked { why: cause, .. } => write!(f, "a health check cannot run: {cause}"),
        }
    }
}

/// A service's health, as the reasons why it is not fully healthy, worst first. Empty if it is fully healthy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict(pub Vec<Reason>);

impl Verdict {
    /// Returns the level of the worst reason.
    #[must_use]
    pub fn level(&self) -> Level {
        self.0.first().map_or(Level::Serving, Reason::level)
    }

    /// Whether clients are known to get no response, not even from a sorry pool.
    #[must_use]
    pub fn is_outage(&self) -> bool {
        self.0.iter().any(|it| it.level() == Level::Down && !matches!(it, Reason::Sorry { .. }))
    }

    /// Returns the worst reason that counts as a failed configuration change. Ignores problems of the VIP group itself.
    #[must_use]
    pub fn failure(&self) -> Option<&Reason> {
        let is_failure = |it: &&Reason| {
            it.level() == Level::Down || matches!(it, Reason::AllFailing | Reason::BelowQuorum(_))
        };
        self.0.iter().filter(|it| !it.is_about_vip()).find(is_failure)
    }
}

/// Runtime inputs to a verdict, which only running agents can provide.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    /// The holder of the VIP groups that neither `in_named_sets` nor `routed` lists.
    pub holding: Holding,
    /// The holder of each VIP group in a named failover set. Groups with the same holder share a value.
    pub in_named_sets: BTreeMap<String, Arc<Holding>>,
    /// By pool name: the number of real servers whose checks cannot run, and one of the reasons.
    pub unchecked: BTreeMap<String, (usize, String)>,
    /// The status of each routed VIP group. [`Self::holding`] does not apply to these groups.
    pub routed: BTreeMap<String, Announced>,
    /// By service name: the worst data path fault that its forwarding directors report.
    pub paths: BTreeMap<String, Fault>,
    /// The problem of each VIP group on trial, if it has one. No other field applies to these groups.
    pub trials: BTreeMap<String, Option<Reason>>,
    /// The services whose real servers are all at their connection limit, on a director that forwards them.
    pub full: BTreeSet<String>,
}

/// The problems of a routed VIP group. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Announced {
    /// The problem with the group's BGP routes, if any.
    pub reason: Option<Reason>,
    /// The route problems of IPv4 and of IPv6, if they differ.
    pub by_family: Option<[Option<Reason>; 2]>,
    /// Display names of the IPVS services that are missing on a director that gets traffic.
    pub refused: BTreeSet<String>,
}

impl Announced {
    /// Evaluates a group from each director's route, if known, and whether that director is drained.
    #[must_use]
    pub fn from_routes(directors: impl Iterator<Item = (Option<Route>, bool)>) -> Self {
        let routes: Vec<(Option<Route>, bool)> = directors.collect();
        let families = [false, true].map(|ipv6| {
            let of_family = |route: Option<Route>| route.map(|it| it.of_family(ipv6));
            Self::route_problem(routes.iter().map(|(it, drained)| (of_family(*it), *drained)))
        });
        let reason = match &families {
            [ipv4, ipv6] if ipv4 == ipv6 => {
                return Self { reason: ipv4.clone(), ..Self::default() };
            }
            [Some(Reason::NotAnnounced), _] => Some(Reason::FamilyNotAnnounced("IPv4")),
            [_, Some(Reason::NotAnnounced)] => Some(Reason::FamilyNotAnnounced("IPv6")),
            both => both.iter().flatten().max_by_key(|it| it.level()).cloned(),
        };
        Self { reason, by_family: Some(families), refused: BTreeSet::new() }
    }

    fn reason_for_service(&self, keys: &[ServiceKey]) -> Option<Reason> {
        match &self.by_family {
            Some([ipv4, _]) if !keys.iter().any(ServiceKey::is_ipv6) => ipv4.clone(),
            Some([_, ipv6]) if keys.iter().all(ServiceKey::is_ipv6) => ipv6.clone(),
            _ => self.reason.clone(),
        }
    }

    fn route_problem(directors: impl Iterator<Item = (Option<Route>, bool)>) -> Option<Reason> {
        let (mut known_announced, mut maybe_announced, mut ready, mut total) = (false, false, 0, 0);
        for (route, drained) in directors {
            let announces = route.is_none_or(|it| it.effective() != Announcement::Withdrawn);
            maybe_announced |= announces;
            known_announced |= announces && route.is_some_and(|it| it.export != Export::Unknown);
            total += usize::from(!drained);
            ready += usize::from(!drained && route.is_some_and(Route::is_dependable));
        }
        match (maybe_announced, known_announced) {
            (false, _) => Some(Reason::NotAnnounced),
            (true, false) => Some(Reason::AnnouncementUnknown),
            (true, true) => {
                (ready < total.max(1)).then_some(Reason::DirectorsNotReady { ready, total })
            }
        }
    }
}

/// Whether a director holds the VIPs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "boxing `Holder` would change a released variant")]
pub enum Holding {
    /// No director holds the VIPs.
    #[default]
    Nobody,
    /// An unreachable director may hold the VIPs.
    Unknown,
    /// A director holds the VIPs, with the given problems.
    By(Holder),
    /// The directors leave a group of a named failover set to another VRRP router.
    Foreign,
}

/// The problems on the holder. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holder {
    /// Whether the holder of the default failover set has no lease. A named set needs none.
    pub unleased: bool,
    /// VIP groups that the holder cannot claim, each with the reason.
    pub unclaimable: BTreeMap<String, String>,
    /// VIP groups whose VIPs the holder has not claimed yet, or yields to another VRRP router.
    pub silent: BTreeSet<String>,
    /// VIP groups with a periodic (`ensure`) notify script that has not succeeded since the claim, with the reason.
    pub unconfirmed: BTreeMap<String, String>,
    /// VIP groups on whose network neither the gateway nor an arbiter answers.
    pub disconnected: BTreeSet<String>,
    /// The reason why an unweighted tracked item fails, if one does.
    pub failing: Option<String>,
    /// VIP groups with an address that the holder does not serve, each with the reason.
    pub incomplete: BTreeMap<String, String>,
    /// VIP groups without a gateway whose adverts reach no standby.
    pub unadvertised: BTreeSet<String>,
    /// Display names of the IPVS services that the holder's kernel rejects.
    pub refused: BTreeSet<String>,
    /// VIP groups of a named failover set that another director has claimed too.
    pub contested: BTreeSet<String>,
}

impl Holder {
    /// Collects the problems of the holder `id` from the fleet view and the holder's `fitness`.
    #[must_use]
    pub fn of(view: &FleetView, id: NodeId, fitness: &Fitness) -> Self {
        let others = view.directors.iter().filter(|it| **it != id);
        let standbys: Vec<_> = others.filter_map(|it| view.nodes.get(it)).collect();
        let misses_adverts = |group: &&String| {
            !standbys.is_empty()
                && fitness.groups[group].connected.is_none()
                && standbys.iter().all(|standby| standby.groups[group].is_unadvertised)
        };
        let reasons = |fault: fn(&GroupFitness) -> Option<&NodeFault>| {
            fitness.groups.with(fault).map(|(group, it)| (group.clone(), it.to_string())).collect()
        };
        Self {
            unadvertised: view.groups.iter().filter(misses_adverts).cloned().collect(),
            disconnected: fitness
                .groups
                .names_where(GroupFitness::is_disconnected)
                .cloned()
                .collect(),
            unclaimable: reasons(|group| group.unclaimable.as_ref()),
            incomplete: reasons(|group| group.incomplete.as_ref()),
            failing: fitness.programs.failure().map(ToString::to_string),
            ..Self::default()
        }
    }
}

impl Facts {
    /// Returns facts with a healthy holder if `held` is true, and without a holder otherwise.
    #[must_use]
    pub fn held(held: bool) -> Self {
        let holding = if held { Holding::By(Holder::default()) } else { Holding::Nobody };
        Self { holding, ..Self::default() }
    }

    /// Like [`Self::held`], for each failover set of `document`.
    fn with_held_sets(document: &Document, is_held: impl Fn(&SetName) -> bool) -> Self {
        let [unheld, held] = [false, true].map(|held| Arc::new(Self::held(held).holding));
        let in_named_sets =
            document.held().filter(|vip| !vip.failover_set.is_default()).map(|vip| {
                let holding = if is_held(&vip.failover_set) { &held } else { &unheld };
                (vip.name.clone(), Arc::clone(holding))
            });
        Self { in_named_sets: in_named_sets.collect(), ..Self::held(is_held(&SetName::DEFAULT)) }
    }

    /// Returns the holder of a VIP group that is not routed.
    pub(crate) fn holding_of(&self, group: &str) -> &Holding {
        self.in_named_sets.get(group).map_or(&self.holding, |holding| &**holding)
    }

    /// Derives the facts from the events and routes recorded in `state`.
    #[must_use]
    pub fn recorded(state: &State) -> Self {
        let known = state.events().reported_state();
        let announced = |vip: &Vip| {
            let routes = directors(state, vip).map(|it| (it.route, it.drained));
            (vip.name.clone(), Announced::from_routes(routes))
        };
        let routed = state.document().routed().map(announced).collect();
        let is_held = |set: &SetName| known.current_holder(set).is_some();
        Self { routed, ..Self::with_held_sets(state.document(), is_held) }
    }

    /// Returns the worst problem of a VIP group, if any.
    #[must_use]
    pub fn of_group(&self, group: &str) -> Option<Reason> {
        if let Some(reason) = self.trials.get(group) {
            return reason.clone();
        }
        if let Some(announced) = self.routed.get(group) {
            return announced.reason.clone();
        }
        let holder = match self.holding_of(group) {
            Holding::Nobody => return Some(Reason::NoHolder),
            Holding::Unknown => return Some(Reason::HolderUnknown),
            Holding::Foreign => return Some(Reason::ForeignMaster),
            Holding::By(holder) => holder,
        };
        let unclaimed = holder.unclaimable.get(group).cloned().map(Reason::Unclaimed);
        unclaimed
            .or(holder.contested.contains(group).then_some(Reason::SeveralHolders))
            .or(holder.silent.contains(group).then_some(Reason::Silent))
            .or_else(|| holder.unconfirmed.get(group).cloned().map(Reason::Unclaimed))
            .or(holder.disconnected.contains(group).then_some(Reason::Disconnected))
            .or_else(|| holder.failing.clone().map(Reason::TrackedItemFails))
            .or_else(|| holder.incomplete.get(group).cloned().map(Reason::AddressUnserved))
            .or(holder.unadvertised.contains(group).then_some(Reason::AdvertsMissed))
            .or(holder.unleased.then_some(Reason::Unleased))
    }

    /// Computes the verdict of a service.
    #[must_use]
    pub fn verdict(&self, view: &ServiceView) -> Verdict {
        let mut reasons = Vec::from_iter(match self.routed.get(&view.vip) {
            Some(announced) => announced.reason_for_service(&view.listens),
            None => self.of_group(&view.vip),
        });
        let refused = match (self.routed.get(&view.vip), self.holding_of(&view.vip)) {
            (Some(Announced { refused, .. }), _) | (None, Holding::By(Holder { refused, .. })) => {
                Some(refused)
            }
            (None, Holding::Nobody | Holding::Unknown | Holding::Foreign) => None,
        };
        if let Some(refused) = refused
            && !refused.is_empty()
            && view.listens.iter().any(|key| refused.contains(&key.to_string()))
        {
            reasons.push(Reason::NotInKernel);
        }
        reasons.extend(self.full.contains(&view.name).then_some(Reason::RealServersFull));
        reasons.extend(pool_problem(view));
        reasons.extend(suspect_problem(view));
        reasons.extend(self.paths.get(&view.name).cloned().map(Reason::Path));
        if let Some((count, reason_text)) = self.unchecked.get(&view.pool) {
            reasons
                .push(Reason::Unchecked { all: *count >= view.ready(), why: reason_text.clone() });
        }
        if self.trials.contains_key(&view.vip) {
            // Clients use another program's table, so the fleet's results do not affect them yet.
            let is_outage = |it: &&mut Reason| !it.is_about_vip() && it.level() > Level::Degraded;
            for reason in reasons.iter_mut().filter(is_outage) {
                *reason = Reason::TakeoverWouldFail(reason.to_string());
            }
        }
        reasons.sort_by_key(|reason| std::cmp::Reverse(reason.level()));
        Verdict(reasons)
    }
}

fn suspect_problem(view: &ServiceView) -> Option<Reason> {
    let serving = view.active_sorry_pool().map_or(&view.real_servers, |sorry| &sorry.real_servers);
    let suspect = serving.iter().filter(|it| it.suspect).count();
    let all = serving.iter().all(|it| it.suspect || !it.is_ready());
    (suspect > 0).then_some(Reason::RealServersSuspect { suspect, all })
}

fn pool_problem(view: &ServiceView) -> Option<Reason> {
    let sorry = view.active_sorry_pool();
    let serving = sorry.map_or(&view.real_servers, |sorry| &sorry.real_servers);
    let mut ready = serving.iter().filter(|it| it.is_ready()).peekable();
    if ready.peek().is_none() {
        Some(Reason::NoRealServer)
    } else if let Some(sorry) = sorry {
        Some(Reason::Sorry {
            pool: sorry.pool.clone(),
            because: sorry.because.clone().unwrap_or_default(),
        })
    } else if ready.all(RealServerView::is_down) {
        Some(Reason::AllFailing)
    } else if let Some(shortage) = &view.shortage {
        Some(Reason::BelowQuorum(shortage.clone()))
    } else {
        let (down, total) = (serving.iter().filter(|it| it.is_down()).count(), serving.len());
        (down > 0).then_some(Reason::RealServersDown { down, total })
    }
}
