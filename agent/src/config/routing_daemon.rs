//! `[routing]`: the control socket of the daemon that announces routed VIP groups.

use std::path::PathBuf;

use super::errors::KeyError;
use super::toml_reader::Section;
use super::value_parsers::parse_absolute_path;

/// A routing daemon and the path of its control socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoutingDaemon {
    /// BIRD's control socket.
    Bird(PathBuf),
    /// The vty socket of FRR's bgpd.
    Frr(PathBuf),
}

pub(super) fn read_section(
    mut section: Section<'_>,
    may_be_director: bool,
) -> Option<RoutingDaemon> {
    let bird = section.read_optional("bird", parse_absolute_path);
    let frr = section.read_optional("frr", parse_absolute_path);
    if bird.is_some() && frr.is_some() {
        section.add_fault("frr", KeyError::FrrWithBird);
    } else if !may_be_director && (bird.is_some() || frr.is_some()) {
        section
            .add_fault(if bird.is_some() { "bird" } else { "frr" }, KeyError::RoutingOnRealServer);
    }
    section.reject_unknown_keys();
    bird.map(RoutingDaemon::Bird).or(frr.map(RoutingDaemon::Frr))
}
