//! Machines whose identity differs from what the fleet expects, and nodes that missed membership changes.

use lvsmesh_proto::v1::{CreateTokenRequest, RemoveNodeRequest, StatusResponse};

use crate::agent::{Agent, Fleet};
use crate::members::{are_all_voters, raft_term_metric};
use crate::{apply_request, node_revisions};

fn has_warning_with(status: &StatusResponse, parts: &[&str]) -> bool {
    status.warnings.iter().any(|line| parts.iter().all(|part| line.contains(part)))
}

/// Whether the description or a consequence of a cause contains `text`.
fn has_cause_with(status: &StatusResponse, text: &str) -> bool {
    let causes = status.summary.iter().flat_map(|summary| &summary.causes);
    causes.flat_map(|it| it.consequences.iter().chain([&it.what])).any(|line| line.contains(text))
}

/// Joins with a token if the fleet needs one, and starts the agent. Returns what `join` printed.
async fn join_and_start(agent: &mut Agent, role: &str, via: &Agent) -> String {
    via.wait_for_status("a leader", |status| status.quorum).await;
    let request = CreateTokenRequest {
        roles: vec![role.into()],
        uses: 1,
        lifetime_ms: 600_000,
        ..CreateTokenRequest::default()
    };
    let token =
        via.control().create_token(request).await.map(|response| response.into_inner().text);
    let address = via.address().to_string();
    let mut arguments = vec!["join", &address];
    arguments.extend(token.iter().flat_map(|token| ["--token", token]));
    let printed = agent.run_command_ok(&arguments).await;
    agent.start().await;
    printed
}

async fn start_three_voters(fleet: &Fleet, third_role: &str) -> [Agent; 3] {
    let n1 = fleet.start_first_agent("n1", &["director"]).await;
    let (mut n2, mut n3) =
        (fleet.create_agent("n2", &["director"]), fleet.create_agent("n3", &[third_role]));
    join_and_start(&mut n2, "director", &n1).await;
    join_and_start(&mut n3, third_role, &n1).await;
    n1.control().apply(apply_request(1, None)).await.unwrap();
    n1.wait_for_status("three voters", |status| {
        are_all_voters(status, 3) && node_revisions(status) == [1; 3]
    })
    .await;
    [n1, n2, n3]
}

async fn assert_second_init_creates_separate_fleet(fleet: Fleet) {
    let [mut n1, n2, _n3] = start_three_voters(&fleet, "director").await;
    n1.stop().await;
    let leader = n2
        .wait_for_status("a new leader", |status| status.quorum && status.leader != "n1")
        .await
        .leader;
    let term_before = raft_term_metric(&n2).await;
    n1.wipe_data_dir();
    n1.run_command_ok(&["init", "--fleet", "web"]).await;
    n1.start().await;
    for weight in 7..10 {
        n1.control().apply(apply_request(weight, None)).await.unwrap();
    }
    let cause = ["node n1", "another fleet", "lvs-agent init", "lvs-agent leave"];
    let status =
        n2.wait_for_status("the cause is named", |status| has_warning_with(status, &cause)).await;
    let diagnoses = ["unreachable: it has another CA", "it seems to belong to another fleet"];
    assert!(diagnoses.iter().any(|it| has_cause_with(&status, it)), "{status:?}");
    assert_eq!((node_revisions(&status), status.nodes[0].reachable), (vec![0, 1, 1], false));
    assert_eq!(
        n2.control().apply(apply_request(2, Some(1))).await.unwrap().into_inner().revision,
        2
    );
    assert_eq!((status.leader, raft_term_metric(&n2).await), (leader, term_before));
    n1.wait_for_status("the new fleet is separate", |status| {
        status.quorum && node_revisions(status) == [3]
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn second_init_with_external_ca_creates_separate_fleet() {
    assert_second_init_creates_separate_fleet(Fleet::with_external_ca().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn second_init_with_builtin_ca_creates_separate_fleet() {
    assert_second_init_creates_separate_fleet(Fleet::with_builtin_ca("720h").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn real_server_is_rejected_when_it_claims_a_later_fleet_epoch() {
    let fleet = Fleet::with_builtin_ca("720h").await;
    let [n1, n2, mut n3] = start_three_voters(&fleet, "realserver").await;
    n3.stop().await;
    let path = n3.data_path("identity.toml");
    std::fs::write(&path, std::fs::read_to_string(&path).unwrap() + "epoch = 1\n").unwrap();
    n3.start().await;
    n1.wait_for_status("it is rejected", |status| {
        has_warning_with(status, &["node n3", "epoch"])
            && has_cause_with(status, "one node rejects the other")
    })
    .await;
    n1.control().remove_node(RemoveNodeRequest { name: "n3".into() }).await.unwrap();
    n3.wait_for_status("it is told", |status| {
        has_warning_with(status, &["n3 is not a fleet member (removed)"])
            && status.summary.as_ref().is_some_and(|it| it.causes.len() == 1)
    })
    .await;
    for (weight, agent) in [(2, &n1), (3, &n2)] {
        agent.control().apply(apply_request(weight, None)).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_node_stays_unreachable_when_its_address_is_reused() {
    for tls in [false, true] {
        let fleet =
            if tls { Fleet::with_builtin_ca("720h").await } else { Fleet::new("reuse").await };
        let [n1, _n2, mut dead] = start_three_voters(&fleet, "director").await;
        // Covers both cases: a voter is polled for its status, and a real server pushes it.
        for (index, old, new) in [(2, "n3", "n4"), (3, "n4", "n5")] {
            dead.kill();
            let mut next = fleet.create_agent(new, &["realserver"]);
            next.reuse_address_of(&dead);
            let printed = join_and_start(&mut next, "realserver", &n1).await;
            assert!(printed.contains(&format!("node {old} has the same address")), "{printed}");
            n1.wait_for_status("only the new node answers", |status| {
                has_warning_with(status, &[&format!("node {old} ("), "is unreachable", "address"])
                    && has_cause_with(status, "another node answers at its address")
                    && node_revisions(status)[index..] == [0, 1]
            })
            .await;
            dead = next;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lagging_node_catches_up_after_all_directors_are_replaced() {
    for built_in in [false, true] {
        let fleet = if built_in {
            Fleet::with_builtin_ca("720h").await
        } else {
            Fleet::with_external_ca().await
        };
        let mut directors = start_three_voters(&fleet, "director").await;
        let mut server = fleet.create_agent("n4", &["realserver"]);
        join_and_start(&mut server, "realserver", &directors[0]).await;
        server.wait_for_status("it has the state", |status| status.revision == 1).await;
        server.stop().await;
        for _ in 0..3 {
            let [old, other, _] = &mut directors;
            old.stop().await;
            old.wipe_data_dir();
            join_and_start(old, "director", other).await;
            other
                .wait_for_status("it votes again", |status| {
                    status.quorum
                        && status
                            .nodes
                            .iter()
                            .filter(|node| node.reachable && node.raft == "voter")
                            .count()
                            == 3
                })
                .await;
            directors.rotate_left(1);
        }
        directors[0].control().apply(apply_request(2, None)).await.unwrap();
        server.start().await;
        server.wait_for_status("it has caught up", |status| node_revisions(status) == [2; 4]).await;
    }
}
