//! Tests of the help, and of the commands that operators try first.

use lvsmesh_proto::v1;
use tonic::Status;

use crate::fleet::{Fleet, pair_status};
use crate::{DOCUMENT, run_lvsctl, write_temp_file};

#[tokio::test]
async fn every_way_to_ask_for_help_lists_everyday_commands_first() {
    let help = run_lvsctl(&["--help"]).await.stdout;
    let start = "Usage: lvsctl [OPTIONS] <COMMAND>\n\nEveryday commands:\n  status ";
    assert!(help.contains(start) && !help.contains('\x1b'), "{help}");
    for command in lvsmesh_ctl::usage().get_subcommands() {
        let entry = format!("\n  {} ", command.get_name());
        assert_eq!(help.matches(entry.as_str()).count(), 1, "{entry} in {help}");
    }
    assert!(help.contains("\nGlobal options:\n") && help.contains("\n  3  status: "), "{help}");
    for argument in ["-h", "help"] {
        let output = run_lvsctl(&[argument]).await;
        assert!(output.code == 0 && output.stdout.contains(start), "{}", output.stdout);
    }
    let bare = run_lvsctl(&[]).await;
    assert!(bare.code == 2 && bare.stderr.contains(start), "{}", bare.stderr);
    let nested = run_lvsctl(&["help", "node"]).await.stdout;
    assert!(nested.contains("Usage: lvsctl node") && nested.contains("\n  can-stop "), "{nested}");
    let guessed = run_lvsctl(&["node", "uncordon", "lvs-1"]).await.stderr;
    assert!(guessed.ends_with("hint: use `lvsctl undrain NODE`\n"), "{guessed}");
}

fn director_response(changed: bool) -> v1::DrainDirectorResponse {
    v1::DrainDirectorResponse {
        vips: vec!["web".into()],
        changed: Some(changed),
        ..Default::default()
    }
}

/// Returns the response to a request that names a director, and affects no real server.
fn unchanged_response(in_pool: bool, drained: bool) -> v1::DrainResponse {
    let director = Some(v1::NamedDirector { in_pool, drained });
    v1::DrainResponse { changed: Some(false), director, ..Default::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_and_undrain_accept_a_director_that_is_in_no_pool() {
    let fleet = Fleet::start().await;
    let script = &fleet.agent.script;
    let not_in_pool = || script.fail::<v1::DrainResponse>(Status::not_found("not in any pool"));
    for (changed, state) in [(true, "is now"), (false, "was already")] {
        not_in_pool();
        script.respond(director_response(changed));
        let output = fleet.succeed("drain lvs-1").await;
        assert!(output.starts_with(&format!("director lvs-1 {state} drained: ")), "{output}");
    }
    for line in ["drain rs-1", "drain lvs-1 --service web"] {
        not_in_pool();
        assert_eq!(fleet.run(line).await.code, 4, "{line}");
    }

    script.respond(unchanged_response(false, true));
    script.respond(director_response(true));
    assert!(fleet.succeed("undrain lvs-1").await.starts_with("director lvs-1 is back in service"));
    let nothing = "nothing changed: lvs-1 is not drained as a director\n";
    script.respond(unchanged_response(false, false));
    assert_eq!(fleet.succeed("undrain lvs-1").await, nothing);
    script.respond(director_response(false));
    assert_eq!(fleet.succeed("undrain --director lvs-1").await, nothing);

    script.respond(unchanged_response(false, true));
    script.respond(director_response(true));
    let json = fleet.succeed("undrain lvs-1 -o json").await;
    let expected = serde_json::json!(
        {"director": "lvs-1", "vips": ["web"], "real_servers": [], "changed": true}
    );
    assert_eq!(serde_json::from_str::<serde_json::Value>(&json).unwrap(), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn director_in_a_pool_is_drained_only_as_a_real_server_and_the_output_says_so() {
    let fleet = Fleet::start().await;
    fleet.agent.script.respond(v1::DrainResponse {
        real_servers: vec!["192.168.3.101:80".into()],
        changed: Some(true),
        ..unchanged_response(true, false)
    });
    let drained = fleet.succeed("drain lvs-1").await;
    assert!(
        drained.starts_with("now drained: 192.168.3.101:80 gets no new connections"),
        "{drained}"
    );
    assert!(drained.ends_with("run `lvsctl drain --director lvs-1`\n"), "{drained}");
    fleet.agent.script.respond(unchanged_response(true, true));
    let undrained = fleet.succeed("undrain lvs-1").await;
    insta::assert_snapshot!(undrained, @r"
    nothing changed: lvs-1 is not drained as a real server
    warning: lvs-1 is still drained as a director; to end that, run `lvsctl undrain --director lvs-1`
    ");
    assert_eq!(fleet.agent.recorded.lock().unwrap().call_count, 2, "DrainDirector was called");
}

#[tokio::test(flavor = "multi_thread")]
async fn rollback_without_a_number_undoes_the_last_change_only() {
    let fleet = Fleet::with_document(DOCUMENT).await;
    let history = |revisions: &[(u64, &str)]| {
        let revisions = revisions.iter().map(|&(revision, message)| v1::Revision {
            revision,
            author: "operator/ann".into(),
            message: message.into(),
            ..Default::default()
        });
        let response = v1::HistoryResponse { revisions: revisions.collect(), ..Default::default() };
        fleet.agent.script.respond(response);
    };
    let applied = || {
        let request = fleet.agent.recorded.lock().unwrap().last_apply.clone().unwrap();
        (request.message, request.expected_revision)
    };
    history(&[(3, "new port"), (2, ""), (1, "")]);
    let output = fleet.succeed("rollback").await;
    let announced = "rolling back to revision 2, undoing revision 3 by operator/ann: new port\n";
    assert!(output.contains(announced), "{output}");
    assert_eq!(applied(), ("rollback to revision 2".to_owned(), Some(3)));

    history(&[(3, ""), (1, "")]);
    fleet.agent.script.fail::<v1::ApplyResponse>(Status::aborted("at revision 4, not 3"));
    let conflict = fleet.run("rollback").await;
    assert_eq!((conflict.code, applied().0.as_str()), (5, "rollback to revision 1"));
    assert!(conflict.stderr.contains("run `lvsctl rollback 1`"), "{}", conflict.stderr);

    history(&[(1, "")]);
    assert_eq!(fleet.run("rollback").await.code, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn rollback_prints_its_outages_and_needs_no_plan() {
    let fleet = Fleet::with_document(DOCUMENT).await;
    let outages = vec!["vips/mail: removed".to_owned()];
    fleet.agent.script.respond(v1::PlanResponse { outages, ..Default::default() });
    let output = fleet.succeed("rollback 1").await;
    assert!(output.contains("OUTAGE: vips/mail: removed\n"), "{output}");

    fleet.agent.recorded.lock().unwrap().last_apply = None;
    fleet.agent.script.fail::<v1::PlanResponse>(Status::internal("no plan"));
    let output = fleet.succeed("rollback 1").await;
    assert!(output.contains("not checked for outages"), "{output}");
    assert!(fleet.agent.recorded.lock().unwrap().last_apply.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn export_without_the_agent_config_fails_for_a_director_with_tracking_or_scripts() {
    let fleet = Fleet::with_document(DOCUMENT).await;
    let (_directory, config) = write_temp_file("");
    let mut status = pair_status();
    let process =
        v1::TrackedItem { kind: "process".into(), name: "haproxy".into(), ..Default::default() };
    status.nodes[0].tracked = vec![process];
    let mut with_scripts = status.clone();
    with_scripts.nodes[1].has_notify_scripts = true;
    for (status, options, lost) in [
        (&status, "--node lvs-1".to_owned(), Some("the tracking of lvs-1")),
        (&status, "--node lvs-1 --no-strict".to_owned(), None),
        (&status, "--node lvs-2".to_owned(), None),
        (&with_scripts, "--node lvs-2".to_owned(), Some("the notify scripts of lvs-2")),
        (&status, format!("--node lvs-1 --agent-config {config}"), None),
    ] {
        fleet.agent.script.respond(status.clone());
        let output = fleet.run(&format!("export keepalived {options}")).await;
        assert!(output.stdout.contains("vrrp_instance"), "{options}: {}", output.stderr);
        assert_eq!(output.code, if lost.is_some() { 3 } else { 0 }, "{options}: {}", output.stderr);
        assert!(lost.is_none_or(|it| output.stderr.contains(it)), "{}", output.stderr);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn explain_of_a_vip_group_gives_each_directors_standing() {
    let document = "fleet: {name: blue, no_quorum: auto}\nvips:\n\
        - {name: www, addresses: [192.0.2.100], interface: eth0, preference: [lvs-1], vrrp: {vrid: 51}}\n";
    let fleet = Fleet::with_document(document).await;
    let explain = async |arguments: &str, status: v1::StatusResponse| {
        fleet.agent.script.fail::<v1::ExplainResponse>(Status::not_found("no such service"));
        fleet.agent.script.respond(status);
        fleet.run(&format!("explain {arguments}")).await
    };
    let healthy = explain("www", pair_status()).await.stdout;
    insta::assert_snapshot!(healthy, @r"
    VIP group www  192.0.2.100, 2001:db8::1  serving

    lvs-2  holder
      a majority of the voters has elected it, and renews its lease
      lvs-1 is first in `preference`, but `failback` is `never`; `lvsctl failover --to lvs-1` moves the VIPs
    lvs-1  standby

    if lvs-2 fails: lvs-1 takes over
    ");

    let mut status = pair_status();
    status.nodes[0].state = "not ready".into();
    status.nodes[0].unready = "a tracked process fails: not running".into();
    status.nodes[0].tracked = vec![v1::TrackedItem {
        kind: "process".into(),
        name: "haproxy".into(),
        result: "failing".into(),
        reason: "not running".into(),
        ..Default::default()
    }];
    status.nodes[1].state = "holder".into();
    status.nodes[1].state_since_unix_ms = 60_000;
    status.nodes[1].failure_outage = "the standby is not ready".into();
    let failing = explain("2001:DB8:0::1", status.clone()).await.stdout;
    insta::assert_snapshot!(failing, @r"
    VIP group www  192.0.2.100, 2001:db8::1  serving

    lvs-2  holder since 1970-01-01T00:01:00Z
      a majority of the voters has elected it, and renews its lease
      no other director is ready
    lvs-1  not ready
      a tracked process fails: not running
      tracked process haproxy is failing

    if lvs-2 fails: an outage: the standby is not ready
    ");
    let fields = explain("www -o jsonpath={.directors[*].state}", status).await.stdout;
    assert_eq!(fields, "holder not ready\n");

    let mut alone = pair_status();
    alone.nodes[0].reachable = false;
    alone.vips[0].authority = "sticky".into();
    let alone = explain("www", alone).await.stdout;
    assert!(alone.contains("which `no_quorum: auto` allows"), "{alone}");
    assert!(alone.contains("lvs-1  unreachable\n"), "{alone}");

    let unknown = explain("wwww", pair_status()).await;
    assert_eq!(unknown.code, 4);
    assert!(unknown.stderr.contains("did you mean `www`?"), "{}", unknown.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn simulate_without_a_file_asks_the_agent() {
    let fleet = Fleet::start().await;
    let outage = "no other director can hold the VIPs".to_owned();
    let simulation = Some(v1::Simulation { voters: 2, outage, ..Default::default() });
    fleet.agent.script.respond(v1::PlanResponse { simulation, ..Default::default() });
    assert_eq!(
        fleet.succeed("simulate --kill lvs-1").await,
        "holder  none\nvoters  0 of 2 alive\noutage  no other director can hold the VIPs\n"
    );
    assert_eq!(fleet.run("simulate --node lvs-1=192.0.2.1").await.code, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn wait_ends_with_the_final_progress() {
    let fleet = Fleet::with_document(DOCUMENT).await;
    for converged in [false, true] {
        let node = v1::NodeStatus { reachable: true, converged, revision: 4, ..Default::default() };
        fleet.agent.script.respond(v1::StatusResponse {
            revision: 4,
            nodes: vec![node],
            ..Default::default()
        });
    }
    let (_directory, path) = write_temp_file(DOCUMENT);
    let progress = fleet.run(&format!("apply -f {path} --wait applied")).await.stderr;
    assert!(progress.ends_with("0 of 1 nodes\nrevision 4 applied on 1 of 1 nodes\n"), "{progress}");
}

#[tokio::test(flavor = "multi_thread")]
async fn edit_retries_conflicts_until_the_timeout() {
    for (conflicts, timeout, code) in [(6, "1m", 0), (1000, "3s", 5)] {
        let fleet = Fleet::with_document(DOCUMENT).await;
        for _ in 0..conflicts {
            fleet.agent.script.fail::<v1::ApplyResponse>(Status::aborted("stale revision"));
        }
        let output = fleet.run(&format!("service set web scheduler=rr --timeout {timeout}")).await;
        assert_eq!(output.code, code, "{}", output.stderr);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_server_is_not_drained_while_the_holder_still_gives_it_a_weight() {
    for (weight, code) in [(1, 8), (0, 0)] {
        let fleet = Fleet::start().await;
        let script = &fleet.agent.script;
        script.respond(v1::DrainResponse {
            real_servers: vec!["192.168.3.3:80".into()],
            ..Default::default()
        });
        for _ in 0..2 {
            let vips = vec![v1::VipStatus { holder: "lvs-1".into(), ..Default::default() }];
            script.respond(v1::StatusResponse { vips, ..Default::default() });
            let destinations = vec![v1::IpvsDestination {
                address: "192.168.3.3".into(),
                port: 80,
                weight,
                ..Default::default()
            }];
            let service = v1::IpvsService {
                protocol: 6,
                address: "192.168.3.100".into(),
                port: 80,
                destinations,
                ..Default::default()
            };
            script.respond(v1::ListIpvsResponse { services: vec![service], ..Default::default() });
        }
        let output = fleet.run("drain rs-1 --wait --deadline 1ms").await;
        assert_eq!(output.code, code, "{}", output.stderr);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn director_that_no_group_prefers_can_be_exported() {
    let fleet = Fleet::with_document(&DOCUMENT.replace("eth0", "eth0, preference: [lvs-2]")).await;
    assert!(fleet.succeed("export keepalived --node lvs-1").await.contains("vrrp_instance"));
    assert_eq!(fleet.run("export keepalived --node lvs-9").await.code, 4);
}

#[tokio::test]
async fn another_programs_otel_setting_only_causes_a_warning() {
    let fleet = Fleet::with_document(DOCUMENT).await;
    let mut command = crate::lvsctl_command(&["--insecure", "--endpoint", &fleet.endpoint, "get"]);
    command.env("OTEL_TRACES_EXPORTER", "otlp,console");
    let output = crate::run_command(command).await;
    assert_eq!(output.code, 0, "{}", output.stderr);
    assert!(output.stderr.starts_with("warning: cannot export"), "{}", output.stderr);
}

#[tokio::test]
async fn read_goes_to_the_next_endpoint_if_its_agent_dies() {
    let fleet = Fleet::with_document(DOCUMENT).await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let dying = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        let _connection = listener.accept().await;
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
    });
    let output =
        run_lvsctl(&["--insecure", "--endpoint", &dying, "--endpoint", &fleet.endpoint, "get"])
            .await;
    assert_eq!(output.code, 0, "{}", output.stderr);
}

#[tokio::test]
async fn first_mistakes_with_vips_get_a_hint() {
    let fleet = Fleet::with_document(DOCUMENT).await;
    for (line, hint) in [
        ("vip add www 192.0.2.9 interface=eth0", "hint: add vrrp.vrid=N"),
        ("vip list", "hint: use `lvsctl vip status`"),
        ("service list", "hint: use `lvsctl get services`"),
    ] {
        let stderr = fleet.run(line).await.stderr;
        assert!(stderr.contains(hint), "{line}: {stderr}");
    }
}

#[tokio::test]
async fn empty_standard_input_is_rejected() {
    let stderr = run_lvsctl(&["lint", "-f", "-"]).await.stderr;
    assert!(stderr.contains("it is empty"), "{stderr}");
}

#[tokio::test]
async fn huge_file_is_not_read_as_a_snapshot() {
    let (_directory, path) = write_temp_file("");
    std::fs::File::create(&path).unwrap().set_len((1 << 30) + 1).unwrap();
    let stderr = run_lvsctl(&["snapshot", "inspect", &path]).await.stderr;
    assert!(stderr.contains("smaller than 1 GiB"), "{stderr}");
}
