//! Downloads, uploads, idle connections and a stream of short ones, and their server.
//!
//! The server answers `?` with the last octet of its address. After `d` it also sends zeros, and it ignores zeros.

use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant};

use socket2::{Domain, Socket, Type};

use crate::document::VIP;
use crate::lab::Node;
use crate::timing::log_line;

pub(super) const PORT: u16 = 80;

/// A download or an upload sends [`BLOCK`] this often.
const TICK: Duration = Duration::from_millis(200);
const BLOCK: [u8; 1024] = [0; 1024];

/// A connection that is silent for this long counts as broken. It allows for TCP's back-off after an outage.
const PATIENCE: Duration = Duration::from_secs(30);

/// Starts a server that runs until the program exits.
pub(super) fn start_server(node: &Node) {
    let listener = node.namespace.run_inside(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT)));
    let (listener, [.., octet]) = (listener.expect("the port is free"), node.address.octets());
    std::thread::spawn(move || {
        for connection in listener.incoming().flatten() {
            std::thread::spawn(move || serve(connection, octet));
        }
    });
}

fn serve(mut connection: TcpStream, octet: u8) -> io::Result<()> {
    let mut buffer = [0; 4096];
    loop {
        match connection.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(length) if buffer[..length].contains(&b'?') => connection.write_all(&[octet])?,
            Ok(_) if buffer[0] == b'd' => connection.set_read_timeout(Some(TICK))?,
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                connection.write_all(&BLOCK)?;
            }
            Err(error) => return Err(error),
        }
    }
}

fn connect() -> io::Result<TcpStream> {
    TcpStream::connect_timeout(&SocketAddr::new(VIP.into(), PORT), PATIENCE)
}

/// Returns the server's answer to a `?` that has been sent.
fn read_answer(mut connection: &TcpStream, deadline: Instant) -> io::Result<u8> {
    let mut buffer = [0; 4096];
    loop {
        let remaining = deadline.saturating_duration_since(Instant::now());
        connection.set_read_timeout(Some(remaining.max(Duration::from_millis(1))))?;
        let length = connection.read(&mut buffer)?;
        if length == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if let Some(octet) = buffer[..length].iter().find(|it| **it != 0) {
            return Ok(*octet);
        }
    }
}

fn connect_and_ask() -> io::Result<(TcpStream, u8)> {
    let mut connection = connect()?;
    connection.write_all(b"?")?;
    let server = read_answer(&connection, Instant::now() + PATIENCE)?;
    Ok((connection, server))
}

/// Opens and closes a connection from `port`. Returns the last octet of its real server's address.
pub(super) fn ask_from_port(port: u16) -> io::Result<u8> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)).into())?;
    socket.connect_timeout(&SocketAddr::new(VIP.into(), PORT).into(), PATIENCE)?;
    let (mut connection, deadline) = (TcpStream::from(socket), Instant::now() + PATIENCE);
    connection.write_all(b"?")?;
    let server = read_answer(&connection, deadline)?;
    connection.shutdown(Shutdown::Write)?;
    connection.read_to_end(&mut Vec::new())?;
    Ok(server)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Download,
    Upload,
    Idle,
}

#[derive(Debug)]
struct Connection {
    stream: TcpStream,
    kind: Kind,
    /// The last octet of the real server's address.
    server: u8,
}

impl Connection {
    /// Sends or receives what is due. An error shows again when the connection is tested.
    fn tick(&self) {
        let _tested_later = match self.kind {
            Kind::Download => (&self.stream).read(&mut [0; 16 << 10]),
            Kind::Upload => (&self.stream).write(&BLOCK),
            Kind::Idle => Ok(0),
        };
    }
}

/// What an operation has cost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Losses {
    /// The long connections, except those to a machine that went down.
    pub long: usize,
    pub broken_busy: usize,
    pub broken_idle: usize,
    pub short: usize,
    pub failed_short: usize,
}

#[derive(Debug)]
pub(super) struct Clients {
    connections: Arc<Vec<Connection>>,
    stop: Arc<AtomicBool>,
    transfers: JoinHandle<()>,
    short_connections: JoinHandle<Vec<bool>>,
}

impl Clients {
    pub(super) fn open(client: &Node, count: usize) -> Self {
        let open = |kind: Kind| -> io::Result<Connection> {
            let (mut stream, server) = connect_and_ask()?;
            if kind == Kind::Download {
                stream.write_all(b"d")?;
            }
            stream.set_nonblocking(true)?;
            Ok(Connection { stream, kind, server })
        };
        let kinds = [Kind::Download, Kind::Upload, Kind::Idle].into_iter().cycle().take(count);
        let connections =
            client.namespace.run_inside(|| kinds.map(open).collect::<io::Result<Vec<_>>>());
        let connections = Arc::new(connections.expect("the service works before the operation"));
        let stop = Arc::new(AtomicBool::new(false));
        let (all, stop_transfers, stop_short) =
            (Arc::clone(&connections), Arc::clone(&stop), Arc::clone(&stop));
        let transfers = std::thread::spawn(move || {
            while !stop_transfers.load(Ordering::Relaxed) {
                // Spread the packets, so that some arrive during any handover.
                for part in all.chunks(all.len().div_ceil(20)) {
                    part.iter().for_each(Connection::tick);
                    sleep(TICK / 20);
                }
            }
        });
        let short_connections = client.namespace.spawn_thread(move || {
            let mut results = Vec::new();
            while !stop_short.load(Ordering::Relaxed) {
                results.push(connect_and_ask().is_ok());
                sleep(TICK / 4);
            }
            results
        });
        Self { connections, stop, transfers, short_connections }
    }

    /// Tests every connection, except those to the machine that `went_down`.
    pub(super) fn finish(self, went_down: Option<Ipv4Addr>) -> Losses {
        self.stop.store(true, Ordering::Relaxed);
        self.transfers.join().expect("the transfers do not panic");
        let excused = went_down.map(|address| address.octets()[3]);
        let tested = self.connections.iter().filter(|it| Some(it.server) != excused);
        let ask = |it: &Connection| {
            it.stream.set_nonblocking(false).and_then(|()| (&it.stream).write_all(b"?"))
        };
        let asked: Vec<_> = tested.map(|it| (it, ask(it))).collect();
        let deadline = Instant::now() + PATIENCE;
        let mut losses = Losses { long: asked.len(), ..Losses::default() };
        let mut causes = BTreeMap::<String, usize>::new();
        for (connection, sent) in asked {
            let answer = sent.and_then(|()| read_answer(&connection.stream, deadline));
            if answer.as_ref().ok() == Some(&connection.server) {
                continue;
            }
            match connection.kind {
                Kind::Idle => losses.broken_idle += 1,
                Kind::Download | Kind::Upload => losses.broken_busy += 1,
            }
            let Connection { kind, server, .. } = connection;
            let cause = format!("{kind:?} to .{server}: {:?}", answer.map_err(|it| it.kind()));
            *causes.entry(cause).or_default() += 1;
        }
        for (cause, count) in causes {
            log_line(&format!("broken: {count} times {cause}"));
        }
        let short = self.short_connections.join().expect("the client does not panic");
        Losses {
            short: short.len(),
            failed_short: short.iter().filter(|ok| !**ok).count(),
            ..losses
        }
    }
}
