//! Doctor check for paths between members that lose full-size packets.

use super::finding::{Check, Finding};

/// `voters` have responded to small requests, but not to large ones. They share one finding, because a long report may
/// not pass that path either.
#[must_use]
pub fn check_large_packets(voters: &[String]) -> Option<Finding> {
    let problem = format!(
        "the path to {} loses large packets, so large requests and responses can stall",
        voters.join(", ")
    );
    let remedy = "lower the nodes' MTU to what the network carries, or raise the network's; `ping -M do -s SIZE` finds the limit";
    (!voters.is_empty()).then(|| Finding::fault(Check::Mtu, problem, remedy))
}
