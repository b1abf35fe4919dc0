//! Output of `lvsctl explain` for a VIP group: each director's standing, and the effect of the holder's failure.

use std::collections::BTreeSet;

use lvsmesh_core::model::{Document, Failback, SetName};
use lvsmesh_proto::internal::status::{DirectorState, RaftRole};
use lvsmesh_proto::v1::{
    DirectorRoute, NodeStatus, Reason, SimulatedSet, StatusResponse, TrackedItem, VipStatus,
};
use serde::Serialize;

use super::routed_vips::route_state;
use super::service_health::ServiceHealth;
use super::vip_holder::{format_pending_failback, is_leased, vip_option};
use super::{escape_to_one_line, time};

const HOLDER: &str = DirectorState::Holder.name();
const STANDBY: &str = DirectorState::Standby.name();
const UNREACHABLE: &str = DirectorState::Unreachable.name();
const EXCLUDED: &str = "excluded";

#[derive(Debug, Serialize)]
pub(crate) struct VipExplanation<'a> {
    vip: &'a str,
    addresses: &'a [String],
    /// Empty for the default set.
    failover_set: &'a str,
    verdict: &'a str,
    reasons: &'a [Reason],
    holder: &'a str,
    /// The holder comes first.
    directors: Vec<Standing<'a>>,
    /// One line on what a crash of the holder would do or, without a holder, on what is missing. Empty for a routed
    /// group.
    outlook: String,
    services: Vec<ServiceVerdict<'a>>,
}

/// One director's part in the group.
#[derive(Debug, Serialize)]
struct Standing<'a> {
    name: &'a str,
    /// As in `NodeStatus.state`, or `excluded` by `directors`. For a routed group, the state of the director's route.
    state: &'a str,
    state_since_unix_ms: u64,
    reasons: Vec<String>,
    tracked: &'a [TrackedItem],
    failure_outage: &'a str,
}

#[derive(Debug, Serialize)]
struct ServiceVerdict<'a> {
    name: &'a str,
    verdict: &'static str,
}

impl<'a> VipExplanation<'a> {
    /// In a fleet with named sets, `set` is the effect of the holder's failure on the group's set.
    pub(crate) fn new(
        document: &Document,
        status: &'a StatusResponse,
        vip: &'a VipStatus,
        set: Option<&'a SimulatedSet>,
    ) -> Self {
        let (directors, outlook) = match &vip.routed {
            None if vip.trial.is_some() => {
                (Vec::new(), super::vip_holder::describe_trial(&vip.name))
            }
            Some(routed) => {
                let standing = |route: &DirectorRoute| {
                    let node = status.nodes.iter().find(|node| node.name == route.director)?;
                    Some(Standing::of_route(node, route))
                };
                (routed.directors.iter().filter_map(standing).collect(), String::new())
            }
            None => {
                let directors = held_group_standings(document, status, vip, set);
                let outlook = describe_outlook(document, status, vip, set, &directors);
                (directors, outlook)
            }
        };
        let on_group = document.services.iter().filter(|it| it.vip == vip.name);
        let on_group: BTreeSet<&String> = on_group.map(|it| &it.name).collect();
        let services = status.services.iter().filter(|it| on_group.contains(&it.name)).map(|it| {
            let verdict = ServiceHealth::for_service(it).severity.name();
            ServiceVerdict { name: &it.name, verdict }
        });
        Self {
            vip: &vip.name,
            addresses: &vip.addresses,
            failover_set: &vip.failover_set,
            verdict: &vip.verdict,
            reasons: &vip.reasons,
            holder: &vip.holder,
            directors,
            outlook,
            services: services.collect(),
        }
    }

    pub(crate) fn render(&self) -> String {
        let addresses = self.addresses.join(", ");
        let mut lines = vec![format!("VIP group {}  {addresses}  {}", self.vip, self.verdict)];
        if !self.failover_set.is_empty() {
            lines.push(format!("  in failover set {}", self.failover_set));
        }
        lines.extend(self.reasons.iter().map(|reason| format!("  {}", reason.message)));
        lines.extend(self.services.iter().map(|ServiceVerdict { name, verdict }| {
            format!("  service {name}: {verdict}; see `lvsctl explain {name}`")
        }));
        lines.extend((!self.directors.is_empty()).then(String::new));
        lines.extend(self.directors.iter().flat_map(Standing::lines));
        if !self.outlook.is_empty() {
            lines.extend([String::new(), self.outlook.clone()]);
        }
        lines.iter().map(|line| escape_to_one_line(line.trim_end()) + "\n").collect()
    }
}

impl<'a> Standing<'a> {
    fn new(node: &'a NodeStatus, state: &'a str, mut reasons: Vec<String>) -> Self {
        reasons.retain(|reason| !reason.is_empty());
        Self {
            name: &node.name,
            state,
            state_since_unix_ms: if node.state == state { node.state_since_unix_ms } else { 0 },
            reasons,
            tracked: &node.tracked,
            failure_outage: &node.failure_outage,
        }
    }

    fn of_route(node: &'a NodeStatus, route: &DirectorRoute) -> Self {
        let mut reasons = vec![route.reason.clone()];
        if !node.failure_outage.is_empty() {
            reasons.push(format!("its failure would cause an outage: {}", node.failure_outage));
        }
        Self::new(node, route_state(route), reasons)
    }

    fn of_non_holder(
        document: &Document,
        node: &'a NodeStatus,
        vip: &VipStatus,
        set: Option<&SimulatedSet>,
    ) -> Self {
        let set_name = SetName::new(&vip.failover_set);
        let excluding_group = document
            .groups_in(&set_name)
            .find(|group| !group.directors.is_empty() && !group.directors.contains(&node.name));
        if let Some(group) = excluding_group {
            let reason = format!("it is not in the `directors` of VIP group {}", group.name);
            return Self { tracked: &[], ..Self::new(node, EXCLUDED, vec![reason]) };
        }
        let unready = unready_reason(node, set).to_owned();
        // With several sets, the node's own state may be that of another set.
        let is_ready = match node.director_state().filter(|_| set.is_none()) {
            None | Some(DirectorState::Holder) => unready.is_empty(),
            Some(reported) => reported == DirectorState::Standby,
        };
        let is_drained = node.director_state() == Some(DirectorState::Drained);
        let state = match node.state == HOLDER && set.is_none() && vip.also_on.contains(&node.name)
        {
            true => HOLDER,
            false => DirectorState::of_non_holder(node, is_drained, is_ready).name(),
        };
        let reason = match (node.reachable, node.sign_of_life.as_str()) {
            (false, "") => "its agent does not answer".to_owned(),
            (false, sign) => format!("its agent does not answer, but it {sign}"),
            _ if node.raft_role() == Some(RaftRole::Learner) => "only a voter can hold VIPs".into(),
            _ => unready,
        };
        let mut reasons = vec![reason];
        if vip.also_on.contains(&node.name) {
            reasons.push("it also has an address of the group".to_owned());
        }
        Self::new(node, state, reasons)
    }

    fn lines(&self) -> Vec<String> {
        let since = match (self.state, self.state_since_unix_ms) {
            (HOLDER, since @ 1..) => format!(" since {}", time(since)),
            (UNREACHABLE, since @ 1..) => format!(", last seen {}", time(since)),
            _ => String::new(),
        };
        let mut lines = vec![format!("{}  {}{since}", self.name, self.state)];
        lines.extend(self.reasons.iter().map(|reason| format!("  {reason}")));
        for TrackedItem { kind, name, result, reason, .. } in self.tracked {
            let is_known =
                reason.is_empty() || self.reasons.iter().any(|it| it.contains(reason.as_str()));
            let detail = if is_known { String::new() } else { format!(": {reason}") };
            lines.push(format!("  tracked {kind} {name} is {result}{detail}"));
        }
        lines
    }
}

/// Returns why `node` is not ready for the group's set, or an empty string.
fn unready_reason<'a>(node: &'a NodeStatus, set: Option<&'a SimulatedSet>) -> &'a str {
    set.map_or(node.unready.as_str(), |set| set.unready.get(&node.name).map_or("", String::as_str))
}

fn held_group_standings<'a>(
    document: &Document,
    status: &'a StatusResponse,
    vip: &VipStatus,
    set: Option<&'a SimulatedSet>,
) -> Vec<Standing<'a>> {
    let others = status.nodes.iter().filter(|node| node.is_director() && node.name != vip.holder);
    let (excluded, mut standings): (Vec<_>, Vec<_>) = others
        .map(|node| Standing::of_non_holder(document, node, vip, set))
        .partition(|it| it.state == EXCLUDED);
    if let Some(holder) = status.nodes.iter().find(|node| node.name == vip.holder) {
        let mut reasons = holder_reasons(document, vip, holder, &standings);
        let unready = unready_reason(holder, set);
        if !unready.is_empty() {
            reasons.push(format!("it is not ready itself: {unready}"));
        }
        let mut standing = Standing::new(holder, HOLDER, reasons);
        if let Some(set) = set {
            // The node's own time and outage may be those of another set.
            (standing.state_since_unix_ms, standing.failure_outage) = (0, set.outage.as_str());
        }
        standings.insert(0, standing);
    }
    standings.extend(excluded);
    standings
}

/// Returns by what right `holder` has the group, and why none of the `others` has it instead.
fn holder_reasons(
    document: &Document,
    vip: &VipStatus,
    holder: &NodeStatus,
    others: &[Standing<'_>],
) -> Vec<String> {
    let is_named = !vip.failover_set.is_empty();
    let authority = match is_leased(vip) {
        _ if is_named => "it was elected on the segment; a named set needs no lease".to_owned(),
        true => "a majority of the voters has elected it, and renews its lease".to_owned(),
        false => format!(
            "it has no lease from a majority of the voters, which `no_quorum: {}` allows",
            document.fleet.no_quorum.name()
        ),
    };
    let vip_option = vip_option(vip);
    let group = document.vips.iter().find(|group| group.name == vip.name);
    let preferred = group.and_then(|group| group.preference.first());
    let is_standby = |name: &str| others.iter().any(|it| it.name == name && it.state == STANDBY);
    let choice = match (&vip.failback, preferred) {
        _ if others.is_empty() => "it is the only director".to_owned(),
        (Some(failback), _) => format_pending_failback(failback, vip),
        _ if others.iter().all(|it| it.state != STANDBY) => "no other director is ready".to_owned(),
        (None, Some(name)) if *name == holder.name => "it is first in `preference`".to_owned(),
        (None, Some(name)) if is_standby(name) && document.fleet.failback == Failback::Never => {
            format!(
                "{name} is first in `preference`, but `failback` is `never`; \
                 `lvsctl failover{vip_option} --to {name}` moves the VIPs"
            )
        }
        (None, _) => "it keeps the VIPs until it fails or another director is better".to_owned(),
    };
    vec![authority, choice]
}

fn describe_outlook(
    document: &Document,
    status: &StatusResponse,
    vip: &VipStatus,
    set: Option<&SimulatedSet>,
    directors: &[Standing<'_>],
) -> String {
    let Some(holder) = status.nodes.iter().find(|node| node.name == vip.holder) else {
        let is_named = !vip.failover_set.is_empty();
        return match status.quorum || is_named {
            _ if is_named && vip.external_priority > 0 => format!(
                "a VRRP master outside the fleet has the group; `lvsctl vip take {}` takes it over",
                vip.name
            ),
            true => "no reachable director holds the group".to_owned(),
            false => format!(
                "no reachable director holds the group: there is no quorum, and `no_quorum` is `{}`",
                document.fleet.no_quorum.name()
            ),
        };
    };
    let name = &holder.name;
    if let Some(SimulatedSet { holder: successor, outage, .. }) = set {
        return match (outage.as_str(), successor.as_str()) {
            ("", "") => format!("if {name} fails: an outage: no other director takes over"),
            ("", _) => format!("if {name} fails: {successor} takes over"),
            _ => format!("if {name} fails: an outage: {outage}"),
        };
    }
    let successors: Vec<&Standing<'_>> = directors
        .iter()
        .filter(|it| ![HOLDER, UNREACHABLE, EXCLUDED].contains(&it.state))
        .collect();
    let effect = match successors.as_slice() {
        _ if !holder.failure_outage.is_empty() => format!("an outage: {}", holder.failure_outage),
        [only] if only.state == STANDBY => format!("{} takes over", only.name),
        [only] => format!("{} takes over, although it is {}", only.name, only.state),
        _ => format!("another director takes over; `lvsctl simulate --kill {name}` shows which"),
    };
    format!("if {name} fails: {effect}")
}
