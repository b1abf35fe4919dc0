//! `notify.script`, `notify.down_at_stop` and `notify.instances`.

use std::collections::BTreeMap;
use std::time::Duration;

use lvsmesh_core::doctor::notify_targets::{NotifyObject, NotifyTarget};

use super::Config;
use super::errors::{AddressError, KeyError, NameError, ValueError};
use super::script::{self, Script};
use super::toml_reader::{Section, parse_string};
use super::value_parsers::{duration_parser_with_min, parse_name, parse_string_list};

/// The states of a VIP group, as passed to scripts.
const VIP_STATES: &[&str] = &["MASTER", "BACKUP", "FAULT", "STOP", "DELETED"];

/// The states of a service or a real server.
const SERVER_STATES: &[&str] = &["UP", "DOWN"];

/// A script that runs when a VIP group, service or real server enters certain states.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotifyScript {
    pub script: Script,
    /// The watched object, written like the leading arguments of `notify.command`: `INSTANCE web`, `VS SERVICE` or
    /// `RS REAL_SERVER SERVICE`.
    pub subject: Vec<String>,
    /// The states that trigger the script, in upper case.
    pub on: Vec<String>,
    /// If set, the script is retried on failure and rerun periodically while this machine holds the VIP group.
    pub ensure: Option<Ensure>,
}

/// Schedule of a notify script that is rerun periodically, from its keys `ensure` and `timeout`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ensure {
    /// Time between the starts of two successful runs.
    pub interval: Duration,
    /// Maximum duration of one run, after which the script is killed.
    pub timeout: Duration,
}

impl NotifyScript {
    /// Returns the watched VIP group, if the script watches one.
    #[must_use]
    pub fn vip(&self) -> Option<&str> {
        let [kind, name] = self.subject.as_slice() else { return None };
        (kind == "INSTANCE").then_some(name)
    }
}

impl Config {
    /// Returns the VIP groups and services that the notify settings name.
    pub(crate) fn notify_targets(&self) -> Vec<NotifyTarget> {
        let mut targets = Vec::new();
        let mut add =
            |key: &str, object| targets.push(NotifyTarget { key: key.to_owned(), object });
        for (name, script) in &self.notify_scripts {
            let group = script.vip().map(|vip| NotifyObject::Group(vip.to_owned()));
            // The subject of a real server ends with its service too.
            let service = || script.subject.last().cloned().map(NotifyObject::Service);
            if let Some(object) = group.or_else(service) {
                add(&format!("notify.script.{name}"), object);
            }
        }
        for group in self.notify_instances.keys() {
            add(&format!("notify.instances.{group}"), NotifyObject::Group(group.clone()));
        }
        for service in &self.notify_down_at_stop {
            add("notify.down_at_stop", NotifyObject::Service(service.clone()));
        }
        targets
    }
}

pub(super) fn read_script(section: &mut Section<'_>) -> Option<NotifyScript> {
    let vip = section.read_optional("vip", parse_name);
    let service = section.read_optional("service", parse_keepalived_endpoint);
    let real_server = section.read_optional("real_server", parse_keepalived_endpoint);
    let placeholders = if vip.is_some() { script::NOTIFY_PLACEHOLDERS } else { &["{state}"] };
    let script = script::read_script(section, placeholders);
    let states = if vip.is_some() { VIP_STATES } else { SERVER_STATES };
    let parse_state = |word: String| {
        let known = Some(word.to_uppercase()).filter(|it| states.contains(&it.as_str()));
        known.ok_or(ValueError::UnknownState { text: word, allowed: states })
    };
    let ensure = read_ensure(section);
    let on = section.read_optional("on", |value| {
        parse_string_list(value)?.into_iter().map(parse_state).collect()
    });
    let subject = match (vip, service, real_server) {
        (Some(vip), None, None) => vec!["INSTANCE".to_owned(), vip],
        (None, Some(service), None) => vec!["VS".to_owned(), service],
        (None, Some(service), Some(real_server)) => vec!["RS".to_owned(), real_server, service],
        _ => {
            section.add_fault("vip", KeyError::InvalidNotifySubject);
            return None;
        }
    };
    let on: Vec<String> =
        on.unwrap_or_else(|| states.iter().map(|&parse_state| parse_state.to_owned()).collect());
    if ensure.is_some() && on != ["MASTER"] {
        section.add_fault("ensure", KeyError::EnsureWithoutMaster);
    }
    Some(NotifyScript { script: script?, subject, on, ensure })
}

fn read_ensure(section: &mut Section<'_>) -> Option<Ensure> {
    let faults_before = section.fault_count();
    let [interval, timeout] = ["ensure", "timeout"]
        .map(|key| section.read_optional(key, duration_parser_with_min(Duration::from_secs(1))));
    if interval.is_none() && timeout.is_some() && section.fault_count() == faults_before {
        section.add_fault("timeout", KeyError::TimeoutWithoutEnsure);
    }
    Some(Ensure { interval: interval?, timeout: timeout.unwrap_or(Duration::from_secs(30)) })
}

/// Parses a service or real server in keepalived's notation.
fn parse_keepalived_endpoint(value: toml::Value) -> Result<String, ValueError> {
    let text = parse_string(value)?;
    let address = || {
        let (address, rest) = text.strip_prefix('[')?.split_once("]:")?;
        let (protocol, port) = rest.split_once(':')?;
        let (address, port) =
            (address.parse::<std::net::IpAddr>().ok()?, port.parse::<u16>().ok()?);
        ["tcp", "udp", "sctp", "none"]
            .contains(&protocol)
            .then(|| format!("[{address}]:{protocol}:{port}"))
    };
    let mark = text.strip_prefix("FWM ").and_then(|mark| mark.parse::<u32>().ok());
    mark.map(|mark| format!("FWM {mark}"))
        .or_else(address)
        .ok_or_else(|| AddressError::InvalidKeepalivedEndpoint { text }.into())
}

/// Parses a list of services in keepalived's notation.
pub(super) fn parse_services(value: toml::Value) -> Result<Vec<String>, ValueError> {
    parse_string_list(value)?.into_iter().map(|it| parse_keepalived_endpoint(it.into())).collect()
}

/// Parses the map from VIP groups to the instance names that scripts receive.
pub(super) fn parse_instances(value: toml::Value) -> Result<BTreeMap<String, String>, ValueError> {
    let toml::Value::Table(table) = value else {
        return Err(ValueError::wrong_type("a table of VIP groups and instance names", &value));
    };
    let parse_entry = |(group, value): (String, toml::Value)| {
        let instance = parse_string(value)?;
        if instance.is_empty() || instance.chars().any(|c| c.is_control() || c == '"') {
            return Err(ValueError::Name(NameError::Instance { name: instance }));
        }
        Ok((parse_name(group.into())?, instance))
    };
    table.into_iter().map(parse_entry).collect()
}
