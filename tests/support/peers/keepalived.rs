//! Runs keepalived on a lab machine.

use std::fmt::Write as _;
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::start_process;
use crate::lab::{Lab, Node};
use crate::process::Process;
use crate::timing;

/// A running keepalived process.
#[derive(Debug)]
pub struct Keepalived {
    process: Process,
    directory: PathBuf,
}

/// One `vrrp_instance` on `eth0`.
#[derive(Clone, Debug)]
pub struct Instance {
    pub name: &'static str,
    pub vrid: u8,
    /// 2 or 3.
    pub version: u8,
    /// 1 to 254.
    pub priority: u8,
    /// `advert_int`, in seconds.
    pub advert_interval: &'static str,
    /// `auth_pass`. `None` disables authentication.
    pub auth_pass: Option<&'static str>,
    /// `virtual_ipaddress`.
    pub vips: Vec<IpAddr>,
    /// `virtual_ipaddress_excluded`.
    pub excluded_vips: Vec<IpAddr>,
    /// `unicast_src_ip` and `unicast_peer`. `None` selects multicast.
    pub unicast: Option<(IpAddr, Vec<IpAddr>)>,
}

impl Instance {
    /// Returns a backup instance for the reference deployment's virtual router, with VRID 51 and priority 100. Version
    /// 2 uses the password 1111.
    #[must_use]
    pub fn backup(version: u8, advert_interval: &'static str, vips: &[IpAddr]) -> Self {
        Self {
            name: "web",
            vrid: 51,
            version,
            priority: 100,
            advert_interval,
            auth_pass: (version == 2).then_some("1111"),
            vips: vips.to_vec(),
            excluded_vips: Vec::new(),
            unicast: None,
        }
    }

    fn to_config(&self) -> String {
        let Self { name, vrid, version, priority, advert_interval, .. } = self;
        let mut text = format!(
            "vrrp_instance {name} {{\n  state BACKUP\n  interface eth0\n  virtual_router_id {vrid}\n  version {version}\n  priority {priority}\n  \
             advert_int {advert_interval}\n"
        );
        let mut write_block = |keyword: &str, lines: &[String]| {
            if !lines.is_empty() {
                // Writing to a string cannot fail.
                let _ok = writeln!(text, "  {keyword} {{\n    {}\n  }}", lines.join("\n    "));
            }
        };
        if let Some(pass) = self.auth_pass {
            write_block("authentication", &["auth_type PASS".into(), format!("auth_pass {pass}")]);
        }
        let prefix = |vip: &IpAddr| if vip.is_ipv4() { 32 } else { 128 };
        let vips = |vips: &[IpAddr]| -> Vec<String> {
            vips.iter().map(|vip| format!("{vip}/{}", prefix(vip))).collect()
        };
        write_block("virtual_ipaddress", &vips(&self.vips));
        write_block("virtual_ipaddress_excluded", &vips(&self.excluded_vips));
        if let Some((source, peers)) = &self.unicast {
            let peers: Vec<String> = peers.iter().map(ToString::to_string).collect();
            write_block("unicast_peer", &peers);
            let _ok = writeln!(text, "  unicast_src_ip {source}");
        }
        text + "}\n"
    }
}

fn render_config(instances: &[Instance], globals: &str) -> String {
    let mut config = format!("global_defs {{\n  vrrp_garp_master_refresh 0\n{globals}}}\n");
    config.extend(instances.iter().map(Instance::to_config));
    config
}

impl Keepalived {
    /// Starts keepalived with one [backup](Instance::backup) instance, on a machine outside the fleet.
    #[must_use]
    pub fn start_backup(
        lab: &Lab,
        node: &Node,
        version: u8,
        interval: &'static str,
        vips: &[IpAddr],
    ) -> Self {
        Self::start(lab, node, &[Instance::backup(version, interval, vips)])
    }

    /// Starts keepalived with these VRRP instances, on a machine outside the fleet.
    #[must_use]
    pub fn start(lab: &Lab, node: &Node, instances: &[Instance]) -> Self {
        Self::start_with_globals(lab, node, instances, "")
    }

    /// Like [`start`](Self::start), with extra lines in `global_defs`.
    #[must_use]
    pub fn start_with_globals(
        lab: &Lab,
        node: &Node,
        instances: &[Instance],
        globals: &str,
    ) -> Self {
        let directory = lab.directory(&node.name);
        let config = render_config(instances, globals);
        let file = directory.join("keepalived.conf");
        std::fs::write(&file, config).expect("the lab's directory is writable");
        let log = directory.join("keepalived.log");
        // Remove the files of an earlier start. keepalived mistakes a stale pid file for a running instance.
        for file in ["keepalived.log", "keepalived.pid", "vrrp.pid"] {
            let _absent = std::fs::remove_file(directory.join(file));
        }
        let mut command = Command::new("keepalived");
        // `--log-detail` would handicap keepalived in benchmarks. It logs each gratuitous ARP, and without a syslog
        // daemon each line also goes to the console, which takes milliseconds.
        command.args(["--dont-fork", "--log-console", "--vrrp", "--use-file"]).arg(file);
        command
            .arg("--pid")
            .arg(directory.join("keepalived.pid"))
            .arg("--vrrp_pid")
            .arg(directory.join("vrrp.pid"));
        Self { process: start_process(node, "keepalived", &mut command, log), directory }
    }

    /// Starts keepalived with a complete configuration, including IPVS.
    #[must_use]
    pub fn start_with_config(lab: &Lab, node: &Node, config: &str) -> Self {
        Self::start_command(lab, node, config, Command::new("keepalived"))
    }

    /// Starts only keepalived's health checks. It needs no IPVS, because `without_ipvs.c` discards its requests.
    #[must_use]
    pub fn start_checkers(lab: &Lab, node: &Node, config: &str) -> Self {
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/support/peers/without_ipvs.c");
        let library = lab.directory(&node.name).join("without_ipvs.so");
        let built =
            Command::new("cc").args(["-shared", "-fPIC", source, "-o"]).arg(&library).status();
        assert!(built.expect("Rust needs a C compiler too").success());
        let mut command = Command::new("keepalived");
        // Without a syslog daemon, each line would go to the system's console, which takes milliseconds.
        command.args(["--check", "--no-syslog"]).env("LD_PRELOAD", library);
        Self::start_command(lab, node, config, command)
    }

    fn start_command(lab: &Lab, node: &Node, config: &str, mut command: Command) -> Self {
        let directory = lab.directory(&node.name);
        std::fs::write(directory.join("keepalived.conf"), config)
            .expect("the lab's directory is writable");
        command
            .args(["--dont-fork", "--log-console", "--use-file"])
            .arg(directory.join("keepalived.conf"));
        for (option, file) in [
            ("--pid", "keepalived.pid"),
            ("--vrrp_pid", "vrrp.pid"),
            ("--checkers_pid", "checkers.pid"),
        ] {
            let _absent = std::fs::remove_file(directory.join(file));
            command.arg(option).arg(directory.join(file));
        }
        Self {
            process: start_process(
                node,
                "keepalived",
                &mut command,
                directory.join("keepalived.log"),
            ),
            directory,
        }
    }

    /// Replaces the configuration and reloads it, as `systemctl reload` does.
    pub fn reload(&self, config: &str) {
        std::fs::write(self.directory.join("keepalived.conf"), config)
            .expect("the lab's directory is writable");
        self.process.signal(Signal::SIGHUP);
    }

    /// Like [`reload`](Self::reload), with the configuration that [`start`](Self::start) writes for `instances`.
    pub fn reload_instances(&self, instances: &[Instance]) {
        self.reload(&render_config(instances, ""));
    }

    /// Stops keepalived with SIGTERM, as `systemctl stop` does.
    pub fn stop(mut self) -> ExitStatus {
        self.process.stop_with(Signal::SIGTERM)
    }

    /// Suspends the VRRP process with SIGSTOP. The machine's kernel keeps running.
    pub fn freeze(&self) {
        kill(self.vrrp_pid(), Signal::SIGSTOP).expect("it runs");
    }

    /// Kills both processes. The parent is suspended first, so that it cannot restart the VRRP process. The VRRP
    /// process is killed before the parent, because it would shut down cleanly when its parent dies.
    pub fn kill(mut self) {
        self.process.signal(Signal::SIGSTOP);
        kill(self.vrrp_pid(), Signal::SIGKILL).expect("it runs");
        self.process.stop_with(Signal::SIGKILL);
    }

    fn vrrp_pid(&self) -> Pid {
        let text = std::fs::read_to_string(self.directory.join("vrrp.pid"));
        let pid = text.ok().and_then(|text| text.trim().parse().ok());
        Pid::from_raw(pid.expect("keepalived's VRRP process has a pid"))
    }

    /// Returns the states that the instance `web` has entered, oldest first: `BACKUP`, `MASTER` or `FAULT`.
    #[must_use]
    pub fn state_history(&self) -> Vec<String> {
        self.state_history_of("web")
    }

    /// Returns the states that `instance` has entered, oldest first.
    #[must_use]
    pub fn state_history_of(&self, instance: &str) -> Vec<String> {
        let output = self.process.output();
        let parse_state = |line: &str| {
            let (before, after) = line.split_once("Entering ")?;
            before.contains(&format!("({instance})")).then_some(())?;
            Some(after.split_whitespace().next()?.to_owned())
        };
        output.lines().filter_map(parse_state).collect()
    }

    /// Waits until the instance `web` is in `state`.
    pub fn wait_for_state(&self, state: &str, timeout: Duration) {
        timing::eventually(
            &format!("keepalived enters {state}; it said {:?}", self.state_history()),
            timeout,
            || (self.state_history().last().map(String::as_str) == Some(state)).then_some(()),
        );
    }

    /// Returns keepalived's log.
    #[must_use]
    pub fn output(&self) -> String {
        self.process.output()
    }
}
