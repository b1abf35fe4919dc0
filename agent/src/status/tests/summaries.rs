//! Tests of the summary, its causes, and the directors' states.

use lvsmesh_core::events::Fact;
use lvsmesh_core::service_health::{Holder, Holding};

use super::*;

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

pub(super) fn refused() -> Result<SelfResponse, NodeError> {
    Err(NodeError::Failed("connection refused".into()))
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
    let alone = SelfResponse { raft_leader: 0, ..follower_response(1) };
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
        (response.eligible, response.ineligible_reason) = (false, "eth0 has no carrier".into());
        let node = response.status.as_mut().unwrap();
        node.warnings = vec!["eth0 has no carrier".into(), "agent.toml is invalid".into()];
        node.foreign = vec!["tcp 192.0.2.9:25".into()];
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
    edit_response(&mut responses, LVS_2, |it| it.vips_attached = vec![ip(100).to_string()]);
    let status = build_status(&fleet, &responses);
    assert!(summary(&status).causes[0].what.contains("also configured on lvs-2"));
    assert!(outline(&status).starts_with("degraded: lvs-1 serves web"), "{status:?}");
    assert_eq!(states(&status), ["holder", "standby", ""]);

    edit_response(&mut responses, LVS_2, |it| (it.holding, it.unleased) = (true, "sticky".into()));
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
        let _outcome = fleet.state.apply_locally(unix_ms, Command::Seen(vec![fact]));
        let mut status = build_status(&fleet, &responses);
        director_states::set_unreachable_times(&mut status.nodes, &fleet.state);
        status.nodes[1].state_since_unix_ms
    };
    assert_eq!(time_after(Fact::Silent(LVS_2), 5000), 5000);
    assert_eq!(time_after(Fact::Answers(LVS_2), 6000), 0, "the next loss is not recorded yet");
}
