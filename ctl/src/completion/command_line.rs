//! The line before the cursor: which fleet it would ask, and what that fleet has, if it answers soon.

use std::ffi::OsString;
use std::time::Duration;

use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _};
use lvsmesh_proto::v1;
use tokio::time::timeout;

use crate::args::Args;
use crate::client::{Client, Repeat};
use crate::error::Failure;
use crate::options::Options;

/// Nobody waits longer for a list.
const PATIENCE: Duration = Duration::from_secs(1);

/// So many revisions are offered: whoever wants an older one knows its number.
const REVISIONS: u32 = 30;

/// Its words, as far as they make sense.
#[derive(Clone, Debug, Default)]
pub(super) struct Line {
    matches: ArgMatches,
}

impl Line {
    /// Of the words before the one that is to be completed.
    pub(super) fn read(words: &[OsString]) -> Self {
        let matches = Args::command().ignore_errors(true).try_get_matches_from(words);
        Self { matches: matches.unwrap_or_default() }
    }

    /// Whether that is its command, or the first word of it.
    pub(super) fn begins(&self, command: &str) -> bool {
        self.matches.subcommand_name() == Some(command)
    }

    /// What it gives an argument of its command.
    pub(super) fn values(&self, argument: &str) -> Vec<String> {
        let mut matches = &self.matches;
        while let Some((_, inner)) = matches.subcommand() {
            matches = inner;
        }
        let values = matches.try_get_raw(argument).ok().flatten().into_iter().flatten();
        let values = values.map(|value| value.to_string_lossy().into_owned());
        values.filter(|value| !value.is_empty()).collect()
    }

    pub(super) fn status(&self) -> v1::StatusResponse {
        let request = v1::StatusRequest::default();
        let call = async |client: &Client| {
            let call = client.call(Repeat::Freely, request, async |control, request| {
                control.status(request).await
            });
            call.await
        };
        self.ask(call)
    }

    /// Of the service that it names, if it names one; after `undrain` those that are drained.
    pub(super) fn real_servers(&self) -> Vec<v1::RealServerStatus> {
        let service = self.values("service").pop();
        let services = self.status().services.into_iter();
        let services = services.filter(|it| service.as_ref().is_none_or(|name| it.name == *name));
        let all = services.flat_map(|service| {
            let behind = service.sorry.into_iter().flat_map(|sorry| sorry.real_servers);
            service.real_servers.into_iter().chain(behind)
        });
        all.filter(|it| !self.begins("undrain") || it.state == "drains").collect()
    }

    pub(super) fn revisions(&self) -> Vec<v1::Revision> {
        let request = v1::HistoryRequest { limit: REVISIONS };
        let call = async |client: &Client| {
            let call = client.call(Repeat::Freely, request, async |control, request| {
                control.history(request).await
            });
            call.await
        };
        self.ask(call).revisions
    }

    pub(super) fn tokens(&self) -> Vec<v1::Token> {
        let request = v1::ListTokensRequest {};
        let call = async |client: &Client| {
            let call = client.call(Repeat::Freely, request, async |control, request| {
                control.list_tokens(request).await
            });
            call.await
        };
        self.ask(call).tokens
    }

    pub(super) fn operators(&self) -> Vec<v1::Operator> {
        let request = v1::ListOperatorsRequest {};
        let call = async |client: &Client| {
            let call = client.call(Repeat::Freely, request, async |control, request| {
                control.list_operators(request).await
            });
            call.await
        };
        self.ask(call).operators
    }

    /// The answer of the fleet that the whole line would ask; nothing if there is none soon.
    fn ask<A: Default>(&self, call: impl AsyncFnOnce(&Client) -> Result<A, Failure>) -> A {
        let Ok(mut options) = Options::from_arg_matches(&self.matches) else { return A::default() };
        options.connection.timeout = PATIENCE;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let Ok(runtime) = runtime else { return A::default() };
        let answer = runtime.block_on(async {
            let client = options.client().ok()?;
            timeout(PATIENCE, call(&client)).await.ok()?.ok()
        });
        // A name that is still being looked up is not waited for.
        runtime.shutdown_background();
        answer.unwrap_or_default()
    }
}
