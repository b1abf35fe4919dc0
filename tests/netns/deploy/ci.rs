//! `docs/guides/ci.md`: a third machine, which is no node, manages the pair.

use std::process::Output;

use lvsmesh_tests::machine::Machine;
use lvsmesh_tests::pages::WebServer;
use lvsmesh_tests::site::Site;

use super::{A, B, MACHINES};
use crate::floating_ip::untracked_pair_commands;
use crate::releases::readme::markdown::{fenced_blocks, section};

const REMOTE: &str = MACHINES[2].0;
const PREVIEW: (&str, &str) = ("## Preview a change in CI", "review");
const APPLY: (&str, &str) = ("## Apply a change from CI", "deploy");

fn commands(heading: &str) -> String {
    let guide = include_str!("../../../docs/guides/ci.md");
    fenced_blocks(section(guide, heading).expect(heading), Some("sh")).concat()
}

/// Commits the fleet's document with one edit, and runs a job of the guide on it.
fn run_job(machine: &Machine, (heading, operator): (&str, &str), edit: &str) -> Output {
    machine.run_ok(&format!(
        "lvsctl --context web get | sed '{edit}' >lvs.yaml
        git add lvs.yaml
        git -c user.name=Ada -c user.email=ada@example.com commit --allow-empty -m 'Change the fleet'"
    ));
    machine.run(&format!("export LVS_LOGIN=$(cat {operator}.login)\n{}", commands(heading)))
}

#[track_caller]
fn assert_exits(job: &Output, code: i32, text: &str) {
    let printed = String::from_utf8_lossy(&[&job.stdout[..], &job.stderr].concat()).into_owned();
    assert!(job.status.code() == Some(code) && printed.contains(text), "{}: {printed}", job.status);
}

#[test]
fn the_jobs_apply_a_harmless_change_and_refuse_an_outage() {
    let site = Site::boot_nodes(&MACHINES[..3]);
    site.run_commands(&untracked_pair_commands().concat());
    let web_servers = [A, B].map(|name| WebServer::start(site.lab.node(name), 80));
    let (director, remote) = (site.machine(A), site.machine(REMOTE));
    director.run_ok(&commands("## Create credentials"));
    for operator in ["ada", "review", "deploy"] {
        let path = format!("/root/{operator}.login");
        std::fs::copy(director.host_path(&path), remote.host_path(&path)).unwrap();
    }
    remote.run_ok("apt install ./lvsmesh_*.deb; git init");
    let session = remote.run_ok(&commands("## Work from a workstation"));
    assert!(session.contains("operator/ada") && session.contains("serves www"), "{session}");

    let outage = "s/192.168.3.100/192.168.3.110/";
    assert_exits(&run_job(remote, PREVIEW, outage), 1, "no longer serves 192.168.3.100");
    assert_exits(&run_job(remote, APPLY, outage), 1, "nothing was changed");
    let harmless = "s/priority: 200/priority: 210/";
    assert_exits(&run_job(remote, PREVIEW, harmless), 0, "200 -> 210");
    assert_exits(&run_job(remote, APPLY, harmless), 0, "confirmed");
    let history = director.run_ok("lvsctl history");
    assert!(
        history.contains("operator/deploy") && history.contains("Change the fleet"),
        "{history}"
    );
    for job in [PREVIEW, APPLY] {
        let unchanged = run_job(remote, job, "");
        assert_exits(&unchanged, 0, "");
        assert!(!String::from_utf8_lossy(&unchanged.stderr).contains("error"), "{unchanged:?}");
    }

    // When the job's own test fails, the job undoes its change.
    drop(web_servers);
    assert_exits(&run_job(remote, APPLY, "s/priority: 210/priority: 220/"), 7, "curl");
    director.run_ok("lvsctl get | grep 'priority: 210'");
    director.run_ok("lvsctl operator revoke deploy");
    assert_eq!(run_job(remote, APPLY, "").status.code(), Some(9));
}
