//! Lets a change with `--confirm-within` wait for another author's pending one, which its confirmation would confirm.

use std::time::Instant;

use super::ChangeRequest;
use crate::client::Client;
use crate::command::poll_delay::PollDelay;
use crate::error::Failure;
use crate::output::print_stderr;

impl ChangeRequest {
    /// Returns the leader's refusal if another author's change is still pending after `--timeout`. Any other error is
    /// left to the change itself.
    pub(super) async fn wait_for_other_authors(&self, client: &Client) -> Option<Failure> {
        if !self.change_options.waits_for_other_authors() {
            return None;
        }
        let (started_at, mut delay, mut last_printed) =
            (Instant::now(), PollDelay::default(), String::new());
        loop {
            let refusal = self.clone().send_as(true, client).await.err()?;
            if !refusal.concerns_other_author {
                return None;
            }
            if started_at.elapsed() >= client.timeout() {
                return Some(refusal);
            }
            if refusal.message != last_printed {
                print_stderr(&format!("waiting: {}", refusal.message));
                last_printed = refusal.message;
            }
            delay.sleep().await;
        }
    }
}
