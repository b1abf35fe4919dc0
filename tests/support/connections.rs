//! Long-lived TCP connections, for checking whether they survive a change.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use socket2::SockRef;

use crate::lab::Node;

/// Starts a TCP server that answers every byte with the last octet of the node's address. It runs until the test
/// program exits.
pub fn start_tcp_echo(node: &Node, port: u16) {
    drop(start_closable_tcp_echo(node, port));
}

/// Like [`start_tcp_echo`]. The returned function closes the listener, and leaves the open connections alone.
pub fn start_closable_tcp_echo(node: &Node, port: u16) -> impl FnOnce() + use<> {
    let listener = node.namespace.run_inside(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)));
    let listener =
        listener.unwrap_or_else(|error| panic!("listen on port {port} of {}: {error}", node.name));
    let ([.., last_octet], accepting) =
        (node.address.octets(), listener.try_clone().expect("there are descriptors left"));
    std::thread::spawn(move || {
        let connections = accepting.incoming().take_while(|it| {
            !it.as_ref().is_err_and(|it| it.kind() == io::ErrorKind::InvalidInput)
        });
        for connection in connections.filter_map(Result::ok) {
            std::thread::spawn(move || echo_last_octet(connection, last_octet));
        }
    });
    move || SockRef::from(&listener).shutdown(Shutdown::Both).expect("it listens")
}

fn echo_last_octet(mut connection: TcpStream, last_octet: u8) -> io::Result<()> {
    let mut byte = [0];
    while connection.read(&mut byte)? == 1 {
        connection.write_all(&[last_octet])?;
    }
    Ok(())
}

/// Open connections of one client.
#[derive(Debug)]
pub struct Connections(Vec<TcpStream>);

impl Connections {
    /// Opens `count` connections to `to`. Panics if any fails.
    #[must_use]
    pub fn open(client: &Node, to: SocketAddr, count: usize, timeout: Duration) -> Self {
        let open = || -> io::Result<TcpStream> {
            let connection = TcpStream::connect_timeout(&to, timeout)?;
            connection.set_read_timeout(Some(timeout))?;
            connection.set_nodelay(true)?;
            Ok(connection)
        };
        let results =
            client.namespace.run_inside(|| (0..count).map(|_| open()).collect::<Vec<_>>());
        let open = |result: io::Result<TcpStream>| {
            result.unwrap_or_else(|error| panic!("a connection to {to}: {error}"))
        };
        Self(results.into_iter().map(open).collect())
    }

    /// Probes each connection, and counts those that still reach the same real server as in `before`.
    pub fn count_survivors(&mut self, before: &[Option<u8>]) -> usize {
        self.probe_servers()
            .iter()
            .zip(before)
            .filter(|(now, before)| now.is_some() && now == before)
            .count()
    }

    /// Probes each connection. Returns the last octet of its server's address, or `None` if the connection is broken.
    pub fn probe_servers(&mut self) -> Vec<Option<u8>> {
        let probe = |connection: &mut TcpStream| -> io::Result<u8> {
            let mut byte = [0];
            connection.write_all(b"?")?;
            connection.read_exact(&mut byte)?;
            Ok(byte[0])
        };
        self.0.iter_mut().map(|connection| probe(connection).ok()).collect()
    }
}
