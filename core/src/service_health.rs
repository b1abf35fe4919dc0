//! Whether a service's clients are served. Every view, alert and automatic decision takes its answer from here.
//!
//! *In*: a [`ServiceView`], and [`Facts`] that the replicated state does not have. *Out*: a [`Verdict`], with its reasons.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::command::{Announcement, Export, Route};
use crate::data_path::Fault;
use crate::director_ranking::{Fitness, Programs};
use crate::failover::FleetView;
use crate::kernel_planner::{RealServerView, ServiceView};
use crate::model::{NodeId, Vip};
use crate::plan::ServiceKey;
use crate::routed_vips::directors;
use crate::state::State;

/// How a service's clients fare; the worst last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Its pool serves them.
    Serving,
    /// It does, with less than it should have.
    Degraded,
    /// They may or may not be served.
    Unknown,
    /// Its pool does not serve them; a sorry pool may.
    Down,
}

impl Level {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::Serving, Self::Degraded, Self::Unknown, Self::Down];

    /// The word for it, which stays.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Serving => "serving",
            Self::Degraded => "degraded",
            Self::Unknown => "unknown",
            Self::Down => "down",
        }
    }
}

/// What is wrong with a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// Nobody holds the VIPs.
    NoHolder,
    /// No director that answers holds them, and one that does not answer may.
    HolderUnknown,
    /// The holder cannot claim the service's VIP group, for this reason.
    Unclaimed(String),
    /// The holder leaves the VIP to another VRRP router, or does not have it yet.
    Silent,
    /// The holder hears neither the gateway nor an arbiter on the VIP's network.
    Disconnected,
    /// The holder has no lease.
    Unleased,
    /// No director announces the routed VIP group.
    NotAnnounced,
    /// None is known to, but one whose agent or routing daemon does not answer may.
    AnnouncementUnknown,
    /// Some directors of the routed VIP group are not ready.
    DirectorsNotReady {
        /// How many are ready.
        ready: usize,
        /// Of how many that are not drained.
        total: usize,
    },
    /// The kernel refuses the service on the holder, or on every director of a routed group.
    NotInKernel,
    /// No real server gets new connections.
    NoRealServer,
    /// A sorry pool serves in place of its own.
    Sorry {
        /// Its name.
        pool: String,
        /// What is wrong with the service's own.
        because: String,
    },
    /// Only real servers that fail their check get traffic, by `min_healthy`.
    AllFailing,
    /// Less of its pool is up than `quorum` asks for.
    BelowQuorum(String),
    /// Some real servers are down.
    RealServersDown {
        /// How many.
        down: usize,
        /// Of how many.
        total: usize,
    },
    /// Health checks cannot run.
    Unchecked {
        /// Not for any real server that gets traffic.
        all: bool,
        /// Why not.
        why: String,
    },
    /// An unweighted tracked item fails on the holder, for this reason.
    TrackedItemFails(String),
    /// The holder does not serve one of the group's addresses, for this reason.
    AddressUnserved(String),
    /// No standby receives the holder's adverts, and no gateway shows that it is connected.
    AdvertsMissed,
    /// Clients' connections or probes do not complete.
    Path(Fault),
    /// No director announces the addresses of this family: `IPv4` or `IPv6`.
    FamilyNotAnnounced(&'static str),
}

impl Reason {
    /// The word for it, which stays.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::NoHolder => "no-holder",
            Self::HolderUnknown => "holder-unknown",
            Self::Unclaimed(_) => "vip-unclaimed",
            Self::Silent => "vip-silent",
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
        }
    }

    /// What it makes of the service.
    #[must_use]
    pub const fn level(&self) -> Level {
        match self {
            Self::NoHolder
            | Self::Unclaimed(_)
            | Self::NotAnnounced
            | Self::NotInKernel
            | Self::NoRealServer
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
            | Self::Unchecked { all: true, .. } => Level::Unknown,
            Self::Unleased
            | Self::DirectorsNotReady { .. }
            | Self::BelowQuorum(_)
            | Self::RealServersDown { .. }
            | Self::Path(_)
            | Self::Unchecked { all: false, .. } => Level::Degraded,
        }
    }

    /// Whether it is about the VIP group, and so about all services of that group.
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
                | Self::FamilyNotAnnounced(_)
                | Self::NotAnnounced
                | Self::AnnouncementUnknown
                | Self::DirectorsNotReady { .. }
        )
    }

    /// In a sentence about that service.
    #[must_use]
    pub fn about(&self, service: &str) -> String {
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
            Self::Unclaimed(why) => write!(f, "the holder cannot claim the VIP: {why}"),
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
            Self::TrackedItemFails(why) => write!(f, "on the holder, {why}"),
            Self::AddressUnserved(why) => {
                write!(f, "the holder does not serve every address: {why}")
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
            Self::BelowQuorum(shortage) => f.write_str(shortage),
            Self::RealServersDown { down: 1, total } => {
                write!(f, "1 of {total} real servers is down")
            }
            Self::RealServersDown { down, total } => {
                write!(f, "{down} of {total} real servers are down")
            }
            Self::Unchecked { why, .. } => write!(f, "a health check cannot run: {why}"),
        }
    }
}

/// What is wrong with a service, the worst first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict(pub Vec<Reason>);

impl Verdict {
    /// That of its worst reason.
    #[must_use]
    pub fn level(&self) -> Level {
        self.0.first().map_or(Level::Serving, Reason::level)
    }

    /// Whether clients are known to get no answer, not even from a sorry pool.
    #[must_use]
    pub fn is_dark(&self) -> bool {
        self.0.iter().any(|it| it.level() == Level::Down && !matches!(it, Reason::Sorry { .. }))
    }

    /// What a change must not do to a service, apart from taking its VIP group down.
    #[must_use]
    pub fn failure(&self) -> Option<&Reason> {
        let fails = |it: &&Reason| {
            it.level() == Level::Down || matches!(it, Reason::AllFailing | Reason::BelowQuorum(_))
        };
        self.0.iter().filter(|it| !it.is_about_vip()).find(fails)
    }
}

/// What only running agents know.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    /// Who holds the VIPs.
    pub holding: Holding,
    /// By pool: how many real servers' checks cannot run, and why one cannot.
    pub unchecked: BTreeMap<String, (usize, String)>,
    /// By routed VIP group. [`Self::holding`] says nothing about these.
    pub routed: BTreeMap<String, Announced>,
    /// By service: the worst evidence from the directors that forward it.
    pub paths: BTreeMap<String, Fault>,
}

/// What is wrong with a routed VIP group. The default: nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Announced {
    /// With its routes.
    pub reason: Option<Reason>,
    /// With those of IPv4 and of IPv6, if they differ.
    pub by_family: Option<[Option<Reason>; 2]>,
    /// IPVS services that a director with traffic lacks, as they are displayed.
    pub refused: BTreeSet<String>,
}

impl Announced {
    /// From each director's route, if it is known, and whether it is drained.
    #[must_use]
    pub fn by(directors: impl Iterator<Item = (Option<Route>, bool)>) -> Self {
        let all: Vec<(Option<Route>, bool)> = directors.collect();
        let families = [false, true].map(|ipv6| {
            Self::judge(
                all.iter().map(|(route, drained)| (route.map(|it| it.of_family(ipv6)), *drained)),
            )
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

    fn of_service(&self, listens: &[ServiceKey]) -> Option<Reason> {
        let is_ipv6 = |key: &ServiceKey| match key {
            ServiceKey::Address { address, .. } => address.is_ipv6(),
            ServiceKey::Mark { ipv6, .. } => *ipv6,
        };
        match &self.by_family {
            Some([ipv4, _]) if !listens.iter().any(is_ipv6) => ipv4.clone(),
            Some([_, ipv6]) if listens.iter().all(is_ipv6) => ipv6.clone(),
            _ => self.reason.clone(),
        }
    }

    fn judge(directors: impl Iterator<Item = (Option<Route>, bool)>) -> Option<Reason> {
        let (mut known, mut possible, mut ready, mut total) = (false, false, 0, 0);
        for (route, drained) in directors {
            let announces = route.is_none_or(|it| it.effective() != Announcement::Withdrawn);
            possible |= announces;
            known |= announces && route.is_some_and(|it| it.export != Export::Unknown);
            total += usize::from(!drained);
            ready += usize::from(!drained && route.is_some_and(Route::is_dependable));
        }
        match (possible, known) {
            (false, _) => Some(Reason::NotAnnounced),
            (true, false) => Some(Reason::AnnouncementUnknown),
            (true, true) => {
                (ready < total.max(1)).then_some(Reason::DirectorsNotReady { ready, total })
            }
        }
    }
}

/// Who holds the VIPs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Holding {
    /// No director does.
    #[default]
    Nobody,
    /// One that does not answer may.
    Unknown,
    /// This one.
    By(Holder),
}

/// What is wrong on the holder. The default: nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holder {
    /// It has no lease.
    pub unleased: bool,
    /// VIP groups that it cannot claim, each with the reason.
    pub unclaimable: BTreeMap<String, String>,
    /// VIP groups of which it has no address.
    pub silent: BTreeSet<String>,
    /// VIP groups whose `ensure` script has not succeeded since the claim, each with the reason.
    pub unconfirmed: BTreeMap<String, String>,
    /// VIP groups on whose network neither the gateway nor an arbiter answers.
    pub disconnected: BTreeSet<String>,
    /// Why an unweighted tracked item fails.
    pub failing: Option<String>,
    /// VIP groups of which it does not serve every address, each with the reason.
    pub incomplete: BTreeMap<String, String>,
    /// VIP groups without a gateway whose adverts reach no standby.
    pub unadvertised: BTreeSet<String>,
    /// IPVS services that its kernel refuses, as they are displayed.
    pub refused: BTreeSet<String>,
}

impl Holder {
    /// What the view shows about that holder.
    #[must_use]
    pub fn of(view: &FleetView, id: NodeId, fitness: Fitness) -> Self {
        let standbys: Vec<_> = view
            .directors
            .iter()
            .filter(|it| **it != id)
            .filter_map(|it| view.nodes.get(it))
            .collect();
        let missed = |group: &&String| {
            !standbys.is_empty()
                && !fitness.connected.contains_key(*group)
                && standbys.iter().all(|standby| standby.unadvertised.contains(*group))
        };
        Self {
            unadvertised: view.groups.iter().filter(missed).cloned().collect(),
            disconnected: fitness
                .connected
                .into_iter()
                .filter(|(_, up)| !up)
                .map(|(group, _)| group)
                .collect(),
            unclaimable: fitness.unclaimable,
            incomplete: fitness.incomplete,
            failing: if let Programs::Fail(why) = fitness.programs { Some(why) } else { None },
            ..Self::default()
        }
    }
}

impl Facts {
    /// With a holder on which nothing is wrong, or without any.
    #[must_use]
    pub fn held(held: bool) -> Self {
        let holding = if held { Holding::By(Holder::default()) } else { Holding::Nobody };
        Self { holding, ..Self::default() }
    }

    /// As far as the state's events tell.
    #[must_use]
    pub fn recorded(state: &State) -> Self {
        let known = state.events().reported_state();
        let announced = |vip: &Vip| {
            (
                vip.name.clone(),
                Announced::by(directors(state, vip).map(|it| (it.route, it.drained))),
            )
        };
        let routed = state.document().routed().map(announced).collect();
        Self { routed, ..Self::held(!known.unheld && !known.holder.is_empty()) }
    }

    /// What is wrong with a VIP group.
    #[must_use]
    pub fn of_group(&self, group: &str) -> Option<Reason> {
        if let Some(announced) = self.routed.get(group) {
            return announced.reason.clone();
        }
        let holder = match &self.holding {
            Holding::Nobody => return Some(Reason::NoHolder),
            Holding::Unknown => return Some(Reason::HolderUnknown),
            Holding::By(holder) => holder,
        };
        let unclaimed = holder.unclaimable.get(group).cloned().map(Reason::Unclaimed);
        unclaimed
            .or(holder.silent.contains(group).then_some(Reason::Silent))
            .or_else(|| holder.unconfirmed.get(group).cloned().map(Reason::Unclaimed))
            .or(holder.disconnected.contains(group).then_some(Reason::Disconnected))
            .or_else(|| holder.failing.clone().map(Reason::TrackedItemFails))
            .or_else(|| holder.incomplete.get(group).cloned().map(Reason::AddressUnserved))
            .or(holder.unadvertised.contains(group).then_some(Reason::AdvertsMissed))
            .or(holder.unleased.then_some(Reason::Unleased))
    }

    /// The verdict on a service.
    #[must_use]
    pub fn verdict(&self, view: &ServiceView) -> Verdict {
        let mut reasons = Vec::from_iter(match self.routed.get(&view.vip) {
            Some(announced) => announced.of_service(&view.listens),
            None => self.of_group(&view.vip),
        });
        let refused = match (self.routed.get(&view.vip), &self.holding) {
            (Some(Announced { refused, .. }), _) | (None, Holding::By(Holder { refused, .. })) => {
                Some(refused)
            }
            (None, Holding::Nobody | Holding::Unknown) => None,
        };
        if let Some(refused) = refused
            && !refused.is_empty()
            && view.listens.iter().any(|key| refused.contains(&key.to_string()))
        {
            reasons.push(Reason::NotInKernel);
        }
        reasons.extend(of_pools(view));
        reasons.extend(self.paths.get(&view.name).cloned().map(Reason::Path));
        if let Some((count, why)) = self.unchecked.get(&view.pool) {
            reasons.push(Reason::Unchecked { all: *count >= view.ready(), why: why.clone() });
        }
        reasons.sort_by_key(|reason| std::cmp::Reverse(reason.level()));
        Verdict(reasons)
    }
}

fn of_pools(view: &ServiceView) -> Option<Reason> {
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
