//! Released functions and methods that were superseded by one with more arguments.

use std::io;
use std::path::Path;
use std::time::Duration;

use lvsmesh_core::command::Candidate;
use lvsmesh_core::model::SetName;
use lvsmesh_core::pki::join_tokens::JoinTokens;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing_subscriber::fmt::writer::BoxMakeWriter;

use crate::config;
use crate::fleet::local::failback_handle::FailbackHandle;
use crate::pki::issuer::{IssueError, Issuer, Request, Subject};
use crate::raft::initial_log::bootstrap_with_document;
use crate::raft::storage::StoreError;
use crate::reconcile::routing::Routing;
use crate::telemetry::{Telemetry, TelemetryError};

pub fn bootstrap(
    log: &Path,
    fleet: &str,
    first: Candidate,
    join_tokens: JoinTokens,
) -> Result<(), StoreError> {
    bootstrap_with_document(log, fleet, first, join_tokens, None)
}

#[doc(hidden)]
impl FailbackHandle {
    pub fn record_manual_failover(&self) {
        self.record_manual_move(&SetName::DEFAULT);
    }
}

#[doc(hidden)]
impl Issuer {
    pub fn sign(
        &self,
        request: &Request,
        subject: Subject<'_>,
        lifetime: Duration,
    ) -> Result<String, IssueError> {
        self.sign_node(request, subject, None, lifetime)
    }
}

#[doc(hidden)]
impl Routing {
    pub async fn run(self, shutdown: CancellationToken) {
        self.run_with_progress(watch::Sender::default(), |_| {}, shutdown).await;
    }
}

#[doc(hidden)]
impl Telemetry {
    pub fn start(config: &config::Telemetry, node: &str) -> Result<Self, TelemetryError> {
        Self::start_with(config, node, BoxMakeWriter::new(io::stderr))
    }

    pub fn start_with(
        config: &config::Telemetry,
        node: &str,
        writer: BoxMakeWriter,
    ) -> Result<Self, TelemetryError> {
        Self::start_in_fleet(config, None, node, writer)
    }
}
