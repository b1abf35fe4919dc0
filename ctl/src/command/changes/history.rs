//! `lvsctl history`.

mod filter;

use clap::builder::ArgPredicate;
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;

use crate::client::Client;
use crate::command::inspect::watch::WatchOption;
use crate::command::time_range::TimeRange;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Format, Outcome, format_output};
use crate::render;
use filter::HistoryFilter;

const EXAMPLES: &str = "\
Examples:
  lvsctl history --real-server 192.168.3.3:80    who changed this real server
  lvsctl history --service web -n 1              the last change of a service
  lvsctl history --since 03:00 --until 03:15     what was done then, by the local clock";

/// Show the revision history and the audit log.
///
/// JSON and YAML output has the revisions, or with --acts the audit log.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct History {
    /// At most this many entries; 0 shows all, and is the default with --since.
    #[arg(short = 'n', long, value_name = "N", default_value_t = 20)]
    #[arg(default_value_if("since", ArgPredicate::IsPresent, "0"))]
    limit: u32,

    #[command(flatten)]
    range: TimeRange,

    /// Show the audit log instead of revisions: drains, failovers, nodes, tokens and operators.
    #[arg(long)]
    acts: bool,

    #[command(flatten)]
    filter: HistoryFilter,

    #[command(flatten)]
    watch_option: WatchOption,
}

impl History {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        self.range.check()?;
        let show = async |client: &Client, format| self.fetch_and_render(client, format).await;
        self.watch_option.run_or_watch(options, show).await
    }

    async fn fetch_and_render(&self, client: &Client, format: Format) -> Result<Outcome, Failure> {
        let mut response = self.fetch_history(client).await?;
        response.revisions.retain(|it| self.range.contains(it.unix_ms));
        response.acts.retain(|it| self.range.contains(it.unix_ms));
        if self.acts {
            response.revisions.clear();
        }
        let max_entries = if self.limit == 0 { usize::MAX } else { self.limit as usize };
        let is_empty = response.revisions.is_empty() && response.acts.is_empty();
        let period = self.range.message_suffix();
        let table = || {
            if is_empty && self.filter.has_any_filter() {
                format!("no recorded change affects {}{period}\n", self.filter.describe_selection())
            } else if is_empty && self.range.is_limited() {
                format!("no recorded change{period}\n")
            } else {
                render::history::render_history(&response.revisions, &response.acts, self.limit)
            }
        };
        let text = if self.acts {
            let acts = response.acts.iter().take(max_entries).map(|it| it.timed());
            format_output(format, &acts.collect::<Vec<_>>(), table)?
        } else {
            let revisions = response.revisions.iter().take(max_entries).map(|it| it.timed());
            format_output(format, &revisions.collect::<Vec<_>>(), table)?
        };
        Ok(Outcome::success(text).with_stale_warning(response.stale))
    }

    /// Fetches the history. With a filter, fetches all of it and filters on the client.
    async fn fetch_history(&self, client: &Client) -> Result<v1::HistoryResponse, Failure> {
        let limit =
            if self.filter.has_any_filter() || self.range.is_limited() { 0 } else { self.limit };
        let request = v1::HistoryRequest { limit };
        let history = client.call(request, ControlClient::history).await?;
        if !self.filter.has_any_filter() {
            return Ok(history);
        }
        let Some(name) = &self.filter.real_server else {
            return Ok(self.filter.filter_history(history, &[]));
        };
        let status = client.fetch_status().await?;
        if !filter::is_resolvable_real_server(name, &status.nodes) {
            let message = format!("`{name}` is not a node, ADDRESS or ADDRESS:PORT");
            return Err(Failure::new(Exit::NotFound, message)
                .with_hint("`lvsctl status` lists nodes and real servers"));
        }
        Ok(self.filter.filter_history(history, &status.nodes))
    }
}
