//! Lists sockets and their owning processes in the calling thread's network namespace (proc_pid_net(5)).
//!
//! Only root with all capabilities can identify the owners. For other users, and for the agent in its systemd unit,
//! they are unknown.

mod sock_diag;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::{fs, io};

use lvsmesh_core::kernel_target::parse_socket;

/// A process name and PID.
pub type Program = (String, u32);

/// The agent's process name, as in `/proc/PID/comm`.
const AGENT_PROCESS_NAME: &str = "lvs-agent";
/// Known VRRP daemons, used to guess the owner of an unidentified socket.
const VRRP_DAEMONS: [&str; 3] = ["keepalived", "vrrpd", "uvrrpd"];
const IPPROTO_VRRP: u16 = 112;
/// With `auth_type AH`, keepalived opens only a socket of this protocol. IPsec daemons may open one too.
const IPPROTO_AH: u16 = 51;
/// From include/net/tcp_states.h.
const TCP_LISTEN: u8 = 0x0a;
/// `TCP_CLOSE`, the state of a UDP socket that is not connected.
const UNCONNECTED: u8 = 0x07;

/// One line of a socket table in `/proc/net`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SocketEntry {
    /// The port of a raw socket is its protocol.
    local_address: SocketAddr,
    state: u8,
    inode: u64,
}

/// The addresses of all listening TCP sockets or unconnected UDP sockets; `None` if a table cannot be read.
#[must_use]
pub fn listening(tcp: bool) -> Option<Vec<SocketAddr>> {
    sock_diag::listening(tcp).or_else(|| listening_from_proc(tcp))
}

fn listening_from_proc(tcp: bool) -> Option<Vec<SocketAddr>> {
    let (names, state) =
        if tcp { (["tcp", "tcp6"], TCP_LISTEN) } else { (["udp", "udp6"], UNCONNECTED) };
    let mut sockets = Vec::new();
    for name in names {
        match fs::File::open(format!("/proc/thread-self/net/{name}")) {
            Ok(file) => sockets.extend(addresses_in_state(io::BufReader::new(file), state)?),
            // A machine may have no IPv6.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(_) => return None,
        }
    }
    Some(sockets)
}

/// Returns the local addresses of the sockets in `wanted_state`, or `None` if a line is invalid.
fn addresses_in_state(reader: impl io::BufRead, wanted_state: u8) -> Option<Vec<SocketAddr>> {
    let mut sockets = Vec::new();
    for line in reader.lines().skip(1) {
        let SocketEntry { local_address, state, .. } = parse_entry(&line.ok()?)?;
        if state == wanted_state {
            sockets.push(local_address);
        } else if wanted_state == TCP_LISTEN {
            // Listeners come first, and a million other sockets may follow.
            break;
        }
    }
    Some(sockets)
}

/// Returns the processes, other than agents, that have a VRRP socket, and the known VRRP daemons that have an AH
/// socket. `None` is a process that cannot be identified.
#[must_use]
pub fn vrrp_speakers() -> Vec<Option<Program>> {
    let is_known_daemon = |(name, _): &Program| VRRP_DAEMONS.contains(&name.as_str());
    let is_other = |(name, pid): &Program| name != AGENT_PROCESS_NAME && *pid != std::process::id();
    let vrrp = SocketOwners::of_protocol(IPPROTO_VRRP);
    let ah = SocketOwners::of_protocol(IPPROTO_AH);
    let identified: BTreeSet<Program> = vrrp
        .identified
        .into_iter()
        .filter(is_other)
        .chain(ah.identified.into_iter().filter(is_known_daemon))
        .collect();
    if !identified.is_empty() || !(vrrp.has_unknown || ah.has_unknown) {
        return identified.into_iter().map(Some).collect();
    }
    let guessed = processes().find(is_known_daemon);
    if guessed.is_some() || vrrp.has_unknown { vec![guessed] } else { Vec::new() }
}

/// The processes that have a raw socket of one protocol.
struct SocketOwners {
    identified: Vec<Program>,
    has_unknown: bool,
}

impl SocketOwners {
    fn of_protocol(protocol: u16) -> Self {
        let inodes = raw_sockets(&[protocol]);
        let owners = find_socket_owners(&inodes);
        // A socket that was closed during the search has no owner either.
        let has_unknown =
            inodes.intersection(&raw_sockets(&[protocol])).any(|inode| !owners.contains_key(inode));
        Self { identified: owners.into_values().collect(), has_unknown }
    }
}

/// Watches for other VRRP daemons on this machine. Searches the processes only when the VRRP sockets have changed.
#[derive(Debug, Default)]
pub struct VrrpDaemons {
    sockets: BTreeSet<u64>,
    speakers: Vec<Option<Program>>,
}

impl VrrpDaemons {
    /// Returns the current [`vrrp_speakers`].
    pub async fn current(&mut self) -> &[Option<Program>] {
        let sockets = raw_sockets(&[IPPROTO_VRRP, IPPROTO_AH]);
        if sockets != self.sockets {
            self.speakers = tokio::task::spawn_blocking(vrrp_speakers).await.unwrap_or_default();
            self.sockets = sockets;
        }
        &self.speakers
    }
}

fn raw_sockets(protocols: &[u16]) -> BTreeSet<u64> {
    let tables = [read_proc_net_table("raw"), read_proc_net_table("raw6")].concat();
    tables
        .lines()
        .filter_map(parse_entry)
        .filter(|socket| protocols.contains(&socket.local_address.port()))
        .map(|socket| socket.inode)
        .collect()
}

/// Returns the process that has bound a TCP or UDP port, if it can be identified.
#[must_use]
pub fn port_owner(tcp: bool, port: u16) -> Option<Program> {
    let tables =
        if tcp { ["tcp", "tcp6"] } else { ["udp", "udp6"] }.map(read_proc_net_table).concat();
    let is_bound_to_port = |socket: &SocketEntry| {
        socket.local_address.port() == port && (!tcp || socket.state == TCP_LISTEN)
    };
    let inodes =
        tables.lines().filter_map(parse_entry).filter(is_bound_to_port).map(|socket| socket.inode);
    find_socket_owners(&inodes.collect()).into_values().next()
}

fn read_proc_net_table(name: &str) -> String {
    fs::read_to_string(format!("/proc/thread-self/net/{name}")).unwrap_or_default()
}

/// Parses a line such as `1: 00000000:0070 00000000:0000 07 00000000:00000000 00:00000000 00000000 0 0 52341 2 ...`.
fn parse_entry(line: &str) -> Option<SocketEntry> {
    let (local_address, state) = parse_socket(line)?;
    Some(SocketEntry { local_address, state, inode: line.split_whitespace().nth(9)?.parse().ok()? })
}

fn processes() -> impl Iterator<Item = Program> {
    let entries = fs::read_dir("/proc").into_iter().flatten().filter_map(Result::ok);
    entries.filter_map(|entry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let name = fs::read_to_string(entry.path().join("comm")).ok()?;
        Some((name.trim_end().to_owned(), pid))
    })
}

/// Maps socket inodes to their processes, for the processes that this one may inspect.
fn find_socket_owners(inodes: &BTreeSet<u64>) -> BTreeMap<u64, Program> {
    let mut owners = BTreeMap::<u64, Program>::new();
    if inodes.is_empty() {
        return owners;
    }
    for (name, pid) in processes() {
        let Ok(files) = fs::read_dir(format!("/proc/{pid}/fd")) else { continue };
        for file in files.filter_map(Result::ok) {
            let Ok(link) = fs::read_link(file.path()) else { continue };
            let inode = link
                .to_str()
                .and_then(|link| link.strip_circumfix("socket:[", ']')?.parse::<u64>().ok());
            // Between fork and exec, an agent's child has its sockets under the name of one of its threads.
            let is_agents =
                |inode: &u64| owners.get(inode).is_some_and(|(name, _)| name == AGENT_PROCESS_NAME);
            if let Some(inode) = inode.filter(|inode| inodes.contains(inode) && !is_agents(inode)) {
                owners.insert(inode, (name.clone(), pid));
            }
        }
    }
    owners
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;
    use std::net::TcpListener;
    use std::os::fd::OwnedFd;
    use std::os::unix::fs::MetadataExt as _;
    use std::process::{Child, Command};

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn parses_socket_line_and_rejects_header() {
        let line = "  1: 00000000:0070 00000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 52341 2 0000000000000000 0";
        assert_eq!(
            parse_entry(line),
            Some(SocketEntry { local_address: ([0; 4], 112).into(), state: 7, inode: 52341 })
        );
        assert_eq!(parse_entry("  sl  local_address rem_address   st tx_queue rx_queue"), None);
    }

    #[test]
    fn socket_that_an_agent_shares_with_its_child_belongs_to_the_agent() {
        let directory = tempfile::tempdir().unwrap();
        let agent = directory.path().join(AGENT_PROCESS_NAME);
        std::os::unix::fs::symlink("/bin/sleep", &agent).unwrap();
        let socket = OwnedFd::from(TcpListener::bind("127.0.0.1:0").unwrap());
        let inode = fs::File::from(socket.try_clone().unwrap()).metadata().unwrap().ino();
        let mut children = [agent, "/bin/sleep".into()].map(|program| {
            Command::new(program).arg("60").stdin(socket.try_clone().unwrap()).spawn().unwrap()
        });
        // A process gets its name shortly after `spawn` has returned.
        let is_named = |child: &Child| {
            processes().any(|(name, pid)| {
                pid == child.id() && [AGENT_PROCESS_NAME, "sleep"].contains(&name.as_str())
            })
        };
        while !children.iter().all(is_named) {
            std::thread::yield_now();
        }
        let owners = find_socket_owners(&[inode].into());
        for child in &mut children {
            child.kill().and_then(|()| child.wait()).unwrap();
        }
        assert_eq!(owners[&inode].0, AGENT_PROCESS_NAME);
    }

    #[test]
    fn port_owner_finds_the_listening_process() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        assert_eq!(port_owner(true, port).map(|(_, pid)| pid), Some(std::process::id()));
        assert_eq!(port_owner(false, port), None);
    }

    #[test]
    fn listener_scan_stops_at_first_connection_and_fails_on_invalid_line() {
        let line = |port: &str, state: &str| {
            format!("0: 00000000:{port} 00000000:0000 {state} 0:0 0:0 0 0 0 1\n")
        };
        let list =
            format!("sl\n{}{}{}", line("0050", "0A"), line("0051", "01"), line("0052", "0A"));
        let ports = |list: &str, state| {
            addresses_in_state(list.as_bytes(), state)
                .map(|all| all.iter().map(SocketAddr::port).collect::<Vec<_>>())
        };
        assert_eq!(ports(&list, TCP_LISTEN), Some(vec![80]));
        assert_eq!(ports(&list, 1), Some(vec![81]));
        assert_eq!(ports("sl\nwhat\n", TCP_LISTEN), None);
    }

    proptest! {
        #[test]
        fn socket_line_round_trips(address in any::<IpAddr>(), port in any::<u16>(), state in any::<u8>()) {
            let octets = match address {
                IpAddr::V4(address) => address.octets().to_vec(),
                IpAddr::V6(address) => address.octets().to_vec(),
            };
            let words = octets.as_chunks().0.iter().copied().map(u32::from_ne_bytes);
            let address_text: String = words.map(|word| format!("{word:08X}")).collect();
            let line = format!("  12: {address_text}:{port:04X} 00000000:0000 {state:02X} 00000000:00000000 00:00000000 0 0 0 9");
            prop_assert_eq!(parse_entry(&line), Some(SocketEntry { local_address: SocketAddr::new(address, port), state, inode: 9 }));
        }

        #[test]
        fn arbitrary_line_does_not_panic(line in "\\PC{0,80}|([0-9A-F:]{0,40} ){0,6}") {
            let _found = parse_entry(&line);
        }
    }
}
