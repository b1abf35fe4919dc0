//! What a keepalived did on its own directors, and the fleet will not or does otherwise.

use std::collections::BTreeSet;

use lvsmesh_core::model::{Attach, CheckKind, Document, NoQuorum};

use super::interpret::Director;
use crate::agent_config::Section;
use crate::import::behaviour_differences::some;

/// A line for each.
pub(super) fn directors(directors: &[Director], document: &Document) -> Vec<String> {
    if document.vips.is_empty() {
        return Vec::new();
    }
    let mut lines = Vec::new();
    if document.fleet.no_quorum == NoQuorum::Auto {
        lines.push(
            "two directors lose quorum when one fails: `fleet.no_quorum: auto` lets the other hold the VIPs; with a third voter, use `strict`"
                .to_owned(),
        );
    }
    if directors.len() == 1 {
        lines.push(
            "a single file does not describe the other directors: import all with --node NAME=FILE, or set `vips[].preference` and, for a pair, `fleet.no_quorum: auto`".to_owned(),
        );
    }
    lines.extend(links(directors));
    lines.extend(ineffective_weights(directors));
    if directors.iter().any(|it| !it.notifies.is_empty()) {
        lines.push(
            "a notify script waits up to `notify.wait` (1s) for that of the previous state"
                .to_owned(),
        );
    }
    if document.fleet.no_quorum == NoQuorum::VrrpFallback {
        lines.push("`fleet.no_quorum: vrrp-fallback` lets the last surviving director hold the VIPs, as keepalived does; `strict` rules out a split brain, and needs a majority".to_owned());
    }
    let tracked: BTreeSet<&String> = directors.iter().flat_map(|it| it.track.names()).collect();
    if !tracked.is_empty() {
        lines.push(format!(
            "tracked: {}. A script must report through its exit status: stopping keepalived has no effect. Only \
             scripts on this machine were checked for that",
            some(&Vec::from_iter(tracked))
        ));
    }
    let on_lo = document.vips.iter().filter(|vip| vip.attach == Attach::Responder);
    let on_lo: Vec<&String> = on_lo.map(|vip| &vip.name).collect();
    let scripts = directors.iter().any(|it| !it.notifies.is_empty() || !it.track.script.is_empty());
    if !on_lo.is_empty() && (scripts || document.vips.iter().any(|vip| vip.vrrp.virtual_mac)) {
        lines.push(format!(
            "the VIPs of {} are on `lo` of every director: `ip address` shows them on a standby too, and connections from a standby to these VIPs are delivered locally",
            some(&on_lo)
        ));
    }
    if document
        .pools
        .iter()
        .flat_map(|pool| &pool.checks)
        .any(|check| check.kind == CheckKind::Https)
    {
        lines.push("HTTPS checks need TLS 1.3, or 1.2 with ECDHE and AES-GCM or ChaCha20; for a server with only CBC, RSA or DHE suites use a check of kind `tcp` or `command`".to_owned());
    }
    let guessed: Vec<&String> =
        directors.iter().filter(|it| it.guessed).filter_map(|it| it.name.as_ref()).collect();
    if !guessed.is_empty() {
        lines.push(format!(
            "`vips[].preference` uses names from router_id: {}; if the nodes have other names, use --node NAME=FILE",
            some(&guessed)
        ));
    }
    lines
}

/// Weights that cannot bridge the lead of the preferred director.
fn ineffective_weights(directors: &[Director]) -> Option<String> {
    let weights = |track: &Section| -> Vec<i32> {
        let entries = [&track.script, &track.process, &track.interface].into_iter().flatten();
        // A file's weight is multiplied by any number.
        let files = track.file.values().filter(|it| it.weight.is_some()).flat_map(|_| [-254, 254]);
        entries.filter_map(|(_, it)| it.weight).chain(files).collect()
    };
    let mut all: Vec<(i32, Vec<i32>)> = directors
        .iter()
        .filter_map(|it| Some((it.track.priority?.into(), weights(&it.track))))
        .collect();
    all.sort();
    let (priority, own) = all.pop().filter(|(_, own)| !own.is_empty())?;
    let lowest = priority + own.iter().filter(|it| **it < 0).sum::<i32>();
    let highest = all
        .iter()
        .map(|(priority, its)| priority + its.iter().filter(|it| **it > 0).sum::<i32>())
        .max()?;
    (lowest >= highest).then(|| format!(
        "the weights can never move the VIPs: the master keeps at least {lowest}, a backup reaches {highest}"
    ))
}

/// Instances that announce their addresses on another link than that of the addresses.
fn links(directors: &[Director]) -> Vec<String> {
    let mut lines = BTreeSet::new();
    for instance in directors.iter().flat_map(|director| &director.instances) {
        let elsewhere = instance.addresses.iter().filter_map(|it| it.interface.as_deref());
        for interface in elsewhere.collect::<BTreeSet<_>>() {
            lines.insert(format!(
                "{}: keepalived advertises its VIPs for {interface} on {}, but the fleet advertises on {interface}: neither receives the other's adverts, so stop keepalived before the fleet takes over",
                instance.name, instance.interface
            ));
        }
    }
    lines.into_iter().collect()
}
