//! Describes the fences that silence a former holder, and how long two machines may answer for a VIP. See
//! `docs/adr/0006-fences.md` for the reasons.

use lvsmesh_core::model::{Attach, Failback, NoQuorum, text};
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;
use lvsmesh_proto::internal::status::RaftRole;
use lvsmesh_proto::v1::{NodeStatus, StatusResponse, VipStatus};

use crate::render::vip_holder::{format_pending_failback, is_leased};

/// Describes each mechanism that stops a holder from answering for the VIP after its lease expires.
pub(super) fn describe_fences(attach: Attach, observed: &VipStatus) -> Vec<String> {
    let leased = is_leased(observed);
    let egress_filter = if observed.gated && !leased {
        Some("the holder's kernel drops ARP and NDP replies, announcements and adverts on the VIP's interface soon after the agent stops running".to_owned())
    } else if observed.gated {
        Some("the holder's kernel drops ARP and NDP replies, announcements and adverts on the VIP's interface once the lease expires, even without the agent".to_owned())
    } else {
        (!observed.ungated_reason.is_empty())
            .then(|| format!("the eBPF egress filter is not active: {}", observed.ungated_reason))
    };
    let first = match (attach, leased) {
        (Attach::Routed, _) => return Vec::new(),
        (Attach::Responder, true) => {
            "the holder's agent checks its lease before each reply, announcement and advert"
        }
        (Attach::Address, true) => {
            "the holder's agent checks its lease before each announcement and advert, and removes the address before the lease expires"
        }
        (Attach::Responder, false) => {
            "the holder's agent sends no reply, announcement or advert unless it has just checked for other holders"
        }
        (Attach::Address, false) => {
            "the holder's agent sends no announcement or advert unless it has just checked for other holders"
        }
    };
    let others: &[&str] = match (attach, observed.gated) {
        (Attach::Routed, _) => &[],
        (Attach::Responder, _) => &[
            "only the agent answers ARP and NDP for the VIP, so a dead, stopped or isolated agent stays silent",
            "the guard process sends a priority-0 advert if the agent dies, and kills an agent that hangs for one second or one lease duration, whichever is longer",
        ],
        (Attach::Address, true) => &[
            "the guard process removes the address if the agent dies, and kills an agent that hangs for one second or one lease duration, whichever is longer",
            "the kernel removes the address when its lifetime expires, unless the agent renews it",
        ],
        (Attach::Address, false) => &[
            "the guard process removes the address if the agent dies, and kills an agent that hangs for one lease duration",
            "the kernel removes the address when its lifetime expires, unless the agent renews it",
        ],
    };
    egress_filter.into_iter().chain([first].iter().chain(others).map(ToString::to_string)).collect()
}

/// Describes, for each kind of holder failure, how long two machines may both answer for the VIP. `policy` decides the
/// case of a lost quorum.
pub(super) fn describe_split_brain(
    attach: Attach,
    has_egress_filter: bool,
    policy: Policy,
) -> Vec<&'static str> {
    let partition = match policy {
        Policy::Strict => "partition, power loss, clock drift up to 2 %: not possible",
        Policy::Sticky | Policy::Vrrp => {
            "partition that leaves a majority, power loss, clock drift up to 2 %: not possible"
        }
    };
    let paused = "paused virtual machine: possible for the rest of its lease, or until it detects the new holder";
    let agent_failures: &[&str] = match (attach, has_egress_filter) {
        (Attach::Routed, _) => return Vec::new(),
        (Attach::Responder | Attach::Address, true) => &[
            "agent crash, even if the guard process also crashes: not possible; agent hang: not possible on the VIP's interface",
        ],
        (Attach::Responder, false) => {
            &["agent crash: not possible; agent hang: at most one reply that was in flight"]
        }
        (Attach::Address, false) => &[
            "agent crash: not possible while the guard process runs; agent hang: possible until the guard kills the agent after one lease duration",
            "crash of both the agent and the guard process: possible until the address expires, at most 3 s",
        ],
    };
    [&[partition], agent_failures, &[paused]].concat()
}

/// Like [`describe_split_brain`], for a group in a named failover set, which has no lease.
pub(super) fn describe_named_set_split_brain(
    attach: Attach,
    has_egress_filter: bool,
) -> Vec<&'static str> {
    let agent_failures = match (attach, has_egress_filter) {
        (Attach::Responder, _) => {
            "agent crash: not possible; agent hang: at most one reply that was in flight"
        }
        (Attach::Address | Attach::Routed, true) => {
            "agent crash or hang: possible until the guard process removes the address, at most 2 s"
        }
        (Attach::Address | Attach::Routed, false) => {
            "agent crash or hang: possible until the guard process removes the address or it expires, at most 3 s"
        }
    };
    vec![
        "partition of the segment: possible until it heals, because the set has no lease",
        agent_failures,
        "paused virtual machine: possible until it detects the new holder",
    ]
}

/// Returns the effective no-quorum policy, and the number of voting directors that determined it.
pub(super) fn resolve_no_quorum_policy(
    policy: NoQuorum,
    status: &StatusResponse,
) -> (Policy, usize) {
    let is_voting_director = |node: &&NodeStatus| {
        node.declared_down || (node.raft_role() == Some(RaftRole::Voter) && node.is_director())
    };
    let directors = status.nodes.iter().filter(is_voting_director).count();
    let is_strict = policy == NoQuorum::Adaptive && status.adaptive_policy == Policy::Strict.name();
    (if is_strict { Policy::Strict } else { Policy::resolve(policy, directors) }, directors)
}

/// Describes how soon an unresponsive holder is replaced. Returns `None` if the holder has no lease, or its agent does
/// not report how long voters wait before an election.
pub(super) fn describe_failover_time(
    observed: &VipStatus,
    status: &StatusResponse,
) -> Option<String> {
    let holder = status.nodes.iter().find(|node| node.name == observed.holder);
    let voters = status
        .nodes
        .iter()
        .filter(|it| matches!(it.raft_role(), Some(RaftRole::Voter | RaftRole::Witness)));
    // The survivor of a pair cannot be elected.
    let probes = if voters.count() == 2 { " and the standby's unanswered ARP probes" } else { "" };
    (observed.promise_ms > 0).then(|| match holder.map_or("", |node| &node.failure_outage) {
        "" => {
            format!("an unresponsive holder is replaced after {} ms{probes}", observed.promise_ms)
        }
        outage => format!("a failure of the holder would cause an outage: {outage}"),
    })
}

/// Describes the guarantees of the fleet's `no_quorum` policy.
pub(super) fn describe_no_quorum(policy: NoQuorum, status: &StatusResponse) -> Vec<String> {
    let (resolved, directors) = resolve_no_quorum_policy(policy, status);
    let first = match (policy, resolved) {
        (NoQuorum::Auto, resolved) => {
            format!("auto: `{}`, because {directors} directors are Raft voters", resolved.name())
        }
        (NoQuorum::Adaptive, resolved) => format!("adaptive: `{}`", resolved.name()),
        (NoQuorum::Strict | NoQuorum::Sticky | NoQuorum::VrrpFallback, resolved) => {
            format!("{}:", resolved.name())
        }
    };
    let guarantees: &[&str] = match resolved {
        Policy::Strict => &["the VIPs go down"],
        Policy::Sticky => &[
            "the holder keeps the VIP while a listed arbiter, if any, is reachable and it detects no holder with a \
             lease, no higher-priority advert and no other host answering for the VIP",
            "no other director takes the VIP",
            "if the client network is also partitioned, a director on each side may answer for the VIP until the partition heals",
        ],
        Policy::Vrrp => &[
            "the holder keeps the VIP while a listed arbiter, if any, is reachable and it detects no holder with a \
             lease, no higher-priority advert and no other host answering for the VIP",
            "another director takes the VIP if it is connected and no host answers for it, or preempts an unfit holder",
            "if the client network is also partitioned, a director on each side may answer for the VIP until the partition heals",
        ],
    };
    std::iter::once(first).chain(guarantees.iter().map(ToString::to_string)).collect()
}

/// Describes the failback policy, and any pending failback.
pub(super) fn describe_failback(policy: Failback, vip: &VipStatus) -> String {
    let description = match policy {
        Failback::Never => "never: the VIPs stay where they are".to_owned(),
        Failback::Delayed(delay) => format!(
            "delayed: the VIPs move back to a preferred director that has been eligible for {}",
            text::duration(delay)
        ),
        Failback::Immediate => {
            "immediate: the VIPs move back to a preferred director as soon as it is eligible"
                .to_owned()
        }
    };
    match &vip.failback {
        Some(pending_failback) => {
            format!("{description}; {}", format_pending_failback(pending_failback, vip))
        }
        None => description,
    }
}
