//! Released functions and methods that were superseded by one with more arguments.

use std::sync::Arc;

use crate::director_ranking::{Criterion, Damping};
use crate::kernel_planner::internal::{Holdings, preferred_directors_in};
use crate::kernel_planner::{Change, IncrementalPlanner, has_service_in};
use crate::model::{Member, NodeId, SetName};
use crate::state::State;
use crate::time::Mono;

#[must_use]
pub fn needs_table(state: &State) -> bool {
    has_service_in(state.document(), |_| true)
}

#[must_use]
pub fn preferred_directors(state: &State, holder: NodeId) -> Vec<&Member> {
    preferred_directors_in(state, &SetName::DEFAULT, holder)
}

#[doc(hidden)]
impl Damping {
    pub fn should_move(&mut self, now: Mono, better: Option<(NodeId, Criterion)>) -> bool {
        self.should_move_with(now, better, false)
    }
}

#[doc(hidden)]
impl IncrementalPlanner {
    pub fn update(&mut self, state: &Arc<State>, is_holder: bool) -> Change {
        self.update_holding(state, &Holdings::all_or_nothing(state.document(), is_holder))
    }
}
