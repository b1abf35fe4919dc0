//! `lvsctl top`.

mod terminal;

use std::pin::pin;
use std::time::Duration;

use futures_util::{Stream, stream};
use lvsmesh_proto::v1::control_client::ControlClient;
use lvsmesh_proto::v1::{WatchTrafficRequest, WatchTrafficResponse};
use tokio::time::sleep;
use tokio_stream::StreamExt as _;
use tonic::Streaming;

use super::watch::{CONNECTION_LOST, StaleNotice};
use crate::client::Client;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Format, Outcome, format_output, to_json_line, write_stdout};
use crate::render::top::{self, View};
use terminal::{InputEvent, Terminal};

/// Delay before reconnecting after the traffic stream ends or fails.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// Show live traffic of services, real servers and directors.
#[derive(Debug, clap::Args)]
pub(crate) struct Top {
    /// Print N updates and exit, for scripts.
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    iterations: Option<u32>,

    /// Print once; the same as `-n 1`.
    #[arg(long, conflicts_with = "iterations")]
    once: bool,
}

impl Top {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let format = options.format();
        let iterations = if self.once { Some(1) } else { self.iterations };
        let client = options.client()?.watching();
        let terminal = match (iterations, format) {
            (None, Format::Table | Format::Wide) => Terminal::open(),
            _ => None,
        };
        match terminal {
            Some(terminal) => run_interactive(client, terminal).await,
            None => print_samples(client, format, iterations).await,
        }
    }
}

/// A traffic sample, or `None` while no agent responds.
type TrafficUpdate = Option<Box<WatchTrafficResponse>>;

/// Streams traffic samples, and reconnects to the next agent if the stream ends. Ends with an error if the first
/// connection fails or access is denied.
fn traffic_updates(client: Client) -> impl Stream<Item = Result<TrafficUpdate, Failure>> {
    struct TrafficSource {
        client: Client,
        stream: Option<Streaming<WatchTrafficResponse>>,
        /// Whether any agent has responded yet.
        has_connected: bool,
    }
    let source = TrafficSource { client, stream: None, has_connected: false };
    stream::unfold(Some(source), async |source| {
        let mut source = source?;
        if let Some(samples) = &mut source.stream {
            if let Some(Ok(sample)) = samples.next().await {
                source.has_connected = true;
                return Some((Ok(Some(Box::new(sample))), Some(source)));
            }
            source.stream = None;
            return Some((Ok(None), Some(source)));
        }
        if source.has_connected {
            source.client.rotate_endpoints();
            sleep(RECONNECT_DELAY).await;
        }
        match source.client.open_stream(WatchTrafficRequest {}, ControlClient::watch_traffic).await
        {
            Ok(mut samples) => match samples.next().await {
                Some(Ok(sample)) => {
                    source = TrafficSource { stream: Some(samples), has_connected: true, ..source };
                    Some((Ok(Some(Box::new(sample))), Some(source)))
                }
                Some(Err(status)) if !source.has_connected => {
                    Some((Err(Failure::from_status(&status)), None))
                }
                Some(Err(_)) | None => {
                    Some((Ok(None), Some(TrafficSource { has_connected: true, ..source })))
                }
            },
            Err(failure) if source.has_connected && failure.exit_code != Exit::Denied => {
                Some((Ok(None), Some(source)))
            }
            Err(failure) => Some((Err(failure), None)),
        }
    })
}

/// Prints one sample after another, for scripts and pipes.
async fn print_samples(
    client: Client,
    format: Format,
    iterations: Option<u32>,
) -> Result<Outcome, Failure> {
    let mut updates = pin!(traffic_updates(client));
    let mut printed = 0;
    let mut notice = StaleNotice::default();
    while let Some(sample) = updates.next().await {
        let Some(sample) = sample? else {
            notice.mark_stale(CONNECTION_LOST);
            continue;
        };
        notice.mark_current();
        let json = top::json(&sample);
        let text = match format {
            // One object per line, so that the stream can be parsed line by line.
            Format::Json if iterations != Some(1) => to_json_line(&json)?,
            Format::Yaml if iterations != Some(1) => {
                format!("---\n{}", format_output(format, &json, String::new)?)
            }
            Format::Table | Format::Wide | Format::Json | Format::Yaml => {
                format_output(format, &json, || top::render_plain_text(&sample))?
            }
        };
        printed += 1;
        if iterations == Some(printed) {
            return Ok(Outcome::success(text));
        }
        let gap = if format.is_table() { "\n" } else { "" };
        if !write_stdout(&format!("{text}{gap}"))? {
            break;
        }
    }
    Ok(Outcome::success(String::new()))
}

/// Runs the full-screen view until the user quits.
async fn run_interactive(client: Client, mut terminal: Terminal) -> Result<Outcome, Failure> {
    let mut updates = pin!(traffic_updates(client));
    let mut view = View::default();
    loop {
        let (width, height) = terminal.size();
        if terminal.draw(&view.render_frame(width, height, terminal.use_colours)).is_err() {
            break;
        }
        tokio::select! {
            update = updates.next() => match update {
                Some(update) => view.update(update?),
                None => break,
            },
            event = terminal.next_event() => match event {
                InputEvent::Quit => break,
                InputEvent::Resized => {}
                InputEvent::Left => view.shift_sort_column(-1),
                InputEvent::Right => view.shift_sort_column(1),
                InputEvent::ReverseSort => view.toggle_sort_order(),
                InputEvent::ToggleListMode => view.toggle_list_mode(),
                InputEvent::Up => view.scroll(-1),
                InputEvent::Down => view.scroll(1),
                InputEvent::PageUp => view.scroll(-isize::try_from(height / 2).unwrap_or(1)),
                InputEvent::PageDown => view.scroll(isize::try_from(height / 2).unwrap_or(1)),
                InputEvent::Home => view.scroll(isize::MIN),
            },
        }
    }
    Ok(Outcome::success(String::new()))
}
