//! The pool tables of `lvsctl status` and `lvsctl pool list`.

use std::time::Duration;

use lvsmesh_core::model::text;
use lvsmesh_proto::v1::{PoolServer, PoolStatus, RemovedServers};

use super::Align::{Left, Right};
use super::{format_columns, format_optional_columns, or_dash};

/// Renders a line for each pool in which a change starts to drain removed real servers.
pub(crate) fn drain_notes(draining: &[RemovedServers]) -> String {
    let note = |removed: &RemovedServers| {
        let servers = match removed.real_servers.as_slice() {
            [only] => format!("{only} drains"),
            several => format!("{} removed real servers drain", several.len()),
        };
        let limit = text::duration(Duration::from_millis(removed.drain_ms));
        format!("pool {}: {servers} for up to {limit}\n", removed.pool)
    };
    draining.iter().map(note).collect()
}

/// Describes the drains that an earlier command has started, and how to end them.
pub(crate) fn ongoing_drain_notes(draining: &[RemovedServers]) -> String {
    let Some(example) = draining.iter().flat_map(|it| &it.real_servers).next() else {
        return String::new();
    };
    let notes = drain_notes(draining);
    format!(
        "{notes}to cut a server's connections now: lvsctl realserver remove {example} --drain 0\n"
    )
}

/// Returns a line for each removed real server whose drain a command ends.
pub(crate) fn cut_notes(cut: &[RemovedServers], is_dry_run: bool) -> String {
    let verb = if is_dry_run { "would be" } else { "are" };
    let mut notes = String::new();
    for RemovedServers { pool, real_servers, .. } in cut {
        for server in real_servers {
            notes += &format!("pool {pool}: the connections of {server} {verb} cut\n");
        }
    }
    notes
}

/// Renders the pools that use service discovery or have draining real servers, or all pools if `wide`.
pub(super) fn pool_table(pools: &[PoolStatus], wide: bool) -> String {
    let row = |pool: &PoolStatus| {
        let count = match pool.draining {
            Some(draining) => format!("{} + {draining} draining", pool.real_servers - draining),
            None => pool.real_servers.to_string(),
        };
        [pool.name.clone(), pool.source.clone(), count, or_dash(&pool.state), pool.reason.clone()]
    };
    let is_shown = |pool: &&PoolStatus| wide || !pool.state.is_empty() || pool.draining.is_some();
    let rows: Vec<_> = pools.iter().filter(is_shown).map(row).collect();
    let headings =
        [("POOL", Left), ("SOURCE", Left), ("REAL SERVERS", Right), ("STATE", Left), ("", Left)];
    format_optional_columns(headings, &rows)
}

/// Renders the pools, and then their real servers.
pub(crate) fn render_pools(pools: &[PoolStatus]) -> String {
    let mut rows = Vec::new();
    for pool in pools {
        for PoolServer { address, weight, state, reason } in pool.servers.clone() {
            rows.push([pool.name.clone(), address, weight.to_string(), state, reason]);
        }
    }
    let headings =
        [("POOL", Left), ("REAL SERVER", Left), ("WEIGHT", Right), ("STATE", Left), ("", Left)];
    match (pools.is_empty(), rows.is_empty()) {
        (true, _) => "the document has no pool\n".to_owned(),
        (false, true) => pool_table(pools, true),
        (false, false) => pool_table(pools, true) + "\n" + &format_columns(headings, &rows),
    }
}
