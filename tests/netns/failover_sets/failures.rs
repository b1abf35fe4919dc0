//! The loss of a director moves the sets that it held, and causes no gap and no script call in the others.

use std::time::Duration;

use lvsmesh_tests::{disk, timing};
use nix::sys::signal::Signal;

use super::scene::{DB, DIRECTORS, GROUPS, Group, Scene, WEB, build_lab};
use super::{A, B};

/// The leader, the holder of a named set, and both, which leaves no quorum.
const VICTIMS: [&[&str]; 3] = [&[A], &[B], &[A, B]];
/// Longer than three advert intervals, and than the time after which a holder acts without a leader.
const OBSERVATION_TIME: Duration = Duration::from_secs(4);
const SYNC_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Kill,
    KillBesideSlowDisks,
    Stop,
    CutOff,
}

/// Applies `fault` to each choice of [`VICTIMS`] in turn.
fn assert_only_the_victims_sets_move(fault: Fault, no_quorum: &str) {
    // A named set has no lease, so it has two holders for a moment when a director is reconnected.
    let tolerated: &[&str] = if fault == Fault::CutOff { &DIRECTORS } else { &[] };
    let lab = build_lab().allow_double_answers(tolerated);
    let mut scene = Scene::start(lab, &format!("no_quorum: {no_quorum}"));
    for victims in VICTIMS {
        timing::log_line(&format!("{fault:?} of {victims:?}"));
        // With three directors, `auto` is `strict` for the default set.
        let loses_default_set = victims.len() > 1 && no_quorum == "auto";
        run_round(&mut scene, fault, victims, loses_default_set);
    }
}

fn run_round(scene: &mut Scene, fault: Fault, victims: &[&str], loses_default_set: bool) {
    let survivors: Vec<&str> = DIRECTORS.into_iter().filter(|it| !victims.contains(it)).collect();
    let (affected, unaffected): (Vec<Group>, Vec<Group>) =
        GROUPS.into_iter().partition(|group| victims.contains(&DIRECTORS[group.index]));
    let mut slow_disks = Vec::new();
    if fault == Fault::KillBesideSlowDisks {
        let delay = |name: &&str| disk::delay_syncs(scene.fleet.agent(name), SYNC_DELAY);
        slow_disks.extend(survivors.iter().map(delay));
    }

    let mark = scene.mark();
    for name in victims {
        match fault {
            Fault::Kill | Fault::KillBesideSlowDisks => {
                scene.fleet.kill(name);
            }
            Fault::Stop => {
                let status = scene.fleet.agent_mut(name).stop_with(Signal::SIGTERM);
                assert!(status.success(), "{name}: {status}");
            }
            Fault::CutOff => scene.fleet.lab.cut_off(name),
        }
    }
    std::thread::sleep(OBSERVATION_TIME);
    for group in affected {
        if group.index == WEB.index && loses_default_set {
            assert_eq!(scene.responder(WEB), None, "the default set needs a lease");
        } else {
            scene.wait_until_served_by(group, &survivors);
        }
    }
    if fault == Fault::Stop {
        scene.assert_loses_at_most(0, &mark, DB);
    }
    let assert_others_undisturbed = |scene: &Scene| {
        for group in &unaffected {
            scene.assert_undisturbed(&mark, *group, DIRECTORS[group.index], &survivors);
        }
    };
    assert_others_undisturbed(scene);

    drop(slow_disks);
    for name in victims {
        if fault == Fault::CutOff {
            scene.fleet.lab.reconnect(name);
        } else {
            scene.fleet.agent_mut(name).start();
        }
    }
    scene.place(DIRECTORS);
    // A director that was cut off may have claimed any named set in its own part of the segment.
    if fault != Fault::CutOff {
        assert_others_undisturbed(scene);
    }
}

#[test]
fn killed_directors_disturb_no_other_set() {
    assert_only_the_victims_sets_move(Fault::Kill, "auto");
}

#[test]
fn killed_directors_disturb_no_other_set_when_disks_are_slow() {
    assert_only_the_victims_sets_move(Fault::KillBesideSlowDisks, "vrrp-fallback");
}

#[test]
fn stopped_directors_hand_over_and_disturb_no_other_set() {
    assert_only_the_victims_sets_move(Fault::Stop, "vrrp-fallback");
}

#[test]
fn cut_off_directors_disturb_no_other_set() {
    assert_only_the_victims_sets_move(Fault::CutOff, "vrrp-fallback");
}
