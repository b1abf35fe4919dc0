//! Notify scripts of instances, sync groups, virtual servers and real servers.

use lvsmesh_core::model::Protocol;

use super::listen::Listen;
use super::script;
use super::track::TopLevelBlocks;
use super::virtual_server::VirtualServerConfig;
use super::vrrp::VrrpInstance;
use crate::agent_config::Entry;
use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NotifyScript {
    /// Text from which the script's name in `agent.toml` is derived.
    pub name_hint: String,
    /// Statement ID of the script's VRRP instance. `None` for the script of a virtual or real server.
    pub instance_statement_id: Option<usize>,
    pub agent_config_entry: Entry,
}

/// Returns the notify scripts of the VRRP instances. A sync group's scripts are assigned to its first instance.
pub(super) fn parse_instance_scripts(
    blocks: &TopLevelBlocks<'_>,
    instances: &[(&VrrpInstance, &Node)],
    outcomes: &mut Outcomes,
) -> Vec<NotifyScript> {
    let (mut scripts, mut seen_groups) = (Vec::new(), Vec::new());
    for &(instance, block) in instances {
        let group =
            blocks.find_sync_group(&instance.name).filter(|group| !seen_groups.contains(&group.id));
        seen_groups.extend(group.map(|group| group.id));
        for owner in [block].into_iter().chain(group) {
            let owner_name = owner.value(1).unwrap_or_default();
            let appended_args = match owner.keyword() {
                "vrrp_instance" => ["INSTANCE", "{instance}", "{state}", "{priority}"],
                _ => ["GROUP", owner_name, "{state}", "0"],
            };
            for node in &owner.children {
                let entry = match node.keyword().strip_prefix("notify") {
                    Some("") => script::parse_notify_script(node, &appended_args, outcomes),
                    Some("_deleted") if node.value(1).is_none() => {
                        outcomes.mark_not_needed(node.id, "it names no script");
                        None
                    }
                    Some(state @ ("_master" | "_backup" | "_fault" | "_stop" | "_deleted")) => {
                        script::parse_notify_script(node, &[], outcomes)
                            .map(|entry| Entry { on: Some(vec![state[1..].to_owned()]), ..entry })
                    }
                    Some("_master_rx_lower_pri")
                        if owner
                            .child("notify_master")
                            .is_some_and(|it| it.words[1..] == node.words[1..]) =>
                    {
                        outcomes.mark_changed(node.id, "notify_master runs again after a split");
                        None
                    }
                    Some(_) | None => None,
                };
                let suffix = node.keyword().trim_start_matches("notify");
                scripts.extend(entry.map(|entry| NotifyScript {
                    name_hint: format!("{owner_name}{suffix}"),
                    instance_statement_id: Some(instance.statement_id),
                    agent_config_entry: script::with_default_user(entry, blocks.script_user),
                }));
            }
        }
    }
    scripts
}

/// Returns the notify scripts of a virtual server and its real servers. If it has several addresses, the scripts are
/// bound to the first only, so that each runs once.
pub(super) fn parse_server_scripts(
    blocks: &TopLevelBlocks<'_>,
    server: &VirtualServerConfig,
    block: &Node,
    outcomes: &mut Outcomes,
) -> Vec<NotifyScript> {
    let Some(&(listen, _)) = server.listen_targets.first() else { return Vec::new() };
    let service = service_name(server, listen);
    let (protocol, port) = match listen {
        Listen::Address(_, port) => (protocol_name(server), port),
        Listen::Mark(..) => ("none", 0),
    };
    let real_servers = server.real_servers.iter().filter_map(|config| {
        let forwarding = config.forwarding.or(server.forwarding);
        let keeps_port = port != 0 && forwarding.is_some_and(|it| it.keeps_ports());
        let port = config.port.filter(|_| !keeps_port).unwrap_or(port);
        let node = block.children.iter().find(|node| node.id == config.statement_id)?;
        Some((node, "notify_", Some(format!("[{}]:{protocol}:{port}", config.address))))
    });
    let mut scripts = Vec::new();
    for (owner, prefix, real_server) in [(block, "quorum_", None)].into_iter().chain(real_servers) {
        for state in ["up", "down"] {
            let node = owner.child(&format!("{prefix}{state}"));
            let Some(entry) =
                node.and_then(|node| script::parse_notify_script(node, &[], outcomes))
            else {
                continue;
            };
            let entry = Entry {
                service: Some(service.clone()),
                real_server: real_server.clone(),
                on: Some(vec![state.to_owned()]),
                ..entry
            };
            scripts.push(NotifyScript {
                name_hint: format!("{}-{state}", owner.words[1..].join("-")),
                instance_statement_id: None,
                agent_config_entry: script::with_default_user(entry, blocks.script_user),
            });
        }
    }
    scripts
}

/// Returns the names of the services that `omega` reports as down at shutdown, if a FIFO or one of the virtual server's
/// `scripts` receives that.
pub(super) fn parse_omega(
    server: &VirtualServerConfig,
    block: &Node,
    scripts: &[NotifyScript],
    has_fifo: bool,
    outcomes: &mut Outcomes,
) -> Vec<String> {
    let Some(omega) = block.child("omega") else { return Vec::new() };
    let mut states = scripts.iter().flat_map(|it| it.agent_config_entry.on.iter().flatten());
    if !has_fifo && !states.any(|state| state == "down") {
        outcomes.mark_not_needed(omega.id, "there is no down script or FIFO to notify");
        return Vec::new();
    }
    server.listen_targets.iter().map(|&(listen, _)| service_name(server, listen)).collect()
}

/// Returns the name of a service in notify calls.
fn service_name(server: &VirtualServerConfig, listen: Listen) -> String {
    match listen {
        Listen::Address(address, port) => format!("[{address}]:{}:{port}", protocol_name(server)),
        Listen::Mark(mark, _) => format!("FWM {mark}"),
    }
}

fn protocol_name(server: &VirtualServerConfig) -> &'static str {
    server.protocol.unwrap_or(Protocol::Udp).name()
}
