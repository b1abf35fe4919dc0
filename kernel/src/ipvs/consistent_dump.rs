//! IPVS dumps that do not miss entries.
//!
//! The kernel sends a long dump in parts and tracks its position only as an entry count. If another program removes an
//! entry that was already sent, the next part silently skips one entry (`ip_vs_genl_dump_services` and
//! `ip_vs_genl_dump_dests`, net/netfilter/ipvs/ip_vs_ctl.c). So a multi-part dump is accepted only if it contains every
//! entry of the previous dump.

use std::collections::BTreeMap;

use super::codec::{Attributes, Malformed};
use super::socket::{Failure, MAX_DUMP_ATTEMPTS, Request, Socket};

/// Dumps entries into a map, and retries until no entry can have been skipped. `decode` returns `None` to omit an
/// entry.
pub(super) async fn dump_consistently<K: Ord, V>(
    socket: &mut Socket,
    request: &Request,
    decode: impl Fn(&Attributes) -> Result<Option<(K, V)>, Malformed>,
) -> Result<BTreeMap<K, V>, Failure> {
    let mut previous = None;
    for _ in 0..MAX_DUMP_ATTEMPTS {
        let dump = socket.dump(request).await?;
        let entries = dump.entries.iter().filter_map(|entry| decode(entry).transpose());
        let current = entries.collect::<Result<BTreeMap<K, V>, Malformed>>()?;
        if is_dump_complete(&current, dump.datagram_count, previous.as_ref()) {
            return Ok(current);
        }
        previous = Some(current);
    }
    Err(Failure::InconsistentDump)
}

/// Whether a netlink dump skipped no entry: it fitted in one datagram, or has every key of the `previous` dump.
fn is_dump_complete<K: Ord, V>(
    current: &BTreeMap<K, V>,
    parts: usize,
    previous: Option<&BTreeMap<K, V>>,
) -> bool {
    parts < 2
        || previous.is_some_and(|previous| previous.keys().all(|key| current.contains_key(key)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Dumps `table` as the kernel does, with `part_len` entries per part. Calls `change` after each part.
    fn simulate_dump(
        table: &mut Vec<u32>,
        part_len: usize,
        mut change: impl FnMut(&mut Vec<u32>),
    ) -> (BTreeMap<u32, ()>, usize) {
        let (mut found, mut offset, mut parts) = (BTreeMap::new(), 0, 0);
        while offset < table.len() {
            let part = table.iter().skip(offset).take(part_len);
            found.extend(part.map(|number| (*number, ())));
            offset = table.len().min(offset + part_len);
            parts += 1;
            change(table);
        }
        (found, parts)
    }

    #[test]
    fn dump_that_skipped_an_entry_is_incomplete() {
        let mut table: Vec<u32> = (0..6).collect();
        let (incomplete, parts) =
            simulate_dump(&mut table, 2, |table| table.retain(|number| *number != 1));
        assert!(
            !incomplete.contains_key(&2) && table.contains(&2),
            "it is there and was not listed"
        );
        assert!(!is_dump_complete(&incomplete, parts, None));

        let (next, parts) = simulate_dump(&mut table, 2, |_| ());
        assert!(!is_dump_complete(&next, parts, Some(&incomplete)), "1 was removed meanwhile");
        let (last, parts) = simulate_dump(&mut table, 2, |_| ());
        assert!(is_dump_complete(&last, parts, Some(&next)));
        assert!(last.into_keys().eq([0, 2, 3, 4, 5]));
    }

    #[test]
    fn dump_is_complete_when_it_has_one_part_or_all_previous_entries() {
        let mut table: Vec<u32> = (0..4).collect();
        let (all, parts) = simulate_dump(&mut table, 4, |table| table.truncate(3));
        assert!(is_dump_complete(&all, parts, None));
        let (all, _) = simulate_dump(&mut table, 2, |_| ());
        let (grown, parts) = simulate_dump(&mut table, 2, |table| {
            if table.len() < 5 {
                table.push(9);
            }
        });
        assert!(is_dump_complete(&grown, parts, Some(&all)));
    }
}
