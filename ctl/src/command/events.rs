//! `lvsctl events`.

use std::time::Duration;

use lvsmesh_proto::v1;
use tokio::time::sleep;
use tokio_stream::StreamExt as _;

use super::get::STALE;
use crate::client::{Client, Repeat};
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Done, Format, json_line, present, write};
use crate::render;

/// When no agent answers any more, they are all asked again after this.
const AGAIN: Duration = Duration::from_secs(1);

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
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        let client = options.client()?;
        let request = v1::ListEventsRequest { limit: self.limit };
        let answer = client
            .call(Repeat::Freely, request, async |control, request| {
                control.list_events(request).await
            })
            .await?;
        if self.watch {
            return follow(client, answer.events, options.format_of_stream()?).await;
        }
        let json = answer.events.iter().map(v1::Event::timed).collect::<Vec<_>>();
        let format = options.format();
        let text = present(format, &json, || match answer.events.is_empty() {
            true => "no events yet\n".to_owned(),
            false => render::events::table(&answer.events, format.is_wide()),
        })?;
        let complaint = if answer.stale { STALE.to_owned() } else { String::new() };
        Ok(Done { complaint, ..Done::printed(text) })
    }
}

/// Prints these events and every later one, each once. When an agent ends or is cut off, the next one goes on where it was.
async fn follow(
    mut client: Client,
    known: Vec<v1::Event>,
    format: Format,
) -> Result<Done, Failure> {
    let mut after = known.last().map_or(0, |last| last.number);
    if !print(&known, format)? {
        return Ok(Done::printed(String::new()));
    }
    loop {
        let request = v1::WatchEventsRequest { after };
        let opened =
            client.stream(request, async |control, request| control.watch_events(request).await);
        match opened.await {
            Ok(mut pieces) => {
                while let Some(Ok(v1::WatchEventsResponse { events })) = pieces.next().await {
                    after = events.last().map_or(after, |last| last.number);
                    if !print(&events, format)? {
                        return Ok(Done::printed(String::new()));
                    }
                }
            }
            Err(failure)
                if matches!(failure.exit, Exit::Failed | Exit::NoQuorum | Exit::TimedOut) => {}
            Err(failure) => return Err(failure),
        }
        client.turn();
        sleep(AGAIN).await;
    }
}

/// Prints events so that more can follow; false if nobody reads any more.
fn print(events: &[v1::Event], format: Format) -> Result<bool, Failure> {
    if events.is_empty() {
        return Ok(true);
    }
    let trees = events.iter().map(v1::Event::timed);
    let text = match format {
        Format::Table | Format::Wide => render::events::table(events, format.is_wide()),
        Format::Json => trees.map(|json| json_line(&json)).collect::<Result<String, _>>()?,
        Format::Yaml => present(format, &trees.collect::<Vec<_>>(), String::new)?,
    };
    write(&text)
}
