//! Shared flow of commands that create a revision: get consent, send the document, and wait for the rollout.

mod apply_request;
mod confirmation;
mod drain;
mod other_authors;
mod own_edit;
mod removals;
mod wait;

use lvsmesh_proto::v1;
use serde::Serialize;

use super::conflict_backoff::ConflictBackoff;
use super::get::DesiredState;
use crate::client::Client;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Format, Outcome, format_output};
use crate::render::{counted, pending_change, pools};
pub(crate) use apply_request::{
    ChangeOptions, ChangeRequest, MAX_MESSAGE_LEN, check_message_len, check_request_len,
    local_author, new_request_id,
};
use own_edit::{Edit, OwnEdit};
pub(crate) use wait::Wait;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RunMode {
    DryRun,
    Commit,
}

impl ChangeRequest {
    /// Submits the change, with consent if it is harmful, and renders the result.
    ///
    /// A change is committed only on top of the revision that it was planned for. If another one comes first, and no
    /// option forbids that, it is planned again.
    pub(crate) async fn submit(
        self,
        client: &Client,
        options: &Options,
    ) -> Result<Outcome, Failure> {
        self.submit_after_reading(None, client, options).await
    }

    /// Like [`Self::submit`], for a caller that may have fetched the latest revision.
    pub(super) async fn submit_after_reading(
        self,
        mut base: Option<&DesiredState>,
        client: &Client,
        options: &Options,
    ) -> Result<Outcome, Failure> {
        let ChangeOptions { refuse_outage, max_delete, .. } = self.change_options;
        let is_unconditional =
            self.expected_revision.is_none() && !refuse_outage && max_delete.is_none();
        let mut backoff = ConflictBackoff::new(options.connection.timeout);
        loop {
            match self.clone().submit_as(base.take(), None, client, options.format()).await {
                Err(failure) if failure.exit_code == Exit::Conflict && is_unconditional => {
                    tokio::time::sleep(backoff.next_delay().ok_or(failure)?).await;
                }
                result => return result,
            }
        }
    }

    /// Like [`Self::submit`], for an `edit` of single objects in `base`. Its waits tolerate other edits. A conflict is
    /// an `Err` only while nothing is committed, so that the caller may retry it.
    pub(crate) async fn submit_edit(
        self,
        base: &DesiredState,
        edit: Edit<'_>,
        client: &Client,
        format: Format,
    ) -> Result<Outcome, Failure> {
        let waits = self.change_options.wait.is_some();
        let edit = waits.then(|| OwnEdit::new(&base.document, &self.document, edit));
        self.submit_as(Some(base), edit.as_ref(), client, format).await
    }

    async fn submit_as(
        mut self,
        base: Option<&DesiredState>,
        edit: Option<&OwnEdit<'_>>,
        client: &Client,
        format: Format,
    ) -> Result<Outcome, Failure> {
        self.change_options.validate()?;
        if let Some(failure) = self.wait_for_other_authors(client).await {
            // The callers would retry an error with this exit code.
            return Ok(Outcome::success(String::new()).with_failure(&failure));
        }
        let drain_time = self.change_options.drain.filter(|time| !time.is_zero());
        match base {
            _ if drain_time.is_none() => {}
            Some(base) => drain::check(base, &self.document)?,
            None => drain::check(&self.fetch_leaders_revision(client).await?, &self.document)?,
        }
        let checked_revision = self.confirm(client, base).await?;
        self.expected_revision = self.expected_revision.or(checked_revision);
        let dry_run = self.change_options.dry_run;
        let wait = Wait::prepare(client, &self.change_options).await?;
        let cuts = !self.change_options.cut.is_empty();
        let (response, trial) = self.send(client).await?;
        let mode = if dry_run { RunMode::DryRun } else { RunMode::Commit };
        let json = Json { trial: trial.clone(), ..result_json(&response, mode) };
        let pending_note = || trial.as_ref().map_or_default(pending_change::rollback_notice);
        let stdout =
            format_output(format, &json, || render_result(&response, mode) + &pending_note())?;
        if cuts && response.cut.is_empty() {
            let failure = Failure::failed("cannot cut the drain: an agent is older than 0.11.0")
                .with_hint("run `lvsctl override ADDRESS --down --for 5m` instead");
            return Ok(Outcome::success(stdout).with_failure(&failure));
        }
        let pending = dry_run && (!response.unchanged || cuts);
        if let Some(wait) = wait {
            let base = match (&trial, response.unchanged) {
                // The command is repeated while its first run still awaits confirmation.
                (Some(trial), true) => trial.back_to,
                (None, true) => response.revision,
                (_, false) => response.revision.saturating_sub(1),
            };
            if let Err(failure) = wait.run(client, base, response.revision, edit).await {
                return Ok(Outcome::success(stdout).with_failure(&failure));
            }
        }
        if let Some(time) = drain_time.filter(|_| !dry_run)
            && let Err(failure) = drain::wait(client, &response, time).await
        {
            return Ok(Outcome::success(stdout).with_failure(&failure));
        }
        Ok(Outcome::success(stdout).with_exit_code_if(pending, Exit::ChangesPending))
    }
}

pub(crate) fn render_result(response: &v1::ApplyResponse, mode: RunMode) -> String {
    let v1::ApplyResponse { revision, unchanged, changes, .. } = response;
    let cut_notes = pools::cut_notes(&response.cut, mode == RunMode::DryRun);
    if *unchanged && cut_notes.is_empty() {
        let drain_notes = pools::ongoing_drain_notes(&response.draining);
        return format!("revision {revision} already matches; nothing changed\n{drain_notes}");
    }
    if *unchanged {
        return cut_notes;
    }
    let warnings: String =
        collect_warnings(response).iter().map(|line| format!("warning: {line}\n")).collect();
    let count = counted(changes.len(), "change");
    let mut text = match mode {
        RunMode::DryRun => format!("{count} to revision {revision} (dry run, nothing changed):\n"),
        RunMode::Commit => format!("revision {revision}: {count}\n"),
    };
    for change in changes {
        text += &format!("  {change}\n");
    }
    text + &pools::drain_notes(&response.draining) + &cut_notes + &warnings
}

pub(crate) fn collect_warnings(response: &v1::ApplyResponse) -> Vec<String> {
    let confirms = (response.confirms > 0).then(|| {
        let revision = response.confirms;
        format!(
            "revision {revision} is awaiting confirmation: a change without --confirm-within also confirms it"
        )
    });
    response.warnings.iter().cloned().chain(confirms).collect()
}

/// JSON and YAML output of a change.
#[derive(Debug, Serialize)]
pub(crate) struct Json {
    #[serde(flatten)]
    answer: v1::ApplyResponse,
    dry_run: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    trial: Option<v1::Trial>,
}

pub(crate) fn result_json(response: &v1::ApplyResponse, mode: RunMode) -> Json {
    Json {
        answer: v1::ApplyResponse { warnings: collect_warnings(response), ..response.clone() },
        dry_run: mode == RunMode::DryRun,
        trial: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apply_response(changes: &[&str]) -> v1::ApplyResponse {
        let changes = changes.iter().map(|&change| change.to_owned()).collect();
        v1::ApplyResponse { revision: 7, changes, ..Default::default() }
    }

    #[test]
    fn apply_output_lists_changes_and_warnings() {
        let one_change = apply_response(&["services/web: scheduler wlc -> rr"]);
        assert_eq!(
            render_result(&one_change, RunMode::Commit),
            "revision 7: 1 change\n  services/web: scheduler wlc -> rr\n"
        );
        assert_eq!(
            render_result(&one_change, RunMode::DryRun),
            "1 change to revision 7 (dry run, nothing changed):\n  services/web: scheduler wlc -> rr\n"
        );
        let two_changes = apply_response(&["a: added", "b: removed"]);
        assert_eq!(
            render_result(&two_changes, RunMode::Commit),
            "revision 7: 2 changes\n  a: added\n  b: removed\n"
        );
        let warned = v1::ApplyResponse { warnings: vec!["x: beware".to_owned()], ..two_changes };
        assert!(
            render_result(&warned, RunMode::Commit).ends_with("  b: removed\nwarning: x: beware\n")
        );
        for mode in [RunMode::Commit, RunMode::DryRun] {
            let unchanged_response = v1::ApplyResponse { unchanged: true, ..warned.clone() };
            let text = render_result(&unchanged_response, mode);
            assert_eq!(text, "revision 7 already matches; nothing changed\n");
        }
    }
}
