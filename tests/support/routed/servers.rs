//! What a real server runs. It goes on until the test program ends.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Ipv6Addr, TcpListener, TcpStream, UdpSocket};

use crate::lab::Node;

/// Bytes of the answer to `L`.
pub const LONG_ANSWER: usize = 8192;

/// On port 80, answers each byte over TCP, and each datagram to `vip`, with the last byte of the node's address.
pub(super) fn start(node: &Node, vip: Ipv4Addr) {
    let sockets = node.namespace.inside(|| {
        io::Result::Ok((
            TcpListener::bind((Ipv6Addr::UNSPECIFIED, 80))?,
            UdpSocket::bind((vip, 80))?,
        ))
    });
    let (listener, datagrams) = sockets.expect("port 80 is free");
    let [.., name] = node.address.octets();
    std::thread::spawn(move || {
        for connection in listener.incoming().filter_map(Result::ok) {
            std::thread::spawn(move || serve(connection, name));
        }
    });
    std::thread::spawn(move || {
        while let Ok((_, from)) = datagrams.recv_from(&mut [0]) {
            let _lost = datagrams.send_to(&[name], from);
        }
    });
}

fn serve(mut connection: TcpStream, name: u8) -> io::Result<()> {
    let mut byte = [0];
    while connection.read(&mut byte)? == 1 {
        connection.write_all(&vec![name; if byte == *b"L" { LONG_ANSWER } else { 1 }])?;
    }
    Ok(())
}
