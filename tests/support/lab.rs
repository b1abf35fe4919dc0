//! A virtual network of machines (network namespaces) on one switch.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::OwnedFd;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use lvsmesh_kernel::raw::raise_open_files;
use nix::net::if_::if_nametoindex;
use nix::sys::signal::{Signal, kill};
use tempfile::TempDir;

use crate::capture::Capture;
use crate::netns::{self, Namespace};
use crate::timing::log_line;
use crate::{link, timing};

/// First three octets of the management network on `mgmt0`.
const MANAGEMENT_SUBNET: [u8; 3] = [172, 31, 0];
const LOOPBACK_INDEX: u32 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Inbound,
    Outbound,
}

#[derive(Clone, Copy, Debug)]
pub struct PortState {
    pub has_carrier: bool,
    pub forwards_frames: bool,
}

/// One machine: a namespace with `lo`, and an `eth0` that is plugged into the lab's switch.
#[derive(Clone, Debug)]
pub struct Node {
    /// Short name, unique in the lab.
    pub name: String,
    /// Address of `eth0`, in a /24.
    pub address: Ipv4Addr,
    /// MAC address of `eth0`.
    pub mac: [u8; 6],
    pub namespace: Namespace,
    /// Interface index of the node's port in the switch's namespace.
    pub switch_port_index: u32,
}

/// Machines on one switch, and a directory for their files.
#[derive(Debug)]
pub struct Lab {
    switch: Namespace,
    nodes: Vec<Node>,
    /// Each machine's switch port on the management network. Empty if the lab has no such network.
    management_ports: BTreeMap<String, u32>,
    /// Machines whose double answers do not fail the test.
    double_answers_allowed: Vec<String>,
    directory: Option<TempDir>,
    /// Parent of the machines' run directories, on a tmpfs.
    tmpfs_directory: Option<TempDir>,
}

impl Lab {
    /// Creates a machine for each name and address. Panics without root, or if the kernel rejects part of the setup.
    #[must_use]
    pub fn new(machines: &[(&str, Ipv4Addr)]) -> Self {
        Self::build(machines, false)
    }

    /// Like [`new`](Self::new), with IPv6. Each machine gets a link-local address and its [`ipv6_address`] in a /64.
    #[must_use]
    pub fn dual_stack(machines: &[(&str, Ipv4Addr)]) -> Self {
        Self::build(machines, true)
    }

    fn build(machines: &[(&str, Ipv4Addr)], ipv6: bool) -> Self {
        assert!(netns::is_root(), "the lab needs root: it makes network namespaces");
        // The servers of finished tests keep their sockets until the test program ends.
        raise_open_files().expect("a process may raise its soft limit");
        let switch = Namespace::new().expect("root may make a network namespace");
        set_default_sysctls(&switch, false);
        let bridge = link::create_bridge(&switch);
        let node = |(number, (name, address)): (usize, &(&str, Ipv4Addr))| {
            let namespace = Namespace::new().expect("root may make a network namespace");
            set_default_sysctls(&namespace, ipv6);
            let switch_port_index = namespace.with_descriptor(|node| {
                link::connect_to_bridge(&switch, bridge, &format!("port{number}"), node.as_fd())
            });
            link::configure_node(&namespace, *address);
            if ipv6 {
                link::add_address_with_prefix(&namespace, ipv6_address(*address), 64);
            }
            Node {
                name: (*name).to_owned(),
                address: *address,
                mac: link::eth0_mac(&namespace),
                namespace,
                switch_port_index,
            }
        };
        let nodes = machines.iter().enumerate().map(node).collect();
        let directory =
            TempDir::with_prefix("lvsmesh-lab-").expect("the temporary directory is writable");
        // Put run directories on a tmpfs, as on a real host. In a container, `/run` may be on a disk.
        let tmpfs_directory = TempDir::with_prefix_in("lvsmesh-lab-", "/dev/shm").ok();
        Self {
            switch,
            nodes,
            management_ports: BTreeMap::new(),
            double_answers_allowed: Vec::new(),
            directory: Some(directory),
            tmpfs_directory,
        }
    }

    /// Lets these machines answer the same request without failing the test, as a keepalived pair may. A double answer
    /// that involves any other machine is still a split brain.
    #[must_use]
    pub fn allow_double_answers(mut self, machines: &[&str]) -> Self {
        self.double_answers_allowed = machines.iter().map(|&name| name.to_owned()).collect();
        self
    }

    /// Adds a management network for traffic between agents. Cutting off or unplugging a machine affects this network
    /// too.
    #[must_use]
    pub fn with_management_network(mut self) -> Self {
        self.add_network("mgmt0", MANAGEMENT_SUBNET);
        for Node { name, .. } in &self.nodes {
            let port = self.switch.run_inside(|| if_nametoindex(format!("mgmt0-{name}").as_str()));
            self.management_ports.insert(name.clone(), port.expect("it was just made"));
        }
        self
    }

    /// Returns the address at which other agents reach the agent of `node`.
    #[must_use]
    pub fn agent_address(&self, node: &Node) -> Ipv4Addr {
        let ([a, b, c], [.., last]) = (MANAGEMENT_SUBNET, node.address.octets());
        if self.management_ports.contains_key(&node.name) {
            Ipv4Addr::new(a, b, c, last)
        } else {
            node.address
        }
    }

    /// Returns a machine's switch ports, starting with the management port.
    fn switch_ports(&self, node: &str) -> impl Iterator<Item = u32> {
        self.management_ports
            .get(node)
            .copied()
            .into_iter()
            .chain([self.node(node).switch_port_index])
    }

    /// Formats a machine's switch ports as an nft(8) set.
    fn nft_port_set(&self, node: &str) -> String {
        let ports: Vec<String> = self.switch_ports(node).map(|port| port.to_string()).collect();
        format!("{{ {} }}", ports.join(", "))
    }

    /// Returns the machine called `name`. Panics if there is none.
    #[must_use]
    pub fn node(&self, name: &str) -> &Node {
        self.nodes
            .iter()
            .find(|node| node.name == name)
            .unwrap_or_else(|| panic!("the lab has no node {name}"))
    }

    #[must_use]
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// Returns the name of the machine on a switch port.
    #[must_use]
    pub fn node_on_port(&self, port: u32) -> Option<&str> {
        self.nodes.iter().find(|node| node.switch_port_index == port).map(|node| node.name.as_str())
    }

    /// Returns the directory for a machine's files, and creates it if necessary.
    #[must_use]
    pub fn directory(&self, node: &str) -> PathBuf {
        let root = self.directory.as_ref().expect("the directory goes when the lab does");
        let directory = root.path().join(node);
        std::fs::create_dir_all(&directory).expect("the temporary directory is writable");
        directory
    }

    /// Returns a machine's equivalent of `/run`, and creates it if necessary.
    #[must_use]
    pub fn run_directory(&self, node: &str) -> PathBuf {
        let Some(tmpfs) = &self.tmpfs_directory else { return self.directory(node).join("run") };
        let directory = tmpfs.path().join(node);
        std::fs::create_dir_all(&directory).expect("/dev/shm is writable");
        directory
    }

    /// Returns the directory that contains all machines' directories.
    #[must_use]
    pub fn root_directory(&self) -> &Path {
        self.directory.as_ref().expect("the directory goes when the lab does").path()
    }

    /// Drops all of a machine's frames at the switch while its links keep their carrier, like a failed switch.
    pub fn cut_off(&self, node: &str) {
        self.switch_ports(node)
            .for_each(|port| link::set_port_forwarding(&self.switch, port, false));
    }

    /// Undoes [`Self::cut_off`].
    pub fn reconnect(&self, node: &str) {
        self.switch_ports(node)
            .for_each(|port| link::set_port_forwarding(&self.switch, port, true));
    }

    /// Stops all processes of these machines while `meanwhile` runs. They stop and resume in the order of `nodes`. The
    /// kernels and the clocks keep running. A guard does not kill an agent that is paused together with it.
    pub fn pause(&self, nodes: &[&str], meanwhile: impl FnOnce()) {
        let processes: Vec<_> =
            nodes.iter().flat_map(|name| self.node(name).namespace.processes()).collect();
        let signal_all = |signal: Signal| {
            for pid in &processes {
                // A script may have exited since it was listed.
                let _gone = kill(*pid, signal);
            }
        };
        signal_all(Signal::SIGSTOP);
        meanwhile();
        signal_all(Signal::SIGCONT);
    }

    /// Takes a machine's switch ports down, so that it loses its carrier.
    pub fn unplug(&self, node: &str) {
        self.switch_ports(node).for_each(|port| link::set_link_up(&self.switch, port, false));
    }

    /// Undoes [`Self::unplug`].
    pub fn plug(&self, node: &str) {
        self.switch_ports(node).for_each(|port| link::set_link_up(&self.switch, port, true));
    }

    /// Sets the carrier of a machine's `eth0` and whether the switch forwards its frames. Unlike [`Self::cut_off`], the
    /// forwarding state survives a carrier change.
    pub fn set_port_state(&self, node: &str, port: PortState) {
        let number = self.nodes.iter().take_while(|it| it.name != node).count();
        let state = if port.has_carrier { "up" } else { "down" };
        let bridge = if port.forwards_frames { "master br0" } else { "nomaster" };
        self.run_on_switch(&format!("ip link set port{number} {state} {bridge}"));
    }

    /// Sets a machine's `eth0` administratively up or down.
    pub fn set_interface_up(&self, node: &str, up: bool) {
        link::set_eth0_up(&self.node(node).namespace, up);
    }

    /// Drops the frames to a machine or from it, in the switch. The other direction and the carrier
    /// are unaffected. Works for one machine at a time, and needs the nftables bridge family.
    pub fn cut_one_way(&self, node: &str, direction: Direction) {
        let side = match direction {
            Direction::Inbound => "oif",
            Direction::Outbound => "iif",
        };
        let port = self.nft_port_set(node);
        self.apply_nft_rules(&format!(
            "add table bridge half\ndelete table bridge half\nadd table bridge half\n\
             add chain bridge half forward {{ type filter hook forward priority 0; }}\n\
             add rule bridge half forward {side} {port} drop\n"
        ));
    }

    /// Splits the switch: these machines reach only each other, until [`Self::clear_switch_filter`].
    pub fn split_off(&self, nodes: &[&str]) {
        let ports = nodes.iter().flat_map(|node| self.switch_ports(node));
        let ports = Vec::from_iter(ports.map(|port| port.to_string())).join(", ");
        self.apply_nft_rules(&format!(
            "add table bridge half\ndelete table bridge half\nadd table bridge half\n\
             add chain bridge half forward {{ type filter hook forward priority 0; }}\n\
             add rule bridge half forward iif {{ {ports} }} oif != {{ {ports} }} drop\n\
             add rule bridge half forward oif {{ {ports} }} iif != {{ {ports} }} drop\n"
        ));
    }

    /// Drops TCP and UDP between a machine and all hosts other than `except`, in the switch. This partitions the
    /// agents, while ARP and VRRP still pass. Works for one machine at a time, and needs the nftables bridge family.
    pub fn cut_control_plane(&self, node: &str, except: Ipv4Addr) {
        let port = self.nft_port_set(node);
        self.apply_nft_rules(&format!(
            "add table bridge half\ndelete table bridge half\nadd table bridge half\n\
             add chain bridge half forward {{ type filter hook forward priority 0; }}\n\
             add rule bridge half forward oif {port} ip saddr != {except} ip protocol {{ tcp, udp }} drop\n\
             add rule bridge half forward iif {port} ip daddr != {except} ip protocol {{ tcp, udp }} drop\n"
        ));
    }

    /// Undoes [`Self::cut_one_way`] and [`Self::cut_control_plane`].
    pub fn clear_switch_filter(&self) {
        self.apply_nft_rules("delete table bridge half\n");
    }

    fn apply_nft_rules(&self, rules: &str) {
        let file = self.root_directory().join("half.nft");
        std::fs::write(&file, rules).expect("the temporary directory is writable");
        let output = self.switch.run_inside(|| Command::new("nft").arg("-f").arg(&file).output());
        let output = output.expect("nft is there: tests/install lab");
        assert!(
            output.status.success(),
            "nft: {}\n{rules}",
            String::from_utf8_lossy(&output.stderr)
        );
    }

    /// Adds a /24 network, and connects every machine to it by `interface`, keeping the last octet of its address. In
    /// the switch, the bridge is `br-INTERFACE` and a machine's port is `INTERFACE-MACHINE`.
    pub fn add_network(&self, interface: &str, [a, b, c]: [u8; 3]) {
        let mut script = format!("ip link add br-{interface} up type bridge\n");
        for Node { name, namespace, .. } in &self.nodes {
            let netns_path = namespace.with_descriptor(|file| {
                format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd())
            });
            script += &format!(
                "ip link add {interface}-{name} up master br-{interface} type veth peer name {interface} netns {netns_path}\n"
            );
        }
        self.run_on_switch(&script);
        for Node { name, address, .. } in &self.nodes {
            let last = address.octets()[3];
            self.run_on(name, &format!("ip address add {a}.{b}.{c}.{last}/24 dev {interface}; ip link set {interface} up"));
        }
    }

    /// Makes `client` send packets for `address` to the machine `target`, whatever ARP and NDP say.
    pub fn pin_neighbour(&self, client: &str, address: impl Into<IpAddr>, target: &str) {
        let address: IpAddr = address.into();
        let mac = self.node(target).mac.map(|byte| format!("{byte:02x}")).join(":");
        self.run_on(
            client,
            &format!("ip neigh replace {address} lladdr {mac} dev eth0 nud permanent"),
        );
    }

    /// Runs a shell script on a machine, and expects success.
    pub fn run_on(&self, node: &str, script: &str) {
        run_shell(&self.node(node).namespace, script);
    }

    /// Runs a shell script in the switch's namespace, and expects success.
    pub fn run_on_switch(&self, script: &str) {
        run_shell(&self.switch, script);
    }

    /// Starts recording ARP and VRRP frames as they enter the switch.
    #[must_use]
    pub fn start_capture(&self) -> Capture {
        self.start_capture_on(self.open_capture_socket())
    }

    pub(crate) fn open_capture_socket(&self) -> OwnedFd {
        Capture::open_socket(&self.switch)
    }

    pub(crate) fn start_capture_on(&self, socket: OwnedFd) -> Capture {
        Capture::start(
            socket,
            self.nodes.iter().map(|node| (node.switch_port_index, node.name.clone())).collect(),
            &self.double_answers_allowed,
        )
    }

    /// Whether this kernel has IPVS. Loads the module if necessary.
    #[must_use]
    pub fn has_ipvs() -> bool {
        if Path::new("/proc/net/ip_vs").exists() {
            return true;
        }
        let loaded = Command::new("modprobe").args(["-q", "ip_vs"]).status();
        loaded.is_ok_and(|status| status.success()) && Path::new("/proc/net/ip_vs").exists()
    }

    /// Panics on a kernel without IPVS, so that a test that needs IPVS never passes by being skipped.
    pub fn require_ipvs() {
        assert!(
            Self::has_ipvs(),
            "this kernel has no module IPVS (no module ip_vs): run the test in the virtual machine, tests/vm/boot"
        );
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        if std::thread::panicking() {
            match std::env::var_os("LVSMESH_LOGS") {
                Some(directory) => save_logs(self.root_directory(), Path::new(&directory)),
                None => print_logs(self.root_directory()),
            }
        }
        for node in &self.nodes {
            node.namespace.kill_processes();
            // IPVS caches the route to a local IPv6 real server until `lo` goes down, and the route holds a reference
            // to `eth0`. Deleting the switch would wait for that reference, and block all other deletions.
            link::set_link_up(&node.namespace, LOOPBACK_INDEX, false);
        }
        if std::env::var_os("LVSMESH_KEEP").is_some() {
            for directory in
                [self.directory.take(), self.tmpfs_directory.take()].into_iter().flatten()
            {
                log_line(&format!("kept: {}", directory.keep().display()));
            }
        }
    }
}

/// Returns the IPv6 address of the machine with this IPv4 address, in a dual-stack lab.
#[must_use]
pub fn ipv6_address(address: Ipv4Addr) -> Ipv6Addr {
    let [.., last] = address.octets();
    Ipv6Addr::new(0xfd00, 3, 0, 0, 0, 0, 0, last.into())
}

/// Disables IPv6 or, with `ipv6`, only duplicate address detection and router discovery. These would add route events
/// to those that a test counts. Also disables reverse-path filtering, which a namespace may inherit from the host.
fn set_default_sysctls(namespace: &Namespace, ipv6: bool) {
    let disable_ipv6 = if ipv6 { "0" } else { "1" };
    namespace.run_inside(|| {
        for (name, value) in [
            ("ipv6/conf/all/disable_ipv6", disable_ipv6),
            ("ipv6/conf/default/disable_ipv6", disable_ipv6),
            ("ipv6/conf/all/accept_dad", "0"),
            ("ipv6/conf/default/accept_dad", "0"),
            ("ipv6/conf/default/accept_ra", "0"),
            ("ipv6/conf/default/router_solicitations", "0"),
            // Derive link-local addresses from the MAC address (RFC 4291, appendix A), regardless of the host's
            // setting.
            ("ipv6/conf/default/addr_gen_mode", "0"),
            ("ipv4/conf/all/rp_filter", "0"),
            ("ipv4/conf/default/rp_filter", "0"),
        ] {
            let file = Path::new("/proc/sys/net").join(name);
            if file.exists() {
                std::fs::write(&file, value)
                    .unwrap_or_else(|error| panic!("{}: {error}", file.display()));
            }
        }
    });
}

fn run_shell(namespace: &Namespace, script: &str) {
    let output = namespace.run_inside(|| Command::new("sh").args(["-ec", script]).output());
    let output = output.expect("there is a shell");
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
}

/// The log files of all machines.
fn log_files(root: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = |directory: &Path| {
        std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
    };
    let files = entries(root).flat_map(move |machine| entries(&machine));
    files.filter(|file| file.extension().is_some_and(|extension| extension == "log"))
}

fn print_logs(root: &Path) {
    for file in log_files(root) {
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        let max_lines = if timing::slowdown_factor() > 1 { 40 } else { 60 };
        log_line(&format!("--- the last lines of {}", file.display()));
        for line in lines.iter().skip(lines.len().saturating_sub(max_lines)) {
            log_line(line);
        }
    }
}

/// Copies each log to `MACHINE-FILE` in `directory`.
fn save_logs(root: &Path, directory: &Path) {
    for file in log_files(root) {
        let name = file.trim_prefix(root).to_string_lossy().replace('/', "-");
        if let Err(error) = std::fs::copy(&file, directory.join(&name)) {
            log_line(&format!("cannot save {name} in {}: {error}", directory.display()));
        }
    }
}
