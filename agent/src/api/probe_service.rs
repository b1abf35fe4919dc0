//! `ProbeService`: each director that forwards the service tests its own paths.

use futures_util::future::join_all;
use lvsmesh_proto::v1;
use tonic::{Request, Status};

use super::explain_weights::chosen;
use crate::data_path::DataPath;
use crate::fleet::call_error::CallError;
use crate::fleet::leader_forwarding::CallContext;

pub(super) async fn probe(
    path: &DataPath,
    request: Request<v1::ProbeServiceRequest>,
) -> Result<v1::ProbeServiceResponse, CallError> {
    let (context, request) = (CallContext::from_call(&request, "", true), request.into_inner());
    let state = path.fleet.applied();
    chosen(&state, &request.service, &request.real_server)?;
    let service = state.document().services.iter().find(|it| it.name == request.service);
    let Some(routed) = service
        .and_then(|it| state.document().routed_group(it))
        .filter(|_| request.node.is_empty())
    else {
        return at_node(path, &context, &request, &request.node).await;
    };
    let names: Vec<&str> = state
        .members()
        .filter(|it| routed.routed.includes(it))
        .map(|it| it.name.as_str())
        .collect();
    let calls: Vec<_> = names.iter().map(|name| at_node(path, &context, &request, name)).collect();
    let mut all = v1::ProbeServiceResponse::default();
    for (answer, name) in join_all(calls).await.into_iter().zip(names) {
        match answer {
            Ok(answer) => all.paths.extend(answer.paths),
            Err(error) => all.errors.push(format!("{name}: {error}")),
        }
    }
    Ok(all)
}

async fn at_node(
    path: &DataPath,
    context: &CallContext,
    request: &v1::ProbeServiceRequest,
    name: &str,
) -> Result<v1::ProbeServiceResponse, CallError> {
    let here = async || match path.probe_service(request).await {
        Ok(paths) => Ok(v1::ProbeServiceResponse { paths, errors: Vec::new() }),
        Err(why) => Err(CallError::Remote(Box::new(Status::failed_precondition(why)))),
    };
    path.fleet
        .at_node(context, name, here, async |mut control, node| {
            control
                .probe_service(context.request(v1::ProbeServiceRequest { node, ..request.clone() }))
                .await
        })
        .await
}
