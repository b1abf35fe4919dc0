//! Tells operators when NAT makes the directors routers although the document does not ask for that.

use super::finding::{Check, Finding};
use crate::model::{Document, IpForward, VipIndex};
use crate::state::State;

const REMEDY: &str = "set `fleet.ipvs.ip_forward: replies`, or `all` if real \
                      servers reach other networks through the directors";

/// Returns a warning if the fleet has NAT, and forwards on all interfaces only because it omits the key.
#[must_use]
pub fn check_full_forwarding(state: &State) -> Option<Finding> {
    let problem = "NAT has turned on IP forwarding for all interfaces, so this director routes between its networks";
    routes_unasked(state, state.document())
        .then(|| Finding::warning(Check::Forwarding, problem, REMEDY))
}

/// Returns a warning if the directors, or those with an older kernel, would begin to route with `document`.
#[must_use]
pub fn full_forwarding_warning(state: &State, document: &Document) -> Option<String> {
    let is_new = |applies: fn(&State, &Document) -> bool| {
        applies(state, document) && !applies(state, state.document())
    };
    if is_new(routes_unasked) {
        return Some(format!(
            "with NAT, the directors will route between their networks; {REMEDY}"
        ));
    }
    is_new(needs_force_forwarding).then(|| {
        "with IPv6 NAT, a director with a kernel before Linux 6.17 will route IPv6 between its networks; \
         restrict that with its firewall"
            .to_owned()
    })
}

fn routes_unasked(state: &State, document: &Document) -> bool {
    document.fleet.ipvs.ip_forward.is_none()
        && state.ip_forward_with(document) == IpForward::All
        && document.nat_services().next().is_some()
}

fn needs_force_forwarding(state: &State, document: &Document) -> bool {
    let groups = VipIndex::new(document);
    state.ip_forward_with(document) == IpForward::Replies
        && document.nat_services().any(|service| {
            groups.get(&service.vip).is_some_and(|vip| service.served(vip).any(|it| it.is_ipv6()))
        })
}
