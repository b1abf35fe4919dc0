//! Changes to the state: those that go to the Raft log, and those that a holder keeps while the log cannot commit.

pub(crate) mod audit;
pub(crate) mod drains_and_overrides;
pub(crate) mod leader_task;
pub(crate) mod served_state;
