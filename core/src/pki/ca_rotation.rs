//! CA rotation state machine.
//!
//! Computes the next step, or the members that block it, from the replicated state and each member's reported progress.
//! The state holds only the public CA certificates. The CA keys stay on the directors.
//!
//! ```text
//!   Begin ──> Trust ── all members trust the new CA ──> Sign ── all certificates are reissued ──> Finish
//!             the old CA signs                          the new CA signs                          old CA dropped
//! ```

use std::collections::BTreeSet;

use crate::model::{Member, NodeId};

/// Identifies a CA: the first 20 bytes of the SHA-256 of its public key. Join tokens include it.
pub type Pin = [u8; 20];

/// The public part of a CA.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authority {
    pub pin: Pin,
    /// PEM-encoded CA certificate.
    pub certificate: String,
}

/// Replicated CA state of a fleet that uses the built-in CA.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Authorities {
    /// The current CA. `None` until the first rotation, because the initial CA is stored only in each member's files.
    pub current: Option<Authority>,
    /// The rotation in progress, if any.
    pub rotation: Option<Rotation>,
}

/// A CA rotation in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rotation {
    /// The new CA.
    pub next: Authority,
    /// Whether the new CA already signs certificates.
    pub signs: bool,
    /// Members that the rotation does not wait for. They must join again if they return too late.
    pub without: BTreeSet<NodeId>,
    /// The user who started the rotation.
    pub author: String,
    /// Start time in Unix milliseconds, for display only.
    pub unix_ms: u64,
}

/// A CA rotation step, as stored in the Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RotationStep {
    /// Adds a new CA, which all members must trust alongside the signing CA. Another `Begin` may replace the new CA as
    /// long as it does not sign yet.
    Begin {
        /// The signing CA.
        current: Authority,
        next: Authority,
        author: String,
        /// Start time in Unix milliseconds.
        unix_ms: u64,
    },
    /// Stops waiting for these members.
    Without(BTreeSet<NodeId>),
    /// Makes the new CA the signing CA.
    Sign(Pin),
    /// Ends the rotation. The old CA is no longer trusted.
    Finish(Pin),
}

/// Effect of a rotation step on existing certificates and join tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    None,
    /// The new CA signs. Existing join tokens pin the old CA and become invalid.
    SignerChanged,
    /// Certificates signed by the old CA become invalid.
    OldCaRetired,
}

/// Rotation progress reported by a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeProgress {
    /// Whether the member trusts the new CA.
    pub trusts: bool,
    /// Whether the member has the new CA's key.
    pub has_key: bool,
    /// Whether the member's certificate was issued by the new CA.
    pub certified: bool,
}

/// Why a member blocks the next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RotationBlocker {
    /// The member is unreachable.
    Silent,
    /// The member does not trust the new CA yet.
    Trust,
    /// The member is a director and lacks the new CA's key.
    Key,
    /// The member's certificate is still from the old CA.
    Certificate,
}

/// The leader's next action in a CA rotation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// No rotation is in progress.
    Nothing,
    /// Propose this step.
    Take(RotationStep),
    /// Wait for these members.
    Wait(Vec<(NodeId, RotationBlocker)>),
    /// Restart with another new CA, because all awaited directors are reachable and none has the new CA's key.
    Again,
}

impl Authorities {
    /// Returns the signing CA, or `None` before the first rotation (see [`Self::current`]).
    #[must_use]
    pub fn signer(&self) -> Option<&Authority> {
        let next = self.rotation.as_ref().filter(|rotation| rotation.signs);
        next.map(|rotation| &rotation.next).or(self.current.as_ref())
    }

    /// Returns the CAs that members must trust, the signing CA first.
    #[must_use]
    pub fn trusted(&self) -> Vec<&Authority> {
        let next = self.rotation.as_ref().map(|rotation| &rotation.next);
        let mut all: Vec<_> = self.current.iter().chain(next).collect();
        if self.rotation.as_ref().is_some_and(|rotation| rotation.signs) {
            all.reverse();
        }
        all
    }

    /// Applies a rotation step. A step that is out of order is ignored.
    pub(crate) fn apply_step(&mut self, step: RotationStep) -> Effect {
        match (step, &mut self.rotation) {
            (RotationStep::Begin { .. }, Some(rotation)) if rotation.signs => {}
            (RotationStep::Begin { current, next, author, unix_ms }, in_progress) => {
                let without = in_progress.take().map_or_default(|in_progress| in_progress.without);
                self.current = Some(current);
                *in_progress = Some(Rotation { next, signs: false, without, author, unix_ms });
            }
            (RotationStep::Without(more), Some(rotation)) => rotation.without.extend(more),
            (RotationStep::Sign(pin), Some(rotation))
                if rotation.next.pin == pin && !rotation.signs =>
            {
                rotation.signs = true;
                return Effect::SignerChanged;
            }
            (RotationStep::Finish(pin), Some(rotation))
                if rotation.next.pin == pin && rotation.signs =>
            {
                self.current = self.rotation.take().map(|rotation| rotation.next);
                return Effect::OldCaRetired;
            }
            (RotationStep::Without(_) | RotationStep::Sign(_) | RotationStep::Finish(_), _) => {}
        }
        Effect::None
    }

    /// Returns the leader's next action, given each member's reported `progress` (`None` if it is unreachable).
    #[must_use]
    pub fn next<'a>(
        &self,
        progress: impl Iterator<Item = (&'a Member, Option<NodeProgress>)>,
    ) -> Next {
        let Some(rotation) = &self.rotation else { return Next::Nothing };
        let (mut blockers, mut key_holders, mut unreachable_directors) = (Vec::new(), 0, 0);
        for (member, progress) in progress {
            let (is_director, is_skipped) =
                (member.is_director(), rotation.without.contains(&member.id));
            let blocker = match progress {
                None => Some(RotationBlocker::Silent),
                Some(progress) if rotation.signs => {
                    (!progress.certified).then_some(RotationBlocker::Certificate)
                }
                Some(progress) if !progress.trusts => Some(RotationBlocker::Trust),
                Some(progress) => {
                    (is_director && !progress.has_key).then_some(RotationBlocker::Key)
                }
            };
            key_holders += usize::from(progress.is_some_and(|progress| progress.has_key));
            unreachable_directors += usize::from(is_director && progress.is_none() && !is_skipped);
            blockers.extend(blocker.filter(|_| !is_skipped).map(|blocker| (member.id, blocker)));
        }
        let pin = rotation.next.pin;
        match (rotation.signs, key_holders) {
            (false, 0) if unreachable_directors == 0 => Next::Again,
            _ if !blockers.is_empty() => Next::Wait(blockers),
            (false, _) => Next::Take(RotationStep::Sign(pin)),
            (true, _) => Next::Take(RotationStep::Finish(pin)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;
    use crate::model::Role;

    fn authority(number: u8) -> Authority {
        Authority { pin: [number; 20], certificate: number.to_string() }
    }

    fn begin_step(next: u8) -> RotationStep {
        let (current, next) = (authority(1), authority(next));
        RotationStep::Begin { current, next, author: "local/lvs-1".into(), unix_ms: 7 }
    }

    fn member(id: u64, role: Role) -> Member {
        let address: SocketAddr = "192.0.2.1:7400".parse().unwrap();
        Member {
            id: NodeId(id),
            name: format!("n{id}"),
            roles: [role].into(),
            addresses: vec![address.ip()],
            grpc: address,
            lease: address,
            is_ephemeral: false,
        }
    }

    #[test]
    fn ca_rotation_advances_only_when_no_member_blocks_it() {
        let members = [member(1, Role::Director), member(2, Role::RealServer)];
        let (director, server) = (NodeId(1), NodeId(2));
        let trusts = NodeProgress { trusts: true, ..NodeProgress::default() };
        let with_key = NodeProgress { has_key: true, ..trusts };
        let done = NodeProgress { certified: true, ..with_key };
        let mut authorities = Authorities::default();
        let next = |authorities: &Authorities, progress: [Option<NodeProgress>; 2]| {
            authorities.next(members.iter().zip(progress))
        };
        assert_eq!(next(&authorities, [None, None]), Next::Nothing);
        assert_eq!(authorities.apply_step(begin_step(2)), Effect::None);
        assert_eq!(authorities.signer(), Some(&authority(1)));
        #[rustfmt::skip]
        let cases = [
            // director             real server             next
            ([None,                 Some(trusts)],          Next::Wait(vec![(director, RotationBlocker::Silent)])),
            ([Some(trusts),         Some(trusts)],          Next::Again),
            ([Some(with_key),      Some(NodeProgress::default())], Next::Wait(vec![(server, RotationBlocker::Trust)])),
            ([Some(with_key),      None],                  Next::Wait(vec![(server, RotationBlocker::Silent)])),
            ([Some(with_key),      Some(trusts)],          Next::Take(RotationStep::Sign([2; 20]))),
        ];
        for (progress, expected) in cases {
            assert_eq!(next(&authorities, progress), expected, "{progress:?}");
        }
        assert_eq!(authorities.apply_step(RotationStep::Sign([2; 20])), Effect::SignerChanged);
        assert_eq!(authorities.trusted(), [&authority(2), &authority(1)]);
        let waiting = Next::Wait(vec![(server, RotationBlocker::Certificate)]);
        assert_eq!(next(&authorities, [Some(done), Some(trusts)]), waiting);
        let waiting = Next::Wait(vec![(server, RotationBlocker::Silent)]);
        assert_eq!(next(&authorities, [Some(done), None]), waiting);
        authorities.apply_step(RotationStep::Without([server].into()));
        assert_eq!(
            next(&authorities, [Some(done), None]),
            Next::Take(RotationStep::Finish([2; 20]))
        );
        assert_eq!(authorities.apply_step(RotationStep::Finish([2; 20])), Effect::OldCaRetired);
        assert_eq!(authorities, Authorities { current: Some(authority(2)), rotation: None });
    }

    #[test]
    fn out_of_order_steps_are_ignored() {
        let mut authorities = Authorities::default();
        authorities.apply_step(RotationStep::Sign([2; 20]));
        authorities.apply_step(begin_step(2));
        authorities.apply_step(RotationStep::Finish([2; 20]));
        authorities.apply_step(RotationStep::Sign([3; 20]));
        assert!(authorities.rotation.as_ref().is_some_and(|rotation| !rotation.signs));
        // The new CA's key was lost, so the rotation restarts.
        authorities.apply_step(begin_step(3));
        assert_eq!(authorities.trusted(), [&authority(1), &authority(3)]);
        authorities.apply_step(RotationStep::Sign([3; 20]));
        authorities.apply_step(begin_step(4));
        assert_eq!(authorities.signer(), Some(&authority(3)));
    }

    #[test]
    fn rotation_restarts_if_no_director_has_the_new_key() {
        let mut authorities = Authorities::default();
        authorities.apply_step(begin_step(2));
        authorities.apply_step(RotationStep::Without([NodeId(1)].into()));
        let member = member(1, Role::Director);
        assert_eq!(authorities.next([(&member, None)].into_iter()), Next::Again);
    }
}
