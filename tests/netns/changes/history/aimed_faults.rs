//! Faults that strike one write after it has reached a log, and before its client has the result. Random faults rarely
//! fall into that moment.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use lvsmesh_tests::history::Outcome;
use lvsmesh_tests::{disk, timing};

use super::clients::message;
use super::random_faults::{SLOW_SYNC, kill_during_sync};
use super::scene::Scene;

/// An election or one of the fleet's own log entries can make a fault miss.
const MAX_ATTEMPTS: u32 = 8;

pub(super) struct Aim {
    description: &'static str,
    min_voters: usize,
    /// Writes the value and injects the fault, given the leader and the followers. Returns false if the fault missed.
    strike: fn(&mut Scene, &[String], u32) -> bool,
}

const AIMS: [Aim; 3] = [
    Aim {
        description: "the holder dies during a sync, and the quorum with it",
        min_voters: 2,
        strike: kill_holder_and_quorum,
    },
    Aim { description: "the leader's disk fails", min_voters: 2, strike: fail_leaders_disk },
    Aim {
        description: "a follower loses the leader's response, and retries after another write",
        min_voters: 3,
        strike: lose_forwarded_response,
    },
];

pub(super) fn for_voters(count: usize) -> Vec<Aim> {
    AIMS.into_iter().filter(|aim| aim.min_voters <= count).collect()
}

impl Aim {
    /// Repeats the fault until it has struck a write that took effect.
    pub(super) fn repeat_until_hit(&self, scene: &mut Scene) {
        scene.set_suspended(true);
        let has_hit = (0..MAX_ATTEMPTS).any(|_| {
            let names = scene.leader_and_followers();
            let value = scene.clients.new_value();
            scene.log(&format!("write {value} on {}: {}", names[0], self.description));
            let has_struck = (self.strike)(scene, &names, value);
            scene.recover();
            has_struck && !scene.clients.history().revisions_of(value).is_empty()
        });
        assert!(has_hit, "missed {MAX_ATTEMPTS} times: {}", self.description);
        scene.set_suspended(false);
    }
}

/// Waits until the write is in the leader's log, or has ended. Returns whether it is still in progress.
fn wait_until_logged(scene: &Scene, leader: &str, value: u32, write: &JoinHandle<Outcome>) -> bool {
    let leader = scene.fleet.agent(leader);
    timing::eventually("the write is logged or has ended", Duration::from_secs(60), || {
        (disk::raft_log_contains(leader, &message(value)) || write.is_finished()).then_some(())
    });
    !write.is_finished()
}

fn kill_holder_and_quorum(scene: &mut Scene, names: &[String], value: u32) -> bool {
    let [leader, survivor, others @ ..] = names else { return false };
    for other in others {
        scene.fleet.kill(other);
    }
    let delay = disk::delay_syncs(scene.fleet.agent(leader), SLOW_SYNC);
    let clients = Arc::clone(&scene.clients);
    let ctl = scene.fleet.ctl_via(survivor);
    let write = std::thread::spawn(move || clients.apply(&ctl, value, None));
    wait_until_logged(scene, leader, value, &write);
    kill_during_sync(scene, leader, delay);
    !matches!(write.join().expect("the client does not panic"), Outcome::Acknowledged { .. })
}

/// The leader sends an entry to the followers before it writes the entry itself.
fn fail_leaders_disk(scene: &mut Scene, names: &[String], value: u32) -> bool {
    let _failure = disk::fail_writes(scene.fleet.agent(&names[0]), "EIO");
    scene.clients.apply(&scene.fleet.ctl_via(&names[0]), value, None);
    true
}

fn lose_forwarded_response(scene: &mut Scene, names: &[String], value: u32) -> bool {
    let [leader, follower, ..] = names else { return false };
    let socket = scene.fleet.agent(follower).socket_endpoint();
    let Some(base) = scene.clients.call_get(&socket) else { return false };
    let delay = disk::delay_syncs(scene.fleet.agent(leader), SLOW_SYNC);
    let clients = Arc::clone(&scene.clients);
    let write = std::thread::spawn(move || clients.call_apply(&socket, value, base));
    wait_until_logged(scene, leader, value, &write);

    let lab = &scene.fleet.lab;
    let rule =
        format!("ip saddr {} tcp sport 7400 reject with tcp reset", lab.node(leader).address);
    let chain = format!("chain input {{ type filter hook input priority 0; {rule}; }}");
    lab.run_on(follower, &format!("echo 'table ip responses {{ {chain}; }}' | nft -f -"));
    drop(delay);
    let other = scene.clients.apply(&scene.fleet.ctl_via(leader), scene.clients.new_value(), None);
    let has_struck = matches!(other, Outcome::Acknowledged { .. }) && !write.is_finished();
    lab.run_on(follower, "nft delete table ip responses");
    write.join().expect("the client does not panic");
    has_struck
}
