//! `lvsctl context`: switches between the saved logins of several fleets.

use serde::Serialize;

use crate::completion_argument_kinds::Names;
use crate::config::contexts::Contexts;
use crate::config::file::ConfigFile;
use crate::error::Failure;
use crate::options::Options;
use crate::output::{Outcome, format_output};
use crate::render::context::{ContextRow, render_table};

/// Switch between fleets.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Context {
    /// List the saved contexts. The settings in config.yaml appear as the context `default`.
    List,
    /// Switch to a context.
    Use {
        /// A name from `lvsctl context list`.
        #[arg(add = Names::Contexts)]
        name: String,
    },
    /// Delete a context and its key.
    Remove {
        /// A name from `lvsctl context list`.
        #[arg(add = Names::Contexts)]
        name: String,
    },
}

/// Returns the contexts in the current user's home directory.
pub(crate) fn user_contexts() -> Result<Contexts, Failure> {
    let home = crate::config::home_directory();
    let no_home_error = || Failure::failed("cannot store contexts: HOME is not set");
    home.as_deref().map(Contexts::in_home).ok_or_else(no_home_error)
}

impl Context {
    #[expect(
        clippy::unused_async,
        reason = "every command runs like this, and others ask an agent"
    )]
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let contexts = user_contexts()?;
        match self {
            Self::List => list_contexts(&contexts, options),
            Self::Use { name } => {
                contexts.set_current(&name)?;
                render_context_result(options, &name, format!("switched to context {name}\n"))
            }
            Self::Remove { name } => {
                contexts.remove(&name)?;
                render_context_result(options, &name, format!("removed context {name}\n"))
            }
        }
    }
}

fn render_context_result(options: &Options, name: &str, text: String) -> Result<Outcome, Failure> {
    let json = NameJson { name };
    format_output(options.format(), &json, || text).map(Outcome::success)
}

fn list_contexts(contexts: &Contexts, options: &Options) -> Result<Outcome, Failure> {
    let current = contexts.current_name()?;
    let mut rows = Vec::new();
    for name in contexts.names()? {
        let ConfigFile { fleet, operator, role, cert_expires_at: until, endpoints, .. } =
            contexts.read(&name)?;
        let in_use = name == current;
        rows.push(ContextRow { name, in_use, fleet, operator, role, until, endpoints });
    }
    let table = || render_table(&rows, options.format().is_wide());
    format_output(options.format(), &rows, table).map(Outcome::success)
}

#[derive(Debug, Serialize)]
struct NameJson<'a> {
    name: &'a str,
}
