//! `lvsctl events`.

mod cursor;
mod filter;

use std::time::Duration;

use clap::builder::ArgPredicate;
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;
use tokio::time::sleep;
use tokio_stream::StreamExt as _;

use super::watch::{StaleNotice, is_transient};
use crate::client::Client;
use crate::command::time_range::TimeRange;
use crate::error::Failure;
use crate::options::Options;
use crate::output::{Format, Outcome, format_output, to_json_line, write_stdout};
use crate::render;
use cursor::Cursor;
use filter::{EventFilter, Subject};

/// Delay before reconnecting after the event stream ends or fails.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// List events: failovers, health changes, unreachable nodes.
#[derive(Debug, clap::Args)]
pub(crate) struct Events {
    /// Show only the last N events; 0 shows all, and is the default with --since.
    #[arg(short = 'n', long, value_name = "N", default_value_t = 20)]
    #[arg(default_value_if("since", ArgPredicate::IsPresent, "0"))]
    limit: u32,

    #[command(flatten)]
    range: TimeRange,
    #[command(flatten)]
    subject: Subject,

    /// Include events that are not committed yet in JSON and YAML output, with the number 0. Tables always have them.
    #[arg(long)]
    uncommitted: bool,

    /// Keep printing new events until interrupted.
    #[arg(short, long)]
    watch: bool,
}

impl Events {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        self.range.check()?;
        let (client, format) = (options.client()?, options.format());
        // Scripts may rely on every event having a number.
        let include_uncommitted =
            self.uncommitted || matches!(format, Format::Table | Format::Wide);
        let limit =
            if self.range.until.is_some() || self.subject.is_set() { 0 } else { self.limit };
        let request = v1::ListEventsRequest { limit, include_uncommitted };
        let response = client.call(request, ControlClient::list_events).await?;
        let mut cursor = Cursor::new(self.range.since.unwrap_or(0));
        let mut events = cursor.advance(response.events);
        let mut filter = EventFilter::new(&client, &self.subject, &events).await?;
        events.retain(|event| filter.accepts(event) && self.range.contains(event.unix_ms));
        if self.limit > 0 {
            events = events.split_off(events.len().saturating_sub(self.limit as usize));
        }
        if self.watch {
            let format = options.watch_format()?;
            if print_events(&events, format)? {
                follow_events(client.watching(), cursor, filter, include_uncommitted, format)
                    .await?;
            }
            return Ok(Outcome::success(String::new()));
        }
        let json = events.iter().map(v1::Event::timed).collect::<Vec<_>>();
        let text =
            format_output(format, &json, || match (events.is_empty(), self.range.is_limited()) {
                (true, false) => "no events yet\n".to_owned(),
                (true, true) => format!("no events{}\n", self.range.message_suffix()),
                (false, _) => render::events::render_events(&events, format.is_wide()),
            })?;
        Ok(Outcome::success(text).with_stale_warning(response.stale))
    }
}

/// Prints each new event exactly once, until standard output is closed. If the stream breaks, resumes on the next
/// agent.
async fn follow_events(
    client: Client,
    mut cursor: Cursor,
    mut filter: EventFilter,
    include_uncommitted: bool,
    format: Format,
) -> Result<(), Failure> {
    let mut notice = StaleNotice::default();
    loop {
        let request = v1::WatchEventsRequest { after: cursor.last_number(), include_uncommitted };
        let opened = client.open_stream(request, ControlClient::watch_events);
        match opened.await {
            Ok(mut stream) => {
                // An agent without a leader accepts the stream, and ends it only later.
                if notice.is_stale() && client.fetch_status().await.is_ok_and(|it| it.quorum) {
                    notice.mark_current();
                }
                while let Some(Ok(v1::WatchEventsResponse { events })) = stream.next().await {
                    if events.iter().any(|event| !event.uncommitted) {
                        notice.mark_current();
                    }
                    let mut events = cursor.advance(events);
                    events.retain(|event| filter.accepts(event));
                    if !print_events(&events, format)? {
                        return Ok(());
                    }
                }
            }
            Err(failure) if is_transient(&failure) => {}
            Err(failure) => return Err(failure),
        }
        notice.mark_stale("the agent is unreachable or has no leader");
        client.rotate_endpoints();
        sleep(RECONNECT_DELAY).await;
    }
}

/// Prints events in a format that can be appended to. Returns `false` if standard output is closed.
fn print_events(events: &[v1::Event], format: Format) -> Result<bool, Failure> {
    if events.is_empty() {
        return Ok(true);
    }
    let trees = events.iter().map(v1::Event::timed);
    let text = match format {
        Format::Table | Format::Wide => render::events::render_events(events, format.is_wide()),
        Format::Json => trees.map(|json| to_json_line(&json)).collect::<Result<String, _>>()?,
        Format::Yaml => format_output(format, &trees.collect::<Vec<_>>(), String::new)?,
    };
    write_stdout(&text)
}
