//! Crashed tracked items and cut networks, which must move the VIPs quickly, and faults that look alike and must not.

use super::evidence::Conditions;
use super::{MS, NODE_COUNT, RunConfig, Time, Violation, World};
use crate::site::{Accident, Site};

/// Time for which the VIPs must stay after a fault has ended.
const WATCH_PERIOD: Time = 3_000 * MS;
/// The longest time until a move without a confirmation.
const TIMER: Time = 3_500 * MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Crash,
    SharedCrash,
    /// The item fails briefly on each director soon after it has taken the VIPs.
    Flapping,
    Cut,
    CutBehindSlowGateway,
    CutWithoutGateway,
    /// The holder receives its clients' packets, but cannot send.
    MuteWithoutGateway,
    SharedCut,
    SharedCutWithoutGateway,
    StandbyCut,
    DeadGateway,
    SlowGateway,
    RateLimitingGateway,
}

pub(crate) const FAULTS: [Fault; 13] = [
    Fault::Crash,
    Fault::SharedCrash,
    Fault::Flapping,
    Fault::Cut,
    Fault::CutBehindSlowGateway,
    Fault::CutWithoutGateway,
    Fault::MuteWithoutGateway,
    Fault::SharedCut,
    Fault::SharedCutWithoutGateway,
    Fault::StandbyCut,
    Fault::DeadGateway,
    Fault::SlowGateway,
    Fault::RateLimitingGateway,
];

/// Runs one fault. With `loses_reports`, a fifth of the fitness reports are lost.
pub(crate) fn run(
    config: RunConfig,
    site: &Site,
    fault: Fault,
    loses_reports: bool,
) -> Result<(), Violation> {
    let mut world = World::new(config);
    world.segments.has_gateway =
        ![Fault::CutWithoutGateway, Fault::MuteWithoutGateway, Fault::SharedCutWithoutGateway]
            .contains(&fault);
    world.set_up_site(site.clone(), None)?;
    world.run_confirmation(site, fault, loses_reports)
}

impl World {
    fn run_confirmation(
        &mut self,
        site: &Site,
        fault: Fault,
        loses_reports: bool,
    ) -> Result<(), Violation> {
        self.liveness_state_mut().conditions.has_witness = true;
        let warm_up = self.rng.in_range(5_000 * MS..6_000 * MS);
        self.run_with(site, [], warm_up)?;
        let holder =
            self.observed_service().holder.ok_or(Violation::new("nobody holds at the start"))?;
        let mut fall_and_rise = [(); NODE_COUNT].map(|()| (self.rng.in_range(0..1_000 * MS), 0));
        fall_and_rise[holder] = (self.rng.in_range(0..200 * MS), self.rng.in_range(0..300 * MS));
        self.liveness_state_mut().conditions = Conditions {
            gateway_delay: 300
                * MS
                * u64::from([Fault::SlowGateway, Fault::CutBehindSlowGateway].contains(&fault)),
            gateway_skips: 2 * u64::from(fault == Fault::RateLimitingGateway),
            has_witness: true,
            lost_reports_permille: 200 * u64::from(loses_reports),
            fall_and_rise,
            request_interval: Some(50 * MS),
            ..Conditions::default()
        };
        let (cut, crash) =
            (|node| Accident::CutOff { node, network: 0 }, |node| Accident::Program { node });
        let limit = |ms: Time| if loses_reports { TIMER } else { ms * MS };
        // Lost reports can hide a shared fault for as long as the timer runs.
        let duration =
            self.rng.in_range(50 * MS..if loses_reports { 1_100 * MS } else { 4_000 * MS });
        match fault {
            Fault::Crash => self.expect_move(site, holder, crash(holder), limit(500)),
            Fault::MuteWithoutGateway => {
                self.expect_move(site, holder, Accident::Mute { node: holder }, TIMER)
            }
            Fault::Cut => self.expect_move(site, holder, cut(holder), limit(800)),
            Fault::CutBehindSlowGateway | Fault::CutWithoutGateway => {
                self.expect_move(site, holder, cut(holder), TIMER)
            }
            Fault::Flapping => self.expect_damping(site),
            Fault::SharedCrash => {
                self.expect_no_move(site, (0..site.directors).map(crash), duration)
            }
            Fault::SharedCut | Fault::SharedCutWithoutGateway => {
                let claims = self.summary.claims;
                self.run_with(site, (0..site.directors).map(cut), duration)?;
                // After a cut that both have noticed, the holder's port returns last.
                self.expect_no_move(
                    site,
                    [cut(holder)],
                    200 * MS * u64::from(duration > 600 * MS && !loses_reports),
                )?;
                self.expect_claims(claims)
            }
            Fault::StandbyCut => {
                self.expect_no_move(site, [cut(usize::from(holder == 0))], duration)
            }
            Fault::DeadGateway => {
                self.expect_no_move(site, [Accident::GatewayDown { network: 0 }], duration)
            }
            Fault::SlowGateway | Fault::RateLimitingGateway => {
                self.expect_no_move(site, [], 10_000 * MS)
            }
        }
    }

    pub(super) fn run_with(
        &mut self,
        site: &Site,
        accidents: impl IntoIterator<Item = Accident>,
        duration: Time,
    ) -> Result<(), Violation> {
        self.apply_accidents(Site { accidents: accidents.into_iter().collect(), ..site.clone() })?;
        let end = self.now + duration;
        while self.now < end {
            self.advance_one_interval()?;
        }
        Ok(())
    }

    fn expect_move(
        &mut self,
        site: &Site,
        holder: usize,
        accident: Accident,
        limit: Time,
    ) -> Result<(), Violation> {
        self.run_with(site, [accident], limit)?;
        let answering = self.observed_service().answering;
        if !answering.iter().all(|nodes| matches!(nodes[..], [node] if node != holder)) {
            return Err(Violation(format!(
                "nodes {answering:?} answer after {} ms, and {holder} held",
                limit / MS
            )));
        }
        // The former holder must go on ranking lower, also where only the members show that.
        let successor = answering[0][0];
        self.expect_no_move(site, [accident], WATCH_PERIOD)?;
        self.run_with(site, [accident], WATCH_PERIOD)?;
        let objection = self
            .status_view(successor)
            .objection(self.machines[successor].id, self.machines[holder].id);
        objection.map(drop).ok_or(Violation::new("`failover` would move the VIPs back"))
    }

    fn expect_no_move(
        &mut self,
        site: &Site,
        accidents: impl IntoIterator<Item = Accident>,
        duration: Time,
    ) -> Result<(), Violation> {
        let claims = self.summary.claims;
        self.run_with(site, accidents, duration)?;
        self.run_with(site, [], WATCH_PERIOD)?;
        self.expect_claims(claims)
    }

    fn expect_claims(&self, claims: u64) -> Result<(), Violation> {
        if self.summary.claims == claims {
            Ok(())
        } else {
            Err(Violation::new("the VIPs have moved"))
        }
    }

    fn expect_damping(&mut self, site: &Site) -> Result<(), Violation> {
        self.liveness_state_mut().conditions.fall_and_rise = Default::default();
        let claims = self.summary.claims;
        for _ in 0..40 {
            let holder = self.observed_service().holder.map(|node| Accident::Program { node });
            self.run_with(site, holder, 400 * MS)?;
            self.run_with(site, [], 400 * MS)?;
        }
        // Each director moves at once, and then after 2, 4 and 8 s. Undamped, there would be 40 moves.
        match self.summary.claims - claims {
            moves if (1..=4 * site.directors as u64).contains(&moves) => Ok(()),
            moves => Err(Violation(format!("the VIPs moved {moves} times"))),
        }
    }
}
