//! Clients that have never seen the VIP: each needs an ARP reply and then an answer.

use std::net::{Ipv4Addr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::lab::Node;
use crate::{link, pace};

/// Between two clients, and each one's patience.
const INTERVAL: Duration = Duration::from_millis(50);

const RECENT: Duration = Duration::from_millis(500);

#[derive(Debug)]
struct Attempt {
    began: Instant,
    ended: Instant,
    answered_by: Option<String>,
}

/// Sends one new client after the other to an [`Echo`](crate::probe::Echo), until it is dropped.
#[derive(Debug)]
pub struct NewClients {
    attempts: Arc<Mutex<Vec<Attempt>>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl NewClients {
    /// Starts on that machine.
    #[must_use]
    pub fn start(node: &Node, vip: Ipv4Addr) -> Self {
        let (attempts, stop) = (Arc::new(Mutex::new(Vec::new())), Arc::new(AtomicBool::new(false)));
        let (writer, ended) = (Arc::clone(&attempts), Arc::clone(&stop));
        let thread = node.namespace.thread(move || {
            pace::hasten();
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime needs only descriptors").block_on(async {
                let (connection, handle, _) =
                    rtnetlink::new_connection().expect("a netlink socket needs no rights");
                tokio::spawn(connection);
                let mut buffer = [0; 64];
                while !ended.load(Ordering::Relaxed) {
                    let began = Instant::now();
                    let next = began + pace::scaled(INTERVAL);
                    link::forget_neighbour(&handle, vip.into())
                        .await
                        .expect("root may forget neighbours");
                    let socket =
                        UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).expect("some port is free");
                    socket
                        .set_read_timeout(Some(pace::scaled(INTERVAL)))
                        .expect("the timeout is not zero");
                    let length =
                        socket.send_to(b"?", (vip, 9)).and_then(|_| socket.recv(&mut buffer));
                    let answered_by = length
                        .ok()
                        .map(|length| String::from_utf8_lossy(&buffer[..length]).into_owned());
                    let attempt = Attempt { began, ended: Instant::now(), answered_by };
                    writer.lock().unwrap_or_else(PoisonError::into_inner).push(attempt);
                    std::thread::sleep(next.saturating_duration_since(Instant::now()));
                }
            });
        });
        Self { attempts, stop, thread: Some(thread) }
    }

    /// Who has answered last, within half a second (scaled).
    #[must_use]
    pub fn served_by(&self) -> Option<String> {
        let attempts = self.attempts.lock().unwrap_or_else(PoisonError::into_inner);
        let mut recent =
            attempts.iter().rev().take_while(|it| it.ended.elapsed() < pace::scaled(RECENT));
        recent.find_map(|attempt| attempt.answered_by.clone())
    }

    /// Whether all clients of the last half second (scaled) were served.
    #[must_use]
    pub fn are_served(&self) -> bool {
        self.served_by().is_some() && self.downtime(Instant::now() - pace::scaled(RECENT)).is_zero()
    }

    /// Waits until that machine answers.
    pub fn await_answer_of(&self, name: &str) {
        pace::eventually(&format!("{name} serves new clients"), Duration::from_secs(40), || {
            self.served_by().filter(|by| by == name)
        });
    }

    /// The time since then in which at least every other client got no answer. A single failure is not counted.
    #[must_use]
    pub fn downtime(&self, since: Instant) -> Duration {
        let attempts = self.attempts.lock().unwrap_or_else(PoisonError::into_inner);
        let failed: Vec<(usize, &Attempt)> = attempts
            .iter()
            .enumerate()
            .filter(|(_, it)| it.ended > since && it.answered_by.is_none())
            .collect();
        let outages = failed.chunk_by(|one, next| next.0 - one.0 <= 2).filter(|run| run.len() > 1);
        outages.map(|run| run[run.len() - 1].1.ended - run[0].1.began).sum()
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
