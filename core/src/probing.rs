//! What the leader does for the checks of all pools: whom it probes when, and what it tells the fleet. And what other directors make of the same real servers.

mod askers;
mod easing;
mod opinions;
mod rounds;
#[cfg(test)]
mod tests;
mod ways;
mod wrap;

pub use askers::Delegate;
pub use easing::Easing;
pub use opinions::{Differing, Opinion, Opinions};
pub use rounds::{Change, Query, Rounds};
pub use ways::Way;
pub use wrap::wrap;
