//! `lvsctl auth`: the caller's identity and permissions.

mod rpcs_per_command;

use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;
use rpcs_per_command::{ALL_COMMANDS, CommandRpcs};

use crate::command::changes::submit_revision::local_author;
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Outcome, format_output};
use crate::render::{self, auth::CommandAccess};

/// Show your identity and permissions.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Auth {
    /// Show your name, role, fleet and source address, and when your certificate expires.
    Whoami,
    /// Check whether you may run a command. Exits with 1 if not.
    CanI(CanI),
}

#[derive(Debug, clap::Args)]
pub(crate) struct CanI {
    /// An lvsctl command, such as `apply` or `node remove`.
    #[arg(required_unless_present = "list", add = Names::Subcommands)]
    verb: Vec<String>,

    /// List every command with its required role.
    #[arg(long, conflicts_with = "verb")]
    list: bool,
}

impl Auth {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        match self {
            Self::Whoami => {
                let identity = fetch_identity(options).await?;
                let table = || render::auth::identity_table(&identity);
                format_output(options.format(), &identity, table).map(Outcome::success)
            }
            Self::CanI(CanI { list: true, .. }) => {
                let identity = fetch_identity(options).await?;
                let check = |verb: &CommandRpcs| verb.check_access(&identity.permissions);
                let access_list: Vec<CommandAccess> = ALL_COMMANDS.iter().map(check).collect();
                let table = || render::auth::access_table(&access_list);
                format_output(options.format(), &access_list, table).map(Outcome::success)
            }
            Self::CanI(CanI { verb, list: false }) => {
                let words = verb.join(" ");
                let verb = CommandRpcs::find_by_name(&words).ok_or_else(|| {
                    Failure::usage(format!("unknown command `{words}`"))
                        .with_hint("`lvsctl auth can-i --list` lists the commands")
                })?;
                let access = verb.check_access(&fetch_identity(options).await?.permissions);
                let text =
                    format_output(options.format(), &access, || format!("{}\n", access.summary()))?;
                Ok(Outcome::success(text).with_exit_code_if(!access.allowed, Exit::Failed))
            }
        }
    }
}

async fn fetch_identity(options: &Options) -> Result<v1::WhoAmIResponse, Failure> {
    let request = v1::WhoAmIRequest { unverified_author: local_author() };
    options.client()?.call(request, ControlClient::who_am_i).await
}
