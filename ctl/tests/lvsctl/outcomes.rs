//! What `lvsctl` reports about a change whose response is lost, and what it judges by if an agent is behind.

use std::assert_matches;

use lvsmesh_proto::v1;
use tonic::Status;

use crate::agent::{Behaviour, start_agent};
use crate::fleet::Fleet;
use crate::{DOCUMENT, RunOutput, run_lvsctl, write_temp_file};

fn unavailable(reason: &'static str) -> Status {
    let mut status = Status::unavailable(reason);
    status.metadata_mut().insert("lvsmesh-reason", reason.parse().unwrap());
    status
}

fn is_unknown(output: &RunOutput) -> bool {
    output.code == 8 && output.stderr.contains("may or may not take effect")
}

/// Runs `apply` against an agent that gives these responses in turn, and then succeeds.
async fn apply_with_failures(failures: Vec<Status>) -> RunOutput {
    let fleet = Fleet::start().await;
    let (_directory, path) = write_temp_file(DOCUMENT);
    for failure in failures {
        let level = lvsmesh_core::version::LEVEL;
        let version = v1::VersionResponse { level, remembers_requests: true, ..Default::default() };
        (0..3).for_each(|_| fleet.agent.script.respond(version.clone()));
        fleet.agent.script.fail::<v1::ApplyResponse>(failure);
    }
    fleet.run(&format!("apply -f {path} --expected-revision 3")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_response_is_settled_only_by_a_success_or_a_conflict() {
    let lost = || unavailable("unconfirmed-yet");
    for refusal in [unavailable("no-quorum"), unavailable("no-log"), Status::invalid_argument("x")]
    {
        let output = apply_with_failures(vec![lost(), refusal.clone()]).await;
        assert!(is_unknown(&output), "{refusal}: {}", output.stderr);
        let output = apply_with_failures(vec![refusal.clone()]).await;
        assert_matches!(output.code, 1 | 6, "{refusal}: {}", output.stderr);
    }
    assert_eq!(apply_with_failures(vec![lost()]).await.code, 0);
    assert_eq!(apply_with_failures(vec![lost(), Status::aborted("x")]).await.code, 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn change_whose_plan_times_out_is_made_only_with_consent() {
    let (_directory, path) = write_temp_file(DOCUMENT);
    for (options, is_applied) in [("", false), (" --yes --refuse-outage", false), (" --yes", true)]
    {
        let fleet = Fleet::start().await;
        fleet.agent.script.fail::<v1::PlanResponse>(Status::deadline_exceeded("too slow"));
        let output = fleet.run(&format!("apply -f {path}{options}")).await;
        assert!(output.stderr.contains("not checked for outages"), "{options}: {}", output.stderr);
        assert_eq!(output.code, if is_applied { 0 } else { 1 }, "{options}: {}", output.stderr);
        assert_eq!(fleet.agent.recorded.lock().unwrap().last_apply.is_some(), is_applied);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_command_that_changes_something_admits_an_unknown_outcome() {
    let failing = |reason| start_agent(Behaviour::Fails(Box::new(unavailable(reason))));
    let (unconfirmed, _) = failing("unconfirmed").await;
    let (refusing, _) = failing("no-quorum").await;
    for command in [
        "confirm",
        "drain 192.0.2.3",
        "undrain 192.0.2.3",
        "override 192.0.2.3 --weight 2",
        "failover",
        "node remove rs-1 --yes",
        "token create --roles director",
        "token revoke aqcd2mzw",
        "operator revoke ada",
        "ca rotate --yes",
        "ipvs zero",
    ] {
        let connection = ["--insecure", "--endpoint", &unconfirmed, "--endpoint", &refusing];
        let arguments: Vec<&str> = connection.into_iter().chain(command.split(' ')).collect();
        let output = run_lvsctl(&arguments).await;
        assert!(is_unknown(&output), "{command}: {}", output.stderr);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn plan_fails_if_the_leader_has_not_confirmed_its_revision() {
    let fleet = Fleet::with_document(DOCUMENT).await;
    let (_directory, path) = write_temp_file(DOCUMENT);
    for (stale, revision, expected) in [(false, 4, false), (true, 4, true), (false, 5, true)] {
        let document = fleet.agent.recorded.lock().unwrap().last_apply.clone().unwrap().document;
        let latest = v1::GetResponse { revision, document, stale, ..Default::default() };
        fleet.agent.script.respond(latest);
        let output = fleet.run(&format!("plan -f {path} -o json")).await;
        let json: serde_json::Value = serde_json::from_str(&output.stdout).unwrap();
        assert_eq!(json["stale"], expected);
        assert_eq!(output.code, if expected { 6 } else { 3 });
        assert_eq!(output.stderr.contains("may be out of date"), expected, "{}", output.stderr);
    }
}
