//! An operator's commands move one set without losing a datagram, and leave the other sets alone.

use std::time::Duration;

use lvsmesh_tests::timing;
use serde_json::Value;

use super::scene::{DB, DIRECTORS, GROUPS, Group, MAIL, Scene, WEB, build_lab, document};
use super::{A, B, C};

fn run_json(scene: &Scene, command: &str) -> Value {
    let text = scene.wait_for_exit_code(C, &format!("{command} -o json"), 0).out;
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{command}: {error}\n{text}"))
}

/// Waits until exactly the `expected` directors report 1 for `metric`.
#[track_caller]
fn wait_for_metric(scene: &Scene, metric: &str, expected: &[&str]) {
    let sample = format!("{metric} 1.0");
    scene.wait_for(&format!("only {expected:?} report {sample}"), || {
        let has_sample = |name: &&str| scene.fleet.metrics(name).lines().any(|it| it == sample);
        let found: Vec<&str> = DIRECTORS.into_iter().filter(has_sample).collect();
        if found == expected { Ok(()) } else { Err(format!("{found:?} do")) }
    });
}

/// Waits for the event that names `holder` as the holder of `group`'s set, and returns it.
#[track_caller]
fn wait_for_holder_event(scene: &Scene, group: Group, holder: &str) -> Value {
    scene.wait_for(&format!("an event says that {holder} holds {}", group.name), || {
        let events = run_json(scene, "events -n 0");
        let is_move = |it: &&Value| it["kind"] == "vips-moved" && it["failover_set"] == group.name;
        let last_move = events.as_array().and_then(|list| list.iter().rfind(is_move));
        last_move.filter(|it| it["node"] == holder).cloned().ok_or_else(|| events.to_string())
    })
}

#[test]
fn failover_and_failback_move_one_set_and_are_reported() {
    let mut scene = Scene::start(build_lab(), "no_quorum: auto, failback: immediate");
    let status = run_json(&scene, "status");
    let vips = status["vips"].as_array().expect("a list of groups");
    for name in [DB.name, MAIL.name] {
        assert!(vips.iter().any(|it| it["name"] == name && it["failover_set"] == name), "{status}");
    }
    wait_for_metric(&scene, "lvsmesh_holding", &[A]);
    wait_for_metric(&scene, "lvsmesh_set_holding{set=\"db\"}", &[B]);
    // The leader reads the holders of named sets once a second, and the move's event names the one that it last saw.
    wait_for_holder_event(&scene, DB, B);

    // The command goes to a director that is neither the set's holder nor its successor.
    let mark = scene.mark();
    let unknown = scene.run(A, "failover --vip bd");
    assert!(unknown.code == 4 && unknown.err.contains("lvsctl vip status"), "{unknown:?}");
    scene.run_ok(A, "failover --vip db");
    scene.wait_until_settled([A, C, C]);
    wait_for_metric(&scene, "lvsmesh_set_holding{set=\"db\"}", &[C]);
    wait_for_metric(&scene, "lvsmesh_holding", &[A]);
    let event = wait_for_holder_event(&scene, DB, C);
    assert_eq!(event["from"], B, "{event}");
    timing::assert_no_fault_for("the move suspends failback", Duration::from_secs(3), || {
        scene.responder(DB).filter(|name| name != C)
    });
    scene.assert_loses_at_most(0, &mark, DB);

    // A restart of the preferred director ends the suspension.
    scene.fleet.agent_mut(B).restart();
    scene.wait_until_settled(DIRECTORS);
    scene.assert_loses_at_most(0, &mark, DB);
    scene.assert_undisturbed(&mark, WEB, A, &[A, C]);
    scene.assert_undisturbed(&mark, MAIL, C, &[A, C]);

    // Without `--vip`, only the default set moves.
    let mark = scene.mark();
    scene.run_ok(C, &format!("failover --to {B}"));
    scene.wait_until_settled([B, B, C]);
    scene.assert_undisturbed(&mark, DB, B, &DIRECTORS);
    scene.assert_undisturbed(&mark, MAIL, C, &DIRECTORS);
}

#[test]
fn drain_can_stop_and_node_remove_cover_the_named_sets() {
    let scene = Scene::start(build_lab(), "no_quorum: auto");
    let mark = scene.mark();
    scene.run_ok(A, &format!("drain --director {B} --wait --deadline 1m"));
    assert_eq!(scene.fleet.nodes_with_address(DB.address), [C], "`--wait` returned early");
    scene.run_ok(A, &format!("undrain --director {B}"));
    scene.wait_until_settled([A, C, C]);

    scene.run_ok(A, &format!("vip set db directors=[{C}] preference=[{C}] --yes"));
    let refusal = scene.wait_for_exit_code(A, &format!("node can-stop {C}"), 3);
    assert!(refusal.out.contains(DB.name) || refusal.err.contains(DB.name), "{refusal:?}");
    scene.wait_for_exit_code(A, &format!("node can-stop {B}"), 0);
    let refusal = scene.run(A, &format!("failover --vip db --to {B}"));
    assert_eq!(refusal.code, 1, "{refusal:?}");
    let refusal = scene.run(A, &format!("node remove {C} --yes"));
    assert_ne!(refusal.code, 0, "{refusal:?}");
    let unrestricted = document("no_quorum: auto", &[DB, MAIL]);
    let _applied = scene.fleet.ctl.apply(&unrestricted, &[]).expect_success();
    scene.wait_until_settled([A, C, C]);
    scene.assert_undisturbed(&mark, MAIL, C, &DIRECTORS);

    scene.run_ok(A, &format!("node remove {C} --yes"));
    // The machine may be switched off as soon as the command returns.
    scene.fleet.lab.unplug(C);
    scene.wait_until_served_by(DB, &[B]);
    scene.wait_until_served_by(MAIL, &[A]);
    scene.assert_loses_at_most(0, &mark, DB);
    scene.assert_loses_at_most(0, &mark, MAIL);
    scene.assert_undisturbed(&mark, WEB, A, &[A, B]);
}

#[test]
fn groups_change_their_set_and_a_fleet_of_only_named_sets_is_healthy() {
    let scene = Scene::start(build_lab(), "no_quorum: auto");
    let mark = scene.mark();
    scene.run_ok(A, "vip set web failover_set=web --yes");
    scene.wait_until_settled(DIRECTORS);
    wait_for_metric(&scene, "lvsmesh_set_holding{set=\"web\"}", &[A]);
    for group in GROUPS {
        scene.assert_undisturbed(&mark, group, DIRECTORS[group.index], &DIRECTORS);
    }

    scene.run_ok(A, "vip set mail failover_set=db preference= --yes");
    scene.wait_until_settled([A, B, B]);
    scene.assert_undisturbed(&mark, DB, B, &DIRECTORS);

    // Either group names the set.
    scene.run_ok(A, &format!("failover --vip mail --to {C}"));
    scene.wait_until_settled([A, C, C]);
    scene.assert_loses_at_most(0, &mark, DB);
    scene.assert_loses_at_most(0, &mark, MAIL);
    scene.assert_undisturbed(&mark, WEB, A, &DIRECTORS);
}
