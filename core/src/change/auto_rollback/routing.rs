//! Handles routes and rules that can cut the holder off from the log, so that a committed rollback would not reach it.

use std::net::IpAddr;

use crate::command::{Apply, Command};
use crate::model::{Document, MAIN_TABLE, Vip, VipIndex, VipRule};
use crate::state::State;

/// Returns a local copy of the state with the VIP groups' routes, rules and prefixes from before the unconfirmed
/// change, or `None` if it did not touch them. The settings that decide VIP ownership stay as committed.
#[must_use]
pub fn with_reverted_routing(state: &State) -> Option<State> {
    let before = VipIndex::new(&state.pending_change()?.before);
    let mut document = Document::clone(state.declared_document());
    for vip in &mut document.vips {
        let old = before.get(&vip.name);
        // A prefix length implies a route to its network.
        (vip.routes, vip.rules, vip.prefixes) =
            old.map_or_default(|old| (old.routes.clone(), old.rules.clone(), old.prefixes.clone()));
    }
    (document != **state.declared_document()).then(|| {
        let (mut view, (author, message)) = (state.clone(), Default::default());
        let apply = Apply { document, expected_revision: None, author, message, unix_ms: 0 };
        view.apply_locally(0, Command::Apply(apply));
        view
    })
}

/// Returns warnings for new routes and rules that apply to traffic between agents.
#[must_use]
pub fn lockout_warnings(state: &State, document: &Document) -> Vec<String> {
    let routing = |vip: &Vip| (vip.routes.clone(), vip.rules.clone());
    let is_changed =
        |vip: &Vip| !state.declared_document().vips.iter().any(|old| routing(old) == routing(vip));
    let warning = |(index, vip): (usize, &Vip)| {
        let directors = state.members().filter(|member| member.is_director());
        let pairs = directors.flat_map(|from| state.members().map(move |to| (from, to)));
        pairs.filter(|(from, to)| from.id != to.id).find_map(|(from, to)| {
            let culprit = find_diverting_route_or_rule(vip, from.grpc.ip(), to.grpc.ip())?;
            Some(format!(
                "vips[{index}]: {culprit} applies to traffic from {} to {}, and can cut the holder off from the fleet; \
                 `--confirm-within` reverts it in that case",
                from.name, to.name
            ))
        })
    };
    let changed = document.vips.iter().enumerate().filter(|(_, vip)| is_changed(vip));
    changed.filter_map(warning).collect()
}

fn find_diverting_route_or_rule(vip: &Vip, from: IpAddr, to: IpAddr) -> Option<String> {
    let matches = |rule: &&VipRule| {
        rule.from.contains(&from)
            && rule.to.is_none_or(|network| network.contains(&to))
            && rule.fwmark.is_none()
            && rule.interface.as_deref().is_none_or(|name| name == "lo")
    };
    // The route to the local network takes precedence over a default route.
    let route = vip
        .routes
        .iter()
        .find(|it| it.table == MAIN_TABLE && it.to.prefix_len() > 0 && it.to.contains(&to));
    let rule = vip.rules.iter().find(matches).map(|rule| format!("the rule `{rule}`"));
    rule.or_else(|| route.map(|route| format!("the route `{route}`")))
}
