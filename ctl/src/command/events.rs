//! `lvsctl events`.

use std::time::Duration;

use lvsmesh_proto::v1;
use tokio::time::sleep;
use tokio_stream::StreamExt as _;

use super::get::STALE_WARNING;
use crate::client::{Client, RetryPolicy};
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Format, Outcome, format_output, to_json_line, write_stdout};
use crate::render;

/// Delay before reconnecting after the event stream ends or fails.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// List events: failovers, health changes, unreachable nodes.
#[derive(Debug, clap::Args)]
pub(crate) struct Events {
    /// Show only the last N events; 0 shows all.
    #[arg(short = 'n', long, value_name = "N", default_value_t = 20)]
    limit: u32,

    /// Keep printing new events until interrupted.
    #[arg(short, long)]
    watch: bool,
}

impl Events {
    pub(super) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let client = options.client()?;
        let request = v1::ListEventsRequest { limit: self.limit };
        let response = client
            .call(RetryPolicy::Idempotent, request, async |control, request| {
                control.list_events(request).await
            })
            .await?;
        if self.watch {
            return follow_events(client, response.events, options.watch_format()?).await;
        }
        let json = response.events.iter().map(v1::Event::timed).collect::<Vec<_>>();
        let format = options.format();
        let text = format_output(format, &json, || match response.events.is_empty() {
            true => "no events yet\n".to_owned(),
            false => render::events::render_events(&response.events, format.is_wide()),
        })?;
        let stderr = if response.stale { STALE_WARNING.to_owned() } else { String::new() };
        Ok(Outcome { stderr, ..Outcome::success(text) })
    }
}

/// Prints `initial` and then each new event exactly once. If the stream breaks, resumes on the next agent.
async fn follow_events(
    mut client: Client,
    initial: Vec<v1::Event>,
    format: Format,
) -> Result<Outcome, Failure> {
    let mut after = initial.last().map_or(0, |last| last.number);
    if !print_events(&initial, format)? {
        return Ok(Outcome::success(String::new()));
    }
    loop {
        let request = v1::WatchEventsRequest { after };
        let opened = client
            .open_stream(request, async |control, request| control.watch_events(request).await);
        match opened.await {
            Ok(mut stream) => {
                while let Some(Ok(v1::WatchEventsResponse { events })) = stream.next().await {
                    after = events.last().map_or(after, |last| last.number);
                    if !print_events(&events, format)? {
                        return Ok(Outcome::success(String::new()));
                    }
                }
            }
            Err(failure)
                if matches!(failure.exit_code, Exit::Failed | Exit::NoQuorum | Exit::TimedOut) => {}
            Err(failure) => return Err(failure),
        }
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
