//! What keeps everybody but the holder silent, and for how long two machines may answer. See `docs/adr/0006-fences.md` for the reasons.

use lvsmesh_core::model::{Attach, Failback, NoQuorum, text};
use lvsmesh_core::vrrp::fallback::Policy;
use lvsmesh_proto::v1::{FailbackStatus, NodeStatus, StatusResponse, VipStatus};

use crate::render::holder::{is_leased, pending};

/// What keeps a holder silent whose lease is over, the innermost first.
pub(super) fn fences(attach: Attach, seen: &VipStatus) -> Vec<String> {
    let leased = is_leased(seen);
    let gate = if seen.gated && !leased {
        Some("the holder's kernel lets no answer, announcement or advert leave the VIP's interface from two seconds after its agent's last turn on, with the agent or without it".to_owned())
    } else if seen.gated {
        Some("the holder's kernel lets no answer, announcement or advert leave the VIP's interface from the lease's end on, with the agent or without it".to_owned())
    } else {
        (!seen.ungated_reason.is_empty())
            .then(|| format!("no deadline in the packet path: {}", seen.ungated_reason))
    };
    let first = match (attach, leased) {
        (Attach::Responder, true) => {
            "the holder's agent reads its lease before each answer, announcement and advert"
        }
        (Attach::Address, true) => {
            "the holder's agent reads its lease before each announcement and advert, and takes the address away before the lease ends"
        }
        (Attach::Responder, false) => {
            "the holder's agent sends no answer, announcement or advert unless it has listened to others in the last 50 ms"
        }
        (Attach::Address, false) => {
            "the holder's agent sends no announcement or advert unless it has listened to others in the last 50 ms"
        }
    };
    let others: &[&str] = match (attach, seen.gated) {
        (Attach::Responder, _) => &[
            "no kernel answers for the VIP: an agent that is dead, stopped or cut off is silent by itself",
            "the guard says goodbye for a dead agent, and kills one that stands still for a second, or for a lease if that is longer",
        ],
        (Attach::Address, true) => &[
            "the guard takes the address away for a dead agent, and kills one that stands still for a second, or for a lease if that is longer",
            "the address's lifetime: 2 s, renewed twice a second",
        ],
        (Attach::Address, false) => &[
            "the guard takes the address away for a dead agent, and kills one that stands still for a lease",
            "the address's lifetime: 2 s, renewed twice a second",
        ],
    };
    gate.into_iter().chain([first].iter().chain(others).map(ToString::to_string)).collect()
}

/// For how long two machines may answer, by what happens to the holder. Without a majority that is for the policy to say.
pub(super) fn overlap(attach: Attach, gated: bool, policy: Policy) -> Vec<&'static str> {
    let partition = match policy {
        Policy::Strict => "partition, power loss, clocks up to 2 % apart: none",
        Policy::Sticky | Policy::Vrrp => {
            "partition that leaves a majority, power loss, clocks up to 2 % apart: none"
        }
    };
    let paused = "a virtual machine paused from outside: what was left of its lease, or until it hears the new holder";
    let own: &[&str] = match (attach, gated) {
        (Attach::Responder | Attach::Address, true) => {
            &["crash, with the guard or alone: none; hang: none (on the VIP's interface)"]
        }
        (Attach::Responder, false) => {
            &["crash: none; hang: none, but for one answer that was under way when it stopped"]
        }
        (Attach::Address, false) => &[
            "crash: none while the guard lives; hang: none promised, it is killed after a lease",
            "crash together with the guard: until the address's lifetime ends, at most 3 s",
        ],
    };
    [&[partition], own, &[paused]].concat()
}

/// What the policy comes to in this fleet.
pub(super) fn resolved(policy: NoQuorum, status: &StatusResponse) -> (Policy, usize) {
    let votes = |node: &&NodeStatus| {
        node.raft == "voter" && node.roles.iter().any(|role| role == "director")
    };
    let directors = status.nodes.iter().filter(votes).count();
    (Policy::of(policy, directors), directors)
}

/// How soon a silent holder is replaced. `None`: it holds without a lease, or its agent does not say.
pub(super) fn replaced(seen: &VipStatus) -> Option<String> {
    (seen.promise_ms > 0)
        .then(|| format!("a silent holder is replaced after promises of {} ms", seen.promise_ms))
}

/// What the fleet's policy promises without a quorum.
pub(super) fn without_quorum(policy: NoQuorum, status: &StatusResponse) -> Vec<String> {
    let (resolved, directors) = resolved(policy, status);
    let first = match (policy, resolved) {
        (NoQuorum::Auto, resolved) => {
            format!("auto: `{}`, as {directors} directors vote", resolved.name())
        }
        (NoQuorum::Strict | NoQuorum::Sticky | NoQuorum::VrrpFallback, resolved) => {
            format!("{}:", resolved.name())
        }
    };
    let promises: &[&str] = match resolved {
        Policy::Strict => &["nobody answers"],
        Policy::Sticky => &[
            "the holder keeps the VIP while an arbiter answers, and while it hears no holder with a lease, no advert of a higher priority and nobody else who answers for the VIP",
            "no other director takes the VIP",
            "if the network segment itself is split, a director on each side may answer until they hear each other",
        ],
        Policy::Vrrp => &[
            "the holder keeps the VIP while an arbiter answers, and while it hears no holder with a lease, no advert of a higher priority and nobody else who answers for the VIP",
            "another director takes the VIP when an arbiter answers, and when it hears of no majority and no holder and nobody answers for the VIP",
            "if the network segment itself is split, a director on each side may answer until they hear each other",
        ],
    };
    std::iter::once(first).chain(promises.iter().map(ToString::to_string)).collect()
}

/// The policy, and what it waits for.
pub(super) fn failback(policy: Failback, waiting: Option<&FailbackStatus>) -> String {
    let promised = match policy {
        Failback::Never => "never: the VIPs stay where they are".to_owned(),
        Failback::Delayed(delay) => format!(
            "delayed: to a preferred director that has been fit for {}",
            text::duration(delay)
        ),
        Failback::Immediate => "immediate: to a preferred director as soon as it is fit".to_owned(),
    };
    match waiting {
        Some(waiting) => format!("{promised}; {}", pending(waiting)),
        None => promised,
    }
}
