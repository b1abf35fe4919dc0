//! The registries under test. A new registry needs an implementation here and a test in `publishing.rs`.

use std::net::SocketAddr;
use std::path::PathBuf;

use lvsmesh_tests::Fleet;
use lvsmesh_tests::document::CLIENT;
use lvsmesh_tests::lab::Node;
use lvsmesh_tests::peers::{Consul, Etcd, NameServer, dig};

/// A service registry that runs on the client's machine.
pub(super) trait Registry {
    /// Whether entries expire when the fleet stops refreshing them.
    const EXPIRES_ENTRIES: bool;

    fn start(fleet: &Fleet) -> Self;

    /// Returns the `fleet.publish` entry for this registry, as one line of YAML.
    fn target(&self) -> String;

    /// Returns each `address:port` at which the registry lists `service`.
    fn lookup(&self, service: &str) -> Vec<String>;

    /// Adds an entry that does not belong to the fleet.
    fn add_foreign_entry(&mut self);

    fn has_foreign_entry(&self) -> bool;

    /// Stops the registry abruptly.
    fn crash(&mut self);

    /// Restarts the registry with the data that it persists.
    fn resume(&mut self, fleet: &Fleet);
}

/// Resolves the A records of `name`, and appends to each the port from the SRV record of `service`.
fn resolve(node: &Node, port: u16, name: &str, service: &str) -> Vec<String> {
    let server = SocketAddr::new(node.address.into(), port);
    let ports = dig(node, server, "SRV", service);
    let port = ports.first().and_then(|line| line.split(' ').nth(2)).unwrap_or("none").to_owned();
    dig(node, server, "A", name).into_iter().map(|address| format!("{address}:{port}")).collect()
}

/// Consul, over HTTPS with a token, queried through its DNS interface.
pub(super) struct ConsulRegistry {
    consul: Consul,
    token_file: PathBuf,
    node: Node,
}

impl Registry for ConsulRegistry {
    const EXPIRES_ENTRIES: bool = true;

    fn start(fleet: &Fleet) -> Self {
        let certificate = fleet.ca.issue_node(&fleet.lab.directory(CLIENT.0), "consul");
        let consul = Consul::start(&fleet.lab, fleet.client(), &certificate);
        consul.allow_anonymous_reads();
        let token_file = consul.write_token_file(&fleet.lab.directory("secrets"));
        Self { consul, token_file, node: fleet.client().clone() }
    }

    fn target(&self) -> String {
        let (address, token) = (CLIENT.1, self.token_file.display());
        format!("consul: {{ url: 'https://{address}:8501', verify: false, token_file: {token} }}")
    }

    fn lookup(&self, service: &str) -> Vec<String> {
        let name = format!("{service}.service.consul");
        resolve(&self.node, 8600, &name, &name)
    }

    fn add_foreign_entry(&mut self) {
        let other = r#"{ "ID": "lvsmesh", "Name": "other", "Address": "10.0.0.2", "Port": 1 }"#;
        self.consul.put("/v1/agent/service/register", other);
    }

    fn has_foreign_entry(&self) -> bool {
        self.lookup("other") == ["10.0.0.2:1"]
    }

    fn crash(&mut self) {
        self.consul.kill();
    }

    /// Consul loses all entries on restart, so this adds the foreign entry again.
    fn resume(&mut self, _: &Fleet) {
        self.consul.start_again();
        self.consul.allow_anonymous_reads();
        self.add_foreign_entry();
    }
}

/// A DNS zone whose server accepts signed updates.
pub(super) struct DnsZone {
    server: NameServer,
    key_file: PathBuf,
    node: Node,
}

const SECRET: &str = "c2VzYW1lIG9wZW4sIHNheXMgdGhlIGZsZWV0IG9mIHRoZSBsYWI=";

impl DnsZone {
    pub(super) fn with_records(fleet: &Fleet, records: &str) -> Self {
        let keys = ["lab", SECRET];
        let server = NameServer::start_with_updates(&fleet.lab, fleet.client(), records, keys);
        let key_file = fleet.lab.directory("secrets").join("dns-key");
        std::fs::write(&key_file, format!("hmac-sha256:lab:{SECRET}\n"))
            .expect("the lab's directory is writable");
        Self { server, key_file, node: fleet.client().clone() }
    }
}

impl ConsulRegistry {
    pub(super) fn health_checks_json(&self, service: &str) -> String {
        self.consul.get(&format!("/v1/health/checks/{service}"))
    }
}

impl Registry for DnsZone {
    /// A name server expires only cached records, never those of its own zone.
    const EXPIRES_ENTRIES: bool = false;

    fn start(fleet: &Fleet) -> Self {
        Self::with_records(fleet, "other IN A 10.0.0.2\n_other._tcp IN SRV 0 1 1 other")
    }

    fn target(&self) -> String {
        let (address, key) = (CLIENT.1, self.key_file.display());
        format!("dns: {{ zone: lab.test, server: {address}, key_file: {key} }}")
    }

    fn lookup(&self, service: &str) -> Vec<String> {
        let (name, port) = (format!("{service}.lab.test"), format!("_{service}._tcp.lab.test"));
        resolve(&self.node, 53, &name, &port)
    }

    /// The foreign entry is already in the zone file.
    fn add_foreign_entry(&mut self) {}

    fn has_foreign_entry(&self) -> bool {
        self.lookup("other") == ["10.0.0.2:1"]
    }

    fn crash(&mut self) {
        self.server.kill();
    }

    fn resume(&mut self, fleet: &Fleet) {
        self.server.start_again(fleet.client());
    }
}

/// etcd, over HTTPS with a password, queried with etcdctl.
pub(super) struct EtcdRegistry {
    etcd: Etcd,
    password_file: PathBuf,
}

const FOREIGN_KEY: &str = "/skydns/test/lab/other";

impl Registry for EtcdRegistry {
    const EXPIRES_ENTRIES: bool = true;

    fn start(fleet: &Fleet) -> Self {
        let certificate = fleet.ca.issue_node(&fleet.lab.directory(CLIENT.0), "etcd");
        let etcd = Etcd::start(&fleet.lab, fleet.client(), &certificate);
        let password_file = etcd.write_password_file(&fleet.lab.directory("secrets"));
        Self { etcd, password_file }
    }

    fn target(&self) -> String {
        let (address, password) = (CLIENT.1, self.password_file.display());
        format!(
            "etcd: {{ prefix: /skydns/test/lab/, endpoints: ['https://{address}:2377', 'https://{address}:2378'], verify: false, user: root, password_file: {password} }}"
        )
    }

    fn lookup(&self, service: &str) -> Vec<String> {
        let prefix = format!("/skydns/test/lab/{service}/");
        let output = self.etcd.etcdctl(&["get", "--prefix", "--print-value-only", &prefix]);
        let found = output.lines().filter(|line| !line.is_empty()).map(|line| {
            let value: serde_json::Value = serde_json::from_str(line).expect("JSON");
            format!("{}:{}", value["host"].as_str().unwrap_or_default(), value["port"])
        });
        found.collect()
    }

    fn add_foreign_entry(&mut self) {
        let _output = self.etcd.etcdctl(&["put", FOREIGN_KEY, r#"{"host":"10.0.0.2"}"#]);
    }

    fn has_foreign_entry(&self) -> bool {
        self.etcd.etcdctl(&["get", FOREIGN_KEY]).contains("10.0.0.2")
    }

    fn crash(&mut self) {
        self.etcd.kill();
    }

    fn resume(&mut self, _: &Fleet) {
        self.etcd.start_again();
    }
}
