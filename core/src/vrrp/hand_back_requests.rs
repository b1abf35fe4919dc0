//! Tells `lvsctl vip yield` from other changes to `coexist: yield` (ADR 0007).
//!
//! Handing a VIP back leaves it unserved for seconds if no backup exists. An imported file that is applied again can
//! equal the result of `vip yield --priority`, so only the revision's message shows the intent. All releases of
//! `lvsctl` send the same messages.

use std::collections::BTreeMap;

use crate::model::Coexist;
use crate::state::State;

/// The message of `lvsctl vip yield`, up to the group's name.
pub const YIELD_MESSAGE: &str = "lvsctl vip yield ";
/// The message with which `lvsctl vip take` undoes a failed takeover, up to the group's name.
pub const UNDO_TAKE_MESSAGE: &str = "undo lvsctl vip take ";

/// The groups that yield because an operator has asked for it.
#[derive(Debug, Default)]
pub struct HandBackRequests {
    /// The newest revision that has been examined.
    revision: u64,
    /// The revision of each group's latest request.
    groups: BTreeMap<String, u64>,
}

impl HandBackRequests {
    /// Examines the revisions since the last call. Returns the requests if they have changed.
    pub fn update(&mut self, state: &State) -> Option<&BTreeMap<String, u64>> {
        let examined = std::mem::replace(&mut self.revision, state.revision());
        // A node that sees its first revision has claimed nothing.
        if examined == 0 || examined == state.revision() {
            return None;
        }
        let mut groups = self.groups.clone();
        for summary in state.history().summaries().filter(|it| it.revision > examined) {
            let prefixes = [YIELD_MESSAGE, UNDO_TAKE_MESSAGE];
            let group = prefixes.iter().find_map(|it| summary.message.strip_prefix(it));
            groups.extend(group.map(|name| (name.to_owned(), summary.revision)));
        }
        groups.retain(|name, _| {
            state.document().vip(name).is_some_and(|vip| vip.vrrp.coexist == Coexist::Yield)
        });
        (std::mem::replace(&mut self.groups, groups) != self.groups).then_some(&self.groups)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Apply, Command};
    use crate::model::{Document, Vip};

    fn apply(state: &mut State, coexist: Coexist, message: &str) {
        let mut vip = Vip::new("web", "eth0", 51, Vec::new());
        vip.vrrp.coexist = coexist;
        vip.vrrp.priority = u8::try_from(state.revision()).unwrap() + 100;
        let apply = Apply {
            document: Document { vips: vec![vip], ..Document::default() },
            expected_revision: None,
            author: String::new(),
            message: message.to_owned(),
            unix_ms: 0,
        };
        state.apply(state.applied() + 1, Command::Apply(apply));
    }

    #[test]
    fn request_is_seen_behind_later_revisions_and_ends_with_the_next_contest() {
        let mut state = State::default();
        let mut requests = HandBackRequests::default();
        apply(&mut state, Coexist::Contest, "");
        assert_eq!(requests.update(&state), None);

        apply(&mut state, Coexist::Yield, "lvsctl vip yield web");
        apply(&mut state, Coexist::Yield, "another change");
        assert_eq!(requests.update(&state), Some(&[("web".to_owned(), 2)].into()));

        apply(&mut state, Coexist::Contest, "lvsctl vip take web");
        assert_eq!(requests.update(&state), Some(&BTreeMap::new()));
        apply(&mut state, Coexist::Yield, "the imported file");
        assert_eq!(requests.update(&state), None);
    }
}
