//! Remarks on how the fleet will behave differently from the imported keepalived setup.

use std::collections::BTreeSet;

use lvsmesh_core::model::{CheckKind, Document, NoQuorum};

use super::interpret::DirectorConfig;
use crate::agent_config::Section;
use crate::import::behaviour_differences::{abbreviate_list, standby_remark};

pub(super) fn keepalived_remarks(directors: &[DirectorConfig], document: &Document) -> Vec<String> {
    if document.vips.is_empty() {
        return Vec::new();
    }
    let mut remarks = Vec::new();
    if document.fleet.no_quorum == NoQuorum::Auto {
        remarks.push(
            "two directors lose quorum when one fails: `fleet.no_quorum: auto` lets the other hold the VIPs; with a third voter, use `strict`"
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
    if has_holder && directors.len() == 1 {
        remarks.push(
            "a single file does not describe the other directors: import all with --node NAME=FILE, or set `vips[].preference` and, for a pair, `fleet.no_quorum: auto`".to_owned(),
        );
    }
    remarks.extend(advert_interface_remarks(directors));
    remarks.extend(ineffective_weights_remark(directors));
    if directors.iter().any(|it| !it.notify_scripts.is_empty()) {
        remarks.push(
            "a notify script waits up to `notify.wait` (1s) for that of the previous state"
                .to_owned(),
        );
    }
    if document.fleet.no_quorum == NoQuorum::VrrpFallback {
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
    if document
        .pools
        .iter()
        .flat_map(|pool| &pool.checks)
        .any(|check| check.kind == CheckKind::Https)
    {
        remarks.push("HTTPS checks need TLS 1.3, or 1.2 with ECDHE and AES-GCM or ChaCha20; for a server with only CBC, RSA or DHE suites use a check of kind `tcp` or `command`".to_owned());
    }
    let guessed_names: Vec<&String> = directors
        .iter()
        .filter(|it| it.is_name_guessed)
        .filter_map(|it| it.name.as_ref())
        .collect();
    if !guessed_names.is_empty() {
        remarks.push(format!(
            "`vips[].preference` uses names from router_id: {}; if the nodes have other names, use --node NAME=FILE",
            abbreviate_list(&guessed_names)
        ));
    }
    remarks
}

/// Returns a remark if tracking weights can never overcome the preferred director's lead in priority.
fn ineffective_weights_remark(directors: &[DirectorConfig]) -> Option<String> {
    let weights = |track: &Section| -> Vec<i32> {
        let entries = [&track.script, &track.process, &track.interface].into_iter().flatten();
        // A tracked file's weight is multiplied by the file's value, so it can reach either extreme.
        let files = track.file.values().filter(|it| it.weight.is_some()).flat_map(|_| [-254, 254]);
        entries.filter_map(|(_, it)| it.weight).chain(files).collect()
    };
    let mut by_priority: Vec<(i32, Vec<i32>)> = directors
        .iter()
        .filter_map(|it| Some((it.tracked_items.priority?.into(), weights(&it.tracked_items))))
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
    (master_min >= backup_max).then(|| format!(
        "the weights can never move the VIPs: the master keeps at least {master_min}, a backup reaches {backup_max}"
    ))
}

/// Returns a remark for each instance that sends adverts on one interface and has VIPs on another.
fn advert_interface_remarks(directors: &[DirectorConfig]) -> Vec<String> {
    let mut remarks = BTreeSet::new();
    for instance in directors.iter().flat_map(|director| &director.instances) {
        let other_interfaces = instance.addresses.iter().filter_map(|it| it.interface.as_deref());
        for interface in other_interfaces.collect::<BTreeSet<_>>() {
            remarks.insert(format!(
                "{}: keepalived advertises its VIPs for {interface} on {}, but the fleet advertises on {interface}: neither receives the other's adverts, so stop keepalived before the fleet takes over",
                instance.name, instance.interface
            ));
        }
    }
    remarks.into_iter().collect()
}
