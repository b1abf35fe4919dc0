//! Runs agents as child processes, each with its own address and directories.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use lvsmesh_core::version::LEVEL;
use lvsmesh_proto::internal::v1::peer_client::PeerClient;
use lvsmesh_proto::internal::v1::{SelfRequest, SelfResponse};
use lvsmesh_proto::v1::control_client::ControlClient;
use lvsmesh_proto::v1::{StatusRequest, StatusResponse, VersionRequest};
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use rcgen::string::Ia5String;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, SanType};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixDatagram};
use tokio::process::{Child, Command};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout};
use tonic::Request;
use tonic::metadata::MetadataMap;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};

use crate::WAIT_TIMEOUT;

/// A test fleet: a directory for its agents, and optionally an external CA.
pub(crate) struct Fleet {
    name: String,
    dir: TempDir,
    external_ca: Option<TestCa>,
    /// Certificate lifetime, if the fleet uses its built-in CA.
    builtin_cert_lifetime: Option<&'static str>,
    /// This fleet's slot in `FLEET_SLOTS`, held while its agents run.
    concurrency_permit: Option<SemaphorePermit<'static>>,
}

/// Limits concurrent fleets, because many agents on few cores delay each other for longer than a lease lasts.
static FLEET_SLOTS: Semaphore = Semaphore::const_new(3);

/// A client's certificate, key and trusted CAs, as PEM.
#[derive(Clone)]
pub(crate) struct Credentials {
    ca_pem: String,
    certificate: String,
    key: String,
}

pub(crate) struct TestCa {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Fleet {
    pub(crate) async fn new(purpose: &str) -> Self {
        let permit = FLEET_SLOTS.acquire().await.unwrap();
        let mut fleet = Self::without_concurrency_permit(purpose);
        fleet.concurrency_permit = Some(permit);
        fleet
    }

    pub(crate) async fn with_external_ca() -> Self {
        let mut fleet = Self::new("tls").await;
        fleet.external_ca = Some(TestCa::new());
        fleet
    }

    /// Creates a fleet whose built-in CA issues certificates valid for `lifetime`.
    pub(crate) async fn with_builtin_ca(lifetime: &'static str) -> Self {
        let mut fleet = Self::new("own").await;
        fleet.builtin_cert_lifetime = Some(lifetime);
        fleet
    }

    /// Returns operator credentials from the CA of another fleet with the same name.
    pub(crate) fn foreign_operator() -> Credentials {
        let mut fleet = Self::without_concurrency_permit("stranger");
        fleet.external_ca = Some(TestCa::new());
        fleet.issue_operator_certificate("ada")
    }

    fn without_concurrency_permit(purpose: &str) -> Self {
        let dir = tempfile::Builder::new().prefix(&format!("lm-{purpose}-")).tempdir().unwrap();
        Self {
            name: "web".to_owned(),
            dir,
            external_ca: None,
            builtin_cert_lifetime: None,
            concurrency_permit: None,
        }
    }

    /// Initializes the fleet on a new agent and starts that agent.
    pub(crate) async fn start_first_agent(&self, name: &str, roles: &[&str]) -> Agent {
        let mut agent = self.create_agent(name, roles);
        agent.run_command_ok(&["init", "--fleet", &self.name]).await;
        agent.start().await;
        agent
    }

    /// Creates an agent, joins it through `via` and starts it.
    pub(crate) async fn start_joined_agent(
        &self,
        name: &str,
        roles: &[&str],
        via: &Agent,
    ) -> Agent {
        let mut agent = self.create_agent(name, roles);
        agent.join(via).await;
        agent.start().await;
        agent
    }

    /// Creates an agent that is configured but has not joined.
    pub(crate) fn create_agent(&self, name: &str, roles: &[&str]) -> Agent {
        self.create_agent_in_dir(name, name, roles)
    }

    /// Creates another machine with the node's name and a copy of `source`'s data directory. `source` must be stopped.
    pub(crate) fn clone_agent_disk(&self, name: &str, roles: &[&str], source: &Agent) -> Agent {
        assert!(source.child.is_none(), "a log that is being written cannot be copied");
        let copy = self.create_agent_in_dir(&format!("{name}-copy"), name, roles);
        let data = copy.dir.join("data");
        std::fs::create_dir(&data).unwrap();
        for file in std::fs::read_dir(source.dir.join("data")).unwrap().flatten() {
            std::fs::copy(file.path(), data.join(file.file_name())).unwrap();
        }
        copy
    }

    /// Creates an agent named `name` with its own address, in the subdirectory `dir`.
    pub(crate) fn create_agent_in_dir(&self, dir: &str, name: &str, roles: &[&str]) -> Agent {
        let dir = self.dir.path().join(dir);
        std::fs::create_dir(&dir).unwrap();
        let address = unused_address();
        let tls = match &self.external_ca {
            None => String::new(),
            Some(_) => {
                install_tls_files(&dir, 0, &self.issue_node_certificate(name));
                let [ca, cert, key] = TLS_FILE_NAMES.map(|file| dir.join("tls").join(file));
                format!("[tls]\nca = {ca:?}\ncert = {cert:?}\nkey = {key:?}\n")
            }
        };
        let lifetime =
            self.builtin_cert_lifetime.map(|span| format!("certificate_lifetime = \"{span}\"\n"));
        let config = format!(
            "{}name = \"{name}\"\nroles = {roles:?}\naddresses = [\"{address}\"]\n\
             data_dir = {:?}\nrun_dir = {:?}\n\
             [listen]\ngrpc = \"{address}:7400\"\nlease = \"{address}:7401\"\nmetrics = \"{address}:7402\"\n\
             [beat]\nprofile = \"wan\"\n{tls}",
            lifetime.unwrap_or_default(),
            dir.join("data"),
            dir.join("run"),
        );
        std::fs::write(dir.join("agent.toml"), config).unwrap();
        Agent {
            dir,
            address,
            operator_credentials: self
                .external_ca
                .is_some()
                .then(|| self.issue_operator_certificate("test")),
            uses_builtin_ca: self.builtin_cert_lifetime.is_some(),
            child: None,
        }
    }

    pub(crate) fn issue_operator_certificate(&self, name: &str) -> Credentials {
        self.issue_operator_with_role(name, "admin")
    }

    /// Issues an operator certificate that includes `role`.
    pub(crate) fn issue_operator_with_role(&self, name: &str, role: &str) -> Credentials {
        let name = format!("spiffe://{}/operator/{name}", self.name);
        self.issue_certificate(&[&name, &format!("lvsmesh:role/{role}")])
    }

    pub(crate) fn issue_node_certificate(&self, name: &str) -> Credentials {
        self.issue_certificate(&[&format!("spiffe://{}/node/{name}", self.name)])
    }

    fn issue_certificate(&self, uris: &[&str]) -> Credentials {
        self.external_ca().issue_certificate(uris, 4000)
    }

    pub(crate) fn external_ca(&self) -> &TestCa {
        self.external_ca.as_ref().unwrap()
    }

    /// Installs a certificate from `issuer` that expires at the start of `expiry_year`, and the `trusted` CAs. Then
    /// reloads the agent.
    pub(crate) fn replace_certificate(
        &self,
        agent: &Agent,
        issuer: &TestCa,
        expiry_year: i32,
        trusted: &[&TestCa],
    ) {
        let name = agent.dir.file_name().unwrap().to_str().unwrap();
        let client = issuer
            .issue_certificate(&[&format!("spiffe://{}/node/{name}", self.name)], expiry_year);
        let ca_pem = trusted.iter().map(|authority| authority.pem.as_str()).collect();
        let generation = std::fs::read_dir(&agent.dir).unwrap().count();
        install_tls_files(&agent.dir, generation, &Credentials { ca_pem, ..client });
        agent.signal(Signal::SIGHUP);
    }
}

const TLS_FILE_NAMES: [&str; 3] = ["ca.pem", "cert.pem", "key.pem"];

/// Writes the TLS files to a new directory and atomically points the `tls` symlink at it.
fn install_tls_files(dir: &Path, generation: usize, client: &Credentials) {
    let version_dir = dir.join(format!("tls-{generation}"));
    std::fs::create_dir(&version_dir).unwrap();
    for (file, text) in
        TLS_FILE_NAMES.iter().zip([&client.ca_pem, &client.certificate, &client.key])
    {
        std::fs::write(version_dir.join(file), text).unwrap();
    }
    std::os::unix::fs::symlink(&version_dir, dir.join("next")).unwrap();
    std::fs::rename(dir.join("next"), dir.join("tls")).unwrap();
}

impl TestCa {
    fn issue_certificate(&self, uris: &[&str], expiry_year: i32) -> Credentials {
        let mut params = CertificateParams::default();
        let text = |text: &str| Ia5String::try_from(text).unwrap();
        params.subject_alt_names = uris.iter().map(|uri| SanType::URI(text(uri))).collect();
        params.subject_alt_names.push(SanType::DnsName(text("lvsmesh")));
        let key = KeyPair::generate().unwrap();
        params.not_after = rcgen::date_time_ymd(expiry_year, 1, 1);
        let certificate = params.signed_by(&key, &self.issuer).unwrap().pem();
        Credentials { ca_pem: self.pem.clone(), certificate, key: key.serialize_pem() }
    }

    pub(crate) fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        Self { pem, issuer: Issuer::new(params, key) }
    }
}

impl Drop for Fleet {
    /// Prints the agents' logs if the test failed, before the directory is deleted.
    fn drop(&mut self) {
        drop(self.concurrency_permit.take());
        if !std::thread::panicking() {
            return;
        }
        for node in std::fs::read_dir(self.dir.path()).into_iter().flatten().flatten() {
            let log = std::fs::read_to_string(node.path().join("log")).unwrap_or_default();
            println!("--- {}\n{log}", node.path().display());
        }
    }
}

impl Credentials {
    pub(crate) fn from_pem(ca_pem: &str, certificate: &str, key: &str) -> Self {
        Self { ca_pem: ca_pem.into(), certificate: certificate.into(), key: key.into() }
    }

    /// Keeps the certificate and key, but trusts the CAs of `other`.
    pub(crate) fn with_ca_of(self, other: &Self) -> Self {
        Self { ca_pem: other.ca_pem.clone(), ..self }
    }
}

/// Returns a loopback address in 127/8 that is unique across test processes, so that agents can use fixed ports.
fn unused_address() -> Ipv4Addr {
    static NEXT: AtomicU8 = AtomicU8::new(1);
    let [.., high, low] = std::process::id().to_be_bytes();
    // Leave 127.0.x.x to other tests.
    Ipv4Addr::new(127, high | 0x80, low, NEXT.fetch_add(1, Ordering::Relaxed))
}

/// One agent, which may or may not be running.
pub(crate) struct Agent {
    dir: PathBuf,
    address: Ipv4Addr,
    operator_credentials: Option<Credentials>,
    uses_builtin_ca: bool,
    child: Option<Child>,
}

impl Agent {
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let program = match std::env::var_os("LVSMESH_PROGRAMS") {
            Some(directory) => PathBuf::from(directory).join("lvs-agent"),
            None => PathBuf::from(env!("CARGO_BIN_EXE_lvs-agent")),
        };
        let mut command = Command::new(program);
        command.args(arguments).arg("--config").arg(self.dir.join("agent.toml"));
        command.stdin(Stdio::null()).env_clear().kill_on_drop(true);
        command
    }

    /// Runs `lvs-agent` with `arguments`, asserts success and returns its standard error.
    pub(crate) async fn run_command_ok(&self, arguments: &[&str]) -> String {
        let mut command = self.command(arguments);
        if self.operator_credentials.is_none() && !self.uses_builtin_ca {
            command.arg("--insecure");
        }
        let output = timeout(WAIT_TIMEOUT, command.output()).await.unwrap().unwrap();
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{arguments:?}: {text}");
        text.into_owned()
    }

    pub(crate) async fn join(&self, via: &Self) {
        self.run_command_ok(&["join", &via.address.to_string()]).await;
    }

    /// Starts the agent and waits for its systemd readiness notification.
    pub(crate) async fn start(&mut self) {
        let path = self.dir.join("notify");
        drop(std::fs::remove_file(&path));
        let socket = UnixDatagram::bind(&path).unwrap();
        let log =
            std::fs::File::options().create(true).append(true).open(self.dir.join("log")).unwrap();
        let mut command = self.command(&["run"]);
        if self.operator_credentials.is_none() && !self.uses_builtin_ca {
            command.arg("--insecure");
        }
        let mut child = command.env("NOTIFY_SOCKET", &path).stderr(log).spawn().unwrap();
        let ready = async {
            let mut buffer = [0; 256];
            let length = socket.recv(&mut buffer).await.unwrap();
            assert_eq!(&buffer[..length], b"READY=1\n");
        };
        tokio::select! {
            result = timeout(WAIT_TIMEOUT, ready) => result.expect("not ready in time"),
            status = child.wait() => panic!("{}: {status:?}\n{}", self.dir.display(), self.read_log()),
        }
        self.child = Some(child);
    }

    pub(crate) fn read_log(&self) -> String {
        std::fs::read_to_string(self.dir.join("log")).unwrap_or_default()
    }

    /// Waits until the log contains `text`. A thread writes the log, so it can lag behind the agent's responses.
    pub(crate) async fn wait_for_log(&self, text: &str) {
        let started = Instant::now();
        while !self.read_log().contains(text) {
            assert!(started.elapsed() < WAIT_TIMEOUT, "no `{text}` in:\n{}", self.read_log());
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// Kills the agent with SIGKILL.
    pub(crate) fn kill(&mut self) {
        let mut child = self.child.take().unwrap();
        child.start_kill().unwrap();
        // Reap the process first, so that its ports are free.
        tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(child.wait()))
            .unwrap();
    }

    pub(crate) fn pid(&self) -> Pid {
        let id = self.child.as_ref().and_then(Child::id).unwrap();
        Pid::from_raw(i32::try_from(id).unwrap())
    }

    fn signal(&self, signal: Signal) {
        nix::sys::signal::kill(self.pid(), signal).unwrap();
    }

    /// Sends SIGTERM and asserts a clean exit.
    pub(crate) async fn stop(&mut self) {
        self.signal(Signal::SIGTERM);
        let mut child = self.child.take().unwrap();
        let status = timeout(WAIT_TIMEOUT, child.wait()).await.unwrap().unwrap();
        assert!(status.success(), "{status}\n{}", self.read_log());
    }

    /// Zeroes the beginning of the Raft log file.
    pub(crate) fn corrupt_raft_log(&self) {
        let path = self.dir.join("data/raft.redb");
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[..512].fill(0);
        std::fs::write(&path, bytes).unwrap();
    }

    pub(crate) fn wipe_data_dir(&self) {
        std::fs::remove_dir_all(self.dir.join("data")).unwrap();
    }

    pub(crate) fn control(&self) -> Control {
        match self.uses_builtin_ca {
            true => self.local_control(),
            false => control(self, self.operator_credentials.as_ref()),
        }
    }

    /// Returns the path of `file` in the agent's data directory.
    pub(crate) fn data_path(&self, file: &str) -> PathBuf {
        self.dir.join("data").join(file)
    }

    pub(crate) const fn address(&self) -> Ipv4Addr {
        self.address
    }

    /// Returns the agent's current node certificate and key.
    pub(crate) fn node_credentials(&self) -> Credentials {
        self.tls_files().read()
    }

    /// Returns the location of the agent's TLS files, from the built-in or the external CA.
    pub(crate) fn tls_files(&self) -> TlsFiles {
        match self.uses_builtin_ca {
            true => TlsFiles(self.data_path("tls"), ["ca.pem", "node.pem", "node.key"]),
            false => TlsFiles(self.dir.join("tls"), TLS_FILE_NAMES),
        }
    }

    /// Returns a client for the agent's Unix control socket, as used by root.
    pub(crate) fn local_control(&self) -> Control {
        let socket = format!("unix:{}", self.dir.join("run/control.sock").display());
        control_over(Endpoint::from_shared(socket).unwrap().connect_lazy())
    }

    /// Watches the status until `condition` holds. Panics with `description` on timeout.
    pub(crate) async fn wait_for_status(
        &self,
        description: &str,
        condition: impl Fn(&StatusResponse) -> bool,
    ) -> StatusResponse {
        let mut last = None;
        let watch = async {
            let mut stream =
                self.control().watch(StatusRequest::default()).await.unwrap().into_inner();
            loop {
                let status = stream.message().await.unwrap().expect("the agent stopped");
                if condition(&status) {
                    return status;
                }
                last = Some(status);
            }
        };
        match timeout(WAIT_TIMEOUT, watch).await {
            Ok(status) => status,
            Err(_) => {
                panic!("{description}: not in time; last seen: {last:#?}\n{}", self.read_log())
            }
        }
    }

    /// Returns the gRPC metadata that a call from an agent of the same fleet must carry.
    pub(crate) async fn fleet_metadata(&self) -> MetadataMap {
        const KEY: &str = "lvsmesh-fleet-id";
        let (response, mut metadata) =
            (self.local_control().version(VersionRequest {}).await.unwrap(), MetadataMap::new());
        metadata.insert(KEY, response.metadata().get(KEY).unwrap().clone());
        metadata
    }

    pub(crate) async fn peer_request<T>(&self, message: T) -> Request<T> {
        Request::from_parts(self.fleet_metadata().await, tonic::Extensions::new(), message)
    }

    /// Makes this machine, which has not joined yet, use the address of another.
    pub(crate) fn reuse_address_of(&mut self, other: &Self) {
        let path = self.dir.join("agent.toml");
        let config = std::fs::read_to_string(&path).unwrap();
        std::fs::write(path, config.replace(&self.address.to_string(), &other.address.to_string()))
            .unwrap();
        self.address = other.address;
    }

    /// Returns the HTTP response of the metrics endpoint, including headers.
    pub(crate) async fn metrics(&self) -> String {
        let mut stream = TcpStream::connect((self.address, 7402)).await.unwrap();
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }
}

/// Directory and names of an agent's TLS files. The files may be replaced between reads.
pub(crate) struct TlsFiles(PathBuf, [&'static str; 3]);

impl TlsFiles {
    pub(crate) fn read(&self) -> Credentials {
        // Resolve the symlink once, so that all files belong to the same certificate.
        let dir = self.0.canonicalize().unwrap();
        let [ca_pem, certificate, key] =
            self.1.map(|file| std::fs::read_to_string(dir.join(file)).unwrap());
        Credentials { ca_pem, certificate, key }
    }
}

/// Returns a lazy gRPC channel to `agent`, over TLS if there are credentials.
pub(crate) fn channel(agent: &Agent, client: Option<&Credentials>) -> Channel {
    channel_to(agent.address, client)
}

fn channel_to(address: Ipv4Addr, client: Option<&Credentials>) -> Channel {
    let address = SocketAddr::from((address, 7400));
    let scheme = if client.is_some() { "https" } else { "http" };
    let endpoint = Endpoint::from_shared(format!("{scheme}://{address}")).unwrap();
    match client {
        None => endpoint,
        Some(client) => {
            let tls = ClientTlsConfig::new()
                .domain_name("lvsmesh")
                .ca_certificate(Certificate::from_pem(&client.ca_pem))
                .identity(Identity::from_pem(&client.certificate, &client.key));
            endpoint.tls_config(tls).unwrap()
        }
    }
    .connect_lazy()
}

type DeclareLevel = fn(Request<()>) -> Result<Request<()>, tonic::Status>;
pub(crate) type Control = ControlClient<InterceptedService<Channel, DeclareLevel>>;

/// Returns a control API client that declares this release's feature level.
pub(crate) fn control_over(channel: Channel) -> Control {
    ControlClient::with_interceptor(channel, |mut request| {
        lvsmesh_proto::version::set_client_level(request.metadata_mut(), LEVEL);
        Ok(request)
    })
}

/// Returns a control API client for `agent` with the given credentials.
pub(crate) fn control(agent: &Agent, client: Option<&Credentials>) -> Control {
    control_over(channel(agent, client))
}

/// Returns a control API client for the agent at `address`.
pub(crate) fn control_at(address: Ipv4Addr, client: Option<&Credentials>) -> Control {
    control_over(channel_to(address, client))
}

/// Calls the peer API's `Self` method on `agent`, with the agent's own node credentials.
pub(crate) async fn peer_self_status(agent: &Agent) -> SelfResponse {
    let client = (agent.uses_builtin_ca || agent.operator_credentials.is_some())
        .then(|| agent.node_credentials());
    let mut peer = PeerClient::new(channel(agent, client.as_ref()));
    peer.self_(agent.peer_request(SelfRequest {}).await).await.unwrap().into_inner()
}
