//! Machines on which a fleet is installed as the manual says, with nothing on them but the package.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;

use crate::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};
use crate::lab::Lab;
use crate::machine::{Machine, package};
use crate::pace;
use crate::pages::{Pages, fetch};

/// Names of the machines, and what `agent.toml` is to say of their roles.
pub const ROLES: [(&str, &str); 3] = [
    (LVS_1.0, "[\"director\"]"),
    (LVS_2.0, "[\"director\", \"realserver\"]"),
    (RS_1.0, "[\"realserver\"]"),
];

/// The machines, and a client that has nothing to do with the fleet.
#[derive(Debug)]
pub struct Site {
    // Before the lab, which kills what is left when it goes.
    machines: Vec<(&'static str, Machine)>,
    _pages: Vec<Pages>,
    root: PathBuf,
    /// Where they are.
    pub lab: Lab,
}

impl Site {
    /// Boots them, each with the package in `/root`, where people copy it.
    ///
    /// # Panics
    ///
    /// If one does not come up.
    #[must_use]
    pub fn boot(root: &Path) -> Self {
        let site = Self::with_root(&[LVS_1, LVS_2, RS_1], root);
        Self {
            _pages: [LVS_2, RS_1].map(|(name, _)| Pages::serve(site.lab.node(name), 80)).into(),
            ..site
        }
    }

    /// Boots these machines from the host's Debian.
    #[must_use]
    pub fn of(nodes: &[(&'static str, Ipv4Addr)]) -> Self {
        Self::with_root(nodes, Path::new("/"))
    }

    fn with_root(nodes: &[(&'static str, Ipv4Addr)], root: &Path) -> Self {
        let lab = Lab::new(&[nodes, &[CLIENT]].concat());
        let machines = at_once(nodes, |(name, _)| (*name, fresh(&lab, name, root)));
        Self { machines, _pages: Vec::new(), root: root.to_owned(), lab }
    }

    /// Powers a machine off, and boots it from a new disk.
    ///
    /// # Panics
    ///
    /// If it does not come up.
    pub fn reimage(&mut self, name: &'static str) {
        self.machines.retain(|(other, _)| *other != name);
        std::fs::remove_dir_all(self.lab.run_directory(name).join("upper")).expect("it had a disk");
        self.machines.push((name, fresh(&self.lab, name, &self.root)));
    }

    /// Shuts one of them down, does that meanwhile, and starts it again.
    ///
    /// # Panics
    ///
    /// If there is none of that name, or it does not end or come up.
    pub fn reboot(&mut self, name: &str, meanwhile: impl FnOnce(&Self)) {
        let place = self.machines.iter().position(|(other, _)| *other == name);
        let place = place.unwrap_or_else(|| panic!("no machine {name}"));
        let (name, machine) = self.machines.remove(place);
        machine.shut_down();
        meanwhile(self);
        self.machines.push((name, Machine::boot(&self.lab, name, &self.root)));
    }

    /// One of them.
    ///
    /// # Panics
    ///
    /// If there is none of that name.
    #[must_use]
    pub fn machine(&self, name: &str) -> &Machine {
        let found = self.machines.iter().find(|(other, _)| *other == name);
        &found.unwrap_or_else(|| panic!("no machine {name}")).1
    }

    /// As [`Self::run`], and the last line until it shows a fleet that is up.
    ///
    /// # Panics
    ///
    /// If a line fails, or does not say where to run it.
    pub fn follow(&self, lines: &str) {
        let (lines, status) = lines.trim_end().rsplit_once('\n').expect("several lines");
        self.run(lines);
        self.until_up(status);
    }

    /// Runs each line where its comment says, with the tokens that `lvs-agent init` prints.
    ///
    /// # Panics
    ///
    /// As [`Self::follow`].
    pub fn run(&self, lines: &str) {
        let mut tokens: Vec<String> = Vec::new();
        for line in lines.lines() {
            let comment = line.split_once(" # ").map_or("", |(_, comment)| comment);
            let named = |name: &str| comment.split([' ', ',', ';']).any(|word| word == name);
            let places: Vec<_> = self.machines.iter().filter(|(name, _)| named(name)).collect();
            assert!(!places.is_empty(), "the comment does not say where: {line}");
            // The first token is for directors.
            let token = tokens.get(usize::from(!line.contains("director")));
            let line = token.map_or_else(|| line.to_owned(), |token| line.replace("TOKEN", token));
            let said = at_once(&places, |(_, machine)| {
                let said = machine.succeed(&line);
                if line.starts_with("apt install") && pace::profile() != "default" {
                    machine.succeed(&format!(
                        "sed -i 's/^#profile = .*/[beat]\\nprofile = {:?}/' /etc/lvsmesh/agent.toml",
                        pace::profile()
                    ));
                }
                said
            });
            let words: Vec<&str> = said.iter().flat_map(|said| said.split_whitespace()).collect();
            let printed = words.windows(2).filter(|pair| pair[0] == "--token");
            tokens.extend(printed.map(|pair| pair[1].to_owned()));
        }
    }

    /// Waits until `lvsctl status` has no complaint, or none but that the kernel has no IPVS. Where it has, the VIP then serves a page.
    fn until_up(&self, status: &str) {
        assert!(status.starts_with("lvsctl status"), "it shows what came of the rest: {status}");
        let forwards = Lab::has_ipvs();
        let mut last = String::new();
        let up = pace::within(Duration::from_secs(30), || {
            let Output { status, stdout, stderr } = self.machine(LVS_1.0).run(status);
            let (out, err) = (String::from_utf8_lossy(&stdout), String::from_utf8_lossy(&stderr));
            let all = ROLES.iter().all(|(name, _)| out.contains(name));
            let applied = out.lines().any(|line| line.split_whitespace().eq(["revision", "1"]));
            last = format!("{status}\n{out}{err}");
            let expected = if forwards { 0 } else { 3 };
            let settled = !(err.contains("unreachable") || forwards && out.contains("converging"));
            (status.code() == Some(expected) && all && applied && settled).then_some(())
        });
        assert!(up.is_some(), "the fleet is not up: {last}");
        if forwards {
            let patience = pace::scaled(Duration::from_secs(2));
            let client = &self.lab.node(CLIENT.0).namespace;
            let page = client.inside(|| fetch((VIP, 80).into(), patience));
            let page = page.unwrap_or_else(|error| panic!("no page from the VIP: {error}\n{last}"));
            assert!([LVS_2.0, RS_1.0].contains(&page.as_str()), "{page}");
        }
    }
}

fn fresh(lab: &Lab, name: &str, root: &Path) -> Machine {
    let (machine, package) = (Machine::boot(lab, name, root), package());
    let copy = machine.file("/root").join(package.file_name().expect("it is a file"));
    std::fs::copy(&package, copy).expect("there is room");
    machine
}

/// Does the same for each, as somebody does who has a window for every machine.
fn at_once<T: Sync, A: Send>(each: &[T], work: impl Fn(&T) -> A + Sync) -> Vec<A> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = each.iter().map(|one| scope.spawn(|| work(one))).collect();
        let answers = threads.into_iter().map(|thread| thread.join());
        answers
            .map(|answer| answer.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}
