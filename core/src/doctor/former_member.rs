//! Recognizes a removed director among the VRRP masters outside the fleet.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::state::State;

/// Returns which removed director sends adverts from `source`, and the remedy. `is_agent` is whether the adverts have
/// the agents' mark, which is the only evidence if the director had joined with an address on another network.
#[must_use]
pub fn former_member_hint(state: &State, source: IpAddr, is_agent: bool) -> Option<String> {
    if state.members().any(|member| member.addresses.contains(&source)) {
        return None;
    }
    let directors = || state.former_members().filter(|member| member.is_director());
    if let Some(member) = directors().filter(|it| it.addresses.contains(&source)).last() {
        return Some(format!(
            "that is the address of former member {}: if its agent still runs, stop it and run `lvs-agent leave` there",
            member.name
        ));
    }
    // A director that has rejoined from its address is the same machine.
    let gone = directors().filter(|old| state.members().all(|member| member.grpc != old.grpc));
    let names: BTreeSet<&str> = gone.map(|member| member.name.as_str()).collect();
    (is_agent && !names.is_empty()).then(|| {
        format!(
            "that is an lvs-agent: if it is former member {}, stop it and run `lvs-agent leave` there",
            Vec::from_iter(names).join(" or ")
        )
    })
}
