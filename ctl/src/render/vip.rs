//! Output of `lvsctl vip status`: each VIP group's holder and its split brain protection.

mod fencing;

use std::collections::BTreeMap;

use lvsmesh_core::model::{Attach, Document, Vip};
use lvsmesh_proto::v1::{StatusResponse, VipStatus};
use serde::Serialize;

use super::Align::{Left, Right};
use super::vip_holder::{format_epoch, format_group_table, format_holder, format_lease};
use super::{or_dash, routed_vips};
use fencing::{
    describe_failback, describe_failover_time, describe_fences, describe_named_set_split_brain,
    describe_no_quorum, describe_split_brain, resolve_no_quorum_policy,
};

/// A VIP group's desired configuration and observed status.
pub(crate) type GroupWithStatus<'a> = (&'a Vip, &'a VipStatus);

/// Pairs the document's VIP groups with their status: all groups, or only `name`. Skips groups without a status.
pub(crate) fn select_groups<'a>(
    document: &'a Document,
    status: &'a StatusResponse,
    name: Option<&str>,
) -> Vec<GroupWithStatus<'a>> {
    let wanted = document.vips.iter().filter(|vip| name.is_none_or(|name| vip.name == name));
    let statuses: BTreeMap<&String, &VipStatus> =
        status.vips.iter().map(|it| (&it.name, it)).collect();
    wanted.filter_map(|vip| Some((vip, *statuses.get(&vip.name)?))).collect()
}

fn arp_responder_label(attach: Attach) -> &'static str {
    match attach {
        Attach::Responder => "agent",
        Attach::Address | Attach::Routed => "kernel",
    }
}

/// Renders the groups' holders. With `is_wide`, it also explains how each group fails over and is fenced.
pub(crate) fn render_vip_status(
    document: &Document,
    status: &StatusResponse,
    groups: &[GroupWithStatus<'_>],
    is_wide: bool,
) -> String {
    if groups.is_empty() {
        return "the document has no VIP group\n".to_owned();
    }
    let routed = routed_vips::render_table(groups.iter().map(|(_, observed)| *observed));
    let groups: Vec<&GroupWithStatus<'_>> =
        groups.iter().filter(|(vip, _)| !vip.is_routed() || vip.trial).collect();
    if groups.is_empty() {
        return routed;
    }
    let row = |(vip, observed): &&GroupWithStatus<'_>| {
        [
            vip.name.clone(),
            format_holder(observed),
            format_epoch(observed),
            format_lease(observed),
            if vip.trial { "-" } else { arp_responder_label(vip.attach) }.to_owned(),
            or_dash(&observed.also_on.join(", ")),
        ]
    };
    let rows: Vec<[String; 6]> = groups.iter().map(row).collect();
    let headings = [
        ("VIP", Left),
        ("HOLDER", Left),
        ("EPOCH", Right),
        ("LEASE", Right),
        ("ANSWERS", Left),
        ("ALSO ON", Left),
    ];
    let statuses: Vec<&VipStatus> = groups.iter().map(|(_, observed)| *observed).collect();
    let mut text = format_group_table(headings, rows, &statuses);
    let has_named_sets = document.has_named_sets();
    for (vip, observed) in groups {
        if vip.trial {
            text +=
                &format!("\n{}\n  {}\n", vip.name, super::vip_holder::describe_trial(&vip.name));
            text.extend(observed.reasons.iter().map(|reason| format!("  {}\n", reason.message)));
            continue;
        }
        if !is_wide {
            continue;
        }
        let set = if has_named_sets {
            format!(", failover_set: {}", vip.failover_set)
        } else {
            String::new()
        };
        text += &format!("\n{} (attach: {}{set})\n", vip.name, vip.attach.name());
        let split_brain = split_brain_lines(document, status, vip, observed);
        let blocks: [(&str, Vec<String>); 5] = [
            ("failover", Vec::from_iter(describe_failover_time(observed, status))),
            ("fencing", describe_fences(vip.attach, observed)),
            ("split brain", split_brain.into_iter().map(str::to_owned).collect()),
            ("no quorum", no_quorum_lines(document, status, vip)),
            ("failback", vec![describe_failback(document.fleet.failback, observed)]),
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

fn split_brain_lines(
    document: &Document,
    status: &StatusResponse,
    vip: &Vip,
    observed: &VipStatus,
) -> Vec<&'static str> {
    if !vip.failover_set.is_default() {
        return describe_named_set_split_brain(vip.attach, observed.gated);
    }
    let (policy, _) = resolve_no_quorum_policy(document.fleet.no_quorum, status);
    describe_split_brain(vip.attach, observed.gated, policy)
}

fn no_quorum_lines(document: &Document, status: &StatusResponse, vip: &Vip) -> Vec<String> {
    let line = if vip.is_routed() {
        "all directors announce the route with a lower preference (spare) and keep forwarding"
    } else if !vip.failover_set.is_default() {
        "no effect: a named failover set is elected on the segment"
    } else {
        return describe_no_quorum(document.fleet.no_quorum, status);
    };
    vec![line.to_owned()]
}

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
    /// For each kind of holder failure, how long two machines may both answer for the VIP.
    overlap: Vec<&'static str>,
    no_quorum: &'static str,
    /// Guarantees of the `no_quorum` policy, as sentences.
    without_quorum: Vec<String>,
}

pub(crate) fn json<'a>(
    document: &Document,
    status: &StatusResponse,
    groups: &[GroupWithStatus<'a>],
) -> Json<'a> {
    let policy = document.fleet.no_quorum;
    let group = |(vip, observed): &GroupWithStatus<'a>| GroupJson {
        status: observed,
        attach: vip.attach.name(),
        fences: describe_fences(vip.attach, observed),
        overlap: split_brain_lines(document, status, vip, observed),
        no_quorum: policy.name(),
        without_quorum: no_quorum_lines(document, status, vip),
    };
    Json { vips: groups.iter().map(group).collect() }
}

#[cfg(test)]
mod tests;
