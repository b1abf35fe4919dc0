//! Distinguishes another holder of a VIP group, which answers for all its addresses, from a host that uses only some.
//! The group is served without the conflicting addresses, and reclaims each when it is free again.

use std::collections::BTreeMap;
use std::net::IpAddr;

/// Claims by another machine after which an address is in conflict, unless it claims the whole group.
const CONFLICT_THRESHOLD: u8 = 2;
/// Unanswered probes after which an address is free again.
const MAX_UNANSWERED_PROBES: u8 = 3;

/// Other machines' claims to the addresses of one group.
#[derive(Clone, Debug, Default)]
pub(crate) struct AddressConflicts {
    /// For each address: the number of claims, and the number of probes since the last claim.
    claim_and_probe_counts: BTreeMap<IpAddr, (u8, u8)>,
}

impl AddressConflicts {
    /// Records another machine's claim to `address`. Returns whether that machine may hold the whole group.
    pub(crate) fn record_claim(&mut self, address: IpAddr, group_addresses: &[IpAddr]) -> bool {
        let (claims, probes) = self.claim_and_probe_counts.entry(address).or_default();
        (*claims, *probes) = (claims.saturating_add(1), 0);
        if group_addresses.iter().all(|address| self.claim_and_probe_counts.contains_key(address)) {
            self.claim_and_probe_counts
                .retain(|other, (claims, _)| *other != address && *claims >= CONFLICT_THRESHOLD);
        }
        !self.contains(address)
    }

    /// Returns whether `address` is in conflict and therefore left to another machine.
    #[must_use]
    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        self.claim_and_probe_counts
            .get(&address)
            .is_some_and(|(claims, _)| *claims >= CONFLICT_THRESHOLD)
    }

    /// Returns the addresses that another machine has recently claimed, which need probing.
    pub(crate) fn suspects(&self) -> impl Iterator<Item = IpAddr> {
        self.claim_and_probe_counts.keys().copied()
    }

    /// Counts one probe for each recently claimed address. Returns whether a conflict has ended.
    pub(crate) fn record_probe_round(&mut self) -> bool {
        let mut ended = false;
        self.claim_and_probe_counts.retain(|_, (claims, probes)| {
            *probes += 1;
            ended |= *probes > MAX_UNANSWERED_PROBES && *claims >= CONFLICT_THRESHOLD;
            *probes <= MAX_UNANSWERED_PROBES
        });
        ended
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_in_conflict_only_when_the_rest_of_its_group_is_unclaimed() {
        let all @ [first, second] = [1, 2].map(|last| IpAddr::from([192, 0, 2, last]));
        let mut conflicts = AddressConflicts::default();
        assert_eq!(
            [first, second, second, first].map(|it| conflicts.record_claim(it, &all)),
            [true; 4]
        );
        assert_eq!([first; 3].map(|it| conflicts.record_claim(it, &[first])), [true; 3]);
        assert_eq!(
            [first, first, second, second].map(|it| conflicts.record_claim(it, &all)),
            [true, false, true, true]
        );
        assert!(conflicts.contains(first) && !conflicts.contains(second));
        assert_eq!([(); 4].map(|()| conflicts.record_probe_round()), [false, false, false, true]);
        assert!(!conflicts.contains(first));
    }
}
