//! Raises the cluster version once every member supports it, and refuses joining nodes that do not.
//!
//! A node exits when it reads a log entry above its feature level, because its state would otherwise diverge.

use lvsmesh_core::command::Command;
use lvsmesh_core::document::feature_level::{Need, highest_need};
use lvsmesh_core::model::Document;
use lvsmesh_core::state::State;
use lvsmesh_core::version::Feature;
use lvsmesh_core::version::OLDEST;
use tokio::sync::RwLockReadGuard;

use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::changes::audit::audit_entry;
use crate::fleet::handle::FleetHandle;
use crate::fleet::reports::node_status::NodeResponses;

/// Fails unless the fleet may use `feature`, which the request's `field` asks for.
pub(crate) fn require_feature(
    state: &State,
    feature: Feature,
    field: &'static str,
) -> Result<(), CallError> {
    if state.allows(feature) {
        return Ok(());
    }
    let reason = format!(
        "it needs cluster version {}; upgrade every node, and run `lvsctl upgrade finalize`",
        feature.level()
    );
    Err(CallError::Field { field, reason })
}

impl FleetHandle {
    /// Checks that every member supports the document's keys. Call it before forwarding the document, because a leader
    /// that lacks a key would silently drop it.
    ///
    /// # Errors
    ///
    /// See [`Self::check_member_feature_levels`].
    pub(crate) async fn check_document_levels(&self, document: &Document) -> Result<(), CallError> {
        match highest_need(document) {
            Some(need) => self.check_member_feature_levels(&need).await,
            None => Ok(()),
        }
    }

    /// Checks that every member, including the leader, supports the required feature level. Queries the members only if
    /// the cluster version is too low.
    ///
    /// # Errors
    ///
    /// [`CallError::TooNew`], which names the first member that is too old or unreachable.
    pub(crate) async fn check_member_feature_levels(&self, need: &Need) -> Result<(), CallError> {
        let state = self.applied_state();
        if state.cluster_version() >= need.level {
            return Ok(());
        }
        check_reported_feature_levels(&state, &self.query_members().await, need)
    }

    /// On the leader: raises the cluster version to the required level if it is lower. Returns the previous version if
    /// it was raised.
    ///
    /// # Errors
    ///
    /// See [`Self::check_member_feature_levels`] and [`crate::fleet::calls::leader_forwarding::Leader::propose`].
    pub(crate) async fn raise_cluster_version(
        &self,
        context: &CallContext,
        need: &Need,
    ) -> Result<Option<u32>, CallError> {
        let level = need.level;
        if self.applied_state().cluster_version() >= level {
            return Ok(None);
        }
        let _no_joins = self.admission.write().await;
        // An earlier leader may have admitted a node, or raised the version.
        self.leader.confirm().await?;
        let from = self.applied_state().cluster_version();
        if from >= level {
            return Ok(None);
        }
        self.check_member_feature_levels(need).await?;
        let act =
            audit_entry(context, format!("upgrade finalize: cluster version {from} -> {level}"));
        let command = Some(Box::new(Command::Finalize { level }));
        self.leader.propose(Command::Audited { record: act, command }).await?;
        tracing::info!(from, to = level, author = context.author, "cluster version raised");
        Ok(Some(from))
    }

    /// Raises the cluster version for a change that requires it. Returns a warning for the change's author if it was
    /// raised.
    ///
    /// # Errors
    ///
    /// See [`Self::raise_cluster_version`].
    pub(crate) async fn require_feature_level(
        &self,
        context: &CallContext,
        need: &Need,
    ) -> Result<Option<String>, CallError> {
        let from = self.raise_cluster_version(context, need).await?;
        Ok(from.map(|from| version_bump_warning(need, from, "was raised")))
    }

    /// On the leader: checks that a machine with feature level `level` may join. The cluster version cannot be raised
    /// until the returned lock guard is dropped.
    ///
    /// # Errors
    ///
    /// [`CallError::Outdated`] if the machine is too old; [`CallError::NotLeader`] while this node may not have applied
    /// the whole log.
    pub(crate) async fn check_joiner_feature_level(
        &self,
        name: &str,
        level: u32,
    ) -> Result<RwLockReadGuard<'_, ()>, CallError> {
        let guard = self.admission.read().await;
        if !self.raft.status.borrow().settled {
            return Err(CallError::NotLeader);
        }
        let needed = self.applied_state().cluster_version().max(OLDEST);
        match level >= needed {
            true => Ok(guard),
            false => Err(CallError::Outdated { node: name.to_owned(), level, needed }),
        }
    }
}

/// Returns the dry-run warning for a document that would raise the cluster version.
pub(crate) fn dry_run_version_bump_warning(document: &Document, state: &State) -> Option<String> {
    let from = state.cluster_version();
    let need = highest_need(document).filter(|need| need.level > from)?;
    Some(version_bump_warning(&need, from, "would be raised"))
}

fn version_bump_warning(need: &Need, from: u32, verb: &str) -> String {
    let Need { path, word, level } = need;
    format!(
        "the cluster version {verb} from {from} to {level} for `{word}` ({path}); after that, nodes cannot be downgraded below feature level {level}"
    )
}

fn check_reported_feature_levels(
    state: &State,
    responses: &NodeResponses,
    need: &Need,
) -> Result<(), CallError> {
    for member in state.members() {
        let reason = match responses.get(&member.id) {
            Some(Ok(response)) if response.level >= need.level => continue,
            Some(Ok(response)) => {
                let version = &response.status.version;
                let (actual, needed) = (response.level, need.level);
                format!(
                    "its version {version} has feature level {actual}; level {needed} is required"
                )
            }
            Some(Err(reason)) => format!("it does not report its version: {reason}"),
            None => "its version was not queried".to_owned(),
        };
        let Need { path, word, .. } = need.clone();
        return Err(CallError::TooNew { path, word, node: member.name.clone(), reason });
    }
    Ok(())
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::fixtures::{LVS_1, LVS_2, TestFleet, WEB_1};
    use crate::fleet::reports::member_report::MemberReport;
    use crate::fleet::reports::node_status::NodeError;

    #[test]
    fn new_document_feature_is_rejected_if_a_member_is_too_old_or_unreachable() {
        let fleet = TestFleet::new();
        let need = Need { path: "pools[0].slow_start".into(), word: "30s".into(), level: 3 };
        let response_with_level = |level| Ok(MemberReport { level, ..MemberReport::default() });
        #[rustfmt::skip]
        let cases = [
            ("all know it",     response_with_level(3),                          None),
            ("an old one",      response_with_level(2),                          Some("feature level 2; level 3 is required")),
            ("a silent one",    Err(NodeError::Failed("no answer".into())),    Some("it does not report its version: no answer")),
        ];
        for (case, web_1_response, expected) in cases {
            let responses = NodeResponses::from([
                (LVS_1, response_with_level(4)),
                (LVS_2, response_with_level(3)),
                (WEB_1, web_1_response),
            ]);
            let refusal = check_reported_feature_levels(&fleet.state, &responses, &need)
                .err()
                .map(|it| it.to_string());
            assert_eq!(refusal.is_some(), expected.is_some(), "{case}: {refusal:?}");
            let Some((refusal, expected)) = refusal.zip(expected) else { continue };
            for part in ["pools[0].slow_start: `30s`", "`web-1`", expected] {
                assert!(refusal.contains(part), "{case}: {refusal}");
            }
        }
    }
}
