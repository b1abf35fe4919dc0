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

/// Sends one new client after the other to an [`Echo`](crate::probe::Echo), until it is dropped.
#[derive(Debug)]
pub struct NewClients {
    answers: Arc<Mutex<Vec<(Instant, String)>>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl NewClients {
    /// Starts on that machine.
    #[must_use]
    pub fn start(node: &Node, vip: Ipv4Addr) -> Self {
        let (answers, stop) = (Arc::new(Mutex::new(Vec::new())), Arc::new(AtomicBool::new(false)));
        let (writer, ended) = (Arc::clone(&answers), Arc::clone(&stop));
        let thread = node.namespace.thread(move || {
            pace::hasten();
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime needs only descriptors").block_on(async {
                let (connection, handle, _) =
                    rtnetlink::new_connection().expect("a netlink socket needs no rights");
                tokio::spawn(connection);
                let socket =
                    UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).expect("some port is free");
                socket
                    .set_read_timeout(Some(pace::scaled(INTERVAL)))
                    .expect("the timeout is not zero");
                let mut buffer = [0; 64];
                while !ended.load(Ordering::Relaxed) {
                    let next = Instant::now() + pace::scaled(INTERVAL);
                    link::forget_neighbour(&handle, vip.into())
                        .await
                        .expect("root may forget neighbours");
                    if let Ok(length) =
                        socket.send_to(b"?", (vip, 9)).and_then(|_| socket.recv(&mut buffer))
                    {
                        let by = String::from_utf8_lossy(&buffer[..length]).into_owned();
                        writer
                            .lock()
                            .unwrap_or_else(PoisonError::into_inner)
                            .push((Instant::now(), by));
                    }
                    std::thread::sleep(next.saturating_duration_since(Instant::now()));
                }
            });
        });
        Self { answers, stop, thread: Some(thread) }
    }

    /// Who has answered within the last half second (scaled).
    #[must_use]
    pub fn served_by(&self) -> Option<String> {
        let answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        answers
            .last()
            .filter(|(at, _)| at.elapsed() < pace::scaled(10 * INTERVAL))
            .map(|(_, by)| by.clone())
    }

    /// Waits until that machine answers.
    pub fn await_answer_of(&self, name: &str) {
        pace::eventually(&format!("{name} serves new clients"), Duration::from_secs(40), || {
            self.served_by().filter(|by| by == name)
        });
    }

    /// The time since then in which clients got no answer. A single late one is not counted.
    #[must_use]
    pub fn downtime(&self, since: Instant) -> Duration {
        let answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        let answered = answers.iter().map(|(at, _)| *at).filter(|at| *at > since);
        let moments: Vec<Instant> =
            [since].into_iter().chain(answered).chain([Instant::now()]).collect();
        let interval = pace::scaled(INTERVAL);
        let gaps = moments.windows(2).map(|pair| pair[1] - pair[0]);
        gaps.filter(|gap| *gap > interval * 5 / 2).map(|gap| gap - interval).sum()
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
