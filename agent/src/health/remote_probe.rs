//! Delegates a probe to the agent on the real server's machine.

use std::error::Error;
use std::io;
use std::time::Duration;

use lvsmesh_core::model::{Check, Pool, RealServer};
use lvsmesh_core::probes::{Delegate, Query};
use lvsmesh_proto::internal::v1::{ProbeRequest, ProbeResponse};
use tonic::Status;

use super::connect::ProbeResult;
use crate::transport::channels::{Channels, one_line};

/// A probe request and the agent that runs it.
#[derive(Clone, Debug)]
pub(super) struct RemoteProbe {
    channels: Channels,
    delegate: Delegate,
    request: ProbeRequest,
}

impl RemoteProbe {
    pub(super) fn new(channels: &Channels, delegate: Delegate, query: &Query) -> Self {
        let check = Check::clone(&query.settings);
        let real_server = RealServer::new(query.target.ip(), query.target.port(), 1);
        let pool = Pool { checks: vec![check], ..Pool::new("probed", vec![real_server]) };
        let request = ProbeRequest { pool: Some((&pool).into()) };
        Self { channels: channels.clone(), delegate, request }
    }

    /// Returns the result for an agent that did not respond within `timeout`.
    pub(super) fn timeout_result(&self, timeout: Duration) -> ProbeResult {
        unresponsive_result(self.delegate, format!("its agent did not respond within {timeout:?}"))
    }

    pub(super) async fn run(&self) -> ProbeResult {
        let response =
            self.channels.peer_client(self.delegate.at).probe(self.request.clone()).await;
        let status = match response {
            Ok(response) => return response_to_result(response.into_inner()),
            Err(status) => status,
        };
        let is_unreachable = io_cause(&status).is_some_and(|error| {
            use io::ErrorKind::{HostUnreachable, NetworkUnreachable, TimedOut};
            matches!(error.kind(), HostUnreachable | NetworkUnreachable | TimedOut)
        });
        match is_unreachable {
            true => unresponsive_result(self.delegate, "its agent is unreachable".to_owned()),
            // The machine is alive, and its agent may be restarting.
            false => ProbeResult::NotRun(one_line(&status)),
        }
    }
}

/// Returns the result for an unresponsive agent: a failure only if no director also probes the machine.
fn unresponsive_result(delegate: Delegate, fault: String) -> ProbeResult {
    if delegate.alone { ProbeResult::Failed(fault) } else { ProbeResult::NotRun(fault) }
}

/// Returns the I/O error that caused a gRPC call to fail, if any.
fn io_cause(status: &Status) -> Option<&io::Error> {
    let mut errors = std::iter::successors(status.source(), |&error| error.source());
    errors.find_map(<dyn Error>::downcast_ref)
}

pub(super) fn response_to_result(response: ProbeResponse) -> ProbeResult {
    match response {
        ProbeResponse { unasked: reason, .. } if !reason.is_empty() => ProbeResult::NotRun(reason),
        ProbeResponse { fault, .. } if !fault.is_empty() => {
            ProbeResult::Failed(format!("its agent: {fault}"))
        }
        ProbeResponse { weight, .. } => weight.map_or(ProbeResult::Healthy, ProbeResult::Weighted),
    }
}
