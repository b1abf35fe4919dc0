//! Writes `tests/upgrade/logs` if `LVSMESH_RECORD` is set.

use std::time::Duration;

use lvsmesh_core::model::{
    Check, CheckKind, ConsulSource, Discovery, FileSource, SysctlProfile, TlsFiles, Vip,
};
use lvsmesh_core::pki::join_tokens::MAX_TOKENS;
use lvsmesh_core::state::MAX_EVENTS;

use super::recorded_logs::{RecordedEntry, RecordedLog, last_changes, log_path};
use super::*;

struct Recorder {
    state: State,
    log: RecordedLog,
}

fn server(host: u8) -> RealServer {
    RealServer::new([192, 0, 2, host].into(), 80, 2)
}

fn node(name: &str, host: u8) -> Candidate {
    let address = server(host).socket_addr();
    let roles = [Role::Director, Role::RealServer].into();
    Candidate {
        name: name.into(),
        roles,
        addresses: vec![address.ip()],
        grpc: address,
        lease: address,
    }
}

fn token(id: &str, uses: u32, end_ms: u64) -> Token {
    let (names, author) = (String::new(), "ada".to_owned());
    let roles = [Role::Director].into();
    Token {
        id: id.into(),
        hash: [1; 32],
        roles,
        uses,
        is_shared: false,
        end_ms,
        names,
        from: None,
        author,
    }
}

fn audit_record() -> AuditRecord {
    let (from, request) = (String::new(), String::new());
    AuditRecord { author: "ada".into(), from, unix_ms: 1, what: "failover".into(), request }
}

impl Recorder {
    fn new(version: u32) -> Self {
        let parts = Parts { version, ..State::init("blue", node("n1", 1)).parts() };
        let state = State::from_parts(parts).unwrap();
        Self { log: RecordedLog { snapshot: encode_snapshot(&state), entries: Vec::new() }, state }
    }

    /// Appends the command if a leader at the current cluster version would write it.
    fn propose(&mut self, command: Command) {
        if command.is_allowed_at(self.state.cluster_version()) {
            self.append(&command);
        }
    }

    fn append(&mut self, command: &Command) {
        let index = self.state.applied() + 1;
        let data = encode_entry_at(index, command, "", 1, index);
        self.state.apply_at(index, index, decode_entry(&data).unwrap().command);
        let hashes = hash_state(&self.state).into_iter().map(|(_, hash)| hash).collect();
        self.log.entries.push(RecordedEntry { data, hashes, changes: last_changes(&self.state) });
    }

    fn edited(&self, edit: impl FnOnce(&mut Document)) -> Document {
        let mut document = Document::clone(self.state.declared_document());
        document.fleet.name = "blue".into();
        edit(&mut document);
        document
    }

    fn edit(&mut self, edit: impl FnOnce(&mut Document)) {
        let (document, author, message) = (self.edited(edit), "ada".into(), String::new());
        let expected_revision = None;
        self.propose(Command::Apply(Apply {
            document,
            expected_revision,
            author,
            message,
            unix_ms: 1,
        }));
    }

    fn set_health(&mut self, faults: impl IntoIterator<Item = bool>) {
        let change = |is_down: bool| HealthChange {
            pool: "a".into(),
            real_server: server(2).socket_addr(),
            fault: is_down.then(|| "refused".into()),
        };
        self.propose(Command::Health(faults.into_iter().map(change).collect()));
    }

    fn pools(&mut self) {
        self.edit(|document| {
            document.vips.push(Vip::new("web", "eth0", 51, vec![[192, 0, 2, 100].into()]));
            let mut checked = Pool::new("a", vec![server(2), server(3)]);
            checked.checks.push(Check::new(CheckKind::Tcp));
            document.pools = vec![checked, Pool::new("b", vec![server(7)])];
        });
        self.set_health([true]);
        self.set_health([false]);
        self.edit(|document| {
            document.pools[1].source = PoolSource::Discovery(Discovery::File(FileSource {
                path: "/etc/b.json".into(),
                interval: Duration::from_secs(5),
            }));
        });
    }

    /// Below level 6, an unset profile is stored as `kernel` if there are values.
    fn sysctl_profiles(&mut self) {
        self.edit(|document| {
            document.fleet.ipvs.sysctls.profile = SysctlProfile::Kernel;
            document.fleet.ipvs.sysctls.values.insert("expire_nodest_conn", 1);
        });
        if self.state.cluster_version() >= 6 {
            self.edit(|document| document.fleet.ipvs.sysctls.profile = SysctlProfile::Unset);
        }
        self.edit(|document| document.fleet.ipvs.sysctls = Default::default());
    }

    fn members(&mut self) {
        self.propose(Command::Admit(node("n2", 2)));
        self.propose(Command::Admit(node("n3", 3)));
        self.propose(Command::Admit(node("n3", 4)));
        self.propose(Command::CreateToken { token: token("shared", 2, 1 << 40), unix_ms: 0 });
        let (token_id, candidate) = ("shared".into(), node("n5", 5));
        self.propose(Command::Enrol(Enrol {
            token: token_id,
            candidate,
            key: [5; 32],
            from: None,
            unix_ms: 0,
        }));
        // More than the limit, of which all but the last have expired by the time of the last.
        for number in 0..MAX_TOKENS {
            let unix_ms = if number == MAX_TOKENS - 1 { 10 } else { 0 };
            let token = token(&number.to_string(), 1, unix_ms + 5);
            self.propose(Command::CreateToken { token, unix_ms });
        }
    }

    fn drains(&mut self) {
        let drain =
            Drain { author: "ada".into(), unix_ms: 1, message: "disk".into(), for_reboot: false };
        let places = vec![Place::all_ports(server(7).address)];
        self.propose(Command::Drain { places, drain: Some(drain.clone()) });
        self.propose(Command::DrainDirector { name: "n2".into(), drain: Some(drain) });
    }

    fn rollback_of_a_pending_change(&mut self) {
        let before = Document::clone(self.state.declared_document());
        let changed = self.edited(|document| document.vips[0].interface = "eth1".into());
        let change = change_awaiting_confirmation(&self.state, &changed, 1000, "web".into());
        self.propose(Command::Try(change));
        self.edit(|document| *document = before);
    }

    fn maintenance_mode(&mut self) {
        let consul = ConsulSource {
            service: "web".into(),
            url: ConsulSource::URL.into(),
            datacenter: None,
            tags: Vec::new(),
            token_file: None,
            verify: true,
            tls: TlsFiles::default(),
        };
        self.edit(|document| {
            document.pools[1].source = PoolSource::Discovery(Discovery::Consul(consul));
            document.pools[1].slow_start = Some(Duration::from_secs(60));
        });
        for is_in_maintenance in [false, true, false] {
            let weight = if is_in_maintenance { 0 } else { 2 };
            self.propose(Command::Discovered(Discovered {
                pool: "b".into(),
                status: SourceStatus::Synced,
                real_servers: vec![RealServer::new(server(8).address, 80, weight)],
                unhealthy: [].into(),
                unlisted: is_in_maintenance.then(|| server(8).socket_addr()).into_iter().collect(),
                inherited: [].into(),
            }));
        }
    }

    fn holders(&mut self) {
        let holds =
            |node| Command::Seen(vec![Fact::Holds { node: NodeId(node), why: String::new() }]);
        self.propose(holds(1));
        self.edit(|document| document.vips[0].trial = true);
        self.propose(holds(2));
        self.edit(|document| document.vips[0].trial = false);
    }

    fn finish(mut self, name: &str) {
        self.append(&Command::Finalize { level: 10 });
        self.set_health([true, false]);
        if std::env::var_os("LVSMESH_RECORD").is_some() {
            std::fs::write(log_path(name), self.log.encode_to_vec()).unwrap();
        }
    }
}

#[test]
fn record_logs() {
    for version in 2..=10 {
        let mut recorder = Recorder::new(version);
        recorder.pools();
        recorder.sysctl_profiles();
        recorder.members();
        recorder.drains();
        recorder.rollback_of_a_pending_change();
        recorder.maintenance_mode();
        recorder.holders();
        if [7, 8].contains(&version) {
            recorder.set_health([true, false].repeat(MAX_EVENTS / 2));
        }
        assert_eq!(recorder.state.cluster_version(), version);
        recorder.finish(&version.to_string());
    }

    // Version 3 has no `Finalize` entry. Each of these raises the fleet to it.
    for name in ["2-delta", "2-audit", "2-facts"] {
        let mut recorder = Recorder::new(2);
        recorder.pools();
        let changed = recorder.edited(|document| document.vips[0].interface = "eth1".into());
        recorder.append(&match name {
            "2-delta" => Command::Amend(
                change_awaiting_confirmation(&recorder.state, &changed, 0, String::new()).amend,
            ),
            "2-audit" => Command::Asked { act: audit_record(), command: None },
            _ => Command::Seen(vec![Fact::Silent(NodeId(1))]),
        });
        recorder.set_health([true, false]);
        recorder.finish(name);
    }
}
