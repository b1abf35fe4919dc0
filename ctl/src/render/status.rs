//! One screen of what the fleet is and does.

use lvsmesh_proto::v1::{
    DrainStatus, NodeStatus, OverrideStatus, PoolStatus, RealServerStatus, ServiceStatus,
    SorryStatus, StatusResponse, VipStatus,
};

use super::Align::{Left, Right};
use super::service_health::Verdict;
use super::vip_holder::{self, pending};
use super::{columns, dash, node, pending_change, routed_vips, service_health, time};

/// The whole screen. `wide`: also what is as it usually is, and who has drained what.
pub(crate) fn table(status: &StatusResponse, wide: bool) -> String {
    let blocks = [
        head(status),
        status.trial.as_ref().map(pending_change::line).unwrap_or_default(),
        vips(&status.vips, wide),
        routed_vips::table(status.vips.iter()),
        services(&status.services, &status.vips, wide),
        pools(&status.pools, wide),
        if wide { drains(&status.drains) } else { String::new() },
        overrides(&status.overrides),
        node::table(&status.nodes, wide),
        warnings(status),
    ];
    let blocks: Vec<String> = blocks.into_iter().filter(|block| !block.is_empty()).collect();
    blocks.join("\n")
}

fn head(status: &StatusResponse) -> String {
    let leader = match (status.quorum, status.leader.as_str()) {
        (true, "") => "none".to_owned(),
        (true, leader) => leader.to_owned(),
        (false, "") => "none, no quorum".to_owned(),
        (false, leader) => format!("{leader}, no quorum"),
    };
    format!(
        "fleet     {}\nleader    {leader}\nrevision  {}\nseen by   {}\n",
        dash(&status.fleet),
        status.revision,
        dash(&status.answered_by),
    )
}

fn vips(vips: &[VipStatus], wide: bool) -> String {
    let vips: Vec<&VipStatus> = vips.iter().filter(|vip| vip.routed.is_none()).collect();
    if vips.is_empty() {
        return String::new();
    }
    let row = |vip: &&VipStatus| {
        [
            vip.name.clone(),
            vip.addresses.join(", "),
            vip_holder::holder(vip),
            vip.epoch.to_string(),
            vip_holder::lease(vip),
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
            [name, addresses, holder, epoch, lease, promise, gate, dash(&vip.also_on.join(", "))]
        });
        let [name, addresses, holder, epoch, lease] = headings;
        let more = [("PROMISE", Right), ("GATE", Left), ("ALSO ON", Left)];
        let [promise, gate, also_on] = more;
        let headings = [name, addresses, holder, epoch, lease, promise, gate, also_on];
        columns(headings, &rows.collect::<Vec<_>>(), "")
    } else {
        columns(headings, &vips.iter().map(row).collect::<Vec<_>>(), "")
    };
    // All groups move together.
    if let Some(waiting) = vips.iter().find_map(|vip| vip.failback.as_ref()) {
        text += &format!("  {}\n", pending(waiting));
    }
    text
}

fn services(services: &[ServiceStatus], vips: &[VipStatus], wide: bool) -> String {
    if services.is_empty() {
        return String::new();
    }
    // A service and its real servers share columns, so that one look down the screen finds what is out.
    let mut rows: Vec<[String; 4]> = Vec::new();
    for service in services {
        let ServiceStatus { name, listens, scheduler, ready, total, real_servers, sorry, .. } =
            service;
        rows.push([
            format!("{name}  {}", listens.join(", ")),
            format!("{ready}/{total} ready"),
            scheduler.clone(),
            Verdict::of(service, vips).to_string(),
        ]);
        rows.extend(real_servers.iter().map(real_server));
        rows.extend(sorry.iter().flat_map(|sorry| sorry_pool(sorry, wide)));
    }
    let headings = [("SERVICE", Left), ("", Left), ("", Left), ("", Left)];
    columns(headings, &rows, "")
}

/// A line for the pool, and one for each real server; unless `wide`, only for those of which there is more to say than that they stand by.
fn sorry_pool(sorry: &SorryStatus, wide: bool) -> Vec<[String; 4]> {
    let SorryStatus { pool, reason, real_servers } = sorry;
    let stands_by = |it: &&RealServerStatus| !it.serving && it.reason.is_empty();
    let fit = real_servers.iter().filter(|it| it.weight > 0 && (it.serving || stands_by(it)));
    let state = if reason.is_empty() { "standby" } else { "serves" };
    let count = format!("{}/{} ready", fit.count(), real_servers.len());
    let mut rows = vec![[format!("  sorry pool {pool}"), count, String::new(), state.to_owned()]];
    let told = real_servers.iter().filter(|it| wide || !stands_by(it));
    rows.extend(told.map(|it| {
        let [address, weight, node, state] = real_server(it);
        let state = if stands_by(&it) { "standby".to_owned() } else { state };
        [address, weight, node, state]
    }));
    rows
}

fn real_server(real_server: &RealServerStatus) -> [String; 4] {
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

/// Unless `wide`, only pools that are found: of the others there is little to say.
fn pools(pools: &[PoolStatus], wide: bool) -> String {
    let rows: Vec<[String; 5]> = pools
        .iter()
        .filter(|pool| wide || !pool.state.is_empty())
        .map(|pool| {
            [
                pool.name.clone(),
                pool.source.clone(),
                pool.real_servers.to_string(),
                dash(&pool.state),
                pool.reason.clone(),
            ]
        })
        .collect();
    if rows.is_empty() {
        return String::new();
    }
    let headings =
        [("POOL", Left), ("SOURCE", Left), ("REAL SERVERS", Right), ("STATE", Left), ("", Left)];
    columns(headings, &rows, "")
}

fn drains(drains: &[DrainStatus]) -> String {
    let row = |it: &DrainStatus| {
        let of = if it.service.is_empty() { "all" } else { &it.service }.to_owned();
        let until = if it.for_reboot { "the machine is up again" } else { "undrained" }.to_owned();
        let (since, message) = (time(it.unix_ms), it.message.replace('\n', " "));
        [it.what.clone(), of, it.author.clone(), since, until, message]
    };
    let rows: Vec<[String; 6]> = drains.iter().map(row).collect();
    if rows.is_empty() {
        return String::new();
    }
    let headings = [
        ("DRAINED", Left),
        ("SERVICES", Left),
        ("BY", Left),
        ("SINCE", Left),
        ("UNTIL", Left),
        ("", Left),
    ];
    columns(headings, &rows, "")
}

fn overrides(overrides: &[OverrideStatus]) -> String {
    let row = |it: &OverrideStatus| {
        let end = if it.end_unix_ms == 0 { "cleared".to_owned() } else { time(it.end_unix_ms) };
        [it.what.clone(), it.verdict.clone(), it.author.clone(), end, it.message.replace('\n', " ")]
    };
    let rows: Vec<[String; 5]> = overrides.iter().map(row).collect();
    if rows.is_empty() {
        return String::new();
    }
    let headings =
        [("OVERRIDE", Left), ("SET TO", Left), ("BY", Left), ("UNTIL", Left), ("", Left)];
    columns(headings, &rows, "")
}

fn warnings(status: &StatusResponse) -> String {
    // That a director cannot hold VIPs says why, and the node says the same of itself.
    let repeats = |line: &String| {
        let Some((node, what)) = line.split_once(": ") else { return false };
        let named = status.nodes.iter().any(|other| other.name == node);
        let other =
            |other: &&String| *other != line && other.contains(node) && other.contains(what);
        named && status.warnings.iter().any(|told| other(&told))
    };
    let mut lines: Vec<String> =
        status.warnings.iter().filter(|line| !repeats(line)).cloned().collect();
    // What the agent has put into words is not said again in others.
    let told = |who: &str, what: &str| {
        status.warnings.iter().any(|line| line.contains(who) && line.contains(what))
    };
    for vip in status.vips.iter().filter(|vip| !vip.also_on.is_empty()) {
        if !told(&vip.name, "also on") {
            lines.push(format!("vip {}: also on {}", vip.name, vip.also_on.join(", ")));
        }
    }
    for node in &status.nodes {
        let of_node = of_node(node, |what| told(&node.name, what));
        lines.extend(of_node.into_iter().map(|line| format!("{}: {line}", node.name)));
    }
    // The same may come from the node and, through the leader, from the fleet.
    let mut text = String::new();
    for (index, line) in lines.iter().enumerate() {
        if !lines[..index].contains(line) {
            text += &format!("  {}\n", super::one_line(line));
        }
    }
    if text.is_empty() { text } else { format!("WARNINGS\n{text}") }
}

fn of_node(node: &NodeStatus, told: impl Fn(&str) -> bool) -> Vec<String> {
    let mut lines: Vec<String> = node.warnings.iter().filter(|line| !told(line)).cloned().collect();
    let foreign: Vec<&str> =
        node.foreign.iter().map(String::as_str).filter(|key| !told(key)).collect();
    if !foreign.is_empty() {
        lines.push(format!("unmanaged IPVS services: {}", foreign.join(", ")));
    }
    match node.drift_repaired {
        0 => {}
        _ if told(&node.last_drift) => {}
        1 => lines.push(format!("drift repaired once, {}", node.last_drift)),
        times => lines.push(format!("drift repaired {times} times, last: {}", node.last_drift)),
    }
    lines
}

/// What serves less than it should, or survives less, one line each: a monitor may take it for an alarm. Empty: nothing.
///
/// A warning is more than this may say, and no alarm: a repaired drift, services of others.
pub(crate) fn degraded(status: &StatusResponse) -> Vec<String> {
    let mut lines = Vec::new();
    for vip in &status.vips {
        let name = &vip.name;
        if vip.routed.is_some() {
            lines.extend(routed_vips::degraded(vip));
        } else if vip.holder.is_empty() {
            lines.push(routed_vips::dark(vip));
        } else if vip.silent {
            let why = if vip.unclaimed_reason.is_empty() {
                ""
            } else {
                &format!(": {}", vip.unclaimed_reason)
            };
            lines
                .push(format!("VIP group {name} is held but not announced by {}{why}", vip.holder));
        } else if let Some(reason) = vip.reasons.first().filter(|_| vip.verdict == "down") {
            lines.push(format!("VIP group {name} is down: {}", reason.message));
        } else if vip.disconnected {
            lines.push(format!("VIP group {name} may be down: its holder {} reaches neither the gateway nor an arbiter", vip.holder));
        } else if let Some(reason) = vip.reasons.first().filter(|_| vip.verdict == "unknown") {
            lines.push(format!("VIP group {name} may be down: {}", reason.message));
        } else if !vip_holder::is_leased(vip) {
            lines.push(format!("VIP group {name} is held without a lease"));
        }
        if !vip.also_on.is_empty() {
            lines.push(format!("VIP group {name} is also on {}", vip.also_on.join(", ")));
        }
    }
    // Without a holder the line above says it for all.
    let held = status.vips.iter().any(|vip| !vip.holder.is_empty());
    for service in status.services.iter().filter(|_| held) {
        let verdict = Verdict::of(service, &status.vips);
        lines.extend(verdict.is_alarm().then(|| format!("service {} is {verdict}", service.name)));
    }
    for node in status.nodes.iter().filter(|node| !node.reachable) {
        lines.push(format!("node {} is unreachable", node.name));
    }
    for node in &status.nodes {
        lines.extend(node.faults.iter().map(|fault| format!("{}: {fault}", node.name)));
    }
    lines
}

/// The status with the fields that older agents do not send.
pub(crate) fn json(status: &StatusResponse) -> StatusResponse {
    let mut json = status.clone();
    for service in &mut json.services {
        service.verdict = Verdict::of(service, &status.vips).level.name().to_owned();
        let sorry = service.sorry.iter_mut().flat_map(|sorry| &mut sorry.real_servers);
        for real_server in service.real_servers.iter_mut().chain(sorry) {
            real_server.intended = Some(service_health::is_intended(real_server));
        }
    }
    json
}

#[cfg(test)]
mod tests;
