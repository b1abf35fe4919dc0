//! Pauses, link failures and splits, judged by a client with an ARP cache and by the notify scripts that would run.

use lvsmesh_core::vrrp::no_quorum_fallback::Policy;

use super::liveness::POLL_INTERVAL;
use super::segments::Transition;
use super::{MS, RunConfig, Time, Violation, World};
use crate::site::{Accident, NETWORK_COUNT, Site};

/// Time for the first election, the standby's test probes and the first announcements.
const WARM_UP: Time = 8_000 * MS;
/// Time after the fault for which the client is watched.
const WATCH_PERIOD: Time = 5_000 * MS;
/// The longest time after the end of the fault for which the client may be unserved.
const MAX_DOWNTIME: Time = 1_000 * MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Victim {
    Holder,
    Standby,
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// The processes stop, and the kernel queues their packets.
    ProcessPause,
    /// The machine stops and loses packets, but its clock runs.
    MachinePause,
    /// The clock stops too, as in a live migration.
    ClockPause,
    /// The switch port drops all frames.
    Blip,
    /// The victim is cut off together with other hosts, so that both directors hold.
    Split,
}

impl Fault {
    const fn is_pause(self) -> bool {
        !matches!(self, Self::Blip | Self::Split)
    }
}

/// A lasting condition under which the fault occurs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    Healthy,
    /// A tracked item fails on the standby.
    UnfitStandby,
    /// The management network stays down after the fault, and no adverts arrive. Only ARP shows a second holder.
    OnlyArp,
}

#[derive(Clone, Debug)]
pub(crate) struct Case {
    site: Site,
    fault: Fault,
    victim: Victim,
    condition: Condition,
    duration: Time,
}

/// Returns every fault on every victim, with durations around the times at which the directors act.
pub(crate) fn cases(directors: usize, voters: usize, policy: Policy) -> Vec<Case> {
    let site = Site { directors, voters, policy, accidents: [].into() };
    let mut kinds = Vec::new();
    for fault in [Fault::ProcessPause, Fault::MachinePause, Fault::ClockPause, Fault::Blip] {
        kinds.extend(
            [Victim::Holder, Victim::Standby, Victim::All]
                .map(|victim| (fault, victim, Condition::Healthy)),
        );
    }
    if voters == 2 {
        kinds.push((Fault::MachinePause, Victim::Holder, Condition::UnfitStandby));
        kinds.push((Fault::Blip, Victim::Holder, Condition::OnlyArp));
    }
    let with_durations = |(fault, victim, condition)| {
        [190, 250, 320, 360, 500, 1200].map(|ms: Time| Case {
            site: site.clone(),
            fault,
            victim,
            condition,
            duration: ms * MS,
        })
    };
    let mut cases: Vec<Case> = kinds.into_iter().flat_map(with_durations).collect();
    if voters == 2 {
        // After the split, either an advert or a vote request crosses first.
        cases.extend((0..20).map(|step| Case {
            site: site.clone(),
            fault: Fault::Split,
            victim: Victim::Standby,
            condition: Condition::Healthy,
            duration: (5_000 + 50 * step) * MS,
        }));
    }
    cases
}

pub(crate) fn run(config: RunConfig, case: &Case) -> Result<(), Violation> {
    let Case { fault, victim, condition, duration, .. } = case;
    World::new(config).run_false_alarm(case).map_err(|Violation(message)| {
        Violation(format!(
            "{fault:?} of {victim:?} for {} ms, {condition:?}: {message}",
            duration / MS
        ))
    })
}

impl World {
    fn run_false_alarm(&mut self, case: &Case) -> Result<(), Violation> {
        self.set_up_site(case.site.clone(), None)?;
        let random_phase = self.rng.in_range(0..1_000 * MS);
        self.watch_client(WARM_UP + random_phase)?;
        let holder =
            self.observed_service().holder.ok_or(Violation::new("nobody holds at the start"))?;
        let standby = usize::from(holder == 0);
        let mut lasting = case.site.clone();
        if case.condition == Condition::UnfitStandby {
            lasting.accidents.insert(Accident::Program { node: standby });
            self.apply_accidents(lasting.clone())?;
            self.watch_client(2_000 * MS)?;
        } else if case.condition == Condition::OnlyArp {
            lasting.accidents.insert(Accident::Isolated { node: holder });
            lasting
                .accidents
                .extend([holder, standby].map(|node| Accident::AdvertsBlocked { node }));
        }
        self.liveness_state_mut().transitions.clear();
        let victims: Vec<usize> = match case.victim {
            Victim::Holder => vec![holder],
            Victim::Standby => vec![standby],
            Victim::All => (0..case.site.voters).collect(),
        };
        let term = self.raft_status(holder).term;
        self.inject(case, &victims, &lasting)?;
        let downtime = self.watch_client(WATCH_PERIOD)?;
        if downtime > MAX_DOWNTIME {
            return Err(Violation(format!(
                "the client was not served for {} ms after the fault",
                downtime / MS
            )));
        }
        let answering = self.observed_service().answering;
        let cached = self.liveness_state().cached_holders;
        if !answering
            .iter()
            .zip(cached)
            .all(|(nodes, cached)| nodes.len() == 1 && cached == Some(nodes[0]))
        {
            return Err(Violation(format!(
                "nodes {answering:?} answer, and the client has cached {cached:?}"
            )));
        }
        // If the standby wins the first election, the holder may release before it is elected again.
        let (status, id) = (self.raft_status(holder), self.machines[holder].id);
        if case.fault == Fault::Split && (status.leader, status.term) != (Some(id), term + 1) {
            return Err(Violation::new("the holder did not win the first election"));
        }
        self.check_transitions(case, holder)
    }

    /// Runs the fault from its start to its end. The `lasting` accidents remain.
    fn inject(&mut self, case: &Case, victims: &[usize], lasting: &Site) -> Result<(), Violation> {
        self.trace_event(victims[0], || format!("{:?} begins", case.fault));
        let mut during = lasting.clone();
        for &node in victims {
            self.machines[node].paused = case.fault.is_pause();
            if case.fault == Fault::Split {
                during
                    .accidents
                    .extend([Accident::Isolated { node }, Accident::BeyondSplit { node }]);
            } else if case.fault != Fault::ProcessPause {
                during.accidents.insert(Accident::Isolated { node });
                during
                    .accidents
                    .extend((0..NETWORK_COUNT).map(|network| Accident::CutOff { node, network }));
            }
        }
        self.apply_accidents(during)?;
        let began_at = self.now;
        self.watch_client(case.duration)?;
        self.apply_accidents(lasting.clone())?;
        for &node in victims {
            if case.fault == Fault::ClockPause {
                let clock = &mut self.machines[node].clock;
                clock.offset -= clock.local_time(self.now).0 - clock.local_time(began_at).0;
                self.has_clock_stopped = true;
            }
            self.resume_agent(node);
        }
        self.trace_event(victims[0], || format!("{:?} ends", case.fault));
        Ok(())
    }

    /// Runs for `duration`. Returns for how long the client was not served.
    fn watch_client(&mut self, duration: Time) -> Result<Time, Violation> {
        let (end, mut downtime) = (self.now + duration, 0);
        while self.now < end {
            self.advance_one_interval()?;
            downtime += if self.are_cached_clients_served() { 0 } else { POLL_INTERVAL };
        }
        Ok(downtime)
    }

    /// Checks the claims and releases since the start of the fault.
    fn check_transitions(&self, case: &Case, holder: usize) -> Result<(), Violation> {
        let transitions = &self.liveness_state().transitions;
        let was_replaced = transitions.iter().any(|(node, _)| *node != holder);
        let must_stay = case.condition == Condition::UnfitStandby
            || (case.fault.is_pause() && case.victim != Victim::Holder);
        let fault = match case.site.policy {
            // A lease that expires is released.
            Policy::Strict | Policy::Sticky => None,
            Policy::Vrrp if must_stay && was_replaced => Some("the VIPs have moved"),
            Policy::Vrrp if case.fault == Fault::Split && !was_replaced => {
                Some("the standby did not take over during the split")
            }
            Policy::Vrrp if !was_replaced && !transitions.is_empty() => {
                Some("a holder that nobody replaced released")
            }
            Policy::Vrrp
                if (case.condition == Condition::OnlyArp || case.fault == Fault::Split)
                    && transitions.contains(&(0, Transition::Released)) =>
            {
                Some("the director with the higher priority released")
            }
            Policy::Vrrp => None,
        };
        fault.map_or(Ok(()), |fault| Err(Violation(format!("{fault}: {transitions:?}"))))
    }
}
