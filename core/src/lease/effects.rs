//! A fixed-capacity list of effects, so that a step does not allocate.

use super::Effect;

/// The effects of one step, in the order in which they must be performed.
///
/// No step can exceed the capacity. At most, a step sends one HOLD round and two RELINQUISH rounds (8 + 16 datagrams
/// with [`super::VOTERS_MAX`] voters) and one reply, decides all deferred vote requests and a new one (10), ends two
/// tenures (4), steps down from a term (1), and advances a tenure (4). An overflow is a bug in this module: the thread
/// panics, and its lease expires.
#[derive(Clone, Debug)]
pub struct Effects {
    list: [Effect; Self::CAPACITY],
    len: usize,
}

impl Effects {
    /// Maximum number of effects of one step.
    pub(crate) const CAPACITY: usize = 48;

    #[must_use]
    pub const fn new() -> Self {
        Self { list: [Effect::Campaign; Self::CAPACITY], len: 0 }
    }

    #[must_use]
    pub fn as_slice(&self) -> &[Effect] {
        &self.list[..self.len]
    }

    pub fn iter(&self) -> std::slice::Iter<'_, Effect> {
        self.as_slice().iter()
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) const fn clear(&mut self) {
        self.len = 0;
    }

    pub(super) fn push(&mut self, effect: Effect) {
        assert!(self.len < Self::CAPACITY, "a step has more effects than the bound allows");
        self.list[self.len] = effect;
        self.len += 1;
    }
}

impl Default for Effects {
    fn default() -> Self {
        Self::new()
    }
}

impl PartialEq for Effects {
    fn eq(&self, other: &Self) -> bool {
        self.as_slice() == other.as_slice()
    }
}

impl Eq for Effects {}

impl<'a> IntoIterator for &'a Effects {
    type Item = &'a Effect;
    type IntoIter = std::slice::Iter<'a, Effect>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}
