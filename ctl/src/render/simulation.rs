//! A fleet that is only thought of.

use lvsmesh_core::placement::RealServerView;
use lvsmesh_core::preview::Simulation;
use serde::Serialize;

use super::Align::Left;
use super::columns;

pub(crate) fn table(made: &Simulation) -> String {
    let Simulation { holder, voters, living, services, unnoticed } = made;
    let holder = holder
        .as_deref()
        .unwrap_or("none, unless `fleet.no_quorum` allows a holder without a quorum");
    let mut text = format!("holder  {holder}\nvoters  {living} of {voters} alive\n");
    let mut rows: Vec<[String; 3]> = Vec::new();
    for service in services {
        let instead = service.stand_in().map(|it| format!("on sorry pool {}", it.pool));
        let ready = format!("{}/{} ready", service.ready(), service.real_servers.len());
        rows.push([service.name.clone(), ready, instead.unwrap_or_default()]);
        rows.extend(service.real_servers.iter().map(|real| {
            let state = state(real);
            [format!("  {}", real.address), format!("weight {}", real.weight), state]
        }));
    }
    if !rows.is_empty() {
        text += &format!("\n{}", columns([("SERVICE", Left), ("", Left), ("", Left)], &rows, ""));
    }
    for line in unnoticed {
        text += &format!(
            "warning: {line} is dead but still gets traffic: its pool has no health check\n"
        );
    }
    text
}

fn state(real: &RealServerView) -> String {
    let state = if real.serving { "serving" } else { "out" };
    match &real.reason {
        Some(reason) => format!("{state}: {reason}"),
        None => state.to_owned(),
    }
}

/// The outcome of a simulation.
#[derive(Debug, Serialize)]
pub(crate) struct Json<'a> {
    holder: &'a str,
    voters: usize,
    living_voters: usize,
    services: Vec<ServiceJson<'a>>,
    unnoticed: &'a [String],
}

/// A simulated service.
#[derive(Debug, Serialize)]
pub(crate) struct ServiceJson<'a> {
    name: &'a str,
    ready: usize,
    total: usize,
    real_servers: Vec<RealServerJson<'a>>,
}

/// A simulated real server.
#[derive(Debug, Serialize)]
pub(crate) struct RealServerJson<'a> {
    address: String,
    weight: u32,
    serving: bool,
    reason: &'a str,
}

pub(crate) fn json(made: &Simulation) -> Json<'_> {
    let services = made.services.iter().map(|service| {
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
        holder: made.holder.as_deref().unwrap_or_default(),
        voters: made.voters,
        living_voters: made.living,
        services: services.collect(),
        unnoticed: &made.unnoticed,
    }
}
