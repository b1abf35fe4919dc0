//! The holder's periodic probes of its own addresses, which find strangers before a failover depends on it.
//!
//! All addresses of an interface take turns, so that the probes stay below the ARP rate limits of switches.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::Group;
use crate::time::Mono;
use crate::vip_engine::context::Context;
use crate::vip_engine::effect::GroupEffect;

/// Interval between the probes of one address, unless `garp.interval` makes it longer.
const INTERVAL: Duration = Duration::from_secs(10);
/// Time between two turns while all fit into the interval.
const MAX_SPACING: Duration = Duration::from_millis(250);
/// With more addresses, several share a turn, because each turn wakes the lease thread.
const MAX_TURNS: usize = 100;
/// Time without probes after a renewed claim, so that a rival's reaction is not dismissed as a reply.
const RENEWAL_DELAY: Duration = Duration::from_secs(1);
/// Time in which a claim counts as the reply to a probe.
pub(super) const REPLY_TIMEOUT: Duration = Duration::from_millis(200);

/// A group's turns among the addresses of its interface.
#[derive(Clone, Copy, Debug)]
struct Pace {
    /// Number of addresses before the group's first.
    position: usize,
    addresses_per_turn: usize,
    spacing: Duration,
    period: Duration,
}

impl Pace {
    fn new(position: usize, total: usize, min_spacing: Duration) -> Self {
        let addresses_per_turn =
            if min_spacing.is_zero() { total.div_ceil(MAX_TURNS).max(1) } else { 1 };
        let turns = u32::try_from(total.div_ceil(addresses_per_turn)).unwrap_or(u32::MAX).max(1);
        let spacing = (INTERVAL / turns).min(MAX_SPACING).max(min_spacing);
        Self { position, addresses_per_turn, spacing, period: INTERVAL.max(spacing * turns) }
    }

    /// Returns the time from the start of a survey to the turn of the group's address with this index.
    fn offset(&self, index: usize) -> Duration {
        self.spacing * u32::try_from((self.position + index) / self.addresses_per_turn).unwrap_or(0)
    }
}

impl Default for Pace {
    fn default() -> Self {
        Self::new(0, 1, Duration::ZERO)
    }
}

#[derive(Debug, Default)]
pub(super) struct Survey {
    pace: Pace,
    starts_at: Mono,
    next_index: usize,
    paused_until: Mono,
    /// The latest probes, oldest first.
    probed: Vec<(IpAddr, Mono)>,
}

impl Survey {
    pub(super) const fn period(&self) -> Duration {
        self.pace.period
    }

    /// A renewed claim does not restart the interval, because warnings would expire before the next survey.
    pub(super) fn postpone(&mut self, now: Mono, is_renewal: bool) {
        self.paused_until = now.after(RENEWAL_DELAY);
        if !is_renewal {
            (self.starts_at, self.next_index) = (now.after(INTERVAL), 0);
        }
    }

    pub(super) fn record_probe(&mut self, address: IpAddr, now: Mono) {
        self.probed.retain(|(_, at)| now.since(*at) < REPLY_TIMEOUT);
        self.probed.push((address, now));
    }

    pub(super) fn awaits_reply(&self, now: Mono, address: IpAddr) -> bool {
        self.probed.iter().any(|(it, at)| *it == address && now.since(*at) < REPLY_TIMEOUT)
    }
}

/// Assigns the turns on each interface. Call it after the groups have changed.
pub(in crate::vip_engine) fn pace_surveys<'a>(groups: impl Iterator<Item = &'a mut Group>) {
    let mut by_interface = BTreeMap::<String, Vec<&mut Group>>::new();
    for group in groups.filter(|it| it.vip.probe) {
        by_interface.entry(group.vip.interface.clone()).or_default().push(group);
    }
    for groups in by_interface.into_values() {
        let total = groups.iter().map(|it| it.vip.addresses.len()).sum();
        let min_spacing = groups.iter().map(|it| it.vip.garp.interval).max().unwrap_or_default();
        let mut position = 0;
        for group in groups {
            group.survey.pace = Pace::new(position, total, min_spacing);
            position += group.vip.addresses.len();
        }
    }
}

impl Group {
    pub(super) fn survey_deadline(&self) -> Option<Mono> {
        let Survey { pace, starts_at, next_index, paused_until, .. } = &self.survey;
        (self.vip.probe && self.is_serving())
            .then(|| starts_at.after(pace.offset(*next_index)).max(*paused_until))
    }

    pub(super) fn survey_if_due(&mut self, context: &mut Context<'_>) {
        let (now, pace) = (context.now, self.survey.pace);
        if self.survey_deadline().is_none_or(|deadline| now < deadline) {
            return;
        }
        let turn = pace.offset(self.survey.next_index);
        while pace.offset(self.survey.next_index) == turn
            && let Some(&address) = self.vip.addresses.get(self.survey.next_index)
        {
            self.survey.next_index += 1;
            if self.may_use(address) {
                self.survey.record_probe(address, now);
                context.emit(GroupEffect::Probe(address));
            }
        }
        // A late survey catches up at twice the rate.
        let survey = &mut self.survey;
        survey.paused_until = now.after(self.vip.garp.interval.max(pace.spacing / 2));
        if survey.next_index >= self.vip.addresses.len() {
            let next_start = survey.starts_at.after(pace.period).max(now.before(pace.offset(0)));
            (survey.starts_at, survey.next_index) = (next_start, 0);
        }
    }
}
