//! One machine that has the addresses of all real servers, and passes every kind of check.

use std::io;
use std::net::Ipv4Addr;

use lvsmesh_tests::Lab;
use lvsmesh_tests::peers::Nginx;
use lvsmesh_tests::pki::CertificateAuthority;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream, UdpSocket};

use crate::kind::Kind;

pub(crate) const HOST: (&str, Ipv4Addr) = ("servers", Ipv4Addr::new(192, 168, 3, 2));
pub(crate) const NETWORK: &str = "10.2.0.0/16";

const PAGE_LEN: usize = 64 << 10;

pub(crate) fn address(number: u16) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(10, 2, 0, 1).to_bits() + u32::from(number))
}

pub(crate) struct Servers {
    _nginx: Nginx,
}

impl Servers {
    pub(crate) fn start(lab: &Lab, count: u16) -> Self {
        let (node, directory) = (lab.node(HOST.0), lab.directory(HOST.0));
        lab.run_on(HOST.0, &format!("ip route add local {NETWORK} dev lo"));
        let certificate = CertificateAuthority::new("servers").issue_node(&directory, HOST.0);
        let nginx = Nginx::start(lab, node, &certificate);
        let end = "status: green\n";
        let mut page = "<div class=row>lorem ipsum dolor sit</div>\n".repeat(PAGE_LEN / 40);
        page.truncate(PAGE_LEN - end.len());
        std::fs::write(directory.join("pages/large"), page + end).expect("the lab is writable");
        // The thread runs until the program exits.
        node.namespace.spawn_thread(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.and_then(|it| it.block_on(serve(count))).expect("the servers run");
        });
        Self { _nginx: nginx }
    }
}

async fn serve(count: u16) -> io::Result<()> {
    // A socket for each address, from which its replies come.
    lvsmesh_kernel::raw::raise_open_files()?;
    for address in (0..count).map(address) {
        // A DNS query with the bit `QR` is a response without records.
        for (kind, flags) in [(Kind::Dns, 0x80), (Kind::Udp, 0)] {
            tokio::spawn(echo(UdpSocket::bind((address, kind.port())).await?, flags));
        }
    }
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, Kind::Smtp.port())).await?;
    loop {
        tokio::spawn(serve_smtp(listener.accept().await?.0));
    }
}

/// Returns each datagram, with `flags` set in its third byte.
async fn echo(socket: UdpSocket, flags: u8) -> io::Result<()> {
    let mut datagram = [0; 512];
    loop {
        let (length, client) = socket.recv_from(&mut datagram).await?;
        datagram[2] |= flags;
        socket.send_to(&datagram[..length], client).await?;
    }
}

async fn serve_smtp(connection: TcpStream) -> io::Result<()> {
    let mut connection = BufReader::new(connection);
    for reply in ["220 mail\r\n", "250 hello\r\n"] {
        connection.write_all(reply.as_bytes()).await?;
        connection.read_line(&mut String::new()).await?;
    }
    connection.write_all(b"221 bye\r\n").await
}
