//! The real servers' application, and how a client talks to it.
//!
//! A server answers `?` with the last octet of its address. After `d` it also sends zeros, and it ignores zeros.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use socket2::{Domain, Socket, Type};

use crate::document::VIP;
use crate::lab::Node;

/// The port of the main TCP service, and of the UDP service.
pub(super) const PORT: u16 = 80;
/// The port of a TCP service with ten minutes of persistence.
pub(super) const PERSISTENT_PORT: u16 = 82;

/// The client's machine has all addresses of this /16.
pub(super) const CLIENT_NETWORK: Ipv4Addr = Ipv4Addr::new(10, 9, 0, 0);

/// A download or an upload sends [`BLOCK`] this often.
pub(super) const TICK: Duration = Duration::from_millis(200);
pub(super) const BLOCK: [u8; 1024] = [0; 1024];

/// A connection that is silent for this long counts as broken. It allows for TCP's back-off after an outage.
pub(super) const PATIENCE: Duration = Duration::from_secs(20);
const UDP_ATTEMPTS: u32 = 5;

/// Starts servers that run until the program exits.
pub(super) fn start_servers(node: &Node) {
    let [.., octet] = node.address.octets();
    for port in [PORT, PERSISTENT_PORT] {
        let bind = || TcpListener::bind((Ipv4Addr::UNSPECIFIED, port));
        let listener = node.namespace.run_inside(bind).expect("the port is free");
        std::thread::spawn(move || {
            for connection in listener.incoming().flatten() {
                std::thread::spawn(move || serve(connection, octet));
            }
        });
    }
    // A reply must come from the address that got the request.
    for address in [node.address, VIP] {
        let bind = || bind_socket(Type::DGRAM, (address, PORT).into());
        let socket = UdpSocket::from(node.namespace.run_inside(bind).expect("the port is free"));
        std::thread::spawn(move || {
            while let Ok((_, client)) = socket.recv_from(&mut [0]) {
                let _lost = socket.send_to(&[octet], client);
            }
        });
    }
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

fn bind_socket(kind: Type, address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, kind, None)?;
    socket.set_freebind_v4(true)?;
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

/// Returns the last octet of the real server's address.
pub(super) fn ask(mut connection: &TcpStream) -> io::Result<u8> {
    let (mut buffer, deadline) = ([0; 4096], Instant::now() + PATIENCE);
    connection.set_write_timeout(Some(PATIENCE))?;
    connection.write_all(b"?")?;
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

/// Opens a connection to a `port` of the VIP, and returns it with the first answer.
pub(super) fn connect(source: SocketAddr, port: u16) -> io::Result<(TcpStream, u8)> {
    let socket = bind_socket(Type::STREAM, source)?;
    socket.connect_timeout(&SocketAddr::from((VIP, port)).into(), PATIENCE)?;
    let connection = TcpStream::from(socket);
    ask(&connection).map(|server| (connection, server))
}

/// Opens and closes a connection from `port`. Returns the last octet of its real server's address.
pub(super) fn ask_from_port(port: u16) -> io::Result<u8> {
    let (mut connection, server) = connect((Ipv4Addr::UNSPECIFIED, port).into(), PORT)?;
    connection.shutdown(Shutdown::Write)?;
    connection.read_to_end(&mut Vec::new())?;
    Ok(server)
}

/// Like [`ask`], for a UDP flow.
pub(super) fn ask_flow(flow: &UdpSocket) -> io::Result<u8> {
    flow.set_read_timeout(Some(Duration::from_secs(1)))?;
    let attempt = || {
        let mut answer = [0];
        flow.send(b"?").and_then(|_| flow.recv(&mut answer)).map(|_| answer[0])
    };
    (1..UDP_ATTEMPTS).fold(attempt(), |result, _| result.or_else(|_| attempt()))
}

/// Starts a UDP flow, with as many packets as connection sync needs by default. Returns it with the last answer.
pub(super) fn start_flow(source: SocketAddr) -> io::Result<(UdpSocket, u8)> {
    let flow = UdpSocket::bind(source)?;
    flow.connect((VIP, PORT))?;
    ask_flow(&flow)?;
    ask_flow(&flow)?;
    ask_flow(&flow).map(|server| (flow, server))
}
