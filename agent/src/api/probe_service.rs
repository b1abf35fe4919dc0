//! `ProbeService`: each director that forwards the service tests its own paths.

use futures_util::future::join_all;
use lvsmesh_proto::v1;
use tonic::{Request, Status};

use super::explain_weights::select_weight_explanations;
use crate::data_path::DataPath;
use crate::fleet::call_error::CallError;
use crate::fleet::leader_forwarding::CallContext;

pub(super) async fn probe_service(
    data_path: &DataPath,
    request: Request<v1::ProbeServiceRequest>,
) -> Result<v1::ProbeServiceResponse, CallError> {
    let (context, request) = (CallContext::for_idempotent_call(&request), request.into_inner());
    let state = data_path.fleet.applied_state();
    select_weight_explanations(&state, &request.service, &request.real_server)?;
    let service = state.document().services.iter().find(|it| it.name == request.service);
    let Some(routed_group) = service
        .and_then(|it| state.document().routed_group(it))
        .filter(|_| request.node.is_empty())
    else {
        return probe_from_node(data_path, &context, &request, &request.node).await;
    };
    let names: Vec<&str> = state
        .members()
        .filter(|it| routed_group.routed.includes(it))
        .map(|it| it.name.as_str())
        .collect();
    let calls: Vec<_> =
        names.iter().map(|name| probe_from_node(data_path, &context, &request, name)).collect();
    let mut merged = v1::ProbeServiceResponse::default();
    for (response, name) in join_all(calls).await.into_iter().zip(names) {
        match response {
            Ok(response) => merged.paths.extend(response.paths),
            Err(error) => merged.errors.push(format!("{name}: {error}")),
        }
    }
    Ok(merged)
}

async fn probe_from_node(
    data_path: &DataPath,
    context: &CallContext,
    request: &v1::ProbeServiceRequest,
    name: &str,
) -> Result<v1::ProbeServiceResponse, CallError> {
    let probe_locally = async || match data_path.probe_service(request).await {
        Ok(paths) => Ok(v1::ProbeServiceResponse { paths, errors: Vec::new() }),
        Err(reason) => Err(CallError::Remote(Box::new(Status::failed_precondition(reason)))),
    };
    data_path
        .fleet
        .call_node(context, name, probe_locally, async |mut control, node| {
            control
                .probe_service(context.request(v1::ProbeServiceRequest { node, ..request.clone() }))
                .await
        })
        .await
}
