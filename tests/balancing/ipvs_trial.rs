//! Trying lvsmesh beside a keepalived that serves clients, and removing it again.

mod accidents;
mod guide;
mod setups;
mod variants;

use std::collections::BTreeSet;
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use lvsmesh_tests::connections::Connections;
use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::reference::{HTTP_SERVICE, http_timeout};
use lvsmesh_tests::{Lab, eventually, timing};

const TIMEOUT: Duration = Duration::from_secs(30);
/// Longer than any timer after which a yielding group is claimed.
const CLAIM_TIME: Duration = Duration::from_secs(6);
const MEMBERS: [&str; 3] = [LVS_1.0, LVS_2.0, RS_1.0];
const CLIENTS: [(&str, Ipv4Addr); 4] = [
    CLIENT,
    ("c-2", Ipv4Addr::new(192, 168, 3, 11)),
    ("c-3", Ipv4Addr::new(192, 168, 3, 12)),
    ("c-4", Ipv4Addr::new(192, 168, 3, 13)),
];

fn new_lab() -> Lab {
    Lab::require_ipvs();
    Lab::new(&[&[LVS_1, LVS_2, RS_1], &CLIENTS[..]].concat())
}

/// Does what a real server's own script does.
fn add_hidden_vip(lab: &Lab, name: &str, device: &str) {
    lab.run_on(
        name,
        &format!(
            "cd /proc/sys/net/ipv4/conf; for it in lo all; do echo 1 >$it/arp_ignore; echo 2 >$it/arp_announce; done
            ip address add {VIP}/32 broadcast {VIP} dev {device} label {device}:0"
        ),
    );
}

fn output_of(lab: &Lab, name: &str, script: &str) -> String {
    let run = || Command::new("sh").args(["-ec", script]).output().expect("the shell starts");
    let output = lab.node(name).namespace.run_inside(run);
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn table(lab: &Lab, name: &str) -> String {
    output_of(lab, name, "ipvsadm -Sn")
}

/// Returns the addresses, routes, rules, devices, sysctls, nftables and IPVS settings of these machines.
fn kernel_state(lab: &Lab, names: &[&str]) -> BTreeSet<String> {
    let script = "ip -o address; ip route show table all; ip rule; ip -br link; nft list ruleset
        ipvsadm -Sn; ipvsadm -L --timeout; ipvsadm -L --daemon
        cd /proc/sys/net/ipv4; grep -r . ip_forward conf vs";
    let mut lines = BTreeSet::new();
    for name in names {
        lines.extend(output_of(lab, name, script).lines().map(|line| format!("{name}: {line}")));
    }
    lines
}

/// Like [`kernel_state`], with the qdiscs and the IPv6 settings.
fn full_kernel_state(lab: &Lab) -> BTreeSet<String> {
    let script = "tc qdisc show; ip -6 rule; cd /proc/sys/net/ipv6; grep -r . conf/*/forwarding conf/*/accept_ra*";
    let mut lines = kernel_state(lab, &MEMBERS);
    for name in MEMBERS {
        lines.extend(output_of(lab, name, script).lines().map(|line| format!("{name}: {line}")));
    }
    lines
}

/// Waits until the kernels of all members equal `expected`.
#[track_caller]
fn wait_for_kernel_state(lab: &Lab, expected: &BTreeSet<String>, step: &str) {
    let mut differences = BTreeSet::new();
    let _is_equal = timing::poll_until(TIMEOUT, || {
        differences = expected ^ &full_kernel_state(lab);
        differences.is_empty().then_some(())
    });
    assert_eq!(differences, BTreeSet::new(), "after {step}");
}

#[track_caller]
fn assert_unchanged(lab: &Lab, names: &[&str], before: &BTreeSet<String>) {
    let mut before = before.clone();
    before.retain(|line| names.iter().any(|name| line.starts_with(name)));
    assert_eq!(&before ^ &kernel_state(lab, names), BTreeSet::new());
}

/// Opens a connection to the VIP, and returns the last octet of the real server's address.
fn request(lab: &Lab, client: &str) -> io::Result<u8> {
    lab.node(client).namespace.run_inside(|| {
        let mut connection = TcpStream::connect_timeout(&HTTP_SERVICE, http_timeout())?;
        connection.set_read_timeout(Some(http_timeout()))?;
        connection.write_all(b"?")?;
        let mut answer = [0];
        connection.read_exact(&mut answer)?;
        Ok(answer[0])
    })
}

fn wait_until_served(lab: &Lab) {
    for (client, _) in CLIENTS {
        eventually("a client is served", TIMEOUT, || request(lab, client).ok());
    }
}

/// Runs `steps` while every client has two open connections and keeps opening others. Returns what failed.
fn failures_during(lab: &Lab, steps: impl FnOnce()) -> Vec<String> {
    let mut open = CLIENTS.map(|(client, _)| {
        let mut connections = Connections::open(lab.node(client), HTTP_SERVICE, 2, http_timeout());
        let servers = connections.probe_servers();
        (client, connections, servers)
    });
    std::thread::scope(|scope| {
        let (running, has_ended) = mpsc::channel::<()>();
        let clients = scope.spawn(move || {
            let mut failures = Vec::new();
            loop {
                let wait = has_ended.recv_timeout(Duration::from_millis(250));
                for (client, connections, servers) in &mut open {
                    failures.extend(request(lab, client).err().map(|it| format!("{client}: {it}")));
                    if connections.count_survivors(servers) < servers.len() {
                        failures.push(format!("{client}: a connection broke"));
                    }
                }
                if wait == Err(RecvTimeoutError::Disconnected) {
                    return failures;
                }
            }
        });
        steps();
        drop(running);
        clients.join().expect("the clients do not panic")
    })
}
