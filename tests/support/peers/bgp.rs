//! BIRD and FRR as BGP speakers: on a director with the shipped configuration, and BIRD as the router.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::Signal;
use nix::unistd::{User, chown};
use tempfile::TempDir;

use super::debian::Debian;
use super::{frr, start_process};
use crate::lab::{Node, ipv6_address};
use crate::process::Process;
use crate::timing;

/// The example routing configurations from `deploy/routing`.
pub const BIRD_CONF: &str = include_str!("../../../deploy/routing/bird.conf");
const FRR_CONF: &str = include_str!("../../../deploy/routing/frr.conf");

/// The router ID in both shipped configurations.
const EXAMPLE_ROUTER_ID: &str = "192.168.3.11";

/// A routing daemon. It is killed when this is dropped.
#[derive(Debug)]
pub struct Speaker {
    processes: Vec<Process>,
    directory: TempDir,
    control_socket_name: &'static str,
}

/// Returns the BFD interval in ms. A busy or emulated machine cannot sustain the examples' 300 ms.
fn bfd_interval_ms() -> u32 {
    if timing::slowdown_factor() > 2 { 2000 } else { 1000 }
}

impl Speaker {
    /// Starts BIRD with `config`, a variant of [`BIRD_CONF`].
    #[must_use]
    pub fn start_bird(debian: Debian, node: &Node, config: &str) -> Self {
        let directory = TempDir::with_prefix("lvsmesh-bird-").expect("/tmp is writable");
        let (file, control_socket_name) = (directory.path().join("bird.conf"), "bird.ctl");
        let config = config
            .replace(&format!("id {EXAMPLE_ROUTER_ID}"), &format!("id {}", node.address))
            .replace("300 ms", &format!("{} ms", bfd_interval_ms()));
        std::fs::write(&file, config).expect("/tmp is writable");
        let mut command = debian.command("/usr/sbin/bird");
        command
            .arg("-f")
            .arg("-c")
            .arg(file)
            .arg("-s")
            .arg(directory.path().join(control_socket_name));
        let process = start_process(node, "bird", &mut command, directory.path().join("bird.log"));
        Self { processes: vec![process], directory, control_socket_name }.wait_for_control_socket()
    }

    /// Starts BIRD as an ECMP router that distributes flows over `directors`.
    #[must_use]
    pub fn start_ecmp_router(node: &Node, directors: &[&Node]) -> Self {
        let mut config = format!(
            "router id {};\nprotocol device {{}}\n\
             protocol kernel {{ ipv4 {{ export all; }}; merge paths on; }}\nprotocol kernel {{ ipv6 {{ export all; }}; merge paths on; }}\n\
             protocol bfd {{ interface \"*\" {{ interval 300 ms; multiplier 3; }}; }}\n\
             template bgp director {{ local as 65000; bfd on; passive on; graceful restart off; error wait time 1, 2; }}\n",
            node.address
        );
        for (index, director) in directors.iter().enumerate() {
            for (family, address) in [
                ("ipv4", director.address.to_string()),
                ("ipv6", ipv6_address(director.address).to_string()),
            ] {
                config += &format!(
                    "protocol bgp {family}_{index} from director {{ neighbor {address} as 65001; {family} {{ import all; export none; }}; }}\n"
                );
            }
        }
        Self::start_bird(Debian::Host, node, &config)
    }

    /// Starts FRR with the shipped configuration.
    #[must_use]
    pub fn start_frr(debian: Debian, node: &Node) -> Self {
        let directory = TempDir::with_prefix("lvsmesh-frr-").expect("/tmp is writable");
        let path = directory.path();
        let user = User::from_name("frr").ok().flatten().expect("FRR's package makes its user");
        chown(path, Some(user.uid), Some(user.gid)).expect("root may give files away");
        let config = FRR_CONF
            .replace(EXAMPLE_ROUTER_ID, &node.address.to_string())
            .replace("-interval 300", &format!("-interval {}", bfd_interval_ms()));
        std::fs::write(path.join("frr.conf"), config).expect("/tmp is writable");
        std::fs::write(path.join("vtysh.conf"), "").expect("/tmp is writable");
        let processes = ["zebra", "bfdd", "bgpd"].map(|name| {
            let process = frr::start_daemon(debian, node, path, name, "/dev/null".as_ref());
            timing::eventually(&format!("{name} listens"), Duration::from_secs(20), || {
                path.join(format!("{name}.vty")).exists().then_some(())
            });
            process
        });
        let mut vtysh = debian.command("/usr/bin/vtysh");
        let output = vtysh
            .arg("--vty_socket")
            .arg(path)
            .arg("--config_dir")
            .arg(path)
            .arg("--boot")
            .output()
            .expect("vtysh is installed");
        assert!(output.status.success(), "vtysh: {output:?}");
        Self { processes: processes.into(), directory, control_socket_name: "bgpd.vty" }
    }

    fn wait_for_control_socket(mut self) -> Self {
        timing::eventually("BIRD listens", Duration::from_secs(20), || {
            assert!(self.processes[0].try_wait().is_none(), "BIRD: {}", self.processes[0].output());
            self.socket_path().exists().then_some(())
        });
        self
    }

    #[must_use]
    pub fn socket_path(&self) -> PathBuf {
        self.directory.path().join(self.control_socket_name)
    }

    /// Stops the daemon with SIGTERM.
    pub fn stop(mut self) {
        self.processes.iter_mut().rev().for_each(|process| _ = process.stop_with(Signal::SIGTERM));
    }

    /// Runs a `birdc` command and returns its output.
    #[must_use]
    pub fn birdc(&self, command: &str) -> String {
        let output = Command::new("/usr/sbin/birdc")
            .arg("-s")
            .arg(self.socket_path())
            .arg(command)
            .output()
            .expect("birdc is installed");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Returns the number of updates and withdrawals that BIRD has received.
    #[must_use]
    pub fn route_update_count(&self) -> u64 {
        let text = self.birdc("show protocols all");
        let counts = text.lines().filter_map(|line| {
            line.trim()
                .strip_prefix("Import updates:")
                .or(line.trim().strip_prefix("Import withdraws:"))
        });
        counts.filter_map(|counts| counts.split_whitespace().next()?.parse::<u64>().ok()).sum()
    }
}
