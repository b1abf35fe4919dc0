//! Finds the revisions that ask a holder to hand a VIP group back to another VRRP router (ADR 0007).
//!
//! Handing a VIP back leaves it unserved for seconds if no backup exists. An imported file that is applied again can
//! equal the result of `vip yield --priority` or of a rollback, so only the revision's message shows the intent.

use std::collections::BTreeMap;

use crate::model::{Coexist, Vip};
use crate::state::State;
use crate::stored_text::RevisionIntent;
use crate::vrrp::virtual_router::share_adverts;

/// The highest priority that `lvsctl vip yield` sets by default. A script may set it in another way.
const MAX_YIELD_PRIORITY: u8 = 2;

/// A request to hand a group back. It is valid only for the configuration that it arrives with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandBack {
    /// An operator has asked for it.
    Requested,
    /// A rollback undoes a takeover. It applies only if another master had the group, which the directors know.
    IfTakenOver,
}

/// The requests by group name.
pub type HandBacks = BTreeMap<String, HandBack>;

/// Whether the change from `old` to `new` can preempt a master that `old` leaves alone.
pub(crate) fn is_takeover(old: &Vip, new: &Vip) -> bool {
    new.vrrp.coexist == Coexist::Contest
        && (old.vrrp.coexist == Coexist::Yield || old.vrrp.priority < new.vrrp.priority)
}

/// Whether the change returns the group to a foreign router. Any other change to `coexist: yield` leaves the VIPs where
/// they are.
pub(crate) fn yields_to_foreign_router(old: &Vip, new: &Vip) -> bool {
    (old.vrrp.coexist, new.vrrp.coexist) == (Coexist::Contest, Coexist::Yield)
        && new.vrrp.priority <= MAX_YIELD_PRIORITY
}

/// Whether the revision from `previous` to `current` is the takeover that returning to `target` undoes.
#[must_use]
pub fn undoes_newest_takeover(previous: &Vip, current: &Vip, target: &Vip) -> bool {
    is_takeover(previous, current)
        && is_takeover(target, current)
        && previous.vrrp.coexist == target.vrrp.coexist
}

/// Whether returning from `current` to `target` undoes a takeover, and would not hand the group back without a request.
#[must_use]
pub fn rollback_needs_request(current: &Vip, target: &Vip) -> bool {
    is_takeover(target, current) && !yields_to_foreign_router(current, target)
}

/// Reports each revision's requests once.
#[derive(Debug, Default)]
pub struct HandBackRequests {
    /// The newest revision that has been examined.
    revision: u64,
}

impl HandBackRequests {
    /// Returns the requests in the revisions since the last call, except those that a later revision has overruled.
    pub fn update(&mut self, state: &State) -> HandBacks {
        let examined = std::mem::replace(&mut self.revision, state.revision());
        let mut requests = HandBacks::new();
        // A node that sees its first revision has claimed nothing.
        if examined == 0 || examined == state.revision() {
            return requests;
        }
        for summary in state.history().summaries().filter(|it| it.revision > examined) {
            let Some(intent) = RevisionIntent::parse(&summary.message) else { continue };
            for vip in state.document().held() {
                let request = request_for(state, summary.revision, intent, vip);
                requests.extend(request.map(|it| (vip.name.clone(), it)));
            }
        }
        requests
    }
}

/// Returns what `revision` asks of the group whose current settings are `vip`.
fn request_for(
    state: &State,
    revision: u64,
    intent: RevisionIntent<'_>,
    vip: &Vip,
) -> Option<HandBack> {
    let earlier = |steps: u64| state.history().vip_at(revision.checked_sub(steps)?, &vip.name);
    let settings = |vip: &Vip| (vip.vrrp.coexist, vip.vrrp.priority);
    if settings(earlier(0)?) != settings(vip) {
        return None;
    }
    let is_takeover_undone = match intent {
        RevisionIntent::HandBack(group) => {
            let named = state.document().vip(group)?;
            return share_adverts(named, vip).then_some(HandBack::Requested);
        }
        // It undoes all unconfirmed revisions as one change.
        RevisionIntent::AutomaticRollback => is_takeover(vip, earlier(1)?),
        RevisionIntent::Rollback => undoes_newest_takeover(earlier(2)?, earlier(1)?, vip),
    };
    is_takeover_undone.then_some(HandBack::IfTakenOver)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Apply, Command};
    use crate::model::{Document, Pool};

    const YIELDING: (Coexist, u8) = (Coexist::Yield, 100);
    const CONTESTING: (Coexist, u8) = (Coexist::Contest, 254);

    /// Commits a revision, which differs from the last even if the group does not.
    fn apply(state: &mut State, (coexist, priority): (Coexist, u8), message: &str) {
        let mut vip = Vip::new("web", "eth0", 51, Vec::new());
        vip.vrrp.coexist = coexist;
        vip.vrrp.priority = priority;
        let pools = vec![Pool::new(&format!("p{}", state.revision()), Vec::new())];
        let apply = Apply {
            document: Document { vips: vec![vip], pools, ..Document::default() },
            expected_revision: None,
            author: String::new(),
            message: message.to_owned(),
            unix_ms: 0,
        };
        state.apply(state.applied() + 1, Command::Apply(apply));
    }

    /// Returns the request of a node that has seen the `known` revisions, and then gets the `new` ones at once.
    fn request(known: &[(Coexist, u8)], new: &[((Coexist, u8), &str)]) -> Option<HandBack> {
        let mut state = State::default();
        let mut requests = HandBackRequests::default();
        for settings in known {
            apply(&mut state, *settings, "");
        }
        assert_eq!(requests.update(&state), HandBacks::new());
        for (settings, message) in new {
            apply(&mut state, *settings, message);
        }
        let request = requests.update(&state).remove("web");
        apply(&mut state, YIELDING, "a later edit");
        assert_eq!(requests.update(&state), HandBacks::new(), "a request is reported once");
        request
    }

    #[test]
    fn request_is_seen_behind_later_revisions_unless_they_overrule_it() {
        let yielded = ((Coexist::Yield, 50), "lvsctl vip yield web");
        let followed_by = |settings| request(&[CONTESTING], &[yielded, (settings, "")]);
        assert_eq!(followed_by(yielded.0), Some(HandBack::Requested));
        assert_eq!(followed_by(YIELDING), None);
        assert_eq!(followed_by(CONTESTING), None);
        assert_eq!(request(&[CONTESTING], &[(YIELDING, "lvsctl vip yield db")]), None);
    }

    #[test]
    fn rollback_asks_for_a_hand_back_only_if_the_newest_revision_was_the_takeover() {
        for before in [YIELDING, (Coexist::Contest, 50)] {
            for message in ["rollback to revision 1", "rollback to revision 1: ticket 7"] {
                let rollback = [(before, message)];
                assert_eq!(request(&[before, CONTESTING], &rollback), Some(HandBack::IfTakenOver));
                assert_eq!(request(&[before, CONTESTING, CONTESTING], &rollback), None);
            }
        }
        let raised = [YIELDING, (Coexist::Contest, 200), CONTESTING];
        assert_eq!(request(&raised, &[(YIELDING, "rollback to revision 1")]), None);
        assert_eq!(request(&[YIELDING, CONTESTING], &[(YIELDING, "the imported file")]), None);
        assert_eq!(request(&[YIELDING, YIELDING], &[(YIELDING, "rollback to revision 1")]), None);
    }

    #[test]
    fn automatic_rollback_asks_for_a_hand_back_if_an_unconfirmed_revision_was_the_takeover() {
        let message = "revision 3 was rolled back: it was not confirmed";
        let known = [YIELDING, CONTESTING, CONTESTING];
        assert_eq!(request(&known, &[(YIELDING, message)]), Some(HandBack::IfTakenOver));
        assert_eq!(request(&known, &[(CONTESTING, message)]), None);
    }
}
