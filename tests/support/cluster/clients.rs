//! Simulates new clients: each starts with an empty ARP cache, and needs an ARP reply and then a UDP reply.

use std::net::{Ipv4Addr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::lab::Node;
use crate::{link, timing};

/// Interval between the starts of two clients, which is also each client's timeout.
const INTERVAL: Duration = Duration::from_millis(50);

const RECENT_WINDOW: Duration = Duration::from_millis(500);

#[derive(Debug)]
struct Attempt {
    started_at: Instant,
    finished_at: Instant,
    answered_by: Option<String>,
}

/// Probes an [`Echo`](crate::probe::Echo) server repeatedly until dropped, each time as a new client.
#[derive(Debug)]
pub struct NewClients {
    attempts: Arc<Mutex<Vec<Attempt>>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl NewClients {
    #[must_use]
    pub fn start(node: &Node, vip: Ipv4Addr) -> Self {
        let (attempts, stop) = (Arc::new(Mutex::new(Vec::new())), Arc::new(AtomicBool::new(false)));
        let (thread_attempts, stop_flag) = (Arc::clone(&attempts), Arc::clone(&stop));
        let thread = node.namespace.spawn_thread(move || {
            timing::raise_thread_priority();
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime needs only descriptors").block_on(async {
                let (connection, handle, _) =
                    rtnetlink::new_connection().expect("a netlink socket needs no rights");
                tokio::spawn(connection);
                let mut buffer = [0; 64];
                while !stop_flag.load(Ordering::Relaxed) {
                    let started_at = Instant::now();
                    let next = started_at + timing::scaled(INTERVAL);
                    link::flush_neighbour(&handle, vip.into())
                        .await
                        .expect("root may forget neighbours");
                    let socket =
                        UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).expect("some port is free");
                    socket
                        .set_read_timeout(Some(timing::scaled(INTERVAL)))
                        .expect("the timeout is not zero");
                    let length =
                        socket.send_to(b"?", (vip, 9)).and_then(|_| socket.recv(&mut buffer));
                    let answered_by = length
                        .ok()
                        .map(|length| String::from_utf8_lossy(&buffer[..length]).into_owned());
                    let attempt = Attempt { started_at, finished_at: Instant::now(), answered_by };
                    thread_attempts.lock().unwrap_or_else(PoisonError::into_inner).push(attempt);
                    std::thread::sleep(next.saturating_duration_since(Instant::now()));
                }
            });
        });
        Self { attempts, stop, thread: Some(thread) }
    }

    /// Returns the node that answered most recently, if it did so within the last half second (scaled).
    #[must_use]
    pub fn last_responder(&self) -> Option<String> {
        let attempts = self.attempts.lock().unwrap_or_else(PoisonError::into_inner);
        let mut recent = attempts
            .iter()
            .rev()
            .take_while(|it| it.finished_at.elapsed() < timing::scaled(RECENT_WINDOW));
        recent.find_map(|attempt| attempt.answered_by.clone())
    }

    /// Whether all clients of the last half second (scaled) were served.
    #[must_use]
    pub fn recent_clients_served(&self) -> bool {
        self.last_responder().is_some()
            && self.downtime(Instant::now() - timing::scaled(RECENT_WINDOW)).is_zero()
    }

    pub fn wait_until_served_by(&self, name: &str) {
        timing::eventually(&format!("{name} serves new clients"), Duration::from_secs(40), || {
            self.last_responder().filter(|by| by == name)
        });
    }

    /// Returns the total time after `since` in which at least half the clients got no reply, ignoring single failures.
    #[must_use]
    pub fn downtime(&self, since: Instant) -> Duration {
        let attempts = self.attempts.lock().unwrap_or_else(PoisonError::into_inner);
        let failed: Vec<(usize, &Attempt)> = attempts
            .iter()
            .enumerate()
            .filter(|(_, it)| it.finished_at > since && it.answered_by.is_none())
            .collect();
        let outages =
            failed.chunk_by(|previous, next| next.0 - previous.0 <= 2).filter(|run| run.len() > 1);
        outages.map(|run| run[run.len() - 1].1.finished_at - run[0].1.started_at).sum()
    }
}

impl Drop for NewClients {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ended = thread.join();
        }
    }
}
