//! `--wait`: waits for the rollout of a new revision, and prints the progress.

mod baseline;
mod progress;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use lvsmesh_core::model::text;
use lvsmesh_core::stored_text::rolled_back_revision;
use lvsmesh_proto::v1::StatusResponse;

use super::ChangeOptions;
use super::own_edit::OwnEdit;
use crate::client::Client;
use crate::command::changes::get::{call_history_fresh, fetch_latest_revision, fetch_revision};
use crate::command::poll_delay::PollDelay;
use crate::error::{Exit, Failure};
use crate::output::print_stderr;
use baseline::Baseline;
use progress::{Outlook, RolloutProgress};

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum WaitUntil {
    /// Every node has applied the revision to its kernel.
    Applied,
    /// In addition, every VIP is served, every health check has a result, and every real server that should get
    /// traffic does. For a VIP group on trial, the results are enough.
    Ready,
    /// Like `ready`, but only warns about what was broken before the change, and about new real servers that are down.
    NoWorse,
}

/// A rollout that takes longer than this is assumed to be stuck.
const ROLLOUT_TIMEOUT: Duration = Duration::from_mins(5);

/// Maximum wait for a fault to end. A host that answers for a VIP and sends no advert for this long is not a VRRP
/// master, and an automatic rollback comes earlier.
const FAULT_TIMEOUT: Duration = Duration::from_secs(20);

/// Time for an excused fault to end, because the change may be its remedy.
const EXCUSE_DELAY: Duration = Duration::from_secs(5);

/// Number of revisions that are searched for a rollback.
const SEARCHED_REVISIONS: u32 = 10;

/// Maximum number of excused faults that are listed.
const MAX_SHOWN_EXCUSED: usize = 20;

/// A wait for a change that is about to be committed.
pub(crate) struct Wait {
    until: WaitUntil,
    /// Only for [`WaitUntil::NoWorse`].
    baseline: Option<Baseline>,
}

impl Wait {
    /// Returns `None` if `options` ask for no wait. Call it before the commit.
    pub(crate) async fn prepare(
        client: &Client,
        options: &ChangeOptions,
    ) -> Result<Option<Self>, Failure> {
        let Some(until) = options.wait.filter(|_| !options.dry_run) else { return Ok(None) };
        if until != WaitUntil::NoWorse {
            return Ok(Some(Self { until, baseline: None }));
        }
        let status = client.fetch_status().await?;
        // A pending change may be the cause of the faults, and is confirmed together with this one.
        let baseline = match status.trial.as_ref().filter(|_| !options.is_rollback) {
            Some(pending) => {
                let revision = pending.revision;
                print_stderr(&format!(
                    "note: revision {revision} awaits confirmation, so the wait excuses nothing"
                ));
                Baseline::excusing_nothing()
            }
            None => Baseline::new(&status),
        };
        Ok(Some(Self { until, baseline: Some(baseline) }))
    }

    /// Waits for the change from revision `base` to `revision`. Fails on timeout, or if a newer revision supersedes it.
    /// An `edit` is superseded only by a revision that undoes it.
    pub(crate) async fn run(
        self,
        client: &Client,
        base: u64,
        revision: u64,
        edit: Option<&OwnEdit<'_>>,
    ) -> Result<(), Failure> {
        let mut stands_until = revision;
        let mut timers = Timers::default();
        let mut last_printed = String::new();
        let mut old_addresses = None;
        let started_at = Instant::now();
        let mut delay = PollDelay::default();
        loop {
            let status = client.fetch_status().await?;
            if status.revision > stands_until {
                let Some(edit) = edit else {
                    return Err(superseded_error(client, revision, status.revision).await);
                };
                let latest = fetch_latest_revision(client).await?;
                if !edit.stands_in(&latest.document) {
                    return Err(superseded_error(client, revision, latest.revision).await);
                }
                stands_until = latest.revision;
            }
            let mut progress =
                RolloutProgress::from_status(&status, revision, self.until, self.baseline.as_ref());
            let has_unserved = status.vips.iter().any(|vip| !vip.unserved_addresses.is_empty());
            if self.until != WaitUntil::Applied && has_unserved && status.revision >= revision {
                let old = match old_addresses.take() {
                    Some(old) => old,
                    None => fetch_addresses(client, base).await?,
                };
                progress.await_added_addresses(&status, old_addresses.insert(old));
            }
            let is_unclaimed = self.until == WaitUntil::Ready
                && status.vips.iter().any(|vip| !vip.unclaimed_reason.is_empty());
            let step = timers.poll(started_at.elapsed(), self.until, &progress, is_unclaimed);
            if progress.summary != last_printed && (step != Step::Done || !last_printed.is_empty())
            {
                print_stderr(&progress.summary);
                last_printed.clone_from(&progress.summary);
            }
            match step {
                Step::Continue => delay.sleep().await,
                Step::Done => {
                    self.print_warnings(&status, &progress);
                    return Ok(());
                }
                Step::GiveUp => return Err(timeout_error(revision, progress)),
            }
        }
    }

    fn print_warnings(&self, status: &StatusResponse, progress: &RolloutProgress) {
        if self.until == WaitUntil::Applied {
            return;
        }
        for condition in progress.unmet.iter().take(MAX_SHOWN_EXCUSED) {
            print_stderr(&format!("warning: excused: {}", text::printable(&condition.text, &[])));
        }
        if let Some(more @ 1..) = progress.unmet.len().checked_sub(MAX_SHOWN_EXCUSED) {
            print_stderr(&format!("warning: excused: {more} more; see `lvsctl status`"));
        }
        for service in &status.services {
            for reason in service.reasons.iter().filter(|it| it.fix.is_some()) {
                print_stderr(&format!("warning: service {}: {}", service.name, reason.message));
            }
        }
        for vip in status.vips.iter().filter(|it| it.trial.is_some()) {
            for reason in &vip.reasons {
                print_stderr(&format!("warning: VIP group {}: {}", vip.name, reason.message));
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Continue,
    Done,
    GiveUp,
}

/// When each lasting condition began, as times since the start of the wait.
#[derive(Default)]
struct Timers {
    unclaimed_since: Option<Duration>,
    unserved_since: Option<Duration>,
    faulty_since: Option<Duration>,
    excused_since: Option<Duration>,
}

impl Timers {
    fn poll(
        &mut self,
        now: Duration,
        until: WaitUntil,
        progress: &RolloutProgress,
        is_unclaimed: bool,
    ) -> Step {
        if progress.unmet.is_empty() {
            return Step::Done;
        }
        let has = |outlook| progress.unmet.iter().any(|it| it.outlook == outlook);
        if progress.unmet.iter().all(|it| it.outlook == Outlook::Excused)
            && now >= *self.excused_since.get_or_insert(now) + EXCUSE_DELAY
        {
            return Step::Done;
        }
        // A fault may be part of a rollout that is still going on.
        let is_faulty = until == WaitUntil::NoWorse
            && has(Outlook::Fault)
            && (self.faulty_since.is_some() || !has(Outlook::InProgress));
        let mut has_timed_out = now >= ROLLOUT_TIMEOUT;
        for (since, holds) in [
            (&mut self.unclaimed_since, is_unclaimed),
            (&mut self.unserved_since, has(Outlook::AddressUnserved)),
            (&mut self.faulty_since, is_faulty),
        ] {
            *since = holds.then(|| since.unwrap_or(now));
            has_timed_out |= since.is_some_and(|since| now >= since + FAULT_TIMEOUT);
        }
        if has_timed_out { Step::GiveUp } else { Step::Continue }
    }
}

/// Returns the VIPs of `revision`, which is 0 before the first document.
async fn fetch_addresses(client: &Client, revision: u64) -> Result<BTreeSet<String>, Failure> {
    if revision == 0 {
        return Ok(BTreeSet::new());
    }
    let document = fetch_revision(client, revision).await?.document;
    Ok(document.all_vips().iter().map(ToString::to_string).collect())
}

fn timeout_error(revision: u64, progress: RolloutProgress) -> Failure {
    let message = format!("revision {revision} is committed; timed out waiting for the rollout");
    let unexcused = progress.unmet.into_iter().filter(|it| it.outlook != Outlook::Excused);
    let details = unexcused.map(|it| it.text).collect();
    Failure::new(Exit::TimedOut, message)
        .with_details(details)
        .with_hint("follow its progress with `lvsctl status`")
}

/// Gives the reason if revision `latest` is a rollback of the pending change.
async fn superseded_error(client: &Client, revision: u64, latest: u64) -> Failure {
    let history = call_history_fresh(client, SEARCHED_REVISIONS).await.unwrap_or_default();
    let summary = history.revisions.iter().find(|it| it.revision == latest);
    let message = match summary.and_then(|it| rolled_back_revision(&it.message)) {
        Some((rolled_back, reason)) => {
            format!("revision {rolled_back} was rolled back: {}", text::printable(reason, &[]))
        }
        None => format!("revision {revision} was superseded: the fleet is at revision {latest}"),
    };
    Failure::new(Exit::Conflict, message).with_hint("see `lvsctl history`")
}

#[cfg(test)]
mod tests {
    use super::progress::Condition;
    use super::*;

    /// Returns the second at which the wait ends, and how. Each phase lasts until its second.
    fn end(until: WaitUntil, phases: &[(u64, &[Outlook])]) -> (u64, Step) {
        let mut timers = Timers::default();
        let step = |second| {
            let (_, outlooks) = phases.iter().find(|(end, _)| second < *end)?;
            let unmet = outlooks.iter().map(|it| Condition { text: String::new(), outlook: *it });
            let progress = RolloutProgress { summary: String::new(), unmet: unmet.collect() };
            let step = timers.poll(Duration::from_secs(second), until, &progress, false);
            (step != Step::Continue).then_some((second, step))
        };
        (0..=300).find_map(step).unwrap()
    }

    #[test]
    fn unserved_address_ends_the_wait_after_20_s_and_other_faults_only_that_for_no_worse() {
        use Outlook::{AddressUnserved, Excused, Fault, InProgress};
        use WaitUntil::{NoWorse, Ready};
        assert_eq!(end(Ready, &[(999, &[Fault])]), (300, Step::GiveUp));
        for until in [Ready, NoWorse] {
            assert_eq!(end(until, &[(999, &[InProgress, AddressUnserved])]), (20, Step::GiveUp));
            assert_eq!(end(until, &[(19, &[AddressUnserved]), (999, &[])]), (19, Step::Done));
        }
        let slow_rollout = (60, &[InProgress, Fault, Excused][..]);
        assert_eq!(end(NoWorse, &[slow_rollout, (999, &[Fault, Excused])]), (80, Step::GiveUp));
        assert_eq!(end(NoWorse, &[slow_rollout, (999, &[Excused])]), (65, Step::Done));
    }
}
