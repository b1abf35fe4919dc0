//! Parses the scripts, processes, files and interfaces that instances and sync groups track.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lvsmesh_core::model::text;

use super::vrrp::VrrpInstance;
use super::weight_rule::WeightRule;
use super::{script, value};
use crate::agent_config::Entry;
use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

/// Interval at which lvsmesh polls tracked processes, files and interfaces, which keepalived watches through events.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Each tracking keyword of a VRRP instance, with the top-level keywords that define the items it refers to.
const TRACK_KINDS: [(&str, &[&str]); 4] = [
    ("track_script", &["vrrp_script"]),
    ("track_process", &["vrrp_track_process", "track_process"]),
    ("track_file", &["track_file", "vrrp_track_file"]),
    ("track_interface", &[]),
];

/// The top-level blocks of one director's configuration, for resolving references by name.
pub(super) struct TopLevelBlocks<'a> {
    pub(super) nodes: &'a [Node],
    /// The arguments of `script_user`: `USER [GROUP]`.
    pub(super) script_user: &'a [String],
}

impl<'a> TopLevelBlocks<'a> {
    fn find_definition(&self, keywords: &[&str], name: &str) -> Option<&'a Node> {
        self.nodes
            .iter()
            .find(|node| keywords.contains(&node.keyword()) && node.value(1) == Some(name))
    }

    /// Returns the path and weight of the `track_file` called `name`. `weight` overrides the weight in the definition.
    pub(super) fn resolve_track_file(
        &self,
        name: &str,
        weight: Option<i32>,
        outcomes: &mut Outcomes,
    ) -> Option<(String, i32)> {
        let block = self.find_definition(TRACK_KINDS[2].1, name)?;
        let path = block.child("file")?.value(1).filter(|path| path.starts_with('/'))?;
        if ["/tmp/", "/var/tmp/", "/home/", "/root/"].iter().any(|it| path.starts_with(it)) {
            let note = format!(
                "the systemd unit hides {path} from the agent: move the file to /run or /etc"
            );
            outcomes.mark_behaviour_change(block.id, note);
        }
        let initial_value = block.child("init_file").and_then(|it| it.value(1));
        if initial_value.is_some_and(|it| !["0", "overwrite"].contains(&it)) {
            let note = format!("{path} is not initialised: while it is absent, its value is 0");
            outcomes.mark_behaviour_change(block.id, note);
        }
        let defined_weight = || block.child("weight").and_then(|node| parse_weight(node, outcomes));
        Some((path.to_owned(), weight.or_else(defined_weight).unwrap_or(1)))
    }

    pub(super) fn find_sync_group(&self, instance: &str) -> Option<&'a Node> {
        let contains_instance = |group: &&Node| {
            group.child("group").is_some_and(|list| {
                list.children.iter().flat_map(|it| &it.words).any(|it| it == instance)
            })
        };
        self.nodes.iter().filter(|node| node.keyword() == "vrrp_sync_group").find(contains_instance)
    }
}

/// What can move an instance, besides its own interface and its priority.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tracking {
    /// The name and statement ID of the instance's sync group.
    pub sync_group: Option<(String, usize)>,
    /// What the instance and its sync group track, including the other interfaces that they use.
    pub items: Vec<TrackedItem>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TrackedItem {
    /// The tracking keyword, or `track_port` for the port of a local real server.
    pub kind: &'static str,
    pub name: String,
    pub entry: Entry,
}

/// Returns the tracking of each instance, by its statement ID.
pub(super) fn parse_tracking(
    blocks: &TopLevelBlocks<'_>,
    instances: &[(&VrrpInstance, &Node)],
    outcomes: &mut Outcomes,
) -> BTreeMap<usize, Tracking> {
    let mut by_instance: BTreeMap<usize, Tracking> = BTreeMap::new();
    let mut first_interfaces = BTreeMap::new();
    // The priorities of each sync group's members.
    let mut members_by_group: BTreeMap<usize, Vec<u8>> = BTreeMap::new();
    for (instance, _) in instances {
        if let Some(group) = blocks.find_sync_group(&instance.name) {
            members_by_group.entry(group.id).or_default().push(instance.vrrp.priority);
        }
    }
    for &(instance, block) in instances {
        let group = blocks.find_sync_group(&instance.name);
        let members = group.and_then(|group| members_by_group.get(&group.id));
        let members = members.map_or(&[][..], Vec::as_slice);
        let own_rule = WeightRule::of_instance(instance.vrrp.priority, group, members.len());
        let group_rule = WeightRule::of_sync_group(members);
        let mut items = Vec::new();
        for list in group.into_iter().chain([block]).flat_map(|it| &it.children) {
            let Some(&(kind, definitions)) =
                TRACK_KINDS.iter().find(|(it, _)| *it == list.keyword())
            else {
                continue;
            };
            for line in &list.children {
                if kind == "track_interface" && line.keyword() == instance.interface {
                    outcomes
                        .mark_not_needed(line.id, "a VIP group's own interface is always tracked");
                    continue;
                }
                let Some(entry) = parse_tracked_item(blocks, (kind, definitions), line, outcomes)
                else {
                    continue;
                };
                let is_own = block.children.iter().any(|it| it.id == list.id);
                let rule = if is_own { own_rule } else { group_rule };
                let Some(entry) = rule.apply(kind, line.id, entry, outcomes) else { continue };
                items.push(TrackedItem { kind, name: line.keyword().to_owned(), entry });
            }
        }
        // keepalived enters FAULT when any interface of an instance, or of its sync group, is down. Only an interface with
        // all of their VIPs needs no item.
        let own = (&instance.interface, block.child("dont_track_primary").is_none());
        let first = *first_interfaces.entry(group.unwrap_or(block).id).or_insert(own);
        let has_no_vip = !instance.addresses.is_empty()
            && instance.addresses.iter().all(|it| it.interface.is_some());
        let primaries =
            [(first != own).then_some(first), (first != own || has_no_vip).then_some(own)];
        let primaries = primaries
            .into_iter()
            .flatten()
            .filter_map(|(name, is_tracked)| is_tracked.then_some(name));
        let other_interfaces =
            instance.addresses.iter().filter(|it| it.is_tracked).flat_map(|it| &it.interface);
        let routes = instance.routes.iter().filter(|line| line.is_tracked);
        let rules = instance.rules.iter().filter(|line| line.is_tracked);
        let other_interfaces = other_interfaces
            .chain(routes.flat_map(|line| &line.item.interface))
            .chain(rules.flat_map(|line| &line.item.interface));
        for name in other_interfaces
            .filter(|name| **name != instance.interface)
            .chain(primaries)
            .map(String::as_str)
        {
            let entry = Entry { interface: Some(name.to_owned()), ..polling_entry(0, 0) };
            items.push(TrackedItem { kind: "track_interface", name: name.to_owned(), entry });
        }
        let sync_group = group.map(|it| (it.value(1).unwrap_or_default().to_owned(), it.id));
        by_instance.insert(instance.statement_id, Tracking { sync_group, items });
    }
    let items = by_instance.values().flat_map(|tracking| &tracking.items);
    let tracked: BTreeSet<(&str, &str)> = items.map(|it| (it.kind, it.name.as_str())).collect();
    for node in blocks.nodes {
        let kind =
            TRACK_KINDS[..2].iter().find(|(_, definitions)| definitions.contains(&node.keyword()));
        if kind
            .is_some_and(|(kind, _)| !tracked.contains(&(*kind, node.value(1).unwrap_or_default())))
        {
            outcomes.mark_not_needed(node.id, "no vrrp_instance tracks it");
        }
    }
    by_instance
}

/// Parses one item of a tracking list: `NAME [weight N [reverse]]`.
fn parse_tracked_item(
    blocks: &TopLevelBlocks<'_>,
    (kind, definitions): (&str, &[&str]),
    line: &Node,
    outcomes: &mut Outcomes,
) -> Option<Entry> {
    let (name, item_weight) = (line.keyword(), parse_weight(line, outcomes));
    let block = blocks.find_definition(definitions, name);
    if block.is_some_and(|block| block.id > line.id) {
        outcomes
            .mark_not_needed(line.id, "keepalived ignores it, because it is defined further down");
        return None;
    }
    let default_weight_node = block.and_then(|block| block.child("weight"));
    let is_reversed = |node: &Node| node.words.last().is_some_and(|word| word == "reverse");
    if is_reversed(line) || (item_weight.is_none() && default_weight_node.is_some_and(is_reversed))
    {
        let note = "`reverse` is not supported: track a script with the opposite result";
        outcomes.mark_unsupported(line.id, note);
        return None;
    }
    let mut weight =
        item_weight.or_else(|| parse_weight(default_weight_node?, outcomes)).unwrap_or_default();
    let entry = match (kind, block) {
        ("track_interface", _) => Entry { interface: Some(name.to_owned()), ..polling_entry(0, 0) },
        ("track_script", Some(block)) => {
            script::with_default_user(parse_vrrp_script(block, outcomes)?, blocks.script_user)
        }
        ("track_process", Some(block)) => parse_track_process(block, outcomes)?,
        ("track_file", _)
            if let Some((path, factor)) =
                blocks.resolve_track_file(name, item_weight, outcomes) =>
        {
            weight = factor;
            Entry { path: Some(path), ..polling_entry(0, 0) }
        }
        _ => {
            outcomes.mark_invalid(line.id, format!("no valid definition of `{name}`"));
            return None;
        }
    };
    Some(Entry { weight: Some(weight).filter(|weight| *weight != 0), ..entry })
}

/// Parses the number after the word `weight`, clamped to ±254.
pub(super) fn parse_weight(node: &Node, outcomes: &mut Outcomes) -> Option<i32> {
    let mut words = node.words.iter().skip_while(|word| *word != "weight");
    words.next()?;
    let number = value::parse_next::<i32>(&mut words).map(|weight| weight.clamp(-254, 254));
    if number.is_none() {
        outcomes.mark_invalid(node.id, "invalid weight: expected a whole number");
    }
    number
}

/// Returns an entry whose polling interval, `fall` and `rise` approximate the given failure and recovery delays.
fn polling_entry(fall_delay_ms: u128, rise_delay_ms: u128) -> Entry {
    let interval =
        POLL_INTERVAL.as_millis().max(fall_delay_ms.max(rise_delay_ms).div_ceil(99)).min(3_600_000);
    let poll_count =
        |delay: u128| Some(u32::try_from(delay.div_ceil(interval)).unwrap_or(99).min(99) + 1);
    let interval = Duration::from_millis(u64::try_from(interval).unwrap_or_default());
    Entry {
        interval: Some(format_agent_duration(interval)),
        fall: poll_count(fall_delay_ms),
        rise: poll_count(rise_delay_ms),
        ..Entry::default()
    }
}

/// Formats a duration, clamped to the range that `agent.toml` accepts.
pub(crate) fn format_agent_duration(duration: Duration) -> String {
    let millis = duration.as_millis().clamp(100, 3_600_000);
    text::duration(Duration::from_millis(u64::try_from(millis).unwrap_or_default()))
}

fn parse_vrrp_script(block: &Node, outcomes: &mut Outcomes) -> Option<Entry> {
    let entry = script::parse_block_script(block, "script", outcomes)?;
    let mut read_timer =
        |keyword| value::parse_timer(block.child(keyword)?, outcomes).filter(|it| !it.is_zero());
    let interval = read_timer("interval").unwrap_or(Duration::from_secs(1));
    let timeout = read_timer("timeout").unwrap_or(interval);
    let mut read_count = |keyword| {
        let count =
            block.child(keyword).and_then(|node| value::parse_number(node, 1, u32::MAX, outcomes));
        Some(count.unwrap_or(1).min(100))
    };
    Some(Entry {
        interval: Some(format_agent_duration(interval)),
        timeout: Some(format_agent_duration(timeout)),
        fall: read_count("fall"),
        rise: read_count("rise"),
        ..entry
    })
}

fn parse_track_process(block: &Node, outcomes: &mut Outcomes) -> Option<Entry> {
    let Some([_, process, arguments @ ..]) =
        block.child("process").map(|node| node.words.as_slice())
    else {
        outcomes.mark_invalid(block.id, "missing process name");
        return None;
    };
    let mut read_delay_ms = |keyword| {
        let node = block.child(keyword).or(block.child("delay"));
        node.and_then(|node| value::parse_timer(node, outcomes)).map_or(0, |it| it.as_millis())
    };
    let timing = polling_entry(read_delay_ms("terminate_delay"), read_delay_ms("fork_delay"));
    let mut read_count =
        |keyword| value::parse_number(block.child(keyword)?, 0, u32::MAX, outcomes);
    let quorum_max = read_count("quorum_max");
    let quorum = read_count("quorum").unwrap_or(1).min(quorum_max.unwrap_or(u32::MAX));
    let matching = block.child("param_match").and_then(|node| node.value(1));
    Some(Entry {
        process: Some(process.clone()),
        full_command: (block.child("full_command").is_some() || process.contains('/'))
            .then_some(true),
        arguments: (!arguments.is_empty()).then(|| arguments.to_vec()),
        matching: matching.filter(|it| ["initial", "partial"].contains(it)).map(str::to_owned),
        quorum: Some(quorum).filter(|quorum| *quorum != 1),
        quorum_max,
        ..timing
    })
}
