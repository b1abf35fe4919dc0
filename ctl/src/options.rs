//! Global options: endpoints, credentials and output format.

use crate::client::Client;
use crate::completion_argument_kinds::Names;
use crate::config::local_agent::LocalAgent;
use crate::config::{self, Authentication, Config, ConnectionArgs};
use crate::error::{Exit, Failure};
use crate::output::{Format, Outcome, OutputSpec, parse_output_spec};

/// Global command-line options.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Options {
    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,

    /// Whole, or parts of it.
    #[arg(
        short,
        long,
        global = true,
        value_name = "FORMAT",
        value_parser = parse_output_spec,
        add = Names::OutputFormats,
        help = "Output format: table, wide, json, yaml, or jsonpath={.services[*].name}"
    )]
    pub(crate) output: Option<OutputSpec>,
}

impl Options {
    /// Returns the output format, which defaults to a table. JSONPath implies JSON.
    pub(crate) fn format(&self) -> Format {
        match &self.output {
            None => Format::Table,
            Some(OutputSpec::Format(format)) => *format,
            Some(OutputSpec::JsonPath(_)) => Format::Json,
        }
    }

    /// Returns the output format for `--watch`, which does not support JSONPath.
    pub(crate) fn watch_format(&self) -> Result<Format, Failure> {
        match &self.output {
            Some(OutputSpec::JsonPath(_)) => {
                Err(Failure::usage("--watch cannot be combined with jsonpath")
                    .with_hint("-o json prints one object per line, which jq can filter"))
            }
            Some(OutputSpec::Format(_)) | None => Ok(self.format()),
        }
    }

    /// Applies the JSONPath template, if any, to the command's output.
    pub(crate) fn apply_jsonpath(&self, outcome: Outcome) -> Result<Outcome, Failure> {
        match &self.output {
            Some(OutputSpec::JsonPath(path)) if !outcome.stdout.is_empty() => {
                Ok(Outcome { stdout: path.evaluate(&outcome.stdout)?, ..outcome })
            }
            Some(OutputSpec::JsonPath(_) | OutputSpec::Format(_)) | None => Ok(outcome),
        }
    }

    /// Builds a client from the configuration file and the certificates. Does not connect.
    pub(crate) fn client(&self) -> Result<Client, Failure> {
        let home = config::home_directory();
        let config = config::load(&self.connection, home.as_deref(), &LocalAgent::default())?;
        Client::new(config, self.connection.timeout)
    }

    /// Returns the name and configuration of the context in use, or `None` if `--cert` overrides its certificate.
    pub(crate) fn active_login(&self) -> Option<(String, config::file::ConfigFile)> {
        let contexts = config::contexts::Contexts::in_home(&config::home_directory()?);
        let requested = self.connection.context.clone().filter(|name| !name.is_empty());
        let name = requested.or_else(|| contexts.current_name().ok())?;
        let file = contexts.read(&name).ok().filter(|_| self.connection.tls.cert.is_none())?;
        Some((name, file))
    }

    /// Builds a client for the local agent's socket: the default one, or those given with `--endpoint`.
    pub(crate) fn local_client(&self) -> Result<Client, Failure> {
        let endpoints = match &self.connection.endpoint[..] {
            [] => {
                let endpoint = LocalAgent::default().endpoint();
                vec![endpoint.map_err(|failure| Failure { exit_code: Exit::Failed, ..failure })?]
            }
            sockets if sockets.iter().all(|endpoint| config::is_local_socket(endpoint)) => {
                sockets.to_vec()
            }
            _ => {
                return Err(Failure::usage("--self uses the local agent's socket, so it cannot be combined with a remote --endpoint")
                    .with_hint("remove --endpoint, or name the node instead of --self"));
            }
        };
        let config = Config { endpoints, authentication: Authentication::Local };
        Client::new(config, self.connection.timeout)
    }
}
