//! `-w`: an answer again, whenever it changes.

use std::io::IsTerminal as _;
use std::time::Duration;

use crate::client::Client;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Done, Format, tell, write_after};

/// How often the fleet is asked.
const OFTEN: Duration = Duration::from_secs(1);

/// Moves to the upper left corner and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[2J";

/// Whether once is enough.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(crate) struct WatchOption {
    /// Print again on every change, until interrupted.
    #[arg(short, long)]
    pub(super) watch: bool,
}

impl WatchOption {
    /// What `ask` answers; with `--watch` each answer that differs from the one before, until nobody reads. An agent that stops is waited for, or the next one asked.
    pub(super) async fn answer(
        self,
        options: &Options,
        ask: impl AsyncFn(&Client, Format) -> Result<Done, Failure>,
    ) -> Result<Done, Failure> {
        let client = options.client()?;
        if !self.watch {
            return ask(&client, options.format()).await;
        }
        let format = options.format_of_stream()?;
        let mut screen = Screen::new(format);
        let mut last = ask(&client, format).await?;
        loop {
            if !screen.show(&last.text)? {
                return Ok(Done::printed(String::new()));
            }
            last.complaint.lines().for_each(tell);
            let mut waits = false;
            last = loop {
                tokio::time::sleep(OFTEN).await;
                match ask(&client, format).await {
                    Ok(done) if done.text != last.text || waits => break done,
                    Ok(_) => {}
                    Err(failure) if !passes(&failure) => return Err(failure),
                    Err(failure) if !waits => {
                        tell(&format!("{}; waiting", failure.message));
                        waits = true;
                    }
                    Err(_) => {}
                }
            };
        }
    }
}

/// Whether another try may help.
pub(super) fn passes(failure: &Failure) -> bool {
    matches!(failure.exit, Exit::Failed | Exit::NoQuorum | Exit::TimedOut)
}

/// Where answers follow each other: on a terminal each takes the place of the one before, elsewhere a blank line parts them.
#[derive(Debug)]
pub(super) struct Screen {
    clears: bool,
    first: bool,
}

impl Screen {
    pub(super) fn new(format: Format) -> Self {
        Self { clears: format.is_table() && std::io::stdout().is_terminal(), first: true }
    }

    /// False if nobody reads any more.
    pub(super) fn show(&mut self, text: &str) -> Result<bool, Failure> {
        let lead = match (self.clears, self.first) {
            (true, _) => CLEAR,
            (false, true) => "",
            (false, false) => "\n",
        };
        self.first = false;
        write_after(lead, text)
    }
}
