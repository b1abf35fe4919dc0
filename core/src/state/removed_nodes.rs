//! Real servers whose agents have left the fleet.
//!
//! Whoever leaves takes the VIP off `lo`, so that packets sent there go nowhere. Such a real server gets no traffic until its machine joins again, or
//! until a document or its source has taken it out of every pool: whoever then lists it again says that it serves without an agent.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::model::Member;

/// The addresses of removed nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RemovedAddresses(pub(super) BTreeSet<IpAddr>);

impl RemovedAddresses {
    /// Takes note of a node that has left.
    pub(super) fn note(&mut self, member: &Member) {
        if member.is_real_server() {
            self.0.extend(member.addresses.iter().copied());
        }
    }

    /// Drops addresses that no pool names any more, and those of members.
    pub(super) fn keep<'a>(
        &mut self,
        named: impl Iterator<Item = IpAddr>,
        members: impl Iterator<Item = &'a Member>,
    ) {
        if self.0.is_empty() {
            return;
        }
        let mut kept: BTreeSet<IpAddr> = named.filter(|at| self.0.contains(at)).collect();
        for member in members {
            kept.retain(|address| !member.addresses.contains(address));
        }
        self.0 = kept;
    }
}
