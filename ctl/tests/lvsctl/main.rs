//! Tests of the `lvsctl` binary against a mock agent.

#![expect(clippy::unwrap_used, reason = "a test program")]

mod agent;
mod changes;
mod contexts;
mod failover_sets;
mod fleet;
mod habits;
mod import;
mod long_lists;
mod on_call;
mod outcomes;
mod released;
mod script;
mod tls;

use std::path::{Path, PathBuf};
use std::process::Stdio;

use lvsmesh_proto::v1;
use prost::Message as _;
use tokio::process::Command;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Status};

use agent::{Behaviour, start_agent, unused_address};

struct RunOutput {
    code: i32,
    stdout: String,
    stderr: String,
}

fn lvsctl_command(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_lvsctl"));
    command.args(arguments).env_clear().stdin(Stdio::null());
    command
}

async fn run_lvsctl(arguments: &[&str]) -> RunOutput {
    run_command(lvsctl_command(arguments)).await
}

async fn run_command(mut command: Command) -> RunOutput {
    let output = command.output().await.unwrap();
    RunOutput {
        code: output.status.code().unwrap(),
        stdout: String::from_utf8(output.stdout).unwrap(),
        stderr: String::from_utf8(output.stderr).unwrap(),
    }
}

const DOCUMENT: &str = "\
fleet: {name: blue}
vips:
- {name: web, addresses: [192.168.3.100], interface: eth0, vrrp: {vrid: 51}}
pools:
- {name: web, check: none, real_servers: [{address: 192.168.3.3, port: 80}]}
services:
- {name: web, vip: web, port: 80, protocol: tcp, pool: web}
";

fn write_temp_file(text: &str) -> (tempfile::TempDir, String) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("lvs.yaml");
    std::fs::write(&path, text).unwrap();
    (directory, path.to_str().unwrap().to_owned())
}

fn write_file(directory: &Path, name: &str, text: &str) -> PathBuf {
    let path = directory.join(name);
    std::fs::write(&path, text).unwrap();
    path
}

fn status_with(code: Code, message: &str, trailer: (&'static str, Vec<u8>)) -> Box<Status> {
    let mut metadata = MetadataMap::new();
    if trailer.0.ends_with("-bin") {
        metadata.insert_bin(trailer.0, MetadataValue::from_bytes(&trailer.1));
    } else {
        metadata.insert(trailer.0, MetadataValue::try_from(trailer.1).unwrap());
    }
    Box::new(Status::with_metadata(code, message, metadata))
}

fn failing_with(code: Code, message: &str, trailer: (&'static str, Vec<u8>)) -> Behaviour {
    Behaviour::Fails(status_with(code, message, trailer))
}

fn failing_with_no_quorum() -> Behaviour {
    failing_with(
        Code::Unavailable,
        "no leader was found",
        ("lvsmesh-reason", b"no-quorum".to_vec()),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_sends_document_and_prints_changes() {
    let (agent, recorded) = start_agent(Behaviour::Healthy).await;
    let (_directory, path) = write_temp_file(DOCUMENT);
    let connection = ["--insecure", "--endpoint", &agent];
    let applied = run_lvsctl(
        &[&connection[..], &["apply", "-f", &path, "-m", "first", "--expected-revision", "3"]]
            .concat(),
    )
    .await;
    assert_eq!(
        (applied.code, applied.stdout.as_str()),
        (0, "revision 4: 1 change\n  services/web: added\n"),
        "{}",
        applied.stderr
    );
    let request = recorded.lock().unwrap().last_apply.take().unwrap();
    assert_eq!(request.expected_revision, Some(3));
    assert_eq!((request.message.as_str(), request.dry_run), ("first", false));
    assert_eq!(request.document.unwrap().services[0].name, "web");
    assert!(request.unverified_author.contains('@'), "{}", request.unverified_author);

    let pending =
        run_lvsctl(&[&connection[..], &["apply", "-f", &path, "--dry-run", "-o", "json"]].concat())
            .await;
    assert_eq!(pending.code, 3, "{}", pending.stderr);
    let json: serde_json::Value = serde_json::from_str(&pending.stdout).unwrap();
    assert_eq!(json["dry_run"], true);
    assert!(recorded.lock().unwrap().last_apply.take().unwrap().dry_run);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_document_is_rejected_without_calling_agent() {
    let (agent, recorded) = start_agent(Behaviour::Healthy).await;
    let (_directory, path) = write_temp_file(&DOCUMENT.replace("protocol: tcp", "protocol: tcpp"));
    let refused = run_lvsctl(&["--insecure", "--endpoint", &agent, "apply", "-f", &path]).await;
    assert_eq!((refused.code, refused.stdout.as_str()), (1, ""));
    assert!(refused.stderr.contains("services[0].protocol: "), "{}", refused.stderr);
    assert_eq!(recorded.lock().unwrap().call_count, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn conflict_exits_with_5_and_lists_newer_revisions() {
    let revision = v1::Revision {
        revision: 4,
        author: "operator/ann".into(),
        changes: vec!["services/web: scheduler wlc -> rr".into()],
        ..v1::Revision::default()
    };
    let newer =
        v1::HistoryResponse { revisions: vec![revision], ..Default::default() }.encode_to_vec();
    let (agent, recorded) = start_agent(Behaviour::RefusesChanges(status_with(
        Code::Aborted,
        "at revision 4, not 3",
        ("lvsmesh-conflict-bin", newer),
    )))
    .await;
    let (other, other_recorded) = start_agent(Behaviour::Healthy).await;
    let (_directory, path) = write_temp_file(DOCUMENT);
    let output = run_lvsctl(&[
        "--insecure",
        "--endpoint",
        &agent,
        "--endpoint",
        &other,
        "apply",
        "-f",
        &path,
        "--expected-revision=3",
    ])
    .await;
    assert_eq!(output.code, 5);
    assert!(
        output.stderr.contains("operator/ann") && output.stderr.contains("wlc -> rr"),
        "{}",
        output.stderr
    );
    assert_eq!(
        (recorded.lock().unwrap().apply_count, other_recorded.lock().unwrap().apply_count),
        (1, 0),
        "no is no"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn status_without_quorum_is_printed_and_exits_with_6() {
    let (agent, _) = start_agent(Behaviour::NoQuorum).await;
    let output = run_lvsctl(&["--insecure", "--endpoint", &agent, "status"]).await;
    assert_eq!(output.code, 6);
    assert!(
        output.stdout.contains("no quorum") && output.stdout.contains("fleet     blue"),
        "{}",
        output.stdout
    );
    assert!(output.stderr.starts_with("error: no quorum"), "{}", output.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn editing_commands_are_based_on_the_agents_current_document() {
    let (agent, recorded) = start_agent(Behaviour::Healthy).await;
    let connection = ["--insecure", "--endpoint", &agent];
    let (_directory, path) = write_temp_file(DOCUMENT);
    let applied = || recorded.lock().unwrap().last_apply.clone().unwrap();
    assert_eq!(run_lvsctl(&[&connection[..], &["apply", "-f", &path]].concat()).await.code, 0);

    let edit = async |editor: &str| {
        let mut command = lvsctl_command(&[&connection[..], &["edit"]].concat());
        command.env("EDITOR", editor);
        run_command(command).await
    };
    let unedited = edit("true").await;
    assert_eq!(
        (unedited.code, unedited.stdout.contains("no edits")),
        (0, true),
        "{}",
        unedited.stderr
    );
    assert_eq!(recorded.lock().unwrap().apply_count, 1, "nothing was sent");
    let edited = edit("sed -i s/192.168.3.100/192.168.3.200/").await;
    assert_eq!(edited.code, 0, "{}", edited.stderr);
    let request = applied();
    assert_eq!(request.document.unwrap().vips[0].addresses, ["192.168.3.200"]);
    assert_eq!(request.expected_revision, Some(4), "somebody else's change is not undone");
    let broken = edit("sed -i s/scheduler:/schedluer:/").await;
    assert_eq!(broken.code, 1);
    assert!(broken.stderr.contains("did you mean \"scheduler\""), "{}", broken.stderr);
    let (_, saved_path) = broken.stderr.split_once("your edits are saved in ").unwrap();
    let saved_path = saved_path.lines().next().unwrap().trim();
    assert!(std::fs::read_to_string(saved_path).unwrap().contains("schedluer"));
    std::fs::remove_file(saved_path).unwrap();

    let set = ["realserver", "set", "192.168.3.3", "--weight", "0"];
    let drained = run_lvsctl(&[&connection[..], &set].concat()).await;
    assert_eq!(drained.code, 0, "{}", drained.stderr);
    let request = applied();
    assert_eq!(request.message, "weight of 192.168.3.3 to 0");

    let diff = async |more: &[&str]| run_lvsctl(&[&connection[..], &["diff"], more].concat()).await;
    assert_eq!(diff(&["3", "4"]).await.code, 0);
    let differs = diff(&["-f", &path]).await;
    assert_eq!(differs.code, 3, "{}", differs.stderr);
    assert!(differs.stdout.contains("192.168.3.200"), "{}", differs.stdout);

    let rolled_back = run_lvsctl(&[&connection[..], &["rollback", "2"]].concat()).await;
    assert_eq!(
        (rolled_back.code, applied().message),
        (0, "rollback to revision 2".to_owned()),
        "{}",
        rolled_back.stderr
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn degraded_status_is_printed_and_exits_with_3() {
    let (agent, _) = start_agent(Behaviour::NodeUnreachable).await;
    let output = run_lvsctl(&["--insecure", "--endpoint", &agent, "status"]).await;
    assert_eq!(output.code, 3, "{}", output.stderr);
    assert!(output.stdout.contains("fleet     blue"), "{}", output.stdout);
    assert_eq!(output.stderr, "degraded: node rs-1 is unreachable\n");
}

/// In the mock fleet, `lvs-2` does not implement `Examine`, and `rs-1` is unreachable.
#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_an_unreachable_node_as_a_finding() {
    let (agent, _) = start_agent(Behaviour::NodeUnreachable).await;
    let doctor = async |more: &[&str]| {
        run_lvsctl(&[&["--insecure", "--endpoint", &agent, "doctor"], more].concat()).await
    };
    let all = doctor(&["--all"]).await;
    assert_eq!((all.code, all.stderr.as_str()), (3, ""));
    let lines: Vec<&str> = all.stdout.lines().collect();
    let [unreachable, count] = lines.as_slice() else { panic!("{}", all.stdout) };
    assert!(unreachable.starts_with("fault: rs-1: its agent is unreachable"), "{unreachable}");
    assert_eq!(*count, "3 nodes: 1 fault");
    let healthy = doctor(&["lvs-1"]).await;
    assert_eq!((healthy.code, healthy.stdout.as_str()), (0, "lvs-1: healthy\n"));
    assert_eq!(doctor(&["lvs-9"]).await.code, 4);
    assert_eq!(doctor(&["lvs-1", "--all"]).await.code, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn change_is_not_retried_on_another_agent_when_its_commit_is_uncertain() {
    let unconfirmed = ("lvsmesh-reason", b"unconfirmed".to_vec());
    let (partitioned, recorded) = start_agent(Behaviour::RefusesChanges(status_with(
        Code::Unavailable,
        "not confirmed",
        unconfirmed,
    )))
    .await;
    let (healthy, other_recorded) = start_agent(Behaviour::Healthy).await;
    let (_directory, path) = write_temp_file(DOCUMENT);
    let endpoints = ["--insecure", "--endpoint", &partitioned, "--endpoint", &healthy];
    let output = run_lvsctl(&[&endpoints[..], &["apply", "-f", &path]].concat()).await;
    assert_eq!(output.code, 8, "{}", output.stderr);
    assert!(output.stderr.contains("not confirmed"), "{}", output.stderr);
    assert_eq!(
        (recorded.lock().unwrap().apply_count, other_recorded.lock().unwrap().apply_count),
        (1, 0)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn endpoints_are_tried_in_order() {
    let (healthy, recorded) = start_agent(Behaviour::Healthy).await;
    let (without_quorum, _) = start_agent(failing_with_no_quorum()).await;
    let endpoints = format!("{},{without_quorum},{healthy}", unused_address().await);
    let mut command = lvsctl_command(&["--insecure", "failover", "--to", "lvs-2"]);
    command.env("LVSCTL_ENDPOINTS", &endpoints);
    let moved = run_command(command).await;
    assert_eq!(
        moved.stdout, "the VIPs moved from `lvs-1` to `lvs-2` (epoch 5)\n",
        "{}",
        moved.stderr
    );
    // One move, and then the document and the status for the warnings about connections.
    assert_eq!((moved.code, recorded.lock().unwrap().call_count), (0, 3));

    let all_failing = run_lvsctl(&[
        "--insecure",
        "--endpoint",
        &unused_address().await,
        "--endpoint",
        &without_quorum,
        "failover",
    ])
    .await;
    assert_eq!(all_failing.code, 6, "{}", all_failing.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_connection_exits_with_1_and_timeout_with_8() {
    let down = run_lvsctl(&["--insecure", "--endpoint", &unused_address().await, "status"]).await;
    assert_eq!(down.code, 1);
    assert!(down.stderr.contains("cannot reach an agent: 127.0.0.1:"), "{}", down.stderr);
    assert!(down.stderr.contains("onnection refused"), "{}", down.stderr);

    let (hanging, _) = start_agent(Behaviour::Hangs).await;
    let timed_out =
        run_lvsctl(&["--insecure", "--endpoint", &hanging, "--timeout", "200ms", "history"]).await;
    assert_eq!(timed_out.code, 8, "{}", timed_out.stderr);
    let directory = tempfile::tempdir().unwrap();
    let name = directory.path().join("fleet.snapshot").display().to_string();
    let connection = ["--insecure", "--endpoint", &hanging, "--timeout", "200ms"];
    let timed_out = run_lvsctl(&[&connection[..], &["snapshot", "save", &name]].concat()).await;
    assert_eq!(timed_out.code, 8, "{}", timed_out.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn node_remove_requires_yes_without_terminal() {
    let (agent, recorded) = start_agent(Behaviour::Healthy).await;
    let remove = async |more: &[&str]| {
        run_lvsctl(&[&["--insecure", "--endpoint", &agent, "node", "remove"], more].concat()).await
    };
    let refused = remove(&["rs-1"]).await;
    assert_eq!(refused.code, 1, "{}", refused.stderr);
    let unknown = remove(&["web-1"]).await;
    assert_eq!(unknown.code, 4, "{}", unknown.stderr);
    assert!(unknown.stderr.contains("node `web-1` not found"), "{}", unknown.stderr);
    let before = recorded.lock().unwrap().call_count;
    let removed = remove(&["rs-1", "--yes"]).await;
    assert_eq!(
        (removed.code, recorded.lock().unwrap().call_count - before),
        (0, 1),
        "{}",
        removed.stderr
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn token_create_prints_join_command() {
    let (agent, _) = start_agent(Behaviour::Healthy).await;
    let create = async |more: &[&str]| {
        run_lvsctl(&[&["--insecure", "--endpoint", &agent, "token", "create"], more].concat()).await
    };
    let created = create(&[]).await;
    assert_eq!(
        created.stdout, "lvs-agent join 192.0.2.1 --token lvsmesh-aqcd2mzw-x-y --start\n",
        "{}",
        created.stderr
    );
    let arguments = ["--roles", "director,realserver", "--uses", "3", "--for", "2s", "-o", "yaml"];
    let created = create(&arguments).await;
    for line in ["uses: 3", "end_unix_ms: 2000", "names: \"\"", "- director", "- realserver"] {
        assert!(
            created.stdout.lines().any(|found| found.trim() == line),
            "no {line}:\n{}",
            created.stdout
        );
    }
    assert_eq!(create(&["--for", "soon"]).await.code, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn status_watch_prints_each_update_and_reconnects() {
    let (agent, _) = start_agent(Behaviour::Healthy).await;
    let output = run_lvsctl(&["--insecure", "--endpoint", &agent, "status", "--watch"]).await;
    assert_eq!(output.code, 9, "{}", output.stderr);
    let revisions: Vec<&str> =
        output.stdout.lines().filter(|line| line.starts_with("revision")).collect();
    assert_eq!(revisions, ["revision  1", "revision  2", "revision  3"]);
    assert!(
        output.stderr.contains("the output is stale") && output.stderr.contains("withdrawn"),
        "{}",
        output.stderr
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn top_prints_n_samples_and_reconnects() {
    let (agent, _) = start_agent(Behaviour::Healthy).await;
    let connection = ["--insecure", "--endpoint", &agent, "top"];
    let once = run_lvsctl(&[&connection[..], &["--once"]].concat()).await;
    assert_eq!(once.code, 0, "{}", once.stderr);
    assert!(once.stdout.starts_with("blue: no services yet, nothing to do"), "{}", once.stdout);

    // The agent ends the stream after three samples.
    let four = run_lvsctl(&[&connection[..], &["-n", "4", "-o", "json"]].concat()).await;
    assert_eq!(four.code, 0, "{}", four.stderr);
    let times = four.stdout.lines().map(|line| {
        let value: serde_json::Value = serde_json::from_str(line).unwrap();
        value["unix_ms"].as_u64().unwrap()
    });
    assert_eq!(times.collect::<Vec<_>>(), [1000, 3000, 5000, 1000]);

    let dead_endpoint = unused_address().await;
    let unreachable =
        run_lvsctl(&["--insecure", "--endpoint", &dead_endpoint, "top", "--once"]).await;
    assert_eq!(unreachable.code, 1, "{}", unreachable.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn traceparent_is_propagated_to_agent() {
    let (agent, recorded) = start_agent(Behaviour::Healthy).await;
    let trace = "4bf92f3577b34da6a3ce929d0e0e4736";
    let mut command = lvsctl_command(&["--insecure", "--endpoint", &agent, "version"]);
    command.env("TRACEPARENT", format!("00-{trace}-00f067aa0ba902b7-01"));
    assert_eq!(run_command(command).await.code, 0);
    let propagated = recorded.lock().unwrap().traceparent.take().unwrap();
    assert!(propagated.starts_with(&format!("00-{trace}-")), "{propagated}");
    assert!(
        !propagated.contains("00f067aa0ba902b7"),
        "its own span comes in between: {propagated}"
    );

    assert_eq!(run_lvsctl(&["--insecure", "--endpoint", &agent, "version"]).await.code, 0);
    assert_eq!(recorded.lock().unwrap().traceparent, None, "nobody asked for a trace");
}

#[tokio::test(flavor = "multi_thread")]
async fn ipvs_subcommands_query_the_named_node_or_all_directors() {
    let (agent, recorded) = start_agent(Behaviour::Healthy).await;
    let connection = ["--insecure", "--endpoint", &agent];
    let lvsctl = async |more: &[&str]| run_lvsctl(&[&connection[..], more].concat()).await;

    let conns = lvsctl(&["ipvs", "conns", "--node", "lvs-1"]).await;
    let expected = "\
IPVS connection entries
pro expire state       source             virtual            destination
TCP 14:59  ESTABLISHED 192.0.2.9:1        192.0.2.1:80       192.0.2.3:80
TCP 14:59  ESTABLISHED 192.0.2.9:2        192.0.2.1:80       192.0.2.3:80
";
    assert_eq!((conns.code, conns.stdout.as_str()), (0, expected), "{}", conns.stderr);

    let timeouts = lvsctl(&["ipvs", "timeouts"]).await;
    assert_eq!(timeouts.stdout, "Timeout (tcp tcpfin udp): 900 120 300\n");
    let timeouts = lvsctl(&["ipvs", "timeouts", "--all"]).await;
    assert_eq!(
        timeouts.stdout,
        "lvs-1: Timeout (tcp tcpfin udp): 900 120 300\nlvs-2: Timeout (tcp tcpfin udp): 900 120 300\n"
    );
    let json = lvsctl(&["ipvs", "stats", "--all", "-o", "json"]).await;
    let parsed: serde_json::Value = serde_json::from_str(&json.stdout).unwrap();
    assert_eq!(parsed["nodes"].as_array().map(Vec::len), Some(2), "{parsed}");
    assert!(parsed["merged"]["services"].is_array(), "{parsed}");

    let zeroed = lvsctl(&["ipvs", "zero", "--all", "-f", "7"]).await;
    assert_eq!(
        zeroed.stdout,
        "zeroed the counters of node `lvs-1`\nzeroed the counters of node `lvs-2`\n"
    );
    let all = lvsctl(&["ipvs", "zero", "--node", "lvs-1"]).await;
    assert_eq!(all.code, 0, "{}", all.stderr);
    let mark = v1::IpvsService { mark: 7, ..Default::default() };
    assert_eq!(recorded.lock().unwrap().zeroed_services, [Some(mark.clone()), Some(mark), None]);
    for invalid in [["-t", "www:80"], ["-f", "0"]] {
        let refused = lvsctl(&[&["ipvs", "zero"], &invalid[..]].concat()).await;
        assert_eq!(refused.code, 2, "{}", refused.stderr);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ipvs_restore_adds_entries_and_reports_conflicting_ones() {
    let (agent, recorded) = start_agent(Behaviour::Healthy).await;
    let connection = ["--insecure", "--endpoint", &agent, "ipvs", "restore", "-f"];
    let (_directory, path) = write_temp_file("-A -t 192.0.2.1:80 -s rr\n");
    let restore =
        async |more: &[&str]| run_lvsctl(&[&connection[..], &[&path], more].concat()).await;

    let restored = restore(&["--node", "lvs-1"]).await;
    assert_eq!(
        (restored.code, restored.stdout.as_str()),
        (0, "add 192.0.2.1\nnode `lvs-1`: 1 added, 0 already present\n"),
        "{}",
        restored.stderr
    );
    let dry_run = restore(&["--node", "lvs-1", "--dry-run"]).await;
    assert_eq!((dry_run.code, dry_run.stdout.starts_with("would add 192.0.2.1\n")), (3, true));
    let kept = restore(&["--node", "full"]).await;
    assert_eq!(kept.code, 1);
    assert!(kept.stderr.contains("tcp 192.0.2.1:80: stands"), "{}", kept.stderr);

    let calls = recorded.lock().unwrap().call_count;
    let (_directory, path) =
        write_temp_file("-A -t 192.0.2.1:80\n-a -t 192.0.2.2:80 -r 192.0.2.3\n-C\n");
    let faulty = run_lvsctl(&[&connection[..], &[&path, "--node", "lvs-1"]].concat()).await;
    assert_eq!(faulty.code, 1);
    for fault in ["line 2: its service has not been added", "line 3: only -A and -a"] {
        assert!(faulty.stderr.contains(fault), "{}", faulty.stderr);
    }
    assert_eq!(recorded.lock().unwrap().call_count, calls, "nobody was asked");
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_file_is_written_only_if_complete() {
    let (endpoint, _) = start_agent(Behaviour::Healthy).await;
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("a.snapshot");
    let name = file.to_str().unwrap();
    let save = ["--endpoint", &endpoint, "--insecure", "snapshot", "save", name, "--stale"];
    let truncated = run_lvsctl(&save).await;
    assert_eq!(truncated.code, 1, "{}", truncated.stderr);
    assert!(
        truncated.stderr.contains("the snapshot from the agent: it is "),
        "{}",
        truncated.stderr
    );
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "half a file is none");

    let saved =
        run_lvsctl(&["--endpoint", &endpoint, "--insecure", "snapshot", "save", name]).await;
    assert_eq!((saved.code, saved.stderr.as_str()), (0, ""), "{}", saved.stdout);
    // `inspect` needs no agent.
    let inspected = run_lvsctl(&["snapshot", "inspect", name, "-o", "json"]).await;
    assert_eq!(inspected.code, 0, "{}", inspected.stderr);
    assert!(inspected.stdout.contains("\"taken_by\": \"lvs-1\""), "{}", inspected.stdout);
    let restored =
        run_lvsctl(&["--endpoint", &endpoint, "--insecure", "snapshot", "restore", name]).await;
    assert_eq!(restored.code, 1, "{}", restored.stdout);
    assert!(restored.stderr.contains("contains no document"), "{}", restored.stderr);
    std::fs::write(&file, "fleet: {name: blue}").unwrap();
    for command in ["inspect", "restore"] {
        let foreign = run_lvsctl(&["snapshot", command, name]).await;
        assert_eq!(foreign.code, 1, "{}", foreign.stdout);
        assert!(foreign.stderr.contains("not an lvsmesh snapshot"), "{}", foreign.stderr);
    }
    let (endpoint, _) = start_agent(failing_with_no_quorum()).await;
    let refused =
        run_lvsctl(&["--endpoint", &endpoint, "--insecure", "snapshot", "save", name]).await;
    assert_eq!(refused.code, 6, "{}", refused.stderr);
}

#[tokio::test]
async fn import_and_export_of_files_work_without_agent() {
    let text = "vrrp_instance V {\n interface eth0\n virtual_router_id 7\n virtual_ipaddress {\n  192.0.2.1\n }\n frob {\n }\n}\n";
    let (directory, path) = write_temp_file(text);
    let report = directory.path().join("report.json");
    let report = report.to_str().unwrap();

    let imported =
        run_lvsctl(&["import", "keepalived", "--no-strict", "--fleet", "blue", &path]).await;
    assert_eq!(imported.code, 0, "{}", imported.stderr);
    assert!(imported.stdout.contains("- \"192.0.2.1\""), "{}", imported.stdout);
    assert!(imported.stderr.contains("lvs.yaml:7  unknown"), "{}", imported.stderr);
    let strict = run_lvsctl(&["import", "keepalived", "--report", report, &path]).await;
    assert_eq!(strict.code, 3, "{}", strict.stderr);
    assert!(strict.stderr.starts_with("error: the import is inexact"), "{}", strict.stderr);
    assert!(std::fs::read_to_string(report).unwrap().contains(r#""fate": "unknown""#));

    let document = write_file(directory.path(), "document.yaml", &imported.stdout);
    let document = document.to_str().unwrap();
    let exported = run_lvsctl(&["export", "keepalived", "--file", document]).await;
    assert_eq!(exported.code, 0, "{}", exported.stderr);
    assert!(exported.stdout.contains("virtual_router_id 7"), "{}", exported.stdout);

    // An empty import prints no document that could be applied by mistake.
    let servers = "virtual_server 192.0.2.9 80 {\n real_server 192.0.2.3 80 {\n }\n}\n";
    let servers = write_file(directory.path(), "servers.conf", servers);
    let servers = servers.to_str().unwrap();
    let empty = run_lvsctl(&["import", "keepalived", "--no-strict", servers]).await;
    assert_eq!((empty.code, empty.stdout.as_str()), (1, ""), "{}", empty.stderr);
    assert!(
        empty.stderr.contains("error: the input contains nothing that can be imported"),
        "{}",
        empty.stderr
    );

    for (arguments, code) in [
        (&["import", "keepalived", "/nowhere/k.conf"][..], 1),
        (&["import", "keepalived"], 2),
        (&["import", "keepalived", "--node", "LVS 1=k.conf"], 2),
        (&["import", "keepalived", "--fleet", "B L", &path], 2),
        (&["import", "ipvsadm", &path], 2),
    ] {
        let refused = run_lvsctl(arguments).await;
        assert_eq!(
            (refused.code, refused.stdout.as_str()),
            (code, ""),
            "{arguments:?}: {}",
            refused.stderr
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn import_kernel_fails_when_the_nodes_ipvs_table_is_empty() {
    let (agent, _) = start_agent(Behaviour::Healthy).await;
    let arguments = ["--insecure", "--endpoint", &agent, "import", "kernel", "--node", "lvs-1"];
    let imported = run_lvsctl(&[&arguments[..], &["--vip-interface", "eth0"]].concat()).await;
    assert_eq!((imported.code, imported.stdout.as_str()), (1, ""), "{}", imported.stderr);
    assert!(imported.stderr.contains("the input is empty"), "{}", imported.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn closed_stdout_is_not_an_error() {
    let (agent, _) = start_agent(Behaviour::Healthy).await;
    let mut command = lvsctl_command(&["--insecure", "--endpoint", &agent, "status"]);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    drop(child.stdout.take());
    let output = child.wait_with_output().await.unwrap();
    assert_eq!((output.status.code(), output.stderr), (Some(0), vec![]));
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_usage_exits_with_2_and_help_with_0() {
    assert_eq!(run_lvsctl(&["aply"]).await.code, 2);
    assert_eq!(run_lvsctl(&["--insecure", "--endpoint", "ftp://x", "status"]).await.code, 2);
    let missing = run_lvsctl(&["--endpoint", "127.0.0.1", "status"]).await;
    assert_eq!(missing.code, 2);
    assert!(missing.stderr.contains("--ca, --cert, --key missing"), "{}", missing.stderr);
    let help = run_lvsctl(&["--help"]).await;
    assert_eq!((help.code, help.stderr.as_str()), (0, ""));
    assert!(help.stdout.contains("Exit codes"), "{}", help.stdout);
}
