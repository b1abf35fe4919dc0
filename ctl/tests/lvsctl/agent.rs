//! A mock agent with canned responses that records the requests it receives.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};

use lvsmesh_proto::v1::control_server::{Control, ControlServer};
use lvsmesh_proto::v1::{self, StatusResponse};
use tokio::net::TcpListener;
use tokio_stream::Stream;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::{Server, ServerTlsConfig};
use tonic::{Request, Response, Status, Streaming};

use crate::released;
use crate::script::Script;

/// How the mock agent responds.
#[derive(Clone, Debug, Default)]
pub(super) enum Behaviour {
    #[default]
    Healthy,
    /// Responds with every list and optional field populated.
    AllFields,
    NoQuorum,
    /// Reports `rs-1` as unreachable.
    NodeUnreachable,
    /// Fails calls with this status.
    Fails(Box<Status>),
    /// Fails only `Apply` with this status.
    RefusesChanges(Box<Status>),
    Hangs,
}

#[derive(Clone, Debug, Default)]
pub(super) struct MockAgent {
    pub(super) behaviour: Behaviour,
    pub(super) recorded: Arc<Mutex<RecordedRequests>>,
    pub(super) script: Script,
}

#[derive(Debug, Default)]
pub(super) struct RecordedRequests {
    pub(super) call_count: u32,
    pub(super) apply_count: u32,
    pub(super) traceparent: Option<String>,
    pub(super) last_apply: Option<v1::ApplyRequest>,
    /// Confirmation window of the last apply, or 0 if it needed no confirmation.
    pub(super) confirm_within_ms: u64,
    pub(super) zeroed_services: Vec<Option<v1::IpvsService>>,
}

impl MockAgent {
    const fn populates_all_fields(&self) -> bool {
        matches!(self.behaviour, Behaviour::AllFields)
    }

    /// Returns one default item for `Behaviour::AllFields`, and otherwise an empty list.
    fn placeholder_list<T: Default>(&self) -> Vec<T> {
        self.populates_all_fields().then(T::default).into_iter().collect()
    }

    fn record_apply(&self, applied: Option<v1::ApplyRequest>, confirm_within_ms: u64) {
        let mut recorded = self.recorded.lock().unwrap();
        recorded.apply_count += 1;
        (recorded.last_apply, recorded.confirm_within_ms) = (applied, confirm_within_ms);
    }

    async fn respond<Q, A: 'static>(
        &self,
        request: Request<Q>,
        response: A,
    ) -> Result<Response<A>, Status> {
        {
            let mut recorded = self.recorded.lock().unwrap();
            recorded.call_count += 1;
            let header = request.metadata().get("traceparent");
            recorded.traceparent = header.map(|value| value.to_str().unwrap().to_owned());
        }
        if let Some(result) = self.script.take::<A>() {
            return result.map(Response::new);
        }
        match &self.behaviour {
            Behaviour::Healthy
            | Behaviour::AllFields
            | Behaviour::NoQuorum
            | Behaviour::NodeUnreachable
            | Behaviour::RefusesChanges(_) => Ok(Response::new(response)),
            Behaviour::Fails(status) => Err(Status::clone(status)),
            Behaviour::Hangs => std::future::pending().await,
        }
    }
}

#[tonic::async_trait]
impl Control for MockAgent {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<StatusResponse, Status>> + Send>>;

    async fn apply(
        &self,
        request: Request<v1::ApplyRequest>,
    ) -> Result<Response<v1::ApplyResponse>, Status> {
        self.record_apply(Some(request.get_ref().clone()), 0);
        if let Behaviour::RefusesChanges(status) = &self.behaviour {
            return Err(Status::clone(status));
        }
        let changes = vec!["services/web: added".to_owned()];
        self.respond(request, v1::ApplyResponse { revision: 4, changes, ..Default::default() })
            .await
    }

    async fn apply_on_trial(
        &self,
        request: Request<v1::ApplyOnTrialRequest>,
    ) -> Result<Response<v1::ApplyOnTrialResponse>, Status> {
        let v1::ApplyOnTrialRequest { change, confirm_within_ms: left_ms } =
            request.get_ref().clone();
        self.record_apply(change, left_ms);
        let change = Some(v1::ApplyResponse { revision: 4, ..Default::default() });
        let trial = Some(v1::Trial { revision: 4, back_to: 3, left_ms, ..Default::default() });
        self.respond(request, v1::ApplyOnTrialResponse { change, trial }).await
    }

    /// Responds with a plan in which node `rs-2` is too old to report its operations.
    async fn plan(
        &self,
        request: Request<v1::PlanRequest>,
    ) -> Result<Response<v1::PlanResponse>, Status> {
        let what = "add address 192.168.3.100 to lo".to_owned();
        let operation = v1::PlannedOperation { what, kind: "add".into(), ..Default::default() };
        let node = |node: &str| v1::PlannedNode { node: node.into(), ..Default::default() };
        let busy = v1::PlannedNode { operations: vec![operation], count: 1, ..node("rs-1") };
        let old = v1::PlannedNode {
            fault: "its version does not support `lvsctl plan`".into(),
            ..node("rs-2")
        };
        let changes = vec!["services/web: added".to_owned()];
        let nodes = vec![busy, old];
        self.respond(
            request,
            v1::PlanResponse { revision: 4, changes, nodes, ..Default::default() },
        )
        .await
    }

    async fn confirm(
        &self,
        request: Request<v1::ConfirmRequest>,
    ) -> Result<Response<v1::ConfirmResponse>, Status> {
        self.respond(request, v1::ConfirmResponse { revision: 4 }).await
    }

    async fn roll_back_pending(
        &self,
        request: Request<v1::RollBackPendingRequest>,
    ) -> Result<Response<v1::RollBackPendingResponse>, Status> {
        self.respond(request, v1::RollBackPendingResponse { rolled_back: true, revision: 5 }).await
    }

    async fn get(
        &self,
        request: Request<v1::GetRequest>,
    ) -> Result<Response<v1::GetResponse>, Status> {
        // Return the last applied document for any revision.
        let applied = self.recorded.lock().unwrap().last_apply.clone();
        let response = applied.map(|applied| v1::GetResponse {
            revision: 4,
            document: applied.document,
            ..Default::default()
        });
        let cluster_version = lvsmesh_core::version::OLDEST;
        let response = v1::GetResponse { cluster_version, ..response.unwrap_or_default() };
        self.respond(request, response).await
    }

    type WatchTrafficStream =
        Pin<Box<dyn Stream<Item = Result<v1::WatchTrafficResponse, Status>> + Send>>;

    async fn watch_traffic(
        &self,
        request: Request<v1::WatchTrafficRequest>,
    ) -> Result<Response<Self::WatchTrafficStream>, Status> {
        let sample = |unix_ms| {
            let summary = Some(v1::Summary { state: "empty".into(), ..Default::default() });
            let status = StatusResponse { fleet: "blue".into(), summary, ..Default::default() };
            Ok(v1::WatchTrafficResponse { unix_ms, status: Some(status), ..Default::default() })
        };
        let stream: Self::WatchTrafficStream =
            Box::pin(tokio_stream::iter([1000, 3000, 5000].map(sample)));
        self.respond(request, stream).await
    }

    async fn status(
        &self,
        request: Request<v1::StatusRequest>,
    ) -> Result<Response<StatusResponse>, Status> {
        if self.populates_all_fields() {
            return self.respond(request, released::populated_status()).await;
        }
        let quorum = !matches!(self.behaviour, Behaviour::NoQuorum);
        let node = |(name, role): (&str, &str)| v1::NodeStatus {
            name: name.into(),
            roles: vec![role.into()],
            reachable: match self.behaviour {
                Behaviour::NoQuorum => name == "lvs-1",
                Behaviour::NodeUnreachable => name != "rs-1",
                Behaviour::Healthy
                | Behaviour::AllFields
                | Behaviour::Fails(_)
                | Behaviour::RefusesChanges(_)
                | Behaviour::Hangs => true,
            },
            ..Default::default()
        };
        let nodes = [("lvs-2", "director"), ("rs-1", "realserver"), ("lvs-1", "director")];
        let response = StatusResponse {
            fleet: "blue".into(),
            quorum,
            revision: 4,
            nodes: nodes.into_iter().map(node).collect(),
            ..Default::default()
        };
        self.respond(request, response).await
    }

    async fn history(
        &self,
        request: Request<v1::HistoryRequest>,
    ) -> Result<Response<v1::HistoryResponse>, Status> {
        let response = v1::HistoryResponse {
            revisions: self.placeholder_list(),
            acts: self.placeholder_list(),
            stale: false,
        };
        self.respond(request, response).await
    }

    async fn list_events(
        &self,
        request: Request<v1::ListEventsRequest>,
    ) -> Result<Response<v1::ListEventsResponse>, Status> {
        self.respond(
            request,
            v1::ListEventsResponse { events: self.placeholder_list(), stale: false },
        )
        .await
    }

    type SyncPoolStream = Pin<Box<dyn Stream<Item = Result<v1::SyncPoolResponse, Status>> + Send>>;

    async fn sync_pool(
        &self,
        request: Request<Streaming<v1::SyncPoolRequest>>,
    ) -> Result<Response<Self::SyncPoolStream>, Status> {
        let stream: Self::SyncPoolStream = Box::pin(tokio_stream::empty());
        self.respond(request, stream).await
    }

    type WatchEventsStream =
        Pin<Box<dyn Stream<Item = Result<v1::WatchEventsResponse, Status>> + Send>>;

    async fn watch_events(
        &self,
        request: Request<v1::WatchEventsRequest>,
    ) -> Result<Response<Self::WatchEventsStream>, Status> {
        let stream: Self::WatchEventsStream = Box::pin(tokio_stream::empty());
        self.respond(request, stream).await
    }

    async fn watch(
        &self,
        request: Request<v1::StatusRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let status = |revision| Ok(StatusResponse { quorum: true, revision, ..Default::default() });
        // The first stream ends after two statuses. Later streams send one more and then fail.
        let statuses = match self.recorded.lock().unwrap().call_count {
            0 => vec![status(1), status(2)],
            _ => vec![status(3), Err(Status::permission_denied("withdrawn"))],
        };
        let stream: Self::WatchStream = Box::pin(tokio_stream::iter(statuses));
        self.respond(request, stream).await
    }

    async fn failover(
        &self,
        request: Request<v1::FailoverRequest>,
    ) -> Result<Response<v1::FailoverResponse>, Status> {
        let to = request.get_ref().to.clone();
        self.respond(
            request,
            v1::FailoverResponse { from: "lvs-1".into(), to, epoch: 5, ..Default::default() },
        )
        .await
    }

    async fn set_override(
        &self,
        request: Request<v1::SetOverrideRequest>,
    ) -> Result<Response<v1::SetOverrideResponse>, Status> {
        let real_servers = vec!["192.168.3.3:80".to_owned()];
        let response =
            v1::SetOverrideResponse { real_servers, end_unix_ms: 7_200_000, ..Default::default() };
        self.respond(request, response).await
    }

    async fn probe_service(
        &self,
        request: Request<v1::ProbeServiceRequest>,
    ) -> Result<Response<v1::ProbeServiceResponse>, Status> {
        self.respond(
            request,
            v1::ProbeServiceResponse { paths: self.placeholder_list(), errors: Vec::new() },
        )
        .await
    }

    async fn explain(
        &self,
        request: Request<v1::ExplainRequest>,
    ) -> Result<Response<v1::ExplainResponse>, Status> {
        let service = request.get_ref().service.clone();
        if service.parse::<std::net::IpAddr>().is_ok() {
            return Err(Status::not_found("no such service"));
        }
        self.respond(
            request,
            v1::ExplainResponse { service, pools: self.placeholder_list(), ..Default::default() },
        )
        .await
    }

    async fn trace(
        &self,
        request: Request<v1::TraceRequest>,
    ) -> Result<Response<v1::TraceResponse>, Status> {
        self.respond(
            request,
            v1::TraceResponse { steps: self.placeholder_list(), ..Default::default() },
        )
        .await
    }

    async fn drain(
        &self,
        request: Request<v1::DrainRequest>,
    ) -> Result<Response<v1::DrainResponse>, Status> {
        let real_servers = vec!["192.168.3.3:80".to_owned()];
        self.respond(request, v1::DrainResponse { real_servers, ..Default::default() }).await
    }

    async fn drain_director(
        &self,
        request: Request<v1::DrainDirectorRequest>,
    ) -> Result<Response<v1::DrainDirectorResponse>, Status> {
        if self.populates_all_fields() {
            return self.respond(request, v1::DrainDirectorResponse::default()).await;
        }
        Err(Status::unimplemented(""))
    }

    async fn remove_node(
        &self,
        request: Request<v1::RemoveNodeRequest>,
    ) -> Result<Response<v1::RemoveNodeResponse>, Status> {
        self.respond(
            request,
            v1::RemoveNodeResponse {
                id: 3,
                pools: vec!["web".into()],
                keeps_traffic: false,
                still_announced: Default::default(),
                ends_strict: false,
            },
        )
        .await
    }

    async fn list_ipvs(
        &self,
        request: Request<v1::ListIpvsRequest>,
    ) -> Result<Response<v1::ListIpvsResponse>, Status> {
        let response = match self.populates_all_fields() {
            true => released::populated_ipvs_table(&request.get_ref().node),
            false => v1::ListIpvsResponse::default(),
        };
        self.respond(request, response).await
    }

    type ListIpvsConnectionsStream =
        Pin<Box<dyn Stream<Item = Result<v1::ListIpvsConnectionsResponse, Status>> + Send>>;

    async fn list_ipvs_connections(
        &self,
        request: Request<v1::ListIpvsConnectionsRequest>,
    ) -> Result<Response<Self::ListIpvsConnectionsStream>, Status> {
        let node = request.get_ref().node.clone();
        let connection = |client_port| v1::IpvsConnection {
            protocol: "TCP".into(),
            client_address: "192.0.2.9".into(),
            client_port,
            virtual_address: "192.0.2.1".into(),
            virtual_port: 80,
            destination_address: "192.0.2.3".into(),
            destination_port: 80,
            state: "ESTABLISHED".into(),
            expires_seconds: 899,
            ..v1::IpvsConnection::default()
        };
        let piece = |port| v1::ListIpvsConnectionsResponse {
            node: node.clone(),
            connections: vec![connection(port)],
            ..Default::default()
        };
        let pieces = tokio_stream::iter([Ok(piece(1)), Ok(piece(2))]);
        let stream: Self::ListIpvsConnectionsStream = Box::pin(pieces);
        self.respond(request, stream).await
    }

    async fn get_ipvs_config(
        &self,
        request: Request<v1::GetIpvsConfigRequest>,
    ) -> Result<Response<v1::GetIpvsConfigResponse>, Status> {
        let node = request.get_ref().node.clone();
        let timeouts = Some(v1::IpvsConnectionTimeouts { tcp: 900, tcp_fin: 120, udp: 300 });
        let daemons = vec![v1::IpvsDaemon::default(); usize::from(self.populates_all_fields())];
        self.respond(request, v1::GetIpvsConfigResponse { node, timeouts, daemons }).await
    }

    async fn examine(
        &self,
        request: Request<v1::ExamineRequest>,
    ) -> Result<Response<v1::ExamineResponse>, Status> {
        let node = request.get_ref().node.clone();
        let findings = self.placeholder_list();
        self.respond(request, v1::ExamineResponse { node, findings, ..Default::default() }).await
    }

    async fn describe(
        &self,
        request: Request<v1::DescribeRequest>,
    ) -> Result<Response<v1::DescribeResponse>, Status> {
        let node = request.get_ref().node.clone();
        self.respond(request, v1::DescribeResponse { node, ..Default::default() }).await
    }

    async fn zero_ipvs(
        &self,
        request: Request<v1::ZeroIpvsRequest>,
    ) -> Result<Response<v1::ZeroIpvsResponse>, Status> {
        let message = request.get_ref().clone();
        self.recorded.lock().unwrap().zeroed_services.push(message.service);
        self.respond(request, v1::ZeroIpvsResponse { node: message.node }).await
    }

    async fn restore_ipvs(
        &self,
        request: Request<v1::RestoreIpvsRequest>,
    ) -> Result<Response<v1::RestoreIpvsResponse>, Status> {
        let message = request.get_ref();
        let response = v1::RestoreIpvsResponse {
            node: message.node.clone(),
            operations: message.services.iter().map(|s| format!("add {}", s.address)).collect(),
            kept: if message.node == "full" {
                vec!["tcp 192.0.2.1:80: stands".into()]
            } else {
                vec![]
            },
            failed: vec![],
            standing: 0,
        };
        self.respond(request, response).await
    }

    type SaveSnapshotStream =
        Pin<Box<dyn Stream<Item = Result<v1::SaveSnapshotResponse, Status>> + Send>>;

    /// Streams a snapshot without a document. With `stale`, streams only the first half of the file.
    async fn save_snapshot(
        &self,
        request: Request<v1::SaveSnapshotRequest>,
    ) -> Result<Response<Self::SaveSnapshotStream>, Status> {
        let mut file = lvsmesh_proto::backup::encode(
            lvsmesh_proto::internal::v1::SnapshotHeader {
                taken_by: "lvs-1".into(),
                ..Default::default()
            },
            &lvsmesh_core::state::State::default(),
        );
        if request.get_ref().stale {
            file.truncate(file.len() / 2);
        }
        let pieces = file.chunks(7).map(<[u8]>::to_vec).collect::<Vec<_>>();
        let pieces = pieces.into_iter().map(|piece| Ok(v1::SaveSnapshotResponse { piece }));
        let stream: Self::SaveSnapshotStream = Box::pin(tokio_stream::iter(pieces));
        self.respond(request, stream).await
    }

    async fn create_token(
        &self,
        request: Request<v1::CreateTokenRequest>,
    ) -> Result<Response<v1::CreateTokenResponse>, Status> {
        let v1::CreateTokenRequest { roles, uses, lifetime_ms, names, from, ephemeral } =
            request.get_ref().clone();
        let author = "local/lvs-1".to_owned();
        let token = v1::Token {
            id: "aqcd2mzw".into(),
            ephemeral,
            roles,
            uses,
            end_unix_ms: lifetime_ms,
            names,
            from,
            author,
        };
        let response = v1::CreateTokenResponse {
            token: Some(token),
            text: "lvsmesh-aqcd2mzw-x-y".into(),
            tracked_processes: Vec::new(),
            address: "192.0.2.1:7400".into(),
        };
        self.respond(request, response).await
    }

    async fn list_tokens(
        &self,
        request: Request<v1::ListTokensRequest>,
    ) -> Result<Response<v1::ListTokensResponse>, Status> {
        self.respond(
            request,
            v1::ListTokensResponse { tokens: self.placeholder_list(), ..Default::default() },
        )
        .await
    }

    async fn revoke_token(
        &self,
        request: Request<v1::RevokeTokenRequest>,
    ) -> Result<Response<v1::RevokeTokenResponse>, Status> {
        self.respond(request, v1::RevokeTokenResponse {}).await
    }

    async fn list_certificates(
        &self,
        request: Request<v1::ListCertificatesRequest>,
    ) -> Result<Response<v1::ListCertificatesResponse>, Status> {
        self.respond(
            request,
            v1::ListCertificatesResponse { nodes: self.placeholder_list(), ..Default::default() },
        )
        .await
    }

    async fn rotate_authority(
        &self,
        request: Request<v1::RotateAuthorityRequest>,
    ) -> Result<Response<v1::RotateAuthorityResponse>, Status> {
        self.respond(request, v1::RotateAuthorityResponse::default()).await
    }

    async fn who_am_i(
        &self,
        request: Request<v1::WhoAmIRequest>,
    ) -> Result<Response<v1::WhoAmIResponse>, Status> {
        let permission = |call: &str, role: &str, allowed| v1::Permission {
            pools: String::new(),
            call: call.into(),
            role: role.into(),
            allowed,
            only: String::new(),
        };
        let response = v1::WhoAmIResponse {
            name: "operator/ada".into(),
            role: "operator".into(),
            permissions: vec![
                permission("Drain", "operator", true),
                permission("Apply", "editor", false),
            ],
            ..Default::default()
        };
        self.respond(request, response).await
    }

    async fn open_page(
        &self,
        request: Request<v1::OpenPageRequest>,
    ) -> Result<Response<v1::OpenPageResponse>, Status> {
        self.respond(request, v1::OpenPageResponse::default()).await
    }

    async fn create_operator(
        &self,
        request: Request<v1::CreateOperatorRequest>,
    ) -> Result<Response<v1::CreateOperatorResponse>, Status> {
        self.respond(request, v1::CreateOperatorResponse::default()).await
    }

    async fn list_operators(
        &self,
        request: Request<v1::ListOperatorsRequest>,
    ) -> Result<Response<v1::ListOperatorsResponse>, Status> {
        self.respond(
            request,
            v1::ListOperatorsResponse { operators: self.placeholder_list(), ..Default::default() },
        )
        .await
    }

    async fn revoke_operator(
        &self,
        request: Request<v1::RevokeOperatorRequest>,
    ) -> Result<Response<v1::RevokeOperatorResponse>, Status> {
        self.respond(request, v1::RevokeOperatorResponse::default()).await
    }

    async fn version(
        &self,
        request: Request<v1::VersionRequest>,
    ) -> Result<Response<v1::VersionResponse>, Status> {
        let response = v1::VersionResponse {
            version: "9.9.9".into(),
            node: "lvs-1".into(),
            fleet: "blue".into(),
            remembers_requests: true,
            ..Default::default()
        };
        self.respond(request, response).await
    }

    async fn get_upgrade(
        &self,
        request: Request<v1::GetUpgradeRequest>,
    ) -> Result<Response<v1::GetUpgradeResponse>, Status> {
        if self.populates_all_fields() {
            return self
                .respond(
                    request,
                    v1::GetUpgradeResponse { nodes: self.placeholder_list(), ..Default::default() },
                )
                .await;
        }
        Err(Status::unimplemented("it has feature level 3"))
    }

    async fn force_remove_node(
        &self,
        request: Request<v1::RemoveNodeRequest>,
    ) -> Result<Response<v1::RemoveNodeResponse>, Status> {
        if self.populates_all_fields() {
            return self.respond(request, v1::RemoveNodeResponse::default()).await;
        }
        Err(Status::unimplemented("it has feature level 3"))
    }

    async fn declare_node_down(
        &self,
        request: Request<v1::DeclareNodeDownRequest>,
    ) -> Result<Response<v1::DeclareNodeDownResponse>, Status> {
        if self.populates_all_fields() {
            return self.respond(request, v1::DeclareNodeDownResponse::default()).await;
        }
        Err(Status::unimplemented("it has feature level 3"))
    }

    async fn finalize_upgrade(
        &self,
        request: Request<v1::FinalizeUpgradeRequest>,
    ) -> Result<Response<v1::FinalizeUpgradeResponse>, Status> {
        if self.populates_all_fields() {
            return self.respond(request, v1::FinalizeUpgradeResponse::default()).await;
        }
        Err(Status::unimplemented("it has feature level 3"))
    }
}

/// Serves `agent` on a free loopback port until the test's runtime ends.
pub(super) async fn serve(agent: MockAgent, tls: Option<ServerTlsConfig>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let mut server = Server::builder();
    if let Some(tls) = tls {
        server = server.tls_config(tls).unwrap();
    }
    let serving = server
        .add_service(ControlServer::new(agent))
        .serve_with_incoming(TcpListenerStream::new(listener));
    tokio::spawn(serving);
    address
}

pub(super) async fn start_agent(behaviour: Behaviour) -> (String, Arc<Mutex<RecordedRequests>>) {
    let agent = MockAgent { behaviour, ..MockAgent::default() };
    let recorded = Arc::clone(&agent.recorded);
    (serve(agent, None).await.to_string(), recorded)
}

/// Returns a loopback address on which nothing listens.
pub(super) async fn unused_address() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    listener.local_addr().unwrap().to_string()
}
