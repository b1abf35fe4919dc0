//! What each command does.

use super::State;
use super::event_log::Weighed;
use crate::command::{Act, Command, Outcome, Rejection};
use crate::model::Pool;
use crate::pki::ca_rotation::Effect;
use crate::version::Feature;

impl State {
    /// Applies one committed entry that does not say when it was proposed. Total and deterministic: it depends on nothing but the state and the command.
    ///
    /// # Panics
    ///
    /// If `index` does not come after the last applied one: the log is then broken, and going on would make nodes disagree. Gaps are
    /// legal, because entries that carry no command are not applied here.
    pub fn apply(&mut self, index: u64, command: Command) -> Outcome {
        self.apply_at(index, 0, command)
    }

    /// The same of an entry that was proposed at that moment, by the leader's wall clock, in milliseconds since 1970. It dates events and decides nothing
    /// else.
    ///
    /// # Panics
    ///
    /// As [`Self::apply`].
    pub fn apply_at(&mut self, index: u64, unix_ms: u64, command: Command) -> Outcome {
        self.skip(index);
        self.record_change(&command, None);
        self.apply_locally(unix_ms, command)
    }

    /// Applies a command that is not in the log. The result is one node's view, and must never be stored or replicated.
    pub fn apply_locally(&mut self, unix_ms: u64, command: Command) -> Outcome {
        let (had_events, weighed) = (self.keeps_events(), Weighed::after(&command));
        let revision = self.revision();
        let outcome = self.perform(command, unix_ms);
        if self.revision() != revision {
            self.routes.keep_only(self.history.document());
        }
        self.short = self.weighed();
        self.conclude(if had_events { weighed } else { Weighed::All }, unix_ms);
        outcome
    }

    const fn keeps_events(&self) -> bool {
        self.version >= Feature::Events.level()
    }

    /// Keeps what the entry made happen, if every member does.
    pub(super) fn conclude(&mut self, weighed: Weighed, unix_ms: u64) {
        let mut events = std::mem::take(&mut self.events);
        if self.keeps_events() {
            let weight = |pool: &Pool| (self.up(pool), self.needed(pool));
            events.conclude(self.document(), &weighed, unix_ms, weight);
        } else {
            events.withhold();
        }
        self.events = events;
    }

    pub(super) fn perform(&mut self, command: Command, unix_ms: u64) -> Outcome {
        match command {
            Command::Asked { act, command } => {
                self.asked(act, command.map(|command| *command), unix_ms)
            }
            Command::AddOperator { operator, unix_ms } => {
                match self.operators.add(operator, unix_ms) {
                    true => Outcome::Noted,
                    false => Outcome::Rejected(Rejection::TooManyOperators),
                }
            }
            Command::RevokeOperator { which } => match self.operators.revoke(&which) {
                true => Outcome::Noted,
                false => Outcome::Rejected(Rejection::UnknownOperator { which }),
            },
            Command::Apply(apply) => {
                let outcome = self.settle(apply.author.clone(), |state| state.replace(apply));
                outcome.unwrap_or_else(Outcome::Rejected)
            }
            Command::Amend(amend) => {
                let outcome = self.settle(amend.author.clone(), |state| state.amend(amend));
                outcome.unwrap_or_else(Outcome::Rejected)
            }
            Command::Try(tried) => self.attempt(tried, unix_ms).unwrap_or_else(Outcome::Rejected),
            Command::Trial { revision, fate } => {
                self.judge(revision, fate, unix_ms).unwrap_or_else(Outcome::Rejected)
            }
            Command::Admit(candidate) => Outcome::Admitted { id: self.admit(candidate) },
            Command::Remove { name, vacates } => {
                self.remove(name, vacates).unwrap_or_else(Outcome::Rejected)
            }
            Command::Enrol(enrol) => self.enrol(enrol).unwrap_or_else(Outcome::Rejected),
            Command::CreateToken { token, unix_ms } => {
                if self.allows(Feature::TokenEviction) {
                    self.doors.make_room(unix_ms);
                }
                match self.doors.create(token, unix_ms) {
                    true => Outcome::Noted,
                    false => Outcome::Rejected(Rejection::TooManyTokens),
                }
            }
            Command::RevokeToken { id } => match self.doors.revoke(&id) {
                Ok(()) => Outcome::Noted,
                Err(refusal) => Outcome::Rejected(refusal.into()),
            },
            Command::Ready(readiness) => self.note_readiness(readiness),
            Command::Reports(reports) => {
                reports.into_iter().for_each(|readiness| drop(self.note_readiness(readiness)));
                Outcome::Noted
            }
            Command::Health(changes) => self.note_health(changes),
            Command::Ratings(ratings) => {
                self.note_ratings(ratings);
                Outcome::Noted
            }
            Command::Shares(shares) => {
                self.shares.take(shares);
                Outcome::Noted
            }
            Command::Discovered(discovered) => {
                let before = self.before(&self.document().pools);
                let outcome = self.note_discovered(discovered);
                self.hold_newcomers(before);
                outcome
            }
            Command::Drain { places, drain } => self.say(&places, |said, events| {
                said.drain(&places, drain.as_ref(), events);
            }),
            Command::Rebooted { places } => {
                self.say(&places, |said, events| said.rebooted(&places, events))
            }
            Command::Override { places, said: new } => {
                self.say(&places, |said, _| said.overrides.set(&places, new.as_ref()))
            }
            Command::EndOverrides { unix_ms } => {
                self.say(&self.said.over(unix_ms), |said, _| said.overrides.end(unix_ms))
            }
            Command::Authority(turn) => {
                match self.authorities.take(turn) {
                    Effect::None => {}
                    Effect::Signs => {
                        self.doors.revoke_all();
                        self.operators.mark_outgoing(self.authorities.signer().map(|it| it.pin));
                    }
                    Effect::Ended => self.operators.forget_outgoing(),
                }
                Outcome::Noted
            }
            Command::LeaseKey(step) => {
                self.lease_keys.take(step, self.last_to_leave());
                Outcome::Noted
            }
            Command::Routes { node, mut reports } => {
                reports.retain(|it| self.document().routed().any(|vip| vip.name == it.group));
                if let Some(director) = self.members.get(&node) {
                    self.routes.note(&director.name, reports, self.applied, &mut self.events);
                }
                Outcome::Noted
            }
            Command::DrainDirector { name, .. } if self.member_by_name(&name).is_none() => {
                Outcome::Rejected(Rejection::UnknownNode { name })
            }
            Command::DrainDirector { name, drain } => {
                match drain {
                    Some(drain) => self.routes.drains.insert(name, drain),
                    None => self.routes.drains.remove(&name),
                };
                Outcome::Noted
            }
            Command::SetFleetId(id) => {
                self.fleet_id.get_or_insert(id);
                Outcome::Noted
            }
            Command::Merge(merge) => {
                self.merge(&merge);
                Outcome::Noted
            }
            Command::Finalize { level } => {
                self.raise(level);
                Outcome::Noted
            }
            Command::Seen(facts) => {
                self.raise(Feature::Events.level());
                self.events.learn(facts, &self.members, unix_ms);
                Outcome::Noted
            }
        }
    }

    /// Does what an operator asked for, and remembers who it was unless nothing came of it.
    fn asked(&mut self, act: Act, command: Option<Command>, unix_ms: u64) -> Outcome {
        self.raise(Feature::Audit.level());
        if let Some(outcome) = self.answered.of(&act.author, &act.request) {
            return outcome;
        }
        let revision = self.revision();
        let outcome = command.map_or(Outcome::Noted, |command| self.perform(command, unix_ms));
        self.answered.note(&act, &outcome);
        match outcome {
            Outcome::Applied { .. } => self.history.came_from(act.from),
            Outcome::Admitted { .. } | Outcome::Removed { .. } | Outcome::Noted => {
                self.acts.push(revision, act);
            }
            Outcome::Unchanged { .. } | Outcome::Rejected(_) => {}
        }
        outcome
    }
}
