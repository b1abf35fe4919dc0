//! Each director's `agent.toml`: what keepalived ran and tracked there.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::model::{CheckKind, Document, Vip};

use super::interpret::{Director, Instance, Listen, Virtual, generalise, span};
use crate::agent_config::{AgentFile, Entries, Entry, Section};
use crate::import::object_names;
use crate::import::statement_results::Outcomes;

/// Gives the scripts of all checks their names: a program's own, without its arguments, which may be secrets. Every director gets them all.
pub(super) fn name_checks(directors: &mut [Director]) -> Entries {
    let (mut names, mut taken) = (BTreeMap::<Entry, String>::new(), object_names::Taken::new());
    let reals = directors.iter_mut().flat_map(|it| &mut it.virtuals).flat_map(|it| &mut it.reals);
    for real in reals {
        for check in &mut real.checks {
            let Some(mut script) = check.script.clone() else { continue };
            let port = check.settings.port.or(real.port).map(|port| port.to_string());
            generalise(&mut script, &real.address.to_string(), port.as_deref());
            let program = script.command.iter().flatten().next().cloned().unwrap_or_default();
            let stem = program
                .rsplit('/')
                .next()
                .and_then(|file| file.split('.').next())
                .unwrap_or_default();
            let name = names
                .entry(script)
                .or_insert_with(|| object_names::unique(stem, "check", &mut taken));
            check.settings.command = Some(name.clone());
        }
    }
    names.into_iter().map(|(script, name)| (name, script)).collect()
}

/// A virtual server whose only real server differs from file to file is each director's own: a database pair, usually. A pool would balance between
/// them, so the holder serves by itself and tracks that server.
pub(super) fn track_own_servers(directors: &mut [Director], outcomes: &mut Outcomes) {
    let listens = |server: &Virtual| {
        (server.listens.iter().map(|(it, _)| *it).collect::<Vec<_>>(), server.protocol)
    };
    let own = |server: &Virtual| match (server.listens.as_slice(), server.reals.as_slice()) {
        ([(Listen::Address(_, port), _)], [real])
            if real.port.is_none_or(|it| it == *port) && server.sorry.is_none() =>
        {
            Some((real.address, *port))
        }
        _ => None,
    };
    let mut candidates = BTreeMap::<_, BTreeSet<_>>::new();
    for director in &*directors {
        let servers: BTreeMap<_, _> =
            director.virtuals.iter().filter_map(|it| Some((listens(it), own(it)?))).collect();
        for (key, server) in servers {
            candidates.entry(key).or_default().insert(server);
        }
    }
    candidates.retain(|_, servers| servers.len() == directors.len() && servers.len() > 1);
    for key in candidates.into_keys() {
        let place = |director: &Director| {
            director.virtuals.iter().position(|it| own(it).is_some() && listens(it) == key)
        };
        for director in directors.iter_mut() {
            let Some(server) = place(director).map(|at| director.virtuals.remove(at)) else {
                continue;
            };
            let Some((address, port)) = own(&server) else { continue };
            let why = format!(
                "each file has a different single real server on port {port}, assumed to be the director itself: no service is created, the holder serves the VIP directly and tracks that server, and notify_up and notify_down are not run"
            );
            outcomes.differs(server.origin, why);
            director.notifies.retain(|notify| notify.owner != server.origin);
            let mut names: object_names::Taken =
                director.track.names().map(|name| (name.clone(), 1)).collect();
            for check in server.reals.iter().flat_map(|real| &real.checks) {
                let (settings, name) = (
                    &check.settings,
                    object_names::unique(&format!("server-{port}"), "", &mut names),
                );
                let entry = Entry {
                    interval: Some(span(settings.interval)),
                    timeout: Some(span(settings.timeout)),
                    fall: Some(settings.retries.min(99) + 1),
                    rise: Some(1),
                    ..check.script.clone().unwrap_or_default()
                };
                if settings.kind == CheckKind::Command {
                    director.track.script.insert(name, entry);
                } else if settings.kind.connects() {
                    let address = std::net::SocketAddr::new(address, settings.port.unwrap_or(port));
                    director
                        .track
                        .port
                        .insert(name, Entry { address: Some(address.to_string()), ..entry });
                    if settings.kind != CheckKind::Tcp {
                        outcomes.differs(
                            check.origin,
                            "a real server on the director itself is checked only with a TCP connection",
                        );
                    }
                } else {
                    outcomes.unsupported(
                        check.origin,
                        "a real server on the director itself can be checked only by TCP or by a script",
                    );
                }
            }
        }
    }
}

/// The files, each with a name for its directory.
pub(super) fn files(
    directors: &[Director],
    checks: &Entries,
    document: &Document,
) -> Vec<(String, AgentFile)> {
    let used: BTreeSet<&String> = document
        .pools
        .iter()
        .flat_map(|pool| &pool.checks)
        .filter_map(|check| check.command.as_ref())
        .collect();
    let mut checks = Section { script: checks.clone(), ..Section::default() };
    checks.script.retain(|name, _| used.contains(name));
    // Priorities matter to weights, and are an argument of notify scripts.
    let weighs = |track: &Section| {
        [&track.script, &track.process, &track.file, &track.interface]
            .into_iter()
            .flat_map(BTreeMap::values)
            .any(|it| it.weight.is_some())
    };
    let ranked = directors
        .iter()
        .any(|it| weighs(&it.track) || it.fifo.is_some() || !it.notifies.is_empty());
    let mut directories = object_names::Taken::new();
    let file = |(index, director): (usize, &Director)| {
        let file = AgentFile {
            name: director.name.clone(),
            roles: vec!["director".to_owned()],
            interfaces: interfaces(director, document),
            checks: checks.clone(),
            track: Section {
                priority: director.track.priority.filter(|_| ranked),
                ..director.track.clone()
            },
            notify: notify(director, document),
        };
        let wanted = director.name.clone().unwrap_or_else(|| format!("director-{}", index + 1));
        (object_names::unique(&wanted, "director", &mut directories), file)
    };
    directors.iter().enumerate().map(file).collect()
}

fn group_of<'a>(instance: &Instance, document: &'a Document) -> Option<&'a Vip> {
    let groups = document.vips.iter().filter(|vip| match instance.main_address() {
        Some(address) => vip.addresses.contains(&address),
        None => vip.addresses.is_empty() && vip.vrrp.vrid == instance.vrrp.vrid,
    });
    groups.min_by_key(|vip| vip.interface != instance.interface)
}

/// The document has the first file's names.
fn interfaces(director: &Director, document: &Document) -> BTreeMap<String, String> {
    let own = |instance: &Instance| {
        let elsewhere =
            instance.addresses.iter().map(|it| it.interface.is_some()).min() == Some(true);
        let vip = group_of(instance, document).filter(|_| !elsewhere)?;
        (vip.interface != instance.interface)
            .then(|| (vip.interface.clone(), instance.interface.clone()))
    };
    director.instances.iter().filter_map(own).collect()
}

fn notify(director: &Director, document: &Document) -> Section {
    let group = |instance: &Instance| Some(group_of(instance, document)?.name.clone());
    let (mut section, mut names) =
        (Section { fifo: director.fifo.clone(), ..Section::default() }, object_names::Taken::new());
    for notify in &director.notifies {
        let vip =
            director.instances.iter().find(|it| Some(it.origin) == notify.instance).and_then(group);
        if vip.is_some() == notify.instance.is_some() {
            section.script.insert(
                object_names::unique(&notify.label, "notify", &mut names),
                Entry { vip, ..notify.entry.clone() },
            );
        }
    }
    // keepalived waits for no script. A second keeps quick ones in order.
    section.wait = (!section.script.is_empty()).then(|| "1s".to_owned());
    if section != Section::default() {
        let named = director.instances.iter().filter_map(|it| Some((group(it)?, it.name.clone())));
        let plain =
            |name: &str| !name.is_empty() && !name.chars().any(|c| c.is_control() || c == '"');
        section.instances =
            named.filter(|(group, instance)| group != instance && plain(instance)).collect();
    }
    section
}
