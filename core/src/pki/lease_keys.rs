//! Which key seals the lease's datagrams, and how far its replacement is after a node has left that knows it.
//!
//! *In*: what the fleet has agreed on, and what each member says of itself. *Out*: the next step. The keys themselves are in no log entry: members ask each
//! other for them, and nobody answers a node that has left.
//!
//! ```text
//!   Offer ──> every member fetches it ──> Use ──> every member seals with it ──> Retire
//!             both are accepted, the old one seals    both are accepted           the old one counts nothing
//! ```

use crate::model::NodeId;

/// A key without its secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyName {
    /// As each datagram has it.
    pub id: u32,
    /// SHA-256 of the secret.
    pub digest: [u8; 32],
}

/// The fleet's lease keys, as replicated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaseKeys {
    /// `None` until the first replacement: the one that each member got when it joined.
    pub current: Option<KeyName>,
    /// One that takes its place.
    pub next: Option<NextKey>,
    /// The last node that had left when the current key was made.
    pub made_after: Option<NodeId>,
}

/// A key that replaces another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NextKey {
    /// Which.
    pub key: KeyName,
    /// Whether it seals.
    pub seals: bool,
    /// The last node that had left when it was made.
    pub made_after: Option<NodeId>,
}

/// One step, as the log has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyStep {
    /// Members are to fetch that key. One that does not seal yet may be replaced: the node that made it may have lost it.
    Offer(KeyName),
    /// It seals from now on.
    Use(u32),
    /// The old one counts nothing any more.
    Retire(u32),
}

/// What is to be done now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextStep {
    /// Nothing: no node that has left knows the key.
    Nothing,
    /// To make a key and offer it.
    Make,
    /// That step.
    Take(KeyStep),
    /// To wait for members.
    Wait,
}

impl LeaseKeys {
    /// Which key seals; `None`: see [`Self::current`].
    #[must_use]
    pub fn sealing(&self) -> Option<KeyName> {
        self.next.filter(|next| next.seals).map(|next| next.key).or(self.current)
    }

    /// Of the keys that a node has, those that count, the one first with which it seals. Ids rise: a lower one than the current key's is retired, and a higher
    /// one than any here is in use already, where this state is behind the fleet's.
    #[must_use]
    pub fn arranged(&self, held: impl IntoIterator<Item = u32>) -> Vec<u32> {
        let retired = |id: &u32| self.current.is_some_and(|current| *id < current.id);
        let mut ids: Vec<u32> = held.into_iter().filter(|id| !retired(id)).collect();
        ids.sort_unstable();
        let seals = self.sealing().and_then(|key| ids.iter().position(|id| *id == key.id));
        if let Some(at) = seals {
            ids[..=at].rotate_right(1);
        }
        ids
    }

    /// The keys that a member has to have.
    pub fn named(&self) -> impl Iterator<Item = KeyName> {
        self.current.into_iter().chain(self.next.map(|next| next.key))
    }

    /// Takes a step, if it follows the last one. `left`: the last node that has left.
    pub(crate) fn take(&mut self, step: KeyStep, left: Option<NodeId>) {
        match (step, &mut self.next) {
            (KeyStep::Offer(_), Some(next)) if next.seals => {}
            (KeyStep::Offer(key), next) => {
                *next = Some(NextKey { key, seals: false, made_after: left });
            }
            (KeyStep::Use(id), Some(next)) if next.key.id == id => next.seals = true,
            (KeyStep::Retire(id), Some(next)) if next.key.id == id && next.seals => {
                (self.current, self.made_after) = (Some(next.key), next.made_after);
                self.next = None;
            }
            (KeyStep::Use(_) | KeyStep::Retire(_), _) => {}
        }
    }

    /// The next step. `left`: the last node that has left. `said`: the ids of the keys that each member has, the one first with which it seals; `None` if it
    /// does not answer. `patient`: silent members are still waited for. They fetch the key when they come back.
    #[must_use]
    pub fn next<'a>(
        &self,
        left: Option<NodeId>,
        said: impl Iterator<Item = Option<&'a [u32]>>,
        patient: bool,
    ) -> NextStep {
        let Some(next) = self.next else {
            let known = left.is_some() && left != self.made_after;
            return if known { NextStep::Make } else { NextStep::Nothing };
        };
        let id = next.key.id;
        let (mut ready, mut holders) = (true, 0);
        for ids in said {
            let has = ids.is_some_and(|ids| ids.contains(&id));
            holders += usize::from(has);
            ready &= match ids {
                None => !patient,
                Some(ids) if next.seals => ids.first() == Some(&id),
                Some(_) => has,
            };
        }
        match (next.seals, ready) {
            // Whoever made it is gone, or has lost it.
            (false, _) if holders == 0 => NextStep::Make,
            (_, false) => NextStep::Wait,
            (false, true) => NextStep::Take(KeyStep::Use(id)),
            (true, true) => NextStep::Take(KeyStep::Retire(id)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What each member says of its keys.
    type Members = &'static [Option<&'static [u32]>];

    const OLD: u32 = 1;
    const NEW: u32 = 2;
    const KEY: KeyName = KeyName { id: NEW, digest: [2; 32] };

    fn next(keys: &LeaseKeys, said: &[Option<&[u32]>], patient: bool) -> NextStep {
        keys.next(Some(NodeId(3)), said.iter().copied(), patient)
    }

    #[test]
    fn a_key_that_a_node_took_along_is_replaced_before_it_is_retired() {
        let left = Some(NodeId(3));
        let mut keys = LeaseKeys::default();
        assert_eq!(keys.next(None, [].into_iter(), true), NextStep::Nothing, "nobody has left");
        assert_eq!(next(&keys, &[], true), NextStep::Make);
        keys.take(KeyStep::Offer(KEY), left);
        assert_eq!(keys.arranged([NEW, OLD]), [OLD, NEW]);
        #[rustfmt::skip]
        let cases: [(Members, bool, NextStep); 5] = [
            (&[Some(&[OLD, NEW]), Some(&[OLD])],        true,   NextStep::Wait),
            (&[Some(&[OLD, NEW]), None],                true,   NextStep::Wait),
            (&[Some(&[OLD, NEW]), None],                false,  NextStep::Take(KeyStep::Use(NEW))),
            (&[Some(&[OLD, NEW]), Some(&[OLD, NEW])],   true,   NextStep::Take(KeyStep::Use(NEW))),
            (&[Some(&[OLD]), Some(&[OLD])],             true,   NextStep::Make),
        ];
        for (said, patient, expected) in cases {
            assert_eq!(next(&keys, said, patient), expected, "{said:?}");
        }
        keys.take(KeyStep::Retire(NEW), left);
        assert!(!keys.next.unwrap().seals, "nobody seals with it yet");
        keys.take(KeyStep::Use(NEW), left);
        assert_eq!(keys.arranged([OLD, NEW]), [NEW, OLD]);
        assert_eq!(next(&keys, &[Some(&[NEW, OLD]), Some(&[OLD, NEW])], true), NextStep::Wait);
        let retire = NextStep::Take(KeyStep::Retire(NEW));
        assert_eq!(next(&keys, &[Some(&[NEW, OLD]), Some(&[NEW, OLD])], true), retire);
        keys.take(KeyStep::Retire(NEW), left);
        assert_eq!(keys.arranged([OLD, NEW]), [NEW]);
        assert_eq!(keys.arranged([OLD]), [0; 0], "a retired key counts nothing, wherever it is");
        assert_eq!(keys.arranged([NEW + 1]), [NEW + 1], "this state is behind the fleet's");
        assert_eq!(next(&keys, &[], true), NextStep::Nothing);
    }

    #[test]
    fn whoever_leaves_meanwhile_has_a_key_replaced_that_it_may_have_fetched() {
        let mut keys = LeaseKeys::default();
        keys.take(KeyStep::Offer(KEY), Some(NodeId(3)));
        keys.take(KeyStep::Use(NEW), Some(NodeId(3)));
        keys.take(KeyStep::Retire(NEW), Some(NodeId(4)));
        assert_eq!(keys.next(Some(NodeId(4)), [].into_iter(), true), NextStep::Make);
    }
}
