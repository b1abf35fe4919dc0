//! Applies drains and overrides through the Raft log if possible, and otherwise only on the holders.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lvsmesh_core::command::Command;
use lvsmesh_core::model::Member;
use lvsmesh_core::state::State;
use lvsmesh_proto::v1;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::Status;

use super::audit::audit_entry;
use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::{CallContext, map_remote_status};
use crate::fleet::handle::FleetHandle;
use crate::fleet::reports::node_status::{
    NodeResponses, reported_set_holder, successful_responses, uncommitted_entries,
};
use crate::transport::channels::Channels;

/// Maximum wait for the holder of a named set to notice that it has no leader.
const DETACH_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// A response to a drain or an override.
pub(crate) trait HasWarnings {
    fn warnings_mut(&mut self) -> &mut Vec<String>;

    /// Whether this response takes precedence over those of other holders.
    fn has_faults(&self) -> bool {
        false
    }
}

impl HasWarnings for v1::DrainResponse {
    fn has_faults(&self) -> bool {
        !self.faults.is_empty()
    }

    fn warnings_mut(&mut self) -> &mut Vec<String> {
        &mut self.warnings
    }
}

impl HasWarnings for v1::SetOverrideResponse {
    fn warnings_mut(&mut self) -> &mut Vec<String> {
        &mut self.warnings
    }
}

impl FleetHandle {
    /// Like [`crate::fleet::calls::leader_forwarding::Leader::call`], but runs the call on each holder while the log
    /// cannot commit.
    pub(crate) async fn call_leader_or_holder<T, L, R>(
        &self,
        context: &CallContext,
        local: impl Fn() -> L,
        remote: impl Fn(Channels, SocketAddr) -> R,
    ) -> Result<T, CallError>
    where
        T: HasWarnings,
        L: Future<Output = Result<T, CallError>>,
        R: Future<Output = Result<T, Status>>,
    {
        let try_holder = || async {
            if self.membership.non_member().is_some() {
                return None;
            }
            let is_local_only = self.serving.is_local_only();
            let has_leader =
                self.raft.status.borrow().has_working_leader() && self.raft.fault().is_none();
            if !context.forwarded && (is_local_only || !has_leader) && self.has_named_sets() {
                return self.call_every_holder(context, &local, &remote).await;
            }
            if is_local_only {
                return Some(local().await);
            }
            if context.forwarded || has_leader {
                return None;
            }
            let holder = self.find_holder().await.filter(|holder| *holder != self.identity.id)?;
            let address = self.applied_state().member(holder)?.grpc;
            let result = remote(self.channels.clone(), address).await.map_err(map_remote_status);
            (!matches!(result, Err(CallError::NotLeader))).then_some(result)
        };
        if let Some(result) = try_holder().await {
            return result;
        }
        match self.leader.call(context, &local, &remote).await {
            // The quorum may have been lost a moment before the call.
            Err(error @ (CallError::NoQuorum { .. } | CallError::NoLog { .. })) => {
                try_holder().await.unwrap_or(Err(error))
            }
            result => result,
        }
    }

    fn has_named_sets(&self) -> bool {
        self.applied_state().document().named_sets().next().is_some()
    }

    /// Runs the call on the holder of every failover set. Returns `None` if none accepts it.
    async fn call_every_holder<T, L, R>(
        &self,
        context: &CallContext,
        local: impl Fn() -> L,
        remote: impl Fn(Channels, SocketAddr) -> R,
    ) -> Option<Result<T, CallError>>
    where
        T: HasWarnings,
        L: Future<Output = Result<T, CallError>>,
        R: Future<Output = Result<T, Status>>,
    {
        let (state, responses) = (self.applied_state(), self.query_directors().await);
        let mut holders: Vec<Member> = Vec::new();
        for (id, response) in successful_responses(&responses) {
            if response.holds_any_set() || (id == self.identity.id && self.serving.is_local_only())
            {
                holders.extend(state.member(id).cloned());
            }
        }
        let retry_until = context.deadline.min(Instant::now() + DETACH_TIMEOUT);
        let (local, remote) = (&local, &remote);
        let mut calls = Vec::new();
        for Member { id, name, grpc, .. } in holders {
            calls.push(async move {
                loop {
                    let result = if id != self.identity.id {
                        timeout_at(context.deadline, remote(self.channels.clone(), grpc))
                            .await
                            .unwrap_or_else(|_| Err(Status::cancelled("")))
                            .map_err(map_remote_status)
                    } else if self.serving.is_local_only() {
                        local().await
                    } else {
                        Err(CallError::NotLeader)
                    };
                    let is_too_early = matches!(result, Err(CallError::NotLeader));
                    if !is_too_early || Instant::now() + RETRY_DELAY >= retry_until {
                        return (name, result);
                    }
                    sleep(RETRY_DELAY).await;
                }
            });
        }
        let results = join_all(calls).await;
        let document = state.document();
        let unreached = document.failover_sets().into_iter().filter(|set| {
            reported_set_holder(&responses, set).is_none() && responses.values().any(Result::is_err)
        });
        let unreached: Vec<String> = unreached.map(ToString::to_string).collect();
        combine_results(results, &unreached)
    }

    /// Applies an operator's drain or override. Returns a warning unless it was committed.
    pub(crate) async fn submit_drain_or_override(
        &self,
        context: &CallContext,
        description: String,
        command: Command,
    ) -> Result<Option<String>, CallError> {
        let is_local_only = self.serving.is_local_only();
        if !is_local_only && !self.serving.has_uncommitted_changes() {
            return self.propose_audited(context, description, command).await.map(|_| None);
        }
        let command = Command::Audited {
            record: audit_entry(context, description),
            command: Some(Box::new(command)),
        };
        let base_index = self.applied_state().applied();
        let number = self.serving.apply_locally(command.clone()).map_err(|error| {
            CallError::Internal { doing: "apply the change locally", reason: error.to_string() }
        })?;
        let remaining = context.deadline.saturating_duration_since(Instant::now());
        let commit_timeout = self.timeouts.answer.min(remaining / 2);
        if !is_local_only
            && timeout(commit_timeout, self.serving.wait_for_merge(number)).await.is_ok()
        {
            let (state, journal) = (self.applied_state(), self.serving.pending_merge().journal);
            let (_, dropped) = state.check_local_change(journal, base_index, &command);
            return Ok(dropped.first().map(ToString::to_string));
        }
        if self.has_named_sets() {
            return Ok(Some(format!(
                "Raft cannot commit changes, so for now {} applies this change locally; \
                 it is lost there if that agent restarts before the change is committed",
                self.identity.name
            )));
        }
        Ok(Some(format!(
            "Raft cannot commit changes, so for now this change applies only on the holder {}; \
             it is lost if that agent restarts before the change is committed",
            self.identity.name
        )))
    }

    /// Submits an undrain or override removal that has nothing to undo here. It is omitted from the history, but still
    /// cancels a matching uncommitted change on a partitioned holder.
    pub(crate) async fn submit_noop_undo(
        &self,
        context: &CallContext,
        description: String,
        command: Command,
    ) -> Result<Option<String>, CallError> {
        if self.serving.is_local_only() || self.serving.has_uncommitted_changes() {
            self.submit_drain_or_override(context, description, command).await
        } else {
            self.leader.propose(command).await.map(|_| None)
        }
    }
}

/// Returns the first successful response with the warnings of all holders, or else the first error. Returns `None` if
/// every holder left the call to a leader. `unreached_sets` may have a holder that did not respond.
fn combine_results<T: HasWarnings>(
    results: Vec<(String, Result<T, CallError>)>,
    unreached_sets: &[String],
) -> Option<Result<T, CallError>> {
    let (mut chosen, mut first_error, mut warnings) = (None, None, Vec::new());
    for (holder, result) in results {
        match result {
            Ok(mut response) => {
                warnings.append(response.warnings_mut());
                if chosen.is_none() || response.has_faults() {
                    chosen = Some(response);
                }
            }
            Err(CallError::NotLeader) => warnings
                .push(format!("the holder {holder} applies this change only once it is committed")),
            Err(error) => {
                warnings.push(format!("the holder {holder} did not confirm this change: {error}"));
                first_error = first_error.or(Some(error));
            }
        }
    }
    let Some(mut response) = chosen else { return first_error.map(Err) };
    warnings.extend(unreached_sets.iter().map(|set| {
        format!(
            "no reachable director holds the failover set {set}, so this change may not apply to it"
        )
    }));
    for warning in warnings {
        if !response.warnings_mut().contains(&warning) {
            response.warnings_mut().push(warning);
        }
    }
    Some(Ok(response))
}

/// Returns the state that the holders serve: the replicated state plus their uncommitted changes.
pub(crate) fn with_uncommitted_changes(
    mut state: Arc<State>,
    responses: &NodeResponses,
) -> Arc<State> {
    for entry in uncommitted_entries(responses) {
        Arc::make_mut(&mut state).apply_locally(entry.unix_ms, entry.command);
    }
    state
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn accepted(warnings: &[&str]) -> Result<v1::DrainResponse, CallError> {
        let warnings = warnings.iter().map(|it| (*it).to_owned()).collect();
        Ok(v1::DrainResponse { warnings, ..Default::default() })
    }

    fn combine(
        results: [Result<v1::DrainResponse, CallError>; 2],
        unreached_sets: &[String],
    ) -> Option<Result<Vec<String>, CallError>> {
        let results = ["lvs-1", "lvs-2"].map(str::to_owned).into_iter().zip(results).collect();
        Some(combine_results(results, unreached_sets)?.map(|response| response.warnings))
    }

    #[test]
    fn drain_without_the_log_reports_every_holder_that_lacks_it() {
        let both = combine([accepted(&["last", "a"]), accepted(&["last", "b"])], &[]);
        assert_eq!(both.unwrap().unwrap(), ["last", "a", "b"]);

        let one = combine([Err(CallError::NotLeader), accepted(&[])], &["db".to_owned()]);
        let warnings = one.unwrap().unwrap();
        assert!(warnings[0].contains("lvs-1") && warnings[1].contains("set db"), "{warnings:?}");

        let failed = combine([Err(CallError::NotLeader), Err(CallError::Stopping)], &[]);
        assert_matches!(failed, Some(Err(CallError::Stopping)));
        assert!(combine([Err(CallError::NotLeader), Err(CallError::NotLeader)], &[]).is_none());
    }
}
