//! Changes of the desired state: looked at before, tried, confirmed, and made one by one.

use lvsmesh_proto::v1;

use crate::agent::{Mood, start};
use crate::{DOCUMENT, file, run};

#[tokio::test(flavor = "multi_thread")]
async fn a_change_on_trial_says_until_when_it_can_be_confirmed() {
    let (agent, seen) = start(Mood::Well).await;
    let (_directory, path) = file(DOCUMENT);
    let lvsctl = async |arguments: &[&str]| {
        run(&[&["--insecure", "--endpoint", &agent], arguments].concat()).await
    };
    let tried = lvsctl(&["apply", "-f", &path, "--confirm-within", "5m"]).await;
    assert_eq!(tried.code, 0, "{}", tried.err);
    let end =
        "revision 4 will be rolled back in 5 min, to revision 3, unless you run `lvsctl confirm`\n";
    assert!(tried.out.ends_with(end), "{}", tried.out);
    assert_eq!(seen.lock().unwrap().applied.take().unwrap().document.unwrap().pools.len(), 1);
    let tried = lvsctl(&["apply", "-f", &path, "--confirm-within", "2h", "-o", "json"]).await;
    let answer: serde_json::Value = serde_json::from_str(&tried.out).unwrap();
    assert_eq!(answer["trial"]["left_ms"], 7_200_000);
    let confirmed = lvsctl(&["confirm"]).await;
    assert_eq!((confirmed.code, confirmed.out.as_str()), (0, "revision 4 confirmed\n"));
    let wrong = lvsctl(&["apply", "-f", &path, "--confirm-within", "5"]).await;
    assert_eq!(wrong.code, 2, "{}", wrong.err);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_names_every_operation_and_the_command_that_does_it() {
    let (agent, seen) = start(Mood::Well).await;
    let (_directory, path) = file(DOCUMENT);
    let lvsctl = async |arguments: &[&str]| {
        run(&[&["--insecure", "--endpoint", &agent], arguments].concat()).await
    };
    let planned = lvsctl(&["plan", "-f", &path]).await;
    assert_eq!(planned.code, 3, "{}", planned.err);
    assert!(planned.out.contains("  + add address 192.168.3.100 to lo\n"), "{}", planned.out);
    assert!(planned.out.contains("no plan from rs-2"), "{}", planned.out);
    let apply = format!("lvsctl apply -f {path} --expected-revision 4\n");
    assert!(planned.out.ends_with(&apply), "{}", planned.out);
    let differs = lvsctl(&["diff", "--kernel", "-o", "json"]).await;
    assert_eq!(differs.code, 3, "{}", differs.err);
    let answer: serde_json::Value = serde_json::from_str(&differs.out).unwrap();
    assert_eq!(answer["nodes"][0]["operations"][0]["kind"], "add");
    assert_eq!(lvsctl(&["diff", "--kernel", "7"]).await.code, 2);
    let picked = lvsctl(&["plan", "-f", &path, "-o", "jsonpath={.nodes[*].node}"]).await;
    assert_eq!((picked.code, picked.out.as_str()), (3, "rs-1 rs-2\n"));
    assert_eq!(lvsctl(&["status", "-o", "jsonpath=revision"]).await.code, 2);

    let calls = seen.lock().unwrap().calls;
    let linted = lvsctl(&["lint", "-f", &path]).await;
    assert_eq!((linted.code, linted.err.as_str()), (0, ""));
    assert!(linted.out.starts_with(&format!("{path} is valid\n")), "{}", linted.out);
    let nodes = ["lvs-1=192.168.3.1,director", "lvs-2=192.168.3.2,director", "rs-1=192.168.3.3"];
    let mut killed = vec!["simulate", "-f", &path, "--kill", "lvs-1"];
    killed.extend(nodes.iter().flat_map(|node| ["--node", node]));
    let killed = lvsctl(&killed).await;
    assert_eq!(killed.code, 0, "{}", killed.err);
    assert!(killed.out.starts_with("holder  lvs-2\nvoters  2 of 3 alive\n"), "{}", killed.out);
    assert!(killed.out.contains("1/1 ready"), "{}", killed.out);
    let unknown = lvsctl(&["simulate", "-f", &path, "--node", nodes[0], "--kill", "lvs-9"]).await;
    assert_eq!(unknown.code, 4, "{}", unknown.err);
    let (_directory, wrong) = file(&DOCUMENT.replace("protocol: tcp", "protocol: tcpp"));
    let refused = lvsctl(&["lint", "-f", &wrong]).await;
    assert_eq!((refused.code, refused.out.as_str()), (1, ""));
    assert!(refused.err.contains("services[0].protocol: "), "{}", refused.err);
    assert_eq!(seen.lock().unwrap().calls, calls, "nobody was asked");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_service_is_changed_alone() {
    let (agent, seen) = start(Mood::Well).await;
    let (_directory, path) = file(DOCUMENT);
    let lvsctl = async |arguments: &[&str]| {
        run(&[&["--insecure", "--endpoint", &agent], arguments].concat()).await
    };
    let applied = || seen.lock().unwrap().applied.clone().unwrap();
    assert_eq!(lvsctl(&["apply", "-f", &path]).await.code, 0);
    let set = lvsctl(&["service", "set", "web", "scheduler=rr", "port=80"]).await;
    assert_eq!(set.code, 0, "{}", set.err);
    let now = applied();
    assert_eq!(
        (now.expected_revision, &*now.message),
        (Some(4), "set scheduler=rr port=80 of service web")
    );
    assert_eq!(now.document.unwrap().services[0].scheduler(), v1::Scheduler::Rr);

    let (_directory, mail) = file(
        "pools: [{name: mail, real_servers: [{address: 192.168.3.4, port: 25}]}]\n\
         services: [{name: mail, vip: web, port: 25, protocol: tcp, pool: mail}]\n",
    );
    let added = lvsctl(&["service", "set", "-f", &mail]).await;
    assert_eq!(added.code, 0, "{}", added.err);
    assert_eq!(applied().document.unwrap().services.len(), 2);
    let removed = lvsctl(&["service", "remove", "mail", "--max-delete", "0"]).await;
    assert_eq!(removed.code, 1);
    assert!(
        removed.err.contains("this removes 1 service, more than the limit of 0 objects"),
        "{}",
        removed.err
    );
    assert_eq!(lvsctl(&["service", "remove", "mail"]).await.code, 0);
    assert_eq!(applied().document.unwrap().services.len(), 1);
    assert_eq!(lvsctl(&["vip", "set", "wbe", "interface=eth1"]).await.code, 4);
    assert_eq!(lvsctl(&["service", "set", "web"]).await.code, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_real_server_that_drains_stays_until_somebody_says_that_it_is_idle() {
    let (agent, seen) = start(Mood::Well).await;
    let lvsctl = async |arguments: &[&str]| {
        run(&[&["--insecure", "--endpoint", &agent], arguments].concat()).await
    };
    let one = "real_servers: [{address: 192.168.3.3, port: 80}]";
    let two = "real_servers: [{address: 192.168.3.3, port: 80}, {address: 192.168.3.4, port: 80}]";
    let (_directory, before) = file(&DOCUMENT.replace(one, two));
    assert_eq!(lvsctl(&["apply", "-f", &before]).await.code, 0);
    let (_directory, after) = file(DOCUMENT);
    // This agent knows of no holder.
    let waited = lvsctl(&["apply", "-f", &after, "--drain", "1s"]).await;
    assert_eq!(waited.code, 8, "{}", waited.err);
    let first = "revision 4: draining 1 real server before its removal, for up to 1s\n";
    assert!(waited.err.starts_with(first), "{}", waited.err);
    assert!(waited.err.contains("run the same command to continue"), "{}", waited.err);
    let applied = seen.lock().unwrap().applied.clone().unwrap();
    assert_eq!(applied.expected_revision, Some(4));
    let pool = &applied.document.unwrap().pools[0];
    let weights: Vec<_> = pool.real_servers.iter().map(|server| server.weight).collect();
    assert_eq!(weights, [Some(1), Some(0)]);
    // Without the change itself, the fleet takes that back.
    assert_eq!(seen.lock().unwrap().confirm_within_ms, 61_000);

    let (_directory, nobody) = file(&DOCUMENT.replace(one, "real_servers: []"));
    let emptied = lvsctl(&["apply", "-f", &nobody, "--drain", "1s"]).await;
    assert_eq!((emptied.code, seen.lock().unwrap().confirm_within_ms), (8, 0), "{}", emptied.err);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_the_agent_would_drop_is_refused_by_name_and_not_sent() {
    let (agent, seen) = start(Mood::Well).await;
    let hooks = "{name: blue, notifications: {webhooks: [{url_file: /etc/chat}]}}";
    let (_directory, path) = file(&DOCUMENT.replace("{name: blue}", hooks));
    for command in ["apply", "plan"] {
        let told = run(&["--insecure", "--endpoint", &agent, command, "-f", &path]).await;
        assert_eq!(told.code, 1, "{}", told.out);
        assert!(told.err.contains("fleet.notifications.webhooks[0].url_file"), "{}", told.err);
    }
    assert_eq!(seen.lock().unwrap().applied, None);
    let told = run(&["--insecure", "--endpoint", &agent, "upgrade", "status"]).await;
    assert!(told.code == 1 && told.err.contains("still runs version 9.9.9"), "{}", told.err);
}
