//! What a keepalived did on its own directors, and the fleet will not or does otherwise.

use std::collections::BTreeSet;

use lvsmesh_core::model::{Document, NoQuorum};

use super::take::Director;
use crate::interchange::review::some;

/// A line for each.
pub(super) fn directors(directors: &[Director], document: &Document) -> Vec<String> {
    if document.vips.is_empty() {
        return Vec::new();
    }
    let mut lines = Vec::new();
    if document.fleet.no_quorum == NoQuorum::Auto {
        lines.push(
            "two directors have no majority when one fails: `fleet.no_quorum: auto` lets the other hold the VIPs; with a third voter write `strict`"
                .to_owned(),
        );
    }
    lines.extend(links(directors));
    let tracked: BTreeSet<&String> = directors.iter().flat_map(|it| &it.tracked).collect();
    if !tracked.is_empty() {
        let names: Vec<&String> = tracked.into_iter().collect();
        lines.push(format!(
            "a director's own checks move the VIPs only once they are below `[track]` in its `agent.toml`: {}",
            some(&names)
        ));
    }
    let guessed: Vec<&String> =
        directors.iter().filter(|it| it.guessed).filter_map(|it| it.name.as_ref()).collect();
    if !guessed.is_empty() {
        lines.push(format!(
            "`vips[].preference` has names made from router_id: {}; if nodes have others, say --node NAME=FILE",
            some(&guessed)
        ));
    }
    lines
}

/// Instances that announce their addresses on another link than that of the addresses.
fn links(directors: &[Director]) -> Vec<String> {
    let mut lines = BTreeSet::new();
    for instance in directors.iter().flat_map(|director| &director.instances) {
        let elsewhere = instance.addresses.iter().filter_map(|it| it.interface.as_deref());
        for interface in elsewhere.collect::<BTreeSet<_>>() {
            lines.insert(format!(
                "{}: keepalived announces its VIPs on {interface} by adverts on {}, the fleet by adverts on {interface}: neither hears the other, so stop keepalived before the fleet takes them",
                instance.name, instance.interface
            ));
        }
    }
    lines.into_iter().collect()
}
