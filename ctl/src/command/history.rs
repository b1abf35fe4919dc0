//! `lvsctl history`.

mod filter;

use lvsmesh_proto::v1;

use super::get::STALE_WARNING;
use super::watch::WatchOption;
use crate::client::{Client, Retry};
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Format, Outcome, format_output};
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
    pub(super) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let show = async |client: &Client, format| self.fetch_and_render(client, format).await;
        self.again.run_or_watch(options, show).await
    }

    async fn fetch_and_render(&self, client: &Client, format: Format) -> Result<Outcome, Failure> {
        let mut response = self.fetch_history(client).await?;
        if self.acts {
            response.revisions.clear();
        }
        let max_entries = if self.limit == 0 { usize::MAX } else { self.limit as usize };
        let is_empty = response.revisions.is_empty() && response.acts.is_empty();
        let table = || match is_empty && self.about.is_set() {
            true => format!("no recorded change affects {}\n", self.about.describe()),
            false => render::history::table(&response.revisions, &response.acts, self.limit),
        };
        let text = if self.acts {
            let acts = response.acts.iter().take(max_entries).map(|it| it.timed());
            format_output(format, &acts.collect::<Vec<_>>(), table)?
        } else {
            let revisions = response.revisions.iter().take(max_entries).map(|it| it.timed());
            format_output(format, &revisions.collect::<Vec<_>>(), table)?
        };
        let stderr = if response.stale { STALE_WARNING.to_owned() } else { String::new() };
        Ok(Outcome { stderr, ..Outcome::success(text) })
    }

    /// Fetches the history. With a filter, fetches all of it and filters on the client.
    async fn fetch_history(&self, client: &Client) -> Result<v1::HistoryResponse, Failure> {
        let limit = if self.about.is_set() { 0 } else { self.limit };
        let request = v1::HistoryRequest { limit };
        let history = client
            .call(Retry::Idempotent, request, async |control, request| {
                control.history(request).await
            })
            .await?;
        if !self.about.is_set() {
            return Ok(history);
        }
        let Some(name) = &self.about.real_server else {
            return Ok(self.about.apply(history, &[]));
        };
        let request = v1::StatusRequest::default();
        let status = client
            .call(Retry::Idempotent, request, async |control, request| {
                control.status(request).await
            })
            .await?;
        if !filter::is_valid_target(name, &status.nodes) {
            let message = format!("`{name}` is not a node, ADDRESS or ADDRESS:PORT");
            return Err(Failure::new(Exit::NotFound, message)
                .hint("`lvsctl status` lists nodes and real servers"));
        }
        Ok(self.about.apply(history, &status.nodes))
    }
}
