//! Options that every command takes: whom to ask, as whom, and in which form to answer.

use std::path::{Path, PathBuf};

use crate::client::Client;
use crate::completion_argument_kinds::Names;
use crate::config::{self, Config, Connection, Security};
use crate::error::Failure;
use crate::output::{Done, Format, Output, output};

/// What stands on the command line beside a command's own arguments.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Options {
    #[command(flatten)]
    pub(crate) connection: Connection,

    /// Whole, or parts of it.
    #[arg(
        short,
        long,
        global = true,
        value_name = "FORMAT",
        value_parser = output,
        add = Names::Forms,
        help = "Output format: table, wide, json, yaml, or jsonpath={.services[*].name}"
    )]
    pub(crate) output: Option<Output>,
}

impl Options {
    /// The form that was asked for, or a table.
    pub(crate) fn format(&self) -> Format {
        self.chosen().unwrap_or(Format::Table)
    }

    /// The form that was asked for. Parts are picked from JSON.
    pub(crate) fn chosen(&self) -> Option<Format> {
        self.output.as_ref().map(|output| match output {
            Output::Whole(format) => *format,
            Output::Parts(_) => Format::Json,
        })
    }

    /// The same of a command that prints one answer after another.
    pub(crate) fn format_of_stream(&self) -> Result<Format, Failure> {
        match &self.output {
            Some(Output::Parts(_)) => {
                Err(Failure::usage("--watch cannot be combined with jsonpath")
                    .hint("-o json prints one object per line, which jq can filter"))
            }
            Some(Output::Whole(_)) | None => Ok(self.format()),
        }
    }

    /// Picks the parts that were asked for, if any.
    pub(crate) fn pick(&self, done: Done) -> Result<Done, Failure> {
        match &self.output {
            Some(Output::Parts(path)) if !done.text.is_empty() => {
                Ok(Done { text: path.of(&done.text)?, ..done })
            }
            Some(Output::Parts(_) | Output::Whole(_)) | None => Ok(done),
        }
    }

    /// The way to the fleet. Reads the configuration file and the certificates; no agent hears of it before the first call.
    pub(crate) fn client(&self) -> Result<Client, Failure> {
        let home = std::env::var_os("HOME").map(PathBuf::from);
        let config = config::load(&self.connection, home.as_deref(), Path::new(config::SOCKET))?;
        Client::new(config, self.connection.timeout)
    }

    /// The context whose certificate is used, with its name; `None` if the command line names one.
    pub(crate) fn login(&self) -> Option<(String, config::file::File)> {
        let contexts = config::contexts::Contexts::of(&PathBuf::from(std::env::var_os("HOME")?));
        let named = self.connection.context.clone().filter(|name| !name.is_empty());
        let name = named.or_else(|| contexts.current().ok())?;
        let file = contexts.read(&name).ok().filter(|_| self.connection.tls.cert.is_none())?;
        Some((name, file))
    }

    /// The way to the agent of this machine, by its socket: the usual one, or one that `--endpoint` names.
    pub(crate) fn own_agent(&self) -> Result<Client, Failure> {
        let endpoints = match &self.connection.endpoint[..] {
            [] => vec![format!("{}{}", config::UNIX, config::SOCKET)],
            given if given.iter().all(|endpoint| config::is_local(endpoint)) => given.to_vec(),
            _ => {
                return Err(Failure::usage("--self uses the local agent's socket, so it cannot be combined with a remote --endpoint")
                    .hint("remove --endpoint, or name the node instead of --self"));
            }
        };
        Client::new(Config { endpoints, security: Security::Local }, self.connection.timeout)
    }
}
