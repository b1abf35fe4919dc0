//! Who may call what: one table, and the layer that checks every call against it before the handler runs.
//!
//! *In*: the path of a call and the certificate of the caller. *Out*: a [`Caller`] among the request's extensions and a span around the
//! handler, or a refusal.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::{Request, Response, StatusCode};
use lvsmesh_core::model::{self, NodeId};
use lvsmesh_core::pki::operators::OperatorRole;
use lvsmesh_core::state::State;
use lvsmesh_proto::v1;
use tokio::sync::watch;
use tonic::Status;
use tonic::transport::CertificateDer;
use tonic::transport::server::{TcpConnectInfo, TlsConnectInfo};
use tower::{Layer, Service};
use tracing::{Instrument, Span, field, info_span};

use Access::{Anybody, Node, Role, RoleOrOwn};
use OperatorRole::{Admin, Editor, Operator, Viewer};

use crate::fleet::call_error::CallError;
use crate::fleet::leader_forwarding::ForwardedCaller;
use crate::fleet::removal_detection::NonMember;
use crate::raft::Applied;
use crate::telemetry::propagate;
use crate::tls::fingerprint::fingerprint_of;
use crate::tls::peer_identity::{Caller, Grant, Peer, PeerKind, role_uri};

/// Who may call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Operators of that role or a higher one, and members that pass on what such an operator asked of them. Of its own accord a node only looks.
    Role(OperatorRole),
    /// The same; and any member, for what belongs to its own machine alone.
    RoleOrOwn(OperatorRole),
    /// Members of the fleet.
    Member,
    /// Nodes, also those that are no members, or not yet: they are told that they were removed, or join.
    Node,
    /// Machines that are to become nodes, or whose certificates have ended: they need not show one. The call itself asks for another proof.
    Anybody,
}

/// An RPC and who may call it.
#[derive(Clone, Copy, Debug)]
pub struct Rpc {
    /// As in the HTTP/2 path: `/PACKAGE.SERVICE/METHOD`.
    pub path: &'static str,
    /// Who may call it.
    pub access: Access,
    /// Name of the span around its handler; `None` for calls that would only be noise in a trace.
    pub span: Option<&'static str>,
}

/// Every RPC there is, with the least role that may call it. One that is not here is refused.
#[rustfmt::skip]
pub const RPCS: [Rpc; 70] = [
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
    Rpc { path: "/lvsmesh.internal.v1.Peer/Raft",              access: Node,                span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Join",              access: Node,                span: Some("api.join") },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Report",            access: Access::Member,              span: Some("api.report") },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Self",              access: Node,                span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/WatchSelf",         access: Access::Member,      span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/StatusReports",     access: Access::Member,      span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Greet",             access: Node,                span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Announce",          access: Access::Member,              span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Compare",           access: Access::Member,              span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Order",             access: Access::Member,              span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Probe",             access: Access::Member,              span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/SecondOpinion",     access: Access::Member,              span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Foresee",           access: Access::Member,              span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Recall",            access: Access::Member,              span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Merge",             access: Access::Member,              span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Resign",            access: Access::Member,              span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/ReportRoutes",      access: Access::Member,              span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/SyncLog",           access: Access::Member,              span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Ping",              access: Access::Member,              span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Rejoin",            access: Access::Member,              span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/HashState",         access: Access::Member,              span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Entrust",           access: Access::Member,              span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/FetchLeaseKey",     access: Access::Member,      span: None },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Enrol",             access: Anybody,             span: Some("api.enrol") },
    Rpc { path: "/lvsmesh.internal.v1.Peer/Renew",             access: Anybody,             span: None },
    Rpc { path: "/grpc.health.v1.Health/Check",                access: Role(Viewer),        span: None },
    Rpc { path: "/grpc.health.v1.Health/Watch",                access: Role(Viewer),        span: None },
    Rpc { path: "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",      access: Role(Viewer), span: None },
    Rpc { path: "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", access: Role(Viewer), span: None },
];

/// What Prometheus gets on the same port, by plain HTTP/2.
const PAGES: [Rpc; 2] = [
    Rpc { path: "/metrics", access: Role(Viewer), span: None },
    Rpc { path: "/targets", access: Role(Viewer), span: None },
];

/// Whose calls are accepted.
#[derive(Clone, Debug)]
pub enum Authorization {
    /// Callers with a certificate of this fleet; of nodes, those that are members.
    Certificates {
        fleet: String,
        /// Who is a member.
        state: watch::Receiver<Applied>,
    },
    /// Of whoever runs this machine, over its socket: an admin on a director, elsewhere a viewer.
    Local {
        /// This node.
        id: NodeId,
        name: String,
        /// Whether it is a director.
        state: watch::Receiver<Applied>,
    },
    /// Anybody's: `--insecure`.
    Anybody,
}

impl Authorization {
    /// `behalf`: for whom the caller says that it asks.
    fn decide(
        &self,
        path: &str,
        certificate: Option<&[u8]>,
        behalf: Option<ForwardedCaller>,
    ) -> Result<(Caller, Grant, Rpc), CallError> {
        let rpc = RPCS
            .into_iter()
            .chain(PAGES)
            .find(|rpc| rpc.path == path)
            .ok_or_else(|| CallError::NoSuchCall { path: path.to_owned() })?;
        let looks = Grant { role: Viewer, only: None };
        let (fleet, state) = match self {
            Self::Certificates { fleet, state } => (fleet, state),
            Self::Anybody => return Ok((Caller::Unverified, Grant { role: Admin, ..looks }, rpc)),
            Self::Local { id, name, state } => {
                return local(rpc, *id, name, &state.borrow().state)
                    .map(|grant| (Caller::Local(name.clone()), grant, rpc));
            }
        };
        let certificate = match certificate {
            Some(certificate) => certificate,
            None if rpc.access == Anybody => return Ok((Caller::Stranger, looks, rpc)),
            None => return Err(CallError::NoCertificate),
        };
        let peer = Peer::from_der(certificate).map_err(CallError::Nobody)?;
        if peer.fleet != *fleet {
            return Err(CallError::OtherFleet { fleet: fleet.clone(), peer });
        }
        let state = Arc::clone(&state.borrow().state);
        let grant = match peer.kind {
            PeerKind::Operator(role) => operator(rpc, role, &peer, certificate, &state),
            PeerKind::Node => node(rpc, behalf, &peer, certificate, &state),
        };
        grant.map(|grant| (Caller::Certified(peer), grant, rpc))
    }
}

/// Whoever runs the machine of that node.
fn local(rpc: Rpc, id: NodeId, name: &str, state: &State) -> Result<Grant, CallError> {
    let member = state.member(id);
    let role = if member.is_some_and(model::Member::is_director) { Admin } else { Viewer };
    let grant = match rpc.grant(role, member.map(|_| name)) {
        Err(_) if member.is_none() => {
            return Err(CallError::NoMember(NonMember::removed(id, state.fleet())));
        }
        Err(needed) => Err(CallError::Role {
            who: format!("root on real server {name}"),
            role,
            needed,
            hint: "run it as root on a director, or with an operator's certificate".to_owned(),
        }),
        Ok(grant) => Ok(grant),
    };
    grant?.ok_or_else(|| CallError::NoSuchCall { path: rpc.path.to_owned() })
}

/// An operator with a certificate.
fn operator(
    rpc: Rpc,
    role: OperatorRole,
    peer: &Peer,
    certificate: &[u8],
    state: &State,
) -> Result<Grant, CallError> {
    // A fleet that made the certificate has its key on record until it is withdrawn.
    let known = || state.operators().of_key(&fingerprint_of(certificate)?);
    if !state.doors().are_unused() && known().is_none() {
        return Err(CallError::Withdrawn { peer: peer.clone() });
    }
    match rpc.grant(role, None) {
        Ok(Some(grant)) => Ok(grant),
        Ok(None) if rpc.access == Anybody => Ok(Grant { role, only: None }),
        Ok(None) => Err(CallError::Denied { path: rpc.path.to_owned(), peer: peer.clone() }),
        Err(needed) => Err(lack(peer.to_string(), role, needed, state)),
    }
}

/// A node's agent, perhaps for somebody who has asked it.
fn node(
    rpc: Rpc,
    behalf: Option<ForwardedCaller>,
    peer: &Peer,
    certificate: &[u8],
    state: &State,
) -> Result<Grant, CallError> {
    let member = state.member_by_name(&peer.name).filter(|member| {
        // Where keys are on record, the name alone does not do: it may be another machine's by now.
        let key = state.doors().key(member.id);
        key.is_none_or(|key| fingerprint_of(certificate) == Some(*key))
    });
    if member.is_none() && !matches!(rpc.access, Node | Anybody) {
        return Err(CallError::Stranger { peer: peer.clone() });
    }
    // In a fleet that makes its own certificates operators ask directors. What else comes from a real server, nobody has asked it for.
    let believed = state.doors().are_unused() || member.is_some_and(model::Member::is_director);
    let role = behalf.as_ref().map_or(Viewer, |behalf| behalf.role);
    let (role, own) = match role {
        Viewer => (Viewer, member.map(|_| peer.name.as_str())),
        role if believed => (role, None),
        Operator | Editor | Admin => (Viewer, None),
    };
    match (rpc.grant(role, own), behalf) {
        (Ok(grant), _) => Ok(grant.unwrap_or(Grant { role, only: None })),
        (Err(needed), Some(ForwardedCaller { author, role })) if believed => {
            Err(lack(author, role, needed, state))
        }
        (Err(_), _) => Err(CallError::NoOperator { peer: peer.clone() }),
    }
}

/// Their role is not enough.
fn lack(who: String, role: OperatorRole, needed: OperatorRole, state: &State) -> CallError {
    let hint = match state.doors().are_unused() {
        true => {
            format!("this operation needs a client certificate with the URI {}", role_uri(needed))
        }
        false => "run it as root on a director".to_owned(),
    };
    CallError::Role { who, role, needed, hint }
}

impl Rpc {
    /// Whether somebody of that role may call it, or if not, a machine for itself. `None`: it is for agents, whatever the role.
    ///
    /// # Errors
    ///
    /// The role that is needed.
    fn grant(self, role: OperatorRole, own: Option<&str>) -> Result<Option<Grant>, OperatorRole> {
        match (self.access, own) {
            (Role(needed) | RoleOrOwn(needed), _) if role >= needed => {
                Ok(Some(Grant { role, only: None }))
            }
            (RoleOrOwn(_), Some(node)) => Ok(Some(Grant { role, only: Some(node.to_owned()) })),
            (Role(needed) | RoleOrOwn(needed), _) => Err(needed),
            (Access::Member | Node | Anybody, _) => Ok(None),
        }
    }
}

/// What somebody of that role may call of the service `Control`, and a machine for itself.
pub(super) fn permissions(role: OperatorRole, own: Option<&str>) -> Vec<v1::Permission> {
    let permission = |rpc: Rpc| {
        let call = rpc.path.strip_prefix("/lvsmesh.v1.Control/")?;
        let (Role(needed) | RoleOrOwn(needed)) = rpc.access else { return None };
        let grant = rpc.grant(role, own).ok().flatten();
        Some(v1::Permission {
            call: call.to_owned(),
            role: needed.to_string(),
            allowed: grant.is_some(),
            only: grant.and_then(|grant| grant.only).unwrap_or_default(),
        })
    };
    RPCS.into_iter().filter_map(permission).collect()
}

impl<S> Layer<S> for Authorization {
    type Service = Guarded<S>;

    fn layer(&self, inner: S) -> Guarded<S> {
        Guarded { authority: self.clone(), inner }
    }
}

/// A service behind the table.
#[derive(Clone, Debug)]
pub struct Guarded<S> {
    authority: Authorization,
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
        let decision = {
            let certificates = request
                .extensions()
                .get::<TlsConnectInfo<TcpConnectInfo>>()
                .and_then(TlsConnectInfo::peer_certs);
            let leaf = certificates.as_ref().and_then(|chain| chain.first());
            let behalf = ForwardedCaller::of(request.headers());
            self.authority.decide(request.uri().path(), leaf.map(CertificateDer::as_ref), behalf)
        };
        let (caller, grant, rpc) = match decision {
            Ok(decision) => decision,
            Err(refusal) => {
                tracing::warn!(path = request.uri().path(), %refusal, "request denied");
                let mut response = Status::from(refusal).into_http();
                // gRPC refuses with 200, which Prometheus would take for an empty page.
                if PAGES.iter().any(|page| page.path == request.uri().path()) {
                    *response.status_mut() = StatusCode::FORBIDDEN;
                }
                return Box::pin(async { Ok(response) });
            }
        };
        request.extensions_mut().insert(caller);
        request.extensions_mut().insert(grant);
        let span = rpc.span.map_or_else(Span::none, |name| server_span(name, &request));
        let call = self.inner.call(request);
        Box::pin(
            async {
                let response = call.await?;
                note_outcome(&response);
                Ok(response)
            }
            .instrument(span),
        )
    }
}

/// The span of one call, a child of the caller's.
fn server_span<B>(name: &'static str, request: &Request<B>) -> Span {
    let span = info_span!(
        "api.call",
        otel.name = name,
        otel.kind = "server",
        otel.status_code = field::Empty,
        rpc.system = "grpc",
        rpc.grpc.status_code = field::Empty,
    );
    let traceparent = request.headers().get("traceparent").and_then(|value| value.to_str().ok());
    propagate::set_parent(&span, traceparent.unwrap_or_default());
    span
}

/// A call that fails before its first message has its status among the headers (gRPC's "trailers only").
fn note_outcome<R>(response: &Response<R>) {
    if let Some(status) = Status::from_header_map(response.headers())
        && status.code() != tonic::Code::Ok
    {
        Span::current()
            .record("rpc.grpc.status_code", i32::from(status.code()))
            .record("otel.status_code", "ERROR");
    }
}

// Names of earlier releases.
#[doc(hidden)]
pub use Authorization as Authority;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use lvsmesh_core::pki::join_tokens::JoinTokens;
    use prost::Message;
    use x509_parser::pem::Pem;

    use super::*;
    use crate::fixtures::{LVS_1, TestFleet, WEB_1};
    use crate::tls::credentials::tests::Authority as Issuer;

    /// The path of every RPC in the protos, ours and gRPC's own.
    fn declared() -> BTreeSet<String> {
        let protos = [
            lvsmesh_proto::DESCRIPTORS,
            tonic_health::pb::FILE_DESCRIPTOR_SET,
            tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
            tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
        ];
        let files: Vec<_> = protos
            .iter()
            .flat_map(|set| prost_types::FileDescriptorSet::decode(*set).unwrap().file)
            .collect();
        let services = files
            .iter()
            .flat_map(|file| file.service.iter().map(move |service| (file.package(), service)));
        let paths = services.flat_map(|(package, service)| {
            let path = move |method: &str| format!("/{package}.{}/{method}", service.name());
            service.method.iter().map(move |method| path(method.name()))
        });
        paths.collect()
    }

    fn der(issuer: &Issuer, uris: &[&str]) -> Vec<u8> {
        let files = issuer.issue("caller", uris, &[]);
        let pem = std::fs::read(files.cert).unwrap();
        Pem::iter_from_buffer(&pem).next().unwrap().unwrap().contents
    }

    fn passed_on(role: OperatorRole) -> Option<ForwardedCaller> {
        Some(ForwardedCaller { author: "operator/ada".into(), role })
    }

    #[test]
    fn every_rpc_of_the_protocol_has_a_role_and_no_other_does() {
        let listed = RPCS.iter().map(|rpc| rpc.path.to_owned()).collect::<BTreeSet<_>>();
        assert!(listed.len() >= 14, "{listed:?}");
        assert_eq!(declared(), listed);
    }

    #[test]
    fn each_role_calls_what_it_says_and_nothing_else() {
        /// The least role for each call that operators have. A new call needs a line here, and thought.
        const LEAST: &str = "
            viewer:   Get Plan Status WatchTraffic Explain History ListEvents WatchEvents Watch Version ListIpvs ListIpvsConnections GetIpvsConfig Examine Describe ListCertificates WhoAmI OpenPage Trace GetUpgrade
            operator: Drain DrainDirector SetOverride Failover ZeroIpvs
            editor:   Apply ApplyOnTrial Confirm RestoreIpvs SyncPool
            admin:    RemoveNode ForceRemoveNode SaveSnapshot CreateToken ListTokens RevokeToken RotateAuthority CreateOperator ListOperators RevokeOperator FinalizeUpgrade
        ";
        let least = |path: &str| {
            if path.starts_with("/grpc.") {
                return Some(Viewer);
            }
            let call = path.strip_prefix("/lvsmesh.v1.Control/")?;
            let line = LEAST.lines().find(|line| line.split(' ').any(|word| word == call));
            let line = line.unwrap_or_else(|| panic!("nobody has said who may call {call}"));
            OperatorRole::named(line.trim().split(':').next().unwrap())
        };
        let (fleet, issuer) = (TestFleet::new(), Issuer::new());
        let (_state, state) = watch::channel(fleet.applied());
        let authority = Authorization::Certificates { fleet: "blue".into(), state };
        let ada = "spiffe://blue/operator/ada";
        let node = der(&issuer, &["spiffe://blue/node/lvs-1"]);
        let whole = der(&issuer, &[ada]);
        for role in OperatorRole::ALL {
            let own = der(&issuer, &[ada, &role_uri(role)]);
            for path in declared() {
                let allowed = least(&path).is_some_and(|least| role >= least);
                let doors = path.ends_with("/Enrol") || path.ends_with("/Renew");
                let decision = authority.decide(&path, Some(&own), None);
                assert_eq!(decision.is_ok(), allowed || doors, "{role} calls {path}");
                if least(&path).is_none() {
                    continue;
                }
                if let Err(refusal) = decision {
                    let least = least(&path).unwrap();
                    let text = format!(
                        "operator/ada has the role {role}, but this operation requires the role {least}"
                    );
                    assert_eq!(refusal.to_string(), text);
                }
                // The leader judges again what another agent has let through.
                let decision = authority.decide(&path, Some(&node), passed_on(role));
                let own = decision.as_ref().is_ok_and(|(_, grant, _)| grant.only.is_some());
                assert_eq!(
                    decision.is_ok() && !own,
                    allowed,
                    "{role} calls {path} by way of lvs-1"
                );
                assert!(authority.decide(&path, Some(&whole), None).is_ok(), "it names no role");
            }
        }
        for wrong in ["lvsmesh:role/boss", "lvsmesh:viewer", "LVSMESH:role/admin"] {
            let decision = authority.decide(
                "/lvsmesh.v1.Control/Get",
                Some(&der(&issuer, &[ada, wrong])),
                None,
            );
            assert!(matches!(decision, Err(CallError::Nobody(_))), "{wrong}: {decision:?}");
        }
    }

    #[test]
    fn peers_call_what_is_between_agents_and_operators_do_not() {
        let issuer = Issuer::new();
        let der = |uri: &str| der(&issuer, &[uri]);
        let fleet = TestFleet::new();
        let (sender, state) = watch::channel(fleet.applied());
        let authority = Authorization::Certificates { fleet: "web".into(), state };
        let (control, peer) = ("/lvsmesh.v1.Control/Apply", "/lvsmesh.internal.v1.Peer/Join");

        let (look, report) = ("/lvsmesh.v1.Control/Status", "/lvsmesh.internal.v1.Peer/Report");
        #[rustfmt::skip]
        let cases = [
            // who                             calls                        gets
            ("spiffe://web/operator/ada",      control,                     None),
            ("spiffe://web/operator/ada",      look,                        None),
            ("spiffe://web/node/lvs-1",        look,                        None),
            ("spiffe://web/node/lvs-1",        control,                     Some(tonic::Code::PermissionDenied)),
            ("spiffe://web/node/gone",         look,                        Some(tonic::Code::PermissionDenied)),
            ("spiffe://web/node/gone",         peer,                        None),
            ("spiffe://web/node/gone",         report,                      Some(tonic::Code::PermissionDenied)),
            ("spiffe://web/node/lvs-1",        report,                      None),
            ("spiffe://web/operator/ada",      report,                      Some(tonic::Code::PermissionDenied)),
            ("spiffe://web/node/lvs-1",        peer,                        None),
            ("spiffe://web/operator/ada",      peer,                        Some(tonic::Code::PermissionDenied)),
            ("spiffe://mail/node/lvs-1",       peer,                        Some(tonic::Code::PermissionDenied)),
            ("spiffe://mail/operator/ada",     control,                     Some(tonic::Code::PermissionDenied)),
            ("https://example.com/",           control,                     Some(tonic::Code::Unauthenticated)),
            ("spiffe://web/node/lvs-1",        "/lvsmesh.v1.Control/Nope",  Some(tonic::Code::Unimplemented)),
        ];
        for (uri, path, code) in cases {
            let decision = authority.decide(path, Some(&der(uri)), None);
            let refused = decision.err().map(|refusal| Status::from(refusal).code());
            assert_eq!(refused, code, "{uri} calls {path}");
        }
        // What an operator asked another agent for.
        for (uri, refused) in [("spiffe://web/node/lvs-1", false), ("spiffe://web/node/gone", true)]
        {
            assert_eq!(
                authority.decide(control, Some(&der(uri)), passed_on(Admin)).is_err(),
                refused,
                "{uri}"
            );
        }
        // The machine that had the name before has another key than the one on record.
        let (own, other) = (der("spiffe://web/node/lvs-1"), der("spiffe://web/node/lvs-1"));
        let mut doors = JoinTokens::default();
        doors.keep(LVS_1, fingerprint_of(&own).unwrap());
        let known = Arc::new(fleet.state.clone().with_doors(doors));
        sender.send_modify(|applied| applied.state = known);
        assert!(authority.decide(look, Some(&own), None).is_ok());
        assert!(authority.decide(control, Some(&own), passed_on(Admin)).is_ok());
        let server = der("spiffe://web/node/web-1");
        assert!(authority.decide(look, Some(&server), passed_on(Admin)).is_ok());
        let decision = authority.decide(control, Some(&server), passed_on(Admin));
        assert!(matches!(decision, Err(CallError::NoOperator { .. })), "{decision:?}");
        let decision = authority.decide(look, Some(&other), None);
        assert!(matches!(decision, Err(CallError::Stranger { .. })), "{decision:?}");
        // A real server's certificate is good for its own machine, and to look at what is no secret.
        let calls = RPCS.iter().filter(|rpc| !rpc.path.starts_with("/lvsmesh.internal."));
        let lookers = calls.clone().filter(|rpc| rpc.access == Role(Viewer)).count();
        for role in OperatorRole::ALL {
            let calls = calls.clone();
            let decide = |rpc: &Rpc| authority.decide(rpc.path, Some(&server), passed_on(role));
            let grants = calls.filter_map(|rpc| decide(rpc).ok()).map(|(_, grant, _)| grant.only);
            let (own, all): (Vec<_>, Vec<_>) = grants.partition(Option::is_some);
            assert_eq!((all.len(), own.len()), (lookers, usize::from(role == Viewer)), "{role}");
        }
        let decision = authority.decide(control, None, None);
        assert!(matches!(decision, Err(CallError::NoCertificate)), "{decision:?}");
        // A machine that was removed learns that, or joins again. Nothing else is open to it.
        let gone = der("spiffe://web/node/gone");
        let open = RPCS
            .iter()
            .filter(|rpc| authority.decide(rpc.path, Some(&gone), passed_on(Admin)).is_ok());
        let open = open.filter_map(|rpc| rpc.path.rsplit('/').next()).collect::<Vec<_>>();
        assert_eq!(open, ["Raft", "Join", "Self", "Greet", "Enrol", "Renew"]);
        for rpc in RPCS {
            let let_in = authority.decide(rpc.path, None, passed_on(Admin)).is_ok();
            let doors = ["Enrol", "Renew"].iter().any(|call| rpc.path.ends_with(call));
            assert_eq!(let_in, doors, "{} without a certificate", rpc.path);
        }
        let (caller, ..) = Authorization::Anybody.decide(peer, None, None).unwrap();
        assert_eq!(caller, Caller::Unverified);
    }

    #[test]
    fn root_rules_the_fleet_from_a_director_and_looks_at_it_from_a_real_server() {
        let fleet = TestFleet::new();
        let (_state, state) = watch::channel(fleet.applied());
        let on =
            |id, name: &str| Authorization::Local { id, name: name.into(), state: state.clone() };
        #[rustfmt::skip]
        let cases = [
            // where                calls                                gets
            (on(LVS_1, "lvs-1"),    "/lvsmesh.v1.Control/Apply",         None),
            (on(LVS_1, "lvs-1"),    "/lvsmesh.v1.Control/Status",        None),
            (on(LVS_1, "lvs-1"),    "/lvsmesh.internal.v1.Peer/Report",  Some(tonic::Code::Unimplemented)),
            (on(WEB_1, "web-1"),    "/lvsmesh.v1.Control/Apply",         Some(tonic::Code::PermissionDenied)),
            (on(WEB_1, "web-1"),    "/lvsmesh.v1.Control/Status",        None),
            (on(WEB_1, "web-1"),    "/lvsmesh.v1.Control/Drain",         None),
            (on(WEB_1, "web-1"),    "/lvsmesh.v1.Control/SaveSnapshot",  Some(tonic::Code::PermissionDenied)),
            (on(NodeId(9), "gone"), "/lvsmesh.v1.Control/Apply",         Some(tonic::Code::FailedPrecondition)),
            (on(NodeId(9), "gone"), "/lvsmesh.v1.Control/Status",        None),
        ];
        for (authority, path, code) in cases {
            // What a caller says of itself counts for nothing here.
            for behalf in [None, passed_on(Admin)] {
                let decision = authority.decide(path, None, behalf);
                let refused = decision.err().map(|refusal| Status::from(refusal).code());
                assert_eq!(refused, code, "{authority:?} {path}");
            }
        }
    }
}
