//! A fleet that is only thought of.

use lvsmesh_core::document::Value;
use lvsmesh_core::placement::{RealServerView, ServiceView};
use lvsmesh_core::preview::Simulation;

use super::Align::Left;
use super::columns;
use lvsmesh_common::tree::{map, number, texts};

pub(crate) fn table(made: &Simulation) -> String {
    let Simulation { holder, voters, living, services, unnoticed } = made;
    let holder = holder.as_deref().unwrap_or("nobody, unless `fleet.no_quorum` allows it");
    let mut text = format!("holder  {holder}\nvoters  {living} of {voters} live\n");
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
        text += &format!("warning: {line} is dead and still gets traffic: its pool has no check\n");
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

pub(crate) fn tree(made: &Simulation) -> Value {
    let text = |text: &str| Value::Text(text.to_owned());
    let real = |real: &RealServerView| {
        map([
            ("address", Value::Text(real.address.to_string())),
            ("weight", number(real.weight)),
            ("serving", Value::Bool(real.serving)),
            ("reason", text(real.reason.as_deref().unwrap_or_default())),
        ])
    };
    let service = |service: &ServiceView| {
        map([
            ("name", text(&service.name)),
            ("ready", number(service.ready() as u64)),
            ("total", number(service.real_servers.len() as u64)),
            ("real_servers", Value::List(service.real_servers.iter().map(real).collect())),
        ])
    };
    map([
        ("holder", text(made.holder.as_deref().unwrap_or_default())),
        ("voters", number(made.voters as u64)),
        ("living_voters", number(made.living as u64)),
        ("services", Value::List(made.services.iter().map(service).collect())),
        ("unnoticed", texts(&made.unnoticed)),
    ])
}
