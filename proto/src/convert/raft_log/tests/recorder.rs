//! Writes the logs `10-ports` and `11` in `tests/upgrade/logs` if `LVSMESH_RECORD` is set.

use std::time::Duration;

use lvsmesh_core::command::AdaptiveStep;
use lvsmesh_core::model::{
    Check, CheckKind, Forwarding, NewServers, NoQuorum, Service, Sorry, Vip,
};

use super::recorded_logs::{RecordedEntry, RecordedLog, last_changes, log_path};
use super::*;

struct Recorder {
    state: State,
    log: RecordedLog,
}

fn server(host: u8, port: u16) -> RealServer {
    RealServer::new([192, 0, 2, host].into(), port, 1)
}

fn servers(hosts: &[u8], port: u16) -> PoolSource {
    PoolSource::Listed(hosts.iter().map(|host| server(*host, port)).collect())
}

fn node(host: u8, role: Role) -> Candidate {
    let address = server(host, 7400).socket_addr();
    let (name, roles) = (format!("n{host}"), [role].into());
    Candidate { name, roles, addresses: vec![address.ip()], grpc: address, lease: address }
}

impl Recorder {
    fn new(version: u32, new_servers: NewServers) -> Self {
        let parts = Parts { version, ..State::init("blue", node(101, Role::Director)).parts() };
        let state = State::from_parts(parts).unwrap();
        let log = RecordedLog { snapshot: encode_snapshot(&state), entries: Vec::new() };
        let mut recorder = Self { state, log };
        recorder.edit(|document| {
            document.fleet.name = "blue".into();
            document.vips.push(Vip::new("web", "eth0", 51, vec![[192, 0, 2, 100].into()]));
            let mut pool = Pool::new("a", vec![server(1, 80), server(2, 80)]);
            pool.checks.push(Check::new(CheckKind::Tcp));
            pool.new_servers = new_servers;
            document.pools.push(pool);
            let service = Service::new("web", "web", 80, "a");
            document.services.push(Service { forwarding: Forwarding::Nat, ..service });
        });
        recorder.set_health(&[1, 2], 80, None);
        recorder
    }

    fn append(&mut self, command: &Command) {
        let index = self.state.applied() + 1;
        let data = encode_entry_at(index, command, "", 1, index);
        let outcome = self.state.apply_at(index, index, decode_entry(&data).unwrap().command);
        assert!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
        let hashes = hash_state(&self.state).into_iter().map(|(_, hash)| hash).collect();
        self.log.entries.push(RecordedEntry { data, hashes, changes: last_changes(&self.state) });
    }

    fn edit(&mut self, edit: impl FnOnce(&mut Document)) {
        let mut document = Document::clone(self.state.declared_document());
        edit(&mut document);
        let amend = change_awaiting_confirmation(&self.state, &document, 0, String::new()).amend;
        self.append(&Command::Amend(Amend { drain: self.state.removal_drain(None), ..amend }));
    }

    fn set_health(&mut self, hosts: &[u8], port: u16, fault: Option<&str>) {
        let change = |host: &u8| HealthChange {
            pool: "a".into(),
            real_server: server(*host, port).socket_addr(),
            fault: fault.map(Into::into),
        };
        self.append(&Command::Health(hosts.iter().map(change).collect()));
    }

    fn drain(&mut self, host: u8) {
        let (author, message) = ("ada".to_owned(), "disk".to_owned());
        let drain = Drain { author, unix_ms: 1, message, for_reboot: false, closed: false };
        let places = vec![Place::at(server(host, 80).socket_addr())];
        self.append(&Command::Drain { places, drain: Some(drain) });
    }

    /// Changes the port of a healthy and of a drained real server to 0 and back.
    fn change_ports(&mut self) {
        self.drain(2);
        for port in [0, 80] {
            self.edit(|document| document.pools[0].source = servers(&[1, 2], port));
            self.set_health(&[1, 2], port, None);
        }
    }

    fn finish(self, name: &str) {
        if std::env::var_os("LVSMESH_RECORD").is_some() {
            std::fs::write(log_path(name), self.log.encode_to_vec()).unwrap();
        }
    }
}

#[test]
fn record_version_10() {
    let mut recorder = Recorder::new(10, NewServers::Down);
    recorder.change_ports();
    recorder.append(&Command::Finalize { level: 10 });
    recorder.append(&Command::Finalize { level: 11 });
    recorder.change_ports();
    recorder.finish("10-ports");
}

#[test]
fn record_version_11() {
    let mut recorder = Recorder::new(11, NewServers::Auto);
    recorder.change_ports();
    recorder.append(&Command::Finalize { level: 11 });

    // Servers are replaced in a pool with a quorum, and a removed one fails while it drains.
    recorder.edit(|document| {
        document.pools[0].source = servers(&[1, 3, 4], 80);
        document.pools[0].sorry = Some(Sorry { pool: None, quorum: 2, hysteresis: 1 });
    });
    recorder.set_health(&[3, 4], 80, None);
    recorder.edit(|document| document.pools[0].source = servers(&[1, 5, 6], 80));
    recorder.set_health(&[3], 80, Some("refused"));
    recorder.set_health(&[5, 6], 80, None);

    // An old server fails while a new one waits.
    recorder.edit(|document| document.pools[0].source = servers(&[1, 5, 7], 80));
    recorder.set_health(&[5], 80, Some("refused"));
    recorder.set_health(&[5, 7], 80, None);

    // A server is removed from a persistent service.
    recorder.edit(|document| document.services[0].persistence.timeout = Duration::from_secs(50));
    recorder.edit(|document| document.pools[0].source = servers(&[1, 5], 80));

    // The second director rejoins as a real server.
    recorder.edit(|document| document.fleet.no_quorum = NoQuorum::Adaptive);
    recorder.append(&Command::Admit(node(102, Role::Director)));
    recorder.append(&Command::Admit(node(103, Role::RealServer)));
    recorder.append(&Command::Adapt(AdaptiveStep::Commit));
    recorder.append(&Command::Admit(node(102, Role::RealServer)));
    recorder.set_health(&[1], 80, Some("refused"));
    recorder.finish("11");
}
