//! The `Control` gRPC service, which `lvsctl` calls.

use futures_util::StreamExt;
use lvsmesh_core::doctor::Severity;
use lvsmesh_proto::v1::control_server::Control;
use lvsmesh_proto::v1::{self, StatusRequest, StatusResponse};
use tonic::{Request, Status, Streaming};

use super::handler_state::Handles;
use super::service_macro::{ResponseFuture, ResponseStream, implement_service};
use crate::api::access::{ca, operator_certificates, tokens};
use crate::api::changes::{apply, change_trace, confirm_change, plan};
use crate::api::members::remove_node::Removal;
use crate::api::members::{node_down, remove_node, upgrade};
use crate::api::reads::{
    backup, connections, diagnostics, events, explain_weights, ipvs, probe_service,
    read_desired_state,
};
use crate::api::traffic::{drain, drain_director, failover, overrides, push_pool_members};
use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::reports::disk_test::test_voter_disks;
use crate::status::watch_limit::WatchLimit;
use crate::status::{ipvs_table, traffic, watch};
use crate::ui;

/// Implements the `Control` gRPC service.
#[derive(Clone, Debug)]
pub(crate) struct ControlService {
    handles: Handles,
    status_cache: watch::StatusCache,
    traffic_cache: traffic::TrafficCache,
    pub(crate) watch_limit: WatchLimit,
}

impl ControlService {
    #[must_use]
    pub(crate) fn new(handles: Handles) -> Self {
        let status_cache = watch::StatusCache::default();
        let traffic_cache = traffic::TrafficCache::new(status_cache.clone());
        Self { handles, status_cache, traffic_cache, watch_limit: WatchLimit::default() }
    }
}

implement_service!(
    /// The calls of `control.proto`.
    impl Control for ControlService {
        type WatchEventsStream = ResponseStream<v1::WatchEventsResponse>;
        type WatchStream = ResponseStream<StatusResponse>;
        type WatchTrafficStream = ResponseStream<v1::WatchTrafficResponse>;
        type ListIpvsConnectionsStream = connections::ConnectionStream;
        type SyncPoolStream = push_pool_members::ResponseStream;
        type SaveSnapshotStream = backup::ChunkStream;

        async fn apply(
            &self,
            request: Request<v1::ApplyRequest>,
        ) -> Result<v1::ApplyResponse, CallError> {
            Ok(apply::apply(&self.handles.changes, request).await?.redacted())
        }

        async fn apply_on_trial(
            &self,
            request: Request<v1::ApplyOnTrialRequest>,
        ) -> Result<v1::ApplyOnTrialResponse, CallError> {
            let mut response =
                confirm_change::apply_with_confirm_timeout(&self.handles.changes, request).await?;
            response.change = response.change.map(v1::ApplyResponse::redacted);
            Ok(response)
        }

        async fn plan(
            &self,
            request: Request<v1::PlanRequest>,
        ) -> Result<v1::PlanResponse, CallError> {
            let mut context =
                CallContext::for_idempotent_call_by(&request, &request.get_ref().unverified_author);
            context.is_preview = true;
            let prober = self.handles.local_prober();
            plan::plan_change(&self.handles.kernel_reader, prober, &context, request.into_inner())
                .await
        }

        async fn confirm(
            &self,
            request: Request<v1::ConfirmRequest>,
        ) -> Result<v1::ConfirmResponse, CallError> {
            confirm_change::confirm_pending_change(&self.handles.fleet, request).await
        }

        async fn roll_back_pending(
            &self,
            request: Request<v1::RollBackPendingRequest>,
        ) -> Result<v1::RollBackPendingResponse, CallError> {
            confirm_change::roll_back_pending_change(&self.handles.fleet, request).await
        }

        async fn get(
            &self,
            request: Request<v1::GetRequest>,
        ) -> Result<v1::GetResponse, CallError> {
            let revision = request.get_ref().revision;
            let context = CallContext::for_idempotent_call(&request);
            read_desired_state::read_document(&self.handles.fleet, context, revision).await
        }

        async fn status(
            &self,
            request: Request<StatusRequest>,
        ) -> Result<StatusResponse, CallError> {
            if request.get_ref().test_disks {
                test_voter_disks(&self.handles.fleet).await;
            }
            Ok(watch::query_status(&self.handles.fleet, request.get_ref().pool_servers).await)
        }

        async fn history(
            &self,
            request: Request<v1::HistoryRequest>,
        ) -> Result<v1::HistoryResponse, CallError> {
            let limit = request.get_ref().limit;
            let context = CallContext::for_idempotent_call(&request);
            read_desired_state::read_history(&self.handles.fleet, context, limit).await
        }

        async fn list_events(
            &self,
            request: Request<v1::ListEventsRequest>,
        ) -> Result<v1::ListEventsResponse, CallError> {
            let message = *request.get_ref();
            let (response, stale) = read_desired_state::read_from_leader_or_local(
                &self.handles.fleet,
                CallContext::for_idempotent_call(&request),
                &message,
                |state| Ok(events::list_events(&self.handles.fleet, state, message)),
                async |mut leader, request| leader.list_events(request).await,
            )
            .await?;
            Ok(v1::ListEventsResponse { stale: stale || response.stale, ..response })
        }

        async fn watch_events(
            &self,
            request: Request<v1::WatchEventsRequest>,
        ) -> Result<ResponseStream<v1::WatchEventsResponse>, CallError> {
            let stream = events::watch_events(&self.handles.fleet, *request.get_ref())
                .take_until(self.handles.shutdown.clone().cancelled_owned())
                .take_until(watch::wait_for_access_loss(&self.handles.fleet, &request));
            Ok(Box::pin(self.watch_limit.admit_call(&request, stream)?))
        }

        async fn watch(
            &self,
            request: Request<StatusRequest>,
        ) -> Result<ResponseStream<StatusResponse>, CallError> {
            let after = request.get_ref().after;
            let stream =
                watch::watch_status(self.handles.fleet.clone(), self.status_cache.clone(), after)
                    .take_until(self.handles.shutdown.clone().cancelled_owned())
                    .take_until(watch::wait_for_access_loss(&self.handles.fleet, &request));
            Ok(Box::pin(self.watch_limit.admit_call(&request, stream)?))
        }

        async fn watch_traffic(
            &self,
            request: Request<v1::WatchTrafficRequest>,
        ) -> Result<ResponseStream<v1::WatchTrafficResponse>, CallError> {
            let stream = traffic::watch_traffic(
                self.handles.kernel_reader.clone(),
                self.traffic_cache.clone(),
            )
            .take_until(self.handles.shutdown.clone().cancelled_owned())
            .take_until(watch::wait_for_access_loss(&self.handles.fleet, &request));
            Ok(Box::pin(self.watch_limit.admit_call(&request, stream)?))
        }

        async fn failover(
            &self,
            request: Request<v1::FailoverRequest>,
        ) -> Result<v1::FailoverResponse, CallError> {
            failover::failover(&self.handles.handover, request).await
        }

        async fn set_override(
            &self,
            request: Request<v1::SetOverrideRequest>,
        ) -> Result<v1::SetOverrideResponse, CallError> {
            overrides::set_override(&self.handles.fleet, request).await
        }

        async fn explain(
            &self,
            request: Request<v1::ExplainRequest>,
        ) -> Result<v1::ExplainResponse, CallError> {
            explain_weights::explain_service_weights(&self.handles.kernel_reader, request).await
        }

        async fn probe_service(
            &self,
            request: Request<v1::ProbeServiceRequest>,
        ) -> Result<v1::ProbeServiceResponse, CallError> {
            probe_service::probe_service(&self.handles, request).await
        }

        async fn trace(
            &self,
            request: Request<v1::TraceRequest>,
        ) -> Result<v1::TraceResponse, CallError> {
            let context = CallContext::for_idempotent_call(&request);
            change_trace::trace_change(&self.handles.traces, &context, request.into_inner()).await
        }

        async fn drain(
            &self,
            request: Request<v1::DrainRequest>,
        ) -> Result<v1::DrainResponse, CallError> {
            let Handles { fleet, on_demand_checks, .. } = &self.handles;
            drain::drain_real_servers(fleet, on_demand_checks, request).await
        }

        async fn drain_director(
            &self,
            request: Request<v1::DrainDirectorRequest>,
        ) -> Result<v1::DrainDirectorResponse, CallError> {
            drain_director::drain_director(&self.handles.fleet, request).await
        }

        async fn remove_node(
            &self,
            request: Request<v1::RemoveNodeRequest>,
        ) -> Result<v1::RemoveNodeResponse, CallError> {
            remove_node::remove_node(&self.handles.handover, request, Removal::Normal).await
        }

        async fn force_remove_node(
            &self,
            request: Request<v1::RemoveNodeRequest>,
        ) -> Result<v1::RemoveNodeResponse, CallError> {
            remove_node::force_remove_node(&self.handles.handover, request).await
        }

        async fn declare_node_down(
            &self,
            request: Request<v1::DeclareNodeDownRequest>,
        ) -> Result<v1::DeclareNodeDownResponse, CallError> {
            node_down::declare_node_down(&self.handles.handover.fleet, request).await
        }

        async fn list_ipvs(
            &self,
            request: Request<v1::ListIpvsRequest>,
        ) -> Result<v1::ListIpvsResponse, CallError> {
            let context = CallContext::for_idempotent_call(&request);
            let v1::ListIpvsRequest { node: name, count_connections } = request.into_inner();
            let response = self.handles.fleet.call_node(
                &context,
                &name,
                async || {
                    ipvs_table::read_table(&self.handles.kernel_reader, count_connections).await
                },
                async |mut control, node| {
                    let request = v1::ListIpvsRequest { node, count_connections };
                    control.list_ipvs(context.request(request)).await
                },
            );
            response.await
        }

        async fn list_ipvs_connections(
            &self,
            request: Request<v1::ListIpvsConnectionsRequest>,
        ) -> Result<connections::ConnectionStream, CallError> {
            let context = CallContext::for_idempotent_call(&request);
            let v1::ListIpvsConnectionsRequest { node: name, filter } = request.into_inner();
            let chunks = self.handles.fleet.call_node(
                &context,
                &name,
                async || {
                    connections::stream_connections(&self.handles.fleet, filter.as_ref()).await
                },
                async |mut control, node| {
                    let filter = filter.clone();
                    let request = context.request(v1::ListIpvsConnectionsRequest { node, filter });
                    let response = control.list_ipvs_connections(request).await?;
                    Ok(response.map(|chunks| -> connections::ConnectionStream { chunks.boxed() }))
                },
            );
            let stream = chunks.await?.take_until(self.handles.shutdown.clone().cancelled_owned());
            Ok(Box::pin(stream))
        }

        async fn get_ipvs_config(
            &self,
            request: Request<v1::GetIpvsConfigRequest>,
        ) -> Result<v1::GetIpvsConfigResponse, CallError> {
            let context = CallContext::for_idempotent_call(&request);
            let name = request.into_inner().node;
            let response = self.handles.fleet.call_node(
                &context,
                &name,
                async || ipvs::read_ipvs_config(&self.handles.fleet).await,
                async |mut control, node| {
                    control
                        .get_ipvs_config(context.request(v1::GetIpvsConfigRequest { node }))
                        .await
                },
            );
            response.await
        }

        async fn examine(
            &self,
            request: Request<v1::ExamineRequest>,
        ) -> Result<v1::ExamineResponse, CallError> {
            let context = CallContext::for_idempotent_call(&request);
            let own_name = &self.handles.fleet.identity.name;
            let name = Some(request.into_inner().node).filter(|name| !name.is_empty());
            let response = self.handles.fleet.call_node(
                &context,
                name.as_ref().unwrap_or(own_name),
                async || {
                    let (notes, findings): (Vec<_>, Vec<_>) = (self.handles.doctor.examine().await)
                        .into_iter()
                        .partition(|finding| finding.severity == Severity::Note);
                    Ok(v1::ExamineResponse {
                        node: own_name.clone(),
                        findings: findings.iter().map(Into::into).collect(),
                        notes: notes.iter().map(Into::into).collect(),
                        stall: self.handles.fleet.local.status().status.stall,
                    })
                },
                async |mut control, node| {
                    control.examine(context.request(v1::ExamineRequest { node })).await
                },
            );
            response.await
        }

        async fn describe(
            &self,
            request: Request<v1::DescribeRequest>,
        ) -> Result<v1::DescribeResponse, CallError> {
            let context = CallContext::for_idempotent_call(&request);
            let own_name = &self.handles.fleet.identity.name;
            let name = Some(request.into_inner().node).filter(|name| !name.is_empty());
            let response = self.handles.fleet.call_node(
                &context,
                name.as_ref().unwrap_or(own_name),
                async || {
                    Ok(diagnostics::collect_diagnostics(own_name, &self.handles.diagnostics).await)
                },
                async |mut control, node| {
                    control.describe(context.request(v1::DescribeRequest { node })).await
                },
            );
            response.await
        }

        async fn zero_ipvs(
            &self,
            request: Request<v1::ZeroIpvsRequest>,
        ) -> Result<v1::ZeroIpvsResponse, CallError> {
            let context = CallContext::for_non_idempotent_call(&request);
            let message = request.into_inner();
            let response = self.handles.fleet.call_node(
                &context,
                &message.node,
                async || ipvs::zero_counters(&self.handles.fleet, &context, &message).await,
                async |mut control, node| {
                    let message = v1::ZeroIpvsRequest { node, ..message.clone() };
                    control.zero_ipvs(context.request(message)).await
                },
            );
            response.await
        }

        async fn restore_ipvs(
            &self,
            request: Request<v1::RestoreIpvsRequest>,
        ) -> Result<v1::RestoreIpvsResponse, CallError> {
            let context = CallContext::for_non_idempotent_call(&request);
            let message = request.into_inner();
            let response = self.handles.fleet.call_node(
                &context,
                &message.node,
                async || ipvs::restore_table(&self.handles.kernel_reader, &context, &message).await,
                async |mut control, node| {
                    let message = v1::RestoreIpvsRequest { node, ..message.clone() };
                    control.restore_ipvs(context.request(message)).await
                },
            );
            response.await
        }

        async fn sync_pool(
            &self,
            request: Request<Streaming<v1::SyncPoolRequest>>,
        ) -> Result<push_pool_members::ResponseStream, Status> {
            let revoked = watch::wait_for_access_loss(&self.handles.fleet, &request);
            let responses = push_pool_members::sync_pool(&self.handles.pool_sync, request).await?;
            let responses = responses
                .take_until(self.handles.shutdown.clone().cancelled_owned())
                .take_until(revoked);
            Ok(Box::pin(responses))
        }

        async fn save_snapshot(
            &self,
            request: Request<v1::SaveSnapshotRequest>,
        ) -> Result<backup::ChunkStream, CallError> {
            let context = CallContext::for_idempotent_call(&request);
            let chunks =
                backup::stream_snapshot(&self.handles.fleet, &context, request.get_ref().stale)
                    .await?;
            Ok(Box::pin(chunks.take_until(self.handles.shutdown.clone().cancelled_owned())))
        }

        async fn create_token(
            &self,
            request: Request<v1::CreateTokenRequest>,
        ) -> Result<v1::CreateTokenResponse, CallError> {
            tokens::create_token(&self.handles.pki, request).await
        }

        async fn list_tokens(
            &self,
            request: Request<v1::ListTokensRequest>,
        ) -> Result<v1::ListTokensResponse, CallError> {
            tokens::list_tokens(&self.handles.pki, request).await
        }

        async fn revoke_token(
            &self,
            request: Request<v1::RevokeTokenRequest>,
        ) -> Result<v1::RevokeTokenResponse, CallError> {
            tokens::revoke_token(&self.handles.pki, request).await
        }

        async fn list_certificates(
            &self,
            _: Request<v1::ListCertificatesRequest>,
        ) -> Result<v1::ListCertificatesResponse, CallError> {
            Ok(ca::list_certificates(&self.handles.pki).await)
        }

        async fn rotate_authority(
            &self,
            request: Request<v1::RotateAuthorityRequest>,
        ) -> Result<v1::RotateAuthorityResponse, CallError> {
            ca::rotate_ca(&self.handles.pki, request).await
        }

        async fn who_am_i(
            &self,
            request: Request<v1::WhoAmIRequest>,
        ) -> Result<v1::WhoAmIResponse, CallError> {
            Ok(operator_certificates::who_am_i(&self.handles.fleet, &request))
        }

        async fn open_page(
            &self,
            request: Request<v1::OpenPageRequest>,
        ) -> Result<v1::OpenPageResponse, CallError> {
            ui::login_link::create_login_link(&self.handles.ui, request).await
        }

        async fn create_operator(
            &self,
            request: Request<v1::CreateOperatorRequest>,
        ) -> Result<v1::CreateOperatorResponse, CallError> {
            operator_certificates::create_operator_certificate(&self.handles.pki, request).await
        }

        async fn list_operators(
            &self,
            request: Request<v1::ListOperatorsRequest>,
        ) -> Result<v1::ListOperatorsResponse, CallError> {
            operator_certificates::list_operators(&self.handles.pki, request).await
        }

        async fn revoke_operator(
            &self,
            request: Request<v1::RevokeOperatorRequest>,
        ) -> Result<v1::RevokeOperatorResponse, CallError> {
            operator_certificates::revoke_operator(&self.handles.pki, request).await
        }

        async fn get_upgrade(
            &self,
            _: Request<v1::GetUpgradeRequest>,
        ) -> Result<v1::GetUpgradeResponse, CallError> {
            Ok(upgrade::upgrade_status(&self.handles.fleet).await)
        }

        async fn finalize_upgrade(
            &self,
            request: Request<v1::FinalizeUpgradeRequest>,
        ) -> Result<v1::FinalizeUpgradeResponse, CallError> {
            upgrade::finalize_upgrade(&self.handles.fleet, request).await
        }

        async fn version(
            &self,
            _: Request<v1::VersionRequest>,
        ) -> Result<v1::VersionResponse, CallError> {
            Ok(v1::VersionResponse {
                version: env!("CARGO_PKG_VERSION").to_owned(),
                node: self.handles.fleet.identity.name.clone(),
                fleet: self.handles.fleet.identity.fleet.clone(),
                remembers_requests: true,
                level: lvsmesh_core::version::LEVEL,
                commit: lvsmesh_proto::version::commit().to_owned(),
            })
        }
    }
);
