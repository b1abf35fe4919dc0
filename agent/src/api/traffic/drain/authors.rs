//! Keeps an author from ending the drains of others by accident.

use lvsmesh_core::command::{Drain, Place};
use lvsmesh_core::state::State;

use super::{check_own_addresses, servers_at};
use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;

/// Fails if `places` have drains, and none of them is the caller's.
pub(super) fn refuse_undrain_of_others(
    state: &State,
    context: &CallContext,
    what: &str,
    places: &[Place],
) -> Result<(), CallError> {
    let covered = state.drains().filter(|(place, _)| places.iter().any(|it| it.covers(place)));
    let drains: Vec<&Drain> = covered.map(|(_, drain)| drain).collect();
    if drains.is_empty() || drains.iter().any(|it| state.may_undrain(&context.author, it)) {
        return Ok(());
    }
    let mut descriptions: Vec<String> = drains.iter().map(ToString::to_string).collect();
    descriptions.sort_unstable();
    descriptions.dedup();
    let (what, drains) = (what.to_owned(), descriptions.join("; "));
    if let Some(node) = &context.only {
        check_own_addresses(state, node, places)?;
        return Err(CallError::DrainedByOthers { what, drain: drains });
    }
    Err(CallError::UndrainNeedsConsent { what, drains })
}

/// Describes the drains of other authors that apply to the real servers at `places`.
pub(super) fn drains_by_others(state: &State, author: &str, places: &[Place]) -> Vec<String> {
    let applies = |drained: &Place| {
        let shares_service = |place: &Place| {
            place.service.as_ref().zip(drained.service.as_ref()).is_none_or(|(a, b)| a == b)
        };
        places.iter().any(shares_service)
            && servers_at(state, places).any(|(pool, server)| drained.has_in(pool, server))
    };
    let others = state.drains().filter(|(_, drain)| !state.may_undrain(author, drain));
    let describe = |(place, drain): (&Place, &Drain)| {
        let service = place.service.as_ref().map_or_default(|it| format!(" of service {it}"));
        format!("{}{service}{} is {drain}", place.real_server(), place.pool_suffix())
    };
    others.filter(|(place, _)| applies(place)).map(describe).collect()
}
