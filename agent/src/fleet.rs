//! This node among the others: who is a member, who leads, how each of them is, and why a call to them fails.

pub mod acts;
pub mod answers;
pub mod authorities;
pub mod belonging;
pub mod call_error;
pub mod context;
pub mod door;
pub mod facts;
pub mod judge;
pub mod leader;
pub mod observer;
pub mod pace;
pub mod portrait;
pub mod pushed;
pub mod remarks;
mod resign;
pub mod resignations;
pub mod risks;
pub mod roster;
pub mod serving;
pub(crate) mod steering;
pub mod survival;
pub mod tries;
pub mod undelivered;
pub(crate) mod versions;
mod welcome;
