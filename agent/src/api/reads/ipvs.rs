//! `lvsctl ipvs`: operations on this node's IPVS state.
//!
//! *In*: a request that names a node, sent to any agent. *Out*: that node's response. A request is forwarded at most
//! once.

use std::collections::BTreeSet;
use std::sync::Arc;

use lvsmesh_core::error_chain::chain;
use lvsmesh_core::kernel_diff::restore_ipvs_table::restore;
use lvsmesh_core::kernel_diff::{ServiceKey, Table, TableAction, VirtualService};
use lvsmesh_core::kernel_target;
use lvsmesh_kernel::ipvs::Ipvs;
use lvsmesh_kernel::{Errno, KernelError};
use lvsmesh_proto::convert::InvalidIpvsEntry;
use lvsmesh_proto::v1;

use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;
use crate::status::ipvs_table::{KernelReader, map_kernel_error};

/// Reads this node's IPVS timeouts and sync daemons.
pub(crate) async fn read_ipvs_config(
    fleet: &FleetHandle,
) -> Result<v1::GetIpvsConfigResponse, CallError> {
    let kernel_error = |error| map_kernel_error(fleet, "read the IPVS configuration", error);
    let mut ipvs = Ipvs::open().await.map_err(kernel_error)?;
    let timeouts = ipvs.timeouts().await.map_err(kernel_error)?;
    let daemons = ipvs.daemons().await.map_err(kernel_error)?;
    Ok(v1::GetIpvsConfigResponse {
        node: fleet.identity.name.clone(),
        timeouts: Some(v1::IpvsConnectionTimeouts {
            tcp: timeouts.tcp,
            tcp_fin: timeouts.tcp_fin,
            udp: timeouts.udp,
        }),
        daemons: daemons
            .into_iter()
            .map(|daemon| v1::IpvsDaemon {
                role: daemon.role.to_string(),
                interface: daemon.interface,
                sync_id: daemon.sync_id,
                max_length: u32::from(daemon.max_length),
                group: daemon.group.map_or_default(|group| group.to_string()),
                port: u32::from(daemon.port),
                ttl: u32::from(daemon.ttl),
            })
            .collect(),
    })
}

pub(crate) async fn zero_counters(
    fleet: &FleetHandle,
    context: &CallContext,
    request: &v1::ZeroIpvsRequest,
) -> Result<v1::ZeroIpvsResponse, CallError> {
    let service = request.service.as_ref().map(ServiceKey::try_from).transpose();
    let service = service.map_err(|InvalidIpvsEntry { field, reason }| CallError::Field {
        field: "service",
        reason: format!("{field}: {reason}"),
    })?;
    let node = fleet.identity.name.clone();
    let kernel_error = |error: KernelError| match service {
        Some(key) if error.errno() == Some(Errno::ESRCH) => {
            CallError::UnknownService { service: key.to_string(), node: node.clone() }
        }
        Some(_) | None => map_kernel_error(fleet, "zero the IPVS counters", error),
    };
    let mut ipvs = Ipvs::open().await.map_err(kernel_error)?;
    ipvs.zero(service).await.map_err(kernel_error)?;
    let scope = service.map_or_else(|| "all services".to_owned(), |key| key.to_string());
    tracing::info!(of = scope, author = context.author, "IPVS counters zeroed");
    Ok(v1::ZeroIpvsResponse { node })
}

/// Adds to this node's IPVS table the services and real servers of a saved table that are missing from it.
pub(crate) async fn restore_table(
    kernel: &KernelReader,
    context: &CallContext,
    request: &v1::RestoreIpvsRequest,
) -> Result<v1::RestoreIpvsResponse, CallError> {
    let saved = parse_saved_table(&request.services)?;
    let kernel_error = |error| map_kernel_error(&kernel.fleet, "restore the IPVS table", error);
    let mut ipvs = Ipvs::open().await.map_err(kernel_error)?;
    let observed = ipvs.list().await.map_err(kernel_error)?.table;
    let restoration = restore(&observed, &saved, &managed_services(kernel));
    let mut response = v1::RestoreIpvsResponse {
        node: kernel.fleet.identity.name.clone(),
        kept: restoration.kept,
        standing: u32::try_from(restoration.standing).unwrap_or(u32::MAX),
        ..v1::RestoreIpvsResponse::default()
    };
    let mut failed_services = BTreeSet::new();
    for action in restoration.actions {
        if let TableAction::AddDestination(key, ..) = &action
            && failed_services.contains(key)
        {
            response
                .failed
                .push(format!("{action}: skipped because its virtual service could not be added"));
            continue;
        }
        if !request.dry_run
            && let Err(error) = ipvs.perform(&action.clone().into()).await
        {
            if let TableAction::AddService(key, _) = &action {
                failed_services.insert(*key);
            }
            response.failed.push(format!("{action}: {}", chain(&error)));
            continue;
        }
        response.operations.push(action.to_string());
    }
    if !request.dry_run {
        tracing::info!(
            operations = response.operations.len(),
            failed = response.failed.len(),
            author = context.author,
            "IPVS table restored"
        );
    }
    Ok(response)
}

fn parse_saved_table(services: &[v1::IpvsService]) -> Result<Table, CallError> {
    let mut table = Table::new();
    for (number, wire) in services.iter().enumerate() {
        let invalid_entry = |reason: String| CallError::Field {
            field: "services",
            reason: format!("entry {}: {reason}", number + 1),
        };
        let parsed = ServiceKey::try_from(wire)
            .and_then(|key| Ok((key, VirtualService::try_from(wire)?)))
            .map_err(|error| invalid_entry(error.to_string()))?;
        let (key, service) = parsed;
        if table.insert(key, service).is_some() {
            return Err(invalid_entry(format!("{key} is listed twice")));
        }
    }
    Ok(table)
}

/// Returns the services that lvsmesh manages: those that it created on this node, and those desired on any director.
fn managed_services(kernel: &KernelReader) -> BTreeSet<ServiceKey> {
    let recorded = kernel.owner_record.load().map_or_default(|owned| owned.services);
    let state = Arc::clone(&kernel.fleet.raft.state.borrow().state);
    let planned = state
        .members()
        .filter(|member| member.is_director())
        .flat_map(|member| kernel_target::plan_node(&state, member.id, true).table.into_keys());
    planned.chain(recorded).collect()
}
