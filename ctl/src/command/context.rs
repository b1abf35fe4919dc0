//! `lvsctl context`: several fleets side by side.

use std::path::PathBuf;

use lvsmesh_core::document::Value;

use crate::completion_kinds::Names;
use crate::config::contexts::Contexts;
use crate::config::file::File;
use crate::failure::{Exit, Failure};
use crate::options::Options;
use crate::output::{Done, present};
use crate::render;
use lvsmesh_common::tree::{map, texts};

/// Choose among several fleets.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Context {
    /// List the fleets that `lvsctl login` has added, and what config.yaml says as `default`.
    List,
    /// Ask that fleet from now on.
    Use {
        /// As `lvsctl context list` has it.
        #[arg(add = Names::Contexts)]
        name: String,
    },
    /// Forget a fleet, with the key for it.
    Remove {
        /// As `lvsctl context list` has it.
        #[arg(add = Names::Contexts)]
        name: String,
    },
}

/// Those of whoever runs this.
pub(super) fn own() -> Result<Contexts, Failure> {
    let home = std::env::var_os("HOME").map(PathBuf::from);
    let none = || Failure::new(Exit::Failed, "HOME does not say where to keep contexts");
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
                say(options, &name, format!("{name} is in use\n"))
            }
            Self::Remove { name } => {
                contexts.remove(&name)?;
                say(options, &name, format!("{name} is forgotten\n"))
            }
        }
    }
}

fn say(options: &Options, name: &str, text: String) -> Result<Done, Failure> {
    let tree = map([("name", Value::Text(name.to_owned()))]);
    present(options.format(), &tree, || text).map(Done::printed)
}

fn list(contexts: &Contexts, options: &Options) -> Result<Done, Failure> {
    let current = contexts.current()?;
    let mut all = Vec::new();
    for name in contexts.all()? {
        let file = contexts.read(&name)?;
        let used = name == current;
        all.push((name, used, file));
    }
    let tree = Value::List(all.iter().map(tree).collect());
    let table = || {
        let rows = all.iter().map(|(name, used, file)| {
            let File { operator, role, until, endpoints, fleet, .. } = file.clone();
            (*used, [name.clone(), operator, role, until, endpoints.join(", "), fleet])
        });
        render::context::table(&rows.collect::<Vec<_>>(), options.format().is_wide())
    };
    present(options.format(), &tree, table).map(Done::printed)
}

fn tree((name, used, file): &(String, bool, File)) -> Value {
    let text = |text: &String| Value::Text(text.clone());
    map([
        ("name", text(name)),
        ("in_use", Value::Bool(*used)),
        ("fleet", text(&file.fleet)),
        ("operator", text(&file.operator)),
        ("role", text(&file.role)),
        ("until", text(&file.until)),
        ("endpoints", texts(&file.endpoints)),
    ])
}
