//! `--start` of `init` and `join`: starts the agent's unit, and asks the agent until its node takes part in the fleet.

use std::path::Path;
use std::time::Duration;

use lvsmesh_core::membership;
use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::v1::Links;
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use super::UnitRequest;
use crate::config::{self, Config};
use crate::raft::RaftStatus;

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Why a node that has become a member does not take part yet.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("this machine is now a member, but --start cannot start its agent: {reason}")]
    NoUnit { reason: &'static str, command: String },
    #[error("this machine is now a member, but its agent does not start: {0}")]
    Unit(String),
    #[error("this machine is now a member and its agent was started, but {0}")]
    Behind(String),
}

impl StartError {
    /// Returns a suggested fix.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        Some(match self {
            Self::NoUnit { command, .. } => {
                format!("run `{command}`, and let your service manager do that at boot")
            }
            Self::Unit(_) => "see `journalctl -u lvs-agent` and `lvsctl doctor --local`".to_owned(),
            Self::Behind(_) => {
                "check the firewalls and the addresses; the node then catches up by itself, as \
                                `lvsctl status` shows"
                    .to_owned()
            }
        })
    }
}

/// Enables and starts the unit, and waits until the node has caught up. `path` is that of `config`.
///
/// # Errors
///
/// If the unit does not apply or fails, or the node has not caught up after 30 s.
pub async fn start_agent(config: &Config, path: &Path, insecure: bool) -> Result<(), StartError> {
    let (is_default_path, has_systemd) =
        (path == Path::new(config::PATH), Path::new("/run/systemd/system").is_dir());
    if !has_systemd || !is_default_path || insecure {
        let reason = if has_systemd {
            "the unit has neither --config nor --insecure"
        } else {
            "systemd is not running"
        };
        let mut command = "lvs-agent run".to_owned();
        command.extend((!is_default_path).then(|| format!(" --config {}", path.display())));
        command.extend(insecure.then_some(" --insecure"));
        return Err(StartError::NoUnit { reason, command });
    }
    let output = Command::new("systemctl").args(["enable", "--now", "lvs-agent"]).output().await;
    let output =
        output.map_err(|error| StartError::Unit(format!("cannot run systemctl: {error}")))?;
    if !output.status.success() {
        return Err(StartError::Unit(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
    }
    let deadline = Instant::now() + CATCH_UP_TIMEOUT;
    loop {
        match UnitRequest::CheckCaughtUp.send(&config.run_dir).await {
            Ok(()) => return Ok(()),
            Err(reason) if Instant::now() >= deadline => return Err(StartError::Behind(reason)),
            Err(_) => sleep(POLL_INTERVAL).await,
        }
    }
}

/// Fails with the reason unless this node has the leader's log and, as a director, votes and exchanges both kinds of
/// traffic with the leader. A witness may get its vote later, or another real server may.
pub(super) fn check_caught_up(
    state: &State,
    raft: &RaftStatus,
    links: Option<&Links>,
) -> Result<(), String> {
    let own = state.member(raft.id).ok_or("the fleet no longer lists it")?;
    // A broken link may be the reason why there is no leader.
    let find_peer = |ids: &[u64]| {
        let mut ids = ids.iter().map(|id| NodeId(*id));
        state.member(ids.find(|id| raft.leader.is_none_or(|leader| leader == *id))?)
    };
    if let Some(Member { name, grpc, .. }) = links.and_then(|it| find_peer(&it.uncalled)) {
        return Err(format!("it cannot reach {name} at TCP {grpc}"));
    }
    if let Some(Member { name, .. }) = links.and_then(|it| find_peer(&it.silent_voters)) {
        return Err(format!("lease heartbeats from {name} do not reach it at UDP {}", own.lease));
    }
    if raft.leader.is_none() || raft.voters.is_empty() {
        return Err(format!(
            "the leader has not reached it at TCP {}, or it cannot reach the leader",
            own.grpc
        ));
    }
    if raft.applied < raft.commit {
        return Err("it is still applying the fleet's log".to_owned());
    }
    if !own.is_director() || raft.voters.iter().eq([&raft.id]) {
        return Ok(());
    }
    match (raft.is_voter(), links) {
        (false, _) if membership::voters(state.members()).contains(&raft.id) => {
            Err("it has no Raft vote yet".to_owned())
        }
        (true, None) => Err("it has not tested its links to the other voters yet".to_owned()),
        (false, _) | (true, Some(_)) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{LVS_1, LVS_2, TestFleet, WEB_1};

    #[test]
    fn node_has_caught_up_only_if_the_leader_reaches_it_on_both_ports() {
        let fleet = TestFleet::new();
        let reason = |id, voters: &[NodeId], links: Option<Links>| {
            let raft = RaftStatus {
                id,
                leader: voters.first().copied(),
                voters: voters.iter().copied().collect(),
                ..RaftStatus::default()
            };
            check_caught_up(&fleet.state, &raft, links.as_ref()).err().unwrap_or_default()
        };
        let silent_voters =
            |id: NodeId| Some(Links { silent_voters: vec![id.0], ..Links::default() });
        let all = [LVS_1, LVS_2, WEB_1];
        assert!(reason(LVS_2, &[], None).contains("has not reached it at TCP 192.168.3.102:7400"));
        assert!(reason(LVS_2, &[LVS_1], None).contains("no Raft vote"));
        assert!(reason(LVS_2, &all, None).contains("has not tested"));
        assert!(
            reason(LVS_2, &all, silent_voters(LVS_1)).contains("from lvs-1 do not reach it at UDP")
        );
        assert_eq!(reason(LVS_2, &all, silent_voters(WEB_1)), "");
        assert_eq!(reason(WEB_1, &[LVS_1, LVS_2], None), "");
        assert_eq!(reason(LVS_1, &[LVS_1], None), "");
    }
}
