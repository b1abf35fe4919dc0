//! The TCP and UDP servers on each real server. They run until the test program exits.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Ipv6Addr, TcpListener, TcpStream, UdpSocket};

use crate::lab::Node;

/// Length in bytes of the response to the request `L`.
pub const LONG_RESPONSE_LEN: usize = 8192;

/// Listens on port 80. Answers each TCP byte, and each datagram to `vip`, with the last octet of the node's address.
pub(super) fn start(node: &Node, vip: Ipv4Addr) {
    let sockets = node.namespace.run_inside(|| {
        io::Result::Ok((
            TcpListener::bind((Ipv6Addr::UNSPECIFIED, 80))?,
            UdpSocket::bind((vip, 80))?,
        ))
    });
    let (listener, udp_socket) = sockets.expect("port 80 is free");
    let [.., last_octet] = node.address.octets();
    std::thread::spawn(move || {
        for connection in listener.incoming().filter_map(Result::ok) {
            std::thread::spawn(move || serve_connection(connection, last_octet));
        }
    });
    std::thread::spawn(move || {
        while let Ok((_, from)) = udp_socket.recv_from(&mut [0]) {
            let _lost = udp_socket.send_to(&[last_octet], from);
        }
    });
}

fn serve_connection(mut connection: TcpStream, last_octet: u8) -> io::Result<()> {
    let mut byte = [0];
    while connection.read(&mut byte)? == 1 {
        connection
            .write_all(&vec![last_octet; if byte == *b"L" { LONG_RESPONSE_LEN } else { 1 }])?;
    }
    Ok(())
}
