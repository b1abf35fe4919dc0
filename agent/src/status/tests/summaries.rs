//! Tests of the summary, its causes, and the directors' states.

use lvsmesh_core::events::Fact;
use lvsmesh_core::verdict::service_health::{Facts, Holder, Holding};
use lvsmesh_proto::internal::v1::Links;

use super::*;
use crate::fleet::reports::member_report::MemberReport;
use crate::lease::Unleased;
use crate::transport::peer_error::{PeerError, PeerErrorKind};

fn summary(status: &StatusResponse) -> &v1::Summary {
    status.summary.as_ref().unwrap()
}

/// Returns the state and the headline, and then each cause with its consequences.
pub(super) fn outline(status: &StatusResponse) -> String {
    let v1::Summary { state, headline, causes } = summary(status);
    let mut lines = vec![format!("{state}: {headline}")];
    for cause in causes {
        lines.push(format!("{}: {}", cause.weight, cause.what));
        lines.extend(cause.consequences.iter().map(|consequence| format!("- {consequence}")));
    }
    lines.join("\n")
}

pub(super) fn states(status: &StatusResponse) -> Vec<&str> {
    status.nodes.iter().map(|node| node.state.as_str()).collect()
}

pub(super) fn refused() -> Result<MemberReport, NodeError> {
    let message = "connection refused".to_owned();
    Err(NodeError::Peer(PeerError { kind: PeerErrorKind::NoAgent, message }))
}

#[test]
fn healthy_fleet_has_a_holder_a_standby_and_no_cause() {
    let fleet = TestFleet::new();
    let status = build_status(&fleet, &healthy_responses(&fleet));
    assert_eq!(outline(&status), "serving: lvs-1 serves web (192.168.3.100)");
    assert_eq!(states(&status), ["holder", "standby", ""]);
}

#[test]
fn fleet_without_vip_groups_is_empty_and_has_no_director_states() {
    let document = Document { fleet: reference_document().fleet, ..Document::default() };
    let fleet = TestFleet::without_readiness(document);
    let status = build_status(&fleet, &healthy_responses(&fleet));
    assert_eq!(summary(&status).state, "empty");
    assert_eq!(states(&status), [""; 3]);
}

#[test]
fn director_without_a_vote_is_not_ready() {
    let fleet = TestFleet::new();
    let (voters, learners) = (BTreeSet::from([LVS_1]), BTreeSet::from([LVS_2, WEB_1]));
    let raft = RaftStatus { voters, learners, ..leader_raft_status() };
    let status = fleet_status(&fleet.state, &raft, &healthy_responses(&fleet), "lvs-1");
    assert_eq!(states(&status), ["holder", "not ready", ""]);
}

#[test]
fn lost_majority_is_one_cause() {
    let fleet = TestFleet::new();
    let alone = MemberReport { raft_leader: 0, ..follower_response(1) };
    let responses =
        NodeResponses::from([(LVS_1, refused()), (LVS_2, Ok(alone)), (WEB_1, refused())]);
    let status = build_status(&fleet, &responses);
    insta::assert_snapshot!(outline(&status), @r"
    unknown: no reachable director holds web (192.168.3.100)
    outage: nodes lvs-1 and web-1 are unreachable
    - node lvs-1 (192.168.3.101:7400) is unreachable: connection refused
    - node web-1 (192.168.3.3:7400) is unreachable: connection refused
    - the VIPs have no reachable holder, because no_quorum: strict requires a majority
    - the configuration is read-only, because a change needs 2 of the 3 voters
    ");
    assert_eq!(states(&status), ["unreachable", "standby", ""]);
}

#[test]
fn ineligible_standby_is_one_cause_and_other_warnings_stay_visible() {
    let fleet = TestFleet::new();
    let mut responses = healthy_responses(&fleet);
    edit_response(&mut responses, LVS_2, |response| {
        default_set(response).ineligible = Some(fault("eth0 has no carrier"));
        response.warnings = vec![fault("eth0 has no carrier"), fault("agent.toml is invalid")];
        response.status.foreign = vec!["tcp 192.0.2.9:25".into()];
    });
    let status = build_status(&fleet, &responses);
    insta::assert_snapshot!(outline(&status), @r"
    degraded: lvs-1 serves web (192.168.3.100)
    trouble: lvs-2: eth0 has no carrier
    - there is no standby: a failure of lvs-1 would cause an outage
    - director lvs-2 cannot hold VIPs
    trouble: lvs-2: agent.toml is invalid
    note: lvs-2: IPVS service tcp 192.0.2.9:25 is not managed by lvsmesh and is left unchanged
    ");
    assert!(summary(&status).causes.iter().all(|cause| cause.nodes == ["lvs-2"]));
    assert_eq!(states(&status), ["holder", "not ready", ""]);
}

#[test]
fn two_holders_are_a_split_but_a_leftover_address_is_not() {
    let fleet = TestFleet::new();
    let mut responses = healthy_responses(&fleet);
    edit_response(&mut responses, LVS_2, |it| it.served = [ip(100)].into());
    let status = build_status(&fleet, &responses);
    assert!(summary(&status).causes[0].what.contains("also configured on lvs-2"));
    assert!(outline(&status).starts_with("degraded: lvs-1 serves web"), "{status:?}");
    assert_eq!(states(&status), ["holder", "standby", ""]);

    edit_response(&mut responses, LVS_2, |it| {
        default_set(it).is_holding = true;
        it.unleased = Some(Unleased::Sticky);
    });
    let status = build_status(&fleet, &responses);
    let causes: Vec<&str> = summary(&status).causes.iter().map(|it| it.what.as_str()).collect();
    assert_eq!(causes, ["the fleet is split: lvs-1 and lvs-2 hold the same VIPs"]);
    assert_eq!(summary(&status).state, "unknown");
    assert_eq!(summary(&status).headline, "lvs-1 and lvs-2 both hold web (192.168.3.100)");
    assert_eq!(states(&status), ["holder", "holder", ""]);
}

#[test]
fn headline_leads_with_a_service_that_is_down() {
    let mut document = reference_document();
    document.pools[0].source = PoolSource::Listed(Default::default());
    let fleet = TestFleet::without_readiness(document);
    let status = build_status(&fleet, &healthy_responses(&fleet));
    let v1::Summary { state, headline, .. } = summary(&status);
    assert_eq!(state, "down");
    assert_eq!(headline, "service web is down; lvs-1 holds web (192.168.3.100)");
}

#[test]
fn headline_names_a_service_that_is_down_although_another_group_is_down_too() {
    let mut document = reference_document();
    document.pools[0].source = PoolSource::Listed(Default::default());
    document.vips.push(lvsmesh_core::model::Vip::new("mail", "eth0", 77, vec![ip(200)]));
    let fleet = TestFleet::without_readiness(document);
    let status = build_status(&fleet, &healthy_responses(&fleet));
    let unclaimable = [("mail".to_owned(), "eth0 has no carrier".to_owned())].into();
    let holding = Holding::By(Holder { unclaimable, ..Holder::default() });
    let facts = Facts { holding, ..Facts::default() };
    assert_eq!(
        summary::summarize(&status, fleet.state.document(), &facts, Vec::new()).headline,
        "service web is down; no director serves mail (192.168.3.200); lvs-1 holds web (192.168.3.100)"
    );
}

#[test]
fn unreachable_director_has_the_time_of_its_recorded_loss() {
    let mut fleet = TestFleet::new();
    let mut responses = healthy_responses(&fleet);
    responses.insert(LVS_2, refused());
    let mut time_after = |fact: Fact, unix_ms: u64| {
        let _outcome = fleet.state.apply_locally(unix_ms, Command::Observed(vec![fact]));
        let mut status = build_status(&fleet, &responses);
        director_states::set_unreachable_times(&mut status.nodes, &fleet.state);
        status.nodes[1].state_since_unix_ms
    };
    assert_eq!(time_after(Fact::Silent(LVS_2), 5000), 5000);
    assert_eq!(time_after(Fact::Answers(LVS_2), 6000), 0, "the next loss is not recorded yet");
}

#[test]
fn drained_director_is_a_note_unless_it_still_holds() {
    let status_with_drained = |name: &str, id: NodeId| {
        let mut fleet = TestFleet::new();
        let (author, message) = ("operator/ann".into(), "new kernel".into());
        let drain = Some(Drain { author, unix_ms: 0, message, for_reboot: false, closed: false });
        fleet.apply_command(Command::DrainDirector { name: name.into(), drain });
        let mut responses = healthy_responses(&fleet);
        edit_response(&mut responses, id, |it| it.is_drained = true);
        build_status(&fleet, &responses)
    };
    for (name, id, weight) in [("lvs-1", LVS_1, "trouble"), ("lvs-2", LVS_2, "note")] {
        let status = status_with_drained(name, id);
        let outline = outline(&status);
        let cause = summary(&status).causes.iter().find(|it| it.nodes == [name]).unwrap();
        let what = format!(
            "since 1970-01-01T00:00:00Z, director {name} is drained by operator/ann: new kernel"
        );
        assert_eq!((&cause.what, cause.weight.as_str()), (&what, weight), "{outline}");
        assert_eq!(cause.command, format!("lvsctl undrain --director {name}"));
        assert_eq!(outline.contains("still holds"), id == LVS_1, "{outline}");
        assert!(!status.warnings.contains(&what), "{:?}", status.warnings);
    }
}

#[test]
fn broken_link_is_the_one_cause_of_a_lost_quorum_and_lease() {
    let fleet = TestFleet::new();
    let (voters, learners) = (BTreeSet::from([LVS_1, LVS_2]), BTreeSet::from([WEB_1]));
    let raft = RaftStatus { voters, learners, ..leader_raft_status() };
    let cases = [
        (Links { silent_voters: vec![LVS_1.0], ..Links::default() }, "UDP 7401"),
        (Links { uncalled: vec![LVS_1.0], ..Links::default() }, "TCP 7400"),
    ];
    for (links, port) in cases {
        let mut responses = healthy_responses(&fleet);
        edit_response(&mut responses, LVS_1, |it| {
            (it.links, it.unleased) = (Some(Links::default()), Some(Unleased::Sticky));
        });
        edit_response(&mut responses, LVS_2, |it| (it.links, it.raft_leader) = (Some(links), 0));
        let status = fleet_status(&fleet.state, &raft, &responses, "lvs-1");
        let outline = outline(&status);
        let causes = summary(&status).causes.iter().filter(|it| it.weight != "note");
        let [cause] = causes.collect::<Vec<_>>()[..] else { panic!("{outline}") };
        assert!(cause.what.contains("reach"), "{outline}");
        assert!(cause.next_step.starts_with(&format!("open {port} between lvs-1 and lvs-2")));
        assert!(outline.contains("- the configuration is read-only"), "{outline}");
        assert!(outline.contains("- lvs-1 holds the VIPs without a majority"), "{outline}");
    }
}

#[test]
fn fault_of_both_directors_is_one_cause_and_a_recent_revision_is_named() {
    let mut fleet = TestFleet::new();
    let mut document = reference_document();
    document.vips[0].interface = "ens192".into();
    fleet.apply_document(document);
    fleet.mark_ready(LVS_2);
    fleet.mark_ready(WEB_1);
    let mut responses = healthy_responses(&fleet);
    for id in [LVS_1, LVS_2] {
        edit_response(&mut responses, id, |it| {
            default_set(it).is_holding = false;
            it.served.clear();
            default_set(it).ineligible = Some(fault("no interface ens192"));
        });
    }
    let outline_after = |responses: &NodeResponses, minutes: u64| {
        let (raft, now_ms) = (leader_raft_status(), Some(minutes * 60_000));
        outline(&fleet_status_at(&fleet.state, &raft, responses, "lvs-1", now_ms))
    };
    let text = outline_after(&responses, 3);
    assert!(text.contains("outage: lvs-1 and lvs-2: no interface ens192"), "{text}");
    assert_eq!(text.matches("no interface").count(), 1, "{text}");
    assert!(text.contains("note: revision 2 by test, 3 min ago, changed "), "{text}");
    assert!(!outline_after(&responses, 15).contains("revision 2"));
    assert!(!outline_after(&healthy_responses(&fleet), 3).contains("revision 2"));
}

#[test]
fn only_a_director_without_a_majority_of_three_names_the_recovery() {
    let fleet = TestFleet::new();
    let names_recovery = |id: NodeId, voters: &[NodeId], lost: &[NodeId]| {
        let raft =
            RaftStatus { id, voters: voters.iter().copied().collect(), ..RaftStatus::default() };
        let mut responses = healthy_responses(&fleet);
        responses.extend(lost.iter().map(|id| (*id, refused())));
        let own = &fleet.state.member(id).unwrap().name;
        let status = fleet_status(&fleet.state, &raft, &responses, own);
        let mut steps = summary(&status).causes.iter().map(|cause| &cause.next_step);
        steps.any(|step| step.contains("force-new-fleet") && step.contains("powered off"))
    };
    let all = [LVS_1, LVS_2, WEB_1];
    assert!(names_recovery(LVS_2, &all, &[LVS_1, WEB_1]));
    assert!(!names_recovery(LVS_2, &all, &[LVS_1]), "a majority is reachable");
    assert!(!names_recovery(WEB_1, &all, &[LVS_1, LVS_2]), "a real server");
    assert!(!names_recovery(LVS_2, &[LVS_1, LVS_2], &[LVS_1, WEB_1]), "a pair");
}
