//! The registries that the suite runs with. A new one needs an entry here and a line in the suite.

use std::net::SocketAddr;
use std::path::PathBuf;

use lvsmesh_tests::Fleet;
use lvsmesh_tests::document::CLIENT;
use lvsmesh_tests::lab::Node;
use lvsmesh_tests::peers::{Consul, Etcd, NameServer, dig};

/// Something that others ask for services, on the client's machine.
pub(super) trait Registry {
    /// Whether it forgets a fleet that says nothing any more.
    const FORGETS: bool;

    fn start(fleet: &Fleet) -> Self;

    /// What the document says: YAML of one line.
    fn target(&self) -> String;

    /// Where others find a service: addresses with the port.
    fn find(&self, service: &str) -> Vec<String>;

    /// Puts something there that is not the fleet's.
    fn put_other(&mut self);

    /// Whether that is still there.
    fn has_other(&self) -> bool;

    /// Is gone from one moment to the next.
    fn crash(&mut self);

    /// Comes back, with what it keeps of itself.
    fn resume(&mut self, fleet: &Fleet);
}

/// The addresses of a name, each with the port that another name's SRV record has.
fn asked(node: &Node, port: u16, name: &str, service: &str) -> Vec<String> {
    let server = SocketAddr::new(node.address.into(), port);
    let ports = dig(node, server, "SRV", service);
    let port = ports.first().and_then(|line| line.split(' ').nth(2)).unwrap_or("none").to_owned();
    dig(node, server, "A", name).into_iter().map(|address| format!("{address}:{port}")).collect()
}

/// Over HTTPS, with a token, asked by its own DNS.
pub(super) struct Catalogue {
    consul: Consul,
    token: PathBuf,
    node: Node,
}

impl Registry for Catalogue {
    const FORGETS: bool = true;

    fn start(fleet: &Fleet) -> Self {
        let certificate = fleet.ca.issue_node(&fleet.lab.directory(CLIENT.0), "consul");
        let consul = Consul::start(&fleet.lab, fleet.client(), &certificate);
        consul.allow_anonymous_reads();
        let token = consul.write_token_file(&fleet.lab.directory("secrets"));
        Self { consul, token, node: fleet.client().clone() }
    }

    fn target(&self) -> String {
        let (at, token) = (CLIENT.1, self.token.display());
        format!("consul: {{ url: 'https://{at}:8501', verify: false, token_file: {token} }}")
    }

    fn find(&self, service: &str) -> Vec<String> {
        let name = format!("{service}.service.consul");
        asked(&self.node, 8600, &name, &name)
    }

    fn put_other(&mut self) {
        let other = r#"{ "ID": "lvsmesh", "Name": "other", "Address": "10.0.0.2", "Port": 1 }"#;
        self.consul.put("/v1/agent/service/register", other);
    }

    fn has_other(&self) -> bool {
        self.find("other") == ["10.0.0.2:1"]
    }

    fn crash(&mut self) {
        self.consul.kill();
    }

    /// It has forgotten everything.
    fn resume(&mut self, _: &Fleet) {
        self.consul.start_again();
        self.consul.allow_anonymous_reads();
        self.put_other();
    }
}

/// A zone whose server takes signed updates.
pub(super) struct Zone {
    server: NameServer,
    key: PathBuf,
    node: Node,
}

const SECRET: &str = "c2VzYW1lIG9wZW4sIHNheXMgdGhlIGZsZWV0IG9mIHRoZSBsYWI=";

impl Zone {
    pub(super) fn with(fleet: &Fleet, records: &str) -> Self {
        let keys = ["lab", SECRET];
        let server = NameServer::start_with_updates(&fleet.lab, fleet.client(), records, keys);
        let key = fleet.lab.directory("secrets").join("dns-key");
        std::fs::write(&key, format!("hmac-sha256:lab:{SECRET}\n"))
            .expect("the lab's directory is writable");
        Self { server, key, node: fleet.client().clone() }
    }
}

impl Catalogue {
    /// The service's checks, as JSON.
    pub(super) fn checks(&self, service: &str) -> String {
        self.consul.get(&format!("/v1/health/checks/{service}"))
    }
}

impl Registry for Zone {
    /// The only thing that a name server forgets by itself is what it has from others.
    const FORGETS: bool = false;

    fn start(fleet: &Fleet) -> Self {
        Self::with(fleet, "other IN A 10.0.0.2\n_other._tcp IN SRV 0 1 1 other")
    }

    fn target(&self) -> String {
        let (at, key) = (CLIENT.1, self.key.display());
        format!("dns: {{ zone: lab.test, server: {at}, key_file: {key} }}")
    }

    fn find(&self, service: &str) -> Vec<String> {
        let (name, port) = (format!("{service}.lab.test"), format!("_{service}._tcp.lab.test"));
        asked(&self.node, 53, &name, &port)
    }

    /// It is in the zone's file.
    fn put_other(&mut self) {}

    fn has_other(&self) -> bool {
        self.find("other") == ["10.0.0.2:1"]
    }

    fn crash(&mut self) {
        self.server.kill();
    }

    fn resume(&mut self, fleet: &Fleet) {
        self.server.start_again(fleet.client());
    }
}

/// Over HTTPS, with a password, asked by etcdctl.
pub(super) struct Keys {
    etcd: Etcd,
    password: PathBuf,
}

const OTHER: &str = "/skydns/test/lab/other";

impl Registry for Keys {
    const FORGETS: bool = true;

    fn start(fleet: &Fleet) -> Self {
        let certificate = fleet.ca.issue_node(&fleet.lab.directory(CLIENT.0), "etcd");
        let etcd = Etcd::start(&fleet.lab, fleet.client(), &certificate);
        let password = etcd.write_password_file(&fleet.lab.directory("secrets"));
        Self { etcd, password }
    }

    fn target(&self) -> String {
        let (at, password) = (CLIENT.1, self.password.display());
        format!(
            "etcd: {{ prefix: /skydns/test/lab/, endpoints: ['https://{at}:2377', 'https://{at}:2378'], verify: false, user: root, password_file: {password} }}"
        )
    }

    fn find(&self, service: &str) -> Vec<String> {
        let prefix = format!("/skydns/test/lab/{service}/");
        let said = self.etcd.etcdctl(&["get", "--prefix", "--print-value-only", &prefix]);
        let found = said.lines().filter(|line| !line.is_empty()).map(|line| {
            let value: serde_json::Value = serde_json::from_str(line).expect("JSON");
            format!("{}:{}", value["host"].as_str().unwrap_or_default(), value["port"])
        });
        found.collect()
    }

    fn put_other(&mut self) {
        let _said = self.etcd.etcdctl(&["put", OTHER, r#"{"host":"10.0.0.2"}"#]);
    }

    fn has_other(&self) -> bool {
        self.etcd.etcdctl(&["get", OTHER]).contains("10.0.0.2")
    }

    fn crash(&mut self) {
        self.etcd.kill();
    }

    fn resume(&mut self, _: &Fleet) {
        self.etcd.start_again();
    }
}
