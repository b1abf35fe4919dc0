//! `lvsctl service`.

use std::path::PathBuf;

use super::edit_object_fields::{
    Add, Remove, SERVICE, Setting, merge_file, parse_setting, submit_settings,
};
use super::key_help::key_help;
use crate::command::changes::submit_revision::ChangeOptions;
use crate::completion_argument_kinds::Names;
use crate::error::Failure;
use crate::options::Options;
use crate::output::Outcome;

const EXAMPLES: &str = "\
Examples:
  lvsctl service add mail vip=web port=25 protocol=tcp pool=mail
  lvsctl service set web scheduler=rr persistence=50s --dry-run
  lvsctl service set -f web.yaml                           from a file with one service
  lvsctl service remove mail";

/// Add, change or remove one service.
#[derive(Debug, clap::Subcommand)]
#[command(after_help = EXAMPLES)]
pub(crate) enum Service {
    /// Add a service.
    #[command(after_long_help = key_help("Service", "lvsctl service add api vip=web port=8080 pool=api scheduler=rr"))]
    Add(Add),
    /// Change keys of a service, or apply a file with services and their VIP groups and pools. Nothing else is changed.
    #[command(after_long_help = key_help("Service", "lvsctl service set api scheduler=rr persistence=50s"))]
    Set(Set),
    /// Remove a service. Its pool and VIP group are kept.
    Remove(Remove),
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Set {
    /// The name.
    #[arg(required_unless_present = "file", add = Names::Services)]
    name: Option<String>,

    /// Document keys, such as scheduler=rr or persistence=50s. An empty value restores the default.
    #[arg(
        value_name = "KEY=VALUE",
        required_unless_present = "file",
        value_parser = parse_setting,
        add = Names::DocumentKeys
    )]
    settings: Vec<Setting>,

    /// A file with `services`, `pools` and `vips` as in the document; `-` reads it from standard input.
    #[arg(short, long, value_name = "FILE", conflicts_with_all = ["name", "settings"])]
    file: Option<PathBuf>,

    #[command(flatten)]
    change_options: ChangeOptions,
}

impl Service {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        match self {
            Self::Add(add) => add.run(SERVICE, options).await,
            Self::Set(Set { name, settings, file, change_options }) => match (file, name) {
                (Some(file), _) => merge_file(&file, change_options, options).await,
                (None, name) => {
                    let name = name.unwrap_or_default();
                    submit_settings(SERVICE, &name, &settings, change_options, options).await
                }
            },
            Self::Remove(remove) => remove.run(SERVICE, options).await,
        }
    }
}
