//! Has the agent of a real server probe its own machine.

use std::error::Error;
use std::io;
use std::time::Duration;

use lvsmesh_core::health_probes::{Delegate, Query};
use lvsmesh_core::model::{Check, Pool, RealServer};
use lvsmesh_proto::internal::v1::{ProbeRequest, ProbeResponse};
use tonic::Status;

use super::connect::ProbeResult;
use crate::transport::channels::{Channels, one_line};

/// What an agent is asked for.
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

    /// What is found if nobody answers in time.
    pub(super) fn unanswered(&self, patience: Duration) -> ProbeResult {
        silence(self.delegate, format!("its agent did not respond within {patience:?}"))
    }

    pub(super) async fn run(&self) -> ProbeResult {
        let answer = self.channels.peer_client(self.delegate.at).probe(self.request.clone()).await;
        let status = match answer {
            Ok(answer) => return found(answer.into_inner()),
            Err(status) => status,
        };
        let dead = cause(&status).is_some_and(|error| {
            use io::ErrorKind::{HostUnreachable, NetworkUnreachable, TimedOut};
            matches!(error.kind(), HostUnreachable | NetworkUnreachable | TimedOut)
        });
        match dead {
            true => silence(self.delegate, "its agent is unreachable".to_owned()),
            // Its machine lives, and the agent may be back in a moment.
            false => ProbeResult::Unasked(one_line(&status)),
        }
    }
}

/// A machine that nobody else probes is dead if nothing comes from it.
fn silence(delegate: Delegate, fault: String) -> ProbeResult {
    if delegate.alone { ProbeResult::Failed(fault) } else { ProbeResult::Unasked(fault) }
}

/// The error of the system that a call has failed for.
fn cause(status: &Status) -> Option<&io::Error> {
    let mut errors = std::iter::successors(status.source(), |&error| error.source());
    errors.find_map(<dyn Error>::downcast_ref)
}

pub(super) fn found(answer: ProbeResponse) -> ProbeResult {
    match answer {
        ProbeResponse { unasked, .. } if !unasked.is_empty() => ProbeResult::Unasked(unasked),
        ProbeResponse { fault, .. } if !fault.is_empty() => {
            ProbeResult::Failed(format!("its agent: {fault}"))
        }
        ProbeResponse { weight, .. } => weight.map_or(ProbeResult::Well, ProbeResult::Weighs),
    }
}
