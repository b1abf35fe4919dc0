//! Limits the entries that a standby accepts, so that a flood on the holder cannot exhaust its memory too.

/// The kernel's memory for one entry, rounded up.
const ENTRY_SIZE: u64 = 400;
/// The entries may take this part of the machine's memory.
const MEMORY_DIVISOR: u64 = 8;

/// An upper bound of the kernel's entries. Counting them takes a listing of the whole IPVS table, so that is done only
/// when the bound reaches the limit.
#[derive(Clone, Copy, Debug)]
pub struct Capacity {
    limit: u64,
    bound: u64,
}

impl Capacity {
    /// Returns the capacity of a machine with this much memory, in bytes. Its entries have not been counted yet.
    #[must_use]
    pub const fn of_machine(memory: u64) -> Self {
        let limit = memory / MEMORY_DIVISOR / ENTRY_SIZE;
        Self { limit, bound: limit }
    }

    /// Notes that each of `records` may add an entry. Returns whether the entries must be counted first.
    pub const fn needs_count(&mut self, records: usize) -> bool {
        self.bound += records as u64;
        self.bound > self.limit
    }

    /// Takes the kernel's count. A tenth of the limit must be free, so that the next count is not due at once.
    ///
    /// # Errors
    ///
    /// The reason for refusing further records.
    pub fn set_count(&mut self, entries: u64) -> Result<(), String> {
        let allowed = self.limit - self.limit / 10;
        if entries > allowed {
            return Err(format!(
                "it has {entries} connection entries, and its memory allows {allowed}; add memory, or shorten \
                 `fleet.ipvs.timeouts`"
            ));
        }
        self.bound = entries;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_is_refused_before_it_takes_an_eighth_of_the_memory() {
        let mut capacity = Capacity::of_machine(1 << 30);
        let (mut entries, mut counts) = (0, 0);
        loop {
            if capacity.needs_count(400) {
                counts += 1;
                if capacity.set_count(entries).is_err() {
                    break;
                }
            }
            entries += 400;
        }
        assert!((300_000..=336_000).contains(&entries), "{entries}");
        assert_eq!(counts, 2);
    }
}
