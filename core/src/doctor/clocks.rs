//! Doctor checks for clock offsets and drift of kernel state.

use std::time::Duration;

use super::finding::{Check, Finding};

/// Clock offset in milliseconds at which logs become hard to correlate. Certificates and tokens tolerate much more.
const OFFSET_THRESHOLD_MS: i64 = 2000;
/// Maximum age at which an external change to managed kernel state is still reported.
const MAX_DRIFT_AGE: Duration = Duration::from_mins(10);

/// The offset of another member's clock from this machine's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Offset {
    pub member: String,
    /// Milliseconds by which the member's clock is ahead. Negative if it is behind.
    pub ahead: i64,
}

/// Changes that other programs made to kernel state that lvsmesh manages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Drift {
    /// Number of changes since the agent started.
    pub count: u64,
    /// A description of the last change.
    pub last: String,
    /// Time since the last change.
    pub ago: Duration,
}

/// Warns if this machine's clock differs from most other members' clocks.
pub(super) fn check_clock(clocks: &[Offset]) -> Option<Finding> {
    let skewed: Vec<&Offset> = clocks
        .iter()
        .filter(|clock| clock.ahead.unsigned_abs() >= OFFSET_THRESHOLD_MS.unsigned_abs())
        .collect();
    if skewed.is_empty() || skewed.len() * 2 <= clocks.len() {
        return None;
    }
    let descriptions = skewed.iter().map(|Offset { member, ahead }| {
        let direction = if *ahead < 0 { "ahead of" } else { "behind" };
        format!("{} s {direction} {member}'s", ahead.unsigned_abs() / 1000)
    });
    let problem =
        format!("this machine's clock is {}", descriptions.collect::<Vec<_>>().join(", "));
    let remedy = "synchronize it with chrony or systemd-timesyncd: with a wrong clock, valid certificates and tokens may be rejected, or expired ones accepted";
    Some(Finding::warning(Check::Clock, problem, remedy))
}

impl Drift {
    pub(super) fn to_finding(&self) -> Option<Finding> {
        let Self { count, last, ago } = self;
        let problem = format!(
            "another program keeps changing lvsmesh's kernel state: {count} times since the agent started, last: {last}"
        );
        let remedy = "the agent reverts each change; find the program or script that makes them, and stop it";
        (*ago < MAX_DRIFT_AGE).then(|| Finding::warning(Check::Drift, problem, remedy))
    }
}
