//! `[routing]`: the control socket of the daemon that announces routed VIP groups.

use std::path::PathBuf;

use super::toml_reader::Section;
use super::value_parsers::absolute;

/// A routing daemon, by its socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoutingDaemon {
    /// BIRD's control socket.
    Bird(PathBuf),
    /// The vty socket of FRR's bgpd.
    Frr(PathBuf),
}

/// `director`: whether this node may be one.
pub(super) fn read(mut section: Section<'_>, director: bool) -> Option<RoutingDaemon> {
    let (bird, frr) = (section.optional("bird", absolute), section.optional("frr", absolute));
    if bird.is_some() && frr.is_some() {
        section.fault("frr", "cannot be set together with routing.bird".to_owned());
    } else if !director && (bird.is_some() || frr.is_some()) {
        section.fault(
            if bird.is_some() { "bird" } else { "frr" },
            "only directors announce VIPs".to_owned(),
        );
    }
    section.finish();
    bird.map(RoutingDaemon::Bird).or(frr.map(RoutingDaemon::Frr))
}
