//! `[track]`: programs, processes, files, interfaces and ports that determine whether this director should hold the
//! VIPs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use lvsmesh_core::model::SetName;

use super::check_programs::{self, Checks};
use super::errors::{AddressError, KeyError, ValueError};
use super::script::{self, Script};
use super::toml_reader::{Section, parse_bool, parse_string};
use super::value_parsers::{
    duration_parser_with_min, parse_absolute_path, parse_keyword, parse_name, parse_string_list,
};

/// The equivalent of keepalived's `track_script`, `track_process`, `track_file` and `track_interface`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Track {
    /// The programs that the agent starts itself, and the user that they run as.
    pub programs: Checks,
    /// Time between two runs of a program.
    pub interval: Duration,
    /// Maximum duration of one run of a program. A longer run counts as a failure.
    pub timeout: Duration,
    /// Number of consecutive failures after which a program counts as failing. At least 1.
    pub fall: u32,
    /// Number of consecutive successes after which a program counts as passing. At least 1.
    pub rise: u32,
    /// This director's base priority in the default failover set, to which the weights of the tracked items are added.
    pub priority: Option<u8>,
    /// The base priority in each failover set, if `priority` is a table. Empty if one number applies to all sets.
    pub(crate) set_priorities: BTreeMap<SetName, u8>,
    /// All tracked items by name, including the programs.
    pub items: BTreeMap<String, Tracker>,
}

impl Track {
    /// Returns this director's base priority in `set`.
    pub(crate) fn priority_in(&self, set: &SetName) -> Option<u8> {
        if self.set_priorities.is_empty() {
            self.priority
        } else {
            self.set_priorities.get(set).copied()
        }
    }

    /// Returns the processes whose items mean the same as `--track-process`, apart from their timing.
    pub(crate) fn plain_processes(&self) -> Vec<String> {
        let plain_process = |item: &Tracker| {
            let Target::Process(process) = &item.target else { return None };
            let matches_by_name = !process.full_command
                && process.arguments.is_none()
                && process.quorum == (1..=u32::MAX);
            let has_default_effect =
                item.weight == 0 && !item.mandatory && !item.exclusive && item.sets.is_empty();
            (matches_by_name && has_default_effect).then(|| process.name.clone())
        };
        self.items.values().filter_map(plain_process).collect()
    }
}

/// One monitored script, process, file, interface or port, with its check timing and its effect on the priority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tracker {
    pub target: Target,
    pub interval: Duration,
    pub timeout: Duration,
    pub fall: u32,
    pub rise: u32,
    /// Priority adjustment, as in keepalived: added while the item passes if positive, or while it fails if negative.
    /// With 0, a failure is a fault. For a file, the weight is multiplied by the file's value.
    pub weight: i32,
    /// Whether the director may hold the VIPs only while this item passes.
    pub mandatory: bool,
    /// Whether the item should pass on one director only. This affects only the status.
    pub(crate) exclusive: bool,
    /// The failover sets for which the item counts. Empty means all.
    pub(crate) sets: BTreeSet<SetName>,
}

/// The object that a tracked item monitors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// The program with the item's name in `track.commands`.
    Command,
    Script(Script),
    Process(Process),
    /// A file that contains a number.
    File(PathBuf),
    /// A network interface's link state.
    Interface(String),
    /// A TCP port.
    Port(SocketAddr),
}

/// Specifies the processes that must be running.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process {
    /// The name in `/proc/PID/comm`, or with `full_command` the first word of the command line.
    pub name: String,
    pub full_command: bool,
    /// The arguments that the command line must have.
    pub arguments: Option<Vec<String>>,
    /// How the arguments are compared: `exact`; `initial`, which allows further arguments; or `partial`, which also
    /// allows the last argument to be longer.
    pub matching: String,
    /// The allowed number of matching processes.
    pub quorum: RangeInclusive<u32>,
}

type TargetReader = fn(&mut Section<'_>) -> Option<Target>;

const TARGET_READERS: [(&str, TargetReader); 5] = [
    ("script", |section| script::read_script(section, &[]).map(Target::Script)),
    ("process", |section| read_process(section).map(Target::Process)),
    ("file", |section| section.read_required("path", parse_absolute_path).map(Target::File)),
    ("interface", |section| {
        section.read_required("interface", parse_string).map(Target::Interface)
    }),
    ("port", |section| section.read_required("address", parse_socket_address).map(Target::Port)),
];

pub(super) fn read_section(mut section: Section<'_>) -> Track {
    let interval =
        section.read_or_default("interval", "1s", parse_interval_or_timeout).unwrap_or_default();
    let timeout =
        section.read_or_default("timeout", "3s", parse_interval_or_timeout).unwrap_or_default();
    let fall = section.read_optional("fall", integer_range_parser(1..=100)).unwrap_or(2);
    let rise = section.read_optional("rise", integer_range_parser(1..=100)).unwrap_or(2);
    let (priority, set_priorities) =
        section.read_optional("priority", parse_priority).unwrap_or_default();
    let programs = check_programs::read_programs(&mut section);
    let defaults = Tracker {
        target: Target::Command,
        interval,
        timeout,
        fall,
        rise,
        weight: 0,
        mandatory: false,
        exclusive: false,
        sets: BTreeSet::new(),
    };
    let mut items: BTreeMap<String, Tracker> =
        programs.commands.keys().map(|name| (name.clone(), defaults.clone())).collect();
    for (kind, target) in TARGET_READERS {
        for (name, tracker) in script::read_named_subtables(&mut section, kind, |entry| {
            read_tracker(entry, target, &defaults)
        }) {
            if items.insert(name.clone(), tracker).is_some() {
                section.add_fault(&format!("{kind}.{name}"), KeyError::DuplicateTrackerName);
            }
        }
    }
    section.reject_unknown_keys();
    Track { programs, interval, timeout, fall, rise, priority, set_priorities, items }
}

fn read_tracker(
    section: &mut Section<'_>,
    read_target: TargetReader,
    defaults: &Tracker,
) -> Option<Tracker> {
    let weight =
        section.read_optional("weight", integer_range_parser(-254..=254)).unwrap_or_default();
    let mandatory = section.read_optional("mandatory", parse_bool).unwrap_or_default();
    if mandatory && weight != 0 {
        section.add_fault("mandatory", KeyError::MandatoryWithWeight);
    }
    let interval = section.read_optional("interval", parse_interval_or_timeout);
    let timeout = section.read_optional("timeout", parse_interval_or_timeout);
    Some(Tracker {
        interval: interval.unwrap_or(defaults.interval),
        timeout: timeout.unwrap_or(defaults.timeout),
        fall: section.read_optional("fall", integer_range_parser(1..=100)).unwrap_or(defaults.fall),
        rise: section.read_optional("rise", integer_range_parser(1..=100)).unwrap_or(defaults.rise),
        weight,
        mandatory,
        exclusive: section.read_optional("exclusive", parse_bool).unwrap_or_default(),
        sets: section.read_optional("sets", parse_sets).unwrap_or_default(),
        target: read_target(section)?,
    })
}

fn read_process(section: &mut Section<'_>) -> Option<Process> {
    let name = section.read_required("process", parse_string);
    let arguments = section.read_optional("arguments", parse_string_list);
    let full_command = section.read_optional("full_command", parse_bool).unwrap_or_default();
    let matching = section.read_or_default("match", "exact", |value| {
        parse_keyword(value, &["exact", "initial", "partial"])
    });
    let min =
        section.read_optional("quorum", integer_range_parser(0..=u32::MAX.into())).unwrap_or(1);
    let max =
        section.read_optional("quorum_max", integer_range_parser(min.into()..=u32::MAX.into()));
    Some(Process {
        name: name?,
        full_command,
        arguments,
        matching: matching?,
        quorum: min..=max.unwrap_or(u32::MAX),
    })
}

/// Parses a number or a table by failover set. Returns the default set's priority, and the table.
fn parse_priority(value: toml::Value) -> Result<(Option<u8>, BTreeMap<SetName, u8>), ValueError> {
    let parse_number = |value: toml::Value| integer_range_parser::<u8>(1..=255)(value);
    let toml::Value::Table(table) = value else {
        return Ok((Some(parse_number(value)?), BTreeMap::new()));
    };
    let mut by_set = BTreeMap::new();
    for (key, number) in table {
        let set = parse_set_name(&key)?;
        let priority = parse_number(number)
            .map_err(|cause| ValueError::InEntry { key, cause: Box::new(cause) })?;
        by_set.insert(set, priority);
    }
    Ok((by_set.get(&SetName::DEFAULT).copied(), by_set))
}

fn parse_sets(value: toml::Value) -> Result<BTreeSet<SetName>, ValueError> {
    let mut sets = BTreeSet::new();
    for name in parse_string_list(value)? {
        if !sets.insert(parse_set_name(&name)?) {
            return Err(ValueError::Duplicate { item: name });
        }
    }
    Ok(sets)
}

fn parse_set_name(name: &str) -> Result<SetName, ValueError> {
    parse_name(name.into()).map(|name| SetName::new(&name))
}

fn parse_socket_address(value: toml::Value) -> Result<SocketAddr, ValueError> {
    let text = parse_string(value)?;
    text.parse().map_err(|_| AddressError::InvalidSocket { text }.into())
}

fn parse_interval_or_timeout(value: toml::Value) -> Result<Duration, ValueError> {
    duration_parser_with_min(Duration::from_millis(100))(value)
}

fn integer_range_parser<T: TryFrom<i64>>(
    range: RangeInclusive<i64>,
) -> impl FnOnce(toml::Value) -> Result<T, ValueError> {
    move |value| {
        let number = value.as_integer().filter(|number| range.contains(number));
        let (min, max) = range.into_inner();
        let number = number.and_then(|number| T::try_from(number).ok());
        number.ok_or(ValueError::NotInRange { min, max, found: value })
    }
}

#[cfg(test)]
mod tests {
    use crate::config::Config;

    #[test]
    fn process_is_plain_only_if_the_option_would_track_it_alike() {
        let text = "name = 'lvs-1'\nroles = ['director']\naddresses = ['192.0.2.1']\n[track]\n\
                    process.proxy = { process = 'haproxy', fall = 3 }\n\
                    process.a = { process = 'a', weight = -10 }\n\
                    process.b = { process = 'b', mandatory = true }\n\
                    process.c = { process = 'c', exclusive = true }\n\
                    process.d = { process = 'd', sets = ['db'] }\n\
                    process.e = { process = 'e', arguments = ['-x'] }\n\
                    process.f = { process = 'f', full_command = true }\n\
                    process.g = { process = 'g', quorum = 2 }\n\
                    port.web = { address = '127.0.0.1:80' }\n";
        assert_eq!(Config::read(text).unwrap().track.plain_processes(), ["haproxy"]);
    }
}
