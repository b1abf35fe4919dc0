//! Authorization: the access table for all RPCs, and the layer that checks each request before its handler runs.
//!
//! *In*: the request path and the client certificate. *Out*: a [`Caller`] in the request's extensions and a span around
//! the handler, or an error response.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use http::{HeaderMap, Request, Response, StatusCode};
use lvsmesh_core::fleet::peer_identity::{Claim, Identified, KnownMembers, Mismatch};
use lvsmesh_core::model::{self, NodeId};
use lvsmesh_core::pki::operators::OperatorRole;
use lvsmesh_core::pki::pool_scope::PoolScope;
use lvsmesh_core::state::State;
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::v1;
use tokio::sync::watch;
use tonic::transport::CertificateDer;
use tonic::transport::server::{TcpConnectInfo, TlsConnectInfo};
use tonic::{Code, Status};
use tower::Service;
use tracing::{Instrument, Span, field, info_span};

use Access::{
    Anybody, Director, DirectorOrLeader, IdentifiedByMessage, Member, Node, Role, RoleOrOwn,
};
use OperatorRole::{Admin, Editor, Operator, Viewer};

use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::ForwardedCaller;
use crate::fleet::membership::removal_detection::NonMember;
use crate::raft::Applied;
use crate::telemetry::propagate;
use crate::tls::fingerprint::fingerprint_of;
use crate::tls::peer_identity::{
    Caller, Grant, Peer, PeerKind, has_expired, names_role, node_certificate, role_uri,
};
use crate::transport::authenticator::{
    Authenticator, read_callee, read_claimed_identity, write_identity_headers,
};

/// The callers that may use an RPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// Operators with at least this role, and members that forward such an operator's request. A node acting for itself
    /// is a viewer.
    Role(OperatorRole),
    /// Operators with at least this role, and any member whose request concerns only its own machine.
    RoleOrOwn(OperatorRole),
    Member,
    Director,
    /// Directors, and a witness while it is the leader.
    DirectorOrLeader,
    /// Any node; the handler identifies the sender from each message.
    IdentifiedByMessage,
    /// Any caller with a node certificate, so that it can join.
    Node,
    /// No certificate is required, for machines that are enrolling or whose certificate has expired. The handler
    /// requires other proof.
    Anybody,
}

/// A gRPC method with its access rule and tracing span name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rpc {
    /// The HTTP/2 path: `/PACKAGE.SERVICE/METHOD`.
    pub path: &'static str,
    pub access: Access,
    /// Name of the handler's tracing span; `None` if the RPC is not traced, to reduce noise.
    pub span: Option<&'static str>,
}

/// The access rule of every RPC. Requests for unlisted RPCs are denied.
#[rustfmt::skip]
pub(crate) const RPCS: [Rpc; 80] = [
    Rpc { path: "/lvsmesh.v1.Control/Apply",                   access: Role(Editor),        span: Some("api.apply") },
    Rpc { path: "/lvsmesh.v1.Control/ApplyOnTrial",            access: Role(Editor),        span: Some("api.apply_on_trial") },
    Rpc { path: "/lvsmesh.v1.Control/Plan",                    access: Role(Viewer),        span: Some("api.plan") },
    Rpc { path: "/lvsmesh.v1.Control/Confirm",                 access: Role(Editor),        span: Some("api.confirm") },
    Rpc { path: "/lvsmesh.v1.Control/SyncPool",                access: Role(Editor),        span: None },
    Rpc { path: "/lvsmesh.v1.Control/Get",                     access: Role(Viewer),        span: Some("api.get") },
    Rpc { path: "/lvsmesh.v1.Control/Status",                  access: Role(Viewer),        span: Some("api.status") },
    Rpc { path: "/lvsmesh.v1.Control/History",                 access: Role(Viewer),        span: Some("api.history") },
    Rpc { path: "/lvsmesh.v1.Control/ListEvents",              access: Role(Viewer),        span: Some("api.list_events") },
    Rpc { path: "/lvsmesh.v1.Control/WatchEvents",             access: Role(Viewer),        span: None },
    Rpc { path: "/lvsmesh.v1.Control/Watch",                   access: Role(Viewer),        span: None },
    Rpc { path: "/lvsmesh.v1.Control/WatchTraffic",            access: Role(Viewer),        span: None },
    Rpc { path: "/lvsmesh.v1.Control/Trace",                   access: Role(Viewer),        span: None },
    Rpc { path: "/lvsmesh.v1.Control/Failover",                access: Role(Operator),      span: Some("api.failover") },
    Rpc { path: "/lvsmesh.v1.Control/Explain",                 access: Role(Viewer),        span: Some("api.explain") },
    Rpc { path: "/lvsmesh.v1.Control/ProbeService",            access: Role(Viewer),        span: Some("api.probe") },
    Rpc { path: "/lvsmesh.v1.Control/SetOverride",             access: Role(Operator),      span: Some("api.set_override") },
    Rpc { path: "/lvsmesh.v1.Control/Drain",                   access: RoleOrOwn(Operator), span: Some("api.drain") },
    Rpc { path: "/lvsmesh.v1.Control/DrainDirector",           access: Role(Operator),      span: Some("api.drain_director") },
    Rpc { path: "/lvsmesh.v1.Control/RemoveNode",              access: Role(Admin),         span: Some("api.remove_node") },
    Rpc { path: "/lvsmesh.v1.Control/ForceRemoveNode",         access: Role(Admin),         span: Some("api.remove_node") },
    Rpc { path: "/lvsmesh.v1.Control/ListIpvs",                access: Role(Viewer),        span: Some("api.list_ipvs") },
    Rpc { path: "/lvsmesh.v1.Control/ListIpvsConnections",     access: Role(Viewer),        span: Some("api.list_ipvs_connections") },
    Rpc { path: "/lvsmesh.v1.Control/GetIpvsConfig",           access: Role(Viewer),        span: Some("api.get_ipvs_config") },
    Rpc { path: "/lvsmesh.v1.Control/Examine",                 access: Role(Viewer),        span: Some("api.examine") },
    Rpc { path: "/lvsmesh.v1.Control/Describe",                access: Role(Viewer),        span: Some("api.describe") },
    Rpc { path: "/lvsmesh.v1.Control/ZeroIpvs",                access: Role(Operator),      span: Some("api.zero_ipvs") },
    Rpc { path: "/lvsmesh.v1.Control/RestoreIpvs",             access: Role(Editor),        span: Some("api.restore_ipvs") },
    Rpc { path: "/lvsmesh.v1.Control/SaveSnapshot",            access: Role(Admin),         span: Some("api.save_snapshot") },
    Rpc { path: "/lvsmesh.v1.Control/Version",                 access: Role(Viewer),        span: None },
    Rpc { path: "/lvsmesh.v1.Control/GetUpgrade",              access: Role(Viewer),        span: Some("api.get_upgrade") },
    Rpc { path: "/lvsmesh.v1.Control/FinalizeUpgrade",         access: Role(Admin),         span: Some("api.finalize_upgrade") },
    Rpc { path: "/lvsmesh.v1.Control/CreateToken",             access: Role(Admin),         span: Some("api.create_token") },
    Rpc { path: "/lvsmesh.v1.Control/ListTokens",              access: Role(Admin),         span: Some("api.list_tokens") },
    Rpc { path: "/lvsmesh.v1.Control/RevokeToken",             access: Role(Admin),         span: Some("api.revoke_token") },
    Rpc { path: "/lvsmesh.v1.Control/ListCertificates",        access: Role(Viewer),        span: Some("api.list_certificates") },
    Rpc { path: "/lvsmesh.v1.Control/RotateAuthority",         access: Role(Admin),         span: Some("api.rotate_authority") },
    Rpc { path: "/lvsmesh.v1.Control/WhoAmI",                  access: Role(Viewer),        span: None },
    Rpc { path: "/lvsmesh.v1.Control/OpenPage",                access: Role(Viewer),        span: Some("api.open_page") },
    Rpc { path: "/lvsmesh.v1.Control/CreateOperator",          access: Role(Admin),         span: Some("api.create_operator") },
    Rpc { path: "/lvsmesh.v1.Control/ListOperators",           access: Role(Admin),         span: Some("api.list_operators") },
    Rpc { path: "/lvsmesh.v1.Control/RevokeOperator",          access: Role(Admin),         span: Some("api.revoke_operator") },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Raft",              access: IdentifiedByMessage, span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Join",              access: Node,                span: Some("api.join") },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Report",            access: Member,              span: Some("api.report") },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Self",              access: Member,              span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/WatchSelf",         access: DirectorOrLeader,    span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/StatusReports",     access: Member,              span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Greet",             access: IdentifiedByMessage, span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Announce",          access: DirectorOrLeader,    span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/SendSyns",          access: Director,            span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Compare",           access: Director,            span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Order",             access: Director,            span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Probe",             access: DirectorOrLeader,    span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/SecondOpinion",     access: DirectorOrLeader,    span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Foresee",           access: Member,              span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Recall",            access: Member,              span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Merge",             access: Director,            span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Resign",            access: Member,              span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Consent",           access: Director,            span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/ReportRevert",      access: Director,            span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/ReportRoutes",      access: Director,            span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/SyncLog",           access: Member,              span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Ping",              access: Member,              span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Rejoin",            access: Member,              span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/HashState",         access: Member,              span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Entrust",           access: Director,            span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/FetchLeaseKey",     access: Member,              span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Enrol",             access: Anybody,             span: Some("api.enrol") },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Renew",             access: Anybody,             span: None },
    Rpc { path: "/grpc.health.v1.Health/Check",                access: Role(Viewer),        span: None },
    Rpc { path: "/grpc.health.v1.Health/Watch",                access: Role(Viewer),        span: None },
    Rpc { path: "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",      access: Role(Viewer), span: None },
    Rpc { path: "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", access: Role(Viewer), span: None },
    Rpc { path: "/lvsmesh.v1.Control/DeclareNodeDown",         access: Role(Admin),         span: Some("api.node_down") },
    Rpc { path: "/lvsmesh.internal.v1.Peer/PreviewDetails",    access: Member,              span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/TryChange",         access: DirectorOrLeader,    span: None },
    Rpc { path: "/lvsmesh.v1.Control/RollBackPending",         access: Role(Editor),        span: Some("api.roll_back_pending") },
    Rpc { path: "/lvsmesh.internal.v1.Peer/LastChecks",        access: Member,              span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/CopyConnections",   access: Director,            span: None },
];

/// The RPCs that a team's login may call besides a viewer's. Their handlers enforce [`Grant::pools`].
const POOL_RPCS: [&str; 3] = [
    "/lvsmesh.v1.Control/Drain",
    "/lvsmesh.v1.Control/SetOverride",
    "/lvsmesh.v1.Control/SyncPool",
];

/// Plain HTTP endpoints for Prometheus on the same port.
const PROMETHEUS_ENDPOINTS: [Rpc; 2] = [
    Rpc { path: "/metrics", access: Role(Viewer), span: None },
    Rpc { path: "/targets", access: Role(Viewer), span: None },
];

pub(crate) fn is_prometheus_endpoint(path: &str) -> bool {
    PROMETHEUS_ENDPOINTS.iter().any(|endpoint| endpoint.path == path)
}

/// The authorization policy of a listener.
#[derive(Clone, Debug)]
pub(crate) enum Authorization {
    /// Accepts callers with a certificate of this fleet. Nodes must also be members.
    Certificates { fleet: String },
    /// Accepts the machine's administrator on the Unix socket, as an admin on a director and as a viewer elsewhere.
    Local {
        id: NodeId,
        name: String,
        /// Used to check whether this node is a director.
        state: watch::Receiver<Applied>,
    },
    /// Accepts all callers (`--insecure`).
    Anybody,
}

struct RequestCredentials<'a> {
    path: &'a str,
    certificate: Option<&'a [u8]>,
    /// The original caller on whose behalf the request claims to be forwarded.
    forwarded_for: Option<ForwardedCaller>,
    claimed_identity: Claim,
    addressed_node: Option<NodeId>,
    /// The calling agent, once it is identified as a member.
    sender: Option<Identified>,
}

impl RequestCredentials<'_> {
    /// Identifies the caller if it acts as an agent, and checks its role.
    fn identify_agent(&mut self, rpc: Rpc, view: &KnownMembers) -> Result<(), CallError> {
        if let Some(expected) = self.addressed_node.filter(|callee| *callee != view.own) {
            return Err(Mismatch::OtherNode { expected, found: view.own }.into());
        }
        match rpc.access {
            IdentifiedByMessage => return Ok(()),
            Role(_) | RoleOrOwn(_) | Node | Anybody if self.forwarded_for.is_none() => {
                return Ok(());
            }
            Role(_) | RoleOrOwn(_) | Node | Anybody | Member | Director | DirectorOrLeader => {}
        }
        let sender = view.identify(&self.claimed_identity)?;
        if !sender.is_member() {
            return Err(Mismatch::Unassigned.into());
        }
        let requires_director = rpc.access == Director
            || (rpc.access == DirectorOrLeader && sender.node != view.leader);
        if requires_director && !sender.is_director() {
            return Err(CallError::NotDirector { action: format!("call {}", rpc.path) });
        }
        self.sender = Some(sender);
        Ok(())
    }
}

impl Authorization {
    /// Wraps a service in the authorization check.
    pub(crate) fn wrap_service<S>(&self, authenticator: Authenticator, inner: S) -> Guarded<S> {
        Guarded {
            authorization: self.clone(),
            authenticator,
            last_rejection_log_minute: Arc::default(),
            inner,
        }
    }

    fn authorize(
        &self,
        call: &mut RequestCredentials<'_>,
        view: &KnownMembers,
    ) -> Result<(Caller, Grant, Rpc), CallError> {
        let (path, certificate) = (call.path, call.certificate);
        let rpc = RPCS
            .into_iter()
            .chain(PROMETHEUS_ENDPOINTS)
            .find(|rpc| rpc.path == path)
            .ok_or_else(|| CallError::NoSuchCall { path: path.to_owned() })?;

        let fleet = match self {
            Self::Certificates { fleet } => fleet,
            Self::Anybody => {
                call.identify_agent(rpc, view)?;
                return Ok((Caller::Unverified, Grant::of_role(Admin), rpc));
            }
            Self::Local { id, name, state } => {
                return authorize_local(rpc, *id, name, &state.borrow().state)
                    .map(|grant| (Caller::Local(name.clone()), grant, rpc));
            }
        };
        let certificate = match certificate {
            Some(certificate) => certificate,
            None if rpc.access == Anybody => {
                return Ok((Caller::Stranger, Grant::of_role(Viewer), rpc));
            }
            None => return Err(CallError::NoCertificate),
        };
        let peer = Peer::from_der(certificate).map_err(CallError::NoIdentity)?;
        if peer.fleet != *fleet {
            return Err(CallError::OtherFleet { fleet: fleet.clone(), peer });
        }
        let grant = match peer.kind {
            PeerKind::Operator(role) => {
                authorize_operator(rpc, role, &peer, certificate, &view.state)
            }
            PeerKind::Node => {
                call.claimed_identity.certificate = Some(node_certificate(&peer, certificate));
                authorize_node(rpc, call, &peer, view)
            }
        };
        grant.map(|grant| (Caller::Certified(peer), grant, rpc))
    }
}

/// Authorizes a caller on the node's Unix socket.
fn authorize_local(rpc: Rpc, id: NodeId, name: &str, state: &State) -> Result<Grant, CallError> {
    let member = state.member(id);
    let role = if member.is_some_and(model::Member::is_director) { Admin } else { Viewer };
    match rpc.grant_for_role(role, member.map(|_| name)) {
        Ok(grant) => grant.ok_or_else(|| CallError::NoSuchCall { path: rpc.path.to_owned() }),
        Err(_) if member.is_none() => {
            Err(CallError::NoMember(NonMember::removed(id, state.fleet())))
        }
        Err(needed) => Err(CallError::Role {
            who: format!("root on real server {name}"),
            role,
            needed,
            hint: "run it as root on a director, or with an operator's certificate".to_owned(),
        }),
    }
}

/// Authorizes a caller with an operator certificate.
fn authorize_operator(
    rpc: Rpc,
    role: OperatorRole,
    peer: &Peer,
    certificate: &[u8],
    state: &State,
) -> Result<Grant, CallError> {
    // Check expiry on every request, because connections and resumed TLS sessions outlive the handshake.
    if has_expired(certificate, unix_ms()) {
        return Err(CallError::Expired { peer: peer.clone() });
    }
    // With the built-in CA, a certificate's key is on record until it is revoked.
    let record = fingerprint_of(certificate).and_then(|key| state.operators().of_key(&key));
    if !state.join_tokens().are_unused() && record.is_none() {
        return Err(CallError::Withdrawn { peer: peer.clone() });
    }
    if let Some(pools) = record.and_then(|it| it.pools.as_ref())
        && let Some(result) = authorize_team(rpc, &peer.to_string(), pools)
    {
        return result;
    }
    let is_implied_admin = !state.rules().defaults_to_viewer && !names_role(certificate);
    let role = if is_implied_admin { Admin } else { role };
    match rpc.grant_for_role(role, None) {
        Ok(Some(grant)) => Ok(grant),
        Ok(None) if rpc.access == Anybody => Ok(Grant::of_role(role)),
        Ok(None) => Err(CallError::Denied { path: rpc.path.to_owned(), peer: peer.clone() }),
        Err(needed) => Err(insufficient_role_error(peer.to_string(), role, needed, state)),
    }
}

/// Authorizes a login that is limited to `pools`. Returns `None` for agent-to-agent RPCs.
fn authorize_team(rpc: Rpc, who: &str, pools: &PoolScope) -> Option<Result<Grant, CallError>> {
    let (Role(needed) | RoleOrOwn(needed)) = rpc.access else { return None };
    if needed == Viewer || POOL_RPCS.contains(&rpc.path) {
        return Some(Ok(Grant { pools: Some(pools.clone()), ..Grant::of_role(Viewer) }));
    }
    Some(Err(CallError::Role {
        who: format!("outside the pools {pools}, {who}"),
        role: Viewer,
        needed,
        hint: "this login may only drain, override and push the real servers of its pools"
            .to_owned(),
    }))
}

/// Authorizes a node's agent, which may be forwarding another caller's request.
fn authorize_node(
    rpc: Rpc,
    call: &mut RequestCredentials<'_>,
    peer: &Peer,
    view: &KnownMembers,
) -> Result<Grant, CallError> {
    call.identify_agent(rpc, view)?;
    let (state, forwarded_for) = (&view.state, call.forwarded_for.take());
    // Clients such as Prometheus may use a node's certificate, and send no fleet ID.
    let identify_by_certificate = || {
        view.identify_node(None, call.claimed_identity.certificate.as_ref())
            .ok()
            .filter(|it| it.is_member())
    };
    let member = call.sender.or_else(identify_by_certificate);
    if member.is_none() && matches!(rpc.access, Role(_) | RoleOrOwn(_)) {
        return Err(CallError::Stranger { peer: peer.clone() });
    }
    // With the built-in CA, operators connect to directors, so a role that a real server forwards is not trusted.
    let is_trusted_forwarder =
        state.join_tokens().are_unused() || member.is_some_and(Identified::is_director);
    if let Some(ForwardedCaller { author, pools: Some(pools), .. }) = &forwarded_for
        && let Some(result) = authorize_team(rpc, author, pools)
    {
        let may_forward = is_trusted_forwarder || rpc.access == Role(Viewer);
        return if may_forward {
            result
        } else {
            Err(CallError::NoOperator { peer: peer.clone() })
        };
    }
    let role = forwarded_for.as_ref().map_or(Viewer, |forwarded_for| forwarded_for.role);
    let (role, own_node) = match role {
        Viewer => (Viewer, member.map(|_| peer.name.as_str())),
        role if is_trusted_forwarder => (role, None),
        Operator | Editor | Admin => (Viewer, None),
    };
    match (rpc.grant_for_role(role, own_node), forwarded_for) {
        (Ok(grant), _) => Ok(grant.unwrap_or(Grant::of_role(role))),
        (Err(needed), Some(ForwardedCaller { author, role, .. })) if is_trusted_forwarder => {
            Err(insufficient_role_error(author, role, needed, state))
        }
        (Err(_), _) => Err(CallError::NoOperator { peer: peer.clone() }),
    }
}

/// Builds the error for a caller whose role is too low.
pub(crate) fn insufficient_role_error(
    who: String,
    role: OperatorRole,
    needed: OperatorRole,
    state: &State,
) -> CallError {
    let hint = match state.join_tokens().are_unused() {
        true => {
            format!("this operation needs a client certificate with the URI {}", role_uri(needed))
        }
        false => "run it as root on a director".to_owned(),
    };
    CallError::Role { who, role, needed, hint }
}

impl Rpc {
    /// Returns what a caller with `role` may do with this RPC. If the role is too low, the grant is limited to
    /// `own_node` where the RPC allows that. Returns `None` for agent-to-agent RPCs.
    ///
    /// # Errors
    ///
    /// If access is denied, returns the role that the RPC requires.
    fn grant_for_role(
        self,
        role: OperatorRole,
        own_node: Option<&str>,
    ) -> Result<Option<Grant>, OperatorRole> {
        match (self.access, own_node) {
            (Role(needed) | RoleOrOwn(needed), _) if role >= needed => {
                Ok(Some(Grant::of_role(role)))
            }
            (RoleOrOwn(_), Some(node)) => {
                Ok(Some(Grant { only: Some(node.to_owned()), ..Grant::of_role(role) }))
            }
            (Role(needed) | RoleOrOwn(needed), _) => Err(needed),
            (Member | Director | DirectorOrLeader | IdentifiedByMessage | Node | Anybody, _) => {
                Ok(None)
            }
        }
    }
}

/// Lists the permissions on the `Control` service for a caller with `role` that may also act on `own_node`, or on the
/// real servers of `pools`.
pub(crate) fn permissions(
    role: OperatorRole,
    own_node: Option<&str>,
    pools: Option<&PoolScope>,
) -> Vec<v1::Permission> {
    let permission = |rpc: Rpc| {
        let call = rpc.path.strip_prefix("/lvsmesh.v1.Control/")?;
        let (Role(needed) | RoleOrOwn(needed)) = rpc.access else { return None };
        let grant = rpc.grant_for_role(role, own_node).ok().flatten();
        let pools = pools.filter(|_| POOL_RPCS.contains(&rpc.path));
        Some(v1::Permission {
            call: call.to_owned(),
            role: needed.to_string(),
            allowed: grant.is_some() || pools.is_some(),
            only: grant.and_then(|grant| grant.only).unwrap_or_default(),
            pools: pools.map_or_default(ToString::to_string),
        })
    };
    RPCS.into_iter().filter_map(permission).collect()
}

/// A service wrapped in the authorization check.
#[derive(Clone, Debug)]
pub(crate) struct Guarded<S> {
    authorization: Authorization,
    authenticator: Authenticator,
    /// The minute in which a rejected agent was last logged. Limits logging, because agents retry several times a
    /// second.
    last_rejection_log_minute: Arc<AtomicU64>,
    inner: S,
}

impl<S, B, R> Service<Request<B>> for Guarded<S>
where
    S: Service<Request<B>, Response = Response<R>>,
    S::Future: Send + 'static,
    S::Error: 'static,
    R: Default + Send + 'static,
{
    type Response = Response<R>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        let view = self.authenticator.known_members();
        let (decision, claim, sender) = {
            let certificates = request
                .extensions()
                .get::<TlsConnectInfo<TcpConnectInfo>>()
                .and_then(TlsConnectInfo::peer_certs);
            let leaf = certificates.as_ref().and_then(|chain| chain.first());
            let headers = request.headers();
            let forwarded_for = ForwardedCaller::from_headers(headers);
            let mut call = RequestCredentials {
                path: request.uri().path(),
                certificate: leaf.map(CertificateDer::as_ref),
                forwarded_for: forwarded_for.as_ref().ok().cloned().flatten(),
                claimed_identity: read_claimed_identity(headers),
                addressed_node: read_callee(headers),
                sender: None,
            };
            let decision =
                forwarded_for.and_then(|_| self.authorization.authorize(&mut call, &view));
            (decision, call.claimed_identity, call.sender)
        };
        let (caller, grant, rpc) = match decision {
            Ok(decision) => decision,
            Err(refusal) => {
                let minute = unix_ms() / 60_000;
                if !matches!(refusal, CallError::Unidentified(_))
                    || self.last_rejection_log_minute.swap(minute, Ordering::Relaxed) != minute
                {
                    let node = claim.certificate.map(|certificate| certificate.name);
                    tracing::warn!(path = request.uri().path(), node, %refusal, "request denied");
                }
                let mut response = Status::from(refusal).into_http();
                // gRPC errors have HTTP status 200, which Prometheus would treat as an empty scrape.
                if is_prometheus_endpoint(request.uri().path()) {
                    *response.status_mut() = StatusCode::FORBIDDEN;
                }
                return Box::pin(async { Ok(response) });
            }
        };
        request.extensions_mut().insert(caller);
        request.extensions_mut().insert(grant);
        request.extensions_mut().insert(claim);
        if let Some(sender) = sender {
            request.extensions_mut().insert(sender);
        }
        let mut identity = HeaderMap::new();
        write_identity_headers(&view, &mut identity);
        let span = rpc.span.map_or_else(Span::none, |name| server_span(name, &request));
        let call = self.inner.call(request);
        Box::pin(
            async {
                let mut response = call.await?;
                response.headers_mut().extend(identity);
                record_grpc_status(&response);
                Ok(response)
            }
            .instrument(span),
        )
    }
}

/// Creates the server span of a request, as a child of the caller's span.
fn server_span<B>(name: &'static str, request: &Request<B>) -> Span {
    let span = info_span!(
        "api.call",
        otel.name = name,
        otel.kind = "server",
        otel.status_code = field::Empty,
        rpc.system.name = "grpc",
        rpc.method = request.uri().path().trim_start_matches('/'),
        rpc.response.status_code = field::Empty,
    );
    let traceparent = request.headers().get("traceparent").and_then(|value| value.to_str().ok());
    propagate::set_parent(&span, traceparent.unwrap_or_default());
    span
}

/// Records the call's status in the span. A handler's error is a "trailers-only" response, which has it in the headers.
fn record_grpc_status<R>(response: &Response<R>) {
    let code = Status::from_header_map(response.headers()).map_or(Code::Ok, |it| it.code());
    let span = Span::current();
    span.record("rpc.response.status_code", status_code_name(code));
    if code != Code::Ok {
        span.record("otel.status_code", "ERROR");
    }
}

/// Returns the name that gRPC's specification gives to `code`.
const fn status_code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "CANCELLED",
        Code::Unknown => "UNKNOWN",
        Code::InvalidArgument => "INVALID_ARGUMENT",
        Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        Code::NotFound => "NOT_FOUND",
        Code::AlreadyExists => "ALREADY_EXISTS",
        Code::PermissionDenied => "PERMISSION_DENIED",
        Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
        Code::FailedPrecondition => "FAILED_PRECONDITION",
        Code::Aborted => "ABORTED",
        Code::OutOfRange => "OUT_OF_RANGE",
        Code::Unimplemented => "UNIMPLEMENTED",
        Code::Internal => "INTERNAL",
        Code::Unavailable => "UNAVAILABLE",
        Code::DataLoss => "DATA_LOSS",
        Code::Unauthenticated => "UNAUTHENTICATED",
    }
}

#[cfg(test)]
mod tests;
