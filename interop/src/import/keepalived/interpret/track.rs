//! What instances and sync groups track: scripts, processes, files and interfaces.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lvsmesh_core::model::text;

use super::vrrp::Instance;
use super::{script, value};
use crate::agent_config::{Entry, Section};
use crate::import::keepalived::syntax_tree::Node;
use crate::import::object_names;
use crate::import::report::Outcome;
use crate::import::statement_results::Outcomes;

/// How often processes, files and links are looked at. keepalived gets events for them.
const POLL: Duration = Duration::from_millis(250);

/// The keywords of lists in an instance, each with those that define what they name.
const KINDS: [(&str, &[&str]); 4] = [
    ("track_script", &["vrrp_script"]),
    ("track_process", &["vrrp_track_process", "track_process"]),
    ("track_file", &["track_file", "vrrp_track_file"]),
    ("track_interface", &[]),
];

/// The top-level blocks of one director.
pub(super) struct Blocks<'a> {
    pub(super) nodes: &'a [Node],
    /// The words of `script_user`.
    pub(super) script_user: &'a [String],
}

impl<'a> Blocks<'a> {
    fn defined(&self, keywords: &[&str], name: &str) -> Option<&'a Node> {
        self.nodes
            .iter()
            .find(|node| keywords.contains(&node.keyword()) && node.value(1) == Some(name))
    }

    /// The path in the `track_file` of that name, and the weight for a `line` that uses it.
    pub(super) fn file(
        &self,
        name: &str,
        weight: Option<i32>,
        outcomes: &mut Outcomes,
    ) -> Option<(String, i32)> {
        let block = self.defined(KINDS[2].1, name)?;
        let path = block.child("file")?.value(1).filter(|path| path.starts_with('/'))?;
        if ["/tmp/", "/var/tmp/", "/home/", "/root/"].iter().any(|it| path.starts_with(it)) {
            outcomes.differs(
                block.id,
                format!(
                    "the systemd unit hides {path} from the agent: move the file to /run or /etc"
                ),
            );
        }
        if block
            .child("init_file")
            .and_then(|it| it.value(1))
            .is_some_and(|it| !["0", "overwrite"].contains(&it))
        {
            outcomes.differs(
                block.id,
                format!("{path} is not initialised: while it is absent, its value is 0"),
            );
        }
        let own = || block.child("weight").and_then(|node| self::weight(node, outcomes));
        Some((path.to_owned(), weight.or_else(own).unwrap_or(1)))
    }

    /// The sync group that lists an instance.
    pub(super) fn sync_group(&self, instance: &str) -> Option<&'a Node> {
        let lists = |group: &&Node| {
            group.child("group").is_some_and(|list| {
                list.children.iter().flat_map(|it| &it.words).any(|it| it == instance)
            })
        };
        self.nodes.iter().filter(|node| node.keyword() == "vrrp_sync_group").find(lists)
    }
}

/// The section `track`. All VIP groups move together, so it has what any instance tracks.
pub(super) fn section(
    blocks: &Blocks<'_>,
    instances: &[(&Instance, &Node)],
    outcomes: &mut Outcomes,
) -> Section {
    let mut all: BTreeMap<(&str, &str), Entry> = BTreeMap::new();
    // By sync group, or by instance where there is none: what moves it.
    let mut units: BTreeMap<usize, BTreeSet<(&str, &str)>> = BTreeMap::new();
    let (mut priority, mut first_interfaces) = (None, BTreeMap::new());
    for &(instance, block) in instances {
        let group = blocks.sync_group(&instance.name);
        let unit = units.entry(group.unwrap_or(block).id).or_default();
        unit.insert(("track_interface", &instance.interface));
        for list in group.into_iter().chain([block]).flat_map(|it| &it.children) {
            let Some(&(kind, definitions)) = KINDS.iter().find(|(it, _)| *it == list.keyword())
            else {
                continue;
            };
            for line in &list.children {
                if kind == "track_interface" && line.keyword() == instance.interface {
                    outcomes.set(
                        line.id,
                        Outcome::Idle,
                        "a VIP group's own interface is always tracked",
                    );
                    continue;
                }
                let Some(entry) = entry(blocks, (kind, definitions), line, outcomes) else {
                    continue;
                };
                if entry.weight.is_some() {
                    priority = priority.or(Some(instance.vrrp.priority));
                    weighted(line, instance, group, outcomes);
                }
                unit.insert((kind, line.keyword()));
                all.entry((kind, line.keyword())).or_insert(entry);
            }
        }
        // keepalived has a fault when any interface of an instance, or of its sync group, is down.
        let first =
            *first_interfaces.entry(group.unwrap_or(block).id).or_insert(&instance.interface);
        let synced =
            [first, &instance.interface].into_iter().filter(|_| *first != instance.interface);
        let others = instance.addresses.iter().flat_map(|it| &it.interface);
        let others = others.chain(instance.routes.iter().flat_map(|route| &route.interface));
        for name in
            others.filter(|name| **name != instance.interface).chain(synced).map(String::as_str)
        {
            unit.insert(("track_interface", name));
            all.entry(("track_interface", name))
                .or_insert_with(|| Entry { interface: Some(name.to_owned()), ..polled(0, 0) });
        }
    }
    if let Some((id, _)) = units.iter().find(|(_, unit)| Some(*unit) != units.values().next()) {
        outcomes.differs(*id, "the instances have different interfaces or tracking, and keepalived moved them independently; all VIP groups of a fleet move together");
    }
    for node in blocks.nodes {
        let kind = KINDS[..2].iter().find(|(_, definitions)| definitions.contains(&node.keyword()));
        if kind
            .is_some_and(|(kind, _)| !all.contains_key(&(*kind, node.value(1).unwrap_or_default())))
        {
            outcomes.set(node.id, Outcome::Idle, "no vrrp_instance tracks it");
        }
    }
    let first = instances.first().map(|(instance, _)| instance.vrrp.priority);
    let mut section = Section { priority: priority.or(first), ..Section::default() };
    let mut names = object_names::Taken::new();
    for ((kind, called), mut entry) in all {
        match (entry.weight, units.iter().find(|(_, unit)| !unit.contains(&(kind, called)))) {
(Some(_), _) => {}
(None, None) => entry.mandatory = Some(true),
(None, Some((id, _))) => outcomes.differs(*id, format!(
                "`{called}` is not mandatory, because this instance does not track it: a director on which it \
                     fails holds the VIPs if no other is healthier")),
}
        let entries = match kind {
            "track_script" => &mut section.script,
            "track_process" => &mut section.process,
            "track_file" => &mut section.file,
            _ => &mut section.interface,
        };
        entries.insert(object_names::unique(called, "track", &mut names), entry);
    }
    section
}

fn weighted(line: &Node, instance: &Instance, group: Option<&Node>, outcomes: &mut Outcomes) {
    let counts = |group: &Node| {
        group.child("sync_group_tracking_weight").or(group.child("global_tracking")).is_some()
    };
    if group.is_some_and(|group| !counts(group)) {
        outcomes.differs(
            line.id,
            "in lvsmesh, a tracking weight can cause a failover; keepalived ignores it in a sync group",
        );
    } else if instance.preempt.is_none() {
        outcomes.differs(
            line.id,
            "in lvsmesh, a tracking weight can move the VIPs to this director; keepalived with `nopreempt` leaves them where they are",
        );
    }
}

/// A line of a list: `NAME [weight N [reverse]]`.
fn entry(
    blocks: &Blocks<'_>,
    (kind, definitions): (&str, &[&str]),
    line: &Node,
    outcomes: &mut Outcomes,
) -> Option<Entry> {
    let (name, own) = (line.keyword(), weight(line, outcomes));
    let block = blocks.defined(definitions, name);
    if block.is_some_and(|block| block.id > line.id) {
        outcomes.set(
            line.id,
            Outcome::Idle,
            "keepalived ignores it, because it is defined further down",
        );
        return None;
    }
    let usual = block.and_then(|block| block.child("weight"));
    let reversed = |node: &Node| node.words.last().is_some_and(|word| word == "reverse");
    if reversed(line) || (own.is_none() && usual.is_some_and(reversed)) {
        outcomes.unsupported(
            line.id,
            "`reverse` is not supported: track a script with the opposite result",
        );
        return None;
    }
    let mut weight = own.or_else(|| weight(usual?, outcomes)).unwrap_or_default();
    let entry = match (kind, block) {
        ("track_interface", _) => Entry { interface: Some(name.to_owned()), ..polled(0, 0) },
        ("track_script", Some(block)) => {
            script::with_default_user(of_script(block, outcomes)?, blocks.script_user)
        }
        ("track_process", Some(block)) => of_process(block, outcomes)?,
        ("track_file", _) if let Some((path, factor)) = blocks.file(name, own, outcomes) => {
            weight = factor;
            Entry { path: Some(path), ..polled(0, 0) }
        }
        _ => {
            outcomes.wrong(line.id, format!("no valid definition of `{name}`"));
            return None;
        }
    };
    Some(Entry { weight: Some(weight).filter(|weight| *weight != 0), ..entry })
}

/// The number after the word `weight`.
pub(super) fn weight(node: &Node, outcomes: &mut Outcomes) -> Option<i32> {
    let mut words = node.words.iter().skip_while(|word| *word != "weight");
    words.next()?;
    let number = value::next::<i32>(&mut words).map(|weight| weight.clamp(-254, 254));
    if number.is_none() {
        outcomes.wrong(node.id, "invalid weight: expected a whole number");
    }
    number
}

/// With a delay before a failure counts, and one before a recovery does, in milliseconds.
fn polled(fall: u128, rise: u128) -> Entry {
    let interval = POLL.as_millis().max(fall.max(rise).div_ceil(99)).min(3_600_000);
    let looks =
        |delay: u128| Some(u32::try_from(delay.div_ceil(interval)).unwrap_or(99).min(99) + 1);
    let interval = Duration::from_millis(u64::try_from(interval).unwrap_or_default());
    Entry {
        interval: Some(span(interval)),
        fall: looks(fall),
        rise: looks(rise),
        ..Entry::default()
    }
}

/// Within the limits of `agent.toml`.
pub(crate) fn span(span: Duration) -> String {
    let millis = span.as_millis().clamp(100, 3_600_000);
    text::duration(Duration::from_millis(u64::try_from(millis).unwrap_or_default()))
}

fn of_script(block: &Node, outcomes: &mut Outcomes) -> Option<Entry> {
    let entry = script::of_block(block, "script", outcomes)?;
    let mut timer = |word| value::timer(block.child(word)?, outcomes).filter(|it| !it.is_zero());
    let interval = timer("interval").unwrap_or(Duration::from_secs(1));
    let timeout = timer("timeout").unwrap_or(interval);
    let mut count = |word| {
        Some(
            block
                .child(word)
                .and_then(|node| value::number(node, 1, u32::MAX, outcomes))
                .unwrap_or(1)
                .min(100),
        )
    };
    Some(Entry {
        interval: Some(span(interval)),
        timeout: Some(span(timeout)),
        fall: count("fall"),
        rise: count("rise"),
        ..entry
    })
}

fn of_process(block: &Node, outcomes: &mut Outcomes) -> Option<Entry> {
    let Some([_, process, arguments @ ..]) =
        block.child("process").map(|node| node.words.as_slice())
    else {
        outcomes.wrong(block.id, "missing process name");
        return None;
    };
    let mut delay = |word| {
        block
            .child(word)
            .or(block.child("delay"))
            .and_then(|node| value::timer(node, outcomes))
            .map_or(0, |it| it.as_millis())
    };
    let timing = polled(delay("terminate_delay"), delay("fork_delay"));
    let mut count = |word| value::number(block.child(word)?, 0, u32::MAX, outcomes);
    let quorum_max = count("quorum_max");
    let quorum = count("quorum").unwrap_or(1).min(quorum_max.unwrap_or(u32::MAX));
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
