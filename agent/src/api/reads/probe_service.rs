//! `ProbeService`: each director that forwards the service tests its own paths.

use futures_util::future::join_all;
use lvsmesh_core::model::SetName;
use lvsmesh_proto::v1;
use tonic::{Request, Status};

use super::explain_weights::select_weight_explanations;
use crate::api::server::handler_state::Handles;
use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;
use crate::fleet::reports::node_status::reported_set_holder;

pub(crate) async fn probe_service(
    handles: &Handles,
    request: Request<v1::ProbeServiceRequest>,
) -> Result<v1::ProbeServiceResponse, CallError> {
    let (context, request) = (CallContext::for_idempotent_call(&request), request.into_inner());
    let state = handles.fleet.applied_state();
    if let Some(vip) = state.declared_document().trial_group_of_service(&request.service) {
        let reason = format!(
            "its VIP group {} is on trial, so the fleet has no data path to probe",
            vip.name
        );
        return Err(CallError::Field { field: "service", reason });
    }
    select_weight_explanations(&state, &request.service, &request.real_server)?;
    let service = state.document().services.iter().find(|it| it.name == request.service);
    let set = service.and_then(|it| state.document().set_of(it));
    if let Some(set) = set.filter(|set| !set.is_default() && request.node.is_empty()) {
        let holder = find_set_holder(&handles.fleet, set).await?;
        return probe_from_node(handles, &context, &request, &holder).await;
    }
    let Some(routed_group) = service
        .and_then(|it| state.document().routed_group(it))
        .filter(|_| request.node.is_empty())
    else {
        return probe_from_node(handles, &context, &request, &request.node).await;
    };
    let names: Vec<&str> = state
        .members()
        .filter(|it| routed_group.routed.includes(it))
        .map(|it| it.name.as_str())
        .collect();
    let calls: Vec<_> =
        names.iter().map(|name| probe_from_node(handles, &context, &request, name)).collect();
    let mut merged = v1::ProbeServiceResponse::default();
    for (response, name) in join_all(calls).await.into_iter().zip(names) {
        match response {
            Ok(response) => merged.paths.extend(response.paths),
            Err(error) => merged.errors.push(format!("{name}: {error}")),
        }
    }
    Ok(merged)
}

/// Returns the name of the director that holds `set`.
async fn find_set_holder(fleet: &FleetHandle, set: &SetName) -> Result<String, CallError> {
    let (responses, state) = (fleet.query_directors().await, fleet.applied_state());
    let holder = reported_set_holder(&responses, set).and_then(|(id, _)| state.member(id));
    holder.map(|member| member.name.clone()).ok_or_else(|| CallError::NotThere {
        what: format!("no reachable director holds failover set `{set}`"),
        hint: "see `lvsctl status`".to_owned(),
    })
}

async fn probe_from_node(
    handles: &Handles,
    context: &CallContext,
    request: &v1::ProbeServiceRequest,
    name: &str,
) -> Result<v1::ProbeServiceResponse, CallError> {
    let probe_locally = async || {
        let translated = handles.doctor.translated_listeners().await;
        match handles.data_path.probe_service(request, &translated).await {
            Ok(paths) => Ok(v1::ProbeServiceResponse { paths, errors: Vec::new() }),
            Err(reason) => Err(CallError::Remote(Box::new(Status::failed_precondition(reason)))),
        }
    };
    let call = handles.fleet.call_node(context, name, probe_locally, async |mut control, node| {
        let request = v1::ProbeServiceRequest { node, ..request.clone() };
        control.probe_service(context.request(request)).await
    });
    call.await
}
