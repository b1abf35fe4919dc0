//! Edits that wait can run at the same time.

use std::time::Duration;

use lvsmesh_tests::ctl::CtlOutput;
use lvsmesh_tests::document::{Document, RS_1};
use lvsmesh_tests::{Fleet, eventually};

fn run(fleet: &Fleet, line: &str) -> CtlOutput {
    fleet.ctl.run(&line.split(' ').collect::<Vec<_>>())
}

#[test]
fn wait_succeeds_beside_other_edits_and_fails_if_its_own_was_undone() {
    let mut fleet = Fleet::start();
    let pools_and_services = "pools: [{ name: web, real_servers: [] }]".to_owned();
    fleet.apply(&Document { pools_and_services, ..Document::vip_only() });
    // No rollout completes without this node.
    fleet.kill(RS_1.0);
    let waits = [1, 2, 3].map(|host| {
        let ctl = fleet.ctl.clone();
        let server = format!("192.168.3.5{host}:80");
        std::thread::spawn(move || {
            ctl.run(&["realserver", "add", &server, "--pool", "web", "--wait"])
        })
    });
    eventually("all are committed", Duration::from_secs(30), || {
        (run(&fleet, "get").out.matches("192.168.3.5").count() == 3).then_some(())
    });
    let _removed = run(&fleet, "realserver remove 192.168.3.52:80 --pool web").expect_success();
    fleet.agent_mut(RS_1.0).start();
    let outputs = waits.map(|wait| wait.join().unwrap());
    assert_eq!(outputs.each_ref().map(|it| it.code), [0, 5, 0], "{outputs:#?}");
}
