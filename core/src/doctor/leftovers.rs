//! Drains and overrides whose real servers have left their pools.

use super::finding::{Check, Finding};
use crate::command::Place;
use crate::model::text;
use crate::state::State;

/// Maximum number of drains and overrides that are listed one by one.
const MAX_LISTED: usize = 20;

/// Returns a note for each drain and override that matches no real server, oldest first.
#[must_use]
pub fn check_leftovers(state: &State) -> Vec<Finding> {
    let unmatched = state.unmatched_places();
    let drains = state.drains().map(|(place, it)| (it.unix_ms, place, "drain", "undrain"));
    let overrides =
        state.overrides().map(|(place, it)| (it.unix_ms, place, "override", "override --clear"));
    let mut leftovers: Vec<_> =
        drains.chain(overrides).filter(|(_, place, ..)| unmatched.contains(place)).collect();
    leftovers.sort_unstable();
    let mut findings = Vec::new();
    for (unix_ms, place, kind, command) in leftovers.iter().take(MAX_LISTED) {
        let fact = format!(
            "the {kind} of {place} from {} matches no real server, but may apply to one that returns to that address",
            text::time(*unix_ms)
        );
        let advice = format!("end it with `lvsctl {command} {}`", shell_arguments(place));
        findings.push(Finding::note(Check::Configuration, fact, advice));
    }
    if leftovers.len() > MAX_LISTED {
        let count = leftovers.len() - MAX_LISTED;
        let fact = format!("more drains or overrides match no real server: {count}");
        let advice = "`lvsctl status -o wide` lists all drains and overrides";
        findings.push(Finding::note(Check::Configuration, fact, advice));
    }
    findings
}

/// Quotes the brackets of an IPv6 address with a port, which a shell would expand.
fn shell_arguments(place: &Place) -> String {
    let (arguments, server) = (place.to_string(), place.real_server());
    if server.starts_with('[') {
        arguments.replacen(&server, &format!("'{server}'"), 1)
    } else {
        arguments
    }
}
