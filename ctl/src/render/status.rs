//! Output of `lvsctl status`.

mod warning_list;

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::model::SetName;
use lvsmesh_core::verdict::service_health::Level;
use lvsmesh_proto::v1::{
    DrainStatus, NodeStatus, OverrideStatus, RealServerStatus, ServiceStatus, SorryStatus,
    StatusResponse, VipStatus,
};

use self::warning_list::warning_list;
use super::Align::{Left, Right};
use super::pools::pool_table;
use super::service_health::ServiceHealth;
use super::vip_holder::{self, format_group_table, format_pending_failback};
use super::{
    causes, directors, format_optional_columns, node, or_dash, pending_change, routed_vips, time,
};

/// Renders the status, with the summary first. `wide` adds the drains, every warning, and details that are normally
/// omitted.
pub(crate) fn render_status(status: &StatusResponse, wide: bool) -> String {
    let summary = status.summary.as_ref();
    let blocks = [
        summary.map_or_default(causes::headline),
        causes::cause_list(summary.into_iter().flat_map(|summary| &summary.causes)),
        fleet_header(status),
        status.trial.as_ref().map_or_default(pending_change::rollback_notice),
        vip_table(&status.vips, wide),
        routed_vips::render_table(status.vips.iter()),
        service_table(&status.services, &status.vips, wide),
        pool_table(&status.pools, wide),
        if wide { drain_table(&status.drains) } else { String::new() },
        override_table(&status.overrides),
        node_tables(&status.nodes, wide) + &stall_notes(&status.nodes, wide),
        if wide { warning_list(status) } else { String::new() },
    ];
    let blocks: Vec<String> = blocks.into_iter().filter(|block| !block.is_empty()).collect();
    blocks.join("\n")
}

fn fleet_header(status: &StatusResponse) -> String {
    let leader = match (status.quorum, status.leader.as_str()) {
        (true, "") => "none".to_owned(),
        (true, leader) => leader.to_owned(),
        (false, "") => "none, no quorum".to_owned(),
        (false, leader) => format!("{leader}, no quorum"),
    };
    let policy = match status.adaptive_policy.as_str() {
        "" => String::new(),
        name => format!("policy    {name}\n"),
    };
    format!(
        "fleet     {}\nleader    {leader}\n{policy}revision  {}\nseen by   {}\n",
        or_dash(&status.fleet),
        status.revision,
        or_dash(&status.answered_by),
    )
}

fn vip_table(vips: &[VipStatus], wide: bool) -> String {
    let vips: Vec<&VipStatus> = vips.iter().filter(|vip| vip.routed.is_none()).collect();
    if vips.is_empty() {
        return String::new();
    }
    let row = |vip: &&VipStatus| {
        [
            vip.name.clone(),
            vip.addresses.join(", "),
            vip_holder::format_holder(vip),
            vip_holder::format_epoch(vip),
            // Without a lease, `vip status` shows the mode, which need not be the document's `no_quorum` value.
            if vip_holder::is_leased(vip) || vip.is_in_named_set() {
                vip_holder::format_lease(vip)
            } else {
                "none".to_owned()
            },
        ]
    };
    let headings =
        [("VIP", Left), ("ADDRESSES", Left), ("HOLDER", Left), ("EPOCH", Right), ("LEASE", Right)];
    let mut text = if wide {
        let rows = vips.iter().map(|vip| {
            let [name, addresses, holder, epoch, lease] = row(vip);
            let promise =
                if vip.promise_ms == 0 { "-".into() } else { format!("{} ms", vip.promise_ms) };
            let gate = if vip.gated { "in use" } else { "-" }.to_owned();
            [name, addresses, holder, epoch, lease, promise, gate, or_dash(&vip.also_on.join(", "))]
        });
        let [name, addresses, holder, epoch, lease] = headings;
        let more = [("PROMISE", Right), ("GATE", Left), ("ALSO ON", Left)];
        let [promise, gate, also_on] = more;
        let headings = [name, addresses, holder, epoch, lease, promise, gate, also_on];
        format_group_table(headings, rows.collect(), &vips)
    } else {
        format_group_table(headings, vips.iter().map(row).collect(), &vips)
    };
    // The groups of a failover set move together.
    let describe_failback = |vip: &&VipStatus| {
        let failback = format_pending_failback(vip.failback.as_ref()?, vip);
        Some((SetName::new(&vip.failover_set), failback))
    };
    let failbacks: BTreeMap<SetName, String> = vips.iter().filter_map(describe_failback).collect();
    let has_named_sets = vips.iter().any(|vip| vip.is_in_named_set());
    for (set, failback) in failbacks {
        let prefix = if has_named_sets { format!("set {set}: ") } else { String::new() };
        text += &format!("  {prefix}{failback}\n");
    }
    text
}

fn service_table(services: &[ServiceStatus], vips: &[VipStatus], wide: bool) -> String {
    // A service and its real servers share columns, so that failures are easy to scan for.
    let mut rows: Vec<[String; 4]> = Vec::new();
    let on_trial: BTreeSet<&String> =
        vips.iter().filter(|vip| vip.trial.is_some()).map(|vip| &vip.name).collect();
    for service in services {
        let ServiceStatus { name, listens, scheduler, ready, total, real_servers, sorry, .. } =
            service;
        let suffix = if on_trial.contains(&service.vip) { " (on trial)" } else { "" };
        rows.push([
            format!("{name}  {}{suffix}", listens.join(", ")),
            format!("{ready}/{total} ready"),
            scheduler.clone(),
            ServiceHealth::for_service(service).to_string(),
        ]);
        rows.extend(real_servers.iter().map(real_server_row));
        rows.extend(sorry.iter().flat_map(|sorry| sorry_pool_rows(sorry, wide)));
    }
    let headings = [("SERVICE", Left), ("", Left), ("", Left), ("", Left)];
    format_optional_columns(headings, &rows)
}

/// Returns the rows of a sorry pool and its real servers. Real servers on standby are listed only if `wide`.
fn sorry_pool_rows(sorry: &SorryStatus, wide: bool) -> Vec<[String; 4]> {
    let SorryStatus { pool, reason, real_servers } = sorry;
    let is_standby = |it: &&RealServerStatus| !it.serving && it.reason.is_empty();
    let available =
        real_servers.iter().filter(|it| it.weight > 0 && (it.serving || is_standby(it)));
    let state = if reason.is_empty() { "standby" } else { "serves" };
    let count = format!("{}/{} ready", available.count(), real_servers.len());
    let mut rows = vec![[format!("  sorry pool {pool}"), count, String::new(), state.to_owned()]];
    let listed = real_servers.iter().filter(|it| wide || !is_standby(it));
    rows.extend(listed.map(|it| {
        let [address, weight, node, state] = real_server_row(it);
        let state = if is_standby(&it) { "standby".to_owned() } else { state };
        [address, weight, node, state]
    }));
    rows
}

fn real_server_row(real_server: &RealServerStatus) -> [String; 4] {
    let RealServerStatus { address, weight, serving, node, reason, .. } = real_server;
    let unmanaged = node.is_empty();
    let node = if unmanaged { "unmanaged" } else { node };
    let state = match (serving, reason.as_str()) {
        (true, "") if *weight == 0 => "drained".to_owned(),
        (true, reason) if *weight == 0 => reason.to_owned(),
        (true, "") if unmanaged => "serving (no agent)".to_owned(),
        (true, "") => "serving".to_owned(),
        (true, reason) => format!("serving: {reason}"),
        (false, "") => "out".to_owned(),
        (false, reason) => format!("out: {reason}"),
    };
    [format!("  {address}"), format!("weight {weight}"), node.to_owned(), state]
}

fn in_pool(subject: String, pool: &str) -> String {
    if pool.is_empty() { subject } else { format!("{subject} in pool {pool}") }
}

fn drain_table(drains: &[DrainStatus]) -> String {
    let row = |it: &DrainStatus| {
        let services = if it.service.is_empty() { "all" } else { &it.service }.to_owned();
        let services = in_pool(services, &it.pool);
        let until = if it.for_reboot { "the machine is up again" } else { "undrained" }.to_owned();
        let (since, message) = (time(it.unix_ms), it.message.replace('\n', " "));
        [it.what.clone(), services, it.author.clone(), since, until, message]
    };
    let rows: Vec<[String; 6]> = drains.iter().map(row).collect();
    let headings = ["DRAINED", "SERVICES", "BY", "SINCE", "UNTIL", ""].map(|it| (it, Left));
    format_optional_columns(headings, &rows)
}

fn override_table(overrides: &[OverrideStatus]) -> String {
    let row = |it: &OverrideStatus| {
        let end = if it.end_unix_ms == 0 { "cleared".to_owned() } else { time(it.end_unix_ms) };
        [
            in_pool(it.what.clone(), &it.pool),
            it.verdict.clone(),
            it.author.clone(),
            end,
            it.message.replace('\n', " "),
        ]
    };
    let rows: Vec<[String; 5]> = overrides.iter().map(row).collect();
    let headings = ["OVERRIDE", "SET TO", "BY", "UNTIL", ""].map(|it| (it, Left));
    format_optional_columns(headings, &rows)
}

/// Renders the director table, and the node table unless it would list the same nodes.
fn node_tables(nodes: &[NodeStatus], wide: bool) -> String {
    let directors = directors::render_table(nodes);
    if directors.is_empty() {
        node::render_table(nodes, wide)
    } else if wide || nodes.iter().any(|node| node.state.is_empty()) {
        format!("{directors}\n{}", node::render_table(nodes, wide))
    } else {
        directors
    }
}

/// Renders the stalls that exceed a node's tolerance, or all if `wide`.
fn stall_notes(nodes: &[NodeStatus], wide: bool) -> String {
    let note = |it: &NodeStatus| {
        let stall = it.stall.as_ref()?;
        (wide || stall.longest_ms > stall.tolerance_ms).then(|| node::stall_note(&it.name, stall))
    };
    nodes.iter().filter_map(note).collect()
}

/// Returns one line for each VIP group, service and node that is or may be down.
pub(crate) fn degraded_reasons(status: &StatusResponse) -> Vec<String> {
    let mut lines = Vec::new();
    for vip in &status.vips {
        let name = &vip.name;
        if vip.trial.is_some() {
            let problem = vip.reasons.first();
            lines.extend(problem.map(|it| format!("VIP group {name} is on trial: {}", it.message)));
        } else if vip.routed.is_some() {
            lines.extend(routed_vips::degraded_reasons(vip));
        } else if vip.holder.is_empty() && vip.silent {
            lines.push(format!("VIP group {name} is left to another VRRP router"));
        } else if vip.holder.is_empty() {
            lines.push(routed_vips::unserved_message(vip));
        } else if vip.silent {
            let detail = if vip.unclaimed_reason.is_empty() {
                ""
            } else {
                &format!(": {}", vip.unclaimed_reason)
            };
            lines.push(format!(
                "VIP group {name} is held but not announced by {}{detail}",
                vip.holder
            ));
        } else if let Some(reason) =
            vip.reasons.first().filter(|_| vip.level() == Some(Level::Down))
        {
            lines.push(format!("VIP group {name} is down: {}", reason.message));
        } else if vip.disconnected {
            lines.push(format!("VIP group {name} may be down: its holder {} reaches neither the gateway nor an arbiter", vip.holder));
        } else if let Some(reason) =
            vip.reasons.first().filter(|_| vip.level() == Some(Level::Unknown))
        {
            lines.push(format!("VIP group {name} may be down: {}", reason.message));
        } else if !vip_holder::is_leased(vip) && !vip.is_in_named_set() {
            lines.push(format!("VIP group {name} is held without a lease"));
        }
        if !vip.also_on.is_empty() {
            lines.push(format!("VIP group {name} is also on {}", vip.also_on.join(", ")));
        }
    }
    let mut holders = BTreeMap::<&str, BTreeSet<&str>>::new();
    for vip in status.vips.iter().filter(|vip| vip.is_in_named_set() && !vip.holder.is_empty()) {
        holders.entry(&vip.failover_set).or_default().insert(&vip.holder);
    }
    for (set, holders) in holders.into_iter().filter(|(_, holders)| holders.len() > 1) {
        let holders = Vec::from_iter(holders).join(", ");
        lines.push(format!("failover set {set} is split: its groups are on {holders}"));
    }
    // Without a holder, the VIP group's line already covers all services.
    let any_held = status.vips.iter().any(|vip| !vip.holder.is_empty());
    for service in status.services.iter().filter(|_| any_held) {
        let verdict = ServiceHealth::for_service(service);
        lines.extend(
            verdict.may_be_down().then(|| format!("service {} is {verdict}", service.name)),
        );
    }
    for node in status.nodes.iter().filter(|node| !node.reachable) {
        lines.push(format!("node {} is unreachable", node.name));
    }
    for node in &status.nodes {
        lines.extend(node.faults.iter().map(|fault| format!("{}: {fault}", node.name)));
    }
    lines
}

#[cfg(test)]
mod tests;
