//! Lets real servers follow the ports of their services in an edit, as they do in a file that omits their `port`.
//!
//! A revision stores the port that each real server got, and not whether its file omitted it.

use std::collections::BTreeSet;

use lvsmesh_core::document::{self, Draft, Fault, Value};
use lvsmesh_core::model::{Document, PoolSource, ServicePorts};

use super::{entry_mut, is_named, list_mut};

/// Reads `tree`, an edited copy of `before`. A real server's port counts as omitted if it was the default, and the edit
/// has made it invalid. A valid port stays, because NAT may be meant to translate to it.
pub(super) fn read_edited(before: &Document, mut tree: Value) -> Result<Draft, Vec<Fault>> {
    Draft::read(&tree).or_else(|faults| {
        omit_invalid_defaults(before, &mut tree, &faults);
        Draft::read(&tree)
    })
}

fn omit_invalid_defaults(before: &Document, tree: &mut Value, faults: &[Fault]) {
    let invalid_paths: BTreeSet<&String> = faults.iter().map(|fault| &fault.path).collect();
    let ports = ServicePorts::new(before);
    let mut old_tree = document::encode(before);
    // An edit keeps the order of the pools, except that it may remove one.
    let pools = list_mut(tree, "pools").iter_mut().zip(list_mut(&mut old_tree, "pools"));
    for (index, ((pool, old_pool), old)) in pools.zip(&before.pools).enumerate() {
        let PoolSource::Listed(listed) = &old.source else { continue };
        // The operator has written the ports of a list that the edit changes.
        let is_list_unchanged = is_named(pool, &old.name)
            && *entry_mut(&mut pool.clone(), "real_servers")
                == *entry_mut(old_pool, "real_servers");
        if !is_list_unchanged {
            continue;
        }
        let servers = list_mut(pool, "real_servers").iter_mut().zip(listed);
        for (position, (server, old_server)) in servers.enumerate() {
            if old_server.port == ports.default_port(&old.name)
                && invalid_paths.contains(&format!("pools[{index}].real_servers[{position}].port"))
                && let Value::Map(entries) = server
            {
                entries.retain(|(key, _)| key != "port");
            }
        }
    }
}
