//! Which authority signs the fleet's certificates, and how far its replacement by another one is.
//!
//! *In*: what the fleet has agreed on, and what each member says of itself. *Out*: the next step, or whom it waits for. Certificates of authorities are
//! public; their keys are on directors, and never here.
//!
//! ```text
//!   Begin ──> Trust ── every member trusts the new one ──> Sign ── every certificate is by the new one ──> Finish
//!             the old one signs                            the new one signs                               the old one is gone
//! ```

use std::collections::BTreeSet;

use crate::model::{Member, NodeId};

/// By which an authority is known: the beginning of the SHA-256 of its public key, which tokens have, too.
pub type Pin = [u8; 20];

/// An authority, as everybody may see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authority {
    /// Tells it from others.
    pub pin: Pin,
    /// PEM.
    pub certificate: String,
}

/// The authorities of a fleet that makes its own certificates, as replicated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Authorities {
    /// `None` until the first replacement: the one that the fleet was started with is in each member's files alone.
    pub current: Option<Authority>,
    /// A replacement that is under way.
    pub rotation: Option<Rotation>,
}

/// One authority takes the place of another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rotation {
    /// The new one.
    pub next: Authority,
    /// Whether the new one signs.
    pub signs: bool,
    /// Members that are not waited for. They have to join again if they come back too late.
    pub without: BTreeSet<NodeId>,
    /// Who wanted it.
    pub author: String,
    /// When, in milliseconds since 1970; for people.
    pub unix_ms: u64,
}

/// One step, as the log has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RotationStep {
    /// A new authority is there, which everybody is to trust beside the one that signs. Before the new one signs, another one may take its place.
    Begin {
        /// The one that signs.
        current: Authority,
        /// The new one.
        next: Authority,
        /// Who wants it.
        author: String,
        /// When, in milliseconds since 1970.
        unix_ms: u64,
    },
    /// These members are not waited for.
    Without(BTreeSet<NodeId>),
    /// The new one signs from now on.
    Sign(Pin),
    /// The old one is not trusted any more.
    Finish(Pin),
}

/// What a step means for certificates and tokens that there are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Nothing.
    None,
    /// Another authority signs. Tokens name the old one, and are void.
    Signs,
    /// What the old authority has signed is void.
    Ended,
}

/// What a member has said of itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeProgress {
    /// It trusts the new authority.
    pub trusts: bool,
    /// It has the new authority's key.
    pub has_key: bool,
    /// Its certificate is by the new authority.
    pub certified: bool,
}

/// Why a member blocks the next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RotationBlocker {
    /// It does not answer.
    Silent,
    /// It does not trust the new authority yet.
    Trust,
    /// It is a director without the new authority's key.
    Key,
    /// Its certificate is still by the old one.
    Certificate,
}

/// What is to be done now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// Nothing: no replacement is under way.
    Nothing,
    /// That step.
    Take(RotationStep),
    /// To wait for these members.
    Wait(Vec<(NodeId, RotationBlocker)>),
    /// To begin again: every director that is waited for answers, and none has the new authority's key.
    Again,
}

impl Authorities {
    /// The one that signs; `None`: see [`Self::current`].
    #[must_use]
    pub fn signer(&self) -> Option<&Authority> {
        let next = self.rotation.as_ref().filter(|rotation| rotation.signs);
        next.map(|rotation| &rotation.next).or(self.current.as_ref())
    }

    /// Every one that members are to trust, the one that signs first.
    #[must_use]
    pub fn trusted(&self) -> Vec<&Authority> {
        let next = self.rotation.as_ref().map(|rotation| &rotation.next);
        let mut all: Vec<_> = self.current.iter().chain(next).collect();
        if self.rotation.as_ref().is_some_and(|rotation| rotation.signs) {
            all.reverse();
        }
        all
    }

    /// Takes a step, if it follows the last one.
    pub(crate) fn take(&mut self, turn: RotationStep) -> Effect {
        match (turn, &mut self.rotation) {
            (RotationStep::Begin { .. }, Some(rotation)) if rotation.signs => {}
            (RotationStep::Begin { current, next, author, unix_ms }, before) => {
                let without = before.take().map(|before| before.without).unwrap_or_default();
                self.current = Some(current);
                *before = Some(Rotation { next, signs: false, without, author, unix_ms });
            }
            (RotationStep::Without(more), Some(rotation)) => rotation.without.extend(more),
            (RotationStep::Sign(pin), Some(rotation))
                if rotation.next.pin == pin && !rotation.signs =>
            {
                rotation.signs = true;
                return Effect::Signs;
            }
            (RotationStep::Finish(pin), Some(rotation))
                if rotation.next.pin == pin && rotation.signs =>
            {
                self.current = self.rotation.take().map(|rotation| rotation.next);
                return Effect::Ended;
            }
            (RotationStep::Without(_) | RotationStep::Sign(_) | RotationStep::Finish(_), _) => {}
        }
        Effect::None
    }

    /// The next step. `said`: what each member says of itself, `None` if it does not answer.
    #[must_use]
    pub fn next<'a>(&self, said: impl Iterator<Item = (&'a Member, Option<NodeProgress>)>) -> Next {
        let Some(rotation) = &self.rotation else { return Next::Nothing };
        let (mut lacking, mut keys, mut silent_directors) = (Vec::new(), 0, 0);
        for (member, said) in said {
            let (director, spared) = (member.is_director(), rotation.without.contains(&member.id));
            let lack = match said {
                None => Some(RotationBlocker::Silent),
                Some(said) if rotation.signs => {
                    (!said.certified).then_some(RotationBlocker::Certificate)
                }
                Some(said) if !said.trusts => Some(RotationBlocker::Trust),
                Some(said) => (director && !said.has_key).then_some(RotationBlocker::Key),
            };
            keys += usize::from(said.is_some_and(|said| said.has_key));
            silent_directors += usize::from(director && said.is_none() && !spared);
            lacking.extend(lack.filter(|_| !spared).map(|lack| (member.id, lack)));
        }
        let pin = rotation.next.pin;
        match (rotation.signs, keys) {
            (false, 0) if silent_directors == 0 => Next::Again,
            _ if !lacking.is_empty() => Next::Wait(lacking),
            (false, _) => Next::Take(RotationStep::Sign(pin)),
            (true, _) => Next::Take(RotationStep::Finish(pin)),
        }
    }
}

// Names of earlier releases.
#[doc(hidden)]
pub use {NodeProgress as Said, RotationBlocker as Lack, RotationStep as Turn};

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;
    use crate::model::Role;

    fn authority(number: u8) -> Authority {
        Authority { pin: [number; 20], certificate: number.to_string() }
    }

    fn begin(next: u8) -> RotationStep {
        let (current, next) = (authority(1), authority(next));
        RotationStep::Begin { current, next, author: "local/lvs-1".into(), unix_ms: 7 }
    }

    fn member(id: u64, role: Role) -> Member {
        let at: SocketAddr = "192.0.2.1:7400".parse().unwrap();
        Member {
            id: NodeId(id),
            name: format!("n{id}"),
            roles: [role].into(),
            addresses: vec![at.ip()],
            grpc: at,
            lease: at,
        }
    }

    #[test]
    fn each_step_waits_for_every_member_and_names_those_it_waits_for() {
        let members = [member(1, Role::Director), member(2, Role::RealServer)];
        let (director, server) = (NodeId(1), NodeId(2));
        let trusts = NodeProgress { trusts: true, ..NodeProgress::default() };
        let entrusted = NodeProgress { has_key: true, ..trusts };
        let done = NodeProgress { certified: true, ..entrusted };
        let mut authorities = Authorities::default();
        let next = |authorities: &Authorities, said: [Option<NodeProgress>; 2]| {
            authorities.next(members.iter().zip(said))
        };
        assert_eq!(next(&authorities, [None, None]), Next::Nothing);
        assert_eq!(authorities.take(begin(2)), Effect::None);
        assert_eq!(authorities.signer(), Some(&authority(1)));
        #[rustfmt::skip]
        let cases = [
            // director             real server             next
            ([None,                 Some(trusts)],          Next::Wait(vec![(director, RotationBlocker::Silent)])),
            ([Some(trusts),         Some(trusts)],          Next::Again),
            ([Some(entrusted),      Some(NodeProgress::default())], Next::Wait(vec![(server, RotationBlocker::Trust)])),
            ([Some(entrusted),      None],                  Next::Wait(vec![(server, RotationBlocker::Silent)])),
            ([Some(entrusted),      Some(trusts)],          Next::Take(RotationStep::Sign([2; 20]))),
        ];
        for (said, expected) in cases {
            assert_eq!(next(&authorities, said), expected, "{said:?}");
        }
        assert_eq!(authorities.take(RotationStep::Sign([2; 20])), Effect::Signs);
        assert_eq!(authorities.trusted(), [&authority(2), &authority(1)]);
        let waiting = Next::Wait(vec![(server, RotationBlocker::Certificate)]);
        assert_eq!(next(&authorities, [Some(done), Some(trusts)]), waiting);
        let waiting = Next::Wait(vec![(server, RotationBlocker::Silent)]);
        assert_eq!(next(&authorities, [Some(done), None]), waiting);
        authorities.take(RotationStep::Without([server].into()));
        assert_eq!(
            next(&authorities, [Some(done), None]),
            Next::Take(RotationStep::Finish([2; 20]))
        );
        assert_eq!(authorities.take(RotationStep::Finish([2; 20])), Effect::Ended);
        assert_eq!(authorities, Authorities { current: Some(authority(2)), rotation: None });
    }

    #[test]
    fn no_step_is_left_out_and_none_is_taken_back() {
        let mut authorities = Authorities::default();
        authorities.take(RotationStep::Sign([2; 20]));
        authorities.take(begin(2));
        authorities.take(RotationStep::Finish([2; 20]));
        authorities.take(RotationStep::Sign([3; 20]));
        assert!(authorities.rotation.as_ref().is_some_and(|rotation| !rotation.signs));
        // Its key was lost.
        authorities.take(begin(3));
        assert_eq!(authorities.trusted(), [&authority(1), &authority(3)]);
        authorities.take(RotationStep::Sign([3; 20]));
        authorities.take(begin(4));
        assert_eq!(authorities.signer(), Some(&authority(3)));
    }

    #[test]
    fn nobody_signs_with_a_key_that_nobody_has() {
        let mut authorities = Authorities::default();
        authorities.take(begin(2));
        authorities.take(RotationStep::Without([NodeId(1)].into()));
        let member = member(1, Role::Director);
        assert_eq!(authorities.next([(&member, None)].into_iter()), Next::Again);
    }
}
