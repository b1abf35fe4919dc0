//! A fleet of the previous release is upgraded and gets named sets, at the cost of planned failovers.

use std::time::Duration;

use lvsmesh_tests::agent::previous_release;
use nix::sys::signal::Signal;

use super::scene::{DB, DIRECTORS, GROUPS, MAIL, PROBE_INTERVAL, Scene, WEB, build_lab, document};
use super::{A, B, C};

/// Under this profile, a failover that is not planned takes at least 2 s.
const PROFILE: &str = "wan";
const MAX_PLANNED_GAP: Duration = Duration::from_secs(1);
const FLEET_KEYS: &str = "no_quorum: auto";

#[test]
fn rolling_upgrade_adding_sets_and_rolling_them_back_cost_only_planned_failovers() {
    let max_loss = usize::try_from(MAX_PLANNED_GAP.as_millis() / PROBE_INTERVAL.as_millis())
        .expect("it is small");
    let previous = Some(previous_release());
    let mut scene = Scene::start_with(build_lab(), PROFILE, previous, &document(FLEET_KEYS, &[]));
    scene.fleet.ctl_via(A).fail_over(&["--to", A]);
    scene.wait_until_settled([A; 3]);

    for name in [C, B, A] {
        let mark = scene.mark();
        let agent = scene.fleet.agent_mut(name);
        let status = agent.stop_with(Signal::SIGTERM);
        assert!(status.success(), "{name}: {status}");
        agent.set_release(None);
        agent.start();
        // A new agent makes no promise for one lease duration, and the next director must not stop before then.
        std::thread::sleep(Duration::from_secs(3));
        scene.wait_until_healthy();
        for group in GROUPS {
            scene.assert_loses_at_most(if name == A { max_loss } else { 0 }, &mark, group);
        }
    }
    scene.fleet.ctl_via(A).fail_over(&["--to", A]);
    scene.wait_until_settled([A; 3]);

    let (mark, revision) = (scene.mark(), scene.fleet.wait_until_converged());
    let _applied = scene.fleet.ctl.apply(&document(FLEET_KEYS, &[DB, MAIL]), &[]).expect_success();
    scene.wait_until_settled(DIRECTORS);
    scene.assert_loses_at_most(0, &mark, DB);
    scene.assert_loses_at_most(0, &mark, MAIL);

    scene.run_ok(A, &format!("rollback {revision} --yes"));
    scene.wait_until_settled([A; 3]);
    scene.assert_loses_at_most(max_loss, &mark, DB);
    scene.assert_loses_at_most(max_loss, &mark, MAIL);
    scene.assert_undisturbed(&mark, WEB, A, &DIRECTORS);
}
