//! Rotation of the HMAC key for lease datagrams, needed after a node that has the key leaves the fleet.
//!
//! Computes the next step from the replicated state and the key IDs that each member reports. The secrets are never in
//! the Raft log. Members fetch them from each other, and reject requests from removed nodes.
//!
//! ```text
//!   Offer ──> all members fetch the new key ──> Use ──> all members sign with it ──> Retire
//!             both accepted, the old key signs          both accepted                old key rejected
//! ```

use crate::model::NodeId;

/// Identifies a lease key without revealing its secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyName {
    /// Key ID, sent in each datagram.
    pub id: u32,
    /// SHA-256 of the secret.
    pub digest: [u8; 32],
}

/// The fleet's lease keys, as replicated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaseKeys {
    /// The current key. `None` until the first rotation: members then use the key that they received when joining.
    pub current: Option<KeyName>,
    /// The key being rotated in, if any.
    pub next: Option<NextKey>,
    /// The last node removed before the current key was created. A later removal requires a new key.
    pub made_after: Option<NodeId>,
}

/// A lease key that is being rotated in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NextKey {
    pub key: KeyName,
    /// Whether members already sign datagrams with this key.
    pub seals: bool,
    /// The last node removed before this key was created. A later removal requires another key.
    pub made_after: Option<NodeId>,
}

/// A lease key rotation step, as stored in the Raft log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyStep {
    /// Announces a new key for members to fetch. Another offer may replace a key that is not in use yet, because the
    /// node that created it may have lost it.
    Offer(KeyName),
    /// Makes the key with this ID the signing key.
    Use(u32),
    /// Completes the rotation to the key with this ID. The old key is no longer accepted.
    Retire(u32),
}

/// The leader's next action in a lease key rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextStep {
    /// No rotation is needed, because no removed node has the current key.
    Nothing,
    /// Generate a key and offer it.
    Make,
    /// Propose this step.
    Take(KeyStep),
    /// Wait for members to catch up.
    Wait,
}

impl LeaseKeys {
    /// Returns the signing key, or `None` if that is still the initial key (see [`Self::current`]).
    #[must_use]
    pub(crate) fn signing_key(&self) -> Option<KeyName> {
        self.next.filter(|next| next.seals).map(|next| next.key).or(self.current)
    }

    /// Returns the key IDs in `held` that are not retired, the signing key first. IDs increase, so those below the
    /// current key's are retired. An ID newer than any in this state is kept, because this state must be lagging.
    #[must_use]
    pub fn active_ids(&self, held: impl IntoIterator<Item = u32>) -> Vec<u32> {
        let is_retired = |id: &u32| self.current.is_some_and(|current| *id < current.id);
        let mut ids: Vec<u32> = held.into_iter().filter(|id| !is_retired(id)).collect();
        ids.sort_unstable();
        let signing_index =
            self.signing_key().and_then(|key| ids.iter().position(|id| *id == key.id));
        if let Some(index) = signing_index {
            ids[..=index].rotate_right(1);
        }
        ids
    }

    /// Returns the keys that every member must have: the current key and the next key.
    pub fn required_keys(&self) -> impl Iterator<Item = KeyName> {
        self.current.into_iter().chain(self.next.map(|next| next.key))
    }

    /// Applies a rotation step. A step that is out of order is ignored.
    pub(crate) fn apply_step(&mut self, step: KeyStep, last_removed: Option<NodeId>) {
        match (step, &mut self.next) {
            (KeyStep::Offer(_), Some(next)) if next.seals => {}
            (KeyStep::Offer(key), next) => {
                *next = Some(NextKey { key, seals: false, made_after: last_removed });
            }
            (KeyStep::Use(id), Some(next)) if next.key.id == id => next.seals = true,
            (KeyStep::Retire(id), Some(next)) if next.key.id == id && next.seals => {
                (self.current, self.made_after) = (Some(next.key), next.made_after);
                self.next = None;
            }
            (KeyStep::Use(_) | KeyStep::Retire(_), _) => {}
        }
    }

    /// Returns the leader's next action. `reported_ids` has each member's key IDs, the signing key first, or `None` for
    /// an unreachable member. Unless `wait_for_unreachable` is set, unreachable members are skipped and fetch the key
    /// when they return.
    #[must_use]
    pub fn next<'a>(
        &self,
        last_removed: Option<NodeId>,
        reported_ids: impl Iterator<Item = Option<&'a [u32]>>,
        wait_for_unreachable: bool,
    ) -> NextStep {
        let Some(next) = self.next else {
            let is_exposed = last_removed.is_some() && last_removed != self.made_after;
            return if is_exposed { NextStep::Make } else { NextStep::Nothing };
        };
        let id = next.key.id;
        let (mut ready, mut key_holders) = (true, 0);
        for ids in reported_ids {
            let has_key = ids.is_some_and(|ids| ids.contains(&id));
            key_holders += usize::from(has_key);
            ready &= match ids {
                None => !wait_for_unreachable,
                Some(ids) if next.seals => ids.first() == Some(&id),
                Some(_) => has_key,
            };
        }
        match (next.seals, ready) {
            // The node that created the key is gone or has lost it.
            (false, _) if key_holders == 0 => NextStep::Make,
            (_, false) => NextStep::Wait,
            (false, true) => NextStep::Take(KeyStep::Use(id)),
            (true, true) => NextStep::Take(KeyStep::Retire(id)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The key IDs reported by each member.
    type ReportedIds = &'static [Option<&'static [u32]>];

    const OLD: u32 = 1;
    const NEW: u32 = 2;
    const KEY: KeyName = KeyName { id: NEW, digest: [2; 32] };

    fn next_step(
        keys: &LeaseKeys,
        reported_ids: &[Option<&[u32]>],
        wait_for_unreachable: bool,
    ) -> NextStep {
        keys.next(Some(NodeId(3)), reported_ids.iter().copied(), wait_for_unreachable)
    }

    #[test]
    fn old_lease_key_is_retired_only_after_all_members_sign_with_the_new_one() {
        let last_removed = Some(NodeId(3));
        let mut keys = LeaseKeys::default();
        assert_eq!(keys.next(None, [].into_iter(), true), NextStep::Nothing, "nobody has left");
        assert_eq!(next_step(&keys, &[], true), NextStep::Make);
        keys.apply_step(KeyStep::Offer(KEY), last_removed);
        assert_eq!(keys.active_ids([NEW, OLD]), [OLD, NEW]);
        #[rustfmt::skip]
        let cases: [(ReportedIds, bool, NextStep); 5] = [
            (&[Some(&[OLD, NEW]), Some(&[OLD])],        true,   NextStep::Wait),
            (&[Some(&[OLD, NEW]), None],                true,   NextStep::Wait),
            (&[Some(&[OLD, NEW]), None],                false,  NextStep::Take(KeyStep::Use(NEW))),
            (&[Some(&[OLD, NEW]), Some(&[OLD, NEW])],   true,   NextStep::Take(KeyStep::Use(NEW))),
            (&[Some(&[OLD]), Some(&[OLD])],             true,   NextStep::Make),
        ];
        for (reported_ids, wait_for_unreachable, expected) in cases {
            assert_eq!(
                next_step(&keys, reported_ids, wait_for_unreachable),
                expected,
                "{reported_ids:?}"
            );
        }
        keys.apply_step(KeyStep::Retire(NEW), last_removed);
        assert!(!keys.next.unwrap().seals, "nobody seals with it yet");
        keys.apply_step(KeyStep::Use(NEW), last_removed);
        assert_eq!(keys.active_ids([OLD, NEW]), [NEW, OLD]);
        assert_eq!(next_step(&keys, &[Some(&[NEW, OLD]), Some(&[OLD, NEW])], true), NextStep::Wait);
        let retire = NextStep::Take(KeyStep::Retire(NEW));
        assert_eq!(next_step(&keys, &[Some(&[NEW, OLD]), Some(&[NEW, OLD])], true), retire);
        keys.apply_step(KeyStep::Retire(NEW), last_removed);
        assert_eq!(keys.active_ids([OLD, NEW]), [NEW]);
        assert_eq!(keys.active_ids([OLD]), [0; 0], "a retired key counts nothing, wherever it is");
        assert_eq!(keys.active_ids([NEW + 1]), [NEW + 1], "this state is behind the fleet's");
        assert_eq!(next_step(&keys, &[], true), NextStep::Nothing);
    }

    #[test]
    fn node_removed_during_rotation_triggers_another_rotation() {
        let mut keys = LeaseKeys::default();
        keys.apply_step(KeyStep::Offer(KEY), Some(NodeId(3)));
        keys.apply_step(KeyStep::Use(NEW), Some(NodeId(3)));
        keys.apply_step(KeyStep::Retire(NEW), Some(NodeId(4)));
        assert_eq!(keys.next(Some(NodeId(4)), [].into_iter(), true), NextStep::Make);
    }
}
