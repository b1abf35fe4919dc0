//! Runs health checks under keepalived and, imported, under lvsmesh, against servers that answer in many ways. Finds
//! the verdicts that differ although the import's report does not say so.
//!
//! Each check is one virtual server. Both programs probe at the same time, and neither needs IPVS: the fleet's VIP
//! group is on trial, and keepalived's verdicts come from its log.

mod cases;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::ctl::CtlOutput;
use crate::document::{CLIENT, FLEET, LVS_1, LVS_2, RS_1, VIP};
use crate::fleet::{Fleet, Options};
use crate::lab::Lab;
use crate::peers::Keepalived;
use crate::process::Process;
use crate::timing::{eventually, log_line, poll_until};
use cases::{Cases, Check, Difference, Server};

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/support/differential/checks");

/// Both programs start with every server up. By then they have run two probes of each URL, and their retries.
const SETTLING_TIME: Duration = Duration::from_secs(15);

/// Whether each server is up, by the ports of the service and of the server.
type Verdicts = BTreeMap<(u16, u16), bool>;

/// A check with the servers that it meets.
struct Service<'a> {
    name: &'a str,
    check: &'a Check,
    port: u16,
    servers: Vec<&'a Server>,
    config: String,
    /// The report of this check alone, so that no other check's notes excuse it.
    report: String,
}

/// Compares the checks of `cases.toml` that `is_selected` accepts by name. Returns the number of combinations of check
/// and server.
///
/// # Panics
///
/// With the differences that a report does not name.
pub fn compare_with_keepalived(is_selected: impl Fn(&str) -> bool) -> usize {
    let text = std::fs::read_to_string(format!("{DIRECTORY}/cases.toml")).expect("it is readable");
    let cases: Cases = toml::from_str(&text).expect("cases.toml is valid");
    let options = Options { voters: &[(LVS_1.0, &["director"])], ..Options::default() };
    let fleet = Fleet::start_on(Lab::new(&[LVS_1, LVS_2, RS_1, CLIENT]), &options);
    let (_process, servers) = start_servers(&fleet.lab);
    let selected = cases.checks.iter().filter(|(name, _)| is_selected(name));
    let services: Vec<Service<'_>> = selected
        .zip(1..)
        .map(|((name, check), port)| Service::new(&fleet, name, check, port, &servers))
        .collect();

    let config = String::from_iter(services.iter().map(|service| service.config.as_str()));
    let _applied = fleet.ctl.apply(&import(&fleet, &config).out, &[]).expect_success();
    let keepalived = Keepalived::start_checkers(&fleet.lab, fleet.lab.node(LVS_2.0), &config);
    eventually("keepalived checks", Duration::from_secs(30), || {
        keepalived.output().contains("Activating healthchecker").then_some(())
    });
    std::thread::sleep(SETTLING_TIME);

    let combinations = services.iter().map(|service| service.servers.len()).sum();
    let (mut unnamed, mut agreed_since) = (Vec::new(), None);
    let agreed = poll_until(Duration::from_secs(40), || {
        let (expected, found) =
            (keepalived_verdicts(&keepalived.output()), fleet_verdicts(&fleet)?);
        let faults =
            services.iter().flat_map(|it| it.faults(&cases.differences, &expected, &found));
        let faults: Vec<String> = faults.collect();
        if !faults.is_empty() {
            (unnamed, agreed_since) = (faults, None);
            return None;
        }
        let is_stable = agreed_since.get_or_insert_with(Instant::now).elapsed().as_secs() >= 3;
        is_stable.then(|| {
            found.iter().filter(|(key, is_up)| is_up_in(&expected, **key) != **is_up).count()
        })
    });
    let named = agreed.unwrap_or_else(|| panic!("no agreement:\n{}", unnamed.join("\n")));
    log_line(&format!("{combinations} combinations, {named} named differences"));
    combinations
}

impl<'a> Service<'a> {
    /// Imports the check alone. Panics unless the import fails exactly if the check expects that.
    fn new(fleet: &Fleet, name: &'a str, check: &'a Check, port: u16, all: &'a [Server]) -> Self {
        let servers: Vec<&Server> = all.iter().filter(|server| check.meets(server)).collect();
        let config = check.virtual_server(port, &servers);
        let CtlOutput { code, err: report, .. } = import(fleet, &config);
        assert_eq!(code, if check.fails.is_some() { 3 } else { 0 }, "{name}: {report}");
        let is_named = |words: &String| {
            let starts = ["note: behaves differently", "note: not imported"];
            let mut causes =
                report.lines().filter(|line| starts.iter().any(|it| line.starts_with(it)));
            causes.any(|line| line.contains(words))
        };
        assert!(check.fails.as_ref().is_none_or(is_named), "{name}: {report}");
        Self { name, check, port, servers, config, report }
    }

    /// Describes each verdict in `found` that is missing or wrong.
    fn faults(&self, known: &[Difference], expected: &Verdicts, found: &Verdicts) -> Vec<String> {
        let fault = |server: &&Server| {
            let key = (self.port, server.port);
            let (is_expected_up, is_up) = (is_up_in(expected, key), found.get(&key).copied());
            let is_right = is_up.is_some_and(|is_up| {
                if server.is_broken() {
                    return !is_up && !is_expected_up || self.may_test_only_port(server);
                }
                let mut explanations =
                    known.iter().filter(|it| it.explains(self.name, server, is_up));
                is_up == is_expected_up
                    || self.check.fails.is_some()
                    || explanations.any(|it| self.report.contains(&it.note))
            });
            let Self { name, .. } = self;
            (!is_right).then(|| {
                format!("check {name}, server {}: up under keepalived: {is_expected_up}, under lvsmesh: {is_up:?}", server.name)
            })
        };
        self.servers.iter().filter_map(fault).collect()
    }

    fn may_test_only_port(&self, server: &Server) -> bool {
        server.name != "closed" && self.report.contains("only tests the port")
    }
}

fn start_servers(lab: &Lab) -> (Process, Vec<Server>) {
    let (directory, mut command) = (lab.directory(RS_1.0), Command::new("/usr/bin/python3"));
    command.arg(format!("{DIRECTORY}/servers.py")).arg(&directory).arg(RS_1.1.to_string());
    let namespace = &lab.node(RS_1.0).namespace;
    let process =
        Process::start(namespace, "servers", &mut command, &directory.join("servers.log"));
    let servers = eventually("the servers listen", Duration::from_secs(30), || {
        serde_json::from_slice(&std::fs::read(directory.join("servers.json")).ok()?).ok()
    });
    (process.expect("python3 is installed"), servers)
}

fn import(fleet: &Fleet, virtual_servers: &str) -> CtlOutput {
    let file = fleet.lab.root_directory().join("checks.conf");
    let instance = format!(
        "vrrp_instance web {{\ninterface eth0\nvirtual_router_id 51\nvirtual_ipaddress {{\n{VIP}\n}}\n}}\n"
    );
    std::fs::write(&file, instance + virtual_servers).expect("the directory is writable");
    let file = format!("--node={}={}", LVS_1.0, file.display());
    fleet.ctl.run(&["import", "keepalived", "--trial", "--fleet", FLEET, &file])
}

/// keepalived logs only changes, and starts with every server up.
fn is_up_in(logged: &Verdicts, key: (u16, u16)) -> bool {
    logged.get(&key).copied().unwrap_or(true)
}

/// Reads lines such as `Removing service [192.168.3.3]:tcp:8002 from VS [192.168.3.100]:tcp:7`.
fn keepalived_verdicts(log: &str) -> Verdicts {
    let port = |endpoint: &str| endpoint.rsplit(':').next()?.parse::<u16>().ok();
    let parse = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [.., action @ ("Adding" | "Removing"), "service", server, _, "VS", service] => {
            Some(((port(service)?, port(server)?), action == "Adding"))
        }
        _ => None,
    };
    log.lines().filter_map(parse).collect()
}

/// Returns the verdicts in `lvsctl status`. A server whose health is unknown has none.
fn fleet_verdicts(fleet: &Fleet) -> Option<Verdicts> {
    let status: Value = serde_json::from_str(&fleet.ctl.run(&["status", "-o", "json"]).out).ok()?;
    let mut verdicts = Verdicts::new();
    for service in status["services"].as_array()? {
        // The import names a service after its group and port.
        let port = service["name"].as_str()?.rsplit('-').next()?.parse().ok()?;
        for server in service["real_servers"].as_array()? {
            let address: SocketAddr = server["address"].as_str()?.parse().ok()?;
            match server["state"].as_str()? {
                "unknown" => {}
                state => _ = verdicts.insert((port, address.port()), state != "down"),
            }
        }
    }
    Some(verdicts)
}
