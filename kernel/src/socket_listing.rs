//! Who has which sockets, in the calling thread's network namespace (proc_pid_net(5)).
//!
//! The programs behind them are known only to root with all rights: for others, and for the agent in its unit, there is just somebody.

mod tcp_diag;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::{fs, io};

use lvsmesh_core::kernel_planner::parse_socket;

/// A program's name, and its process.
pub type Program = (String, u32);

/// The agent's own name, as the kernel has it.
const AGENT: &str = "lvs-agent";
/// Programs that speak VRRP, by which somebody unknown is named.
const SPEAKERS: [&str; 3] = ["keepalived", "vrrpd", "uvrrpd"];
/// IP protocol number of VRRP.
const VRRP: u16 = 112;
/// `TCP_LISTEN`, include/net/tcp_states.h.
const LISTENS: u8 = 0x0a;
/// `TCP_CLOSE`, the state of a UDP socket that is not connected.
const UNCONNECTED: u8 = 0x07;

/// One line of a table of sockets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Socket {
    /// The port of a raw socket is its protocol.
    local: SocketAddr,
    state: u8,
    inode: u64,
}

/// The addresses of all listening TCP sockets or unconnected UDP sockets; `None` if a table cannot be read.
#[must_use]
pub fn listening(tcp: bool) -> Option<Vec<SocketAddr>> {
    tcp.then(tcp_diag::listening).flatten().or_else(|| from_proc(tcp))
}

fn from_proc(tcp: bool) -> Option<Vec<SocketAddr>> {
    let (names, state) =
        if tcp { (["tcp", "tcp6"], LISTENS) } else { (["udp", "udp6"], UNCONNECTED) };
    let mut sockets = Vec::new();
    for name in names {
        match fs::File::open(format!("/proc/thread-self/net/{name}")) {
            Ok(file) => sockets.extend(listed(io::BufReader::new(file), state)?),
            // A machine may have no IPv6.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(_) => return None,
        }
    }
    Some(sockets)
}

/// The sockets in that state; `None` if a line cannot be read.
fn listed(list: impl io::BufRead, wanted: u8) -> Option<Vec<SocketAddr>> {
    let mut sockets = Vec::new();
    for line in list.lines().skip(1) {
        let Socket { local, state, .. } = read(&line.ok()?)?;
        if state == wanted {
            sockets.push(local);
        } else if wanted == LISTENS {
            // These come first, and there may be a million others.
            break;
        }
    }
    Some(sockets)
}

/// Programs other than agents that receive VRRP here; `None` for one that cannot be named.
#[must_use]
pub fn vrrp_speakers() -> Vec<Option<Program>> {
    let inodes = vrrp_sockets();
    let owners = owners(&inodes);
    let strangers = inodes.iter().any(|inode| !owners.contains_key(inode));
    let named: BTreeSet<Program> = owners.into_values().filter(|(name, _)| name != AGENT).collect();
    let somebody = (strangers && named.is_empty())
        .then(|| processes().find(|(name, _)| SPEAKERS.contains(&name.as_str())));
    named.into_iter().map(Some).chain(somebody).collect()
}

/// The inodes of all VRRP sockets, including this process's.
#[must_use]
pub fn vrrp_sockets() -> BTreeSet<u64> {
    let tables = [table("raw"), table("raw6")].concat();
    tables
        .lines()
        .filter_map(read)
        .filter(|socket| socket.local.port() == VRRP)
        .map(|socket| socket.inode)
        .collect()
}

/// The program that has a TCP or UDP port, if it can be named.
#[must_use]
pub fn holder(tcp: bool, port: u16) -> Option<Program> {
    let tables = if tcp { ["tcp", "tcp6"] } else { ["udp", "udp6"] }.map(table).concat();
    let has = |socket: &Socket| socket.local.port() == port && (!tcp || socket.state == LISTENS);
    let inodes = tables.lines().filter_map(read).filter(has).map(|socket| socket.inode);
    owners(&inodes.collect()).into_values().next()
}

fn table(name: &str) -> String {
    fs::read_to_string(format!("/proc/thread-self/net/{name}")).unwrap_or_default()
}

/// `  1: 00000000:0070 00000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 52341 2 ...`
fn read(line: &str) -> Option<Socket> {
    let (local, state) = parse_socket(line)?;
    Some(Socket { local, state, inode: line.split_whitespace().nth(9)?.parse().ok()? })
}

fn processes() -> impl Iterator<Item = Program> {
    let entries = fs::read_dir("/proc").into_iter().flatten().filter_map(Result::ok);
    entries.filter_map(|entry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let name = fs::read_to_string(entry.path().join("comm")).ok()?;
        Some((name.trim_end().to_owned(), pid))
    })
}

/// Whose these sockets are, as far as this process may look into others.
fn owners(inodes: &BTreeSet<u64>) -> BTreeMap<u64, Program> {
    let mut owners = BTreeMap::new();
    if inodes.is_empty() {
        return owners;
    }
    for program in processes() {
        let Ok(files) = fs::read_dir(format!("/proc/{}/fd", program.1)) else { continue };
        for file in files.filter_map(Result::ok) {
            let Ok(link) = fs::read_link(file.path()) else { continue };
            let inode = link.to_str().and_then(|link| {
                link.strip_prefix("socket:[")?.strip_suffix(']')?.parse::<u64>().ok()
            });
            if let Some(inode) = inode.filter(|inode| inodes.contains(inode)) {
                owners.insert(inode, program.clone());
            }
        }
    }
    owners
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;
    use std::net::TcpListener;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_line_of_a_table_is_read() {
        let line = "  1: 00000000:0070 00000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 52341 2 0000000000000000 0";
        assert_eq!(
            read(line),
            Some(Socket { local: ([0; 4], 112).into(), state: 7, inode: 52341 })
        );
        assert_eq!(read("  sl  local_address rem_address   st tx_queue rx_queue"), None);
    }

    #[test]
    fn whoever_has_a_port_is_named() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        assert_eq!(holder(true, port).map(|(_, pid)| pid), Some(std::process::id()));
        assert_eq!(holder(false, port), None);
    }

    #[test]
    fn connections_are_not_gone_through_and_a_strange_line_says_nothing() {
        let line = |port: &str, state: &str| {
            format!("0: 00000000:{port} 00000000:0000 {state} 0:0 0:0 0 0 0 1\n")
        };
        let list =
            format!("sl\n{}{}{}", line("0050", "0A"), line("0051", "01"), line("0052", "0A"));
        let ports = |list: &str, state| {
            listed(list.as_bytes(), state)
                .map(|all| all.iter().map(SocketAddr::port).collect::<Vec<_>>())
        };
        assert_eq!(ports(&list, LISTENS), Some(vec![80]));
        assert_eq!(ports(&list, 1), Some(vec![81]));
        assert_eq!(ports("sl\nwhat\n", LISTENS), None);
    }

    proptest! {
        #[test]
        fn a_line_of_the_kernel_says_what_it_says(address in any::<IpAddr>(), port in any::<u16>(), state in any::<u8>()) {
            let octets = match address {
                IpAddr::V4(address) => address.octets().to_vec(),
                IpAddr::V6(address) => address.octets().to_vec(),
            };
            let words = octets.chunks_exact(4).map(|word| u32::from_ne_bytes(word.try_into().unwrap()));
            let address_text: String = words.map(|word| format!("{word:08X}")).collect();
            let line = format!("  12: {address_text}:{port:04X} 00000000:0000 {state:02X} 00000000:00000000 00:00000000 0 0 0 9");
            prop_assert_eq!(read(&line), Some(Socket { local: SocketAddr::new(address, port), state, inode: 9 }));
        }

        #[test]
        fn whatever_a_line_has_is_no_panic(line in "\\PC{0,80}|([0-9A-F:]{0,40} ){0,6}") {
            let _found = read(&line);
        }
    }
}
