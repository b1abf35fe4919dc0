//! Tells another holder of a VIP group, which answers for all of its addresses, from a host that uses only some.
//! The group is served without those, and takes each back when it is free.

use std::collections::BTreeMap;
use std::net::IpAddr;

/// An address is in conflict after this many claims during which another address of the group had none.
const CLAIMS: u8 = 2;
/// It is free again after this many unanswered probes.
const PROBES: u8 = 3;

/// Other machines' claims to the addresses of one group.
#[derive(Clone, Debug, Default)]
pub struct AddressConflicts {
    /// By address: claims, and probes since the last one.
    claimed: BTreeMap<IpAddr, (u8, u8)>,
}

impl AddressConflicts {
    /// Another machine has claimed `address`. Returns whether it may hold the whole group, which has `all` addresses.
    pub fn claimed(&mut self, address: IpAddr, all: &[IpAddr]) -> bool {
        let (claims, probes) = self.claimed.entry(address).or_default();
        (*claims, *probes) = (claims.saturating_add(1), 0);
        if all.iter().all(|address| self.claimed.contains_key(address)) {
            self.claimed.retain(|other, (claims, _)| *other != address && *claims >= CLAIMS);
        }
        !self.contains(address)
    }

    /// Whether that address is left to another machine.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        self.claimed.get(&address).is_some_and(|(claims, _)| *claims >= CLAIMS)
    }

    /// The addresses that need probing.
    pub fn suspects(&self) -> impl Iterator<Item = IpAddr> {
        self.claimed.keys().copied()
    }

    /// Counts a probe for each suspect. Returns whether a conflict has ended.
    pub fn probed(&mut self) -> bool {
        let mut ended = false;
        self.claimed.retain(|_, (claims, probes)| {
            *probes += 1;
            ended |= *probes > PROBES && *claims >= CLAIMS;
            *probes <= PROBES
        });
        ended
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_used_address_is_left_out_until_it_is_free_but_a_holder_blocks_the_group() {
        let all @ [one, other] = [1, 2].map(|last| IpAddr::from([192, 0, 2, last]));
        let mut conflicts = AddressConflicts::default();
        assert_eq!([one, other, other, one].map(|it| conflicts.claimed(it, &all)), [true; 4]);
        assert_eq!([one; 3].map(|it| conflicts.claimed(it, &[one])), [true; 3]);
        assert_eq!(
            [one, one, other, other].map(|it| conflicts.claimed(it, &all)),
            [true, false, true, true]
        );
        assert!(conflicts.contains(one) && !conflicts.contains(other));
        assert_eq!([(); 4].map(|()| conflicts.probed()), [false, false, false, true]);
        assert!(!conflicts.contains(one));
    }
}
