use lvsmesh_core::document::decode;
use lvsmesh_core::model::{Failback, NoQuorum};
use lvsmesh_core::vrrp::fallback::Policy;
use lvsmesh_proto::v1::{FailbackStatus, NodeStatus};

use super::*;
use crate::render::holder::pending;

fn document(attach: &str) -> Document {
    let yaml = format!(
        "fleet: {{name: blue}}\nvips: [{{name: web, addresses: [192.0.2.100], interface: eth0, attach: {attach}, vrrp: {{vrid: 51}}}}]"
    );
    decode(
        &lvsmesh_common::text::yaml(&lvsmesh_common::text::Text::decode(yaml.into()).unwrap())
            .unwrap(),
    )
    .unwrap()
}

fn status(holder: &str) -> StatusResponse {
    let vip = VipStatus {
        name: "web".into(),
        addresses: vec!["192.0.2.100".into()],
        holder: holder.into(),
        epoch: 7,
        lease_remaining_ms: if holder.is_empty() { 0 } else { 143 },
        promise_ms: if holder.is_empty() { 0 } else { 200 },
        also_on: vec![],
        silent: false,
        authority: if holder.is_empty() { String::new() } else { "lease".into() },
        failback: None,
        gated: false,
        ungated_reason: String::new(),
    };
    StatusResponse { vips: vec![vip], ..StatusResponse::default() }
}

#[test]
fn a_group_is_shown_with_its_fences() {
    let (document, status) = (document("responder"), status("lvs-1"));
    insta::assert_snapshot!(table(&document, &status, &groups(&document, &status, None)), @r"
    VIP  HOLDER  EPOCH   LEASE  ANSWERS  ALSO ON
    web  lvs-1       7  143 ms  agent    -

    web (attach: responder)
      failover        a silent holder is replaced after promises of 200 ms
      fences          the holder's agent reads its lease before each answer, announcement and advert
                      no kernel answers for the VIP: an agent that is dead, stopped or cut off is silent by itself
                      the guard says goodbye for a dead agent, and kills one that stands still for a second, or for a lease if that is longer
      two may answer  partition, power loss, clocks up to 2 % apart: none
                      crash: none; hang: none, but for one answer that was under way when it stopped
                      a virtual machine paused from outside: what was left of its lease, or until it hears the new holder
      no quorum       strict:
                      nobody answers
      failback        never: the VIPs stay where they are
    ");
}

#[test]
fn what_is_promised_without_a_quorum_follows_the_policy_and_the_directors() {
    let mut status = status("lvs-1");
    status.vips[0].authority = "sticky".into();
    assert_eq!(lease(&status.vips[0]), "sticky");
    let director = NodeStatus {
        raft: "voter".into(),
        roles: vec!["director".into()],
        ..NodeStatus::default()
    };
    let learner = NodeStatus { raft: "learner".into(), ..director.clone() };
    status.nodes = vec![director.clone(), director.clone(), learner];
    let auto = without_quorum(NoQuorum::Auto, &status);
    assert_eq!(auto[0], "auto: `vrrp-fallback`, as 2 directors vote");
    assert_eq!(auto[1..], without_quorum(NoQuorum::VrrpFallback, &status)[1..]);
    status.nodes.push(director);
    let auto = without_quorum(NoQuorum::Auto, &status);
    assert_eq!(auto, ["auto: `strict`, as 3 directors vote", "nobody answers"]);
    assert!(without_quorum(NoQuorum::Sticky, &status)[2].contains("no other director takes"));
    let partition = |policy| overlap(Attach::Responder, false, policy)[0];
    assert!(partition(Policy::Strict).starts_with("partition, "));
    assert!(partition(Policy::Vrrp).starts_with("partition that leaves a majority, "));
}

#[test]
fn a_move_back_says_what_it_waits_for() {
    let waiting = |waits_for: &str, remaining_ms, reason: &str| FailbackStatus {
        to: "lvs-1".into(),
        waits_for: waits_for.into(),
        remaining_ms,
        reason: reason.into(),
    };
    let lines: Vec<String> = [
        waiting("time", 41_001, ""),
        waiting("fit", 0, "it does not answer: connection refused"),
        waiting("connections", 0, "it knows 3 of 9 established connections, and needs 19 of 20"),
        waiting("operator", 0, ""),
        waiting("pause", 20_000, ""),
        waiting("move", 0, ""),
    ]
    .iter()
    .map(pending)
    .collect();
    insta::assert_snapshot!(lines.join("\n"), @r"
    failback to lvs-1 in 42 s
    failback to lvs-1 when it can hold: it does not answer: connection refused
    failback to lvs-1 when it has caught up: it knows 3 of 9 established connections, and needs 19 of 20
    no failback to lvs-1 until the VIPs move or it has been down: an operator moved them here (`lvsctl failover --to lvs-1` moves them back)
    failback to lvs-1 in 20 s at the earliest: the last move to it failed
    failback to lvs-1 now
    ");
    let policy = Failback::Delayed(std::time::Duration::from_secs(60));
    assert_eq!(
        failback(policy, Some(&waiting("time", 41_001, ""))),
        "delayed: to a preferred director that has been fit for 1m; failback to lvs-1 in 42 s"
    );
}

#[test]
fn a_gate_promises_the_same_for_both_ways_to_attach() {
    let mut status = status("lvs-1");
    status.vips[0].gated = true;
    for attach in ["responder", "address"] {
        let document = document(attach);
        let text = table(&document, &status, &groups(&document, &status, None));
        for line in [
            "fences          the holder's kernel lets no answer, announcement or advert leave the VIP's interface from the lease's end on",
            "crash, with the guard or alone: none; hang: none (on the VIP's interface)\n",
            "kills one that stands still for a second, or for a lease",
        ] {
            assert!(text.contains(line), "{attach}: {text}");
        }
    }
    status.vips[0].gated = false;
    status.vips[0].ungated_reason = "`beat.gate` is false".into();
    let document = document("address");
    let text = table(&document, &status, &groups(&document, &status, None));
    let line = "fences          no deadline in the packet path: `beat.gate` is false";
    assert!(text.contains(line), "{text}");
    assert!(text.contains("kills one that stands still for a lease\n"), "{text}");
}

#[test]
fn an_address_that_its_kernel_answers_for_promises_less() {
    let (document, status) = (document("address"), status(""));
    let text = table(&document, &status, &groups(&document, &status, Some("web")));
    assert!(text.contains("web  nobody      7      -  kernel"), "{text}");
    assert!(text.contains("crash together with the guard: until the address's lifetime"), "{text}");
    assert!(groups(&document, &status, Some("wbe")).is_empty());
}
