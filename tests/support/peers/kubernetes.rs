//! kube-apiserver, with the certificates that kubeadm makes for a control plane on the VIP.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use lvsmesh_agent::external_clients::http::Request;
use lvsmesh_agent::external_clients::http_exchange::HttpResponse;
use lvsmesh_agent::external_clients::tls::Tls;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::{Etcd, start};
use crate::document::VIP;
use crate::lab::{Lab, Node};
use crate::pace;
use crate::pki::Files;
use crate::process::Process;

/// Whoever has it may do anything.
const TOKEN: &str = "sesame-and-poppy";

/// Endpoints of a slice, as the controller of a whole Kubernetes makes them.
const IN_A_SLICE: usize = 100;

const PROGRAMS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/peers/k8s/bin");
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";

/// A real API server on port 6443 of a machine, over an etcd of its own.
#[derive(Debug)]
pub struct Kubernetes {
    process: Option<Process>,
    _etcd: Etcd,
    directory: PathBuf,
    node: Node,
    /// By name, as the server has them.
    slices: BTreeMap<String, Value>,
}

impl Kubernetes {
    /// Starts it, with a certificate for the machine's address; the other one is its etcd's.
    ///
    /// # Panics
    ///
    /// If `tests/install` has not put it there, or it does not answer within 60 s (scaled).
    #[must_use]
    pub fn start(lab: &Lab, node: &Node, certificate: &Files) -> Self {
        let etcd = Etcd::open(lab, node, certificate);
        let (directory, node) = (lab.directory(&node.name), node.clone());
        let mut server =
            Self { process: None, _etcd: etcd, directory, node, slices: BTreeMap::new() };
        let address = server.node.address;
        let setup = format!(
            "echo {TOKEN},test,1,system:masters >tokens.csv; cat >kubeadm.yaml <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {{ advertiseAddress: {address} }}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v1.34.0
controlPlaneEndpoint: {VIP}:6443
certificatesDir: $PWD/pki
encryptionAlgorithm: ECDSA-P256
END
kubeadm init phase certs all --config kubeadm.yaml
kubeadm init phase kubeconfig super-admin --config kubeadm.yaml --kubeconfig-dir $PWD"
        );
        Self::shell(&server.directory, &server.node, &setup)
            .expect("kubeadm makes the certificates");
        server.resume();
        server
    }

    /// Runs shell lines as the administrator of the cluster in `directory`. Returns their output if they succeed.
    #[must_use]
    pub fn shell(directory: &Path, node: &Node, lines: &str) -> Option<String> {
        let output = node.namespace.inside(|| command(directory, lines).output()).ok()?;
        pace::note(&String::from_utf8_lossy(&output.stderr));
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Starts an API server of this cluster on that machine.
    #[must_use]
    pub fn api_server(&self, node: &Node) -> Process {
        self.spawn(node, "kube-apiserver", &format!(
            "--etcd-servers http://{}:2379 --advertise-address {} --client-ca-file pki/ca.crt \
             --tls-cert-file pki/apiserver.crt --tls-private-key-file pki/apiserver.key \
             --service-account-key-file pki/sa.pub --service-account-signing-key-file pki/sa.key \
             --service-account-issuer https://kubernetes.default.svc --service-cluster-ip-range 10.96.0.0/12 \
             --authorization-mode RBAC --enable-bootstrap-token-auth --token-auth-file tokens.csv",
            self.node.address, node.address))
    }

    /// Starts the controllers that publish the CA for `kubeadm join` and for service accounts.
    #[must_use]
    pub fn controller_manager(&self) -> Process {
        let options = "--kubeconfig $KUBECONFIG --leader-elect=false --secure-port 0 --root-ca-file pki/ca.crt \
                       --controllers root-ca-cert-publisher,bootstrapsigner";
        self.spawn(&self.node, "kube-controller-manager", options)
    }

    fn spawn(&self, node: &Node, program: &str, options: &str) -> Process {
        let log = self.directory.join(format!("{program}-{}.log", node.name));
        start(
            node,
            program,
            &mut command(&self.directory, &format!("exec {program} {options}")),
            log,
        )
    }

    /// Files with the token and with the authority of its certificate, below that directory.
    ///
    /// # Panics
    ///
    /// If they cannot be written.
    #[must_use]
    pub fn account(&self, directory: &Path) -> [PathBuf; 2] {
        let [token, authority] = ["kubernetes", "kubernetes-ca"].map(|file| directory.join(file));
        std::fs::write(&token, TOKEN).expect("the lab's directory is writable");
        std::fs::copy(self.directory.join("pki/ca.crt"), &authority)
            .expect("the server has made its certificate");
        [token, authority]
    }

    /// Gives the service `web` these endpoints and no others, by address and port with their weights.
    ///
    /// # Panics
    ///
    /// If the server refuses.
    pub fn publish(&mut self, endpoints: &[(&str, u32)]) {
        let mut alike: BTreeMap<(&str, u32), Vec<Value>> = BTreeMap::new();
        for (at, weight) in endpoints {
            let (address, port) = at.rsplit_once(':').expect("an address with a port");
            let ready = json!({ "ready": true, "serving": true, "terminating": false });
            alike
                .entry((port, *weight))
                .or_default()
                .push(json!({ "addresses": [address], "conditions": ready }));
        }
        let mut wanted = BTreeMap::new();
        for ((port, weight), endpoints) in alike {
            for (part, endpoints) in endpoints.chunks(IN_A_SLICE).enumerate() {
                let port: u16 = port.parse().expect("a port");
                let name = format!("web-{port}-{weight}-{part}");
                wanted.insert(name.clone(), slice(&name, "IPv4", weight, endpoints, port));
            }
        }
        self.replace(wanted);
    }

    /// Gives the service `web` one slice, whose endpoints have names in place of addresses.
    ///
    /// # Panics
    ///
    /// If the server refuses.
    pub fn babble(&mut self) {
        let endpoint = json!({ "addresses": ["web.lab.test"] });
        let slice = slice("web-named", "FQDN", 3, &[endpoint], 80);
        self.replace(BTreeMap::from([("web-named".to_owned(), slice)]));
    }

    /// New ones first: an endpoint that moves is never in none.
    fn replace(&mut self, wanted: BTreeMap<String, Value>) {
        let mut there = std::mem::take(&mut self.slices);
        for (name, mut slice) in wanted {
            let now = match there.remove(&name) {
                Some(now) if now["endpoints"] == slice["endpoints"] => now,
                Some(now) => {
                    slice["metadata"]["resourceVersion"] =
                        now["metadata"]["resourceVersion"].clone();
                    self.send("PUT", &format!("{SLICES}/{name}"), &slice)
                }
                None => self.send("POST", SLICES, &slice),
            };
            self.slices.insert(name, now);
        }
        for name in there.keys() {
            let _gone = self.send("DELETE", &format!("{SLICES}/{name}"), &Value::Null);
        }
    }

    /// Kills it.
    pub fn crash(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.end(Signal::SIGKILL);
        }
    }

    /// Starts it again, with what it had.
    ///
    /// # Panics
    ///
    /// As [`Self::start`].
    pub fn resume(&mut self) {
        self.process = Some(self.api_server(&self.node));
        pace::eventually("the API server has its namespace", Duration::from_secs(60), || {
            self.ask("GET", "/api/v1/namespaces/default", &Value::Null).ok()
        });
    }

    fn send(&self, method: &str, path: &str, body: &Value) -> Value {
        self.ask(method, path, body).unwrap_or_else(|reason| panic!("{method} {path}: {reason}"))
    }

    fn ask(&self, method: &str, path: &str, body: &Value) -> Result<Value, String> {
        let url = format!("https://{}:6443{path}", self.node.address);
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let method = method.parse().map_err(|_| format!("{method} is no method"))?;
        let asked = Request::new(url, Tls::default()).bearer(Some(&TOKEN.into()));
        let asked = Request { body: Some((method, body.into())), ..asked };
        let answer = self.node.namespace.inside(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let answer = asked.fetch(64_usize << 20);
            let answer = async { tokio::time::timeout(Duration::from_secs(10), answer).await };
            runtime.expect("a runtime").block_on(answer)
        });
        let HttpResponse { status, body, .. } = answer.map_err(|late| late.to_string())??;
        let said = String::from_utf8_lossy(&body);
        match status.is_success() {
            true => serde_json::from_str(&said).map_err(|error| error.to_string()),
            false => Err(format!("{status}: {said}")),
        }
    }
}

fn command(directory: &Path, lines: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-ec", &format!("PATH=$0:$PATH\n{lines}"), PROGRAMS]).current_dir(directory);
    command.env("KUBECONFIG", directory.join("super-admin.conf")).env("HOME", directory);
    command
}

fn slice(name: &str, kind: &str, weight: u32, endpoints: &[Value], port: u16) -> Value {
    let labels =
        json!({ "kubernetes.io/service-name": "web", "lvsmesh/weight": weight.to_string() });
    json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": { "name": name, "labels": labels },
        "addressType": kind,
        "endpoints": endpoints,
        "ports": [{ "name": "http", "port": port, "protocol": "TCP" }, { "name": "metrics", "port": 9100 }],
    })
}
