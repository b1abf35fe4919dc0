//! Packaged machines whose `eth0` belongs to a real network manager, and what clients lose when it is restarted or
//! reconfigures that interface.

mod directors;
mod real_server;

use std::net::Ipv4Addr;
use std::process::Command;
use std::time::{Duration, Instant};

pub use directors::ManagedDirectors;
pub use real_server::ManagedRealServer;

use crate::document::{CLIENT, LVS_1};
use crate::lab::Lab;
use crate::peers::peer_directory;
use crate::process::Process;
use crate::site::Site;
use crate::{eventually, timing};

/// The DHCP server, and the machines' default gateway. It forwards nothing.
const GATEWAY: (&str, Ipv4Addr) = ("gateway", Ipv4Addr::new(192, 168, 3, 1));

/// Interval between a client's requests.
const REQUEST_INTERVAL: Duration = Duration::from_millis(20);

/// How long clients must be served without a break before an operation counts as finished.
const SETTLING_TIME: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Manager {
    Networkd,
    NetworkManager,
}

/// Where a manager gets the address of `eth0` from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Addressing {
    Dhcp,
    Static,
}

#[derive(Clone, Copy, Debug)]
pub struct Setup {
    pub manager: Manager,
    pub addressing: Addressing,
    /// The Debian release: 12 or 13.
    pub release: u8,
}

/// What an operator, or the passing of time, makes a manager do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Runs a shell command.
    Run(&'static str),
    /// Waits until the manager renews its DHCP lease.
    RenewLease,
}

impl Manager {
    pub const ALL: [Self; 2] = [Self::Networkd, Self::NetworkManager];

    #[must_use]
    pub fn operations(self, addressing: Addressing) -> Vec<Operation> {
        let scripts = match self {
            Self::Networkd => [
                "systemctl restart systemd-networkd",
                "networkctl reconfigure eth0",
                "networkctl down eth0; sleep 1; networkctl up eth0",
                "netplan apply",
            ],
            Self::NetworkManager => [
                "systemctl restart NetworkManager; nm-online -sq",
                "nmcli device reapply eth0",
                "nmcli connection up netplan-eth0",
                "netplan apply",
            ],
        };
        let renewal = (addressing == Addressing::Dhcp).then_some(Operation::RenewLease);
        scripts.map(Operation::Run).into_iter().chain(renewal).collect()
    }

    /// Returns a script that hands `eth0` to this manager, and stops the other one. networkd also gets a file for all
    /// other Ethernet devices, as some distributions have.
    fn setup_script(self, addressing: Addressing, address: Ipv4Addr) -> String {
        let (renderer, unit, other) = match self {
            Self::Networkd => ("networkd", "systemd-networkd", "NetworkManager"),
            Self::NetworkManager => ("NetworkManager", "NetworkManager", "systemd-networkd"),
        };
        let eth0 = match addressing {
            Addressing::Dhcp => "dhcp4: true".to_owned(),
            Addressing::Static => {
                format!(
                    "addresses: [{address}/24], routes: [{{ to: default, via: {} }}]",
                    GATEWAY.1
                )
            }
        };
        format!(
            "systemctl mask --now {other}
            # netplan calls udevadm, but a container has no udev.
            ln -sf /bin/true /usr/bin/udevadm
            printf '[Match]\\nType=ether\\n[Network]\\nDHCP=yes\\n' >/etc/systemd/network/99-all.network
            echo 'network: {{ version: 2, renderer: {renderer}, ethernets: {{ eth0: {{ {eth0} }} }} }}' |
                install -D -m 600 /dev/stdin /etc/netplan/50-eth0.yaml
            ip address flush dev eth0; netplan generate; systemctl restart {unit}"
        )
    }
}

/// The downtime that an operation caused.
#[derive(Clone, Copy, Debug, Default)]
pub struct Downtime {
    /// The longest time for which a machine's own address did not answer.
    pub of_link: Duration,
    /// The longest time for which a VIP did not answer after that, or at all if the link stayed up.
    pub after_link: Duration,
}

impl Downtime {
    /// Derives the downtime from the times of the replies, oldest first, of the machines' own addresses and of the VIPs.
    fn from_replies(links: &[Vec<Instant>], vips: &[Vec<Instant>]) -> Self {
        let gaps = |replies: &[Instant]| -> Vec<(Instant, Instant)> {
            let pairs = replies.iter().copied().zip(replies.iter().copied().skip(1));
            pairs.filter(|(from, to)| *to - *from > 5 * REQUEST_INTERVAL).collect()
        };
        let link_gaps: Vec<_> = links.iter().flat_map(|replies| gaps(replies)).collect();
        let link_back_at = link_gaps.iter().map(|(_, to)| *to).max();
        let after_link = |replies: &Vec<Instant>| -> Duration {
            let remainder = |(from, to): (Instant, Instant)| {
                to.saturating_duration_since(link_back_at.map_or(from, |back| back.max(from)))
            };
            gaps(replies).into_iter().map(remainder).sum()
        };
        Self {
            of_link: link_gaps.iter().map(|(from, to)| *to - *from).max().unwrap_or_default(),
            after_link: vips.iter().map(after_link).max().unwrap_or_default(),
        }
    }
}

/// A fleet on machines with a network manager.
#[derive(Debug)]
struct ManagedSite {
    dhcp_server: Process,
    site: Site,
}

impl ManagedSite {
    /// Boots `nodes`, and starts a fleet. Names that start with `lvs-` are directors.
    fn start(
        Setup { manager, addressing, release }: Setup,
        nodes: &[(&'static str, Ipv4Addr)],
    ) -> Self {
        let lab = Lab::new(&[nodes, &[GATEWAY, CLIENT]].concat());
        lab.run_on(GATEWAY.0, "sysctl -q net.ipv4.ip_forward=0");
        let dhcp_server = start_dhcp_server(&lab);
        let site = Site::boot_on(lab, nodes, &peer_directory(&format!("managers_{release}")));
        let mut tokens = Vec::new();
        for (name, address) in nodes {
            let machine = site.machine(name);
            machine.run_ok("dpkg -i lvsmesh_*.deb");
            machine.run_ok(&manager.setup_script(addressing, *address));
            machine.retry_until_ok("ip route | grep default");
            let enrol = match tokens.get(usize::from(!name.starts_with("lvs-"))) {
                None => format!("init --fleet lab --profile {}", timing::profile()),
                Some(token) => format!("join {} --token {token}", LVS_1.1),
            };
            let output = machine.run_ok(&format!("lvs-agent {enrol} --start"));
            let words = Vec::from_iter(output.split_whitespace());
            tokens.extend(
                words.windows(2).filter(|it| it[0] == "--token").map(|it| it[1].to_owned()),
            );
        }
        Self { dhcp_server, site }
    }

    fn apply(&self, document: &str) {
        let first = self.site.machine(LVS_1.0);
        std::fs::write(first.host_path("/root/lab.yaml"), document).expect("there is room");
        first.run_ok("lvsctl apply -f lab.yaml --yes --wait ready --timeout 120s");
    }

    /// Performs `operation` on all these machines at once, and waits until clients are served again. `replies` returns
    /// the times of all replies so far: of each machine's own address, and then of each VIP.
    fn measure(
        &self,
        names: &[&str],
        operation: Operation,
        replies: impl Fn() -> Vec<Vec<Instant>>,
    ) -> Downtime {
        let wait_until_settled = |phase: &str| {
            let started_at = Instant::now();
            let is_settled = |replies: &Vec<Instant>| {
                let recent = replies.iter().rev().scan(Instant::now(), |next, at| {
                    let gap = std::mem::replace(next, *at).saturating_duration_since(*at);
                    (*at > started_at && gap < SETTLING_TIME / 4).then_some(*at)
                });
                recent.last().is_some_and(|since| since.elapsed() > SETTLING_TIME)
            };
            let settled = timing::poll_until(Duration::from_secs(30), || {
                replies().iter().all(is_settled).then_some(())
            });
            assert!(
                settled.is_some(),
                "{phase} {operation:?} on {names:?}, served: {:?}\n{}",
                Vec::from_iter(replies().iter().map(is_settled)),
                self.describe(names[0])
            );
        };
        wait_until_settled("before");
        let started_at = Instant::now();
        std::thread::scope(|scope| {
            for name in names {
                scope.spawn(move || self.perform(name, operation));
            }
        });
        wait_until_settled("after");
        let mut replies = replies();
        for times in &mut replies {
            times.drain(..times.partition_point(|at| *at < started_at).saturating_sub(1));
        }
        let (links, vips) = replies.split_at(names.len());
        Downtime::from_replies(links, vips)
    }

    fn perform(&self, name: &str, operation: Operation) {
        match operation {
            Operation::Run(script) => drop(self.site.machine(name).run_ok(script)),
            Operation::RenewLease => {
                let ack = format!("DHCPACK(eth0) {} ", self.site.lab.node(name).address);
                let count = || self.dhcp_server.output().matches(&ack).count();
                let before = count();
                eventually("the lease is renewed", Duration::from_secs(90), || {
                    (count() > before).then_some(())
                });
            }
        }
    }

    fn describe(&self, name: &str) -> String {
        let script = "ip address; ip route show table all; ip rule; lvsctl status 2>&1 || true";
        self.site.machine(name).run_ok(script)
    }
}

/// Gives each machine of the lab its address, to be renewed every 10 s.
fn start_dhcp_server(lab: &Lab) -> Process {
    let directory = lab.directory(GATEWAY.0);
    let mut command = Command::new("dnsmasq");
    command.args(["--no-daemon", "--conf-file=/dev/null", "--port=0", "--leasefile-ro"]);
    command.args(["--dhcp-authoritative", "--dhcp-range=192.168.3.0,static,1h"]);
    command.arg("--dhcp-option=option:T1,10");
    for node in lab.nodes() {
        let mac = node.mac.map(|byte| format!("{byte:02x}")).join(":");
        command.arg(format!("--dhcp-host={mac},{}", node.address));
    }
    let namespace = &lab.node(GATEWAY.0).namespace;
    Process::start(namespace, "dnsmasq", &mut command, &directory.join("dnsmasq.log"))
        .expect("dnsmasq is installed: tests/install dhcp")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_downtime_after_the_link_is_back_counts() {
        let start = Instant::now();
        let replies = |down: std::ops::Range<u64>| -> Vec<Instant> {
            let times = (0..=5000).step_by(20).filter(|ms| !down.contains(ms));
            times.map(|ms| start + Duration::from_millis(ms)).collect()
        };
        let millis = |link, vips: &[std::ops::Range<u64>]| {
            let vips = Vec::from_iter(vips.iter().cloned().map(replies));
            let downtime = Downtime::from_replies(&[replies(link)], &vips);
            (downtime.of_link.as_millis(), downtime.after_link.as_millis())
        };
        assert_eq!(millis(1001..2000, &[1001..1500, 1001..2600]), (1000, 600));
        assert_eq!(millis(0..0, &[0..0, 1001..4000]), (0, 3000));
        assert_eq!(millis(1001..2000, &[1001..1500, 0..0]), (1000, 0));
    }
}
