//! Chooses the director whose order of real servers to copy, because `mh` depends on that order.

/// Precedence of a director's real server order, which determines IPVS hash scheduling. Directors copy the order with
/// the highest rank, because open connections most likely depend on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum OrderRank {
    /// The director's IPVS table is new, as after a reboot.
    #[default]
    NeverReady,
    /// The director was ready with this table, which may have changed since.
    WasReady,
    /// The director is ready.
    Ready,
}

/// Selects the real server order to copy. Responses must be recorded [most senior first](super::by_seniority).
#[derive(Debug)]
pub struct OrderSurvey<T> {
    best_order: Option<(OrderRank, T)>,
    all_responded: bool,
}

impl<T> Default for OrderSurvey<T> {
    fn default() -> Self {
        Self { best_order: None, all_responded: true }
    }
}

impl<T> OrderSurvey<T> {
    /// Records the next director's response, or `None` if it did not respond.
    pub fn record(&mut self, response: Option<(OrderRank, T)>) {
        self.all_responded &= response.is_some();
        if response.as_ref().map(|(rank, _)| *rank) > self.best_rank() {
            self.best_order = response;
        }
    }

    /// Whether a ready director has responded, so that no further director needs to be queried.
    #[must_use]
    pub fn found_ready(&self) -> bool {
        self.best_rank() == Some(OrderRank::Ready)
    }

    /// Whether the choice is final, because no unresponsive director could outrank it.
    #[must_use]
    pub fn is_conclusive(&self) -> bool {
        self.all_responded || self.found_ready()
    }

    /// Returns the order to copy, unless `own_rank` is higher. That can happen because the log may not list this
    /// director as announcing.
    #[must_use]
    pub fn choose(self, own_rank: OrderRank) -> Option<T> {
        self.best_order.filter(|(rank, _)| *rank >= own_rank).map(|(_, order)| order)
    }

    fn best_rank(&self) -> Option<OrderRank> {
        self.best_order.as_ref().map(|(rank, _)| *rank)
    }
}

#[cfg(test)]
mod tests {
    use super::OrderRank::{NeverReady, Ready, WasReady};
    use super::*;

    /// Builds a survey in which each director's order is its index.
    fn survey(responses: &[Option<OrderRank>]) -> OrderSurvey<usize> {
        let mut survey = OrderSurvey::default();
        for (index, rank) in responses.iter().enumerate() {
            survey.record(rank.map(|rank| (rank, index)));
        }
        survey
    }

    #[test]
    fn highest_ranked_order_is_chosen_and_seniority_breaks_ties() {
        assert_eq!(survey(&[NeverReady, WasReady, Ready].map(Some)).choose(NeverReady), Some(2));
        assert_eq!(survey(&[NeverReady, WasReady, WasReady].map(Some)).choose(WasReady), Some(1));
    }

    #[test]
    fn order_is_not_copied_when_own_rank_is_higher() {
        assert_eq!(survey(&[Some(NeverReady)]).choose(WasReady), None);
        assert_eq!(survey(&[None]).choose(NeverReady), None);
    }

    #[test]
    fn missing_response_is_inconclusive_unless_a_director_is_ready() {
        assert!(survey(&[Some(NeverReady), Some(WasReady)]).is_conclusive());
        assert!(!survey(&[None, Some(WasReady)]).is_conclusive());
        assert!(survey(&[None, Some(Ready)]).is_conclusive());
    }
}
