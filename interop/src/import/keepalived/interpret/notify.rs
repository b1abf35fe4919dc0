//! Notify scripts of instances, sync groups, virtual servers and real servers.

use lvsmesh_core::model::Protocol;

use super::listen::Listen;
use super::script;
use super::track::Blocks;
use super::virtual_server::Virtual;
use super::vrrp::Instance;
use crate::agent_config::Entry;
use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

/// One script, before VIP groups have names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Notify {
    /// What its name is made of.
    pub label: String,
    /// The `origin` of the instance that it is about; `None`: it is about a server.
    pub instance: Option<usize>,
    /// The block that it is in, at the top level.
    pub owner: usize,
    pub entry: Entry,
}

/// Those of the instances. A sync group's go with its first instance.
pub(super) fn of_instances(
    blocks: &Blocks<'_>,
    instances: &[(&Instance, &Node)],
    outcomes: &mut Outcomes,
) -> Vec<Notify> {
    let (mut found, mut seen) = (Vec::new(), Vec::new());
    for &(instance, block) in instances {
        let group = blocks.sync_group(&instance.name).filter(|group| !seen.contains(&group.id));
        seen.extend(group.map(|group| group.id));
        for owner in [block].into_iter().chain(group) {
            let called = owner.value(1).unwrap_or_default();
            let appended = match owner.keyword() {
                "vrrp_instance" => ["INSTANCE", "{instance}", "{state}", "{priority}"],
                _ => ["GROUP", called, "{state}", "0"],
            };
            for node in &owner.children {
                let entry = match node.keyword().strip_prefix("notify") {
                    Some("") => script::of_notify(node, &appended, outcomes),
                    Some(state @ ("_master" | "_backup" | "_fault" | "_stop" | "_deleted")) => {
                        script::of_notify(node, &[], outcomes)
                            .map(|entry| Entry { on: Some(vec![state[1..].to_owned()]), ..entry })
                    }
                    Some("_master_rx_lower_pri")
                        if owner
                            .child("notify_master")
                            .is_some_and(|it| it.words[1..] == node.words[1..]) =>
                    {
                        outcomes.changed(node.id, "notify_master runs again after a split");
                        None
                    }
                    Some(_) | None => None,
                };
                found.extend(entry.map(|entry| Notify {
                    label: format!("{called}{}", node.keyword().trim_start_matches("notify")),
                    instance: Some(instance.origin),
                    owner: owner.id,
                    entry: script::with_default_user(entry, blocks.script_user),
                }));
            }
        }
    }
    found
}

/// Those of a virtual server and its real servers. Of several addresses the first stands for all, so that each script runs once.
pub(super) fn of_virtual(
    blocks: &Blocks<'_>,
    server: &Virtual,
    block: &Node,
    outcomes: &mut Outcomes,
) -> Vec<Notify> {
    let protocol = server.protocol.unwrap_or(Protocol::Udp).name();
    let (service, protocol, port) = match server.listens.first() {
        Some((Listen::Address(address, port), _)) => {
            (format!("[{address}]:{protocol}:{port}"), protocol, *port)
        }
        Some((Listen::Mark(mark, _), _)) => (format!("FWM {mark}"), "none", 0),
        None => return Vec::new(),
    };
    let reals = server.reals.iter().filter_map(|real| {
        let forwarding = real.forwarding.or(server.forwarding);
        let keeps = port != 0 && forwarding.is_some_and(|(forwarding, _)| forwarding.keeps_ports());
        let port = real.port.filter(|_| !keeps).unwrap_or(port);
        let node = block.children.iter().find(|node| node.id == real.origin)?;
        Some((node, "notify_", Some(format!("[{}]:{protocol}:{port}", real.address))))
    });
    let mut found = Vec::new();
    for (owner, prefix, real_server) in [(block, "quorum_", None)].into_iter().chain(reals) {
        for state in ["up", "down"] {
            let node = owner.child(&format!("{prefix}{state}"));
            let Some(entry) = node.and_then(|node| script::of_notify(node, &[], outcomes)) else {
                continue;
            };
            let entry = Entry {
                service: Some(service.clone()),
                real_server: real_server.clone(),
                on: Some(vec![state.to_owned()]),
                ..entry
            };
            found.push(Notify {
                label: format!("{}-{state}", owner.words[1..].join("-")),
                instance: None,
                owner: block.id,
                entry: script::with_default_user(entry, blocks.script_user),
            });
        }
    }
    found
}
