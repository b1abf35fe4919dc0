//! The checks before a change is sent: `--max-delete`, `--refuse-outage`, and consent to whatever harm its plan shows.

use std::sync::atomic::Ordering;
use std::time::Duration;

use lvsmesh_common::consent::can_ask;
use lvsmesh_core::change::shared_objects::changes_for_other_services;
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;

use super::ChangeRequest;
use super::apply_request::file_request_prefix;
use super::removals::{MAX_UNASKED_REMOVALS, RemovalCounts};
use crate::client::Client;
use crate::command::changes::get::{DesiredState, fetch_revision, fetch_revision_to_change};
use crate::command::consent::{self, shortened};
use crate::command::operations::upgrade::fetch_upgrade_status;
use crate::error::{Exit, Failure};
use crate::output::print_stderr;

/// Maximum time that a rollback waits for its plan.
const ROLLBACK_PLAN_TIMEOUT: Duration = Duration::from_secs(2);

const POOL_SWITCH_REMEDY: &str = "to cut none, keep the service's pool and replace the real servers in it, which \
                                  drains the old ones; --drain 0 cuts them without a question";

/// Something that a change would do, and that needs consent.
struct Harm {
    /// Completes "this change would".
    action: String,
    details: Vec<String>,
}

impl ChangeRequest {
    /// Fails unless the change may be sent. Returns the revision for which that was decided, if it matters. `base` is
    /// the revision that the change replaces, if the caller has it.
    pub(super) async fn confirm(
        &self,
        client: &Client,
        base: Option<&DesiredState>,
    ) -> Result<Option<u64>, Failure> {
        let options = &self.change_options;
        let needs_consent = !options.dry_run && !options.yes && !options.is_rollback;
        let counts_removals = needs_consent || options.max_delete.is_some();
        let fetched = match base {
            None if counts_removals => Some(self.fetch_leaders_revision(client).await?),
            None | Some(_) => None,
        };
        let base = base.or(fetched.as_ref()).filter(|_| counts_removals);
        let removals = base.map(|it| RemovalCounts::between(&it.document, &self.document));
        let removals = removals.unwrap_or_default();
        // Trying takes seconds, in which the next conflict would arise.
        let is_retry = options.was_tried.load(Ordering::Relaxed);
        let is_tried = options.refuse_outage || (needs_consent && !is_retry);
        let plan = match options.is_rollback && !options.refuse_outage && !options.dry_run {
            true => {
                self.print_rollback_outages(client).await;
                None
            }
            false => self.plan(client, is_tried).await?,
        };
        let is_decisive = needs_consent || options.refuse_outage;
        let planned_revision = plan.as_ref().filter(|_| is_decisive).map(|it| it.revision);
        let plan = plan.unwrap_or_default();

        if let Some(limit) = options.max_delete {
            removals.check_limit(limit)?;
        }
        if options.refuse_outage {
            refuse_outages(&plan)?;
        }
        self.print_notes(&plan);
        if needs_consent {
            self.require_consent(&self.harms(client, base, &plan, &removals).await?)?;
        } else {
            let undone = shortened("warning: this change undoes ", &plan.undone);
            for line in shortened("OUTAGE: ", &plan.outages).into_iter().chain(undone) {
                print_stderr(&line);
            }
        }
        options.was_tried.fetch_or(is_tried, Ordering::Relaxed);
        Ok(planned_revision.into_iter().chain(base.map(|it| it.revision)).min())
    }

    /// Prints the outages that a rollback causes. A slow or failed plan does not stop the rollback.
    async fn print_rollback_outages(&self, client: &Client) {
        let lines =
            tokio::time::timeout(ROLLBACK_PLAN_TIMEOUT, self.describe_outages(client)).await;
        for line in lines.unwrap_or_else(|_| vec![unchecked_warning("its plan takes too long")]) {
            print_stderr(&line);
        }
    }

    /// Returns a line for each predicted outage, or else a warning that the plan has failed.
    pub(crate) async fn describe_outages(&self, client: &Client) -> Vec<String> {
        match client.call(self.plan_request(false), ControlClient::plan).await {
            Ok(plan) => shortened("OUTAGE: ", &plan.outages),
            Err(failure) => vec![unchecked_warning(&failure.message)],
        }
    }

    async fn harms(
        &self,
        client: &Client,
        base: Option<&DesiredState>,
        plan: &v1::PlanResponse,
        removals: &RemovalCounts,
    ) -> Result<Vec<Harm>, Failure> {
        let options = &self.change_options;
        let mut harms = Vec::new();
        let mut add = |action: String, details| harms.push(Harm { action, details });
        if !plan.outages.is_empty() {
            add("cause an outage".to_owned(), shortened("OUTAGE: ", &plan.outages));
        }
        if !plan.pool_switches.is_empty() && options.drain.is_none() {
            let mut details = shortened("", &plan.pool_switches);
            details.push(POOL_SWITCH_REMEDY.to_owned());
            add("cut the connections of a service that gets another pool".to_owned(), details);
        }
        if let Some((base, own)) = base.zip(options.file_services.as_ref()) {
            let affected = changes_for_other_services(&base.document, &self.document, own);
            if !affected.is_empty() {
                let action = "change what a service outside the file uses".to_owned();
                add(action, shortened("", &affected));
            }
        }
        // A person is also asked about a few removals that the command does not name. A script needs no option.
        let max_unasked =
            if can_ask() && !options.names_removal { 0 } else { MAX_UNASKED_REMOVALS };
        if removals.total() > options.max_delete.unwrap_or(max_unasked) {
            add(format!("remove {}", removals.describe()), shortened("", &plan.changes));
        }
        if let Some(base) = options.file_revision().filter(|_| !plan.undone.is_empty()) {
            let mut details = shortened("it undoes ", &plan.undone);
            details.push("to keep those changes, edit a new copy from `lvsctl get`".to_owned());
            add(format!("undo changes since revision {base}, which the file is based on"), details);
        }
        if plan.confirms > 0 && options.confirm_within.is_none() {
            let remedy = "run `lvsctl confirm` or `lvsctl rollback` first, or add --confirm-within to \
                          leave both changes pending";
            let action = format!("confirm revision {}, which awaits confirmation", plan.confirms);
            add(action, vec![remedy.to_owned()]);
        }
        if !plan.weakened_policy.is_empty() {
            let policy = &plan.weakened_policy;
            let details = vec![
                "a split network could then have two holders".to_owned(),
                format!("to keep the policy, write `no_quorum: {policy}` under `fleet:`"),
            ];
            add(format!("weaken `no_quorum` from `{policy}` to `vrrp-fallback`"), details);
        }
        if plan.raised_cluster_version > 0 {
            let level = plan.raised_cluster_version;
            let mut details = vec![
                "nodes cannot be downgraded afterwards; see `lvsctl upgrade status`".to_owned(),
            ];
            details.extend(shortened("warning: ", &fetch_upgrade_status(client).await?.warnings));
            add(format!("raise the cluster version to {level}"), details);
        }
        Ok(harms)
    }

    fn require_consent(&self, harms: &[Harm]) -> Result<(), Failure> {
        if harms.is_empty() {
            return Ok(());
        }
        let actions: Vec<&str> = harms.iter().map(|it| it.action.as_str()).collect();
        let details: Vec<String> = harms.iter().flat_map(|it| it.details.clone()).collect();
        let fleet = &self.document.fleet.name;
        let actions = actions.join(", and ");
        consent::require(&format!("this change to fleet `{fleet}` would {actions}"), &details)
    }

    /// Prints what trying the change has shown besides outages, and what could not be checked.
    fn print_notes(&self, plan: &v1::PlanResponse) {
        let report = plan.tried.clone().unwrap_or_default();
        let mut notes = shortened("tried: ", &report.results);
        notes.extend(shortened("warning: ", &report.warnings));
        let unknown_revision =
            self.change_options.file_revision().filter(|_| plan.file_revision_unknown);
        notes.extend(unknown_revision.map(|revision| {
            format!(
                "warning: the file is based on revision {revision}, which is not in the history, so it may undo \
                 later changes"
            )
        }));
        for note in notes.iter().filter(|_| !plan.unchanged) {
            print_stderr(note);
        }
    }

    /// Returns the revision that this change would replace.
    pub(super) async fn fetch_leaders_revision(
        &self,
        client: &Client,
    ) -> Result<DesiredState, Failure> {
        let latest = fetch_revision_to_change(client).await?;
        if latest.stale_warning.is_empty() {
            return Ok(latest);
        }
        self.wait_for_leaders_revision(client, latest).await
    }

    /// Replaces an unconfirmed read. A dry run asks the leader for the revision's number. That waits for an election as
    /// the change itself would, and fails in the same way without a quorum.
    pub(crate) async fn wait_for_leaders_revision(
        &self,
        client: &Client,
        latest: DesiredState,
    ) -> Result<DesiredState, Failure> {
        let mut preview = self.clone();
        preview.change_options.dry_run = true;
        match preview.send(client).await?.0.revision {
            revision if revision == latest.revision => Ok(latest),
            revision => fetch_revision(client, revision).await,
        }
    }

    fn plan_request(&self, try_change: bool) -> v1::PlanRequest {
        v1::PlanRequest {
            document: Some(v1::Document::from(&self.document)),
            expected_revision: self.expected_revision,
            drain_ms: self.change_options.drain_ms(),
            clients_only: true,
            try_change,
            unverified_author: super::local_author(),
            file_revision: self.change_options.file_revision(),
            file_request_prefix: file_request_prefix(),
            ..v1::PlanRequest::default()
        }
    }

    /// Returns `None` if the plan takes too long, and `--yes` has consented to whatever it would show.
    async fn plan(
        &self,
        client: &Client,
        try_change: bool,
    ) -> Result<Option<v1::PlanResponse>, Failure> {
        let request = self.plan_request(try_change);
        super::check_request_len(&request)?;
        match client.call(request, ControlClient::plan).await {
            Err(failure) if failure.exit_code == Exit::TimedOut => {
                let message =
                    format!("the change was not checked for outages: {}", failure.message);
                if self.change_options.yes && !self.change_options.refuse_outage {
                    print_stderr(&format!("warning: {message}"));
                    return Ok(None);
                }
                // The exit code of a timeout would mean that the change may have been made.
                Err(Failure::failed(message).with_hint(
                    "nothing was changed; try a longer --timeout. --yes without --refuse-outage goes on unchecked",
                ))
            }
            result => result.map(Some),
        }
    }
}

fn unchecked_warning(cause: &str) -> String {
    format!("warning: the change was not checked for outages: {cause}")
}

fn refuse_outages(plan: &v1::PlanResponse) -> Result<(), Failure> {
    if !plan.outages.is_empty() {
        let failure = Failure::failed("this change would cause an outage; nothing was changed");
        return Err(failure
            .with_details(shortened("", &plan.outages))
            .with_hint("if that is intended, replace --refuse-outage with --yes"));
    }
    Ok(())
}
