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

use super::{Etcd, start_process};
use crate::document::VIP;
use crate::lab::{Lab, Node};
use crate::pki::CertificateFiles;
use crate::process::Process;
use crate::timing;

/// Bearer token with full access to the cluster.
const ADMIN_TOKEN: &str = "sesame-and-poppy";

/// The limit that Kubernetes' EndpointSlice controller uses.
const MAX_ENDPOINTS_PER_SLICE: usize = 100;

const BINARY_DIRECTORY: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../target/peers/kubernetes/bin");
const ENDPOINT_SLICES_PATH: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";

/// A kube-apiserver on port 6443, with its own etcd.
#[derive(Debug)]
pub struct Kubernetes {
    process: Option<Process>,
    _etcd: Etcd,
    directory: PathBuf,
    node: Node,
    /// EndpointSlices by name, as stored by the server.
    slices: BTreeMap<String, Value>,
}

impl Kubernetes {
    /// Starts an API server with a generated certificate for the node's address. `certificate` is for etcd. Panics if
    /// `tests/install` has not installed the server, or if it does not respond within 60 s (scaled).
    #[must_use]
    pub fn start(lab: &Lab, node: &Node, certificate: &CertificateFiles) -> Self {
        let etcd = Etcd::start_without_auth(lab, node, certificate);
        let (directory, node) = (lab.directory(&node.name), node.clone());
        let mut server =
            Self { process: None, _etcd: etcd, directory, node, slices: BTreeMap::new() };
        let address = server.node.address;
        let setup = format!(
            "echo {ADMIN_TOKEN},test,1,system:masters >tokens.csv; cat >kubeadm.yaml <<END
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
        Self::run_as_admin(&server.directory, &server.node, &setup)
            .expect("kubeadm makes the certificates");
        server.start_again();
        server
    }

    /// Runs a shell script as the administrator of the cluster in `directory`. Returns the output on success.
    #[must_use]
    pub fn run_as_admin(directory: &Path, node: &Node, script: &str) -> Option<String> {
        let output =
            node.namespace.run_inside(|| admin_command(directory, script).output()).ok()?;
        timing::log_line(&String::from_utf8_lossy(&output.stderr));
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Starts an API server for this cluster on `node`.
    #[must_use]
    pub fn start_api_server(&self, node: &Node) -> Process {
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
    pub fn start_controller_manager(&self) -> Process {
        let options = "--kubeconfig $KUBECONFIG --leader-elect=false --secure-port 0 --root-ca-file pki/ca.crt \
                       --controllers root-ca-cert-publisher,bootstrapsigner";
        self.spawn(&self.node, "kube-controller-manager", options)
    }

    fn spawn(&self, node: &Node, program: &str, options: &str) -> Process {
        let log = self.directory.join(format!("{program}-{}.log", node.name));
        start_process(
            node,
            program,
            &mut admin_command(&self.directory, &format!("exec {program} {options}")),
            log,
        )
    }

    /// Writes the token and the CA certificate to files in `directory`, and returns their paths in that order.
    #[must_use]
    pub fn write_credentials(&self, directory: &Path) -> [PathBuf; 2] {
        let [token, ca] = ["kubernetes", "kubernetes-ca"].map(|file| directory.join(file));
        std::fs::write(&token, ADMIN_TOKEN).expect("the lab's directory is writable");
        std::fs::copy(self.directory.join("pki/ca.crt"), &ca)
            .expect("the server has made its certificate");
        [token, ca]
    }

    /// Replaces the endpoints of the service `web`. Each endpoint is an `ADDRESS:PORT` and a weight.
    pub fn publish(&mut self, endpoints: &[(&str, u32)]) {
        let mut by_port_and_weight: BTreeMap<(&str, u32), Vec<Value>> = BTreeMap::new();
        for (endpoint, weight) in endpoints {
            let (address, port) = endpoint.rsplit_once(':').expect("an address with a port");
            let ready = json!({ "ready": true, "serving": true, "terminating": false });
            by_port_and_weight
                .entry((port, *weight))
                .or_default()
                .push(json!({ "addresses": [address], "conditions": ready }));
        }
        let mut desired = BTreeMap::new();
        for ((port, weight), endpoints) in by_port_and_weight {
            for (part, endpoints) in endpoints.chunks(MAX_ENDPOINTS_PER_SLICE).enumerate() {
                let port: u16 = port.parse().expect("a port");
                let name = format!("web-{port}-{weight}-{part}");
                desired
                    .insert(name.clone(), endpoint_slice(&name, "IPv4", weight, endpoints, port));
            }
        }
        self.replace_slices(desired);
    }

    /// Replaces the slices of the service `web` with one whose endpoints are host names instead of addresses.
    pub fn publish_fqdn_endpoints(&mut self) {
        let endpoint = json!({ "addresses": ["web.lab.test"] });
        let slice = endpoint_slice("web-named", "FQDN", 3, &[endpoint], 80);
        self.replace_slices(BTreeMap::from([("web-named".to_owned(), slice)]));
    }

    /// Creates and updates slices before it deletes any, so that an endpoint that moves is always in some slice.
    fn replace_slices(&mut self, desired: BTreeMap<String, Value>) {
        let mut existing = std::mem::take(&mut self.slices);
        for (name, mut slice) in desired {
            let stored = match existing.remove(&name) {
                Some(stored) if stored["endpoints"] == slice["endpoints"] => stored,
                Some(stored) => {
                    slice["metadata"]["resourceVersion"] =
                        stored["metadata"]["resourceVersion"].clone();
                    self.request("PUT", &format!("{ENDPOINT_SLICES_PATH}/{name}"), &slice)
                }
                None => self.request("POST", ENDPOINT_SLICES_PATH, &slice),
            };
            self.slices.insert(name, stored);
        }
        for name in existing.keys() {
            let _gone =
                self.request("DELETE", &format!("{ENDPOINT_SLICES_PATH}/{name}"), &Value::Null);
        }
    }

    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.stop_with(Signal::SIGKILL);
        }
    }

    /// Starts the API server again, with its existing data.
    pub fn start_again(&mut self) {
        self.process = Some(self.start_api_server(&self.node));
        timing::eventually("the API server has its namespace", Duration::from_secs(60), || {
            self.try_request("GET", "/api/v1/namespaces/default", &Value::Null).ok()
        });
    }

    fn request(&self, method: &str, path: &str, body: &Value) -> Value {
        self.try_request(method, path, body)
            .unwrap_or_else(|reason| panic!("{method} {path}: {reason}"))
    }

    fn try_request(&self, method: &str, path: &str, body: &Value) -> Result<Value, String> {
        let url = format!("https://{}:6443{path}", self.node.address);
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let method = method.parse().map_err(|_| format!("{method} is no method"))?;
        let request = Request::new(url, Tls::default()).bearer(Some(&ADMIN_TOKEN.into()));
        let request = Request { body: Some((method, body.into())), ..request };
        let response = self.node.namespace.run_inside(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let response = request.fetch(64_usize << 20);
            let response = async { tokio::time::timeout(Duration::from_secs(10), response).await };
            runtime.expect("a runtime").block_on(response)
        });
        let HttpResponse { status, body, .. } =
            response.map_err(|elapsed| elapsed.to_string())??;
        let text = String::from_utf8_lossy(&body);
        match status.is_success() {
            true => serde_json::from_str(&text).map_err(|error| error.to_string()),
            false => Err(format!("{status}: {text}")),
        }
    }
}

fn admin_command(directory: &Path, script: &str) -> Command {
    let mut command = Command::new("sh");
    command
        .args(["-ec", &format!("PATH=$0:$PATH\n{script}"), BINARY_DIRECTORY])
        .current_dir(directory);
    command.env("KUBECONFIG", directory.join("super-admin.conf")).env("HOME", directory);
    command
}

fn endpoint_slice(
    name: &str,
    address_type: &str,
    weight: u32,
    endpoints: &[Value],
    port: u16,
) -> Value {
    let labels =
        json!({ "kubernetes.io/service-name": "web", "lvsmesh/weight": weight.to_string() });
    json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": { "name": name, "labels": labels },
        "addressType": address_type,
        "endpoints": endpoints,
        "ports": [{ "name": "http", "port": port, "protocol": "TCP" }, { "name": "metrics", "port": 9100 }],
    })
}
