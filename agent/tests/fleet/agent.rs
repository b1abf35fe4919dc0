//! Agents as child processes, each with an address and directories of its own.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicU8, Ordering};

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
use tokio::time::timeout;
use tonic::Request;
use tonic::metadata::MetadataMap;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};

use crate::PATIENCE;

/// A directory for agents, and the authority that vouches for them.
pub(crate) struct Fleet {
    name: String,
    dir: TempDir,
    authority: Option<Authority>,
    /// It makes its own certificates, which last so long.
    lifetime: Option<&'static str>,
    /// Held while its agents run.
    turn: Option<SemaphorePermit<'static>>,
}

/// Three fleets at a time: many agents on few cores wait for each other longer than a lease lasts.
static TURN: Semaphore = Semaphore::const_new(3);

/// Whom a client is, and whom it trusts; PEM.
#[derive(Clone)]
pub(crate) struct Client {
    authority: String,
    certificate: String,
    key: String,
}

pub(crate) struct Authority {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Fleet {
    pub(crate) async fn new(purpose: &str) -> Self {
        let turn = TURN.acquire().await.unwrap();
        let mut fleet = Self::idle(purpose);
        fleet.turn = Some(turn);
        fleet
    }

    pub(crate) async fn with_certificates() -> Self {
        let mut fleet = Self::new("tls").await;
        fleet.authority = Some(Authority::new());
        fleet
    }

    /// One that makes its own certificates, which last for `lifetime`.
    pub(crate) async fn of_its_own(lifetime: &'static str) -> Self {
        let mut fleet = Self::new("own").await;
        fleet.lifetime = Some(lifetime);
        fleet
    }

    /// Another fleet of the same name, of which nothing runs: whom its authority vouches for.
    pub(crate) fn stranger() -> Client {
        let mut fleet = Self::idle("stranger");
        fleet.authority = Some(Authority::new());
        fleet.operator("ada")
    }

    fn idle(purpose: &str) -> Self {
        let dir = tempfile::Builder::new().prefix(&format!("lm-{purpose}-")).tempdir().unwrap();
        Self { name: "web".to_owned(), dir, authority: None, lifetime: None, turn: None }
    }

    /// Starts the fleet with an agent, which then runs.
    pub(crate) async fn first(&self, name: &str, roles: &[&str]) -> Agent {
        let mut agent = self.agent(name, roles);
        agent.succeed(&["init", "--fleet", &self.name]).await;
        agent.run().await;
        agent
    }

    /// An agent that joined by way of another, and runs.
    pub(crate) async fn joined(&self, name: &str, roles: &[&str], by: &Agent) -> Agent {
        let mut agent = self.agent(name, roles);
        agent.join(by).await;
        agent.run().await;
        agent
    }

    /// An agent that is configured, and in no fleet.
    pub(crate) fn agent(&self, name: &str, roles: &[&str]) -> Agent {
        self.machine(name, name, roles)
    }

    /// Another machine with the configuration of a node and a copy of its disk, which must not change meanwhile.
    pub(crate) fn copied(&self, name: &str, roles: &[&str], of: &Agent) -> Agent {
        assert!(of.child.is_none(), "a log that is being written cannot be copied");
        let copy = self.machine(&format!("{name}-copy"), name, roles);
        let data = copy.dir.join("data");
        std::fs::create_dir(&data).unwrap();
        for file in std::fs::read_dir(of.dir.join("data")).unwrap().flatten() {
            std::fs::copy(file.path(), data.join(file.file_name())).unwrap();
        }
        copy
    }

    /// An agent of that name on a machine of its own.
    pub(crate) fn machine(&self, dir: &str, name: &str, roles: &[&str]) -> Agent {
        let dir = self.dir.path().join(dir);
        std::fs::create_dir(&dir).unwrap();
        let address = unused_address();
        let tls = match &self.authority {
            None => String::new(),
            Some(_) => {
                put(&dir, 0, &self.node(name));
                let [ca, cert, key] = FILES.map(|file| dir.join("tls").join(file));
                format!("[tls]\nca = {ca:?}\ncert = {cert:?}\nkey = {key:?}\n")
            }
        };
        let lifetime = self.lifetime.map(|span| format!("certificate_lifetime = \"{span}\"\n"));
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
            client: self.authority.is_some().then(|| self.operator("test")),
            own: self.lifetime.is_some(),
            child: None,
        }
    }

    pub(crate) fn operator(&self, name: &str) -> Client {
        self.issue(&[&format!("spiffe://{}/operator/{name}", self.name)])
    }

    /// An operator whose certificate names that role.
    pub(crate) fn operator_as(&self, name: &str, role: &str) -> Client {
        let name = format!("spiffe://{}/operator/{name}", self.name);
        self.issue(&[&name, &format!("lvsmesh:role/{role}")])
    }

    /// Somebody who has a node's certificate and key.
    pub(crate) fn node(&self, name: &str) -> Client {
        self.issue(&[&format!("spiffe://{}/node/{name}", self.name)])
    }

    fn issue(&self, uris: &[&str]) -> Client {
        self.authority().issue(uris, 4000)
    }

    pub(crate) fn authority(&self) -> &Authority {
        self.authority.as_ref().unwrap()
    }

    /// Has an agent find a certificate that ends with the beginning of that year, and other authorities, behind the link that `agent.toml` names.
    pub(crate) fn replace(&self, agent: &Agent, by: &Authority, end: i32, trusted: &[&Authority]) {
        let name = agent.dir.file_name().unwrap().to_str().unwrap();
        let client = by.issue(&[&format!("spiffe://{}/node/{name}", self.name)], end);
        let authority = trusted.iter().map(|authority| authority.pem.as_str()).collect();
        let number = std::fs::read_dir(&agent.dir).unwrap().count();
        put(&agent.dir, number, &Client { authority, ..client });
        agent.signal(Signal::SIGHUP);
    }
}

/// Names of the files of a certificate.
const FILES: [&str; 3] = ["ca.pem", "cert.pem", "key.pem"];

/// Writes them into a directory of their own, and has a link point there from one moment to the next.
fn put(dir: &Path, number: usize, client: &Client) {
    let own = dir.join(format!("tls-{number}"));
    std::fs::create_dir(&own).unwrap();
    for (file, text) in FILES.iter().zip([&client.authority, &client.certificate, &client.key]) {
        std::fs::write(own.join(file), text).unwrap();
    }
    std::os::unix::fs::symlink(&own, dir.join("next")).unwrap();
    std::fs::rename(dir.join("next"), dir.join("tls")).unwrap();
}

impl Authority {
    fn issue(&self, uris: &[&str], end: i32) -> Client {
        let mut params = CertificateParams::default();
        let text = |text: &str| Ia5String::try_from(text).unwrap();
        params.subject_alt_names = uris.iter().map(|uri| SanType::URI(text(uri))).collect();
        params.subject_alt_names.push(SanType::DnsName(text("lvsmesh")));
        let key = KeyPair::generate().unwrap();
        params.not_after = rcgen::date_time_ymd(end, 1, 1);
        let certificate = params.signed_by(&key, &self.issuer).unwrap().pem();
        Client { authority: self.pem.clone(), certificate, key: key.serialize_pem() }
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
    /// A test that fails shows what its agents had to say, before the directory goes.
    fn drop(&mut self) {
        drop(self.turn.take());
        if !std::thread::panicking() {
            return;
        }
        for node in std::fs::read_dir(self.dir.path()).into_iter().flatten().flatten() {
            let log = std::fs::read_to_string(node.path().join("log")).unwrap_or_default();
            println!("--- {}\n{log}", node.path().display());
        }
    }
}

impl Client {
    pub(crate) fn of(authority: &str, certificate: &str, key: &str) -> Self {
        Self { authority: authority.into(), certificate: certificate.into(), key: key.into() }
    }

    /// Shows its own certificate, but trusts whom the other trusts.
    pub(crate) fn trusting(self, other: &Self) -> Self {
        Self { authority: other.authority.clone(), ..self }
    }
}

/// All of 127/8 is loopback: each agent of each test process gets an address of its own, and needs no free port.
fn unused_address() -> Ipv4Addr {
    static NEXT: AtomicU8 = AtomicU8::new(1);
    let [.., high, low] = std::process::id().to_be_bytes();
    // 127.0.x.x is left to others.
    Ipv4Addr::new(127, high | 0x80, low, NEXT.fetch_add(1, Ordering::Relaxed))
}

/// One agent, running or not.
pub(crate) struct Agent {
    dir: PathBuf,
    address: Ipv4Addr,
    client: Option<Client>,
    /// Its fleet makes its own certificates.
    own: bool,
    child: Option<Child>,
}

impl Agent {
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_lvs-agent"));
        command.args(arguments).arg("--config").arg(self.dir.join("agent.toml"));
        command.stdin(Stdio::null()).env_clear().kill_on_drop(true);
        command
    }

    /// Returns its standard error.
    pub(crate) async fn succeed(&self, arguments: &[&str]) -> String {
        let mut command = self.command(arguments);
        if self.client.is_none() && !self.own {
            command.arg("--insecure");
        }
        let output = timeout(PATIENCE, command.output()).await.unwrap().unwrap();
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{arguments:?}: {text}");
        text.into_owned()
    }

    pub(crate) async fn join(&self, by: &Self) {
        self.succeed(&["join", &by.address.to_string()]).await;
    }

    /// Starts it, and returns when it says to systemd that it is ready.
    pub(crate) async fn run(&mut self) {
        let path = self.dir.join("notify");
        drop(std::fs::remove_file(&path));
        let socket = UnixDatagram::bind(&path).unwrap();
        let log =
            std::fs::File::options().create(true).append(true).open(self.dir.join("log")).unwrap();
        let mut command = self.command(&["run"]);
        if self.client.is_none() && !self.own {
            command.arg("--insecure");
        }
        let mut child = command.env("NOTIFY_SOCKET", &path).stderr(log).spawn().unwrap();
        let ready = async {
            let mut buffer = [0; 256];
            let length = socket.recv(&mut buffer).await.unwrap();
            assert_eq!(&buffer[..length], b"READY=1\n");
        };
        tokio::select! {
            answer = timeout(PATIENCE, ready) => answer.expect("not ready in time"),
            status = child.wait() => panic!("{}: {status:?}\n{}", self.dir.display(), self.log()),
        }
        self.child = Some(child);
    }

    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.dir.join("log")).unwrap_or_default()
    }

    /// SIGKILL.
    pub(crate) fn kill(&mut self) {
        let mut child = self.child.take().unwrap();
        child.start_kill().unwrap();
        // Reaped before anything else is done: its ports are free then.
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

    /// SIGTERM, and an orderly end.
    pub(crate) async fn stop(&mut self) {
        self.signal(Signal::SIGTERM);
        let mut child = self.child.take().unwrap();
        let status = timeout(PATIENCE, child.wait()).await.unwrap().unwrap();
        assert!(status.success(), "{status}\n{}", self.log());
    }

    /// Writes zeroes over the beginning of its log.
    pub(crate) fn damage_log(&self) {
        let path = self.dir.join("data/raft.redb");
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[..512].fill(0);
        std::fs::write(&path, bytes).unwrap();
    }

    pub(crate) fn empty_disk(&self) {
        std::fs::remove_dir_all(self.dir.join("data")).unwrap();
    }

    pub(crate) fn control(&self) -> ControlClient<Channel> {
        match self.own {
            true => self.local(),
            false => control(self, self.client.as_ref()),
        }
    }

    /// What it keeps below its data directory.
    pub(crate) fn data(&self, file: &str) -> PathBuf {
        self.dir.join("data").join(file)
    }

    pub(crate) const fn address(&self) -> Ipv4Addr {
        self.address
    }

    /// Who it is to others, by the files that its fleet has given it.
    pub(crate) fn as_client(&self) -> Client {
        self.files().read()
    }

    /// The files that say who it is to others: those that its fleet has given it, or its own.
    pub(crate) fn files(&self) -> Files {
        match self.own {
            true => Files(self.data("tls"), ["ca.pem", "node.pem", "node.key"]),
            false => Files(self.dir.join("tls"), FILES),
        }
    }

    /// As root asks on the agent's machine.
    pub(crate) fn local(&self) -> ControlClient<Channel> {
        let socket = format!("unix:{}", self.dir.join("run/control.sock").display());
        ControlClient::new(Endpoint::from_shared(socket).unwrap().connect_lazy())
    }

    /// Watches the status until it is as wanted.
    pub(crate) async fn until(
        &self,
        what: &str,
        wanted: impl Fn(&StatusResponse) -> bool,
    ) -> StatusResponse {
        let mut last = None;
        let watch = async {
            let mut stream =
                self.control().watch(StatusRequest::default()).await.unwrap().into_inner();
            loop {
                let status = stream.message().await.unwrap().expect("the agent stopped");
                if wanted(&status) {
                    return status;
                }
                last = Some(status);
            }
        };
        match timeout(PATIENCE, watch).await {
            Ok(status) => status,
            Err(_) => panic!("{what}: not in time; last seen: {last:#?}\n{}", self.log()),
        }
    }

    /// The metadata that a call of an agent of its fleet needs.
    pub(crate) async fn fleet_metadata(&self) -> MetadataMap {
        const KEY: &str = "lvsmesh-fleet-id";
        let (response, mut metadata) =
            (self.local().version(VersionRequest {}).await.unwrap(), MetadataMap::new());
        metadata.insert(KEY, response.metadata().get(KEY).unwrap().clone());
        metadata
    }

    pub(crate) async fn peer_request<T>(&self, message: T) -> Request<T> {
        Request::from_parts(self.fleet_metadata().await, tonic::Extensions::new(), message)
    }

    /// Makes this machine, which has not joined yet, use the address of another.
    pub(crate) fn take_address(&mut self, other: &Self) {
        let path = self.dir.join("agent.toml");
        let config = std::fs::read_to_string(&path).unwrap();
        std::fs::write(path, config.replace(&self.address.to_string(), &other.address.to_string()))
            .unwrap();
        self.address = other.address;
    }

    /// The metrics page, with its head.
    pub(crate) async fn metrics(&self) -> String {
        let mut stream = TcpStream::connect((self.address, 7402)).await.unwrap();
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await.unwrap();
        let mut page = String::new();
        stream.read_to_string(&mut page).await.unwrap();
        page
    }
}

/// Where a certificate is, which may be another one the next time.
pub(crate) struct Files(PathBuf, [&'static str; 3]);

impl Files {
    pub(crate) fn read(&self) -> Client {
        // All of one time.
        let dir = self.0.canonicalize().unwrap();
        let [authority, certificate, key] =
            self.1.map(|file| std::fs::read_to_string(dir.join(file)).unwrap());
        Client { authority, certificate, key }
    }
}

/// A channel to an agent, as whoever it may be.
pub(crate) fn channel(agent: &Agent, client: Option<&Client>) -> Channel {
    channel_to(agent.address, client)
}

fn channel_to(address: Ipv4Addr, client: Option<&Client>) -> Channel {
    let address = SocketAddr::from((address, 7400));
    let scheme = if client.is_some() { "https" } else { "http" };
    let endpoint = Endpoint::from_shared(format!("{scheme}://{address}")).unwrap();
    match client {
        None => endpoint,
        Some(client) => {
            let tls = ClientTlsConfig::new()
                .domain_name("lvsmesh")
                .ca_certificate(Certificate::from_pem(&client.authority))
                .identity(Identity::from_pem(&client.certificate, &client.key));
            endpoint.tls_config(tls).unwrap()
        }
    }
    .connect_lazy()
}

/// What operators ask, as whoever it may be.
pub(crate) fn control(agent: &Agent, client: Option<&Client>) -> ControlClient<Channel> {
    ControlClient::new(channel(agent, client))
}

/// The same of the agent at that address.
pub(crate) fn control_at(address: Ipv4Addr, client: Option<&Client>) -> ControlClient<Channel> {
    ControlClient::new(channel_to(address, client))
}

/// What an agent says of itself to other nodes, as which it is asked here.
pub(crate) async fn own_status(agent: &Agent) -> SelfResponse {
    let client = (agent.own || agent.client.is_some()).then(|| agent.as_client());
    let mut peer = PeerClient::new(channel(agent, client.as_ref()));
    peer.self_(agent.peer_request(SelfRequest {}).await).await.unwrap().into_inner()
}
