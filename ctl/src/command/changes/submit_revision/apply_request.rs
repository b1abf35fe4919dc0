//! The request that submits a document to the leader, and its command-line options.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use lvsmesh_core::model::Document;
use lvsmesh_core::time::millis;
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;

use super::wait::WaitUntil;
use crate::client::{Client, Retry};
use crate::command::duration::{parse_duration_or_zero, parse_duration_with_days};
use crate::error::Failure;
use crate::manifest::FileOrigin;

/// Maximum length in bytes of a message that agents accept.
pub(crate) const MAX_MESSAGE_LEN: usize = 1000;

/// Maximum encoded size in bytes of a request that agents accept.
const MAX_REQUEST_LEN: usize = 8 << 20;

/// Options of every command that changes the document.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct ChangeOptions {
    /// Message for the history; at most 1000 bytes.
    #[arg(short, long, value_name = "TEXT", default_value = "")]
    pub(crate) message: String,

    /// Validate and show the changes without applying them. Exits with 3 if there are changes.
    #[arg(long)]
    pub(crate) dry_run: bool,

    /// Consent to an outage or any other harm, and do not try the change first.
    #[arg(short, long)]
    pub(crate) yes: bool,

    /// Exit with 1, and change nothing, if `lvsctl plan --try` would show an outage, even with --yes.
    #[arg(long)]
    pub(crate) refuse_outage: bool,

    /// Set for `lvsctl rollback`, which is the remedy for an outage and so is never held up.
    #[arg(skip)]
    pub(crate) is_rollback: bool,

    /// Set if the command names the objects that it removes, so that their removal is no surprise.
    #[arg(skip)]
    pub(crate) names_removal: bool,

    /// Whether this command has tried its change. The copies for its retries share the value.
    #[arg(skip)]
    pub(crate) was_tried: Arc<AtomicBool>,

    /// Set if the change comes from a file.
    #[arg(skip)]
    pub(crate) file: Option<FileOrigin>,
    /// Set if that file has only some of the services: their names.
    #[arg(skip)]
    pub(crate) file_services: Option<BTreeSet<String>>,

    /// Roll back unless `lvsctl confirm` is run within this time, such as 5m. Rolls back early if a service or VIP goes down. Waits up to --timeout while another author's change is pending.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration_with_days)]
    pub(crate) confirm_within: Option<Duration>,

    /// Fail if more than this many VIP groups, services, pools and real servers would be removed, even with --yes. Default: more than 10 need consent.
    #[arg(long, value_name = "N")]
    pub(crate) max_delete: Option<usize>,

    /// Let removed real servers keep their connections for at most this long, and wait for that; 0 cuts them at once.
    /// Default: 5m without waiting, and 0 for UDP services.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration_or_zero)]
    pub(crate) drain: Option<Duration>,

    /// Real servers that are already removed, and whose drains the change ends.
    #[arg(skip)]
    pub(crate) cut: Vec<v1::RemovedServers>,

    /// Wait until every node has applied the revision; with `ready`, also until every real server gets traffic. `no-worse` is like `ready`, but excuses what was broken before.
    #[arg(long, value_name = "UNTIL", num_args = 0..=1, default_missing_value = "applied")]
    pub(crate) wait: Option<WaitUntil>,
}

impl ChangeOptions {
    pub(crate) fn validate(&self) -> Result<(), Failure> {
        check_message_len(&self.message)
    }

    /// Whether the change must not join another author's pending one. Without `--confirm-within`, it needs consent.
    pub(super) const fn waits_for_other_authors(&self) -> bool {
        self.confirm_within.is_some() && !self.yes && !self.dry_run && !self.is_rollback
    }

    pub(super) fn drain_ms(&self) -> Option<u64> {
        self.drain.map(millis)
    }

    pub(super) fn file_revision(&self) -> Option<u64> {
        self.file?.revision
    }
}

/// Rejects a `--message` that is too long for the agents.
pub(crate) fn check_message_len(message: &str) -> Result<(), Failure> {
    match message.len() {
        0..=MAX_MESSAGE_LEN => Ok(()),
        length => Err(Failure::usage(format!(
            "--message has {length} bytes, above the limit of {MAX_MESSAGE_LEN}"
        ))),
    }
}

/// Rejects a request that is too large for the agents.
pub(crate) fn check_request_len(request: &impl prost::Message) -> Result<(), Failure> {
    let length = request.encoded_len();
    if length > MAX_REQUEST_LEN {
        let [length, limit] =
            [length, MAX_REQUEST_LEN].map(|bytes| bytes as f64 / f64::from(1 << 20));
        let message =
            format!("the encoded document is {length:.1} MiB; agents accept up to {limit} MiB");
        return Err(Failure::failed(message));
    }
    Ok(())
}

/// A document to submit as the new desired state.
#[derive(Clone, Debug)]
pub(crate) struct ChangeRequest {
    pub(crate) document: Document,
    /// The revision that the change is based on. `None` replaces any revision.
    pub(crate) expected_revision: Option<u64>,
    pub(crate) change_options: ChangeOptions,
}

impl ChangeRequest {
    /// Sends the change. With `--confirm-within`, also returns the revision that is now awaiting confirmation.
    pub(crate) async fn send(
        self,
        client: &Client,
    ) -> Result<(v1::ApplyResponse, Option<v1::Trial>), Failure> {
        let dry_run = self.change_options.dry_run;
        self.send_as(dry_run, client).await
    }

    pub(super) async fn send_as(
        self,
        dry_run: bool,
        client: &Client,
    ) -> Result<(v1::ApplyResponse, Option<v1::Trial>), Failure> {
        let confirm_within = self.change_options.confirm_within;
        let refuse_pending = self.change_options.waits_for_other_authors();
        let mut id = new_request_id();
        if self.change_options.file.is_some() && !id.is_empty() {
            id.insert_str(0, &file_request_prefix());
        }
        let request = v1::ApplyRequest {
            document: Some(v1::Document::from(&self.document)),
            expected_revision: self.expected_revision,
            drain_ms: self.change_options.drain_ms(),
            message: self.change_options.message,
            unverified_author: local_author(),
            dry_run,
            request_id: id,
            cut: self.change_options.cut,
            refuse_pending,
        };
        check_request_len(&request)?;
        let Some(confirm_within) = confirm_within else {
            return Ok((client.apply(request).await?, None));
        };
        let retry = Retry::for_request_id(&request.request_id).unless_dry_run(request.dry_run);
        let confirm_within_ms = millis(confirm_within);
        let request = v1::ApplyOnTrialRequest { change: Some(request), confirm_within_ms };
        let response = client.call_mutating(retry, request, ControlClient::apply_on_trial).await?;
        let change = response.change.unwrap_or_default();
        // Somebody else's change may have followed at once.
        let trial = response.trial.filter(|trial| trial.revision == change.revision);
        Ok((change, trial))
    }
}

/// Returns a random UUID that makes a change idempotent, or an empty string if the kernel provides none.
pub(crate) fn new_request_id() -> String {
    let uuid = std::fs::read_to_string("/proc/sys/kernel/random/uuid").unwrap_or_default();
    uuid.trim().to_owned()
}

/// Returns the start of the request ID of a change that applies a file. A revision does not record which command made
/// it, and everybody who is root on a director is the same author, so the prefix includes the login name.
pub(super) fn file_request_prefix() -> String {
    const MAX_NAME_LEN: usize = 20;

    let login = ["SUDO_USER", "USER"].into_iter().find_map(|name| std::env::var(name).ok());
    let login = login.unwrap_or_default();
    let name: String =
        login.chars().filter(char::is_ascii_alphanumeric).take(MAX_NAME_LEN).collect();
    format!("file-{name}-")
}

/// Returns `USER@HOST`. Agents trust it only if the client has no certificate.
pub(crate) fn local_author() -> String {
    let user = ["USER", "LOGNAME"].into_iter().find_map(|name| std::env::var(name).ok());
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").ok();
    let name_or = |name: Option<String>, fallback: &str| {
        name.map(|name| name.trim().to_owned())
            .filter(|name| !name.is_empty())
            .unwrap_or_else(|| fallback.to_owned())
    };
    format!("{}@{}", name_or(user, "unknown"), name_or(host, "unknown"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn author_is_user_at_host() {
        let author = local_author();
        let (user, host) = author.split_once('@').expect("USER@HOST");
        assert!(!user.is_empty() && !host.is_empty() && !host.ends_with('\n'), "{author:?}");
    }

    #[test]
    fn message_of_1000_bytes_is_the_longest_that_is_sent() {
        let message = "é".repeat(500);
        assert!(check_message_len(&message).is_ok());
        assert!(check_message_len(&(message + "x")).is_err());
    }

    #[test]
    fn request_of_8_mib_is_the_largest_that_is_sent() {
        // The field's tag and length take five bytes.
        let request = |length: usize| v1::ApplyRequest {
            message: "x".repeat(length - 5),
            ..Default::default()
        };
        assert!(check_request_len(&request(8 << 20)).is_ok());
        assert!(check_request_len(&request((8 << 20) + 1)).is_err());
    }
}
