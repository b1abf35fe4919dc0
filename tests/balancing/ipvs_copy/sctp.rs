//! SCTP associations, through the stream and through a copy of the table.

use std::io::{self, Read as _, Write as _};
use std::net::SocketAddr;

use lvsmesh_tests::cluster::RS_2;
use lvsmesh_tests::copy_site::{A, B, Shape, Site, TIMEOUT};
use lvsmesh_tests::document::{RS_1, VIP};
use lvsmesh_tests::eventually;
use lvsmesh_tests::lab::Node;
use socket2::{Domain, Protocol, Socket, Type};

const PORT: u16 = 90;

fn new_socket() -> io::Result<Socket> {
    Socket::new(Domain::IPV4, Type::STREAM, Some(Protocol::SCTP))
}

/// Starts a server that answers each byte with the last octet of the node's address. It listens only on the VIP, so that
/// an association has no other path.
fn start_server(node: &Node) {
    let listener = node.namespace.run_inside(new_socket).expect("the kernel has SCTP");
    listener.bind(&SocketAddr::from((VIP, PORT)).into()).expect("the real server has the VIP");
    listener.listen(16).expect("it is bound");
    let [.., octet] = node.address.octets();
    std::thread::spawn(move || {
        while let Ok((mut stream, _)) = listener.accept() {
            std::thread::spawn(move || {
                while stream.read_exact(&mut [0]).and_then(|()| stream.write_all(&[octet])).is_ok()
                {
                }
            });
        }
    });
}

fn ask(mut association: &Socket) -> io::Result<u8> {
    let mut answer = [0];
    association.write_all(b"?")?;
    association.read_exact(&mut answer).map(|()| answer[0])
}

/// Returns a new association with its server.
fn associate(site: &Site) -> io::Result<(Socket, u8)> {
    let socket = site.fleet.client().namespace.run_inside(new_socket)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.connect(&SocketAddr::from((VIP, PORT)).into())?;
    ask(&socket).map(|server| (socket, server))
}

#[test]
fn associations_survive_a_reboot_of_the_standby_and_planned_moves() {
    let mut site = Site::start(Shape { has_dual_role: false, ..Shape::default() });
    for (name, _) in [RS_1, RS_2] {
        start_server(site.fleet.lab.node(name));
    }
    let service = format!(
        "  - {{ name: sctp, vip: web, port: {PORT}, protocol: sctp, scheduler: rr, pool: web }}\n"
    );
    site.apply(&site.shape.document("", &service));
    site.wait_until_ready();
    let open =
        |site: &Site| [(); 2].map(|()| eventually("it serves", TIMEOUT, || associate(site).ok()));

    let mut associations = Vec::from(open(&site));
    site.reboot(B);
    site.wait_for_copy(B, "complete");
    for successor in [B, A] {
        associations.extend(open(&site));
        site.move_to(successor);
        for (association, server) in &associations {
            assert_eq!(ask(association).ok(), Some(*server), "after the move to {successor}");
        }
    }
}
