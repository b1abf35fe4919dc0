//! Parses the command line being completed, and queries the fleet that it selects.

use std::ffi::OsString;
use std::time::Duration;

use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _};
use lvsmesh_proto::internal::status::RealServerState;
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;
use tokio::time::timeout;

use crate::args::Args;
use crate::client::Client;
use crate::error::Failure;
use crate::options::Options;

/// Maximum time to wait for candidates from the fleet.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Number of recent revisions to offer.
const MAX_REVISIONS: u32 = 30;

/// An incomplete command line, parsed as far as possible.
#[derive(Clone, Debug, Default)]
pub(super) struct CommandLine {
    matches: ArgMatches,
}

impl CommandLine {
    /// Parses the words before the one being completed, ignoring errors.
    pub(super) fn parse(words: &[OsString]) -> Self {
        let matches = Args::command().ignore_errors(true).try_get_matches_from(words);
        Self { matches: matches.unwrap_or_default() }
    }

    /// Whether the top-level subcommand is `command`.
    pub(super) fn has_subcommand(&self, command: &str) -> bool {
        self.matches.subcommand_name() == Some(command)
    }

    /// Returns the non-empty values of `argument` of the innermost subcommand.
    pub(super) fn argument_values(&self, argument: &str) -> Vec<String> {
        let mut matches = &self.matches;
        while let Some((_, inner)) = matches.subcommand() {
            matches = inner;
        }
        let values = matches.try_get_raw(argument).ok().flatten().into_iter().flatten();
        let values = values.map(|value| value.to_string_lossy().into_owned());
        values.filter(|value| !value.is_empty()).collect()
    }

    pub(super) fn fetch_status(&self) -> v1::StatusResponse {
        self.query_or_default(async |client| client.fetch_status().await)
    }

    /// Returns the real servers, limited to the service on the command line, if any. For `undrain`, returns only
    /// drained ones.
    pub(super) fn real_servers(
        &self,
        services: Vec<v1::ServiceStatus>,
    ) -> Vec<v1::RealServerStatus> {
        let service = self.argument_values("service").pop();
        let services = services.into_iter();
        let services = services.filter(|it| service.as_ref().is_none_or(|name| it.name == *name));
        let all = services.flat_map(|service| {
            let sorry_servers = service.sorry.into_iter().flat_map(|sorry| sorry.real_servers);
            service.real_servers.into_iter().chain(sorry_servers)
        });
        all.filter(|it| {
            !self.has_subcommand("undrain") || it.serving_state() == Some(RealServerState::Drained)
        })
        .collect()
    }

    pub(super) fn fetch_revisions(&self) -> Vec<v1::Revision> {
        let request = v1::HistoryRequest { limit: MAX_REVISIONS };
        let call = async |client: &Client| client.call(request, ControlClient::history).await;
        self.query_or_default(call).revisions
    }

    pub(super) fn fetch_tokens(&self) -> Vec<v1::Token> {
        let request = v1::ListTokensRequest {};
        let call = async |client: &Client| client.call(request, ControlClient::list_tokens).await;
        self.query_or_default(call).tokens
    }

    pub(super) fn fetch_operators(&self) -> Vec<v1::Operator> {
        let request = v1::ListOperatorsRequest {};
        let call =
            async |client: &Client| client.call(request, ControlClient::list_operators).await;
        self.query_or_default(call).operators
    }

    /// Runs `call` against the fleet that the command line selects. Returns the default value on any error or timeout.
    fn query_or_default<A: Default>(
        &self,
        call: impl AsyncFnOnce(&Client) -> Result<A, Failure>,
    ) -> A {
        let Ok(mut options) = Options::from_arg_matches(&self.matches) else { return A::default() };
        options.connection.timeout = QUERY_TIMEOUT;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let Ok(runtime) = runtime else { return A::default() };
        let response = runtime.block_on(async {
            let client = options.client().ok()?;
            timeout(QUERY_TIMEOUT, call(&client)).await.ok()?.ok()
        });
        // Do not wait for a pending DNS lookup.
        runtime.shutdown_background();
        response.unwrap_or_default()
    }
}
