//! `lvsctl history`.

mod filter;

use lvsmesh_proto::v1;

use super::get::STALE;
use super::watch::WatchOption;
use crate::client::{Client, Repeat};
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Done, Format, present};
use crate::render;
use filter::HistoryFilter;

const EXAMPLES: &str = "\
Examples:
  lvsctl history --real-server 192.168.3.3:80    who changed this real server
  lvsctl history --service web -n 1              the last change of a service";

/// Show the revision history and the audit log.
///
/// JSON and YAML output has the revisions, or with --acts the audit log.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct History {
    /// At most this many entries.
    #[arg(short = 'n', long, value_name = "N", default_value_t = 20)]
    limit: u32,

    /// Show the audit log instead of revisions: drains, failovers, nodes, tokens and operators.
    #[arg(long)]
    acts: bool,

    #[command(flatten)]
    about: HistoryFilter,

    #[command(flatten)]
    again: WatchOption,
}

impl History {
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        let show = async |client: &Client, format| self.show(client, format).await;
        self.again.answer(options, show).await
    }

    async fn show(&self, client: &Client, format: Format) -> Result<Done, Failure> {
        let mut answer = self.ask(client).await?;
        if self.acts {
            answer.revisions.clear();
        }
        let most = if self.limit == 0 { usize::MAX } else { self.limit as usize };
        let nothing = answer.revisions.is_empty() && answer.acts.is_empty();
        let table = || match nothing && self.about.is_one() {
            true => format!("no recorded change affects {}\n", self.about.told()),
            false => render::history::table(&answer.revisions, &answer.acts, self.limit),
        };
        let text = if self.acts {
            let acts = answer.acts.iter().take(most).map(|it| it.timed());
            present(format, &acts.collect::<Vec<_>>(), table)?
        } else {
            let revisions = answer.revisions.iter().take(most).map(|it| it.timed());
            present(format, &revisions.collect::<Vec<_>>(), table)?
        };
        let complaint = if answer.stale { STALE.to_owned() } else { String::new() };
        Ok(Done { complaint, ..Done::printed(text) })
    }

    /// The whole history, if what is about one object has to be found in it.
    async fn ask(&self, client: &Client) -> Result<v1::HistoryResponse, Failure> {
        let limit = if self.about.is_one() { 0 } else { self.limit };
        let request = v1::HistoryRequest { limit };
        let history = client
            .call(Repeat::Freely, request, async |control, request| control.history(request).await)
            .await?;
        if !self.about.is_one() {
            return Ok(history);
        }
        let Some(name) = &self.about.real_server else {
            return Ok(self.about.pick(history, &[]));
        };
        let request = v1::StatusRequest::default();
        let status = client
            .call(Repeat::Freely, request, async |control, request| control.status(request).await)
            .await?;
        if !filter::is_place(name, &status.nodes) {
            let failure = format!("`{name}` is not a node, ADDRESS or ADDRESS:PORT");
            return Err(Failure::new(Exit::NotFound, failure)
                .hint("`lvsctl status` lists nodes and real servers"));
        }
        Ok(self.about.pick(history, &status.nodes))
    }
}
