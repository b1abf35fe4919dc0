//! The sources that the suite runs with. A new one needs an entry here and a line in the suite.

use std::path::{Path, PathBuf};

use lvsmesh_tests::Fleet;
use lvsmesh_tests::document::{CLIENT, RS_1, VIP};
use lvsmesh_tests::peers::{Consul, Etcd, Kubernetes, Nacos, NameServer, Nginx, PoolClient};

/// Something that names real servers, on the client's machine.
pub(super) trait Registry {
    /// Starts it, with no real server.
    fn start(fleet: &Fleet) -> Self;

    /// What the document says: YAML of one line.
    fn source(&self) -> String;

    /// Names these real servers and no others, by address and port, with their weights.
    fn publish(&mut self, servers: &[(&str, u32)]);

    /// Says something that cannot be understood.
    fn babble(&mut self);

    /// Is gone from one moment to the next.
    fn crash(&mut self);

    /// Comes back.
    fn resume(&mut self, fleet: &Fleet);
}

/// In the form of Prometheus' `file_sd`.
fn groups(servers: &[(&str, u32)]) -> String {
    let group = |(at, weight): &(&str, u32)| serde_json::json!({ "targets": [at], "labels": { "weight": weight.to_string() } });
    serde_json::Value::from(servers.iter().map(group).collect::<Vec<_>>()).to_string()
}

/// As a careful writer does it: a reader sees the old file or the new one.
pub(super) fn replace(file: &Path, text: &str) {
    let new = file.with_extension("new");
    std::fs::write(&new, text).expect("the lab's directory is writable");
    std::fs::rename(&new, file).expect("the lab's directory is writable");
}

pub(super) struct File(PathBuf);

impl Registry for File {
    fn start(fleet: &Fleet) -> Self {
        Self(fleet.lab.directory("discovery").join("web.json"))
    }

    fn source(&self) -> String {
        format!("file: {{ path: {}, interval: 500ms }}", self.0.display())
    }

    fn publish(&mut self, servers: &[(&str, u32)]) {
        replace(&self.0, &groups(servers));
    }

    fn babble(&mut self) {
        std::fs::write(&self.0, "[{\"targets\": [").expect("the lab's directory is writable");
    }

    fn crash(&mut self) {
        std::fs::remove_file(&self.0).expect("it was just written");
    }

    fn resume(&mut self, _: &Fleet) {}
}

pub(super) struct Dns(NameServer);

impl Registry for Dns {
    fn start(fleet: &Fleet) -> Self {
        Self(NameServer::start(&fleet.lab, fleet.client(), ""))
    }

    fn source(&self) -> String {
        let server = CLIENT.1;
        format!(
            "dns: {{ name: _web._tcp.lab.test, record: srv, servers: ['{server}'], interval: 500ms }}"
        )
    }

    fn publish(&mut self, servers: &[(&str, u32)]) {
        let record = |(at, weight): &(&str, u32)| {
            let (address, port) = at.rsplit_once(':').expect("an address with a port");
            let name = format!("rs-{}", address.replace('.', "-"));
            format!("_web._tcp IN SRV 0 {weight} {port} {name}\n{name} IN A {address}\n")
        };
        self.0.publish(&servers.iter().map(record).collect::<String>());
    }

    fn babble(&mut self) {
        self.0.publish("_web._tcp IN SRV 0 3 80 nobody");
    }

    fn crash(&mut self) {
        self.0.kill();
    }

    fn resume(&mut self, fleet: &Fleet) {
        self.0.start_again(fleet.client());
    }
}

/// Over HTTPS, as pages with tokens are.
pub(super) struct Http {
    nginx: Option<Nginx>,
    page: PathBuf,
}

impl Http {
    fn nginx(fleet: &Fleet) -> Nginx {
        let certificate = fleet.ca.issue_node(&fleet.lab.directory(CLIENT.0), "web-server");
        Nginx::start(&fleet.lab, fleet.client(), &certificate)
    }
}

impl Registry for Http {
    fn start(fleet: &Fleet) -> Self {
        let page = fleet.lab.directory(CLIENT.0).join("pages/targets");
        Self { nginx: Some(Self::nginx(fleet)), page }
    }

    fn source(&self) -> String {
        let url = format!("https://{}/targets", CLIENT.1);
        format!("http: {{ url: '{url}', verify: false, interval: 500ms }}")
    }

    fn publish(&mut self, servers: &[(&str, u32)]) {
        replace(&self.page, &groups(servers));
    }

    fn babble(&mut self) {
        replace(&self.page, "<html>");
    }

    fn crash(&mut self) {
        self.nginx = None;
    }

    fn resume(&mut self, fleet: &Fleet) {
        self.nginx = Some(Self::nginx(fleet));
    }
}

/// Over HTTPS, with a token.
pub(super) struct Catalogue {
    consul: Consul,
    token: PathBuf,
}

impl Registry for Catalogue {
    fn start(fleet: &Fleet) -> Self {
        let certificate = fleet.ca.issue_node(&fleet.lab.directory(CLIENT.0), "consul");
        let consul = Consul::start(&fleet.lab, fleet.client(), &certificate);
        let token = consul.write_token_file(&fleet.lab.directory("secrets"));
        Self { consul, token }
    }

    fn source(&self) -> String {
        let (at, token) = (CLIENT.1, self.token.display());
        format!(
            "consul: {{ service: web, tags: [live], url: 'https://{at}:8501', verify: false, token_file: {token} }}"
        )
    }

    fn publish(&mut self, servers: &[(&str, u32)]) {
        self.consul.publish(servers);
    }

    /// An instance without an address that machines have, and no other.
    fn babble(&mut self) {
        self.consul.publish(&[("web.lab.test:80", 3)]);
    }

    fn crash(&mut self) {
        self.consul.kill();
    }

    fn resume(&mut self, _: &Fleet) {
        self.consul.start_again();
    }
}

/// Over HTTPS, with a password.
pub(super) struct Keys {
    etcd: Etcd,
    password: PathBuf,
}

impl Registry for Keys {
    fn start(fleet: &Fleet) -> Self {
        let certificate = fleet.ca.issue_node(&fleet.lab.directory(CLIENT.0), "etcd");
        let etcd = Etcd::start(&fleet.lab, fleet.client(), &certificate);
        let password = etcd.write_password_file(&fleet.lab.directory("secrets"));
        Self { etcd, password }
    }

    fn source(&self) -> String {
        let (at, password) = (CLIENT.1, self.password.display());
        // One member is dead, which nobody minds.
        format!(
            "etcd: {{ prefix: /web/, endpoints: ['https://{at}:2377', 'https://{at}:2378'], verify: false, user: root, password_file: {password} }}"
        )
    }

    /// A key for each real server.
    fn publish(&mut self, servers: &[(&str, u32)]) {
        let own = |one: &(&str, u32)| (format!("/web/{}", one.0), groups(&[*one]));
        self.etcd.publish(&servers.iter().map(own).collect::<Vec<_>>());
    }

    fn babble(&mut self) {
        self.etcd.publish(&[("/web/babble".to_owned(), "{".to_owned())]);
    }

    fn crash(&mut self) {
        self.etcd.kill();
    }

    /// Its history is gone, so that nobody can go on where they were.
    fn resume(&mut self, _: &Fleet) {
        self.etcd.start_again();
        for _ in 0..3 {
            let _said = self.etcd.etcdctl(&["put", "/other", "x"]);
        }
        let revision = self.etcd.etcdctl(&["get", "/other", "-w", "json"]);
        let revision = revision.split("\"revision\":").nth(1).expect("an answer has a revision");
        let end = revision.find(|c: char| !c.is_ascii_digit()).unwrap_or(revision.len());
        let _said = self.etcd.etcdctl(&["compact", &revision[..end]]);
    }
}

/// Over HTTPS, with a token and an authority of its own.
pub(super) struct Slices {
    kubernetes: Kubernetes,
    account: [PathBuf; 2],
}

impl Registry for Slices {
    fn start(fleet: &Fleet) -> Self {
        let certificate = fleet.ca.issue_node(&fleet.lab.directory(CLIENT.0), "etcd");
        let kubernetes = Kubernetes::start(&fleet.lab, fleet.client(), &certificate);
        let account = kubernetes.write_credentials(&fleet.lab.directory("secrets"));
        Self { kubernetes, account }
    }

    fn source(&self) -> String {
        let [token, authority] = self.account.each_ref().map(|file| file.display());
        format!(
            "kubernetes: {{ service: web, port: http, url: 'https://{}:6443', token_file: {token}, ca_file: {authority} }}",
            CLIENT.1
        )
    }

    fn publish(&mut self, servers: &[(&str, u32)]) {
        self.kubernetes.publish(servers);
    }

    /// Names in place of addresses.
    fn babble(&mut self) {
        self.kubernetes.publish_fqdn_endpoints();
    }

    fn crash(&mut self) {
        self.kubernetes.kill();
    }

    fn resume(&mut self, _: &Fleet) {
        self.kubernetes.start_again();
    }
}

/// With a password.
pub(super) struct Instances {
    nacos: Nacos,
    password: PathBuf,
}

impl Registry for Instances {
    fn start(fleet: &Fleet) -> Self {
        let password = fleet.lab.directory("secrets").join("nacos");
        replace(&password, Nacos::PASSWORD);
        Self { nacos: Nacos::start(&fleet.lab, fleet.client()), password }
    }

    fn source(&self) -> String {
        let (at, password) = (CLIENT.1, self.password.display());
        format!(
            "nacos: {{ service: web, group: shop, url: 'http://{at}:8848/nacos', user: lvs, password_file: {password}, interval: 500ms }}"
        )
    }

    fn publish(&mut self, servers: &[(&str, u32)]) {
        self.nacos.publish(servers);
    }

    fn babble(&mut self) {
        self.nacos.publish(&[("web.lab.test:80", 3)]);
    }

    fn crash(&mut self) {
        self.nacos.kill();
    }

    fn resume(&mut self, _: &Fleet) {
        self.nacos.start_again();
    }
}

/// A client that calls an agent which may not lead.
pub(super) struct Push(PoolClient);

impl Registry for Push {
    fn start(fleet: &Fleet) -> Self {
        let directory = fleet.lab.directory("push");
        let operator = fleet.ca.issue_operator(&directory, "controller");
        let mut client = PoolClient::new(&directory, operator, format!("{}:7400", RS_1.1));
        client.publish(&[]);
        client.start_on(fleet.client());
        Self(client)
    }

    fn source(&self) -> String {
        "push: {}".to_owned()
    }

    fn publish(&mut self, servers: &[(&str, u32)]) {
        let servers = servers.iter().map(|&(at, weight)| {
            let (address, port) = at.rsplit_once(':').expect("an address with a port");
            (address, port.parse().expect("a port"), weight)
        });
        self.0.publish(&servers.collect::<Vec<_>>());
    }

    /// The VIP is no real server.
    fn babble(&mut self) {
        self.0.publish(&[(&VIP.to_string(), 80, 3)]);
    }

    fn crash(&mut self) {
        self.0.kill();
    }

    fn resume(&mut self, fleet: &Fleet) {
        self.0.start_on(fleet.client());
    }
}
