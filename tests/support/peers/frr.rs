//! FRR's vrrpd, another implementation of VRRP.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nix::unistd::{User, chown};
use tempfile::TempDir;

use super::debian::Debian;
use super::start_process;
use crate::lab::Node;
use crate::process::Process;
use crate::timing;

/// vrrpd and zebra on `eth0` of a machine outside the fleet, with VRID 51 and priority 100.
#[derive(Debug)]
pub struct Frr {
    address_family: &'static str,
    vrrpd: Process,
    _zebra: Process,
    _directory: TempDir,
}

fn run_ip(node: &Node, arguments: &str) {
    let output = node
        .namespace
        .run_inside(|| Command::new("ip").args(arguments.split(' ')).output())
        .expect("iproute2 is installed");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "ip {arguments}: {errors}");
}

impl Frr {
    /// Creates the interface that FRR's documentation requires: a macvlan with the virtual router MAC address (RFC 9568
    /// §7.3) and the VIP. The kernel answers for the VIP only on that interface.
    pub fn create_macvlan(node: &Node, vip: impl Into<IpAddr>) {
        let vip = vip.into();
        let (family, prefix) = if vip.is_ipv4() { (1, 32) } else { (2, 128) };
        run_ip(node, "link add link eth0 name vrrp51 type macvlan mode bridge");
        run_ip(node, &format!("link set vrrp51 address 00:00:5e:00:{family:02x}:33"));
        run_ip(node, &format!("addr add {vip}/{prefix} dev vrrp51"));
        node.namespace.run_inside(|| {
            let file = "/proc/sys/net/ipv4/conf/all/arp_ignore";
            std::fs::write(file, "1").expect("root may write sysctls");
        });
        run_ip(node, "link set vrrp51 up");
    }

    /// Starts zebra and vrrpd. `centiseconds` is the advert interval.
    #[must_use]
    pub fn start(node: &Node, version: u8, centiseconds: u16, vip: impl Into<IpAddr>) -> Self {
        let vip = vip.into();
        let (address_family, keyword) =
            if vip.is_ipv4() { ("IPv4", "ip") } else { ("IPv6", "ipv6") };
        // FRR's daemons drop root privileges, and write files next to their sockets.
        let directory = TempDir::with_prefix("lvsmesh-frr-").expect("/tmp is writable");
        let path = directory.path();
        let user = User::from_name("frr").ok().flatten().expect("FRR's package makes its user");
        let milliseconds = u32::from(centiseconds) * 10;
        let config = path.join("vrrpd.conf");
        let text = format!(
            "log stdout\ninterface eth0\n vrrp 51 version {version}\n vrrp 51 priority 100\n vrrp 51 advertisement-interval {milliseconds}\n \
             vrrp 51 {keyword} {vip}\n"
        );
        std::fs::write(&config, text).expect("/tmp is writable");
        for path in [path, &config] {
            chown(path, Some(user.uid), Some(user.gid)).expect("root may give files away");
        }
        let zebra = start_daemon(Debian::Host, node, path, "zebra", Path::new("/dev/null"));
        timing::eventually("zebra listens", Duration::from_secs(20), || {
            path.join("zserv.api").exists().then_some(())
        });
        let vrrpd = start_daemon(Debian::Host, node, path, "vrrpd", &config);
        Self { address_family, vrrpd, _zebra: zebra, _directory: directory }
    }

    /// Returns the states that the virtual router has entered, oldest first: `Backup` or `Master`.
    #[must_use]
    pub fn state_history(&self) -> Vec<String> {
        let output = self.vrrpd.output();
        let parse_state = |line: &str| {
            let (before, state) = line.split_once(" -> ")?;
            before.contains(&format!("[{}]", self.address_family)).then(|| state.trim().to_owned())
        };
        output.lines().filter_map(parse_state).collect()
    }

    /// Waits until the virtual router is in `state`.
    pub fn wait_for_state(&self, state: &str, timeout: Duration) {
        timing::eventually(&format!("vrrpd enters {state}"), timeout, || {
            (self.state_history().last().map(String::as_str) == Some(state)).then_some(())
        });
    }

    /// Returns vrrpd's log.
    #[must_use]
    pub fn output(&self) -> String {
        self.vrrpd.output()
    }
}

pub(super) fn start_daemon(
    debian: Debian,
    node: &Node,
    directory: &Path,
    name: &str,
    config: &Path,
) -> Process {
    let mut command = debian.command(&format!("/usr/lib/frr/{name}"));
    command.arg("--config_file").arg(config);
    command.arg("--pid_file").arg(directory.join(format!("{name}.pid")));
    command.arg("--socket").arg(directory.join("zserv.api"));
    command.arg("--vty_socket").arg(directory);
    command.args(["--vty_addr", "127.0.0.1", "--vty_port", "0", "--log", "stdout"]);
    if name == "bfdd" && debian == Debian::Host {
        command.arg("--bfdctl").arg(directory.join("bfdd.sock"));
    }
    let log: PathBuf = directory.join(format!("{name}.log"));
    start_process(node, name, &mut command, log)
}
