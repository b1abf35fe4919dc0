//! Fresh machines that have only the package, for testing the manual's installation steps.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;

use crate::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};
use crate::lab::Lab;
use crate::machine::{Machine, package_path};
use crate::pages::{WebServer, fetch_server_name};
use crate::timing;

/// Each machine's name and the value of `roles` in its `agent.toml`.
pub const ROLES: [(&str, &str); 3] = [
    (LVS_1.0, "[\"director\"]"),
    (LVS_2.0, "[\"director\", \"realserver\"]"),
    (RS_1.0, "[\"realserver\"]"),
];

/// Containers booted with systemd on a lab network, and a client outside the fleet.
#[derive(Debug)]
pub struct Site {
    // Declared before the lab, whose drop kills all remaining processes.
    machines: Vec<(&'static str, Machine)>,
    _web_servers: Vec<WebServer>,
    debian_root: PathBuf,
    pub lab: Lab,
}

impl Site {
    /// Boots the reference machines from the Debian in `root`, each with a copy of the package in `/root`.
    #[must_use]
    pub fn boot(root: &Path) -> Self {
        let site = Self::boot_from_root(&[LVS_1, LVS_2, RS_1], root);
        Self {
            _web_servers: [LVS_2, RS_1]
                .map(|(name, _)| WebServer::start(site.lab.node(name), 80))
                .into(),
            ..site
        }
    }

    /// Boots these machines from the host's Debian.
    #[must_use]
    pub fn boot_nodes(nodes: &[(&'static str, Ipv4Addr)]) -> Self {
        Self::boot_from_root(nodes, Path::new("/"))
    }

    fn boot_from_root(nodes: &[(&'static str, Ipv4Addr)], root: &Path) -> Self {
        Self::boot_on(Lab::new(&[nodes, &[CLIENT]].concat()), nodes, root)
    }

    /// Boots these nodes of `lab` from the Debian in `root`.
    #[must_use]
    pub fn boot_on(lab: Lab, nodes: &[(&'static str, Ipv4Addr)], root: &Path) -> Self {
        let machines =
            map_in_parallel(nodes, |(name, _)| (*name, boot_with_package(&lab, name, root)));
        Self { machines, _web_servers: Vec::new(), debian_root: root.to_owned(), lab }
    }

    /// Powers a machine off, and boots it from a new disk.
    pub fn reimage(&mut self, name: &'static str) {
        self.machines.retain(|(other, _)| *other != name);
        std::fs::remove_dir_all(self.lab.run_directory(name).join("upper")).expect("it had a disk");
        self.machines.push((name, boot_with_package(&self.lab, name, &self.debian_root)));
    }

    /// Shuts a machine down, calls `while_down`, and boots the machine again.
    pub fn reboot(&mut self, name: &str, while_down: impl FnOnce(&Self)) {
        let index = self.machines.iter().position(|(other, _)| *other == name);
        let index = index.unwrap_or_else(|| panic!("no machine {name}"));
        let (name, machine) = self.machines.remove(index);
        machine.shut_down();
        while_down(self);
        self.machines.push((name, Machine::boot(&self.lab, name, &self.debian_root)));
    }

    /// Returns the machine called `name`. Panics if there is none.
    #[must_use]
    pub fn machine(&self, name: &str) -> &Machine {
        let found = self.machines.iter().find(|(other, _)| *other == name);
        &found.unwrap_or_else(|| panic!("no machine {name}")).1
    }

    /// Runs commands from the documentation, and repeats the last one, `lvsctl status`, until it shows a running fleet.
    pub fn follow_instructions(&self, lines: &str) {
        let (lines, status) = lines.trim_end().rsplit_once('\n').expect("several lines");
        self.run_commands(lines);
        self.wait_until_up(status);
    }

    /// Runs each line on the machines that its trailing comment names. `TOKEN` is replaced by a join token that
    /// `lvs-agent init` printed. Panics if a line fails or names no machine.
    pub fn run_commands(&self, lines: &str) {
        let mut tokens: Vec<String> = Vec::new();
        for line in lines.lines() {
            let comment = line.split_once(" # ").map_or("", |(_, comment)| comment);
            let is_named = |name: &str| comment.split([' ', ',', ';']).any(|word| word == name);
            let targets: Vec<_> = self.machines.iter().filter(|(name, _)| is_named(name)).collect();
            assert!(!targets.is_empty(), "the comment does not say where: {line}");
            // The first token is for directors.
            let token =
                tokens.get(usize::from(!line.contains("director"))).or_else(|| tokens.last());
            let line = token.map_or_else(|| line.to_owned(), |token| line.replace("TOKEN", token));
            let output = map_in_parallel(&targets, |(_, machine)| {
                let output = machine.run_ok(&line);
                if line.starts_with("apt install") {
                    machine.run_ok(&format!(
                        "sed -i 's/^#profile = .*/[beat]\\nprofile = {:?}/' /etc/lvsmesh/agent.toml",
                        timing::profile()
                    ));
                }
                output
            });
            let words: Vec<&str> =
                output.iter().flat_map(|output| output.split_whitespace()).collect();
            let printed = words.windows(2).filter(|pair| pair[0] == "--token");
            tokens.extend(printed.map(|pair| pair[1].to_owned()));
        }
    }

    /// Repeats the command in `transcript` on machine `name` until it prints the output in `transcript`, ignoring
    /// numbers, times, spacing, and the stalls of a busy machine. Returns the last real transcript if it never does.
    #[must_use]
    pub fn transcript_mismatch(&self, name: &str, transcript: &str) -> Option<String> {
        let transcript = transcript.trim_start_matches("$ ");
        let (command, expected) = transcript.split_once('\n').unwrap_or((transcript, ""));
        let normalize = |line: &str| {
            line.split_whitespace()
                .filter(|it| !it.chars().all(|c| ".-:TZ".contains(c) || c.is_ascii_digit()))
                .collect::<String>()
        };
        let mut output = String::new();
        let matched = timing::poll_until(Duration::from_secs(30), || {
            output = String::from_utf8_lossy(&self.machine(name).run(command).stdout).into_owned();
            let lines = output.lines().filter(|line| !line.contains(": longest stall "));
            expected.lines().map(normalize).eq(lines.map(normalize)).then_some(())
        });
        matched.is_none().then(|| format!("$ {command}\n{output}"))
    }

    /// Waits until `lvsctl status` reports no problem other than a missing IPVS. With IPVS, also checks that the VIP
    /// serves HTTP.
    fn wait_until_up(&self, status: &str) {
        assert!(status.starts_with("lvsctl status"), "it shows what came of the rest: {status}");
        let has_ipvs = Lab::has_ipvs();
        let mut last = String::new();
        let up = timing::poll_until(Duration::from_secs(30), || {
            let Output { status, stdout, stderr } = self.machine(LVS_1.0).run(status);
            let (out, err) = (String::from_utf8_lossy(&stdout), String::from_utf8_lossy(&stderr));
            let lists_all_nodes = ROLES.iter().all(|(name, _)| out.contains(name));
            let applied = out.lines().any(|line| line.split_whitespace().eq(["revision", "1"]));
            last = format!("{status}\n{out}{err}");
            let expected = if has_ipvs { 0 } else { 3 };
            let settled = !(err.contains("unreachable") || has_ipvs && out.contains("converging"));
            (status.code() == Some(expected) && lists_all_nodes && applied && settled).then_some(())
        });
        assert!(up.is_some(), "the fleet is not up: {last}");
        if has_ipvs {
            let timeout = timing::scaled(Duration::from_secs(2));
            let client = &self.lab.node(CLIENT.0).namespace;
            let response = client.run_inside(|| fetch_server_name((VIP, 80).into(), timeout));
            let response =
                response.unwrap_or_else(|error| panic!("no page from the VIP: {error}\n{last}"));
            assert!(response == LVS_2.0 || response.starts_with("rs-"), "{response}");
        }
    }
}

fn boot_with_package(lab: &Lab, name: &str, root: &Path) -> Machine {
    let (machine, package) = (Machine::boot(lab, name, root), package_path());
    let copy = machine.host_path("/root").join(package.file_name().expect("it is a file"));
    std::fs::copy(&package, copy).expect("there is room");
    machine
}

/// Runs `work` on all items concurrently, and returns the results in order.
fn map_in_parallel<T: Sync, A: Send>(items: &[T], work: impl Fn(&T) -> A + Sync) -> Vec<A> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.iter().map(|item| scope.spawn(|| work(item))).collect();
        let results = threads.into_iter().map(|thread| thread.join());
        results
            .map(|result| result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}
