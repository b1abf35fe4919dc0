//! Replaces the names of the devices that keepalived creates for virtual MACs. They do not exist under lvsmesh.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

/// The interface under a device, and the statement ID of its instance.
struct Parent {
    interface: String,
    instance_id: usize,
}

/// The devices of one file, by name.
struct Devices(BTreeMap<String, Parent>);

/// Returns `nodes` with each reference to such a device replaced by the interface of the device's instance.
pub(super) fn replace_names<'a>(nodes: &'a [Node], outcomes: &mut Outcomes) -> Cow<'a, [Node]> {
    let devices = Devices::find(nodes, outcomes);
    if devices.0.is_empty() {
        return Cow::Borrowed(nodes);
    }
    let mut nodes = nodes.to_vec();
    for block in &mut nodes {
        if ["global_defs", "vrrp_instance", "vrrp_sync_group"].contains(&block.keyword()) {
            for node in &mut block.children {
                devices.replace_in_statement(node, block.id, outcomes);
            }
        }
    }
    Cow::Owned(nodes)
}

impl Devices {
    fn find(nodes: &[Node], outcomes: &mut Outcomes) -> Self {
        let global = |keyword: &str| {
            let blocks = nodes.iter().rev().filter(|node| node.keyword() == "global_defs");
            blocks.filter_map(|block| block.child(keyword)).find_map(|node| node.value(1))
        };
        let (default_interface, prefix) = (global("default_interface"), global("vmac_prefix"));
        let mut devices = BTreeMap::new();
        for block in nodes.iter().filter(|node| node.keyword() == "vrrp_instance") {
            let value = |keyword: &str| block.child(keyword)?.value(1);
            let (Some(node), Some(interface), Some(vrid)) = (
                block.child("use_vmac"),
                value("interface").or(default_interface),
                value("virtual_router_id"),
            ) else {
                continue;
            };
            let is_option =
                |word: &str| word.contains(':') || ["netlink_notify_msg", "name"].contains(&word);
            let words = node.words[1..].iter().take_while(|word| *word != "group");
            let given_name = words.filter(|word| !is_option(word)).map(String::clone).next();
            let name = given_name.unwrap_or_else(|| {
                // keepalived numbers the further devices of a VRID: `vrrp.51`, then `vrrp1.51`.
                let prefix = prefix.unwrap_or("vrrp");
                let mut name = format!("{prefix}.{vrid}");
                let mut number = 0;
                while devices.contains_key(&name) {
                    number += 1;
                    name = format!("{prefix}{number}.{vrid}");
                }
                name
            });
            let has_group = node.words.iter().any(|word| word == "group");
            let group_note = if has_group { "; `group` is ignored" } else { "" };
            let note = format!(
                "the device is named `lvsvr*` instead of {name}, and the VIPs are on `lo`{group_note}"
            );
            outcomes.mark_changed(node.id, note);
            let parent = Parent { interface: interface.to_owned(), instance_id: block.id };
            devices.entry(name).or_insert(parent);
        }
        Self(devices)
    }

    fn replace_in_statement(&self, node: &mut Node, block_id: usize, outcomes: &mut Outcomes) {
        match node.keyword() {
            "interface" | "lvs_sync_daemon" | "lvs_sync_daemon_interface" => {
                self.replace_word(node, 1, block_id, outcomes);
            }
            "track_interface" => {
                for line in &mut node.children {
                    self.replace_word(line, 0, block_id, outcomes);
                }
            }
            "virtual_ipaddress" | "virtual_ipaddress_excluded" | "virtual_routes" => {
                for line in &mut node.children {
                    if let Some(index) = value_index(line, &["dev", "oif"]) {
                        self.replace_word(line, index, block_id, outcomes);
                    }
                }
            }
            "virtual_rules" => {
                for line in &node.children {
                    let name =
                        value_index(line, &["iif", "dev"]).and_then(|index| line.value(index));
                    if let Some(name) = name.filter(|name| self.0.contains_key(*name)) {
                        let reason = format!(
                            "{name} is keepalived's own device: mark the packets from `lvsvr*` in the firewall, and \
                             match `fwmark`"
                        );
                        outcomes.mark_unsupported(line.id, reason);
                    }
                }
            }
            _ => {}
        }
    }

    fn replace_word(
        &self,
        node: &mut Node,
        index: usize,
        block_id: usize,
        outcomes: &mut Outcomes,
    ) {
        let Some(word) = node.words.get_mut(index) else { return };
        let Some(Parent { interface, instance_id }) = self.0.get(word) else { return };
        if *instance_id != block_id {
            let note = format!(
                "{word} is another instance's virtual MAC device: using {interface}, without that MAC"
            );
            outcomes.mark_changed(node.id, note);
        }
        word.clone_from(interface);
    }
}

/// Returns the index of the word that follows one of `keywords`.
fn value_index(line: &Node, keywords: &[&str]) -> Option<usize> {
    Some(line.words.iter().position(|word| keywords.contains(&word.as_str()))? + 1)
}
