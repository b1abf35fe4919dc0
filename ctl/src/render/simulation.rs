//! Output of `lvsctl simulate`.

use std::collections::BTreeMap;

use lvsmesh_core::change_preview::Simulation;
use lvsmesh_core::kernel_planner::RealServerView;
use serde::Serialize;

use super::Align::Left;
use super::format_columns;

pub(crate) fn render_simulation(simulation: &Simulation) -> String {
    let Simulation { holder, voters, living, services, unnoticed, routed, all_routed } = simulation;
    let holder = match holder {
        Some(name) if *living <= voters / 2 => format!("{name}, without a lease"),
        Some(name) => name.clone(),
        None => "none".to_owned(),
    };
    let mut text = if *all_routed { String::new() } else { format!("holder  {holder}\n") };
    text += &format!("voters  {living} of {voters} alive\n");
    for (group, directors) in routed {
        let spare = if *living > voters / 2 {
            ""
        } else {
            ", with a lower preference (spare): there is no quorum"
        };
        text += &match directors.as_slice() {
            [] => format!("routed  {group}: no director announces it\n"),
            directors => format!("routed  {group}: announced by {}{spare}\n", directors.join(", ")),
        };
    }
    let mut rows: Vec<[String; 3]> = Vec::new();
    for service in services {
        let sorry_note = service.active_sorry_pool().map(|it| format!("on sorry pool {}", it.pool));
        let ready = format!("{}/{} ready", service.ready(), service.real_servers.len());
        rows.push([service.name.clone(), ready, sorry_note.unwrap_or_default()]);
        rows.extend(service.real_servers.iter().map(|real| {
            let state = real_server_state(real);
            [format!("  {}", real.address), format!("weight {}", real.weight), state]
        }));
    }
    if !rows.is_empty() {
        text += &format!(
            "\n{}",
            format_columns([("SERVICE", Left), ("", Left), ("", Left)], &rows, "")
        );
    }
    for line in unnoticed {
        text += &format!(
            "warning: {line} is dead but still gets traffic: its pool has no health check\n"
        );
    }
    text
}

fn real_server_state(real: &RealServerView) -> String {
    let state = if real.serving { "serving" } else { "out" };
    match &real.reason {
        Some(reason) => format!("{state}: {reason}"),
        None => state.to_owned(),
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct Json<'a> {
    holder: &'a str,
    voters: usize,
    living_voters: usize,
    services: Vec<ServiceJson<'a>>,
    /// Dead real servers that go undetected because their pool has no health check.
    unnoticed: &'a [String],
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    routed: &'a BTreeMap<String, Vec<String>>,
}

#[derive(Debug, Serialize)]
pub(crate) struct ServiceJson<'a> {
    name: &'a str,
    ready: usize,
    total: usize,
    real_servers: Vec<RealServerJson<'a>>,
}

#[derive(Debug, Serialize)]
pub(crate) struct RealServerJson<'a> {
    address: String,
    weight: u32,
    serving: bool,
    reason: &'a str,
}

pub(crate) fn json(simulation: &Simulation) -> Json<'_> {
    let services = simulation.services.iter().map(|service| {
        let real_servers = service.real_servers.iter().map(|real| RealServerJson {
            address: real.address.to_string(),
            weight: real.weight,
            serving: real.serving,
            reason: real.reason.as_deref().unwrap_or_default(),
        });
        ServiceJson {
            name: &service.name,
            ready: service.ready(),
            total: service.real_servers.len(),
            real_servers: real_servers.collect(),
        }
    });
    Json {
        holder: simulation.holder.as_deref().unwrap_or_default(),
        voters: simulation.voters,
        living_voters: simulation.living,
        services: services.collect(),
        unnoticed: &simulation.unnoticed,
        routed: &simulation.routed,
    }
}
