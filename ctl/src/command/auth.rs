//! `lvsctl auth`: who one is to a fleet, and what one may do there.

mod rpcs_per_command;

use lvsmesh_proto::v1;
use rpcs_per_command::{VERBS, Verb};

use super::submit_revision::author;
use crate::client::Repeat;
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Done, present};
use crate::render::{self, auth::Answer};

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
    #[arg(required_unless_present = "list", add = Names::Commands)]
    verb: Vec<String>,

    /// List every command with its required role.
    #[arg(long, conflicts_with = "verb")]
    list: bool,
}

impl Auth {
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        match self {
            Self::Whoami => {
                let me = ask(options).await?;
                present(options.format(), &me, || render::auth::table(&me)).map(Done::printed)
            }
            Self::CanI(CanI { list: true, .. }) => {
                let me = ask(options).await?;
                let answers: Vec<Answer> =
                    VERBS.iter().map(|verb| verb.answer(&me.permissions)).collect();
                present(options.format(), &answers, || render::auth::answers(&answers))
                    .map(Done::printed)
            }
            Self::CanI(CanI { verb, list: false }) => {
                let words = verb.join(" ");
                let verb = Verb::called(&words).ok_or_else(|| {
                    Failure::usage(format!("unknown command `{words}`"))
                        .hint("`lvsctl auth can-i --list` lists the commands")
                })?;
                let answer = verb.answer(&ask(options).await?.permissions);
                let exit = if answer.allowed { Exit::Done } else { Exit::Failed };
                let text = present(options.format(), &answer, || format!("{}\n", answer.word()))?;
                Ok(Done::printed(text).with_exit(exit))
            }
        }
    }
}

async fn ask(options: &Options) -> Result<v1::WhoAmIResponse, Failure> {
    let request = v1::WhoAmIRequest { unverified_author: author() };
    options
        .client()?
        .call(Repeat::Freely, request, async |control, request| control.who_am_i(request).await)
        .await
}
