//! Remarks on how the fleet will behave differently from the imported keepalived setup.

use std::collections::BTreeSet;

use lvsmesh_core::model::{Document, Forwarding, NoQuorum, Peers, SetName, Vip};

use super::interpret::DirectorConfig;
use super::{address_prefixes, check_differences};
use crate::agent_config::Section;
use crate::import::behaviour_differences::{abbreviate_list, standby_remark};

pub(super) fn keepalived_remarks(directors: &[DirectorConfig], document: &Document) -> Vec<String> {
    if document.vips.is_empty() {
        return Vec::new();
    }
    let mut remarks = named_sets_remarks(directors, document);
    let has_named_sets = !remarks.is_empty();
    if document.fleet.no_quorum == NoQuorum::Auto && directors.len() == 2 && !has_named_sets {
        remarks.push(
            "two directors lose quorum when one fails: `fleet.no_quorum: auto` lets the other hold the VIPs; remove the key to get `strict` once a third node votes"
                .to_owned(),
        );
    }
    let has_holder = document.held().next().is_some();
    if has_holder && directors.iter().all(|it| it.instances.is_empty()) {
        remarks.push(
            "there is no vrrp_instance, but the fleet elects one holder for the VIPs and sends VRRP adverts; if a \
             routing daemon announces them from every director, import with --vip-routed instead"
                .to_owned(),
        );
    }
    if has_holder && directors.len() == 1 && !has_named_sets {
        remarks.push(
            "a single file does not describe the other directors: import all with --node NAME=FILE, or set `vips[].preference`".to_owned(),
        );
    }
    if !has_named_sets && may_be_active_active(directors) {
        remarks.push(
            "the instances differ in `state` or `priority`, but all move together; if they have different masters, \
             import the files of all directors with --node NAME=FILE"
                .to_owned(),
        );
    }
    let sets = document.failover_sets().into_iter();
    remarks
        .extend(sets.filter_map(|set| ineffective_weights_remark(directors, set, has_named_sets)));
    if directors.iter().any(|it| !it.notify_scripts.is_empty()) {
        remarks.push(
            "a notify script waits up to `notify.wait` (1s) for that of the previous state. As under keepalived, a \
             slower script can finish after the next state's; to keep the order, raise `wait` in agent.toml above its \
             run time"
                .to_owned(),
        );
    }
    if document.fleet.no_quorum == NoQuorum::VrrpFallback && !has_named_sets {
        remarks.push("`fleet.no_quorum: vrrp-fallback` lets the last surviving director hold the VIPs, as keepalived does; `strict` rules out a split brain, and needs a majority".to_owned());
    }
    let tracked: BTreeSet<&String> =
        directors.iter().flat_map(|it| it.tracked_items.names()).collect();
    if !tracked.is_empty() {
        remarks.push(format!(
            "tracked: {}. A script must report through its exit status: stopping keepalived has no effect. Only \
             scripts on this machine were checked for that",
            abbreviate_list(&Vec::from_iter(tracked))
        ));
    }
    remarks.extend(standby_remark(document));
    remarks.extend(address_prefixes::remarks(document));
    if document.vips.iter().any(|vip| vip.vrrp.peers != Peers::Multicast) {
        remarks.push(
            "unicast adverts also go to the addresses with which the other directors have joined the fleet".to_owned(),
        );
    }
    if document.vips.iter().any(|vip| vip.vrrp.virtual_mac) {
        remarks.push(
            "packets for a virtual MAC arrive on a device `lvsvr*`, and leave by the group's interface: adapt firewall \
             rules that name keepalived's devices, such as `vrrp*`"
                .to_owned(),
        );
    }
    let is_mixed = |vip: &Vip| vip.addresses.iter().any(|it| it.is_ipv6() != vip.is_ipv6_only());
    for vip in document.vips.iter().filter(|vip| vip.vrrp.virtual_mac && is_mixed(vip)) {
        remarks.push(format!(
            "{}: addresses of the other family get the virtual MAC too, where keepalived may use the interface's own",
            vip.name
        ));
    }
    remarks.extend(check_differences::remarks(document));
    let guessed = directors.iter().filter(|it| it.is_name_guessed);
    let guessed_names: Vec<&String> = guessed.filter_map(|it| it.name.as_ref()).collect();
    if !guessed_names.is_empty() {
        remarks.push(format!(
            "`vips[].preference` uses names from router_id: {}; if the nodes have other names, use --node NAME=FILE",
            abbreviate_list(&guessed_names)
        ));
    }
    remarks
}

/// Whether there is a single file, and instances that keepalived moves independently differ in state or priority.
fn may_be_active_active(directors: &[DirectorConfig]) -> bool {
    let [director] = directors else { return false };
    let Some((first, others)) = director.instances.split_first() else { return false };
    others.iter().any(|it| {
        it.unit() != first.unit()
            && (it.starts_as_master, it.vrrp.priority)
                != (first.starts_as_master, first.vrrp.priority)
    })
}

/// Returns the remarks on named failover sets, of which there is at least one if the document has such a set.
fn named_sets_remarks(directors: &[DirectorConfig], document: &Document) -> Vec<String> {
    let names: Vec<&str> = document.named_sets().map(SetName::as_str).collect();
    if names.is_empty() {
        return Vec::new();
    }
    let policy = if document.fleet.no_quorum == NoQuorum::Auto { "auto" } else { "vrrp-fallback" };
    let mut remarks = vec![format!(
        "failover sets that move independently of the default set: {}. They have no lease, so a split segment can \
         have two holders, as with keepalived, and they need `fleet.no_quorum: {policy}`, which the import has set",
        abbreviate_list(&names)
    )];
    if directors.len() == 1 {
        remarks.push(
            "a single file does not describe the other directors, so the failover sets are guessed from `state` and \
             `priority`: import all with --node NAME=FILE, or check `vips[].failover_set` and set `vips[].preference`"
                .to_owned(),
        );
    }
    let keeps_vip = document.services.iter().any(|it| it.forwarding != Forwarding::Nat);
    if document.fleet.ipvs.sync.is_some() && keeps_vip {
        remarks.push(
            "if a director is also a real server, remove `fleet.ipvs.sync` or `vips[].failover_set`: such a director \
             cannot have both"
                .to_owned(),
        );
    }
    remarks
}

/// Returns a remark if tracking weights can never overcome the lead in priority of the preferred director of `set`.
fn ineffective_weights_remark(
    directors: &[DirectorConfig],
    set: &SetName,
    has_named_sets: bool,
) -> Option<String> {
    let weights = |track: &Section| -> Vec<i32> {
        let entries = [&track.script, &track.process, &track.interface].into_iter().flatten();
        // A tracked file's weight is multiplied by the file's value, so it can reach either extreme.
        let files = track.file.values().filter(|it| it.weight.is_some() && it.counts_for(set));
        let weights = entries.filter_map(|(_, it)| it.weight.filter(|_| it.counts_for(set)));
        weights.chain(files.flat_map(|_| [-254, 254])).collect()
    };
    let mut by_priority: Vec<(i32, Vec<i32>)> = directors
        .iter()
        .filter_map(|it| {
            Some((it.tracked_items.priority_in(set)?.into(), weights(&it.tracked_items)))
        })
        .collect();
    by_priority.sort();
    let (priority, master_weights) =
        by_priority.pop().filter(|(_, master_weights)| !master_weights.is_empty())?;
    let master_min = priority + master_weights.iter().filter(|it| **it < 0).sum::<i32>();
    let backup_max = by_priority
        .iter()
        .map(|(priority, backup_weights)| {
            priority + backup_weights.iter().filter(|it| **it > 0).sum::<i32>()
        })
        .max()?;
    let subject =
        if has_named_sets { format!("failover set {set}") } else { "the VIPs".to_owned() };
    (master_min >= backup_max).then(|| format!(
        "the weights can never move {subject}: the master keeps at least {master_min}, a backup reaches {backup_max}"
    ))
}
