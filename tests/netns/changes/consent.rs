//! Harmful and irreversible commands need a typed yes or `--yes`.

use std::io::{Read as _, Write as _};
use std::net::Ipv4Addr;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, Topology};
use lvsmesh_tests::ctl::{CtlOutput, Lvsctl};
use lvsmesh_tests::document::{Document, LVS_1, LVS_2, VIP};
use nix::sys::signal::Signal;

const MISTYPED_VIP: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 110);
const RENUMBER: &str = "vip set web addresses=[192.168.3.110]";

fn run(ctl: &Lvsctl, line: &str) -> CtlOutput {
    ctl.run(&line.split(' ').collect::<Vec<_>>())
}

#[track_caller]
fn succeed(ctl: &Lvsctl, line: &str) -> String {
    run(ctl, line).expect_success()
}

#[track_caller]
fn assert_needs_consent(output: &CtlOutput, harm: &str) {
    let said = format!("{}{}", output.out, output.err);
    assert!(output.code == 1 && said.contains(harm) && said.contains("--yes"), "{output:#?}");
    assert!(!said.contains("[y/N]"), "{output:#?}");
}

fn command_line(ctl: &Lvsctl, line: &str) -> String {
    let lvsctl = ctl.command(&line.split(' ').collect::<Vec<_>>());
    let words = std::iter::once(lvsctl.get_program()).chain(lvsctl.get_args());
    let line: Vec<String> = words.map(|word| format!("'{}'", word.to_string_lossy())).collect();
    line.join(" ")
}

fn spawn_shell_in_terminal(ctl: &Lvsctl, line: &str) -> Child {
    let mut script = Command::new("script");
    script.args(["--quiet", "--return", "--command", line, "/dev/null"]);
    script.env("HOME", &ctl.directory).env("SHELL", "/bin/bash");
    script.stdin(Stdio::piped()).stdout(Stdio::piped());
    ctl.namespace.spawn_process(&mut script).expect("script is installed")
}

/// Types `input` at once, and leaves the terminal open.
fn run_shell_in_terminal(ctl: &Lvsctl, line: &str, input: &str) -> CtlOutput {
    let mut child = spawn_shell_in_terminal(ctl, line);
    let mut keyboard = child.stdin.take().expect("it is piped");
    keyboard.write_all(input.as_bytes()).expect("the terminal is open");
    child.wait_with_output().expect("it was started").into()
}

/// Runs lvsctl in a terminal, and types `answer` after its question.
#[track_caller]
fn answer(ctl: &Lvsctl, line: &str, answer: &str) -> CtlOutput {
    let mut child = spawn_shell_in_terminal(ctl, &command_line(ctl, line));
    let mut keyboard = child.stdin.take().expect("it is piped");
    let mut screen = Vec::new();
    while !screen.ends_with(b"[y/N] ") {
        let mut byte = [0];
        let is_asking = child.stdout.as_mut().expect("it is piped").read_exact(&mut byte).is_ok();
        assert!(is_asking, "{line}: {}", String::from_utf8_lossy(&screen));
        screen.extend(byte);
    }
    keyboard.write_all(answer.as_bytes()).expect("the terminal is open");
    let output = CtlOutput::from(child.wait_with_output().expect("it was started"));
    CtlOutput { out: String::from_utf8_lossy(&screen).into_owned() + &output.out, ..output }
}

fn has_mistyped_vip(ctl: &Lvsctl) -> bool {
    succeed(ctl, "get").contains(&MISTYPED_VIP.to_string())
}

#[test]
fn outage_needs_a_typed_yes_or_the_option_and_so_does_bringing_it_back() {
    let mut cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    cluster.power_off(LVS_2.0);
    let ctl = cluster.ctl(LVS_1.0);
    let outage = format!("no longer serves {VIP}");
    assert_needs_consent(&run(&ctl, RENUMBER), &outage);
    for extra in ["--refuse-outage", "--refuse-outage --dry-run", "--refuse-outage --yes"] {
        let refused = run(&ctl, &format!("{RENUMBER} {extra}"));
        assert!(refused.code == 1 && refused.err.contains(&outage), "{refused:?}");
    }
    let preview = run(&ctl, &format!("{RENUMBER} --dry-run"));
    assert!(preview.code == 3 && preview.err.contains(&outage), "{preview:?}");
    for refusal in ["n\n", "\n", "\x04"] {
        let declined = answer(&ctl, RENUMBER, refusal);
        assert!(declined.code == 1 && declined.out.contains(&outage), "{declined:?}");
    }
    assert!(!has_mistyped_vip(&ctl));
    succeed(&ctl, "vip set web vrrp.vrid=77");

    let typed = answer(&ctl, RENUMBER, "Yes\n");
    assert!(typed.code == 0 && has_mistyped_vip(&ctl), "{typed:?}");
    succeed(&ctl, "rollback -m typo");
    assert_needs_consent(&run(&ctl, "rollback"), "was just rolled back");
    assert!(!has_mistyped_vip(&ctl));

    let with_option = run(&ctl, &format!("{RENUMBER} --yes --confirm-within 1s"));
    assert!(with_option.code == 0 && with_option.err.contains(&outage), "{with_option:?}");
    cluster.wait_for_output(LVS_1.0, "history -n 1", 0, "was rolled back");
    assert_needs_consent(&run(&ctl, "rollback"), "was just rolled back");
    succeed(&ctl, "rollback --yes");
    assert!(has_mistyped_vip(&ctl));
}

#[test]
fn restoring_an_earlier_document_names_its_outages() {
    let cluster = Cluster::start_fleet("strict", Topology::Pair);
    let ctl = cluster.ctl(LVS_1.0);
    let snapshot = ctl.directory.join("before.snapshot");
    succeed(&ctl, &format!("snapshot save {}", snapshot.display()));
    succeed(&ctl, &format!("{RENUMBER} --yes --wait ready"));
    let outage = format!("no longer serves {MISTYPED_VIP}");

    let restore = format!("snapshot restore {}", snapshot.display());
    let declined = answer(&ctl, &restore, "n\n");
    assert!(declined.code == 1 && declined.out.contains(&outage), "{declined:?}");
    let preview = run(&ctl, &format!("{restore} --dry-run"));
    assert!(preview.code == 3 && preview.err.contains(&outage), "{preview:?}");

    let rollback = run(&ctl, "rollback");
    assert!(rollback.code == 0 && rollback.err.contains(&outage), "{rollback:?}");
    assert!(!has_mistyped_vip(&ctl));
}

#[test]
fn terminal_asks_only_about_a_harmless_removal_that_the_command_does_not_name() {
    let cluster = Cluster::start_fleet("strict", Topology::Pair);
    let ctl = cluster.ctl(LVS_1.0);
    succeed(&ctl, "pool add spare check=none");
    for host in [51, 52] {
        succeed(&ctl, &format!("realserver add 192.168.3.{host}:80 --pool spare"));
    }
    let implied = answer(&ctl, "pool set spare real_servers=[]", "n\n");
    assert!(implied.code == 1 && implied.out.contains("remove 2 real servers"), "{implied:?}");
    for line in ["realserver remove 192.168.3.51:80", "pool remove spare"] {
        // A question would wait for ever.
        let line = format!("timeout --foreground 60 {}", command_line(&ctl, line));
        let output = run_shell_in_terminal(&ctl, &line, "");
        assert!(output.code == 0 && !output.out.contains("[y/N]"), "{output:?}");
    }
}

#[test]
fn nobody_is_asked_through_a_pipe_in_the_background_or_before_waiting_input() {
    let cluster = Cluster::start_fleet("strict", Topology::Pair);
    let ctl = cluster.ctl(LVS_1.0);
    let [get, apply, renumber] = ["get", "apply -f -", RENUMBER].map(|it| command_line(&ctl, it));
    for line in [
        format!("{get} | sed s/{VIP}/{MISTYPED_VIP}/ | {apply}"),
        format!("echo y | {renumber}"),
        format!("set -o pipefail; {renumber} 2>&1 | cat"),
        format!("set -m; {renumber} & wait $!"),
    ] {
        assert_needs_consent(&run_shell_in_terminal(&ctl, &line, ""), "OUTAGE: ");
    }
    let line =
        format!("read first; {renumber}; code=$?; read next; echo \"got $next\"; exit $code");
    let output = run_shell_in_terminal(&ctl, &line, "first\nyes\n");
    assert_needs_consent(&output, "got yes");
    assert!(!has_mistyped_vip(&ctl));
}

#[test]
fn irreversible_commands_name_the_fleet_and_change_nothing_without_consent() {
    let mut cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    let ctl = cluster.ctl(LVS_1.0);
    let login = ctl.directory.join("ann.login");
    succeed(&ctl, &format!("operator create ann --role admin -f {}", login.display()));
    for command in ["vip remove web", "node remove lvs-2", "ca rotate"] {
        assert_needs_consent(&run(&ctl, command), "fleet `lab`");
        let output = answer(&ctl, command, "n\n");
        assert!(output.code == 1 && output.out.contains("fleet `lab`"), "{command}: {output:?}");
        assert_eq!(output.out.contains("logins of ann"), command == "ca rotate", "{output:?}");
    }
    assert!(!succeed(&ctl, "history").contains("ca rotate"));

    let agent = cluster.agents.get_mut(LVS_2.0).unwrap();
    agent.stop_with(Signal::SIGTERM);
    assert_needs_consent(&agent.run_subcommand(&["leave"]).into(), "still a member of fleet `lab`");
    // The stopped node has no record of its removal.
    succeed(&ctl, "node remove lvs-2 --yes");
    agent.run_subcommand_ok(&["leave"]);
}

#[test]
fn file_that_would_undo_a_later_change_needs_consent() {
    let cluster = Cluster::start_fleet("strict", Topology::Pair);
    let ctl = cluster.ctl(LVS_1.0);
    let file = succeed(&ctl, "get");
    let with_vrid = |vrid: &str| file.replace("vrid: 51", &format!("vrid: {vrid}"));
    for vrid in ["61", "62"] {
        let _own =
            ctl.apply_without_consent(&with_vrid(vrid), &["-m", "add more"]).expect_success();
    }

    let file = ctl.directory.join("colleague.yaml");
    std::fs::write(&file, with_vrid("70")).unwrap();
    let mut colleague = ctl.command(&["apply", "-f", &file.to_string_lossy()]);
    colleague.env("SUDO_USER", "colleague");
    let output = ctl.namespace.run_inside(|| colleague.output()).unwrap();
    assert_needs_consent(&output.into(), "vips/web");

    succeed(&ctl, "pool add api check.kind=tcp -m later");
    let refused = ctl.apply_without_consent(&with_vrid("63"), &[]);
    assert_needs_consent(&refused, "pools/api");
    assert!(!refused.err.contains("vips/web"), "{refused:#?}");
    succeed(&ctl, "get pools api");

    let unknown = with_vrid("63").replacen("# revision ", "# revision 99", 1);
    let warned = ctl.apply_without_consent(&unknown, &[]);
    assert!(warned.code == 0 && warned.err.contains("not in the history"), "{warned:#?}");
    succeed(&ctl, "pool add api check.kind=tcp");
    let _chosen =
        ctl.apply_without_consent(&succeed(&ctl, "get --revision 1"), &[]).expect_success();
}

#[test]
fn harmless_changes_need_no_option_in_parallel_or_in_a_container() {
    let cluster = Cluster::start_fleet("strict", Topology::Pair);
    let ctl = cluster.ctl(LVS_1.0);
    succeed(&ctl, "pool add web check.kind=tcp");
    succeed(&ctl, "service add http vip=web port=80 pool=web --yes");
    std::thread::scope(|scope| {
        // No machine has these addresses, so each command tries its change for seconds.
        for host in 51..59 {
            let line = format!("realserver add 192.168.3.{host}:80 --pool web");
            let ctl = &ctl;
            scope.spawn(move || succeed(ctl, &line));
        }
    });

    // The leader of the process group is outside this namespace.
    let mut contained = Command::new("unshare");
    contained.args(["--pid", "--fork", "sh", "-c", &command_line(&ctl, "pool add db check=none")]);
    let output = ctl.namespace.run_inside(|| contained.output()).unwrap();
    let _added = CtlOutput::from(output).expect_success();
}

#[test]
fn only_consent_confirms_a_pending_change_as_a_side_effect() {
    let cluster = Cluster::start_fleet("strict", Topology::Pair);
    let ctl = cluster.ctl(LVS_1.0);
    let is_pending = || run(&ctl, "status").out.contains("will be rolled back");
    succeed(&ctl, "vip set web vrrp.vrid=61 --confirm-within 1h");
    assert_needs_consent(&run(&ctl, "pool add api check.kind=tcp"), "awaits confirmation");
    assert!(succeed(&ctl, "vip set web vrrp.vrid=61").contains("nothing changed"));
    assert!(ctl.apply(&succeed(&ctl, "get"), &[]).expect_success().contains("nothing changed"));
    succeed(&ctl, "pool add api check.kind=tcp --confirm-within 1h");
    assert!(is_pending());
    succeed(&ctl, "pool add db check.kind=tcp --yes");
    assert!(!is_pending());
}

#[test]
fn last_server_and_many_removals_need_consent() {
    let cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    let ctl = cluster.ctl(LVS_1.0);
    let document = |unused_pools: usize| {
        let unused: String = (0..unused_pools)
            .map(|it| format!("- {{ name: p{it}, real_servers: [] }}\n"))
            .collect();
        let pools_and_services = format!(
            "services: [{{ name: http, vip: web, port: 80, forwarding: nat, pool: web }}]
pools:
- name: web
  real_servers: [{{ address: 10.9.0.1, port: 80 }}, {{ address: 10.9.0.2, port: 80 }}]
  check: none
  sorry: sorry
- {{ name: sorry, real_servers: [{{ address: 10.9.0.3, port: 80 }}] }}
{unused}"
        );
        Document { pools_and_services, ..cluster.document() }.to_yaml()
    };
    let _applied = ctl.apply_without_consent(&document(21), &[]).expect_success();
    assert_needs_consent(&ctl.apply_without_consent(&document(10), &[]), "remove 11 pools");
    let _ten = ctl.apply_without_consent(&document(11), &[]).expect_success();
    assert_eq!(ctl.apply(&document(0), &["--max-delete", "10"]).code, 1);
    let _allowed =
        ctl.apply_without_consent(&document(0), &["--max-delete", "11"]).expect_success();

    // Of three commands that run at once, only one finds the last server.
    let drains = ["10.9.0.1", "10.9.0.2", "10.9.0.3"].map(|it| (it, ctl.start(&["drain", it])));
    let refused = drains.into_iter().filter_map(|(server, mut drain)| {
        let status = lvsmesh_tests::eventually("the drain ends", Duration::from_secs(30), || {
            drain.try_wait()
        });
        (!status.success()).then_some(server)
    });
    let [last] = refused.collect::<Vec<_>>()[..] else { panic!("{}", run(&ctl, "status").out) };
    for command in [
        format!("drain {last}"),
        format!("override {last} --down"),
        format!("override {last} -w 0"),
    ] {
        assert_needs_consent(&run(&ctl, &command), "service http has no other real server");
    }
    succeed(&ctl, &format!("override {last} -w 2"));
    succeed(&ctl, &format!("drain {last} --for-reboot"));
    succeed(&ctl, &format!("undrain {last}"));
    let accepted = run(&ctl, &format!("drain {last} --yes"));
    assert!(accepted.code == 0 && accepted.err.contains("new clients are refused"), "{accepted:?}");
}
