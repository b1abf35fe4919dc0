//! The checks before a change is sent: `--max-delete`, `--refuse-outage`, and the prompts about removals and outages.

use lvsmesh_core::document;
use lvsmesh_core::model::text;
use lvsmesh_proto::v1;

use super::ChangeRequest;
use super::removals::{DEFAULT_MAX_DELETE, RemovalCounts};
use crate::client::Client;
use crate::command::changes::get::{DesiredState, fetch_revision, fetch_revision_to_change};
use crate::command::prompt::{self, Answer};
use crate::error::{Exit, Failure};
use crate::output::print_stderr;

/// Maximum number of outages that a prompt or an error lists.
const MAX_SHOWN_OUTAGES: usize = 20;

impl ChangeRequest {
    /// Fails unless the change may be sent. If the user has approved something, or an option has checked it, the change
    /// is pinned to the revision that was compared. Returns the warnings that need not be repeated.
    pub(super) async fn confirm(&mut self, client: &Client) -> Result<Vec<String>, Failure> {
        let options = self.change_options.clone();
        let may_prompt = !options.dry_run && !options.yes && prompt::is_interactive();
        let mut known_warnings = Vec::new();
        let mut removal_question = None;
        if may_prompt || options.max_delete.is_some() {
            let before = self.fetch_leaders_revision(client).await?;
            let removals = RemovalCounts::between(&before.document, &self.document);
            removals.check_limit(options.max_delete.unwrap_or(DEFAULT_MAX_DELETE))?;
            if may_prompt {
                known_warnings = document::advice(&before.document);
            }
            if !removals.is_empty() || options.max_delete.is_some() {
                self.expected_revision.get_or_insert(before.revision);
            }
            if !removals.is_empty() {
                let question = || {
                    let changes = document::changes(&before.document, &self.document);
                    removals.confirmation_prompt(&self.document.fleet.name, &changes)
                };
                removal_question = may_prompt.then(question);
            }
        }

        let asks_about_outages = may_prompt && !options.is_rollback && prompt::is_in_foreground();
        let is_guarded = options.dry_run || options.yes || options.refuse_outage;
        if !asks_about_outages && !is_guarded && !options.is_rollback && prompt::is_watched() {
            self.print_outages(client).await;
        }
        let plan = match asks_about_outages || options.refuse_outage {
            true => self.predict_outages(client, true).await,
            false => Ok(v1::PlanResponse::default()),
        };
        let plan = match options.refuse_outage {
            true => plan?,
            false => plan.or_else(continue_without_plan)?,
        };
        if options.refuse_outage {
            refuse_outages(&plan)?;
            self.expected_revision.get_or_insert(plan.revision);
        }
        if !plan.unchanged {
            for note in try_notes(&plan) {
                print_stderr(&note);
            }
        }

        let outages: String =
            shown_outages(&plan).iter().map(|it| format!("OUTAGE: {it}\n")).collect();
        let answer = match removal_question {
            Some(question) if prompt::ask_yes_no(&format!("{outages}{question}"))? => Answer::Yes,
            Some(_) => Answer::No,
            None if outages.is_empty() => return Ok(known_warnings),
            None => {
                let fleet = &self.document.fleet.name;
                prompt::ask_or_continue(&format!(
                    "{outages}This change causes an outage in fleet `{fleet}`."
                ))?
            }
        };
        match answer {
            Answer::No => return Err(Failure::new(Exit::Failed, "nothing was changed")),
            Answer::Yes => _ = self.expected_revision.get_or_insert(plan.revision),
            Answer::Unattended => {}
        }
        Ok(known_warnings)
    }

    /// Shows the outages to a person who cannot be asked, as when the document is piped. The change itself reports
    /// whatever makes the plan fail.
    async fn print_outages(&self, client: &Client) {
        let plan = self.predict_outages(client, false).await.or_else(continue_without_plan);
        for outage in shown_outages(&plan.unwrap_or_default()) {
            print_stderr(&format!("OUTAGE: {outage}"));
        }
    }

    /// Returns the revision that this change would replace. If no read is confirmed, a dry run asks the leader for the
    /// number. That waits for an election as the change itself would, and fails in the same way without a quorum.
    pub(super) async fn fetch_leaders_revision(
        &self,
        client: &Client,
    ) -> Result<DesiredState, Failure> {
        let latest = fetch_revision_to_change(client).await?;
        if latest.stale_warning.is_empty() {
            return Ok(latest);
        }
        let mut preview = self.clone();
        preview.change_options.dry_run = true;
        match preview.send(client).await?.0.revision {
            revision if revision == latest.revision => Ok(latest),
            revision => fetch_revision(client, revision).await,
        }
    }

    async fn predict_outages(
        &self,
        client: &Client,
        try_change: bool,
    ) -> Result<v1::PlanResponse, Failure> {
        let request = v1::PlanRequest {
            document: Some(v1::Document::from(&self.document)),
            expected_revision: self.expected_revision,
            clients_only: true,
            try_change,
            unverified_author: super::local_author(),
            ..v1::PlanRequest::default()
        };
        super::check_request_len(&request)?;
        client.call(request, async |control, request| control.plan(request).await).await
    }
}

/// A plan for a prompt is only advice. The change itself reports a real conflict.
fn continue_without_plan(failure: Failure) -> Result<v1::PlanResponse, Failure> {
    if !matches!(failure.exit_code, Exit::TimedOut | Exit::Conflict) {
        return Err(failure);
    }
    print_stderr(&format!("warning: the change was not checked for outages: {}", failure.message));
    Ok(v1::PlanResponse::default())
}

fn refuse_outages(plan: &v1::PlanResponse) -> Result<(), Failure> {
    if !plan.outages.is_empty() {
        let failure =
            Failure::new(Exit::Failed, "this change would cause an outage; nothing was changed");
        return Err(Failure { details: shown_outages(plan), ..failure }
            .with_hint("if that is intended, leave out --refuse-outage"));
    }
    Ok(())
}

/// Renders what trying the change has shown besides outages.
fn try_notes(plan: &v1::PlanResponse) -> Vec<String> {
    let Some(report) = &plan.tried else {
        return Vec::new();
    };
    let results = report.results.iter().take(MAX_SHOWN_OUTAGES).map(|it| ("tried", it));
    let warnings = report.warnings.iter().map(|it| ("warning", it));
    results
        .chain(warnings)
        .map(|(label, line)| format!("{label}: {}", text::printable(line, &[])))
        .collect()
}

fn shown_outages(plan: &v1::PlanResponse) -> Vec<String> {
    let shown = plan.outages.iter().take(MAX_SHOWN_OUTAGES);
    let mut lines: Vec<String> = shown.map(|line| text::printable(line, &[])).collect();
    if plan.outages.len() > lines.len() {
        lines.push(format!(
            "and {} more; `lvsctl plan --try` lists all",
            plan.outages.len() - lines.len()
        ));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slow_or_outdated_plan_is_skipped() {
        let is_skipped = |exit| continue_without_plan(Failure::new(exit, "no plan")).is_ok();
        assert_eq!(
            [Exit::TimedOut, Exit::Conflict, Exit::Failed].map(is_skipped),
            [true, true, false]
        );
    }
}
