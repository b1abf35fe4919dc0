//! `track`: programs, processes, files, links and ports that say whether this director should hold the VIPs.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use super::check_programs::{self, Checks};
use super::script::{self, Script};
use super::toml_reader::{Section, boolean, text};
use super::value_parsers::{absolute, duration_from, list, word};

/// What keepalived has in `track_script`, `track_process`, `track_file` and `track_interface`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Track {
    /// The programs that the agent starts itself, and whom they run as.
    pub programs: Checks,
    /// Between two runs of a program.
    pub interval: Duration,
    /// A run that takes longer has failed.
    pub timeout: Duration,
    /// A program counts as failing after so many failures in a row, at least 1.
    pub fall: u32,
    /// And as passing after so many successes, at least 1.
    pub rise: u32,
    /// This director's priority, to which weights are added.
    pub priority: Option<u8>,
    /// Everything that is tracked, by name; the programs too.
    pub items: BTreeMap<String, Tracker>,
}

/// One tracked thing. The timing is as in [`Track`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tracker {
    /// What is looked at.
    pub target: Target,
    pub interval: Duration,
    pub timeout: Duration,
    pub fall: u32,
    pub rise: u32,
    /// 0: a failure is a fault. Above: added to the priority while it passes. Below: added while it fails. A file's number is multiplied by it.
    pub weight: i32,
    /// The director never holds the VIPs unless this item passes.
    pub mandatory: bool,
}

/// What can be tracked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// The program of that name in `track.commands`.
    Command,
    /// A script.
    Script(Script),
    /// Running processes.
    Process(Process),
    /// A file with a number.
    File(PathBuf),
    /// A link.
    Interface(String),
    /// A TCP port.
    Port(SocketAddr),
}

/// Which processes must run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process {
    /// As `/proc/PID/comm` has it; with `full_command`, as the first word of the command line.
    pub name: String,
    pub full_command: bool,
    /// What must follow that word.
    pub arguments: Option<Vec<String>>,
    /// `exact`; `initial`: more may follow; `partial`: and the last may be longer.
    pub matching: String,
    /// How many.
    pub quorum: RangeInclusive<u32>,
}

type ReadTarget = fn(&mut Section<'_>) -> Option<Target>;

const KINDS: [(&str, ReadTarget); 5] = [
    ("script", |section| script::read(section, &[]).map(Target::Script)),
    ("process", |section| process(section).map(Target::Process)),
    ("file", |section| section.required("path", absolute).map(Target::File)),
    ("interface", |section| section.required("interface", text).map(Target::Interface)),
    ("port", |section| section.required("address", endpoint).map(Target::Port)),
];

pub(super) fn read(mut section: Section<'_>) -> Track {
    let interval = section.or("interval", "1s", span).unwrap_or_default();
    let timeout = section.or("timeout", "3s", span).unwrap_or_default();
    let fall = section.optional("fall", within(1..=100)).unwrap_or(2);
    let rise = section.optional("rise", within(1..=100)).unwrap_or(2);
    let priority = section.optional("priority", within(1..=255));
    let programs = check_programs::programs(&mut section);
    let usual = Tracker {
        target: Target::Command,
        interval,
        timeout,
        fall,
        rise,
        weight: 0,
        mandatory: false,
    };
    let mut items: BTreeMap<String, Tracker> =
        programs.commands.keys().map(|name| (name.clone(), usual.clone())).collect();
    for (kind, target) in KINDS {
        for (name, tracker) in script::each(&mut section, kind, |one| tracker(one, target, &usual))
        {
            if items.insert(name.clone(), tracker).is_some() {
                section.fault(
                    &format!("{kind}.{name}"),
                    "this name is already used in `track`".to_owned(),
                );
            }
        }
    }
    section.finish();
    Track { programs, interval, timeout, fall, rise, priority, items }
}

fn tracker(section: &mut Section<'_>, target: ReadTarget, usual: &Tracker) -> Option<Tracker> {
    let weight = section.optional("weight", within(-254..=254)).unwrap_or_default();
    let mandatory = section.optional("mandatory", boolean).unwrap_or_default();
    if mandatory && weight != 0 {
        section.fault("mandatory", "cannot be combined with `weight`".to_owned());
    }
    Some(Tracker {
        interval: section.optional("interval", span).unwrap_or(usual.interval),
        timeout: section.optional("timeout", span).unwrap_or(usual.timeout),
        fall: section.optional("fall", within(1..=100)).unwrap_or(usual.fall),
        rise: section.optional("rise", within(1..=100)).unwrap_or(usual.rise),
        weight,
        mandatory,
        target: target(section)?,
    })
}

fn process(section: &mut Section<'_>) -> Option<Process> {
    let name = section.required("process", text);
    let arguments = section.optional("arguments", list);
    let full_command = section.optional("full_command", boolean).unwrap_or_default();
    let matching =
        section.or("match", "exact", |value| word(value, &["exact", "initial", "partial"]));
    let least = section.optional("quorum", within(0..=u32::MAX.into())).unwrap_or(1);
    let most = section.optional("quorum_max", within(least.into()..=u32::MAX.into()));
    Some(Process {
        name: name?,
        full_command,
        arguments,
        matching: matching?,
        quorum: least..=most.unwrap_or(u32::MAX),
    })
}

fn endpoint(value: toml::Value) -> Result<SocketAddr, String> {
    let text = text(value)?;
    text.parse().map_err(|_| format!("invalid address `{text}`: expected ADDRESS:PORT"))
}

fn span(value: toml::Value) -> Result<Duration, String> {
    duration_from(Duration::from_millis(100))(value)
}

fn within<T: TryFrom<i64>>(
    range: RangeInclusive<i64>,
) -> impl FnOnce(toml::Value) -> Result<T, String> {
    move |value| {
        let number = value.as_integer().filter(|number| range.contains(number));
        let (least, most) = range.into_inner();
        number
            .and_then(|number| T::try_from(number).ok())
            .ok_or_else(|| format!("expected a number from {least} to {most}, found {value}"))
    }
}
