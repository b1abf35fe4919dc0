//! How long after a takeover a director accepts packets in mid-stream, and how long its table may lack connections.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::model::SetName;
use crate::state::State;
use crate::time::Mono;
use crate::vrrp::Master;

/// How long after a planned move to a complete director a packet may lack an entry, as that of a handshake in flight.
const AFTER_PLANNED_MOVE: Duration = Duration::from_secs(10);

/// How long a holder's last word still describes the takeover that follows it.
const LEGACY_LIFETIME: Duration = Duration::from_secs(10);

/// What a standby knows while it has all connections of a group's holder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Legacy {
    /// Until when the holder's own table may lack connections.
    pub uncertain_until: Mono,
    /// When the holder announced a planned move, and until when it would have accepted packets in mid-stream.
    pub planned_move: Option<(Mono, Mono)>,
    /// When the holder's stream ended, if it has.
    pub ended_at: Option<Mono>,
}

/// Follows the VIP groups that this director serves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Takeovers {
    has_started: bool,
    /// The groups that another machine serves or has served, and that this director has not taken over since.
    served_elsewhere: BTreeSet<String>,
    has_foreign_master: bool,
    midstream_until: Mono,
    uncertain_until: Mono,
}

impl Takeovers {
    /// Notices takeovers. `is_held` tells the groups of this director, and `take_legacy` what it has inherited.
    pub fn update(
        &mut self,
        now: Mono,
        state: &State,
        masters: &BTreeMap<String, Master>,
        tcp_timeout: Duration,
        is_held: impl Fn(&str, &SetName) -> bool,
        mut take_legacy: impl FnMut(&str) -> Option<Legacy>,
    ) {
        // The agent does not know what happened before its start, so it counts its first tenure as a takeover.
        let is_first = !std::mem::replace(&mut self.has_started, true);
        let mut served_elsewhere = BTreeSet::new();
        self.has_foreign_master = false;
        for vip in state.declared_document().vips.iter().filter(|it| !it.is_routed()) {
            let is_foreign = vip.trial || masters.get(&vip.name).is_some_and(|it| it.is_foreign());
            let has_had_holder =
                !state.events().reported_state().last_holder(&vip.failover_set).is_empty();
            let was_served = self.served_elsewhere.contains(&vip.name);
            if is_foreign || !is_held(&vip.name, &vip.failover_set) {
                self.has_foreign_master |= is_foreign && !vip.trial;
                if was_served || is_foreign || has_had_holder {
                    served_elsewhere.insert(vip.name.clone());
                }
            } else if was_served || (is_first && has_had_holder) {
                self.take_over(now, take_legacy(&vip.name), tcp_timeout);
            }
        }
        self.served_elsewhere = served_elsewhere;
    }

    fn take_over(&mut self, now: Mono, legacy: Option<Legacy>, tcp_timeout: Duration) {
        let is_recent = |at: Mono| now.since(at) < LEGACY_LIFETIME;
        let legacy = legacy.filter(|it| it.ended_at.is_none_or(is_recent));
        // A connection that has been silent for longer would have lost its entry on the previous holder too.
        let timeout_end = now.after(tcp_timeout);
        let midstream_until = match legacy.and_then(|it| it.planned_move) {
            Some((at, until)) if is_recent(at) => until.max(now.after(AFTER_PLANNED_MOVE)),
            Some(_) | None => timeout_end,
        };
        let uncertain_until = legacy.map_or(timeout_end, |it| it.uncertain_until);
        self.midstream_until = self.midstream_until.max(midstream_until);
        self.uncertain_until = self.uncertain_until.max(uncertain_until);
    }

    /// Whether a takeover is recent, or may come at any moment because a VRRP router outside the fleet is master.
    #[must_use]
    pub fn is_near(&self, now: Mono) -> bool {
        self.has_foreign_master || now < self.midstream_until
    }

    #[must_use]
    pub const fn midstream_until(&self) -> Mono {
        self.midstream_until
    }

    /// Returns until when this director's table may lack idle connections, because it took over without a copy.
    #[must_use]
    pub const fn uncertain_until(&self) -> Mono {
        self.uncertain_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Apply, Candidate, Command};
    use crate::events::Fact;
    use crate::model::{Document, NodeId, Role, Vip};

    const TCP_TIMEOUT: u64 = 900;

    fn at(seconds: u64) -> Mono {
        Mono(0).after(Duration::from_secs(seconds))
    }

    /// Has the group `web`.
    fn state(has_had_holder: bool) -> State {
        let address = "192.0.2.1:7400".parse().unwrap();
        let (name, roles) = ("lvs-1".into(), [Role::Director].into());
        let first = Candidate { name, roles, addresses: vec![], grpc: address, lease: address };
        let vips = vec![Vip::new("web", "eth0", 51, vec![[192, 0, 2, 100].into()])];
        let mut document = Document { vips, ..Document::default() };
        document.fleet.name = "f".into();
        let (author, message) = (String::new(), String::new());
        let apply = Apply { document, expected_revision: None, author, message, unix_ms: 0 };
        let mut state = State::init("f", first);
        state.apply(state.applied() + 1, Command::Apply(apply));
        if has_had_holder {
            let holds = Fact::Holds { node: NodeId(1), why: String::new() };
            state.apply(state.applied() + 1, Command::Observed(vec![holds]));
        }
        state
    }

    fn update(
        it: &mut Takeovers,
        state: &State,
        master: Master,
        held: bool,
        legacy: Option<Legacy>,
    ) {
        let (masters, timeout) =
            ([("web".to_owned(), master)].into(), Duration::from_secs(TCP_TIMEOUT));
        it.update(at(100), state, &masters, timeout, |_, _| held, |_| legacy);
    }

    /// Returns the ends of both times after a standby's takeover at 100 s.
    fn after_takeover(legacy: Option<Legacy>) -> (Mono, Mono) {
        let mut takeovers = Takeovers::default();
        update(&mut takeovers, &state(true), Master::Member, false, None);
        update(&mut takeovers, &state(true), Master::ThisAgent, true, legacy);
        (takeovers.midstream_until(), takeovers.uncertain_until())
    }

    #[test]
    fn planned_move_to_a_complete_director_takes_ten_seconds_or_the_predecessors_rest() {
        let planned =
            |until| Legacy { planned_move: Some((at(99), at(until))), ..Legacy::default() };
        assert_eq!(after_takeover(Some(planned(0))), (at(110), at(0)));
        let uncertain = Legacy { uncertain_until: at(400), ..planned(500) };
        assert_eq!(after_takeover(Some(uncertain)), (at(500), at(400)));
    }

    #[test]
    fn any_other_takeover_takes_one_tcp_timeout() {
        let end = at(100 + TCP_TIMEOUT);
        assert_eq!(after_takeover(None), (end, end));
        let crash = Legacy { ended_at: Some(at(99)), ..Legacy::default() };
        assert_eq!(after_takeover(Some(crash)), (end, at(0)));
        let abandoned = Legacy { planned_move: Some((at(50), at(0))), ..Legacy::default() };
        assert_eq!(after_takeover(Some(abandoned)), (end, at(0)));
        assert_eq!(after_takeover(Some(Legacy { ended_at: Some(at(50)), ..crash })), (end, end));
    }

    #[test]
    fn first_claim_starts_no_time_but_a_restart_does() {
        for (has_had_holder, expected) in [(false, false), (true, true)] {
            let mut takeovers = Takeovers::default();
            update(&mut takeovers, &state(has_had_holder), Master::ThisAgent, true, None);
            update(&mut takeovers, &state(true), Master::ThisAgent, true, None);
            assert_eq!(takeovers.is_near(at(101)), expected);
        }
    }

    #[test]
    fn claim_after_a_foreign_master_is_a_takeover() {
        let mut takeovers = Takeovers::default();
        update(&mut takeovers, &state(false), Master::Router, true, None);
        assert!(takeovers.is_near(at(5000)));
        update(&mut takeovers, &state(false), Master::ThisAgent, true, None);
        assert!(takeovers.is_near(at(999)) && !takeovers.is_near(at(1000)));
    }
}
