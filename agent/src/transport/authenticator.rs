//! Adds this node's identity to every request and response between agents, and verifies the peer's identity with
//! [`lvsmesh_core::fleet::peer_identity`].

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Request, Response};
use lvsmesh_core::fleet::peer_identity::{Claim, KnownMembers, Mismatch};
use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_core::state::State;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::{BoxError, Service, ServiceExt as _};

use super::peer_error::{PeerError, PeerErrorKind};
use super::routed_channel::RoutedChannel;
use crate::tls::peer_identity::{Peer, PeerKind, node_certificate};

const FLEET_ID_HEADER: &str = "lvsmesh-fleet-id";
const NODE_HEADER: &str = "lvsmesh-node";
const EPOCH_HEADER: &str = "lvsmesh-epoch";
const CALLEE_HEADER: &str = "lvsmesh-to";

/// Verifies peers against this node's current view of its fleet.
#[derive(Clone)]
pub(crate) struct Authenticator(Arc<dyn Fn() -> KnownMembers + Send + Sync>);

impl fmt::Debug for Authenticator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Authenticator")
    }
}

impl Authenticator {
    pub(crate) fn new(view: impl Fn() -> KnownMembers + Send + Sync + 'static) -> Self {
        Self(Arc::new(view))
    }

    /// Creates an authenticator with a fixed view, for commands that read the state from disk while the agent is
    /// stopped.
    pub(crate) fn offline(own: NodeId, epoch: u64, state: State) -> Self {
        let view = KnownMembers { own, epoch, state: Arc::new(state), ..KnownMembers::default() };
        Self::new(move || view.clone())
    }

    pub(crate) fn known_members(&self) -> KnownMembers {
        (self.0)()
    }

    /// Checks a server's certificate, before any request is sent to it.
    pub(super) fn check_server(
        &self,
        expected: Option<NodeId>,
        der: &[u8],
    ) -> Result<(), BoxError> {
        let (view, peer) = (self.known_members(), Peer::from_der(der)?);
        let other_node = |message| PeerError { kind: PeerErrorKind::OtherNode, message }.into();
        if peer.kind != PeerKind::Node || peer.fleet != view.state.fleet() {
            let message = format!("{peer} of fleet `{}` answers at that address", peer.fleet);
            return Err(other_node(message));
        }
        let identified = view.identify_node(expected, Some(&node_certificate(&peer, der)));
        identified.map(drop).map_err(|mismatch| {
            other_node(format!("{peer} answers at that address, but {mismatch}"))
        })
    }
}

/// The target of an RPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Callee {
    pub(crate) address: SocketAddr,
    /// The expected node. `None` accepts any member at the address, for RPCs whose handler checks that it is the leader
    /// or the intended real server.
    pub(crate) node: Option<NodeId>,
}

impl From<&Member> for Callee {
    fn from(member: &Member) -> Self {
        Self { address: member.grpc, node: Some(member.id) }
    }
}

impl From<SocketAddr> for Callee {
    fn from(address: SocketAddr) -> Self {
        Self { address, node: None }
    }
}

/// Adds this node's fleet ID and node ID.
pub(crate) fn write_identity_headers(view: &KnownMembers, headers: &mut HeaderMap) {
    headers.insert(NODE_HEADER, view.own.0.into());
    if let Some(id) =
        view.state.fleet_id().and_then(|id| HeaderValue::try_from(id.to_string()).ok())
    {
        headers.insert(FLEET_ID_HEADER, id);
    }
}

/// Returns the identity that the sender claims in the headers.
pub(crate) fn read_claimed_identity(headers: &HeaderMap) -> Claim {
    Claim {
        fleet_id: parse_header(headers, FLEET_ID_HEADER),
        node: parse_header(headers, NODE_HEADER).map(NodeId),
        epoch: parse_header(headers, EPOCH_HEADER),
        certificate: None,
    }
}

/// Returns the node that a request is addressed to.
pub(crate) fn read_callee(headers: &HeaderMap) -> Option<NodeId> {
    parse_header(headers, CALLEE_HEADER).map(NodeId)
}

fn parse_header<T: FromStr>(headers: &HeaderMap, name: &str) -> Option<T> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}

/// A channel to another member.
#[derive(Clone, Debug)]
pub(crate) struct PeerChannel {
    pub(super) channel: RoutedChannel,
    /// Whether calls go to the registered address even while the spare is chosen.
    pub(super) avoids_spare: bool,
    pub(super) authenticator: Option<Authenticator>,
    pub(super) expected_node: Option<NodeId>,
}

impl Service<Request<Body>> for PeerChannel {
    type Response = Response<Body>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Response<Body>, BoxError>>;

    /// Each call waits for the channel of the path that it takes.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let (authenticator, expected) = (self.authenticator.clone(), self.expected_node);
        if let Some(view) = authenticator.as_ref().map(Authenticator::known_members) {
            let headers = request.headers_mut();
            write_identity_headers(&view, headers);
            headers.insert(EPOCH_HEADER, view.epoch.into());
            if let Some(node) = expected {
                headers.insert(CALLEE_HEADER, node.0.into());
            }
        }
        let channel = match self.avoids_spare {
            true => self.channel.registered(),
            false => self.channel.chosen(&mut request),
        };
        Box::pin(async move {
            let response = channel.oneshot(request).await?;
            // Skip the check for an error response: it has no result to use, and its own message is more helpful.
            let failed =
                Status::from_header_map(response.headers()).is_some_and(|it| it.code() != Code::Ok);
            if let Some(authenticator) = authenticator.filter(|_| !failed) {
                let view = authenticator.known_members();
                let claim = read_claimed_identity(response.headers());
                check_responder_identity(&view, expected, &claim).map_err(PeerError::from)?;
            }
            Ok(response)
        })
    }
}

fn check_responder_identity(
    view: &KnownMembers,
    expected: Option<NodeId>,
    claim: &Claim,
) -> Result<(), Mismatch> {
    match expected.zip(view.identify(claim)?.node) {
        Some((expected, found)) if expected != found => {
            Err(Mismatch::OtherNode { expected, found })
        }
        Some(_) | None => Ok(()),
    }
}
