//! `--watch`: prints a command's output again whenever it changes.

use std::io::IsTerminal as _;
use std::pin::pin;
use std::time::Duration;

use crate::client::Client;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Format, Outcome, STALE_WARNING, print_stderr, write_stdout_with_prefix};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A poll that takes longer makes the output stale. It may try several endpoints before it fails.
const SLOW_POLL: Duration = Duration::from_secs(7);

/// Why the output is stale after a stream has ended.
pub(crate) const CONNECTION_LOST: &str = "lost the connection to the agent";

/// Moves to the upper left corner and clears the screen.
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(crate) struct WatchOption {
    /// Print again on every change, until interrupted.
    #[arg(short, long)]
    pub(crate) watch: bool,
}

impl WatchOption {
    /// Runs `query` once. With `--watch`, polls it and prints each changed result until standard output is closed.
    /// Transient errors after the first result are retried.
    pub(crate) async fn run_or_watch(
        self,
        options: &Options,
        query: impl AsyncFn(&Client, Format) -> Result<Outcome, Failure>,
    ) -> Result<Outcome, Failure> {
        let client = options.client()?;
        if !self.watch {
            return query(&client, options.format()).await;
        }
        let (client, format) = (client.watching(), options.watch_format()?);
        let mut screen = WatchPrinter::new(format);
        let mut last = query(&client, format).await?;
        loop {
            if !screen.print(&last.stdout)? {
                return Ok(Outcome::success(String::new()));
            }
            last.stderr.lines().for_each(print_stderr);
            last = loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                let mut poll = pin!(query(&client, format));
                let result = if let Ok(result) = tokio::time::timeout(SLOW_POLL, &mut poll).await {
                    result
                } else {
                    screen.mark_stale("the agent does not respond")?;
                    poll.await
                };
                if result.as_ref().is_ok_and(|it| it.stderr.contains(STALE_WARNING)) {
                    client.rotate_endpoints();
                }
                match result {
                    Ok(outcome)
                        if (&outcome.stdout, &outcome.stderr) != (&last.stdout, &last.stderr)
                            || screen.notice.is_stale =>
                    {
                        break outcome;
                    }
                    Ok(_) => {}
                    Err(failure) if !is_transient(&failure) => return Err(failure),
                    Err(failure) => {
                        screen.mark_stale(&failure.message)?;
                        client.rotate_endpoints();
                    }
                }
            };
        }
    }
}

/// Whether a retry may succeed.
pub(crate) fn is_transient(failure: &Failure) -> bool {
    matches!(failure.exit_code, Exit::Failed | Exit::NoQuorum | Exit::TimedOut)
}

/// Reports on standard error when the output of a watch becomes stale, and when it is current again.
#[derive(Debug, Default)]
pub(crate) struct StaleNotice {
    is_stale: bool,
}

impl StaleNotice {
    pub(crate) const fn is_stale(&self) -> bool {
        self.is_stale
    }

    pub(crate) fn mark_stale(&mut self, reason: &str) {
        if !std::mem::replace(&mut self.is_stale, true) {
            print_stderr(&format!("warning: the output is stale: {reason}; waiting to reconnect"));
        }
    }

    pub(crate) fn mark_current(&mut self) {
        if std::mem::take(&mut self.is_stale) {
            print_stderr("reconnected");
        }
    }
}

/// Prints the successive results of `--watch`. On a terminal, each table replaces the previous one. Otherwise a blank
/// line separates the results.
#[derive(Debug)]
pub(crate) struct WatchPrinter {
    should_clear_screen: bool,
    last_text: Option<String>,
    notice: StaleNotice,
}

impl WatchPrinter {
    pub(crate) fn new(format: Format) -> Self {
        Self {
            should_clear_screen: format.is_table() && std::io::stdout().is_terminal(),
            last_text: None,
            notice: StaleNotice::default(),
        }
    }

    /// Prints `text`. Returns `false` if standard output is closed.
    pub(crate) fn print(&mut self, text: &str) -> Result<bool, Failure> {
        self.notice.mark_current();
        let prefix = match (self.should_clear_screen, self.last_text.replace(text.to_owned())) {
            (true, _) => CLEAR_SCREEN,
            (false, None) => "",
            (false, Some(_)) => "\n",
        };
        write_stdout_with_prefix(prefix, text)
    }

    /// Reports that the last result is no longer current. On a terminal, that becomes its headline.
    pub(crate) fn mark_stale(&mut self, reason: &str) -> Result<(), Failure> {
        if self.should_clear_screen
            && !self.notice.is_stale
            && let Some(text) = &self.last_text
        {
            let stale_text = format!("STALE: this is the last data received\n\n{text}");
            write_stdout_with_prefix(CLEAR_SCREEN, &stale_text)?;
        }
        self.notice.mark_stale(reason);
        Ok(())
    }
}
