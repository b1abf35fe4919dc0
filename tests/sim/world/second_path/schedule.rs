//! A site, its networks and a sequence of faults, all drawn from a seed.

use lvsmesh_core::lease::{Profile, Timing};
use lvsmesh_core::time::nanos;
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;

use super::SecondPath;
use super::scenarios::WHOLE_NETWORK;
use crate::faults::Fault;
use crate::rng::Rng;
use crate::site::{Accident, NETWORK_COUNT, Site};
use crate::world::evidence::Conditions;
use crate::world::groups::vip_group;
use crate::world::holders::profile_for_seed;
use crate::world::segments::Transition;
use crate::world::{Event, MS, RunConfig, Time, Violation, World};

pub(super) const SECOND: Time = 1_000 * MS;

/// What the network on which the nodes joined carries besides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layout {
    /// All VIPs, so there is no second path.
    OneNetwork,
    Management,
    /// The VIPs of the second client network, as with NAT.
    TwoVipNetworks,
}

/// A fault. "The holder" is the first one, and "isolated" refers to the network on which the nodes joined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    None,
    Outage,
    HolderIsolated,
    StandbyIsolated,
    HolderOff,
    HolderCutOff,
    HolderMute,
    HolderProgram,
    UdpBlocked,
    TcpBlocked,
    /// An outage in which the directors keep their links.
    VotersApart,
    /// The network on which the nodes joined loses some packets.
    PartialLoss,
    /// Whoever has the VIP on the first client network loses half of the replies to its probes.
    Overload,
    HolderIsolatedAndWitnessOff,
}

impl Trouble {
    const DRAWN: [Self; 13] = [
        Self::None,
        Self::Outage,
        Self::HolderIsolated,
        Self::StandbyIsolated,
        Self::HolderOff,
        Self::HolderCutOff,
        Self::HolderMute,
        Self::HolderProgram,
        Self::UdpBlocked,
        Self::TcpBlocked,
        Self::VotersApart,
        Self::PartialLoss,
        Self::HolderIsolatedAndWitnessOff,
    ];
}

#[derive(Debug)]
pub(super) struct Schedule {
    pub(super) site: Site,
    pub(super) layout: Layout,
    pub(super) has_gateway: bool,
    pub(super) timing: Timing,
    /// Whether the VIPs return to the first holder at once.
    pub(super) fails_back: bool,
    pub(super) request_interval: Time,
    pub(super) spare_fault: Option<Fault>,
    pub(super) is_spare_flapping: bool,
    pub(super) begins_after: Time,
    /// Each fault replaces the one before.
    pub(super) phases: Vec<(Trouble, Time)>,
}

pub(super) struct Record {
    /// For each step: whether a client would fail.
    pub(super) downtime: Vec<Time>,
    /// The number of groups that were claimed.
    pub(super) claims: usize,
}

impl Record {
    pub(super) fn total_downtime(&self) -> Time {
        self.downtime.iter().sum()
    }
}

impl Schedule {
    /// Two directors and a witness with a management network and the default settings.
    pub(super) fn plain(seed: u64, phases: &[(Trouble, Time)]) -> Self {
        Self {
            site: Site { directors: 2, voters: 3, policy: Policy::Strict, accidents: [].into() },
            layout: Layout::Management,
            has_gateway: true,
            timing: Timing { grows_under_load: true, ..Profile::Default.timing() },
            fails_back: false,
            request_interval: 50 * MS,
            spare_fault: None,
            is_spare_flapping: false,
            begins_after: Rng::new(seed).in_range(SECOND..2 * SECOND),
            phases: phases.to_vec(),
        }
    }

    pub(super) fn random(seed: u64) -> Self {
        let rng = &mut Rng::new(seed);
        let plain = Self::plain(seed, &[]);
        let sites = [
            (2, 3, Policy::Strict),
            (3, 3, Policy::Strict),
            (2, 2, Policy::Vrrp),
            (2, 3, Policy::Vrrp),
        ];
        let (directors, voters, policy) = sites[rng.index(sites.len())];
        let partial_cut = |lease, raft| Fault::Cut { from: u8::MAX, to: u8::MAX, lease, raft };
        let spare_faults = [
            WHOLE_NETWORK,
            partial_cut(true, false),
            partial_cut(false, true),
            Fault::Delay { delay: rng.in_range(50 * MS..900 * MS) },
            Fault::Loss { permille: 300 },
        ];
        let timing = if rng.chance_permille(400) { plain.timing } else { profile_for_seed(seed) };
        let promise = nanos(timing.span.promise);
        let phase_count = 1 + usize::from(rng.chance_permille(300));
        let phase = |_| {
            let duration = match rng.chance_permille(300) {
                // Whether a lease outlasts a longer cut depends on the phase of the heartbeats.
                true => rng.in_range(promise / 4..promise / 2),
                false => rng.in_range(SECOND..10 * SECOND),
            };
            (Trouble::DRAWN[rng.index(Trouble::DRAWN.len())], duration)
        };
        Self {
            phases: (0..phase_count).map(phase).collect(),
            site: Site { directors, voters, policy, accidents: [].into() },
            layout: match rng.index(10) {
                0 => Layout::OneNetwork,
                1..=3 => Layout::TwoVipNetworks,
                _ => Layout::Management,
            },
            has_gateway: rng.chance_permille(500),
            timing,
            fails_back: rng.chance_permille(300),
            spare_fault: spare_faults.get(rng.index(2 * spare_faults.len())).copied(),
            is_spare_flapping: rng.chance_permille(300),
            ..plain
        }
    }

    fn isolate(&self, node: usize) -> Vec<Accident> {
        let networks = match self.layout {
            Layout::OneNetwork => 0..NETWORK_COUNT,
            Layout::Management => 0..0,
            Layout::TwoVipNetworks => 1..NETWORK_COUNT,
        };
        let cuts = networks.map(|network| Accident::CutOff { node, network });
        cuts.chain([Accident::Isolated { node }]).collect()
    }

    fn accidents(&self, trouble: Trouble, holder: usize) -> Vec<Accident> {
        let standby = usize::from(holder == 0);
        let third = (0..self.site.voters).filter(|it| ![holder, standby].contains(it));
        match trouble {
            Trouble::None | Trouble::PartialLoss | Trouble::Overload => vec![],
            Trouble::Outage => (0..self.site.voters).flat_map(|it| self.isolate(it)).collect(),
            Trouble::HolderIsolated => self.isolate(holder),
            Trouble::StandbyIsolated => self.isolate(standby),
            Trouble::HolderOff => vec![Accident::Off { node: holder }],
            Trouble::HolderCutOff => vec![Accident::CutOff { node: holder, network: 0 }],
            Trouble::HolderMute => vec![Accident::Mute { node: holder }],
            Trouble::HolderProgram => vec![Accident::Program { node: holder }],
            Trouble::UdpBlocked => vec![Accident::UdpBlocked { node: holder }],
            Trouble::TcpBlocked => vec![Accident::TcpBlocked { node: holder }],
            Trouble::VotersApart => third
                .map(|node| Accident::Isolated { node })
                .chain([Accident::Apart { node: holder, other: standby }])
                .collect(),
            Trouble::HolderIsolatedAndWitnessOff => {
                third.map(|node| Accident::Off { node }).chain(self.isolate(holder)).collect()
            }
        }
    }

    fn start(&self, config: RunConfig, has_second_path: bool) -> Result<World, Violation> {
        let mut world = World::new(config);
        world.second_path = has_second_path.then(SecondPath::new);
        world.segments.has_gateway = self.has_gateway;
        world.segments.vips = (0..NETWORK_COUNT).map(vip_group).collect();
        world.start_site(self.site.clone(), self.timing, None)?;
        world.liveness_state_mut().conditions = Conditions {
            has_witness: self.site.voters > 2,
            request_interval: Some(self.request_interval),
            ..Conditions::default()
        };
        while world.observed_service().holder.is_none() && world.now < 60 * SECOND {
            world.advance_one_interval()?;
        }
        world.measure_downtime(11 * SECOND)?;
        if let Some(fault) = self.spare_fault.filter(|_| has_second_path) {
            let period = if self.is_spare_flapping { 700 * MS } else { 60 * SECOND };
            for step in 0..50 {
                let event = Event::SpareFault { fault, is_active: step % 2 == 0 };
                world.schedule(world.now + step * period, event);
            }
        }
        Ok(world)
    }

    pub(super) fn run(&self, config: RunConfig, uses_spares: bool) -> Result<Record, Violation> {
        let mut world = self.start(config, uses_spares && self.layout != Layout::OneNetwork)?;
        let holder = world.sole_holder(0).ok_or(Violation::new("nobody holds at the start"))?;
        world.liveness_state_mut().conditions.preferred = self.fails_back.then_some(holder);
        world.liveness_state_mut().transitions.clear();
        let mut downtime = world.measure_downtime(self.begins_after)?;
        for &(trouble, duration) in self.phases.iter().chain(&[(Trouble::None, 8 * SECOND)]) {
            let accidents = self.accidents(trouble, holder).into_iter().collect();
            world.trace_event(holder, || format!("two paths: {uses_spares}: {trouble:?}"));
            world.apply_accidents(Site { accidents, ..self.site.clone() })?;
            world.liveness_state_mut().conditions.is_overloaded = trouble == Trouble::Overload;
            if trouble == Trouble::PartialLoss {
                let loss = Fault::Loss { permille: 100 };
                world.begin_fault(loss)?;
                world.schedule(world.now + duration, Event::FaultEnds(loss));
            }
            downtime.extend(world.measure_downtime(duration)?);
        }
        let transitions = world.liveness_state().transitions.iter();
        let claims = transitions.filter(|(_, it)| *it == Transition::Claimed).count();
        Ok(Record { downtime, claims })
    }
}
