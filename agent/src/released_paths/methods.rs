//! Released names of methods that have been renamed.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::Method;
use lvsmesh_core::model::{self, Member, NodeId, Role, Secret};
use lvsmesh_core::pki::ca_rotation::Authorities;
use lvsmesh_core::pki::join_tokens::JoinTokens;
use lvsmesh_core::pki::lease_keys::LeaseKeys;
use lvsmesh_core::plan::ServiceKey;
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::v1::SelfResponse;
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::FailbackStatus;
use rustls::ClientConfig;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio_rustls::client::TlsStream;
use tokio_util::sync::CancellationToken;

use crate::api::Api;
use crate::config::{Config, ConfigError, TlsFiles};
use crate::crash_guard::{Credentials, Goodbye, Guard, SharedMemory, Vip};
use crate::discovery::warnings::SourceWarnings;
use crate::external_clients::consul::Consul;
use crate::external_clients::error::ClientError;
use crate::external_clients::etcd::EtcdClient;
use crate::external_clients::http::Request;
use crate::external_clients::http_exchange::{BodyLimit, HttpResponse};
use crate::external_clients::secret_files::Secrets;
use crate::external_clients::tls::{Encryption, HandshakeError, Tls};
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;
use crate::fleet::local::failback_handle::FailbackHandle;
use crate::fleet::membership::clone_detection::{Claimant, CloneDetector};
use crate::fleet::membership::removal_detection::{MembershipState, NonMember};
use crate::fleet::reports::node_status::{NodeError, NodeResponses};
use crate::lease::{LeaseCommand, LeaseInputs};
use crate::metrics::Sources;
use crate::node::identity::{Identity, IdentityError};
use crate::node::owned_kernel_objects::OwnerRecord;
use crate::pki::issuer::{IssueError, Issuer};
use crate::pki::join_token::JoinToken;
use crate::pki::key_store::{KeyStore, KeysError};
use crate::pki::lease_keyring::LeaseKeyring;
use crate::raft::node::Node;
use crate::raft::storage::{LogMetadata, LogStore};
use crate::raft::{Directive, RaftHandle, RaftStatus};
use crate::scripts::Runner;
use crate::setup::machine_config::{Machine, MachineError, MachineOptions};
use crate::telemetry::trace_buffer::TraceBuffer;
use crate::telemetry::{LogBuffer, Telemetry};
use crate::tls::certificate_info::CertificateInfo;
use crate::tls::credentials::TlsError;
use crate::tls::expiry::Expiry;
use crate::tls::fingerprint::Pin;
use crate::transport::dial::Connector;
use crate::transport::lease_hmac::LeaseKey;
use crate::ui::certificate::{CertificateError, Pair, UiCertificate};
use crate::ui::sessions::{Session, Sessions};

#[doc(hidden)]
impl Api {
    pub fn and_locally(self, run_dir: &Path) -> Self {
        self.with_local_socket(run_dir)
    }
}

#[doc(hidden)]
impl Config {
    pub fn outline(path: &Path) -> Result<Self, ConfigError> {
        Self::load_with_placeholders(path)
    }
}

#[doc(hidden)]
impl Guard {
    pub fn empower(&self, credentials: Credentials) {
        self.set_credentials(credentials);
    }

    pub fn peers(&self, peers: BTreeSet<SocketAddr>) {
        self.set_voter_addresses(peers);
    }

    pub fn watch(&self) {
        self.start_hang_detection();
    }

    pub fn routing(&self) {
        self.register_vip_routing();
    }

    pub fn announced(&self, group: &str, adverts: Vec<Goodbye>) {
        self.register_priority_zero_adverts(group, adverts);
    }

    pub fn quiet(&self, group: &str) {
        self.unregister_priority_zero_adverts(group);
    }

    pub fn hold(&self, vips: impl IntoIterator<Item = Vip>) {
        self.register_vips(vips);
    }

    pub fn drop(&self, vips: impl IntoIterator<Item = Vip>) {
        self.unregister_vips(vips);
    }

    pub fn gate(&self, ifindex: u32) {
        self.register_filtered_interface(ifindex);
    }

    pub fn ungate(&self, ifindex: u32) {
        self.unregister_filtered_interface(ifindex);
    }

    pub fn serve(&self, services: &BTreeSet<ServiceKey>) {
        self.set_services_to_remove(services);
    }

    pub fn tend(&self) -> io::Result<()> {
        self.restart_if_dead()
    }

    pub fn done(&self) {
        self.shut_down();
    }
}

#[doc(hidden)]
impl SharedMemory {
    pub fn turn(&self) {
        self.count_loop_iteration();
    }
}

#[doc(hidden)]
impl SourceWarnings {
    pub fn shown(&self) -> Vec<String> {
        self.summary_lines()
    }
}

#[doc(hidden)]
impl Consul {
    pub fn failed(&self, reason: &str) -> String {
        self.format_error(reason)
    }

    pub async fn ask(
        &self,
        path: &str,
        json_body: Option<(Method, String)>,
        time_limit: Duration,
    ) -> Result<HttpResponse, ClientError> {
        self.request(path, json_body, time_limit).await
    }
}

#[doc(hidden)]
impl EtcdClient {
    pub async fn ask<T: DeserializeOwned>(
        &mut self,
        path: &str,
        body: &Value,
    ) -> Result<T, ClientError> {
        self.request(path, body).await
    }
}

#[doc(hidden)]
impl Request {
    pub async fn answer(self, limit: impl Into<BodyLimit>) -> Result<HttpResponse, ClientError> {
        self.fetch(limit).await
    }
}

#[doc(hidden)]
impl HttpResponse {
    pub fn page(self) -> Result<Vec<u8>, ClientError> {
        self.into_success_body()
    }
}

#[doc(hidden)]
impl Tls {
    pub fn read(
        files: &model::TlsFiles,
        verify: bool,
        secrets: &Secrets,
    ) -> Result<Self, ClientError> {
        let read_file =
            |file: &Option<String>| file.as_ref().map(|it| secrets.read_all(it)).transpose();
        let identity = read_file(&files.cert_file)?.zip(read_file(&files.key_file)?);
        Ok(Self { verify, authorities: read_file(&files.ca_file)?, identity })
    }
}

#[doc(hidden)]
impl Request {
    pub fn with_files(
        url: impl Into<Secret>,
        token_file: Option<&str>,
        (files, verify): (&model::TlsFiles, bool),
        secrets: &Secrets,
    ) -> Result<Self, ClientError> {
        let token = token_file.map(|file| secrets.read(file)).transpose()?;
        Ok(Self::new(url, Tls::read(files, verify, secrets)?).bearer(token.as_ref()))
    }
}

#[doc(hidden)]
impl Secrets {
    pub fn whole(&self, file: &str) -> Result<Secret, ClientError> {
        self.read_all(file)
    }
}

#[doc(hidden)]
impl Encryption {
    pub async fn on<C: AsyncRead + AsyncWrite + Unpin>(
        &self,
        connection: C,
        target: SocketAddr,
    ) -> Result<TlsStream<C>, HandshakeError> {
        self.handshake(connection, target).await
    }
}

#[doc(hidden)]
impl CloneDetector {
    pub fn note(&self, node: NodeId, incarnation: u64, claimant: Claimant, now: Instant) {
        self.record(node, incarnation, claimant, now);
    }

    pub fn copied(&self, now: Instant) -> BTreeMap<NodeId, SocketAddr> {
        self.cloned_nodes(now)
    }
}

#[doc(hidden)]
impl FailbackHandle {
    pub fn announce(&self) {
        self.record_manual_failover();
    }

    pub fn shown(&self) -> Option<FailbackStatus> {
        self.status()
    }
}

#[doc(hidden)]
impl FleetHandle {
    pub fn vouch(&self) -> impl Fn() -> bool + '_ {
        self.begin_lease_read()
    }

    pub async fn answers(&self) -> NodeResponses {
        self.query_members().await
    }

    pub async fn ask(&self, member: &Member) -> Result<SelfResponse, NodeError> {
        self.query_status(member).await
    }
}

#[doc(hidden)]
impl CallContext {
    pub fn own(node: &str) -> Self {
        Self::for_node(node)
    }
}

#[doc(hidden)]
impl NonMember {
    pub const fn word(&self) -> &'static str {
        self.label()
    }
}

#[doc(hidden)]
impl MembershipState {
    pub fn cast_out(&self, non_member: &NonMember) {
        self.mark_non_member(non_member);
    }
}

#[doc(hidden)]
impl LeaseInputs {
    pub fn order(&self, order: LeaseCommand) {
        self.send_command(order);
    }
}

#[doc(hidden)]
impl Sources {
    pub async fn count(&self) {
        self.refresh_traffic().await;
    }

    pub async fn keep_counting(self, shutdown: CancellationToken) {
        self.run_traffic_refresh(shutdown).await;
    }
}

#[doc(hidden)]
impl Identity {
    pub fn make_room(dir: &Path) -> Result<(), IdentityError> {
        Self::prepare_data_dir(dir)
    }
}

#[doc(hidden)]
impl OwnerRecord {
    pub fn below(data_dir: &Path) -> Self {
        Self::in_data_dir(data_dir)
    }

    pub fn or_below(self, run_dir: &Path) -> Self {
        self.with_fallback_dir(run_dir)
    }
}

#[doc(hidden)]
impl Issuer {
    pub fn found(fleet: &str) -> Result<Self, IssueError> {
        Self::generate(fleet)
    }

    pub fn trusted(&self, authorities: &Authorities) -> String {
        self.trust_bundle(authorities)
    }
}

#[doc(hidden)]
impl crate::pki::join_token::Secret {
    pub fn is_behind(&self, hash: &[u8; 32]) -> bool {
        self.matches_hash(hash)
    }
}

#[doc(hidden)]
impl JoinToken {
    pub fn draw(pin: Pin) -> io::Result<Self> {
        Self::generate(pin)
    }
}

#[doc(hidden)]
impl KeyStore {
    pub fn below(dir: &Path) -> Result<Self, KeysError> {
        Self::open(dir)
    }

    pub fn are_there(dir: &Path) -> bool {
        Self::exists_in(dir)
    }

    pub fn entrust(&self, issuer: Issuer) -> Result<(), KeysError> {
        self.add_issuer(issuer)
    }

    pub fn prefer(&self, pin: Pin) {
        self.set_signer(pin);
    }

    pub fn forget(dir: &Path) -> Result<(), KeysError> {
        Self::remove_all(dir)
    }
}

#[doc(hidden)]
impl LeaseKeyring {
    pub fn of(identity: Arc<Identity>, dir: &Path) -> Self {
        Self::new(identity, dir)
    }

    pub fn told(&self, keys: &[LeaseKey]) -> bool {
        self.set_active(keys)
    }

    pub fn arranged(&self, desired: &LeaseKeys) -> Vec<LeaseKey> {
        self.valid_keys(desired)
    }
}

#[doc(hidden)]
impl RaftHandle {
    pub fn introduce(&self, peer: NodeId, address: &str) {
        self.record_peer_address(peer, address);
    }

    pub fn introduced(&self) -> watch::Receiver<BTreeMap<NodeId, SocketAddr>> {
        self.watch_peer_addresses()
    }

    pub fn direct(&self, directive: Directive) {
        self.send_directive(directive);
    }

    pub fn leader_heard(&self) -> u64 {
        self.leader_seen_at()
    }

    pub fn doubt(&self) {
        self.report_membership_rejected();
    }

    pub async fn doubted(&self) {
        self.wait_for_membership_rejection().await;
    }
}

#[doc(hidden)]
impl<S: LogStore> Node<S> {
    pub fn flushed(&mut self, latency: Duration) {
        self.record_flush_latency(latency);
    }
}

#[doc(hidden)]
impl RaftStatus {
    pub fn is_led(&self) -> bool {
        self.has_working_leader()
    }

    pub fn votes(&self) -> bool {
        self.is_voter()
    }
}

#[doc(hidden)]
impl LogMetadata {
    pub fn clone_singles(&self) -> Self {
        self.clone_without_lists()
    }
}

#[doc(hidden)]
impl Runner {
    pub fn below(run_dir: &Path) -> Self {
        Self::in_run_dir(run_dir)
    }
}

#[doc(hidden)]
impl Machine {
    pub fn look(
        path: &Path,
        options: &MachineOptions,
        join_address: Option<SocketAddr>,
    ) -> Result<Self, MachineError> {
        Self::load(path, options, join_address)
    }

    pub fn take_roles(&mut self, roles: &BTreeSet<Role>) {
        self.set_roles(roles);
    }

    pub fn settle(&self) -> Result<(), MachineError> {
        self.write_config_file()
    }
}

#[doc(hidden)]
impl Telemetry {
    pub fn memory(&self) -> TraceBuffer {
        self.trace_buffer()
    }

    pub fn recent(&self) -> LogBuffer {
        self.log_buffer()
    }
}

#[doc(hidden)]
impl CertificateInfo {
    pub fn written(&self) -> v1::NodeCertificate {
        self.to_proto()
    }
}

#[doc(hidden)]
impl crate::tls::credentials::Credentials {
    pub fn given(files: &TlsFiles, name: &str) -> Result<Self, TlsError> {
        Self::load_issued_by_built_in_ca(files, name)
    }

    pub fn know_members(&self, join_tokens: &JoinTokens) {
        self.set_member_keys(join_tokens);
    }

    pub fn ending(&self) -> Expiry {
        self.expiry()
    }

    pub fn shown(&self) -> Arc<CertificateInfo> {
        self.certificate_info()
    }
}

#[doc(hidden)]
impl Expiry {
    pub fn pause(&self) -> Duration {
        self.retry_delay()
    }
}

#[doc(hidden)]
impl Connector {
    pub const fn stranger(config: Arc<ClientConfig>) -> Self {
        Self::anonymous(config)
    }
}

#[doc(hidden)]
impl UiCertificate {
    pub fn given(files: Pair) -> Result<Self, CertificateError> {
        Self::from_files(files)
    }

    pub fn own(dir: &Path, names: Vec<String>) -> Result<Self, CertificateError> {
        Self::self_signed(dir, names)
    }
}

#[doc(hidden)]
impl Session {
    pub fn may_look(&self, state: &State, now_ms: u64) -> bool {
        self.is_valid(state, now_ms)
    }
}

#[doc(hidden)]
impl Sessions {
    pub fn token(&self, session: Session, now: Instant) -> io::Result<String> {
        self.issue_login_token(session, now)
    }

    pub fn take(&self, token: &str, now: Instant) -> Option<Session> {
        self.redeem_login_token(token, now)
    }

    pub fn pass(&self, session: &Session) -> String {
        self.sign_cookie(session)
    }

    pub fn visitor(&self, cookie: &str) -> Option<Session> {
        self.verify_cookie(cookie)
    }
}
