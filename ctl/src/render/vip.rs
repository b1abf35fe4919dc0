//! Who answers for each VIP group, and what is promised about the others.

mod fencing;

use lvsmesh_core::document::Value;
use lvsmesh_core::model::{Attach, Document, Vip};
use lvsmesh_proto::v1::{StatusResponse, VipStatus};

use super::Align::{Left, Right};
use super::holder::{failback_tree, holder, lease};
use super::{columns, dash};
use fencing::{failback, fences, overlap, replaced, resolved, without_quorum};
use lvsmesh_common::tree::{map, number, texts};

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
        Attach::Address => "kernel",
    }
}

/// For people.
pub(crate) fn table(document: &Document, status: &StatusResponse, groups: &[Group<'_>]) -> String {
    if groups.is_empty() {
        return "the desired state has no VIP group\n".to_owned();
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
            ("fences", &fences),
            ("two may answer", &two),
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
    text
}

/// For programs.
pub(crate) fn tree(document: &Document, status: &StatusResponse, groups: &[Group<'_>]) -> Value {
    let lines = |lines: &[&str]| texts(&lines.iter().map(ToString::to_string).collect::<Vec<_>>());
    let (resolved, _) = resolved(document.fleet.no_quorum, status);
    let group = |(vip, seen): &Group<'_>| {
        map([
            ("name", vip.name.as_str().into()),
            ("addresses", texts(&seen.addresses)),
            ("holder", seen.holder.as_str().into()),
            ("epoch", number(seen.epoch)),
            ("lease_remaining_ms", number(seen.lease_remaining_ms)),
            ("promise_ms", number(seen.promise_ms)),
            ("also_on", texts(&seen.also_on)),
            ("silent", Value::Bool(seen.silent)),
            ("authority", seen.authority.as_str().into()),
            ("attach", vip.attach.name().into()),
            ("fences", texts(&fences(vip.attach, seen))),
            ("overlap", lines(&overlap(vip.attach, seen.gated, resolved))),
            ("gated", Value::Bool(seen.gated)),
            ("no_quorum", document.fleet.no_quorum.name().into()),
            ("without_quorum", texts(&without_quorum(document.fleet.no_quorum, status))),
            ("failback", failback_tree(seen.failback.as_ref())),
        ])
    };
    map([("vips", Value::List(groups.iter().map(group).collect()))])
}

#[cfg(test)]
mod tests;
