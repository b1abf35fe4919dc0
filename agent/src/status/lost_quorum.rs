//! Names the procedure with which one director serves again while most voters are off.

use super::causes::Evidence;

/// Returns the alternative to waiting, for a node that reaches no majority. A director that is only cut off sees the
/// same as a sole survivor, so the operator must tell the two apart. A pair has `lvsctl node down` instead.
pub(super) fn recovery_step(evidence: Evidence<'_>) -> Option<String> {
    let Evidence { state, raft, .. } = evidence;
    let own = state.member(raft.id).filter(|it| it.is_director() && raft.voters.len() > 2)?;
    Some(format!(
        "if that takes too long, and you have made sure that they are powered off, `lvs-agent recover \
         force-new-fleet` lets {} go on alone: see \"Lost quorum\" in docs/recovery.md",
        own.name
    ))
}
