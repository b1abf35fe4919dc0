//! A document on its way to the leader, and what whoever sends it has said besides.

use std::time::Duration;

use lvsmesh_core::model::Document;
use lvsmesh_proto::v1;

use super::wait::Until;
use crate::client::{Client, Keys};
use crate::command::duration::span;
use crate::error::{Exit, Failure};

/// Longest message that agents take, in bytes.
const LONGEST_MESSAGE: usize = 1000;

/// Longest request that agents take.
const LONGEST_REQUEST: usize = 8 << 20;

/// Options of every such command.
#[derive(Clone, Debug, Default, clap::Args)]
pub(in crate::command) struct ChangeOptions {
    /// Message for the history; at most 1000 bytes.
    #[arg(short, long, value_name = "TEXT", default_value = "")]
    pub(in crate::command) message: String,

    /// Validate and show the changes without applying them. Exits with 3 if there are changes.
    #[arg(long)]
    pub(in crate::command) dry_run: bool,

    /// Do not prompt before removing objects. There is no prompt without a terminal.
    #[arg(short, long)]
    pub(in crate::command) yes: bool,

    /// Roll back unless `lvsctl confirm` is run within this time, such as 5m. Rolls back early if a service or VIP goes down.
    #[arg(long, value_name = "DURATION", value_parser = span)]
    pub(in crate::command) confirm_within: Option<Duration>,

    /// Fail if more than this many VIP groups, services, pools and real servers would be removed. Default: 10 when prompting, otherwise no limit.
    #[arg(long, value_name = "N")]
    pub(in crate::command) max_delete: Option<usize>,

    /// Drain real servers before removing them: wait until their connections have ended, or for at most this long.
    #[arg(long, value_name = "DURATION", value_parser = span)]
    pub(in crate::command) drain: Option<Duration>,

    /// Wait until every node has applied the revision; with `ready`, also until every real server gets traffic.
    #[arg(long, value_name = "UNTIL", num_args = 0..=1, default_missing_value = "applied")]
    pub(in crate::command) wait: Option<Until>,
}

impl ChangeOptions {
    /// Refuses a reason that no agent would take.
    pub(in crate::command) fn check(&self) -> Result<(), Failure> {
        check_message(&self.message)
    }
}

/// Refuses a reason that no agent would take.
pub(in crate::command) fn check_message(message: &str) -> Result<(), Failure> {
    match message.len() {
        0..=LONGEST_MESSAGE => Ok(()),
        length => Err(Failure::usage(format!(
            "--message has {length} bytes, above the limit of {LONGEST_MESSAGE}"
        ))),
    }
}

/// Refuses what no agent would take.
pub(in crate::command) fn check_length(request: &impl prost::Message) -> Result<(), Failure> {
    let length = request.encoded_len();
    if length > LONGEST_REQUEST {
        let [length, most] =
            [length, LONGEST_REQUEST].map(|bytes| bytes as f64 / f64::from(1 << 20));
        let message =
            format!("the encoded document is {length:.1} MiB; agents accept up to {most} MiB");
        return Err(Failure::new(Exit::Failed, message));
    }
    Ok(())
}

/// A document that is to be the desired state.
#[derive(Clone, Debug)]
pub(in crate::command) struct Change {
    pub(in crate::command) document: Document,
    /// The revision that it was made against; `None`: whatever is there.
    pub(in crate::command) expected: Option<u64>,
    pub(in crate::command) consent: ChangeOptions,
}

impl Change {
    /// The answer, and what is on trial from now on.
    pub(super) async fn send(
        self,
        client: &Client,
    ) -> Result<(v1::ApplyResponse, Option<v1::Trial>), Failure> {
        let (within, name) = (self.consent.confirm_within, request_id());
        let request = v1::ApplyRequest {
            document: Some(v1::Document::from(&self.document)),
            expected_revision: self.expected,
            message: self.consent.message,
            unverified_author: author(),
            dry_run: self.consent.dry_run,
            request_id: name.clone(),
        };
        check_length(&request)?;
        let keys = Keys::of(&self.document);
        let Some(within) = within else {
            let answer = client.change(&name, request, async |control, request| {
                keys.check(control).await?;
                control.apply(request).await
            });
            return Ok((answer.await?, None));
        };
        let confirm_within_ms = u64::try_from(within.as_millis()).unwrap_or(u64::MAX);
        let request = v1::ApplyOnTrialRequest { change: Some(request), confirm_within_ms };
        let answer = client
            .change(&name, request, async |control, request| {
                keys.check(control).await?;
                control.apply_on_trial(request).await
            })
            .await?;
        Ok((answer.change.unwrap_or_default(), answer.trial))
    }
}

/// A name for a change that no other has; empty if the kernel draws none.
pub(in crate::command) fn request_id() -> String {
    let drawn = std::fs::read_to_string("/proc/sys/kernel/random/uuid").unwrap_or_default();
    drawn.trim().to_owned()
}

/// `USER@HOST`, believed only where there are no certificates.
pub(in crate::command) fn author() -> String {
    let user = ["USER", "LOGNAME"].into_iter().find_map(|name| std::env::var(name).ok());
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").ok();
    let named = |name: Option<String>, otherwise: &str| {
        name.map(|name| name.trim().to_owned())
            .filter(|name| !name.is_empty())
            .unwrap_or_else(|| otherwise.to_owned())
    };
    format!("{}@{}", named(user, "unknown"), named(host, "unknown"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_author_is_a_user_on_a_host() {
        let author = author();
        let (user, host) = author.split_once('@').expect("USER@HOST");
        assert!(!user.is_empty() && !host.is_empty() && !host.ends_with('\n'), "{author:?}");
    }
}
