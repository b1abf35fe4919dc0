use lvsmesh_core::document::decode;
use lvsmesh_core::model::{Failback, NoQuorum};
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;
use lvsmesh_proto::v1::{FailbackStatus, NodeStatus};

use super::*;
use crate::render::vip_holder::format_pending_failback;

fn document_with_attach(attach: &str) -> Document {
    let yaml = format!(
        "fleet: {{name: blue}}\nvips: [{{name: web, addresses: [192.0.2.100], interface: eth0, attach: {attach}, vrrp: {{vrid: 51}}}}]"
    );
    decode(
        &lvsmesh_common::text::yaml(&lvsmesh_common::text::Text::decode(yaml.into()).unwrap())
            .unwrap(),
    )
    .unwrap()
}

fn status_with_holder(holder: &str) -> StatusResponse {
    let vip = VipStatus {
        trial: None,
        external_priority: 0,
        takeover_obstacle: None,
        takeover_risk: None,
        unserved_addresses: Vec::new(),
        advertised: false,
        failover_set: String::new(),
        unclaimed_reason: String::new(),
        name: "web".into(),
        addresses: vec!["192.0.2.100".into()],
        holder: holder.into(),
        epoch: 7,
        lease_remaining_ms: if holder.is_empty() { 0 } else { 143 },
        promise_ms: if holder.is_empty() { 0 } else { 200 },
        also_on: vec![],
        silent: false,
        disconnected: false,
        verdict: String::new(),
        reasons: Vec::new(),
        authority: if holder.is_empty() { String::new() } else { "lease".into() },
        failback: None,
        gated: false,
        ungated_reason: String::new(),
        routed: None,
    };
    StatusResponse { vips: vec![vip], ..StatusResponse::default() }
}

#[test]
fn vip_status_lists_fences_of_each_group() {
    let (document, status) = (document_with_attach("responder"), status_with_holder("lvs-1"));
    let groups = select_groups(&document, &status, None);
    assert_eq!(
        render_vip_status(&document, &status, &groups, false).lines().count(),
        1 + groups.len()
    );
    insta::assert_snapshot!(render_vip_status(&document, &status, &select_groups(&document, &status, None), true), @r"
    VIP  HOLDER  EPOCH   LEASE  ANSWERS  ALSO ON
    web  lvs-1       7  143 ms  agent    -

    web (attach: responder)
      failover        an unresponsive holder is replaced after 200 ms
      fencing         the holder's agent checks its lease before each reply, announcement and advert
                      only the agent answers ARP and NDP for the VIP, so a dead, stopped or isolated agent stays silent
                      the guard process sends a priority-0 advert if the agent dies, and kills an agent that hangs for one second or one lease duration, whichever is longer
      split brain     partition, power loss, clock drift up to 2 %: not possible
                      agent crash: not possible; agent hang: at most one reply that was in flight
                      paused virtual machine: possible for the rest of its lease, or until it detects the new holder
      no quorum       strict:
                      the VIPs go down
      failback        never: the VIPs stay where they are
    ");
}

#[test]
fn named_set_does_not_promise_the_guarantees_of_a_lease() {
    let (mut document, mut status) =
        (document_with_attach("responder"), status_with_holder("lvs-1"));
    document.vips[0].failover_set = lvsmesh_core::model::SetName::new("db");
    (status.vips[0].failover_set, status.vips[0].promise_ms) = ("db".into(), 0);
    let text =
        render_vip_status(&document, &status, &select_groups(&document, &status, None), true);
    assert!(text.contains("web (attach: responder, failover_set: db)"), "{text}");
    assert!(text.contains("partition of the segment: possible"), "{text}");
    assert!(!text.contains("checks its lease") && !text.contains("the VIPs go down"), "{text}");
}

#[test]
fn no_quorum_guarantees_depend_on_policy_and_director_count() {
    let mut status = status_with_holder("lvs-1");
    status.vips[0].authority = "sticky".into();
    assert_eq!(format_lease(&status.vips[0]), "sticky");
    let director = NodeStatus {
        raft: "voter".into(),
        roles: vec!["director".into()],
        ..NodeStatus::default()
    };
    let learner = NodeStatus { raft: "learner".into(), ..director.clone() };
    status.nodes = vec![director.clone(), director.clone(), learner];
    let auto = describe_no_quorum(NoQuorum::Auto, &status);
    assert_eq!(auto[0], "auto: `vrrp-fallback`, because 2 directors are Raft voters");
    assert_eq!(auto[1..], describe_no_quorum(NoQuorum::VrrpFallback, &status)[1..]);
    status.nodes.push(director);
    let auto = describe_no_quorum(NoQuorum::Auto, &status);
    assert_eq!(auto, ["auto: `strict`, because 3 directors are Raft voters", "the VIPs go down"]);
    assert_eq!(describe_no_quorum(NoQuorum::Adaptive, &status)[0], "adaptive: `vrrp-fallback`");
    status.adaptive_policy = "strict".into();
    assert_eq!(
        describe_no_quorum(NoQuorum::Adaptive, &status),
        ["adaptive: `strict`", "the VIPs go down"]
    );
    assert!(describe_no_quorum(NoQuorum::Sticky, &status)[2].contains("no other director takes"));
    let partition = |policy| describe_split_brain(Attach::Responder, false, policy)[0];
    assert!(partition(Policy::Strict).starts_with("partition, "));
    assert!(partition(Policy::Vrrp).starts_with("partition that leaves a majority, "));
}

#[test]
fn pending_failback_shows_its_condition() {
    let waiting = |waits_for: &str, remaining_ms, reason: &str| FailbackStatus {
        to: "lvs-1".into(),
        waits_for: waits_for.into(),
        remaining_ms,
        reason: reason.into(),
    };
    let lines: Vec<String> = [
        waiting("time", 41_001, ""),
        waiting("fit", 0, "it is unreachable: connection refused"),
        waiting(
            "connections",
            0,
            "it has synchronized 3 of 9 established connections, and needs 95 %",
        ),
        waiting("operator", 0, ""),
        waiting("pause", 20_000, ""),
        waiting("move", 0, ""),
    ]
    .iter()
    .map(|failback| format_pending_failback(failback, &VipStatus::default()))
    .collect();
    insta::assert_snapshot!(lines.join("\n"), @r"
    failback to lvs-1 in 42 s
    failback to lvs-1 when it is eligible: it is unreachable: connection refused
    failback to lvs-1 when it has caught up: it has synchronized 3 of 9 established connections, and needs 95 %
    failback to lvs-1 is suspended after a manual failover, until the VIPs move or lvs-1 restarts (`lvsctl failover --to lvs-1` moves them back)
    failback to lvs-1 in 20 s at the earliest: the last attempt failed
    failback to lvs-1 now
    ");
    let failback = Some(waiting("time", 41_001, ""));
    let vip = VipStatus {
        name: "api".into(),
        failover_set: "db".into(),
        failback,
        ..VipStatus::default()
    };
    let hint = format_pending_failback(&waiting("operator", 0, ""), &vip);
    assert!(hint.contains("`lvsctl failover --vip api --to lvs-1`"), "{hint}");
    let policy = Failback::Delayed(std::time::Duration::from_secs(60));
    assert_eq!(
        describe_failback(policy, &vip),
        "delayed: the VIPs move back to a preferred director that has been eligible for 1m; failback to lvs-1 in 42 s"
    );
}

#[test]
fn egress_filter_gives_same_guarantees_for_both_attach_modes() {
    let mut status = status_with_holder("lvs-1");
    status.vips[0].gated = true;
    for attach in ["responder", "address"] {
        let document = document_with_attach(attach);
        let text =
            render_vip_status(&document, &status, &select_groups(&document, &status, None), true);
        for line in [
            "fencing         the holder's kernel drops ARP and NDP replies, announcements and adverts on the VIP's interface once the lease expires",
            "agent crash, even if the guard process also crashes: not possible; agent hang: not possible on the VIP's interface\n",
            "kills an agent that hangs for one second or one lease",
        ] {
            assert!(text.contains(line), "{attach}: {text}");
        }
    }
    status.vips[0].gated = false;
    status.vips[0].ungated_reason = "`beat.gate` is false".into();
    let document = document_with_attach("address");
    let text =
        render_vip_status(&document, &status, &select_groups(&document, &status, None), true);
    let line = "fencing         the eBPF egress filter is not active: `beat.gate` is false";
    assert!(text.contains(line), "{text}");
    assert!(text.contains("kills an agent that hangs for one lease duration\n"), "{text}");
}

#[test]
fn split_brain_is_shown_as_possible_when_attach_address_has_no_egress_filter() {
    let (document, status) = (document_with_attach("address"), status_with_holder(""));
    let text = render_vip_status(
        &document,
        &status,
        &select_groups(&document, &status, Some("web")),
        true,
    );
    assert!(text.contains("web  none        7      -  kernel"), "{text}");
    assert!(
        text.contains(
            "crash of both the agent and the guard process: possible until the address expires"
        ),
        "{text}"
    );
    assert!(select_groups(&document, &status, Some("wbe")).is_empty());
}

#[test]
fn pair_is_not_promised_the_failover_time_of_three_voters() {
    let mut status = status_with_holder("lvs-1");
    let voter =
        |name: &str| NodeStatus { name: name.into(), raft: "voter".into(), ..Default::default() };
    status.nodes = vec![voter("lvs-1"), voter("lvs-2")];
    assert!(
        describe_failover_time(&status.vips[0], &status)
            .unwrap()
            .contains("200 ms and the standby's")
    );
    status.nodes[0].failure_outage = "no majority".into();
    assert!(
        describe_failover_time(&status.vips[0], &status).unwrap().ends_with("outage: no majority")
    );
}
