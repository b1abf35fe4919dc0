//! Tests of commands that preview, apply and confirm changes, or edit single objects.

use lvsmesh_proto::v1;

use crate::agent::{Behaviour, start_agent};
use crate::{DOCUMENT, run_lvsctl, write_temp_file};

#[tokio::test(flavor = "multi_thread")]
async fn apply_with_confirm_within_prints_rollback_deadline_and_can_be_confirmed() {
    let (agent, recorded) = start_agent(Behaviour::Healthy).await;
    let (_directory, path) = write_temp_file(DOCUMENT);
    let lvsctl = async |arguments: &[&str]| {
        run_lvsctl(&[&["--insecure", "--endpoint", &agent], arguments].concat()).await
    };
    let applied = lvsctl(&["apply", "-f", &path, "--confirm-within", "5m"]).await;
    assert_eq!(applied.code, 0, "{}", applied.stderr);
    let end = "revision 4 will be rolled back in 5 min 0 s, to revision 3, unless you run `lvsctl confirm`\n";
    assert!(applied.stdout.ends_with(end), "{}", applied.stdout);
    assert_eq!(
        recorded.lock().unwrap().last_apply.take().unwrap().document.unwrap().pools.len(),
        1
    );
    let applied = lvsctl(&["apply", "-f", &path, "--confirm-within", "2h", "-o", "json"]).await;
    let json: serde_json::Value = serde_json::from_str(&applied.stdout).unwrap();
    assert_eq!(json["trial"]["left_ms"], 7_200_000);
    let confirmed = lvsctl(&["confirm"]).await;
    assert_eq!((confirmed.code, confirmed.stdout.as_str()), (0, "revision 4 confirmed\n"));
    let invalid = lvsctl(&["apply", "-f", &path, "--confirm-within", "5"]).await;
    assert_eq!(invalid.code, 2, "{}", invalid.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn plan_queries_the_agent_but_lint_and_simulate_do_not() {
    let (agent, recorded) = start_agent(Behaviour::Healthy).await;
    let (_directory, path) = write_temp_file(DOCUMENT);
    let lvsctl = async |arguments: &[&str]| {
        run_lvsctl(&[&["--insecure", "--endpoint", &agent], arguments].concat()).await
    };
    let planned = lvsctl(&["plan", "-f", &path]).await;
    assert_eq!(planned.code, 3, "{}", planned.stderr);
    assert!(planned.stdout.contains("  + add address 192.168.3.100 to lo\n"), "{}", planned.stdout);
    assert!(planned.stdout.contains("no plan from rs-2"), "{}", planned.stdout);
    let apply = format!("lvsctl apply -f {path} --expected-revision 4\n");
    assert!(planned.stdout.ends_with(&apply), "{}", planned.stdout);
    let differs = lvsctl(&["diff", "--kernel", "-o", "json"]).await;
    assert_eq!(differs.code, 3, "{}", differs.stderr);
    let json: serde_json::Value = serde_json::from_str(&differs.stdout).unwrap();
    assert_eq!(json["nodes"][0]["operations"][0]["kind"], "add");
    assert_eq!(lvsctl(&["diff", "--kernel", "7"]).await.code, 2);
    let picked = lvsctl(&["plan", "-f", &path, "-o", "jsonpath={.nodes[*].node}"]).await;
    assert_eq!((picked.code, picked.stdout.as_str()), (3, "rs-1 rs-2\n"));
    assert_eq!(lvsctl(&["status", "-o", "jsonpath=revision"]).await.code, 2);

    let calls = recorded.lock().unwrap().call_count;
    let linted = lvsctl(&["lint", "-f", &path]).await;
    assert_eq!((linted.code, linted.stderr.as_str()), (0, ""));
    assert!(linted.stdout.starts_with(&format!("{path} is valid\n")), "{}", linted.stdout);
    let nodes = ["lvs-1=192.168.3.1,director", "lvs-2=192.168.3.2,director", "rs-1=192.168.3.3"];
    let mut killed = vec!["simulate", "-f", &path, "--kill", "lvs-1"];
    killed.extend(nodes.iter().flat_map(|node| ["--node", node]));
    let killed = lvsctl(&killed).await;
    assert_eq!(killed.code, 0, "{}", killed.stderr);
    assert!(
        killed.stdout.starts_with("holder  lvs-2\nvoters  2 of 3 alive\n"),
        "{}",
        killed.stdout
    );
    assert!(killed.stdout.contains("1/1 ready"), "{}", killed.stdout);
    let unknown = lvsctl(&["simulate", "-f", &path, "--node", nodes[0], "--kill", "lvs-9"]).await;
    assert_eq!(unknown.code, 4, "{}", unknown.stderr);
    let (_directory, invalid_path) =
        write_temp_file(&DOCUMENT.replace("protocol: tcp", "protocol: tcpp"));
    let refused = lvsctl(&["lint", "-f", &invalid_path]).await;
    assert_eq!((refused.code, refused.stdout.as_str()), (1, ""));
    assert!(refused.stderr.contains("services[0].protocol: "), "{}", refused.stderr);
    assert_eq!(recorded.lock().unwrap().call_count, calls, "nobody was asked");
}

#[tokio::test(flavor = "multi_thread")]
async fn service_subcommands_submit_the_edited_document() {
    let (agent, recorded) = start_agent(Behaviour::Healthy).await;
    let (_directory, path) = write_temp_file(DOCUMENT);
    let lvsctl = async |arguments: &[&str]| {
        run_lvsctl(&[&["--insecure", "--endpoint", &agent], arguments].concat()).await
    };
    let applied = || recorded.lock().unwrap().last_apply.clone().unwrap();
    assert_eq!(lvsctl(&["apply", "-f", &path]).await.code, 0);
    let set = lvsctl(&["service", "set", "web", "scheduler=rr", "port=80"]).await;
    assert_eq!(set.code, 0, "{}", set.stderr);
    let request = applied();
    assert_eq!(
        (request.expected_revision, &*request.message),
        (Some(4), "set scheduler=rr port=80 of service web")
    );
    assert_eq!(request.document.unwrap().services[0].scheduler(), v1::Scheduler::Rr);

    let (_directory, mail) = write_temp_file(
        "pools: [{name: mail, check: none, real_servers: [{address: 192.168.3.4, port: 25}]}]\n\
         services: [{name: mail, vip: web, port: 25, protocol: tcp, pool: mail}]\n",
    );
    let added = lvsctl(&["service", "set", "-f", &mail]).await;
    assert_eq!(added.code, 0, "{}", added.stderr);
    assert_eq!(applied().document.unwrap().services.len(), 2);
    let removed = lvsctl(&["service", "remove", "mail", "--max-delete", "0"]).await;
    assert_eq!(removed.code, 1);
    assert!(
        removed.stderr.contains("this removes 1 service, more than the limit of 0 objects"),
        "{}",
        removed.stderr
    );
    assert_eq!(lvsctl(&["service", "remove", "mail"]).await.code, 0);
    assert_eq!(applied().document.unwrap().services.len(), 1);
    assert_eq!(lvsctl(&["vip", "set", "wbe", "interface=eth1"]).await.code, 4);
    assert_eq!(lvsctl(&["service", "set", "web"]).await.code, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_time_is_sent_with_the_change() {
    let (agent, recorded) = start_agent(Behaviour::Healthy).await;
    let lvsctl = async |arguments: &[&str]| {
        run_lvsctl(&[&["--insecure", "--endpoint", &agent], arguments].concat()).await
    };
    let (_directory, path) = write_temp_file(DOCUMENT);
    assert_eq!(lvsctl(&["apply", "-f", &path, "--drain", "0"]).await.code, 0);
    assert_eq!(recorded.lock().unwrap().last_apply.clone().unwrap().drain_ms, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn plan_shows_the_results_of_trying_the_change() {
    let fleet = crate::fleet::Fleet::start().await;
    let (_directory, path) = write_temp_file(DOCUMENT);
    let untried = || v1::PlanResponse { revision: 4, covers_all_keys: true, ..Default::default() };
    let report = v1::TryReport { results: vec!["1 failed".into()], warnings: Vec::new() };
    fleet.agent.script.respond(untried());
    fleet.agent.script.respond(v1::PlanResponse {
        tried: Some(report),
        outages: vec!["down".into()],
        ..untried()
    });
    let planned = fleet.run(&format!("plan -f {path} --try")).await;
    assert_eq!((planned.code, planned.stderr.as_str()), (3, ""));
    assert!(planned.stdout.starts_with("OUTAGE after this change: down\n"), "{}", planned.stdout);
    assert!(planned.stdout.contains("\nTried:\n  1 failed\n"), "{}", planned.stdout);
}
