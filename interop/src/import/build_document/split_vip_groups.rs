//! Cuts a group into parts that one VIP group each can have.

use std::net::IpAddr;

use lvsmesh_core::document::limits;

use crate::import::intermediate_model::Group;

/// Addresses of one VIP group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Part {
    /// Each with the statement that names it.
    pub(super) addresses: Vec<(IpAddr, usize)>,
    /// How many of the last ones adverts do not name.
    pub(super) excluded: usize,
}

/// One part, unless there are more addresses than adverts may and may not name. What adverts have no room for goes to those that they do not
/// name, as in keepalived. Where nothing is left to be named, what was excluded is.
pub(super) fn parts(group: &Group) -> Vec<Part> {
    let (most, most_excluded) = (*limits::VIP_ADDRESSES.end(), *limits::EXCLUDED.end());
    let (mut rest, unnamed): (Vec<_>, Vec<_>) =
        group.addresses.iter().partition(|(address, _)| !group.excluded.contains(address));
    let mut named = rest.len();
    rest.extend(unnamed);
    let mut parts = Vec::new();
    while !rest.is_empty() || parts.is_empty() {
        let first = if named == 0 { rest.len() } else { named }.min(most);
        let size = rest.len().min(first + most_excluded);
        let after = rest.split_off(size);
        parts.push(Part { addresses: rest, excluded: size - first });
        named = named.saturating_sub(size);
        rest = after;
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_adverts_have_no_room_for_is_excluded() {
        let sizes = |named: u32, excluded: u32| -> Vec<(usize, usize)> {
            let all = (0..named + excluded).map(|number| IpAddr::V4((0x0a00_0001 + number).into()));
            let addresses: Vec<_> = all.zip(1..).collect();
            let excluded = addresses.iter().skip(named as usize).map(|(it, _)| *it).collect();
            let group = Group { addresses, excluded, ..Group::bare("g", "eth0", 1, 0) };
            parts(&group).iter().map(|part| (part.addresses.len(), part.excluded)).collect()
        };
        #[rustfmt::skip]
        let cases = [
            // named  excluded   each part's addresses, and how many of them are excluded
            (3,       0,         vec![(3, 0)]),
            (2,       2,         vec![(4, 2)]),
            (25,      1,         vec![(26, 6)]),
            (0,       4,         vec![(4, 0)]),
            (5,       230,       vec![(205, 200), (30, 10)]),
            (250,     0,         vec![(220, 200), (30, 10)]),
        ];
        for (named, excluded, expected) in cases {
            assert_eq!(sizes(named, excluded), expected, "{named} and {excluded}");
        }
    }
}
