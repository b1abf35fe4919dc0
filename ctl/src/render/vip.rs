//! Who answers for each VIP group, and what is promised about the others.

mod fencing;

use lvsmesh_core::model::{Attach, Document, Vip};
use lvsmesh_proto::v1::{StatusResponse, VipStatus};
use serde::Serialize;

use super::Align::{Left, Right};
use super::vip_holder::{holder, lease};
use super::{columns, dash, routed_vips};
use fencing::{failback, fences, overlap, replaced, resolved, without_quorum};

/// A group as the document has it, and as the fleet says it is.
pub(crate) type Group<'a> = (&'a Vip, &'a VipStatus);

/// The groups of the document that the status knows, all of them or the named one.
pub(crate) fn groups<'a>(
    document: &'a Document,
    status: &'a StatusResponse,
    name: Option<&str>,
) -> Vec<Group<'a>> {
    let wanted = document.vips.iter().filter(|vip| name.is_none_or(|name| vip.name == name));
    let seen = |vip: &'a Vip| status.vips.iter().find(|seen| seen.name == vip.name);
    wanted.filter_map(|vip| Some((vip, seen(vip)?))).collect()
}

fn answers(attach: Attach) -> &'static str {
    match attach {
        Attach::Responder => "agent",
        Attach::Address | Attach::Routed => "kernel",
    }
}

/// For people.
pub(crate) fn table(document: &Document, status: &StatusResponse, groups: &[Group<'_>]) -> String {
    if groups.is_empty() {
        return "the document has no VIP group\n".to_owned();
    }
    let routed = routed_vips::table(groups.iter().map(|(_, seen)| *seen));
    let groups: Vec<&Group<'_>> = groups.iter().filter(|(vip, _)| !vip.is_routed()).collect();
    if groups.is_empty() {
        return routed;
    }
    let rows: Vec<[String; 6]> = groups
        .iter()
        .map(|(vip, seen)| {
            [
                vip.name.clone(),
                holder(seen),
                seen.epoch.to_string(),
                lease(seen),
                answers(vip.attach).to_owned(),
                dash(&seen.also_on.join(", ")),
            ]
        })
        .collect();
    let headings = [
        ("VIP", Left),
        ("HOLDER", Left),
        ("EPOCH", Right),
        ("LEASE", Right),
        ("ANSWERS", Left),
        ("ALSO ON", Left),
    ];
    let mut text = columns(headings, &rows, "");
    let (resolved, _) = resolved(document.fleet.no_quorum, status);
    for (vip, seen) in groups {
        let two = overlap(vip.attach, seen.gated, resolved);
        let fences = fences(vip.attach, seen);
        let fences: Vec<&str> = fences.iter().map(String::as_str).collect();
        text += &format!("\n{} (attach: {})\n", vip.name, vip.attach.name());
        let policy = without_quorum(document.fleet.no_quorum, status);
        let policy: Vec<&str> = policy.iter().map(String::as_str).collect();
        let back = [failback(document.fleet.failback, seen.failback.as_ref())];
        let back = back.each_ref().map(String::as_str);
        let replaced = replaced(seen);
        let replaced: Vec<&str> = replaced.iter().map(String::as_str).collect();
        let blocks: [(&str, &[&str]); 5] = [
            ("failover", &replaced),
            ("fencing", &fences),
            ("split brain", &two),
            ("no quorum", &policy),
            ("failback", &back),
        ];
        for (heading, lines) in blocks {
            for (index, line) in lines.iter().enumerate() {
                let heading = if index == 0 { heading } else { "" };
                text += &format!("  {heading:<16}{line}\n");
            }
        }
    }
    if routed.is_empty() { text } else { format!("{text}\n{routed}") }
}

/// All VIP groups.
#[derive(Debug, Serialize)]
pub(crate) struct Json<'a> {
    vips: Vec<GroupJson<'a>>,
}

/// The status of a group, and what protects it from a split brain.
#[derive(Debug, Serialize)]
pub(crate) struct GroupJson<'a> {
    #[serde(flatten)]
    status: &'a VipStatus,
    attach: &'static str,
    fences: Vec<String>,
    overlap: Vec<&'static str>,
    no_quorum: &'static str,
    without_quorum: Vec<String>,
}

pub(crate) fn json<'a>(
    document: &Document,
    status: &StatusResponse,
    groups: &[Group<'a>],
) -> Json<'a> {
    let policy = document.fleet.no_quorum;
    let group = |(vip, seen): &Group<'a>| GroupJson {
        status: seen,
        attach: vip.attach.name(),
        fences: fences(vip.attach, seen),
        overlap: overlap(vip.attach, seen.gated, resolved(policy, status).0).to_vec(),
        no_quorum: policy.name(),
        without_quorum: if vip.is_routed() {
            vec!["all directors announce the route with a lower preference (spare) and keep forwarding".to_owned()]
        } else {
            without_quorum(policy, status)
        },
    };
    Json { vips: groups.iter().map(group).collect() }
}

#[cfg(test)]
mod tests;
