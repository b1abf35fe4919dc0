//! Finds the VIP groups that `directors` leaves without a standby.

use std::collections::BTreeMap;

use crate::doctor::{Check, Finding};
use crate::membership::voters;
use crate::model::text::summarize;
use crate::model::{Document, Member, Vip};
use crate::state::State;

/// Returns the groups of `document` that only one of several voting directors may hold, by that director's name.
fn sole_directors<'a>(state: &'a State, document: &'a Document) -> BTreeMap<&'a str, Vec<&'a Vip>> {
    let mut groups: BTreeMap<&str, Vec<&Vip>> = BTreeMap::new();
    if document.held().all(|vip| vip.directors.is_empty()) {
        return groups;
    }
    let voters = voters(state.members());
    let directors: Vec<&Member> =
        state.members().filter(|it| it.is_director() && voters.contains(&it.id)).collect();
    for set in document.failover_sets().into_iter().filter(|_| directors.len() > 1) {
        let mut allowed = directors.iter().filter(|it| document.may_hold(set, it));
        if let (Some(only), None) = (allowed.next(), allowed.next()) {
            groups.entry(&only.name).or_default().extend(document.groups_in(set));
        }
    }
    groups
}

fn subject(groups: &[&Vip]) -> String {
    let noun = if groups.len() == 1 { "VIP group" } else { "VIP groups" };
    format!("{noun} {}", summarize(groups.iter().map(|it| &it.name)))
}

/// Warns about the groups that have a standby now, and none in `document`. A renamed group is known by its addresses.
#[must_use]
pub fn lost_standby_warnings(state: &State, document: &Document) -> Vec<String> {
    let after = sole_directors(state, document);
    if after.is_empty() {
        return Vec::new();
    }
    let current = state.declared_document();
    let lone: Vec<&Vip> = sole_directors(state, current).into_values().flatten().collect();
    let protected: Vec<&Vip> =
        current.held().filter(|vip| lone.iter().all(|it| it.name != vip.name)).collect();
    let had_standby = |vip: &&Vip| {
        protected.iter().any(|old| {
            old.name == vip.name || vip.served().any(|address| old.addresses.contains(&address))
        })
    };
    let warning = |(director, mut groups): (&str, Vec<&Vip>)| {
        groups.retain(had_standby);
        (!groups.is_empty()).then(|| {
            format!(
                "vips[].directors: this removes the last standby of {}: if {director} fails, no director takes over",
                subject(&groups)
            )
        })
    };
    after.into_iter().filter_map(warning).collect()
}

/// Returns a note for each director that is the only one for some groups, with that director's name.
#[must_use]
pub fn no_standby_notes(state: &State) -> Vec<(&str, Finding)> {
    let note = |(director, groups): (_, Vec<&Vip>)| {
        let what = format!("only {director} may hold {}, so there is no standby", subject(&groups));
        let remedy = "unless that is intended, add another director to `directors`";
        (director, Finding::note(Check::Redundancy, what, remedy))
    };
    sole_directors(state, state.document()).into_iter().map(note).collect()
}
