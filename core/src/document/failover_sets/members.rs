//! The rules for failover sets that depend on the fleet's members.
//!
//! Check them before proposing a change. Applying a log entry must not depend on them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::held_groups;
use crate::document::grammar::{Fault, Faults};
use crate::document::routed_vips::{pools_by_name, static_real_servers};
use crate::document::warnings::truncate_warnings;
use crate::model::{Document, Member, NoQuorum, VipIndex};
use crate::model::{SetName, Vip};

/// Returns a fault if `document` combines named sets and connection sync, and lists the director `name` as a real
/// server with direct routing or a tunnel.
///
/// With named sets, every director receives synchronized connections and also forwards. IPVS follows a connection entry
/// even without a service, so a stale entry would send a packet for this real server back to the holder.
#[must_use]
pub fn sync_loop(document: &Document, name: &str, addresses: &[IpAddr]) -> Option<Fault> {
    document.fleet.ipvs.sync.as_ref()?;
    document.named_sets().next()?;
    let pools = pools_by_name(document);
    let groups = VipIndex::new(document);
    let mut services = document.services.iter().filter(|it| groups.set_of(it).is_some());
    let (path, _) = services.find_map(|service| {
        static_real_servers(&pools, service).find(|(_, it)| {
            service.forwarding_to(it).keeps_ports()
                && !it.address.is_loopback()
                && addresses.contains(&it.address)
        })
    })?;
    Some(Fault {
        path: format!("{path}.address"),
        message: format!(
            "the director {name} cannot also be a real server with named failover sets and `fleet.ipvs.sync`: a \
             synchronized connection could send packets back to the holder"
        ),
        hint: Some(
            "remove `fleet.ipvs.sync`; `connections: keep` with the `mh` scheduler needs no sync"
                .to_owned(),
        ),
    })
}

/// Returns the sets that some of the fleet's `members` may hold, but none of its `voters`. Only voters hold sets.
#[must_use]
pub fn sets_without_voter<'a>(
    document: &'a Document,
    members: &[&Member],
    voters: &[&Member],
) -> Vec<&'a SetName> {
    let may_hold =
        |set: &SetName, members: &[&Member]| members.iter().any(|it| document.may_hold(set, it));
    let sets = document.failover_sets().into_iter();
    sets.filter(|set| may_hold(set, members) && !may_hold(set, voters)).collect()
}

/// Returns the faults of a change from `current` to `document`, in a fleet with these `directors`, of which `voting`
/// have a vote.
#[must_use]
pub fn failover_set_faults(
    document: &Document,
    current: &Document,
    directors: &[&Member],
    voting: &[&Member],
) -> Vec<Fault> {
    let loops = directors.iter().filter_map(|it| sync_loop(document, &it.name, &it.addresses));
    let mut faults = Faults(loops.collect());
    let unheld_before = sets_without_voter(current, directors, voting);
    let names: Vec<&str> = voting.iter().map(|it| it.name.as_str()).collect();
    for set in sets_without_voter(document, directors, voting) {
        let restricted = held_groups(document)
            .find(|(_, vip)| vip.failover_set == *set && !vip.directors.is_empty());
        if let Some((index, _)) = restricted.filter(|_| !unheld_before.contains(&set)) {
            faults.hint(
                &format!("vips[{index}].directors"),
                format!(
                    "failover set `{set}` needs a director that votes: expected at least one of {}",
                    names.join(", ")
                ),
                "at most five directors vote, and only those hold VIPs",
            );
        }
    }
    faults.0
}

/// Returns the warnings about a change from `current` to `document`, in a fleet with these `directors`, of which
/// `voting` have a vote.
#[must_use]
pub fn failover_set_warnings(
    document: &Document,
    current: &Document,
    directors: &[&Member],
    voting: &[&Member],
) -> Vec<String> {
    let is_strict = |document: &Document| {
        let policy = document.fleet.no_quorum;
        policy == NoQuorum::Strict || (policy == NoQuorum::Auto && voting.len() > 2)
    };
    let mut lines = Vec::new();
    let current_sets = current.failover_sets();
    let policy_changed = document.fleet.no_quorum != current.fleet.no_quorum;
    if is_strict(document)
        && document.named_sets().any(|set| policy_changed || !current_sets.contains(set))
    {
        lines.push(format!(
            "vips[].failover_set: with {} voting directors, `no_quorum: auto` means `strict` only for the default \
             set; a named set has no lease, and can have two holders if its network is split",
            voting.len()
        ));
    }
    lines.extend(move_warnings(document, current, is_strict(document) || is_strict(current)));
    for set in document.failover_sets() {
        if !directors.is_empty() && !directors.iter().any(|it| document.may_hold(set, it)) {
            lines.push(format!(
                "vips[].directors: no director of this fleet may hold failover set `{set}`, so it is down \
                 until one joins"
            ));
        }
    }
    let is_listed = |name: &String| document.held().any(|vip| vip.directors.contains(name));
    let nonvoting = directors.iter().filter(|it| !voting.contains(it) && is_listed(&it.name));
    lines.extend(truncate_warnings(nonvoting.map(|it| format!("vips[].directors: {} holds no VIPs while it does not vote; at most five directors vote", it.name))));
    lines.extend(truncate_warnings(unmet_preference_warnings(document, directors, voting)));
    lines
}

/// Warns about each director without a vote that a group prefers to a director with one.
fn unmet_preference_warnings(
    document: &Document,
    directors: &[&Member],
    voting: &[&Member],
) -> impl Iterator<Item = String> {
    let is_preferred_to_a_voter = |director: &Member, vip: &Vip| {
        let Some(position) = vip.preference.iter().position(|name| *name == director.name) else {
            return false;
        };
        let mut voters = voting.iter().filter(|it| document.may_hold(&vip.failover_set, it));
        voters.any(|voter| !vip.preference[..position].contains(&voter.name))
    };
    let nonvoting = directors.iter().filter(|it| !voting.contains(it));
    nonvoting.filter_map(move |director| {
        let vip = document.held().find(|vip| is_preferred_to_a_voter(director, vip))?;
        Some(format!(
            "vips[].preference: `{}` prefers {}, which holds no VIPs while it does not vote; only the five directors \
             that joined first vote",
            vip.name, director.name
        ))
    })
}

/// Returns a warning for each group with an address that was in another set. `is_strict` is whether the default set has
/// the guarantee of `no_quorum: strict`.
fn move_warnings(document: &Document, current: &Document, is_strict: bool) -> Vec<String> {
    let old_sets: BTreeMap<&IpAddr, &SetName> = current
        .held()
        .flat_map(|vip| vip.addresses.iter().map(move |address| (address, &vip.failover_set)))
        .collect();
    let mut lines = Vec::new();
    for (index, vip) in held_groups(document) {
        let new = &vip.failover_set;
        let moved = vip.addresses.iter().find_map(|address| {
            old_sets.get(address).copied().filter(|old| *old != new).map(|old| (address, old))
        });
        let Some((address, old)) = moved else { continue };
        let guarantee = if is_strict && (old.is_default() || new.is_default()) {
            "; during the move, `strict` does not protect it from having two holders"
        } else {
            ""
        };
        lines.push(format!(
            "vips[{index}].failover_set: {address} moves from failover set `{old}` to `{new}`, which is a failover \
             if the sets have different holders{guarantee}"
        ));
    }
    truncate_warnings(lines.into_iter())
}
