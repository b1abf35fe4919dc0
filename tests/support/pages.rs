//! A minimal HTTP server that responds with its node's name, and clients for it.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use socket2::SockRef;

use crate::lab::Node;
use crate::netns::Namespace;

/// A page that starts with the node's name, and never ends.
pub const DOWNLOAD_PATH: &str = "/download";

/// A web server that responds with its node's name. After it is dropped, the port refuses connections.
#[derive(Debug)]
pub struct WebServer {
    stop: Arc<AtomicBool>,
    port: u16,
    namespace: Namespace,
    server: Option<JoinHandle<()>>,
}

impl WebServer {
    /// Listens on `port` on all addresses of the node. Panics if the port is in use.
    #[must_use]
    pub fn start(node: &Node, port: u16) -> Self {
        Self::start_with_paths(node, port, &[])
    }

    /// Like [`Self::start`], but responds with 404 to requests for other `paths`, if there are any.
    #[must_use]
    pub fn start_with_paths(node: &Node, port: u16, paths: &'static [&'static str]) -> Self {
        let listener =
            node.namespace.run_inside(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)));
        let listener = listener
            .unwrap_or_else(|error| panic!("listen on port {port} of {}: {error}", node.name));
        let stop = Arc::new(AtomicBool::new(false));
        let (stop_flag, body) = (Arc::clone(&stop), node.name.clone());
        let server = std::thread::spawn(move || {
            for connection in listener.incoming() {
                if stop_flag.load(Ordering::Relaxed) {
                    // Closing is not enough, because a child that another test has just forked shares the socket until
                    // it calls exec.
                    let _closed = SockRef::from(&listener).shutdown(Shutdown::Both);
                    return;
                }
                let body = body.clone();
                // One thread per connection, so that a health check that connects and sends nothing does not block
                // other clients.
                std::thread::spawn(move || {
                    connection.and_then(|connection| respond(connection, &body, paths))
                });
            }
        });
        Self { stop, port, namespace: node.namespace.clone(), server: Some(server) }
    }
}

impl Drop for WebServer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        // A last connection wakes the server.
        let _woken =
            self.namespace.run_inside(|| TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)));
        if let Some(server) = self.server.take() {
            let _ended = server.join();
        }
    }
}

fn respond(mut connection: TcpStream, body: &str, paths: &[&str]) -> io::Result<()> {
    connection.set_read_timeout(Some(Duration::from_secs(30)))?;
    let mut request = Vec::new();
    let mut buffer = [0_u8; 512];
    while !request.ends_with(b"\r\n\r\n") {
        match connection.read(&mut buffer)? {
            0 => return Ok(()),
            length => request.extend_from_slice(&buffer[..length]),
        }
    }
    let request = String::from_utf8_lossy(&request);
    let path = request.split(' ').nth(1).unwrap_or_default();
    if path == DOWNLOAD_PATH {
        write!(connection, "HTTP/1.0 200 OK\r\n\r\n{body}\n")?;
        loop {
            connection.write_all(&[b'.'; 4096])?;
            std::thread::sleep(Duration::from_millis(50));
        }
    }
    let status = if paths.is_empty() || paths.contains(&path) { "200 OK" } else { "404 Not Found" };
    let length = body.len() + 1;
    write!(
        connection,
        "HTTP/1.0 {status}\r\nContent-Type: text/plain\r\nContent-Length: {length}\r\n\r\n{body}\n"
    )
}

/// Sends a GET request over a new connection from the calling thread's namespace. Returns the name of the node that
/// served it, or an error if there is no complete response within `timeout`.
pub fn fetch_server_name(server: SocketAddr, timeout: Duration) -> io::Result<String> {
    let mut connection = TcpStream::connect_timeout(&server, timeout)?;
    connection.set_read_timeout(Some(timeout))?;
    connection.set_write_timeout(Some(timeout))?;
    connection.write_all(b"GET / HTTP/1.0\r\nHost: lvsmesh\r\n\r\n")?;
    let mut response = String::new();
    connection.read_to_string(&mut response)?;
    let body = response.split_once("\r\n\r\n").map(|(_, body)| body.trim().to_owned());
    body.filter(|body| !body.is_empty())
        .ok_or_else(|| io::Error::new(io::ErrorKind::UnexpectedEof, "no page in the answer"))
}

/// One request of an [`HttpClient`].
#[derive(Clone, Debug)]
pub struct Request {
    pub started_at: Instant,
    /// When the response arrived or the request failed.
    pub finished_at: Instant,
    /// The name of the node that served the request, or the error.
    pub result: Result<String, String>,
}

impl Request {
    /// Whether the request was in progress at any time between `from` and `to`.
    #[must_use]
    pub fn overlaps(&self, from: Instant, to: Instant) -> bool {
        self.started_at <= to && self.finished_at >= from
    }
}

/// Sends HTTP requests, each on a new connection, until it is dropped.
#[derive(Debug)]
pub struct HttpClient {
    requests: Arc<Mutex<Vec<Request>>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl HttpClient {
    /// Starts a request about every `interval`, or when the previous request has finished if that is later.
    #[must_use]
    pub fn start(node: &Node, server: SocketAddr, interval: Duration, timeout: Duration) -> Self {
        let requests = Arc::new(Mutex::new(Vec::new()));
        let stop = Arc::new(AtomicBool::new(false));
        let (thread_requests, stop_flag) = (Arc::clone(&requests), Arc::clone(&stop));
        let thread = node.namespace.spawn_thread(move || {
            // Two clients with the same interval alternate, so a round-robin scheduler would always send each to the
            // same server. Delay every third request to break that lockstep.
            for adds_delay in [false, false, true].into_iter().cycle() {
                if stop_flag.load(Ordering::Relaxed) {
                    return;
                }
                let started_at = Instant::now();
                let result = fetch_server_name(server, timeout).map_err(|error| error.to_string());
                let request = Request { started_at, finished_at: Instant::now(), result };
                let elapsed = request.finished_at - started_at;
                thread_requests.lock().unwrap_or_else(PoisonError::into_inner).push(request);
                let pause = (started_at + interval).saturating_duration_since(Instant::now());
                std::thread::sleep(if adds_delay {
                    pause + elapsed.min(interval * 5)
                } else {
                    pause
                });
            }
        });
        Self { requests, stop, thread: Some(thread) }
    }

    /// Returns all finished requests, oldest first.
    #[must_use]
    pub fn requests(&self) -> Vec<Request> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Drop for HttpClient {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ended = thread.join();
        }
    }
}
