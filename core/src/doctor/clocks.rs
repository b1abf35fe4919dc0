//! Clocks, and what changes by itself.

use std::time::Duration;

use super::finding::{Check, Finding};

/// Logs of two machines cannot be read side by side from here on, long before certificates and tokens are refused.
const APART: i64 = 2000;
/// What was changed longer ago is history.
const RECENT: Duration = Duration::from_secs(600);

/// How far another member's clock is from this one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Offset {
    /// The member's name.
    pub member: String,
    /// Milliseconds by which its clock is ahead.
    pub ahead: i64,
}

/// The last change that others made to what is lvsmesh's in this kernel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Drift {
    /// How many there were since the agent started.
    pub count: u64,
    /// What was changed.
    pub last: String,
    /// How long ago.
    pub ago: Duration,
}

/// A clock is wrong if it differs from most of the others.
pub(super) fn judge_clock(clocks: &[Offset]) -> Option<Finding> {
    let apart: Vec<&Offset> =
        clocks.iter().filter(|clock| clock.ahead.unsigned_abs() >= APART.unsigned_abs()).collect();
    if apart.is_empty() || apart.len() * 2 <= clocks.len() {
        return None;
    }
    let told = apart.iter().map(|Offset { member, ahead }| {
        let way = if *ahead < 0 { "ahead of" } else { "behind" };
        format!("{} s {way} {member}'s", ahead.unsigned_abs() / 1000)
    });
    let what = format!("this machine's clock is {}", told.collect::<Vec<_>>().join(", "));
    let remedy = "synchronize it with chrony or systemd-timesyncd: with a wrong clock, valid certificates and tokens may be rejected, or expired ones accepted";
    Some(Finding::warning(Check::Clock, what, remedy))
}

impl Drift {
    pub(super) fn judge(&self) -> Option<Finding> {
        let Self { count, last, ago } = self;
        let what = format!(
            "another program keeps changing lvsmesh's kernel state: {count} times since the agent started, last: {last}"
        );
        let remedy = "the agent reverts each change; find the program or script that makes them, and stop it";
        (*ago < RECENT).then(|| Finding::warning(Check::Drift, what, remedy))
    }
}
