//! The conditions of filter rules, and the packets that they test.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::model::Protocol;

const STATES: [&str; 5] = ["new", "established", "related", "invalid", "untracked"];

/// One end of a packet.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::doctor) enum Host<'a> {
    #[default]
    Unknown,
    At(IpAddr),
    /// Any address but these.
    Except(&'a [IpAddr]),
}

/// What is known about a packet.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::doctor) struct Packet<'a> {
    pub(in crate::doctor) is_ipv6: bool,
    pub(in crate::doctor) protocol: Option<Protocol>,
    pub(in crate::doctor) source: Host<'a>,
    pub(in crate::doctor) source_port: Option<u16>,
    pub(in crate::doctor) destination: Host<'a>,
    pub(in crate::doctor) destination_port: Option<u16>,
    /// Whether the destination is known to be an address of this machine.
    pub(in crate::doctor) is_to_local: bool,
    pub(in crate::doctor) input_interface: Option<&'a str>,
    pub(in crate::doctor) output_interface: Option<&'a str>,
    /// The connection tracking state, as nftables names it.
    pub(in crate::doctor) state: Option<&'static str>,
}

/// A truth value. The minimum is the conjunction, and the maximum the disjunction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Match {
    No,
    Maybe,
    Yes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Field {
    Family,
    Protocol,
    Source,
    SourcePort,
    Destination,
    DestinationPort,
    /// The type of the destination's route, such as `local`.
    DestinationType,
    InputInterface,
    OutputInterface,
    /// A connection tracking state, or a status such as `dnat`.
    State,
}

#[derive(Clone, Debug)]
pub(super) enum Condition {
    /// The field has one of the values, or with `is_negated` none.
    OneOf { field: Field, values: Vec<String>, is_negated: bool },
    /// The words of an expression that is not understood.
    Unknown(Vec<String>),
}

impl Condition {
    pub(super) fn unknown(words: &[&str]) -> Self {
        Self::Unknown(words.iter().map(|word| (*word).to_owned()).collect())
    }

    /// Whether this is not understood, but contains the packet's value of `field`.
    pub(super) fn mentions(&self, field: Field, packet: &Packet<'_>) -> bool {
        let Self::Unknown(words) = self else { return false };
        words.iter().any(|word| field.has_value(packet, word) == Some(true))
    }

    pub(super) fn new(field: Field, values: &[&str], is_negated: bool) -> Self {
        let values = values.iter().map(|value| value.trim_matches('"').to_owned()).collect();
        Self::OneOf { field, values, is_negated }
    }

    pub(super) fn equals(field: Field, value: &str) -> Self {
        Self::new(field, &[value], false)
    }

    pub(super) fn matches(&self, packet: &Packet<'_>) -> Match {
        let Self::OneOf { field, values, is_negated } = self else { return Match::Maybe };
        let compare = |value: &String| match field.has_value(packet, value) {
            Some(true) => Match::Yes,
            Some(false) => Match::No,
            None => Match::Maybe,
        };
        match (values.iter().map(compare).max().unwrap_or(Match::Maybe), is_negated) {
            (Match::Yes, true) => Match::No,
            (Match::No, true) => Match::Yes,
            (result, _) => result,
        }
    }
}

impl Field {
    /// Returns `None` if the packet's field is unknown, or `value` is not understood.
    fn has_value(self, packet: &Packet<'_>, value: &str) -> Option<bool> {
        // The listing omits the elements of a named set.
        if value.starts_with('@') {
            return None;
        }
        match self {
            Self::Family => Some(value == if packet.is_ipv6 { "ipv6" } else { "ipv4" }),
            Self::Protocol => has_protocol(packet.protocol?, value),
            Self::Source => has_address(packet.source, value),
            Self::SourcePort => is_in_range(packet.source_port?, value),
            Self::Destination => has_address(packet.destination, value),
            Self::DestinationPort => is_in_range(packet.destination_port?, value),
            Self::DestinationType => {
                packet.is_to_local.then(|| value.eq_ignore_ascii_case("local"))
            }
            Self::InputInterface => Some(has_name(packet.input_interface?, value)),
            Self::OutputInterface => Some(has_name(packet.output_interface?, value)),
            Self::State => has_state(packet.state?, &value.to_lowercase()),
        }
    }
}

fn has_protocol(protocol: Protocol, value: &str) -> Option<bool> {
    if value.starts_with(|it: char| it.is_ascii_digit()) {
        is_in_range(protocol.number().into(), value)
    } else {
        Some(value == protocol.name())
    }
}

fn has_address(host: Host<'_>, value: &str) -> Option<bool> {
    let (first, last): (IpAddr, IpAddr) = match value.parse::<IpNet>() {
        Ok(network) if network.prefix_len() == 0 => return Some(true),
        Ok(network) => (network.network(), network.broadcast()),
        Err(_) => {
            let (first, last) = value.split_once('-').unwrap_or((value, value));
            (first.parse().ok()?, last.parse().ok()?)
        }
    };
    match host {
        Host::At(address) => Some((first..=last).contains(&address)),
        Host::Except(others) => (first == last && others.contains(&first)).then_some(false),
        Host::Unknown => None,
    }
}

fn is_in_range(number: u16, value: &str) -> Option<bool> {
    let (first, last) = value.split_once(['-', ':']).unwrap_or((value, value));
    Some((first.parse().ok()?..=last.parse().ok()?).contains(&number))
}

fn has_name(interface: &str, pattern: &str) -> bool {
    let prefix = pattern.strip_suffix(['*', '+']);
    prefix.map_or(interface == pattern, |prefix| interface.starts_with(prefix))
}

fn has_state(state: &str, value: &str) -> Option<bool> {
    if STATES.contains(&value) {
        return Some(state == value);
    }
    // IPVS translates destinations without setting this status.
    (value == "dnat").then_some(false)
}
