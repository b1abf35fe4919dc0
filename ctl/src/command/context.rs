//! `lvsctl context`: several fleets side by side.

use std::path::PathBuf;

use serde::Serialize;

use crate::completion_argument_kinds::Names;
use crate::config::contexts::Contexts;
use crate::config::file::File;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Done, present};
use crate::render;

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

/// Those of whoever runs this.
pub(super) fn own() -> Result<Contexts, Failure> {
    let home = std::env::var_os("HOME").map(PathBuf::from);
    let none = || Failure::new(Exit::Failed, "cannot store contexts: HOME is not set");
    home.as_deref().map(Contexts::of).ok_or_else(none)
}

impl Context {
    #[expect(
        clippy::unused_async,
        reason = "every command runs like this, and others ask an agent"
    )]
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        let contexts = own()?;
        match self {
            Self::List => list(&contexts, options),
            Self::Use { name } => {
                contexts.choose(&name)?;
                say(options, &name, format!("switched to context {name}\n"))
            }
            Self::Remove { name } => {
                contexts.remove(&name)?;
                say(options, &name, format!("removed context {name}\n"))
            }
        }
    }
}

fn say(options: &Options, name: &str, text: String) -> Result<Done, Failure> {
    let json = Named { name };
    present(options.format(), &json, || text).map(Done::printed)
}

fn list(contexts: &Contexts, options: &Options) -> Result<Done, Failure> {
    let current = contexts.current()?;
    let mut all = Vec::new();
    for name in contexts.all()? {
        let file = contexts.read(&name)?;
        let used = name == current;
        all.push((name, used, file));
    }
    let json = all.iter().map(listed).collect::<Vec<_>>();
    let table = || {
        let rows = all.iter().map(|(name, used, file)| {
            let File { operator, role, until, endpoints, fleet, .. } = file.clone();
            (*used, [name.clone(), operator, role, until, endpoints.join(", "), fleet])
        });
        render::context::table(&rows.collect::<Vec<_>>(), options.format().is_wide())
    };
    present(options.format(), &json, table).map(Done::printed)
}

/// One context.
#[derive(Debug, Serialize)]
struct Listed<'a> {
    name: &'a str,
    in_use: bool,
    fleet: &'a str,
    operator: &'a str,
    role: &'a str,
    until: &'a str,
    endpoints: &'a [String],
}

fn listed((name, in_use, file): &(String, bool, File)) -> Listed<'_> {
    let File { fleet, operator, role, until, endpoints, .. } = file;
    Listed { name, in_use: *in_use, fleet, operator, role, until, endpoints }
}

/// The result, for `-o json` and `-o yaml`.
#[derive(Debug, Serialize)]
struct Named<'a> {
    name: &'a str,
}
