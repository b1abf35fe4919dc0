//! The `Peer` gRPC service, which agents call on each other.

use std::collections::BTreeSet;
use std::net::IpAddr;

use futures_util::StreamExt;
use lvsmesh_core::command::{Candidate, Command, Readiness};
use lvsmesh_core::error_chain::chain;
use lvsmesh_core::failover::failback::SAMPLE;
use lvsmesh_core::fleet::peer_identity::{Claim, Identified};
use lvsmesh_core::model::{NodeId, SetName};
use lvsmesh_proto::internal::v1::peer_server::Peer;
use lvsmesh_proto::internal::v1::{self as wire, JoinRequest, JoinResponse, Verdict};
use tonic::{Request, Response, Status, Streaming};

use super::handler_state::Handles;
use super::service_macro::{ResponseFuture, ResponseStream, implement_service};
use crate::api::access::ca;
use crate::api::changes::{change_trace, dry_run, preview_details, try_change};
use crate::api::members::admission::{
    Admission, is_source_trusted, join_mode, refusal_for_lack_of_tracking, requested_candidate,
};
use crate::api::members::enrolment;
use crate::api::members::real_server_readiness::ReadinessBatcher;
use crate::connection_copy;
use crate::controllers::{
    address_report, failback, hash_scheduler_sync, local_journal_commit, routing_rollback,
    sole_voter_consent,
};
use crate::doctor::state_consistency;
use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::director_heartbeat;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::calls::peer_authentication::{Judgement, check_sender};
use crate::fleet::membership::removal_detection::NonMemberKind;
use crate::fleet::reports::status_reports;
use crate::health::probe_server;
use crate::raft::node::has_leader_message;
use crate::status::ipvs_table::map_kernel_error;
use crate::status::watch::wait_for_access_loss;
use crate::tls::peer_identity::Caller;

/// Implements the `Peer` gRPC service.
#[derive(Clone, Debug)]
pub(crate) struct PeerService {
    handles: Handles,
    readiness_batcher: ReadinessBatcher,
}

impl PeerService {
    #[must_use]
    pub(crate) fn new(handles: Handles) -> Self {
        Self { handles, readiness_batcher: ReadinessBatcher::default() }
    }

    async fn admit_node(&self, request: Request<JoinRequest>) -> Result<JoinResponse, CallError> {
        let caller = request.extensions().get::<Caller>().cloned();
        // Not safe to retry: a second admission would assign another ID, leaving the first as a voter that never
        // starts.
        let context = CallContext::for_non_idempotent_call(&request);
        let is_source_trusted = is_source_trusted(&request);
        let message = request.into_inner();
        let state = self.handles.fleet.applied_state();
        let candidate =
            requested_candidate(&state, message.candidate.as_ref(), message.inherits_roles);
        let candidate = Candidate::try_from(&candidate)
            .map_err(|error| CallError::Field { field: "candidate", reason: chain(&error) })?;
        if self.handles.pki.keys.is_some() {
            return Err(CallError::NeedsToken);
        }
        match &caller {
            Some(Caller::Certified(peer)) if !context.forwarded && peer.name != candidate.name => {
                let name = &candidate.name;
                let reason =
                    format!("node name `{name}` does not match the client certificate of {peer}");
                return Err(CallError::Field { field: "candidate.name", reason });
            }
            Some(Caller::Unverified) | None => tracing::warn!(
                name = candidate.name,
                "a node is joining without TLS: the lease key is sent to it unencrypted"
            ),
            Some(Caller::Certified(_) | Caller::Local(_) | Caller::Stranger) => {}
        }
        let admit = || self.admit_on_leader(&candidate, &message, context.from, is_source_trusted);
        let call = self.handles.fleet.leader.call(&context, admit, async |channels, address| {
            let request = context.request(message.clone());
            channels.peer_client(address).join(request).await.map(Response::into_inner)
        });
        call.await
    }

    /// Delivers a batch of Raft messages if it is addressed to this node and its sender is a member.
    async fn receive_raft_batch(
        &self,
        claim: &Claim,
        batch: &wire::RaftBatch,
    ) -> Result<(), CallError> {
        let Handles { fleet, clone_detector, .. } = &self.handles;
        let identity = &fleet.identity;
        check_fleet_name(&batch.fleet, &identity.fleet)?;
        if batch.to != identity.id.0 {
            let reason = format!("wrong node ID {}: this is node {}", batch.to, identity.id);
            return Err(CallError::Field { field: "to", reason });
        }
        let (from, view) = (NodeId(batch.from), fleet.authenticator().known_members());
        let claim = Claim { node: Some(from), epoch: Some(batch.epoch), ..claim.clone() };
        match fleet.check_peer_membership(&view, clone_detector, &claim, batch.incarnation).await? {
            Judgement::Member => {}
            Judgement::Outcast(non_member) | Judgement::Mine(non_member) => {
                return Err(CallError::NoMember(non_member));
            }
        }
        if !view.may_lead(view.identify(&claim)?) && has_leader_message(&batch.messages) {
            return Err(CallError::NotDirector {
                action: "act as the Raft leader without a vote".to_owned(),
            });
        }
        fleet.raft.record_peer_address(from, &batch.address);
        fleet
            .raft
            .deliver(from, &batch.messages)
            .map_err(|error| CallError::Field { field: "messages", reason: chain(&error) })
    }

    async fn admit_on_leader(
        &self,
        candidate: &Candidate,
        message: &JoinRequest,
        from: Option<IpAddr>,
        is_source_trusted: bool,
    ) -> Result<JoinResponse, CallError> {
        let (Handles { fleet, joins, .. }, name) = (&self.handles, &candidate.name);
        let _version_lock = fleet.check_joiner_feature_level(name, message.level).await?;
        enrolment::ensure_document_allows(fleet.applied_state().declared_document(), candidate)?;
        if message.lacks_tracking
            && let Some(refusal) = refusal_for_lack_of_tracking(fleet, candidate).await
        {
            return Ok(refusal);
        }
        let mode = join_mode(message.automatic, message.replace);
        let admission = Admission { candidate, mode, token: None, from, is_source_trusted };
        let (id, warnings) =
            admission.commit(fleet, joins, Command::Admit(candidate.clone())).await?;
        tracing::info!(%name, %id, "node admitted");
        let mut joined = self.handles.pki.build_join_response(id).await?;
        joined.warnings.extend(warnings);
        Ok(joined)
    }
}

/// Returns the connection digests of a `Compare` request. Rejects more digests than an agent ever samples.
fn parse_connection_digests(request: &wire::CompareRequest) -> Result<BTreeSet<u64>, CallError> {
    let count = request.digests.len();
    if count > SAMPLE {
        let reason = format!("{count} connection digests exceed the limit of {SAMPLE}");
        return Err(CallError::Field { field: "digests", reason });
    }
    Ok(request.digests.iter().copied().collect())
}

fn check_fleet_name(fleet: &str, own_fleet: &str) -> Result<(), CallError> {
    if fleet != own_fleet {
        let reason = format!("wrong fleet `{fleet}`: this agent is in fleet `{own_fleet}`");
        return Err(CallError::Field { field: "fleet", reason });
    }
    Ok(())
}

implement_service!(
    /// The calls between agents.
    impl Peer for PeerService {
        type WatchSelfStream = ResponseStream<wire::SelfResponse>;
        type CopyConnectionsStream = ResponseStream<wire::ConnectionReceipt>;

        async fn raft(
            &self,
            request: Request<Streaming<wire::RaftBatch>>,
        ) -> Result<wire::RaftClosed, Status> {
            let claim = request.extensions().get::<Claim>().cloned().unwrap_or_default();
            let mut batches =
                std::pin::pin!(request.into_inner().take_until(self.handles.shutdown.cancelled()));
            while let Some(batch) = batches.next().await {
                let batch = batch?;
                self.receive_raft_batch(&claim, &batch).await?;
            }
            Ok(wire::RaftClosed {})
        }

        async fn join(&self, request: Request<JoinRequest>) -> Result<JoinResponse, CallError> {
            self.admit_node(request).await
        }

        async fn report(
            &self,
            request: Request<wire::ReportRequest>,
        ) -> Result<wire::ReportResponse, CallError> {
            let context = CallContext::for_idempotent_call(&request);
            let readiness =
                Readiness::from(request.get_ref().readiness.clone().unwrap_or_default());
            if !(context.forwarded
                && request.extensions().get::<Identified>().is_some_and(|it| it.is_director()))
            {
                let addresses = request.get_ref().addresses.as_ref();
                check_sender(&request, addresses.map_or(readiness.node.0, |it| it.node))?;
            }
            let message = request.into_inner();
            if let Some(report) = &message.addresses {
                address_report::submit(&self.handles.fleet, &context, report).await?;
                return Ok(wire::ReportResponse {});
            }
            let fleet = &self.handles.fleet;
            let commit = || self.readiness_batcher.submit(fleet, readiness.clone());
            fleet.leader.report(&context, message, commit).await?;
            Ok(wire::ReportResponse {})
        }

        async fn self_(
            &self,
            _: Request<wire::SelfRequest>,
        ) -> Result<wire::SelfResponse, CallError> {
            Ok(self.handles.fleet.local.status().into())
        }

        async fn last_checks(
            &self,
            request: Request<wire::LastChecksRequest>,
        ) -> Result<wire::LastChecksResponse, CallError> {
            Ok(self.handles.ui.last_checks.read(request.into_inner()).await)
        }

        async fn hash_state(
            &self,
            request: Request<wire::HashStateRequest>,
        ) -> Result<wire::HashStateResponse, CallError> {
            Ok(state_consistency::handle_hash_request(&self.handles.fleet, request.into_inner())
                .await)
        }

        async fn greet(
            &self,
            request: Request<wire::GreetRequest>,
        ) -> Result<wire::GreetResponse, CallError> {
            let claim = request.extensions().get::<Claim>().cloned().unwrap_or_default();
            let wire::GreetRequest { fleet, id, incarnation, epoch } = request.into_inner();
            check_fleet_name(&fleet, &self.handles.fleet.identity.fleet)?;
            let claim = Claim { node: Some(NodeId(id)), epoch: Some(epoch), ..claim };
            let Handles { fleet, clone_detector, .. } = &self.handles;
            let view = fleet.authenticator().known_members();
            let judgement =
                fleet.check_peer_membership(&view, clone_detector, &claim, incarnation).await?;
            let (verdict, reason) = match judgement {
                Judgement::Member => (Verdict::Member, String::new()),
                Judgement::Mine(non_member) => (Verdict::Unspecified, non_member.reason),
                Judgement::Outcast(non_member) => {
                    let verdict = match non_member.kind {
                        NonMemberKind::Removed => Verdict::Removed,
                        NonMemberKind::Copy => Verdict::Copy,
                        NonMemberKind::Superseded => Verdict::Superseded,
                    };
                    (verdict, non_member.reason)
                }
            };
            Ok(wire::GreetResponse { verdict: verdict.into(), reason })
        }

        async fn merge(
            &self,
            request: Request<wire::MergeRequest>,
        ) -> Result<wire::MergeResponse, CallError> {
            check_sender(&request, request.get_ref().from)?;
            local_journal_commit::handle_merge_request(&self.handles.fleet, request.get_ref())
                .await?;
            Ok(wire::MergeResponse {})
        }

        async fn resign(
            &self,
            request: Request<wire::ResignRequest>,
        ) -> Result<wire::ResignResponse, CallError> {
            check_sender(&request, request.get_ref().id)?;
            let deadline = CallContext::for_idempotent_call(&request).deadline;
            let Handles { fleet, voter_shutdown_notices, .. } = &self.handles;
            fleet
                .handle_shutdown_notice(voter_shutdown_notices, request.into_inner(), deadline)
                .await?;
            Ok(wire::ResignResponse {})
        }

        async fn consent(
            &self,
            request: Request<wire::ConsentRequest>,
        ) -> Result<wire::ConsentResponse, CallError> {
            check_sender(&request, request.get_ref().id)?;
            let fleet = &self.handles.fleet;
            Ok(sole_voter_consent::handle_consent_request(fleet, request.into_inner()).await)
        }

        async fn report_revert(
            &self,
            request: Request<wire::ReportRevertRequest>,
        ) -> Result<wire::ReportRevertResponse, CallError> {
            check_sender(&request, request.get_ref().id)?;
            routing_rollback::handle_revert_report(&self.handles.fleet, request.into_inner())
                .await?;
            Ok(wire::ReportRevertResponse {})
        }

        async fn report_routes(
            &self,
            request: Request<wire::RouteReports>,
        ) -> Result<wire::ReportRoutesResponse, CallError> {
            let fleet = &self.handles.fleet;
            check_sender(&request, request.get_ref().node)?;
            director_heartbeat::handle_heartbeat(fleet, request.into_inner()).await
        }

        async fn watch_self(
            &self,
            request: Request<wire::SelfRequest>,
        ) -> Result<ResponseStream<wire::SelfResponse>, CallError> {
            let Handles { fleet, reconcile_report, shutdown, .. } = &self.handles;
            let reports =
                status_reports::stream_own_status(fleet.clone(), reconcile_report.clone())
                    .take_until(shutdown.clone().cancelled_owned())
                    .take_until(wait_for_access_loss(fleet, &request));
            Ok(reports.map(Ok).boxed())
        }

        async fn copy_connections(
            &self,
            request: Request<Streaming<wire::ConnectionBatch>>,
        ) -> Result<ResponseStream<wire::ConnectionReceipt>, Status> {
            let Handles { fleet, shutdown, .. } = &self.handles;
            let mut request = request;
            let first = request.get_mut().message().await?.unwrap_or_default();
            check_sender(&request, first.from)?;
            let access_loss = wait_for_access_loss(fleet, &request);
            let (copy, name) = (fleet.connections.clone(), fleet.identity.name.clone());
            let groups = first.groups.into_iter().collect();
            let receipts = connection_copy::receive(copy, name, groups, request.into_inner())
                .take_until(shutdown.clone().cancelled_owned())
                .take_until(access_loss);
            Ok(receipts.map(Ok).boxed())
        }

        async fn status_reports(
            &self,
            _: Request<wire::StatusReportsRequest>,
        ) -> Result<wire::StatusReportsResponse, CallError> {
            let reports = self.handles.fleet.current_reports().into_iter().collect();
            Ok(wire::StatusReportsResponse { reports })
        }

        async fn ping(
            &self,
            request: Request<wire::PingRequest>,
        ) -> Result<wire::PingResponse, CallError> {
            if let Some(hint) = request.get_ref().hint {
                check_sender(&request, hint.node)?;
                self.handles.hints.receive(hint);
            }
            let offer = self.handles.doctor.failover_readiness.borrow().paths.offer.clone();
            let offer = offer.map(|offer| wire::SpareOffer {
                incarnation: offer.incarnation.unwrap_or_default(),
                addresses: offer.addresses.iter().map(ToString::to_string).collect(),
            });
            Ok(wire::PingResponse { offer })
        }

        async fn sync_log(
            &self,
            _: Request<wire::SyncLogRequest>,
        ) -> Result<wire::SyncLogResponse, CallError> {
            Ok(wire::SyncLogResponse { written: self.handles.fleet.raft.sync().await })
        }

        async fn rejoin(
            &self,
            request: Request<wire::RejoinRequest>,
        ) -> Result<wire::RejoinResponse, CallError> {
            crate::api::members::rejoin::authorize_rejoin(&self.handles.pki, request).await
        }

        async fn announce(
            &self,
            request: Request<wire::AnnounceRequest>,
        ) -> Result<wire::AnnounceResponse, CallError> {
            let (fleet, message) = (&self.handles.fleet, request.get_ref());
            if let Some(notice) = &message.notice {
                check_sender(&request, notice.from)?;
                fleet.handle_handover_notice(notice.clone());
            } else if message.has_clients {
                let (state, set) = (fleet.applied_state(), SetName::new(&message.failover_set));
                self.handles.handover.observer.evidence.overrule_silence(state.document(), &set);
            } else {
                fleet.failback.record_manual_move(&SetName::new(&message.failover_set));
            }
            Ok(wire::AnnounceResponse {})
        }

        async fn probe(
            &self,
            request: Request<wire::ProbeRequest>,
        ) -> Result<wire::ProbeResponse, CallError> {
            let (fleet, programs) = (&self.handles.fleet, &self.handles.allowed_programs);
            probe_server::handle_probe_request(fleet, programs, request.into_inner()).await
        }

        async fn second_opinion(
            &self,
            request: Request<wire::SecondOpinionRequest>,
        ) -> Result<wire::ProbeResponse, CallError> {
            let (fleet, programs) = (&self.handles.fleet, &self.handles.allowed_programs);
            probe_server::second_opinion(fleet, programs, request.get_ref()).await
        }

        async fn foresee(
            &self,
            request: Request<wire::ForeseeRequest>,
        ) -> Result<wire::ForeseeResponse, CallError> {
            let wire::ForeseeRequest { entry, revision } = request.into_inner();
            let node =
                dry_run::preview_entry(&self.handles.kernel_reader, &entry, revision).await?;
            Ok(wire::ForeseeResponse { node: Some(node) })
        }

        async fn preview_details(
            &self,
            request: Request<wire::PreviewDetailsRequest>,
        ) -> Result<wire::PreviewDetailsResponse, CallError> {
            Ok(preview_details::read(&self.handles.fleet, request.into_inner()).await)
        }

        async fn try_change(
            &self,
            request: Request<wire::TryChangeRequest>,
        ) -> Result<wire::TryChangeResponse, CallError> {
            let prober = self.handles.local_prober();
            try_change::handle_request(&self.handles.fleet, prober, request.into_inner()).await
        }

        async fn recall(
            &self,
            request: Request<wire::RecallRequest>,
        ) -> Result<wire::RecallResponse, CallError> {
            Ok(change_trace::local_spans(&self.handles.traces, request.get_ref()))
        }

        async fn enrol(
            &self,
            request: Request<wire::EnrolRequest>,
        ) -> Result<wire::EnrolResponse, CallError> {
            let Handles { pki, joins, .. } = &self.handles;
            enrolment::enrol_node(pki, joins, request).await
        }

        async fn renew(
            &self,
            request: Request<wire::RenewRequest>,
        ) -> Result<wire::RenewResponse, CallError> {
            enrolment::renew_node_certificate(&self.handles.pki, &request)
        }

        async fn fetch_lease_key(
            &self,
            request: Request<wire::FetchLeaseKeyRequest>,
        ) -> Result<wire::FetchLeaseKeyResponse, CallError> {
            ca::fetch_lease_key(&self.handles.pki, request.get_ref())
        }

        async fn entrust(
            &self,
            request: Request<wire::EntrustRequest>,
        ) -> Result<wire::EntrustResponse, CallError> {
            enrolment::share_ca_key(&self.handles.pki, &request)
        }

        async fn compare(
            &self,
            request: Request<wire::CompareRequest>,
        ) -> Result<wire::CompareResponse, CallError> {
            let digests = parse_connection_digests(request.get_ref())?;
            let doing = "compare the IPVS connections";
            let max_entries = failback::synced_connections::max_entries(request.get_ref());
            let result =
                failback::synced_connections::handle_compare_request(digests, max_entries).await;
            result.map_err(|error| map_kernel_error(&self.handles.fleet, doing, error))
        }

        async fn send_syns(
            &self,
            request: Request<wire::SendSynsRequest>,
        ) -> Result<wire::SendSynsResponse, Status> {
            let response = self.handles.data_path.send_syns(request.into_inner()).await;
            response.ok_or_else(|| {
                Status::failed_precondition("cannot probe these addresses from here")
            })
        }

        async fn order(
            &self,
            request: Request<wire::OrderRequest>,
        ) -> Result<wire::OrderResponse, CallError> {
            let doing = "read the order of real servers";
            let sync = &self.handles.hash_scheduler_sync;
            let message = request.into_inner();
            let result = hash_scheduler_sync::handle_order_request(sync, &message).await;
            result.map_err(|error| map_kernel_error(&self.handles.fleet, doing, error))
        }
    }
);
