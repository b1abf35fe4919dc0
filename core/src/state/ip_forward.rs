//! What an omitted `fleet.ipvs.ip_forward` means.
//!
//! Below cluster version 11, NAT turns on forwarding on all interfaces, and real servers may depend on that. An upgrade
//! changes no document, and a file that omits the key must keep its effect, so the state remembers such a fleet. It
//! never forgets, because a rollback to a document without the key must restore the forwarding too.

use super::{Rules, State};
use crate::model::{Document, IpForward};

impl State {
    /// Returns where directors with a NAT service turn on IP forwarding.
    #[must_use]
    pub fn ip_forward(&self) -> IpForward {
        self.ip_forward_with(self.document())
    }

    /// Returns what [`Self::ip_forward`] would be with this document.
    pub(crate) fn ip_forward_with(&self, document: &Document) -> IpForward {
        let is_full = self.inherits_full_forwarding || !self.rules().narrows_forwarding;
        let default = if is_full { IpForward::All } else { IpForward::Replies };
        document.fleet.ipvs.ip_forward.unwrap_or(default)
    }

    /// Must be called before the cluster version is raised to `level`.
    pub(super) fn inherit_full_forwarding(&mut self, level: u32) {
        if self.rules().narrows_forwarding || !Rules::at(level).narrows_forwarding {
            return;
        }
        let has_nat = |document: &Document| document.nat_services().next().is_some();
        self.inherits_full_forwarding = has_nat(self.declared_document())
            || self.pending_change().is_some_and(|pending| has_nat(&pending.before));
    }
}
