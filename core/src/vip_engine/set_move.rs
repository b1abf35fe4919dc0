//! The planned move of a named failover set. Its messages are heartbeats, which repeat until the next step is reached.
//!
//! ```text
//! holder                                  successor
//!   serves          ──── Offering ───▶    waits for the holder's revision, and programs its table
//!   falls silent    ◀───── Ready ─────
//!   still forwards  ──── Yielded ────▶    claims and announces
//!   releases        ◀──── Holding ────
//! ```
//!
//! If the successor does not answer, the holder keeps the set, or resumes without having released it.

use std::time::Duration;

use super::effect::Effect;
use super::engine::Engine;
use super::group::Group;
use super::heartbeat::{Beat, Heartbeat};
use super::named_set::NamedSet;
use crate::model::{NodeId, SetName};
use crate::time::Mono;

/// Time for the successor to apply the holder's revision and program its table, unless five promises are longer.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(3);

/// The reason why a named set was not handed over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MoveError {
    #[error("this node does not hold the failover set")]
    NotHolder,
    #[error("it is not another voting director of the failover set")]
    InvalidTarget,
    #[error("another move of the failover set is in progress")]
    InProgress,
    #[error(
        "it did not become ready in time: it must be eligible, have applied the latest revision, and exchange \
         heartbeats with the holder"
    )]
    NotReady,
    #[error("it was ready, but did not claim the VIPs")]
    NotClaimed,
}

/// A move from this node.
#[derive(Clone, Copy, Debug)]
pub(super) struct OutgoingMove {
    to: NodeId,
    expires_at: Mono,
    /// The successor's token and the mask of unserved groups, once this node is silent.
    yielded: Option<(u64, u64)>,
}

impl OutgoingMove {
    pub(super) const fn deadline(self) -> Mono {
        self.expires_at
    }
}

/// A move to this node.
#[derive(Clone, Copy, Debug)]
pub(super) struct IncomingMove {
    holder: NodeId,
    token: u64,
    expires_at: Mono,
    /// When the holder's `Yielded` arrived, and its mask, until it has been acted on.
    pending_claim: Option<(Mono, u64)>,
    has_claimed: bool,
}

impl IncomingMove {
    pub(super) fn deadline(self) -> Mono {
        self.pending_claim.map_or(self.expires_at, |(at, _)| at)
    }
}

impl Engine {
    /// Returns the director from which this node has just taken `set` in a planned move, if any.
    #[must_use]
    pub fn handed_over_by(&self, set: &SetName) -> Option<NodeId> {
        self.named.sets.get(set)?.incoming.filter(|it| it.has_claimed).map(|it| it.holder)
    }

    pub(super) fn begin_move(
        &mut self,
        now: Mono,
        name: SetName,
        to: NodeId,
        out: &mut Vec<Effect>,
    ) {
        let is_valid_target = self.settings.of_set(&name).other_directors.contains(&to)
            && self.settings.voters.contains(&to);
        let error = match self.named.sets.get_mut(&name).filter(|set| set.is_held()) {
            None => MoveError::NotHolder,
            Some(_) if !is_valid_target => MoveError::InvalidTarget,
            Some(set)
                if set.outgoing.is_some() || set.incoming.is_some_and(|it| !it.has_claimed) =>
            {
                MoveError::InProgress
            }
            Some(set) => {
                let expires_at = now.after(PREPARE_TIMEOUT.max(self.settings.promise * 5));
                (set.outgoing, set.incoming) =
                    (Some(OutgoingMove { to, expires_at, yielded: None }), None);
                return;
            }
        };
        out.push(Effect::MoveEnded { set: name, to, result: Err(error) });
    }

    /// Returns what this node has to say about a move of the set, if anything.
    pub(super) fn move_beat(&self, set: &NamedSet) -> Option<Beat> {
        if let Some(OutgoingMove { to, yielded, .. }) = set.outgoing {
            return Some(yielded.map_or(Beat::Offering { to }, |(token, unserved)| {
                Beat::Yielded { to, token, unserved }
            }));
        }
        let IncomingMove { holder, token, has_claimed, .. } =
            set.incoming.filter(|_| set.is_table_ready)?;
        // The previous holder forwards until every group is announced.
        let is_unfinished = |group: &Group| group.is_about_to_claim() || group.is_partly_claimed();
        let is_complete = has_claimed && set.is_held() && !self.groups_of(set).any(is_unfinished);
        (!is_complete).then_some(Beat::Ready { holder, token })
    }

    /// Handles another director's `beat` for the set.
    pub(super) fn advance_moves(
        &mut self,
        now: Mono,
        (name, set): (&SetName, &mut NamedSet),
        (heartbeat, beat): (&Heartbeat, Beat),
        out: &mut Vec<Effect>,
    ) {
        let (own_id, sender) = (self.lease.id(), heartbeat.sender);
        let promise = self.settings.promise.max(heartbeat.promise);
        let expires_at = now.after(promise);
        let incoming = set.incoming.filter(|it| it.holder == sender && now < it.expires_at);
        let outgoing = set.outgoing.filter(|it| it.to == sender);
        match beat {
            Beat::Offering { to } if to == own_id => {
                let is_able = self.settings.of_set(name).is_eligible
                    && self.named.revision >= heartbeat.revision
                    && set.outgoing.is_none();
                if is_able && (incoming.is_some() || set.incoming.is_none()) {
                    let token = incoming.map_or(now.0, |it| it.token);
                    set.incoming = Some(IncomingMove {
                        holder: sender,
                        token,
                        expires_at,
                        pending_claim: None,
                        has_claimed: false,
                    });
                }
            }
            Beat::Ready { holder, token } if holder == own_id => {
                if outgoing.is_some_and(|it| it.yielded.is_none()) {
                    let mut unserved = 0;
                    self.for_each_group_of(set, now, out, |group, context| {
                        unserved |= group.yield_to_successor(context);
                    });
                    let (expires_at, yielded) = (now.after(promise * 2), Some((token, unserved)));
                    set.outgoing = Some(OutgoingMove { to: sender, expires_at, yielded });
                }
            }
            Beat::Yielded { to, token, unserved } if to == own_id => {
                if let Some(incoming) = incoming.filter(|it| it.token == token) {
                    set.incoming = Some(IncomingMove {
                        expires_at,
                        pending_claim: Some((now, unserved)),
                        ..incoming
                    });
                }
            }
            Beat::Holding | Beat::Offering { .. } => {
                set.incoming.take_if(|it| it.holder == sender);
                if outgoing.is_some_and(|it| it.yielded.is_some()) {
                    self.for_each_group_of(set, now, out, Group::finish_handover);
                    end_move(name, set, Ok(()), out);
                }
            }
            Beat::Ready { .. } | Beat::Yielded { .. } => {}
        }
    }

    pub(super) fn run_move_timers(
        &mut self,
        (now, polled_at): (Mono, Mono),
        name: &SetName,
        set: &mut NamedSet,
        out: &mut Vec<Effect>,
    ) {
        let is_eligible = self.settings.of_set(name).is_eligible;
        set.incoming.take_if(|it| it.expires_at <= now || !is_eligible);
        // The previous holder's last adverts had to be read first, or they would make this node release.
        if let Some(incoming) = &mut set.incoming
            && let Some((_, unserved)) = incoming.pending_claim.take_if(|(at, _)| *at <= polled_at)
        {
            (incoming.has_claimed, set.interim_until) = (true, None);
            self.for_each_group_of(set, now, out, |group, context| {
                group.succeed_holder(unserved, context);
            });
        }
        let Some(OutgoingMove { expires_at, yielded, .. }) = set.outgoing else { return };
        if yielded.is_none() && !set.is_held() {
            end_move(name, set, Err(MoveError::NotHolder), out);
        } else if yielded.is_none() && expires_at <= now {
            end_move(name, set, Err(MoveError::NotReady), out);
        } else if expires_at <= now {
            let mut is_replaced = false;
            self.for_each_group_of(set, now, out, |group, context| {
                is_replaced |= group.time_out_handover(context);
            });
            end_move(name, set, if is_replaced { Ok(()) } else { Err(MoveError::NotClaimed) }, out);
        }
    }
}

fn end_move(
    name: &SetName,
    set: &mut NamedSet,
    result: Result<(), MoveError>,
    out: &mut Vec<Effect>,
) {
    if let Some(OutgoingMove { to, .. }) = set.outgoing.take() {
        out.push(Effect::MoveEnded { set: name.clone(), to, result });
    }
}
