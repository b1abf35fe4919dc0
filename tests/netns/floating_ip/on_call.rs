//! `lvsctl status` of a real pair fits one screen, and names each cause once.

use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, DIRECTORS, Topology};
use lvsmesh_tests::pair_status::{causes, screen_fault};
use lvsmesh_tests::timing;

use super::{A, B, append_config_and_reload};

/// Waits until `status` on `lvs-1` exits with `code`, fits the screen, starts with `headline`, and has one cause that
/// starts with `cause`, or none. Returns the output.
#[track_caller]
fn wait_for_screen(cluster: &Cluster, code: i32, headline: &str, cause: Option<&str>) -> String {
    let mut last = String::new();
    let screen = timing::poll_until(Duration::from_secs(40), || {
        let run = cluster.ctl(A).run(&["status"]);
        // Stalls depend on the machine's load.
        let lines = run.out.split_inclusive('\n').filter(|line| !line.contains(": longest stall "));
        let screen: String = lines.collect();
        let (fault, found) = (screen_fault(&screen), causes(&screen));
        last = format!("exit code {}, fault {fault:?}\n{screen}{}", run.code, run.err);
        let has_cause = found.len() == usize::from(cause.is_some())
            && found.iter().zip(cause).all(|(found, expected)| found.starts_with(expected));
        let is_expected =
            run.code == code && fault.is_none() && has_cause && screen.starts_with(headline);
        is_expected.then_some(screen)
    });
    screen.unwrap_or_else(|| panic!("expected {code}, {headline:?} and {cause:?}, got {last}"))
}

/// Returns the state, the time and the tracked item in a director's row.
fn director_row(screen: &str, name: &str) -> [String; 3] {
    let row = screen.lines().find(|line| line.starts_with(name)).expect(screen);
    let cells: Vec<&str> = row.split("  ").map(str::trim).filter(|it| !it.is_empty()).collect();
    let [_, _, state, since, tracked] = cells[..] else { panic!("{screen}") };
    [state, since, tracked].map(str::to_owned)
}

#[test]
fn status_of_a_pair_names_each_cause_once_on_one_screen() {
    let mut cluster = Cluster::start_fleet("auto", Topology::Pair);
    for name in DIRECTORS {
        cluster
            .lab
            .run_on(name, "ip link add app0 up type veth peer name app1; ip link set app1 up");
    }
    let _runners =
        append_config_and_reload(&cluster, "[track.interface.app]\ninterface = 'app0'\n");
    cluster.wait_for_output(A, "node describe lvs-1", 0, "passing");
    cluster.wait_for_output(A, "node describe lvs-2", 0, "passing");
    let screen = wait_for_screen(&cluster, 0, "SERVING: lvs-1 serves web (192.168.3.100)", None);
    let [state, standby_since, tracked] = director_row(&screen, B);
    assert!(state.starts_with("standby") && tracked == "interface app: passing", "{screen}");

    cluster.lab.run_on(A, "ip link set app0 down");
    let cause = "tracked interface app fails on lvs-1: app0 is down";
    let screen = wait_for_screen(&cluster, 3, "DEGRADED: lvs-2 serves web", Some(cause));
    assert_eq!(screen.matches("app0 is down").count(), 1, "{screen}");
    assert!(director_row(&screen, A)[0].starts_with("not ready"), "{screen}");

    cluster.lab.run_on(B, "ip link set app0 down");
    let cause = "outage: tracked interface app fails on lvs-1 and lvs-2: app0 is down";
    let screen = wait_for_screen(&cluster, 3, "UNKNOWN: clients may not reach web", Some(cause));
    assert_eq!(screen.matches("app0 is down").count(), 1, "{screen}");
    let [state, holder_since, _] = director_row(&screen, B);
    assert!(state.starts_with("holder") && holder_since > standby_since, "{screen}");
    for name in [B, A] {
        cluster.lab.run_on(name, "ip link set app0 up");
    }
    wait_for_screen(&cluster, 0, "SERVING: ", None);

    cluster.ctl(A).fail_over(&["--to", "lvs-2"]);
    wait_for_screen(&cluster, 0, "SERVING: lvs-2 serves web", None);
    cluster.block_spare_paths();
    cluster.lab.run_on_switch("ip link set eth1-lvs-2 down");
    let cause = "the fleet is split: lvs-2 is running";
    wait_for_screen(&cluster, 6, "UNKNOWN: no reachable director holds web", Some(cause));

    cluster.power_off(B);
    let cause = "node lvs-2 (10.0.0.102:7400) is unreachable";
    let screen = wait_for_screen(&cluster, 6, "DEGRADED: lvs-1 serves web", Some(cause));
    assert!(screen.contains("as no_quorum: auto allows"), "{screen}");
    assert_eq!(director_row(&screen, B)[0], "unreachable", "{screen}");
}
