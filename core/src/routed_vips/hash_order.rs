//! Chooses the director whose order of real servers to copy, because `mh` depends on that order.

/// How likely it is that open connections were hashed by a director's order of real servers. Directors copy the order of the highest rank.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum OrderRank {
    /// Its IPVS table is new, as after a reboot.
    #[default]
    NeverReady,
    /// It has been ready with this table, which may have changed since.
    WasReady,
    /// It is ready.
    Ready,
}

/// Collects the directors' orders, [most senior first](super::by_seniority).
#[derive(Debug)]
pub struct OrderSurvey<T> {
    best: Option<(OrderRank, T)>,
    all_answered: bool,
}

impl<T> Default for OrderSurvey<T> {
    fn default() -> Self {
        Self { best: None, all_answered: true }
    }
}

impl<T> OrderSurvey<T> {
    /// Records the next director's answer; `None` if it did not answer.
    pub fn record(&mut self, answer: Option<(OrderRank, T)>) {
        self.all_answered &= answer.is_some();
        if answer.as_ref().map(|(rank, _)| *rank) > self.best_rank() {
            self.best = answer;
        }
    }

    /// Whether a ready director has answered, so that no other needs to be asked.
    #[must_use]
    pub fn found_ready(&self) -> bool {
        self.best_rank() == Some(OrderRank::Ready)
    }

    /// Whether no director that failed to answer can outrank the choice.
    #[must_use]
    pub fn is_conclusive(&self) -> bool {
        self.all_answered || self.found_ready()
    }

    /// The order to copy, unless this director outranks it: the log may not list this director as announcing.
    #[must_use]
    pub fn choose(self, own: OrderRank) -> Option<T> {
        self.best.filter(|(rank, _)| *rank >= own).map(|(_, order)| order)
    }

    fn best_rank(&self) -> Option<OrderRank> {
        self.best.as_ref().map(|(rank, _)| *rank)
    }
}

#[cfg(test)]
mod tests {
    use super::OrderRank::{NeverReady, Ready, WasReady};
    use super::*;

    /// Each director's order is its index.
    fn survey(answers: &[Option<OrderRank>]) -> OrderSurvey<usize> {
        let mut survey = OrderSurvey::default();
        for (index, rank) in answers.iter().enumerate() {
            survey.record(rank.map(|rank| (rank, index)));
        }
        survey
    }

    #[test]
    fn rank_decides_and_seniority_breaks_ties() {
        assert_eq!(survey(&[NeverReady, WasReady, Ready].map(Some)).choose(NeverReady), Some(2));
        assert_eq!(survey(&[NeverReady, WasReady, WasReady].map(Some)).choose(WasReady), Some(1));
    }

    #[test]
    fn a_lower_rank_is_never_copied() {
        assert_eq!(survey(&[Some(NeverReady)]).choose(WasReady), None);
        assert_eq!(survey(&[None]).choose(NeverReady), None);
    }

    #[test]
    fn a_missing_answer_matters_only_while_no_director_is_ready() {
        assert!(survey(&[Some(NeverReady), Some(WasReady)]).is_conclusive());
        assert!(!survey(&[None, Some(WasReady)]).is_conclusive());
        assert!(survey(&[None, Some(Ready)]).is_conclusive());
    }
}
