//! Limits a drain or an override to single pools.
//!
//! A team can push any address into its pool, so listing an address gives it no authority over that machine elsewhere.

use std::collections::BTreeSet;

use lvsmesh_core::command::Place;
use lvsmesh_core::state::State;
use lvsmesh_core::version::Feature;

use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::membership::cluster_version::require_feature;

/// The fields of a request that select pools.
pub(super) struct PoolSelection<'a> {
    /// The target, as the caller has named it.
    pub(super) what: &'a str,
    /// The only pool; empty for all that the caller may change.
    pub(super) pool: &'a str,
    /// Whether that pool need not list the target yet.
    pub(super) allow_unknown: bool,
}

impl PoolSelection<'_> {
    /// Returns `places`, each once for every selected pool that lists it or has a drain or an override of it. They are
    /// unchanged if neither the login nor the request is limited to pools.
    pub(super) fn limit(
        &self,
        state: &State,
        context: &CallContext,
        places: Vec<Place>,
    ) -> Result<Vec<Place>, CallError> {
        if context.pools.is_none() && self.pool.is_empty() {
            return Ok(places);
        }
        require_feature(state, Feature::SHARED_FLEET, "pool")?;
        let mut limited = Vec::new();
        for place in places {
            let mut pools = pools_of(state, &place);
            if self.allow_unknown && lvsmesh_core::model::text::is_name(self.pool) {
                pools.insert(self.pool);
            }
            pools.retain(|it| context.may_change_pool(it) && ["", *it].contains(&self.pool));
            let in_pool = |pool: &str| Place { pool: Some(pool.to_owned()), ..place.clone() };
            limited.extend(pools.into_iter().map(in_pool));
        }
        match (limited.is_empty(), &context.pools) {
            (false, _) => Ok(limited),
            (true, Some(_)) => Err(context.out_of_scope_error(self.what.to_owned())),
            (true, None) => Err(CallError::UnknownRealServer { what: self.what.to_owned() }),
        }
    }
}

fn pools_of<'a>(state: &'a State, place: &Place) -> BTreeSet<&'a str> {
    let document = state.declared_document();
    let service = document.services.iter().find(|it| Some(&it.name) == place.service.as_ref());
    let listing = document.pools.iter().filter(|pool| {
        state.real_servers(pool).iter().any(|server| place.has(server))
            && service.is_none_or(|it| document.tiers(it).any(|tier| tier.name == pool.name))
    });
    let marked = state.drains().map(|(it, _)| it).chain(state.overrides().map(|(it, _)| it));
    let marked = marked.filter(|it| place.covers(it)).filter_map(|it| it.pool.as_deref());
    listing.map(|pool| pool.name.as_str()).chain(marked).collect()
}
