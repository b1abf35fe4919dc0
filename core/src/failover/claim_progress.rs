//! Decides from the directors' reports whether a VIP group is ready, which `--wait ready` waits for.
//!
//! A report may be older than the document. It is therefore compared with the group's addresses, and the absence of a
//! complaint is never taken for a claim.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::model::Vip;

/// What the holder of a failover set reports about one VIP group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClaimReport {
    /// The addresses that the holder answers for. It may include those of other groups.
    pub served: BTreeSet<IpAddr>,
    /// Whether the holder has claimed a group of this name. It counts only for a group without addresses.
    pub has_claim: bool,
    pub is_unclaimable: bool,
    /// Whether the holder gives a reason why it does not serve one of the addresses, such as a conflict.
    pub has_address_fault: bool,
}

impl ClaimReport {
    /// Returns the addresses that the fleet should serve and does not. For a group without a holder, use an empty
    /// report.
    #[must_use]
    pub fn unserved_addresses(&self, vip: &Vip, has_other_master: bool) -> Vec<IpAddr> {
        let is_left = has_other_master && !self.has_group(vip);
        vip.served().filter(|address| !is_left && !self.served.contains(address)).collect()
    }

    fn has_group(&self, vip: &Vip) -> bool {
        vip.is_served_by(self.has_claim, |address| self.served.contains(&address))
    }
}

/// How far the holder has got with a VIP group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimProgress {
    Unclaimable,
    /// A VRRP router outside the fleet is master, as intended during a migration.
    LeftToOtherRouter,
    /// The holder is expected to claim the group.
    Pending,
    /// The holder is expected to claim the addresses that it does not serve yet.
    Partial,
    Claimed,
}

impl ClaimProgress {
    #[must_use]
    pub fn of(vip: &Vip, holder: &ClaimReport, has_other_master: bool) -> Self {
        let has_group = holder.has_group(vip);
        if holder.is_unclaimable {
            Self::Unclaimable
        } else if !has_group && has_other_master {
            Self::LeftToOtherRouter
        } else if !has_group {
            Self::Pending
        } else if holder.has_address_fault
            || vip.served().all(|address| holder.served.contains(&address))
        {
            Self::Claimed
        } else {
            Self::Partial
        }
    }

    /// Returns what a command must still wait for. An unclaimable group is reported as down instead.
    #[must_use]
    pub const fn awaited(self) -> Option<&'static str> {
        match self {
            Self::Pending => Some("it has not claimed the group yet"),
            Self::Partial => Some("it has not claimed every address of the group yet"),
            Self::Unclaimable | Self::LeftToOtherRouter | Self::Claimed => None,
        }
    }

    /// Whether the holder answers for none of the group's addresses.
    #[must_use]
    pub const fn is_silent(self) -> bool {
        !matches!(self, Self::Partial | Self::Claimed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_unserved_unless_the_holder_has_them_or_another_router_has_the_group() {
        let [first, second] = [100, 101].map(|host| IpAddr::from([192, 0, 2, host]));
        let vip = Vip::new("web", "eth0", 51, vec![first, second]);
        let partial = ClaimReport { served: [first].into(), ..ClaimReport::default() };
        assert_eq!(partial.unserved_addresses(&vip, false), [second]);
        assert_eq!(partial.unserved_addresses(&vip, true), [second]);
        assert_eq!(ClaimReport::default().unserved_addresses(&vip, false), [first, second]);
        assert!(ClaimReport::default().unserved_addresses(&vip, true).is_empty());
    }
}
