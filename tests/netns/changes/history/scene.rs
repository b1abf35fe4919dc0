//! A fleet with writers and readers that run in the background.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, RwLock};
use std::thread::JoinHandle;
use std::time::Duration;

use lvsmesh_tests::ctl::Lvsctl;
use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, LVS_3, RS_1};
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::history::{History, Outcome};
use lvsmesh_tests::timing::log_line;
use lvsmesh_tests::{Fleet, Lab, eventually};

use super::clients::Clients;

/// The names and roles of a fleet's nodes.
pub(super) type Voters = &'static [(&'static str, &'static [&'static str])];

/// Pause between two operations of one background client.
const CLIENT_PAUSE: Duration = Duration::from_millis(250);
/// Maximum number of background writes between two reads of the whole history. The fleet keeps 200 revisions.
const MAX_UNLISTED_WRITES: u32 = 150;
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Scene {
    // Dropped first, so that the clients stop before the lab does.
    background: Background,
    pub(super) clients: Arc<Clients>,
    pub(super) fleet: Fleet,
}

/// The threads of the background clients.
#[derive(Default)]
struct Background {
    threads: Vec<JoinHandle<()>>,
    control: Arc<Control>,
}

#[derive(Default)]
struct Control {
    /// A client holds the lock during each operation, so suspending waits for those in progress.
    is_suspended: RwLock<bool>,
    is_stopping: AtomicBool,
    unlisted_writes: AtomicU32,
}

impl Background {
    /// Repeats `operation` with the number of its turn.
    fn spawn(&mut self, operation: impl Fn(usize) + Send + 'static) {
        let control = Arc::clone(&self.control);
        self.threads.push(std::thread::spawn(move || {
            for turn in (0..).take_while(|_| !control.is_stopping.load(Ordering::Relaxed)) {
                std::thread::sleep(CLIENT_PAUSE);
                let is_suspended = control.is_suspended.read().expect("the test has not panicked");
                if !*is_suspended {
                    operation(turn);
                }
            }
        }));
    }

    fn spawn_writer(&mut self, write: impl Fn(usize) + Send + 'static) {
        let control = Arc::clone(&self.control);
        self.spawn(move |turn| {
            if control.unlisted_writes.fetch_add(1, Ordering::Relaxed) < MAX_UNLISTED_WRITES {
                write(turn);
            }
        });
    }

    /// Returns whether every client has run without a panic.
    fn stop(&mut self) -> bool {
        self.control.is_stopping.store(true, Ordering::Relaxed);
        self.threads.drain(..).filter_map(|thread| thread.join().err()).count() == 0
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Returns `ctl` with other endpoints in each turn: each agent alone, and each as the first of all.
fn vary_endpoints(ctl: &Lvsctl, turn: usize) -> Lvsctl {
    let mut endpoints = ctl.endpoints.clone();
    endpoints.rotate_left(turn / 2 % ctl.endpoints.len());
    if turn.is_multiple_of(2) {
        endpoints.truncate(1);
    }
    Lvsctl { endpoints, ..ctl.clone() }
}

impl Scene {
    /// Starts a fleet and its clients, runs `inject_faults`, and passes the record to `check` while the agents' logs
    /// still exist.
    pub(super) fn run(
        voters: Voters,
        inject_faults: impl FnOnce(&mut Self),
        check: impl FnOnce(&History),
    ) {
        let lab = Lab::new(&[LVS_1, LVS_2, LVS_3, RS_1, CLIENT]);
        let fleet = Fleet::start_on(lab, &Options { voters, ..Options::default() });
        let mut scene =
            Self { background: Background::default(), clients: Arc::new(Clients::new()), fleet };
        scene.write_until_acknowledged();
        scene.spawn_clients();
        scene.recover();
        inject_faults(&mut scene);
        assert!(scene.background.stop(), "a client has panicked");
        // This write commits or overwrites every entry that is still in a log.
        scene.write_until_acknowledged();
        scene.recover();
        let history = scene.clients.history();
        log_line(&summarize(&history));
        check(&history);
    }

    fn spawn_clients(&mut self) {
        let handles = || (Arc::clone(&self.clients), self.fleet.ctl.clone());
        let (clients, ctl) = handles();
        self.background.spawn_writer(move |turn| {
            clients.apply(&vary_endpoints(&ctl, turn), clients.new_value(), None);
        });
        let (clients, ctl) = handles();
        self.background.spawn_writer(move |turn| {
            clients.edit(&vary_endpoints(&ctl, turn + 2), clients.new_value());
        });
        let (clients, ctl) = handles();
        self.background.spawn_writer(move |turn| {
            let ctl = vary_endpoints(&ctl, turn + 4);
            if let Some(revision) = clients.get(&ctl) {
                clients.apply(&ctl, clients.new_value(), Some(revision));
            }
        });
        for name in self.fleet.node_names() {
            let socket = self.fleet.agent(&name).socket_endpoint();
            let clients = Arc::clone(&self.clients);
            self.background.spawn_writer(move |_| {
                if let Some(base) = clients.call_get(&socket) {
                    clients.call_apply(&socket, clients.new_value(), base);
                }
            });
            let socket = self.fleet.agent(&name).socket_endpoint();
            let clients = Arc::clone(&self.clients);
            self.background.spawn(move |turn| match turn.is_multiple_of(2) {
                true => drop(clients.call_get(&socket)),
                false => drop(clients.call_history(&socket, 5)),
            });
        }
    }

    fn write_until_acknowledged(&self) {
        eventually("a write is acknowledged", RECOVERY_TIMEOUT, || {
            let outcome = self.clients.apply(&self.fleet.ctl, self.clients.new_value(), None);
            matches!(outcome, Outcome::Acknowledged { .. }).then_some(())
        });
    }

    /// Suspends or resumes the background clients. Waits for their operations in progress.
    pub(super) fn set_suspended(&self, is_suspended: bool) {
        *self.background.control.is_suspended.write().expect("no client has panicked") =
            is_suspended;
    }

    /// Starts the agents that are down, and waits until each returns the leader's whole history.
    pub(super) fn recover(&mut self) {
        let names = self.fleet.node_names();
        eventually("every agent returns the leader's history", RECOVERY_TIMEOUT, || {
            for name in &names {
                let agent = self.fleet.agent_mut(name);
                if !agent.is_running() {
                    agent.start();
                }
                // The guard kills an agent that a busy machine has stalled.
                agent.restart_if_exited();
            }
            let is_current = |name: &String| {
                let history =
                    self.clients.call_history(&self.fleet.agent(name).socket_endpoint(), 0);
                history.is_some_and(|history| !history.stale)
            };
            names.iter().all(is_current).then_some(())
        });
        self.background.control.unlisted_writes.store(0, Ordering::Relaxed);
    }

    /// Returns the names of the nodes, starting with the leader.
    pub(super) fn leader_and_followers(&self) -> Vec<String> {
        let status = self.fleet.wait_for_status("there is a leader", RECOVERY_TIMEOUT, |status| {
            status.quorum && !status.leader.is_empty()
        });
        let mut names = self.fleet.node_names();
        names.sort_by_key(|name| *name != status.leader);
        names
    }

    /// Prints a line with the time that the record uses.
    pub(super) fn log(&self, line: &str) {
        log_line(&format!("{:.1?}: {line}", self.clients.elapsed()));
    }
}

fn summarize(history: &History) -> String {
    let count = |outcome| history.writes.iter().filter(|write| write.outcome == outcome).count();
    format!(
        "{} revisions; {} writes, of which {} refused and {} unknown; {} reads, of which {} marked as stale",
        history.log.len(),
        history.writes.len(),
        count(Outcome::Refused),
        count(Outcome::Unknown),
        history.reads.len(),
        history.reads.iter().filter(|read| read.is_marked_stale).count(),
    )
}
