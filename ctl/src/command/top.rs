//! `lvsctl top`.

mod terminal;

use std::pin::pin;
use std::time::Duration;

use futures_util::{Stream, stream};
use lvsmesh_proto::v1::{WatchTrafficRequest, WatchTrafficResponse};
use tokio::time::sleep;
use tokio_stream::StreamExt as _;
use tonic::Streaming;

use crate::client::Client;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Done, Format, json_line, present, write};
use crate::render::top::{self, View};
use terminal::{Key, Terminal};

/// When no agent answers any more, they are all asked again after this.
const AGAIN: Duration = Duration::from_secs(1);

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
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        let format = options.format();
        let times = if self.once { Some(1) } else { self.iterations };
        let client = options.client()?;
        let terminal = match (times, format) {
            (None, Format::Table | Format::Wide) => Terminal::open(),
            _ => None,
        };
        match terminal {
            Some(terminal) => follow(client, terminal).await,
            None => print(client, format, times).await,
        }
    }
}

/// What is known; `None`: no agent answers at the moment.
type Seen = Option<Box<WatchTrafficResponse>>;

/// Figures as they come. If the agent ends, the next one that can be reached goes on. Ends with an error if none answers from the start, or refuses.
fn figures(client: Client) -> impl Stream<Item = Result<Seen, Failure>> {
    struct Source {
        client: Client,
        open: Option<Streaming<WatchTrafficResponse>>,
        /// An agent has answered.
        answered: bool,
    }
    let source = Source { client, open: None, answered: false };
    stream::unfold(Some(source), async |source| {
        let mut source = source?;
        if let Some(open) = &mut source.open {
            if let Some(Ok(figures)) = open.next().await {
                source.answered = true;
                return Some((Ok(Some(Box::new(figures))), Some(source)));
            }
            source.open = None;
            source.client.turn();
            return Some((Ok(None), Some(source)));
        }
        if source.answered {
            sleep(AGAIN).await;
        }
        let call = async |control: &mut _, request| watch(control, request).await;
        match source.client.stream(WatchTrafficRequest {}, call).await {
            Ok(mut open) => match open.next().await {
                Some(Ok(figures)) => {
                    source = Source { open: Some(open), answered: true, ..source };
                    Some((Ok(Some(Box::new(figures))), Some(source)))
                }
                Some(Err(status)) if !source.answered => Some((Err(Failure::of(&status)), None)),
                Some(Err(_)) | None => Some((Ok(None), Some(Source { answered: true, ..source }))),
            },
            Err(failure) if source.answered && failure.exit != Exit::Denied => {
                Some((Ok(None), Some(source)))
            }
            Err(failure) => Some((Err(failure), None)),
        }
    })
}

async fn watch(
    control: &mut lvsmesh_proto::v1::control_client::ControlClient<tonic::transport::Channel>,
    request: tonic::Request<WatchTrafficRequest>,
) -> Result<tonic::Response<Streaming<WatchTrafficResponse>>, tonic::Status> {
    control.watch_traffic(request).await
}

/// Prints figures one after the other.
async fn print(client: Client, format: Format, times: Option<u32>) -> Result<Done, Failure> {
    let mut figures = pin!(figures(client));
    let mut printed = 0;
    while let Some(seen) = figures.next().await {
        let Some(seen) = seen? else { continue };
        let json = top::json(&seen);
        let text = match format {
            // One a line, so that a reader knows where each ends.
            Format::Json if times != Some(1) => json_line(&json)?,
            Format::Yaml if times != Some(1) => {
                format!("---\n{}", present(format, &json, String::new)?)
            }
            Format::Table | Format::Wide | Format::Json | Format::Yaml => {
                present(format, &json, || top::page(&seen))?
            }
        };
        printed += 1;
        if times == Some(printed) {
            return Ok(Done::printed(text));
        }
        let gap = if format.is_table() { "\n" } else { "" };
        if !write(&format!("{text}{gap}"))? {
            break;
        }
    }
    Ok(Done::printed(String::new()))
}

/// Fills the screen until somebody quits.
async fn follow(client: Client, mut terminal: Terminal) -> Result<Done, Failure> {
    let mut figures = pin!(figures(client));
    let mut view = View::default();
    loop {
        let (width, height) = terminal.size();
        terminal.show(&view.screen(width, height, terminal.colours));
        tokio::select! {
            seen = figures.next() => match seen {
                Some(seen) => view.see(seen?),
                None => break,
            },
            event = terminal.next() => match event {
                Key::Quit => break,
                Key::Resized => {}
                Key::Left => view.sort(-1),
                Key::Right => view.sort(1),
                Key::Reverse => view.reverse(),
                Key::List => view.list(),
                Key::Up => view.scroll(-1),
                Key::Down => view.scroll(1),
                Key::PageUp => view.scroll(-isize::try_from(height / 2).unwrap_or(1)),
                Key::PageDown => view.scroll(isize::try_from(height / 2).unwrap_or(1)),
                Key::Home => view.scroll(isize::MIN),
            },
        }
    }
    Ok(Done::printed(String::new()))
}
