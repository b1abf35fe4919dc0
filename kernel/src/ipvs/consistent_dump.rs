//! Listings of IPVS that lack nothing.
//!
//! The kernel hands out a long listing in parts, and remembers between them only how many entries it has passed. When another program removes one of
//! those, the next part begins an entry too late, and nothing says so (`ip_vs_genl_dump_services` and `ip_vs_genl_dump_dests`,
//! net/netfilter/ipvs/ip_vs_ctl.c). So a listing in parts counts only if it still has everything that the one before it had.

use std::collections::BTreeMap;

use super::codec::{Attributes, Malformed};
use super::socket::{ATTEMPTS, Failure, Request, Socket};

/// Lists entries by their keys, again while any are missing that were there a moment ago. `read` leaves out an entry with `None`.
pub(super) async fn steady<K: Ord, V>(
    socket: &mut Socket,
    request: &Request,
    read: impl Fn(&Attributes) -> Result<Option<(K, V)>, Malformed>,
) -> Result<BTreeMap<K, V>, Failure> {
    let mut before = None;
    for _ in 0..ATTEMPTS {
        let listed = socket.list(request).await?;
        let entries = listed.entries.iter().filter_map(|entry| read(entry).transpose());
        let found = entries.collect::<Result<BTreeMap<K, V>, Malformed>>()?;
        if is_whole(&found, listed.parts, before.as_ref()) {
            return Ok(found);
        }
        before = Some(found);
    }
    Err(Failure::Unsteady)
}

/// Whether nothing can have been passed over. The kernel does not change the table while it makes one part.
fn is_whole<K: Ord, V>(
    found: &BTreeMap<K, V>,
    parts: usize,
    before: Option<&BTreeMap<K, V>>,
) -> bool {
    parts < 2 || before.is_some_and(|before| before.keys().all(|key| found.contains_key(key)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lists a table of numbers as the kernel does, `size` in each part; `change` comes between the parts.
    fn list(
        table: &mut Vec<u32>,
        size: usize,
        mut change: impl FnMut(&mut Vec<u32>),
    ) -> (BTreeMap<u32, ()>, usize) {
        let (mut found, mut passed, mut parts) = (BTreeMap::new(), 0, 0);
        while passed < table.len() {
            let part = table.iter().skip(passed).take(size);
            found.extend(part.map(|number| (*number, ())));
            passed = table.len().min(passed + size);
            parts += 1;
            change(table);
        }
        (found, parts)
    }

    #[test]
    fn a_listing_that_passed_over_an_entry_does_not_count() {
        let mut table: Vec<u32> = (0..6).collect();
        let (short, parts) = list(&mut table, 2, |table| table.retain(|number| *number != 1));
        assert!(!short.contains_key(&2) && table.contains(&2), "it is there and was not listed");
        assert!(!is_whole(&short, parts, None));

        let (next, parts) = list(&mut table, 2, |_| ());
        assert!(!is_whole(&next, parts, Some(&short)), "1 was removed meanwhile");
        let (last, parts) = list(&mut table, 2, |_| ());
        assert!(is_whole(&last, parts, Some(&next)));
        assert!(last.into_keys().eq([0, 2, 3, 4, 5]));
    }

    #[test]
    fn what_comes_in_one_part_or_only_grows_is_not_read_once_more() {
        let mut table: Vec<u32> = (0..4).collect();
        let (all, parts) = list(&mut table, 4, |table| table.truncate(3));
        assert!(is_whole(&all, parts, None));
        let (all, _) = list(&mut table, 2, |_| ());
        let (more, parts) = list(&mut table, 2, |table| {
            if table.len() < 5 {
                table.push(9);
            }
        });
        assert!(is_whole(&more, parts, Some(&all)));
    }
}
