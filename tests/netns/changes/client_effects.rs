//! A plan's effects on clients, compared with real traffic; and the guards against a change that causes an outage.

use std::io::{Read as _, Write as _};
use std::net::Ipv4Addr;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, Topology};
use lvsmesh_tests::ctl::{CtlOutput, Lvsctl};
use lvsmesh_tests::document::{Document, LVS_1, LVS_2, VIP};
use lvsmesh_tests::probe::{Echo, Prober, probe_once};
use lvsmesh_tests::{Fleet, eventually};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(30);
const MISTYPED_VIP: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 110);
const RENUMBER: [&str; 4] = ["vip", "set", "web", "addresses=[192.168.3.110]"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    None,
    Gap,
    Outage,
}

fn planned_effect(fleet: &Fleet, document: &str) -> Effect {
    let file = fleet.ctl.directory.join("next.yaml");
    std::fs::write(&file, document).expect("the lab's directory is writable");
    let output = fleet.ctl.run(&["plan", "-f", &file.to_string_lossy(), "-o", "json"]);
    assert_eq!(output.code, 3, "{output:?}");
    let plan: Value = serde_json::from_str(&output.out).expect("-o json is JSON");
    let names_vip = |field: &str| plan[field].to_string().contains(&VIP.to_string());
    match (names_vip("outages"), names_vip("gaps")) {
        (true, _) => Effect::Outage,
        (false, true) => Effect::Gap,
        (false, false) => Effect::None,
    }
}

/// Applies `document` while a client sends datagrams. A move counts as a gap, even if it loses none.
fn received_effect(fleet: &Fleet, document: &str) -> Effect {
    let prober = Prober::start_with_interval(Duration::from_millis(5), fleet.client(), VIP);
    eventually("the client is served", TIMEOUT, || {
        prober.current_responder(Duration::from_secs(1))
    });
    let _applied = fleet.ctl.apply(document, &["--wait"]).expect_success();
    // Longer than the longest gap, which is three advert intervals and the skew.
    std::thread::sleep(Duration::from_secs(7));
    let is_served = prober.current_responder(Duration::from_secs(1)).is_some();
    let has_moved = prober.replies().iter().any(|reply| reply.by != LVS_1.0);
    let (_, lost) = prober.finish();
    match (is_served, has_moved || lost > 0) {
        (false, _) => Effect::Outage,
        (true, true) => Effect::Gap,
        (true, false) => Effect::None,
    }
}

/// Each case replaces parts of the document's text.
fn assert_plans_match_traffic(cases: &[(&[(&str, &str)], Effect)]) {
    let fleet = Fleet::start();
    let _echoes = [LVS_1.0, LVS_2.0].map(|name| Echo::start(fleet.lab.node(name)));
    let base =
        Document { extra_vrrp_keys: ", coexist: contest".into(), ..Document::vip_only() }.to_yaml();
    for (replacements, expected) in cases {
        let _restored = fleet.ctl.apply(&base, &["--wait", "ready"]).expect_success();
        fleet.ctl.fail_over(&["--to", LVS_1.0]);
        eventually("the first director serves", TIMEOUT, || {
            probe_once(fleet.client(), VIP).filter(|it| it == LVS_1.0)
        });
        let changed =
            replacements.iter().fold(base.clone(), |text, (old, new)| text.replace(old, new));
        assert_eq!(planned_effect(&fleet, &changed), *expected, "the plan of {replacements:?}");
        assert_eq!(
            received_effect(&fleet, &changed),
            *expected,
            "the traffic during {replacements:?}"
        );
    }
}

#[test]
fn change_that_is_planned_as_harmless_loses_no_datagram() {
    assert_plans_match_traffic(&[
        (&[("192.168.3.100", "192.168.3.100, 192.168.3.110")], Effect::None),
        (&[("vrid: 51", "vrid: 52")], Effect::None),
        (&[("priority: 200", "priority: 100"), ("contest", "yield")], Effect::None),
        (&[("[lvs-1, lvs-2]", "[lvs-2, lvs-1]")], Effect::None),
    ]);
}

#[test]
fn planned_gap_reaches_the_client_and_ends() {
    assert_plans_match_traffic(&[
        (&[("preference: [lvs-1, lvs-2]", "directors: [lvs-2]")], Effect::Gap),
        (&[("name: web", "name: www\n    probe: false")], Effect::Gap),
        (&[("priority: 200", "priority: 1"), ("contest", "yield")], Effect::Gap),
    ]);
}

#[test]
fn planned_outage_reaches_the_client() {
    assert_plans_match_traffic(&[
        (&[("192.168.3.100", "192.168.3.110")], Effect::Outage),
        (&[("eth0", "eth9")], Effect::Outage),
    ]);
}

/// Runs lvsctl in a terminal. With `input`, that is all the input; without, the terminal stays open.
fn run_in_terminal(ctl: &Lvsctl, arguments: &[&str], input: Option<&str>) -> CtlOutput {
    run_shell_in_terminal(ctl, &command_line(ctl, arguments), input)
}

fn command_line(ctl: &Lvsctl, arguments: &[&str]) -> String {
    let lvsctl = ctl.command(arguments);
    let words = std::iter::once(lvsctl.get_program()).chain(lvsctl.get_args());
    let line: Vec<String> = words.map(|word| format!("'{}'", word.to_string_lossy())).collect();
    line.join(" ")
}

fn spawn_shell_in_terminal(ctl: &Lvsctl, line: &str) -> Child {
    let mut script = Command::new("script");
    script.args(["--quiet", "--return", "--command", line, "/dev/null"]);
    script.env("HOME", &ctl.directory).stdin(Stdio::piped()).stdout(Stdio::piped());
    ctl.namespace.spawn_process(&mut script).expect("script is installed")
}

fn run_shell_in_terminal(ctl: &Lvsctl, line: &str, input: Option<&str>) -> CtlOutput {
    let mut child = spawn_shell_in_terminal(ctl, line);
    let mut keyboard = child.stdin.take();
    if let Some(input) = input {
        keyboard.take().expect("it is piped").write_all(input.as_bytes()).expect("script reads");
    }
    child.wait_with_output().expect("script has started").into()
}

fn has_mistyped_vip(ctl: &Lvsctl) -> bool {
    ctl.run(&["get"]).expect_success().contains(&MISTYPED_VIP.to_string())
}

#[test]
fn outage_needs_consent_in_a_terminal_and_is_refused_on_request() {
    let mut cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    cluster.power_off(LVS_2.0);
    let ctl = cluster.ctl(LVS_1.0);
    for extra in
        [&["--refuse-outage"][..], &["--refuse-outage", "--dry-run"], &["--refuse-outage", "--yes"]]
    {
        let refused = ctl.run(&[&RENUMBER, extra].concat());
        assert_eq!(refused.code, 1, "{refused:?}");
        assert!(refused.err.contains(&format!("no longer serves {VIP}")), "{refused:?}");
    }
    let declined = run_in_terminal(&ctl, &RENUMBER, Some("n\n"));
    assert_eq!(declined.code, 1, "{declined:?}");
    assert!(declined.out.contains("an outage in fleet `lab`"), "{declined:?}");
    assert!(!has_mistyped_vip(&ctl));

    let gap = run_in_terminal(
        &ctl,
        &["vip", "set", "web", "vrrp.vrid=77", "--refuse-outage"],
        Some("n\n"),
    );
    assert_eq!(gap.code, 0, "{gap:?}");

    let with_yes = [&RENUMBER[..], &["--yes"]].concat();
    for (arguments, input) in [(&RENUMBER[..], "y\n"), (&RENUMBER, ""), (&with_yes, "n\n")] {
        let accepted = run_in_terminal(&ctl, arguments, Some(input));
        assert!(accepted.code == 0 && has_mistyped_vip(&ctl), "{input:?}: {accepted:?}");
        let undone = run_in_terminal(&ctl, &["rollback"], Some("n\n"));
        assert!(undone.code == 0 && !has_mistyped_vip(&ctl), "{undone:?}");
    }
    let _unasked = ctl.run(&RENUMBER).expect_success();
}

#[test]
fn ctrl_d_after_the_question_refuses_and_a_piped_document_shows_its_outage() {
    let cluster = Cluster::start_fleet("strict", Topology::Pair);
    let ctl = cluster.ctl(LVS_1.0);
    let mut child = spawn_shell_in_terminal(&ctl, &command_line(&ctl, &RENUMBER));
    let mut keyboard = child.stdin.take().unwrap();
    let mut screen = Vec::new();
    while !screen.ends_with(b"[y/N] ") {
        let mut byte = [0];
        child.stdout.as_mut().unwrap().read_exact(&mut byte).unwrap();
        screen.extend(byte);
    }
    keyboard.write_all(b"\x04").unwrap();
    let refused = CtlOutput::from(child.wait_with_output().unwrap());
    assert!(refused.code == 1 && !has_mistyped_vip(&ctl), "{refused:?}");

    let [get, apply] = [&["get"][..], &["apply", "-f", "-"]].map(|it| command_line(&ctl, it));
    let line = format!("{get} | sed s/{VIP}/{MISTYPED_VIP}/ | {apply}");
    let piped = run_shell_in_terminal(&ctl, &line, None);
    assert!(piped.out.contains("OUTAGE: ") && !piped.out.contains("[y/N]"), "{piped:?}");
    assert!(piped.code == 0 && has_mistyped_vip(&ctl), "{piped:?}");
}

#[test]
fn unanswered_prompt_continues_after_a_minute() {
    let cluster = Cluster::start_fleet("strict", Topology::Pair);
    let ctl = cluster.ctl(LVS_1.0);
    let output = run_in_terminal(&ctl, &RENUMBER, None);
    assert!(output.code == 0 && output.out.contains("no answer; continuing"), "{output:?}");
    assert!(has_mistyped_vip(&ctl));
}

#[test]
fn prompt_leaves_the_next_lines_of_a_script_to_the_shell() {
    let cluster = Cluster::start_fleet("strict", Topology::Pair);
    let ctl = cluster.ctl(LVS_1.0);
    let line = format!("{} && read next && echo \"got $next\"", command_line(&ctl, &RENUMBER));
    let output = run_shell_in_terminal(&ctl, &line, Some("uptime\nexit\n"));
    assert!(output.out.contains("Ctrl-C") && output.out.contains("got uptime"), "{output:?}");
    assert!(has_mistyped_vip(&ctl));
}

#[test]
fn prompts_name_the_fleet_and_the_logins_that_a_rotation_ends() {
    let cluster = Cluster::start_fleet("strict", Topology::Pair);
    let ctl = cluster.ctl(LVS_1.0);
    let login = ctl.directory.join("ann.login");
    let _created = ctl
        .run(&["operator", "create", "ann", "--role", "admin", "-f", login.to_str().unwrap()])
        .expect_success();
    for command in ["vip remove web", "node remove lvs-2", "ca rotate"] {
        let output = run_in_terminal(&ctl, &command.split(' ').collect::<Vec<_>>(), Some("n\n"));
        assert!(output.code == 1 && output.out.contains("fleet `lab`"), "{command}: {output:?}");
        assert_eq!(output.out.contains("logins of ann"), command == "ca rotate", "{output:?}");
    }
    assert!(!ctl.run(&["history"]).expect_success().contains("ca rotate"));
    let rotated = run_in_terminal(&ctl, &["ca", "rotate", "--yes"], Some("n\n"));
    assert_eq!(rotated.code, 0, "{rotated:?}");
}
