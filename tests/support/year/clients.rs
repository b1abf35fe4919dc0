//! The clients of a year, each with an address of its own, and what an operation costs them.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant};

use super::protocol::{
    BLOCK, CLIENT_NETWORK, PERSISTENT_PORT, PORT, TICK, ask, ask_flow, connect, start_flow,
};
use crate::document::VIP;
use crate::lab::Node;
use crate::netns::Namespace;
use crate::timing::log_line;

/// During an operation, a new connection is opened this often, and stays open.
const ARRIVAL_INTERVAL: Duration = Duration::from_millis(100);
/// The transfers are spread over so many parts of a tick, so that some packets arrive during any handover.
const PARTS_OF_A_TICK: u32 = 10;

fn new_source() -> SocketAddr {
    static NEXT: AtomicU16 = AtomicU16::new(1);
    let number = u32::from(NEXT.fetch_add(1, Ordering::Relaxed));
    (Ipv4Addr::from_bits(CLIENT_NETWORK.to_bits() + number), 0).into()
}

/// Returns the MAC address that this thread's machine has for the VIP.
fn holder_mac() -> Option<String> {
    let (table, vip) =
        (std::fs::read_to_string("/proc/thread-self/net/arp").ok()?, format!("{VIP} "));
    Some(table.lines().find(|it| it.starts_with(&vip))?.split_whitespace().nth(3)?.to_owned())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Download,
    Upload,
    Idle,
    /// Was opened during the operation.
    Arrival,
    Flow,
    Persistent,
}

#[derive(Debug)]
enum Contact {
    Connection(TcpStream),
    Flow(UdpSocket),
    /// A persistent client keeps no connection open.
    Source(SocketAddr),
}

#[derive(Debug)]
struct Client {
    kind: Kind,
    contact: Contact,
    /// The last octet of the real server's address.
    server: u8,
    first_answered_at: Instant,
    /// Whether the VIP moved before that answer arrived.
    was_overtaken: bool,
}

impl Client {
    fn open(kind: Kind) -> io::Result<Self> {
        let (source, holder) = (new_source(), holder_mac());
        let (contact, server) = match kind {
            Kind::Flow => start_flow(source).map(|(flow, server)| (Contact::Flow(flow), server))?,
            Kind::Persistent => (Contact::Source(source), connect(source, PERSISTENT_PORT)?.1),
            Kind::Download | Kind::Upload | Kind::Idle | Kind::Arrival => {
                let (mut stream, server) = connect(source, PORT)?;
                if kind == Kind::Download {
                    stream.write_all(b"d")?;
                }
                stream.set_nonblocking(true)?;
                (Contact::Connection(stream), server)
            }
        };
        Ok(Self {
            kind,
            contact,
            server,
            first_answered_at: Instant::now(),
            was_overtaken: holder_mac() != holder,
        })
    }

    /// Sends or receives what is due. An error shows again when the client is tested.
    fn tick(&mut self) {
        let Contact::Connection(stream) = &mut self.contact else { return };
        if self.kind == Kind::Download {
            let _tested_later = stream.read(&mut [0; 16 << 10]);
        } else if self.kind == Kind::Upload {
            let _tested_later = stream.write(&BLOCK);
        }
    }

    fn ask(&self) -> io::Result<u8> {
        match &self.contact {
            Contact::Connection(stream) => {
                stream.set_nonblocking(false)?;
                let answer = ask(stream);
                stream.set_nonblocking(true).and(answer)
            }
            Contact::Flow(flow) => ask_flow(flow),
            Contact::Source(source) => connect(*source, PERSISTENT_PORT).map(|(_, server)| server),
        }
    }

    fn has_server(&self, address: Ipv4Addr) -> bool {
        self.server == address.octets()[3]
    }
}

/// What an operation is expected to cost.
#[derive(Debug, Default)]
pub(super) struct Excuses {
    /// Their clients are not counted.
    pub(super) stopped_servers: Vec<Ipv4Addr>,
    /// Its persistent clients and UDP flows are not counted.
    pub(super) removed_server: Option<Ipv4Addr>,
    /// From shortly before a crash until the takeover.
    pub(super) crash: Option<Range<Instant>>,
}

impl Excuses {
    fn covers(&self, client: &Client) -> bool {
        let may_move = matches!(client.kind, Kind::Flow | Kind::Persistent);
        let removed = self.removed_server.iter().filter(|_| may_move);
        self.stopped_servers.iter().chain(removed).any(|it| client.has_server(*it))
    }
}

/// How many clients of one kind have lost their real server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Share {
    pub lost: usize,
    pub of: usize,
}

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.lost, self.of)
    }
}

/// What an operation has cost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Losses {
    /// Downloads and uploads.
    pub busy: Share,
    pub idle: Share,
    pub flows: Share,
    pub persistent: Share,
    /// The connections that were opened during the operation and got an answer, except those in `young`.
    pub new: Share,
    /// Those that had been established for less than the delay to the client when the VIP moved, or for less than 3 s
    /// at a crash.
    pub young: Share,
    /// The new connections that never got an answer.
    pub unanswered: usize,
}

/// A thread that opens new connections until its channel is closed.
#[derive(Debug)]
pub(super) struct Arrivals(mpsc::Sender<()>, JoinHandle<Vec<io::Result<Client>>>);

#[derive(Debug)]
pub(super) struct Clients {
    namespace: Namespace,
    /// The wanted number of downloads, and of each other lasting kind.
    count_per_kind: usize,
    all: Arc<Mutex<Vec<Client>>>,
}

impl Clients {
    /// There will be `connections` long connections, and a third as many UDP flows and persistent clients.
    pub(super) fn new(node: &Node, connections: usize) -> Self {
        let all = Arc::default();
        let transferring = Arc::downgrade(&all);
        std::thread::spawn(move || transfer(&transferring));
        Self { namespace: node.namespace.clone(), count_per_kind: connections / 3, all }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Client>> {
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `work` for all items at once, on the client's machine.
    fn map_in_parallel<T: Sync, R: Send>(
        &self,
        items: &[T],
        work: impl Fn(&T) -> R + Sync,
    ) -> Vec<R> {
        self.namespace.run_inside(|| {
            std::thread::scope(|scope| {
                let threads: Vec<_> = items.iter().map(|it| scope.spawn(|| work(it))).collect();
                threads.into_iter().map(|it| it.join().expect("a client does not panic")).collect()
            })
        })
    }

    /// Opens the clients that are missing.
    pub(super) fn replenish(&self) {
        let mut missing = Vec::new();
        for kind in [Kind::Download, Kind::Upload, Kind::Idle, Kind::Flow, Kind::Persistent] {
            let present = self.lock().iter().filter(|it| it.kind == kind).count();
            missing.extend(std::iter::repeat_n(kind, self.count_per_kind - present));
        }
        let opened = self.map_in_parallel(&missing, |kind| {
            Client::open(*kind).unwrap_or_else(|error| panic!("a new {kind:?} client: {error}"))
        });
        self.lock().extend(opened);
    }

    /// Ends the clients of a real server.
    pub(super) fn close(&self, server: Ipv4Addr) {
        self.lock().retain(|it| !it.has_server(server));
    }

    pub(super) fn start_arrivals(&self) -> Arrivals {
        let (running, has_ended) = mpsc::channel();
        let thread = self.namespace.spawn_thread(move || {
            let mut threads = Vec::new();
            while has_ended.recv_timeout(ARRIVAL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                threads.push(std::thread::spawn(|| Client::open(Kind::Arrival)));
            }
            threads.into_iter().map(|it| it.join().expect("a client does not panic")).collect()
        });
        Arrivals(running, thread)
    }

    /// Asks every client's server. Afterwards, only the lasting clients remain that have kept theirs.
    pub(super) fn test(&self, Arrivals(running, thread): Arrivals, excuses: &Excuses) -> Losses {
        drop(running);
        let arrivals = thread.join().expect("a client does not panic");
        let unanswered = arrivals.iter().filter(|it| it.is_err()).count();
        let mut clients = std::mem::take(&mut *self.lock());
        clients.extend(arrivals.into_iter().flatten());
        clients.retain(|it| !excuses.covers(it));
        // A scheduler must not repeat its earlier choices by chance.
        clients.sort_by_key(|it| it.server);
        let answers = self.map_in_parallel(&clients, Client::ask);

        let mut losses = Losses { unanswered, ..Losses::default() };
        let mut causes = BTreeMap::<String, usize>::new();
        for (client, answer) in clients.into_iter().zip(answers) {
            let Client { kind, server, first_answered_at, was_overtaken, .. } = client;
            let share = match kind {
                Kind::Download | Kind::Upload => &mut losses.busy,
                Kind::Idle => &mut losses.idle,
                Kind::Flow => &mut losses.flows,
                Kind::Persistent => &mut losses.persistent,
                Kind::Arrival if was_overtaken => &mut losses.young,
                Kind::Arrival => match &excuses.crash {
                    Some(crash) if crash.contains(&first_answered_at) => &mut losses.young,
                    Some(_) | None => &mut losses.new,
                },
            };
            share.of += 1;
            if answer.as_ref().ok() != Some(&server) {
                share.lost += 1;
                let cause = format!("{kind:?} to .{server}: {:?}", answer.map_err(|it| it.kind()));
                *causes.entry(cause).or_default() += 1;
            } else if kind != Kind::Arrival {
                self.lock().push(client);
            }
        }
        for (cause, count) in causes {
            log_line(&format!("lost: {count} times {cause}"));
        }
        losses
    }
}

/// Keeps the downloads and uploads going, for as long as the clients exist.
fn transfer(clients: &Weak<Mutex<Vec<Client>>>) {
    for part in (0..PARTS_OF_A_TICK as usize).cycle() {
        let Some(clients) = clients.upgrade() else { return };
        let mut clients = clients.lock().unwrap_or_else(PoisonError::into_inner);
        clients.iter_mut().skip(part).step_by(PARTS_OF_A_TICK as usize).for_each(Client::tick);
        drop(clients);
        sleep(TICK / PARTS_OF_A_TICK);
    }
}
