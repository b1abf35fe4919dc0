//! Output of `lvsctl simulate`.

use std::collections::BTreeMap;

use lvsmesh_core::model::SetName;
use lvsmesh_proto::v1::{RealServerStatus, SimulatedRoutes, Simulation};
use serde::Serialize;

use super::Align::Left;
use super::{escape_to_one_line, format_columns};

pub(crate) fn render_simulation(simulation: &Simulation) -> String {
    let Simulation {
        holder,
        voters,
        living_voters,
        services,
        unnoticed,
        routed,
        all_routed,
        outage,
        sets,
    } = simulation;
    let has_quorum = *living_voters > voters / 2;
    let describe_holder = |holder: &str, needs_lease: bool| match holder {
        "" => "none".to_owned(),
        name if needs_lease && !has_quorum => format!("{name}, without a lease"),
        name => name.to_owned(),
    };
    let mut text = String::new();
    if sets.is_empty() && !*all_routed {
        text += &format!("holder  {}\n", describe_holder(holder, true));
    }
    let mut outages = Vec::new();
    for set in sets {
        let name = SetName::new(&set.name);
        let holder = describe_holder(&set.holder, name.is_default());
        text += &format!("holder  {holder} (failover set {name})\n");
        if !set.outage.is_empty() {
            outages.push(format!("in failover set {name}, {}", set.outage));
        }
    }
    text += &format!("voters  {living_voters} of {voters} alive\n");
    if outages.is_empty() && !outage.is_empty() {
        outages.push(outage.clone());
    }
    for outage in &outages {
        text += &format!("outage  {}\n", escape_to_one_line(outage));
    }
    for SimulatedRoutes { vip, directors } in routed {
        let spare =
            if has_quorum { "" } else { ", with a lower preference (spare): there is no quorum" };
        text += &match directors.as_slice() {
            [] => format!("routed  {vip}: no director announces it\n"),
            directors => format!("routed  {vip}: announced by {}{spare}\n", directors.join(", ")),
        };
    }
    let mut rows: Vec<[String; 3]> = Vec::new();
    for service in services {
        let sorry_note = match service.sorry_pool.as_str() {
            "" => String::new(),
            pool => format!("on sorry pool {pool}"),
        };
        let ready = format!("{}/{} ready", service.ready, service.real_servers.len());
        rows.push([service.name.clone(), ready, sorry_note]);
        rows.extend(service.real_servers.iter().map(|real| {
            let state = real_server_state(real);
            [format!("  {}", real.address), format!("weight {}", real.weight), state]
        }));
    }
    if !rows.is_empty() {
        text +=
            &format!("\n{}", format_columns([("SERVICE", Left), ("", Left), ("", Left)], &rows));
    }
    for line in unnoticed {
        text += &format!(
            "warning: {line} is dead but still gets traffic: its pool has no health check\n"
        );
    }
    text
}

fn real_server_state(real: &RealServerStatus) -> String {
    let state = if real.serving { "serving" } else { "out" };
    match real.reason.as_str() {
        "" => state.to_owned(),
        reason => format!("{state}: {reason}"),
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct Json<'a> {
    holder: &'a str,
    voters: u32,
    living_voters: u32,
    /// Why VIPs would go down; empty if they would not.
    outage: &'a str,
    services: Vec<ServiceJson<'a>>,
    /// Dead real servers that go undetected because their pool has no health check.
    unnoticed: &'a [String],
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    routed: BTreeMap<&'a str, &'a [String]>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    sets: Vec<SetJson<'a>>,
}

#[derive(Debug, Serialize)]
pub(crate) struct SetJson<'a> {
    /// Empty for the default set.
    name: &'a str,
    holder: &'a str,
    outage: &'a str,
}

#[derive(Debug, Serialize)]
pub(crate) struct ServiceJson<'a> {
    name: &'a str,
    ready: u32,
    total: usize,
    real_servers: Vec<RealServerJson<'a>>,
}

#[derive(Debug, Serialize)]
pub(crate) struct RealServerJson<'a> {
    address: &'a str,
    weight: u32,
    serving: bool,
    reason: &'a str,
}

pub(crate) fn json(simulation: &Simulation) -> Json<'_> {
    let services = simulation.services.iter().map(|service| {
        let real_servers = service.real_servers.iter().map(|real| RealServerJson {
            address: &real.address,
            weight: real.weight,
            serving: real.serving,
            reason: &real.reason,
        });
        ServiceJson {
            name: &service.name,
            ready: service.ready,
            total: service.real_servers.len(),
            real_servers: real_servers.collect(),
        }
    });
    let routed = simulation.routed.iter().map(|it| (it.vip.as_str(), it.directors.as_slice()));
    let sets = simulation.sets.iter().map(|set| SetJson {
        name: &set.name,
        holder: &set.holder,
        outage: &set.outage,
    });
    Json {
        holder: &simulation.holder,
        voters: simulation.voters,
        living_voters: simulation.living_voters,
        outage: &simulation.outage,
        services: services.collect(),
        unnoticed: &simulation.unnoticed,
        routed: routed.collect(),
        sets: sets.collect(),
    }
}
