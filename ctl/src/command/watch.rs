//! `--watch`: prints a command's output again whenever it changes.

use std::io::IsTerminal as _;
use std::time::Duration;

use crate::client::Client;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Format, Outcome, print_stderr, write_stdout_with_prefix};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Moves to the upper left corner and clears the screen.
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(crate) struct WatchOption {
    /// Print again on every change, until interrupted.
    #[arg(short, long)]
    pub(super) watch: bool,
}

impl WatchOption {
    /// Runs `query` once. With `--watch`, polls it and prints each changed result until standard output is closed.
    /// Transient errors after the first result are retried.
    pub(super) async fn run_or_watch(
        self,
        options: &Options,
        query: impl AsyncFn(&Client, Format) -> Result<Outcome, Failure>,
    ) -> Result<Outcome, Failure> {
        let client = options.client()?;
        if !self.watch {
            return query(&client, options.format()).await;
        }
        let format = options.watch_format()?;
        let mut screen = WatchPrinter::new(format);
        let mut last = query(&client, format).await?;
        loop {
            if !screen.print(&last.stdout)? {
                return Ok(Outcome::success(String::new()));
            }
            last.stderr.lines().for_each(print_stderr);
            let mut is_retrying = false;
            last = loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                match query(&client, format).await {
                    Ok(outcome) if outcome.stdout != last.stdout || is_retrying => break outcome,
                    Ok(_) => {}
                    Err(failure) if !is_transient(&failure) => return Err(failure),
                    Err(failure) if !is_retrying => {
                        print_stderr(&format!("{}; waiting", failure.message));
                        is_retrying = true;
                    }
                    Err(_) => {}
                }
            };
        }
    }
}

/// Whether a retry may succeed.
pub(super) fn is_transient(failure: &Failure) -> bool {
    matches!(failure.exit_code, Exit::Failed | Exit::NoQuorum | Exit::TimedOut)
}

/// Prints the successive results of `--watch`. On a terminal, each table replaces the previous one. Otherwise a blank
/// line separates the results.
#[derive(Debug)]
pub(super) struct WatchPrinter {
    should_clear_screen: bool,
    is_first_result: bool,
}

impl WatchPrinter {
    pub(super) fn new(format: Format) -> Self {
        Self {
            should_clear_screen: format.is_table() && std::io::stdout().is_terminal(),
            is_first_result: true,
        }
    }

    /// Prints `text`. Returns `false` if standard output is closed.
    pub(super) fn print(&mut self, text: &str) -> Result<bool, Failure> {
        let prefix = match (self.should_clear_screen, self.is_first_result) {
            (true, _) => CLEAR_SCREEN,
            (false, true) => "",
            (false, false) => "\n",
        };
        self.is_first_result = false;
        write_stdout_with_prefix(prefix, text)
    }
}
