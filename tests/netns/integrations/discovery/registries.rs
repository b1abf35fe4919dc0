//! The discovery sources under test. A new source needs an implementation here and tests in `discovery.rs`.

use std::path::{Path, PathBuf};

use lvsmesh_tests::Fleet;
use lvsmesh_tests::document::{CLIENT, RS_1, VIP};
use lvsmesh_tests::peers::{Consul, Etcd, Kubernetes, Nacos, NameServer, Nginx, PoolClient};

/// A discovery source that runs on the client's machine.
pub(super) trait Registry {
    /// Whether the agent keeps a connection open to learn of changes.
    const IS_WATCHED: bool = false;

    /// Starts the source with no real servers.
    fn start(fleet: &Fleet) -> Self;

    /// Returns the pool's `discovery` settings for this source, as one line of YAML.
    fn source(&self) -> String;

    /// Replaces the published real servers. Each entry is `address:port` and a weight.
    fn publish(&mut self, servers: &[(&str, u32)]);

    /// Publishes data that yields no valid real server.
    fn publish_invalid(&mut self);

    /// Makes the source unavailable abruptly.
    fn crash(&mut self);

    /// Makes the source available again after a crash.
    fn resume(&mut self, fleet: &Fleet);
}

/// Formats `servers` as target groups in Prometheus' `file_sd` format.
fn file_sd_json(servers: &[(&str, u32)]) -> String {
    let group = |(target, weight): &(&str, u32)| serde_json::json!({ "targets": [target], "labels": { "weight": weight.to_string() } });
    serde_json::Value::from(servers.iter().map(group).collect::<Vec<_>>()).to_string()
}

/// Replaces `file` atomically.
pub(super) fn replace_file(file: &Path, text: &str) {
    let temporary = file.with_extension("new");
    std::fs::write(&temporary, text).expect("the lab's directory is writable");
    std::fs::rename(&temporary, file).expect("the lab's directory is writable");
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
        replace_file(&self.0, &file_sd_json(servers));
    }

    fn publish_invalid(&mut self) {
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
        let record = |(target, weight): &(&str, u32)| {
            let (address, port) = target.rsplit_once(':').expect("an address with a port");
            let name = format!("rs-{}", address.replace('.', "-"));
            format!("_web._tcp IN SRV 0 {weight} {port} {name}\n{name} IN A {address}\n")
        };
        self.0.publish(&servers.iter().map(record).collect::<String>());
    }

    fn publish_invalid(&mut self) {
        self.0.publish("_web._tcp IN SRV 0 3 80 nobody");
    }

    fn crash(&mut self) {
        self.0.kill();
    }

    fn resume(&mut self, fleet: &Fleet) {
        self.0.start_again(fleet.client());
    }
}

/// An HTTP source. It uses HTTPS, as endpoints with tokens do.
pub(super) struct Http {
    nginx: Option<Nginx>,
    targets_file: PathBuf,
}

impl Http {
    fn start_nginx(fleet: &Fleet) -> Nginx {
        let certificate = fleet.ca.issue_node(&fleet.lab.directory(CLIENT.0), "web-server");
        Nginx::start(&fleet.lab, fleet.client(), &certificate)
    }
}

impl Registry for Http {
    fn start(fleet: &Fleet) -> Self {
        let targets_file = fleet.lab.directory(CLIENT.0).join("pages/targets");
        Self { nginx: Some(Self::start_nginx(fleet)), targets_file }
    }

    fn source(&self) -> String {
        let url = format!("https://{}/targets", CLIENT.1);
        format!("http: {{ url: '{url}', verify: false, interval: 500ms }}")
    }

    fn publish(&mut self, servers: &[(&str, u32)]) {
        replace_file(&self.targets_file, &file_sd_json(servers));
    }

    fn publish_invalid(&mut self) {
        replace_file(&self.targets_file, "<html>");
    }

    fn crash(&mut self) {
        self.nginx = None;
    }

    fn resume(&mut self, fleet: &Fleet) {
        self.nginx = Some(Self::start_nginx(fleet));
    }
}

/// Consul's catalog, over HTTPS with a token.
pub(super) struct ConsulSource {
    consul: Consul,
    token_file: PathBuf,
}

impl Registry for ConsulSource {
    const IS_WATCHED: bool = true;

    fn start(fleet: &Fleet) -> Self {
        let certificate = fleet.ca.issue_node(&fleet.lab.directory(CLIENT.0), "consul");
        let consul = Consul::start(&fleet.lab, fleet.client(), &certificate);
        let token_file = consul.write_token_file(&fleet.lab.directory("secrets"));
        Self { consul, token_file }
    }

    fn source(&self) -> String {
        let (address, token) = (CLIENT.1, self.token_file.display());
        format!(
            "consul: {{ service: web, tags: [live], url: 'https://{address}:8501', verify: false, token_file: {token} }}"
        )
    }

    fn publish(&mut self, servers: &[(&str, u32)]) {
        self.consul.set_instances(servers);
    }

    /// Publishes only an instance that has a host name instead of an IP address.
    fn publish_invalid(&mut self) {
        self.consul.set_instances(&[("web.lab.test:80", 3)]);
    }

    fn crash(&mut self) {
        self.consul.kill();
    }

    fn resume(&mut self, _: &Fleet) {
        self.consul.start_again();
    }
}

/// An etcd prefix, over HTTPS with a password.
pub(super) struct EtcdSource {
    etcd: Etcd,
    password_file: PathBuf,
}

impl Registry for EtcdSource {
    const IS_WATCHED: bool = true;

    fn start(fleet: &Fleet) -> Self {
        let certificate = fleet.ca.issue_node(&fleet.lab.directory(CLIENT.0), "etcd");
        let etcd = Etcd::start(&fleet.lab, fleet.client(), &certificate);
        let password_file = etcd.write_password_file(&fleet.lab.directory("secrets"));
        Self { etcd, password_file }
    }

    fn source(&self) -> String {
        let (address, password) = (CLIENT.1, self.password_file.display());
        // One endpoint is dead, which the agent must tolerate.
        format!(
            "etcd: {{ prefix: /web/, endpoints: ['https://{address}:2377', 'https://{address}:2378'], verify: false, user: root, password_file: {password} }}"
        )
    }

    /// Writes one key per real server.
    fn publish(&mut self, servers: &[(&str, u32)]) {
        let key_value =
            |server: &(&str, u32)| (format!("/web/{}", server.0), file_sd_json(&[*server]));
        self.etcd.publish(&servers.iter().map(key_value).collect::<Vec<_>>());
    }

    fn publish_invalid(&mut self) {
        self.etcd.publish(&[("/web/babble".to_owned(), "{".to_owned())]);
    }

    fn crash(&mut self) {
        self.etcd.kill();
    }

    /// Also compacts the history, so that a watch cannot resume at its last revision.
    fn resume(&mut self, _: &Fleet) {
        self.etcd.start_again();
        for _ in 0..3 {
            let _output = self.etcd.etcdctl(&["put", "/other", "x"]);
        }
        let revision = self.etcd.etcdctl(&["get", "/other", "-w", "json"]);
        let revision = revision.split("\"revision\":").nth(1).expect("an answer has a revision");
        let end = revision.find(|c: char| !c.is_ascii_digit()).unwrap_or(revision.len());
        let _output = self.etcd.etcdctl(&["compact", &revision[..end]]);
    }
}

/// Kubernetes EndpointSlices, over HTTPS with a token and a private CA.
pub(super) struct KubernetesSource {
    kubernetes: Kubernetes,
    token_and_ca_files: [PathBuf; 2],
}

impl Registry for KubernetesSource {
    const IS_WATCHED: bool = true;

    fn start(fleet: &Fleet) -> Self {
        let certificate = fleet.ca.issue_node(&fleet.lab.directory(CLIENT.0), "etcd");
        let kubernetes = Kubernetes::start(&fleet.lab, fleet.client(), &certificate);
        let token_and_ca_files = kubernetes.write_credentials(&fleet.lab.directory("secrets"));
        Self { kubernetes, token_and_ca_files }
    }

    fn source(&self) -> String {
        let [token, ca] = self.token_and_ca_files.each_ref().map(|file| file.display());
        format!(
            "kubernetes: {{ service: web, port: http, url: 'https://{}:6443', token_file: {token}, ca_file: {ca} }}",
            CLIENT.1
        )
    }

    fn publish(&mut self, servers: &[(&str, u32)]) {
        self.kubernetes.publish(servers);
    }

    /// Publishes host names instead of addresses.
    fn publish_invalid(&mut self) {
        self.kubernetes.publish_fqdn_endpoints();
    }

    fn crash(&mut self) {
        self.kubernetes.kill();
    }

    fn resume(&mut self, _: &Fleet) {
        self.kubernetes.start_again();
    }
}

/// Nacos, with a password.
pub(super) struct NacosSource {
    nacos: Nacos,
    password_file: PathBuf,
}

impl Registry for NacosSource {
    fn start(fleet: &Fleet) -> Self {
        let password_file = fleet.lab.directory("secrets").join("nacos");
        replace_file(&password_file, Nacos::PASSWORD);
        Self { nacos: Nacos::start(&fleet.lab, fleet.client()), password_file }
    }

    fn source(&self) -> String {
        let (address, password) = (CLIENT.1, self.password_file.display());
        format!(
            "nacos: {{ service: web, group: shop, url: 'http://{address}:8848/nacos', user: lvs, password_file: {password}, interval: 500ms }}"
        )
    }

    fn publish(&mut self, servers: &[(&str, u32)]) {
        self.nacos.set_instances(servers);
    }

    fn publish_invalid(&mut self) {
        self.nacos.set_instances(&[("web.lab.test:80", 3)]);
    }

    fn crash(&mut self) {
        self.nacos.kill();
    }

    fn resume(&mut self, _: &Fleet) {
        self.nacos.start_again();
    }
}

/// A client that pushes real servers to an agent, which need not be the leader.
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
        let servers = servers.iter().map(|&(target, weight)| {
            let (address, port) = target.rsplit_once(':').expect("an address with a port");
            (address, port.parse().expect("a port"), weight)
        });
        self.0.publish(&servers.collect::<Vec<_>>());
    }

    /// Publishes the VIP, which is not valid as a real server.
    fn publish_invalid(&mut self) {
        self.0.publish(&[(&VIP.to_string(), 80, 3)]);
    }

    fn crash(&mut self) {
        self.0.kill();
    }

    fn resume(&mut self, fleet: &Fleet) {
        self.0.start_on(fleet.client());
    }
}
