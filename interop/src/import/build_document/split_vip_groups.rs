//! Splits a draft group into parts that each fit the address limits of a VIP group.

use std::net::IpAddr;

use lvsmesh_core::document::limits;

use crate::import::intermediate_model::Group;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct GroupPart {
    /// Each address with the ID of its statement.
    pub(super) addresses: Vec<(IpAddr, usize)>,
    /// Number of addresses at the end of `addresses` that adverts omit.
    pub(super) excluded_count: usize,
}

/// Splits `group` into parts that fit the address limits of a VIP group. As in keepalived, addresses that do not fit in
/// an advert are left out of it. A part that would advertise nothing advertises its excluded addresses.
pub(super) fn split_group(group: &Group) -> Vec<GroupPart> {
    let (mut rest, excluded_addresses): (Vec<(IpAddr, usize)>, Vec<_>) =
        group.addresses.iter().partition(|(address, _)| !group.excluded.contains(address));
    let mut advertised_left = rest.len();
    rest.extend(excluded_addresses);
    let mut parts = Vec::new();
    while !rest.is_empty() || parts.is_empty() {
        let wanted = if advertised_left == 0 { rest.len() } else { advertised_left };
        let mut candidates = rest.iter().take(wanted.min(limits::MAX_GROUP_ADDRESSES));
        let is_ipv6 = candidates.all(|(address, _)| address.is_ipv6());
        let advertised_len = wanted.min(limits::max_advertised(is_ipv6));
        let capacity = (advertised_len + limits::EXCLUDED.end()).min(limits::MAX_GROUP_ADDRESSES);
        let size = rest.len().min(capacity);
        let remainder = rest.split_off(size);
        parts.push(GroupPart { addresses: rest, excluded_count: size - advertised_len });
        advertised_left = advertised_left.saturating_sub(size);
        rest = remainder;
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_that_do_not_fit_in_an_advert_are_excluded() {
        let part_sizes = |advertised: u32, excluded: u32| -> Vec<(usize, usize)> {
            let all =
                (0..advertised + excluded).map(|number| IpAddr::V4((0x0a00_0001 + number).into()));
            let addresses: Vec<_> = all.zip(1..).collect();
            let excluded = addresses.iter().skip(advertised as usize).map(|(it, _)| *it).collect();
            let group = Group { addresses, excluded, ..Group::with_defaults("g", "eth0", 1, 0) };
            split_group(&group)
                .iter()
                .map(|part| (part.addresses.len(), part.excluded_count))
                .collect()
        };
        #[rustfmt::skip]
        let cases = [
            // (advertised, excluded, [(addresses, excluded) of each part])
            (3,       0,         vec![(3, 0)]),
            (2,       2,         vec![(4, 2)]),
            (25,      1,         vec![(26, 1)]),
            (0,       4,         vec![(4, 0)]),
            (5,       230,       vec![(205, 200), (30, 0)]),
            (250,     10,        vec![(255, 5), (5, 0)]),
            (300,     0,         vec![(255, 0), (45, 0)]),
        ];
        for (advertised, excluded, expected) in cases {
            assert_eq!(part_sizes(advertised, excluded), expected, "{advertised} and {excluded}");
        }
    }
}
