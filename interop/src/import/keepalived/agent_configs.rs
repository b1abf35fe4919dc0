//! Builds each director's `agent.toml` from the scripts and tracking in its keepalived configuration.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::model::{CheckKind, Document};

use super::interface_names::{find_vip_group, interface_mapping};
use super::interpret::{
    DirectorConfig, Listen, TrackedItem, VirtualServerConfig, VrrpInstance, format_agent_duration,
    insert_placeholders,
};
use super::syntax_tree::Node;
use crate::agent_config::{AgentFile, Entries, Entry, Section};
use crate::import::object_names;
use crate::import::statement_results::Outcomes;

/// Gives each `MISC_CHECK` script a name derived from its program, and returns the scripts by name for every director's
/// `agent.toml`. Names omit the arguments, because those may contain secrets.
pub(super) fn name_check_scripts(directors: &mut [DirectorConfig]) -> Entries {
    let (mut names, mut used_names) =
        (BTreeMap::<Entry, String>::new(), object_names::UsedNames::new());
    let servers = directors.iter_mut().flat_map(|it| &mut it.virtual_servers);
    for real_server in servers.flat_map(|it| &mut it.real_servers) {
        for check in &mut real_server.checks {
            let Some(mut script) = check.script.clone() else { continue };
            let port = check.settings.port.or(real_server.port).map(|port| port.to_string());
            insert_placeholders(&mut script, &real_server.address.to_string(), port.as_deref());
            let program = script.command.iter().flatten().next().cloned().unwrap_or_default();
            let file_name = program.rsplit('/').next().unwrap_or_default();
            let stem = file_name.split('.').next().unwrap_or_default();
            let name = names
                .entry(script)
                .or_insert_with(|| object_names::unique_name(stem, "check", &mut used_names));
            check.settings.command = Some(name.clone());
        }
    }
    names.into_iter().map(|(script, name)| (name, script)).collect()
}

/// Replaces a virtual server with tracking if each director's file gives it a different single real server.
///
/// That real server is assumed to be the director itself, typically in a database pair. A pool would balance between
/// the directors, so the holder instead serves the VIP directly and tracks its local server.
pub(super) fn track_local_real_servers(
    directors: &mut [DirectorConfig],
    trees: &[Vec<Node>],
    outcomes: &mut Outcomes,
) {
    let service_key = |server: &VirtualServerConfig| {
        (server.listen_targets.iter().map(|(it, _)| *it).collect::<Vec<_>>(), server.protocol)
    };
    let sole_real_server = |server: &VirtualServerConfig| match (
        server.listen_targets.as_slice(),
        server.real_servers.as_slice(),
    ) {
        ([(Listen::Address(vip, port), _)], [real_server])
            if real_server.port.is_none_or(|it| it == *port) && server.sorry_server.is_none() =>
        {
            Some((*vip, real_server.address, *port))
        }
        _ => None,
    };
    let mut candidates = BTreeMap::<_, BTreeSet<_>>::new();
    for director in &*directors {
        let servers: BTreeMap<_, _> = director
            .virtual_servers
            .iter()
            .filter_map(|it| Some((service_key(it), sole_real_server(it)?)))
            .collect();
        for (key, server) in servers {
            candidates.entry(key).or_default().insert(server);
        }
    }
    candidates.retain(|_, servers| servers.len() == directors.len() && servers.len() > 1);
    for key in candidates.into_keys() {
        let is_replaced =
            |it: &VirtualServerConfig| sole_real_server(it).is_some() && service_key(it) == key;
        for (director, nodes) in directors.iter_mut().zip(trees) {
            let Some(index) = director.virtual_servers.iter().position(is_replaced) else {
                continue;
            };
            let server = director.virtual_servers.remove(index);
            let Some((vip, address, port)) = sole_real_server(&server) else { continue };
            let reason = format!(
                "each file has a different single real server on port {port}, assumed to be the director itself: no \
                 service is created, and the holder serves the VIP directly and tracks that server"
            );
            outcomes.mark_behaviour_change(server.statement_id, reason);
            if let Some(block) = nodes.iter().find(|node| node.id == server.statement_id) {
                skip_service_notifications(block, outcomes);
            }
            for check in server.real_servers.iter().flat_map(|real_server| &real_server.checks) {
                if let Some((_, id)) = check.source_address {
                    outcomes.mark_unsupported(id, "a tracked port has no source address setting");
                }
                let (settings, name) = (&check.settings, format!("server-{port}"));
                let entry = Entry {
                    interval: Some(format_agent_duration(settings.interval)),
                    timeout: Some(format_agent_duration(settings.timeout)),
                    fall: Some(settings.retries.min(99) + 1),
                    rise: Some(1),
                    ..check.script.clone().unwrap_or_default()
                };
                if settings.kind == CheckKind::Command {
                    let item = TrackedItem { kind: "track_script", name, entry };
                    director.local_server_checks.push((vip, item));
                } else if settings.kind.connects() {
                    let address = std::net::SocketAddr::new(address, settings.port.unwrap_or(port));
                    let entry = Entry { address: Some(address.to_string()), ..entry };
                    let item = TrackedItem { kind: "track_port", name, entry };
                    director.local_server_checks.push((vip, item));
                    if settings.kind != CheckKind::Tcp {
                        outcomes.mark_behaviour_change(
                            check.statement_id,
                            "a real server on the director itself is checked only with a TCP connection",
                        );
                    }
                } else {
                    outcomes.mark_unsupported(
                        check.statement_id,
                        "a real server on the director itself can be checked only by TCP or by a script",
                    );
                }
            }
        }
    }
}

/// Skips the statements in a `virtual_server` block that notify of the state of its service or real servers.
fn skip_service_notifications(block: &Node, outcomes: &mut Outcomes) {
    for node in &block.children {
        match node.keyword() {
            "omega" | "quorum_up" | "quorum_down" | "notify_up" | "notify_down" => {
                outcomes.mark_unsupported(
                    node.id,
                    "the real server is tracked instead of balanced: use the notify scripts of the vrrp_instance",
                );
            }
            "real_server" => skip_service_notifications(node, outcomes),
            _ => {}
        }
    }
}

/// Returns each director's `agent.toml`, with the name of its output directory. `is_real_server` has one element for
/// each director.
pub(super) fn build_agent_files(
    directors: &[DirectorConfig],
    is_real_server: &[bool],
    checks: &Entries,
    document: &Document,
    outcomes: &mut Outcomes,
) -> Vec<(String, AgentFile)> {
    let pool_checks = document.pools.iter().flat_map(|pool| &pool.checks);
    let used_commands: BTreeSet<&String> =
        pool_checks.filter_map(|check| check.command.as_ref()).collect();
    let mut checks = Section { script: checks.clone(), ..Section::default() };
    checks.script.retain(|name, _| used_commands.contains(name));
    // The VRRP priority is needed only for tracking weights and for notify scripts, which get it as an argument.
    let has_weights = |track: &Section| track.entries().any(|it| it.weight.is_some());
    let needs_priority = directors.iter().any(|it| {
        has_weights(&it.tracked_items) || it.notify_fifo.is_some() || !it.notify_scripts.is_empty()
    });
    let mut directories = object_names::UsedNames::new();
    let file = |(index, director): (usize, &DirectorConfig)| {
        let mut roles = vec!["director".to_owned()];
        roles.extend(is_real_server[index].then(|| "realserver".to_owned()));
        let mut track = director.tracked_items.clone();
        if !needs_priority {
            track.priority = None;
            track.set_priorities.clear();
        }
        let file = AgentFile {
            name: director.name.clone(),
            roles,
            interfaces: interface_mapping(director, document, outcomes),
            checks: Section {
                source_addresses: director.source_addresses.clone(),
                ..checks.clone()
            },
            track,
            notify: build_notify_section(director, document),
        };
        let base_name = director.name.clone().unwrap_or_else(|| format!("director-{}", index + 1));
        (object_names::unique_name(&base_name, "director", &mut directories), file)
    };
    directors.iter().enumerate().map(file).collect()
}

fn build_notify_section(director: &DirectorConfig, document: &Document) -> Section {
    let group = |instance: &VrrpInstance| Some(find_vip_group(instance, document)?.name.clone());
    let mut section = Section { fifo: director.notify_fifo.clone(), ..Section::default() };
    let mut used_names = object_names::UsedNames::new();
    for notify in &director.notify_scripts {
        let is_owner = |it: &&VrrpInstance| Some(it.statement_id) == notify.instance_statement_id;
        let vip = director.instances.iter().find(is_owner).and_then(group);
        if vip.is_some() == notify.instance_statement_id.is_some() {
            let name = object_names::unique_name(&notify.name_hint, "notify", &mut used_names);
            section.script.insert(name, Entry { vip, ..notify.agent_config_entry.clone() });
        }
    }
    section.down_at_stop =
        director.virtual_servers.iter().flat_map(|it| &it.down_at_stop).cloned().collect();
    // keepalived does not wait for scripts. Waiting one second keeps fast scripts in order.
    section.wait = (!section.script.is_empty()).then(|| "1s".to_owned());
    if section != Section::default() {
        let instance_names =
            director.instances.iter().filter_map(|it| Some((group(it)?, it.name.clone())));
        let is_plain =
            |name: &str| !name.is_empty() && !name.chars().any(|c| c.is_control() || c == '"');
        section.instances = instance_names
            .filter(|(group, instance)| group != instance && is_plain(instance))
            .collect();
    }
    section
}
