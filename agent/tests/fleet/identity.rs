//! Machines that are not the node that the fleet expects, and nodes that have missed membership changes.

use lvsmesh_proto::v1::{CreateTokenRequest, RemoveNodeRequest, StatusResponse};

use crate::agent::{Agent, Fleet};
use crate::members::{all_vote, term};
use crate::{apply, revisions};

fn warns(status: &StatusResponse, parts: &[&str]) -> bool {
    status.warnings.iter().any(|line| parts.iter().all(|part| line.contains(part)))
}

/// Joins with a token if the fleet needs one, and starts the agent. Returns what `join` printed.
async fn join(agent: &mut Agent, role: &str, by: &Agent) -> String {
    by.until("a leader", |status| status.quorum).await;
    let request = CreateTokenRequest {
        roles: vec![role.into()],
        uses: 1,
        lifetime_ms: 600_000,
        ..CreateTokenRequest::default()
    };
    let token = by.control().create_token(request).await.map(|response| response.into_inner().text);
    let address = by.address().to_string();
    let mut arguments = vec!["join", &address];
    arguments.extend(token.iter().flat_map(|token| ["--token", token]));
    let printed = agent.succeed(&arguments).await;
    agent.run().await;
    printed
}

async fn three(fleet: &Fleet, third: &str) -> [Agent; 3] {
    let one = fleet.first("n1", &["director"]).await;
    let (mut two, mut three) = (fleet.agent("n2", &["director"]), fleet.agent("n3", &[third]));
    join(&mut two, "director", &one).await;
    join(&mut three, third, &one).await;
    one.control().apply(apply(1, None)).await.unwrap();
    one.until("three voters", |status| all_vote(status, 3) && revisions(status) == [1; 3]).await;
    [one, two, three]
}

async fn second_init(fleet: Fleet) {
    let [mut one, two, _three] = three(&fleet, "director").await;
    one.stop().await;
    let leader =
        two.until("a new leader", |status| status.quorum && status.leader != "n1").await.leader;
    let before = term(&two).await;
    one.empty_disk();
    one.succeed(&["init", "--fleet", "web"]).await;
    one.run().await;
    for mark in 7..10 {
        one.control().apply(apply(mark, None)).await.unwrap();
    }
    let cause = ["node n1", "another fleet", "lvs-agent init", "lvs-agent leave"];
    let status = two.until("the cause is named", |status| warns(status, &cause)).await;
    assert_eq!((revisions(&status), status.nodes[0].reachable), (vec![0, 1, 1], false));
    assert_eq!(two.control().apply(apply(2, Some(1))).await.unwrap().into_inner().revision, 2);
    assert_eq!((status.leader, term(&two).await), (leader, before));
    one.until("the new fleet is separate", |status| status.quorum && revisions(status) == [3])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_init_with_certificates_from_files_is_another_fleet() {
    second_init(Fleet::with_certificates().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_init_with_the_built_in_ca_is_another_fleet() {
    second_init(Fleet::of_its_own("720h").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_real_server_with_a_later_epoch_retires_nobody() {
    let fleet = Fleet::of_its_own("720h").await;
    let [one, two, mut three] = three(&fleet, "realserver").await;
    three.stop().await;
    let path = three.data("identity.toml");
    std::fs::write(&path, std::fs::read_to_string(&path).unwrap() + "epoch = 1\n").unwrap();
    three.run().await;
    one.until("it is rejected", |status| warns(status, &["node n3", "epoch"])).await;
    one.control().remove_node(RemoveNodeRequest { name: "n3".into() }).await.unwrap();
    three
        .until("it is told", |status| warns(status, &["n3 is not a fleet member (removed)"]))
        .await;
    for (mark, agent) in [(2, &one), (3, &two)] {
        agent.control().apply(apply(mark, None)).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_at_a_reused_address_does_not_answer_for_the_dead_one() {
    for tls in [false, true] {
        let fleet = if tls { Fleet::of_its_own("720h").await } else { Fleet::new("reuse").await };
        let [one, _two, mut dead] = three(&fleet, "director").await;
        // A voter is asked for its status, and a real server pushes it.
        for (index, old, new) in [(2, "n3", "n4"), (3, "n4", "n5")] {
            dead.kill();
            let mut next = fleet.agent(new, &["realserver"]);
            next.take_address(&dead);
            let printed = join(&mut next, "realserver", &one).await;
            assert!(printed.contains(&format!("node {old} has the same address")), "{printed}");
            one.until("only the new node answers", |status| {
                warns(status, &[&format!("node {old} ("), "is unreachable", "address"])
                    && revisions(status)[index..] == [0, 1]
            })
            .await;
            dead = next;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_node_catches_up_after_every_director_was_replaced() {
    for built_in in [false, true] {
        let fleet = if built_in {
            Fleet::of_its_own("720h").await
        } else {
            Fleet::with_certificates().await
        };
        let mut directors = three(&fleet, "director").await;
        let mut server = fleet.agent("n4", &["realserver"]);
        join(&mut server, "realserver", &directors[0]).await;
        server.until("it has the state", |status| status.revision == 1).await;
        server.stop().await;
        for _ in 0..3 {
            let [old, other, _] = &mut directors;
            old.stop().await;
            old.empty_disk();
            join(old, "director", other).await;
            other
                .until("it votes again", |status| {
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
        directors[0].control().apply(apply(2, None)).await.unwrap();
        server.run().await;
        server.until("it has caught up", |status| revisions(status) == [2; 4]).await;
    }
}
