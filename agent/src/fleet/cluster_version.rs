//! The cluster version: raising it once every member can follow, and keeping out nodes that cannot.
//!
//! A node that meets an entry above its feature level exits, because its state would differ from that of the others.

use lvsmesh_core::command::Command;
use lvsmesh_core::document::feature_level::Need;
use lvsmesh_core::state::State;
use lvsmesh_core::version::Feature;
use tokio::sync::RwLockReadGuard;

use super::audit::act;
use super::call_error::CallError;
use super::handle::FleetHandle;
use super::leader_forwarding::CallContext;
use super::node_status::Answers;

/// What a command of `lvsctl` needs.
pub(crate) fn command(words: &str, feature: Feature) -> Need {
    Need { path: "lvsctl".to_owned(), word: words.to_owned(), level: feature.level() }
}

impl FleetHandle {
    /// Checks that every member reads what is needed, the leader among them. They are asked only if the cluster version is too low.
    ///
    /// # Errors
    ///
    /// [`CallError::TooNew`], which names the first member that is too old or does not answer.
    pub(crate) async fn check_members(&self, need: &Need) -> Result<(), CallError> {
        let state = self.applied();
        if state.cluster_version() >= need.level {
            return Ok(());
        }
        all_read(&state, &self.answers().await, need)
    }

    /// On the leader: raises the cluster version to what is needed, unless it is that high. Returns the version before, if it was raised.
    ///
    /// # Errors
    ///
    /// As [`Self::check_members`] and [`super::leader_forwarding::Leader::propose`].
    pub(crate) async fn raise(
        &self,
        context: &CallContext,
        need: &Need,
    ) -> Result<Option<u32>, CallError> {
        let level = need.level;
        if self.applied().cluster_version() >= level {
            return Ok(None);
        }
        let _no_joins = self.admission.write().await;
        // An earlier leader may have admitted a node, or raised the version.
        self.leader.confirm().await?;
        let from = self.applied().cluster_version();
        if from >= level {
            return Ok(None);
        }
        self.check_members(need).await?;
        let act = act(context, format!("upgrade finalize: cluster version {from} -> {level}"));
        let command = Some(Box::new(Command::Finalize { level }));
        self.leader.propose(Command::Asked { act, command }).await?;
        tracing::info!(from, to = level, author = context.author, "cluster version raised");
        Ok(Some(from))
    }

    /// The same for a change that needs it. Returns the warning for its author.
    ///
    /// # Errors
    ///
    /// As [`Self::raise`].
    pub(crate) async fn require(
        &self,
        context: &CallContext,
        need: &Need,
    ) -> Result<Option<String>, CallError> {
        Ok(self.raise(context, need).await?.map(|from| warning(need, from, "was raised")))
    }

    /// On the leader: checks that a machine of that feature level may join. The cluster version stays as it is until the guard is dropped.
    ///
    /// # Errors
    ///
    /// [`CallError::Outdated`] if it is too old; [`CallError::NotLeader`] while this node may not have applied the whole log.
    pub(crate) async fn may_join(
        &self,
        name: &str,
        level: u32,
    ) -> Result<RwLockReadGuard<'_, ()>, CallError> {
        let guard = self.admission.read().await;
        if !self.raft.status.borrow().settled {
            return Err(CallError::NotLeader);
        }
        let needed = self.applied().cluster_version();
        match level >= needed {
            true => Ok(guard),
            false => Err(CallError::Outdated { node: name.to_owned(), level, needed }),
        }
    }
}

/// The warning for a dry run of a change that would raise the cluster version.
pub(crate) fn would_raise(need: &Need, state: &State) -> Option<String> {
    let from = state.cluster_version();
    (need.level > from).then(|| warning(need, from, "would be raised"))
}

fn warning(need: &Need, from: u32, verb: &str) -> String {
    let Need { path, word, level } = need;
    format!(
        "the cluster version {verb} from {from} to {level} for `{word}` ({path}); after that, nodes cannot be downgraded below feature level {level}"
    )
}

fn all_read(state: &State, answers: &Answers, need: &Need) -> Result<(), CallError> {
    for member in state.members() {
        let reason = match answers.get(&member.id) {
            Some(Ok(answer)) if answer.level >= need.level => continue,
            Some(Ok(answer)) => {
                let version = answer.status.as_ref().map_or("unknown", |status| &status.version);
                let (has, needed) = (answer.level, need.level);
                format!("its version {version} has feature level {has}; level {needed} is required")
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
    use lvsmesh_proto::internal::v1::SelfResponse;

    use super::*;
    use crate::fixtures::{LVS_1, LVS_2, TestFleet, WEB_1};
    use crate::fleet::node_status::NodeError;

    #[test]
    fn one_old_or_silent_member_is_enough_to_refuse_a_new_key() {
        let fleet = TestFleet::new();
        let need = Need { path: "pools[0].slow_start".into(), word: "30s".into(), level: 3 };
        let at = |level| Ok(SelfResponse { level, ..SelfResponse::default() });
        #[rustfmt::skip]
        let cases = [
            ("all know it",     at(3),                          None),
            ("an old one",      at(2),                          Some("feature level 2; level 3 is required")),
            ("a silent one",    Err(NodeError::Failed("no answer".into())),    Some("it does not report its version: no answer")),
        ];
        for (why, third, expected) in cases {
            let answers = Answers::from([(LVS_1, at(4)), (LVS_2, at(3)), (WEB_1, third)]);
            let refusal = all_read(&fleet.state, &answers, &need).err().map(|it| it.to_string());
            assert_eq!(refusal.is_some(), expected.is_some(), "{why}: {refusal:?}");
            let Some((refusal, expected)) = refusal.zip(expected) else { continue };
            for part in ["pools[0].slow_start: `30s`", "`web-1`", expected] {
                assert!(refusal.contains(part), "{why}: {refusal}");
            }
        }
    }
}
