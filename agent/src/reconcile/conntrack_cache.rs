//! Caches the state of the nftables table for `notrack` and source NAT, because reading it starts a process.

use std::time::{Duration, Instant};

use lvsmesh_core::kernel_diff::Observed;
use lvsmesh_core::kernel_diff::ObservedConntrack;
use lvsmesh_kernel::{Kernel, KernelError, Scope};

/// Minimum interval between drift checks of the table.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct ConntrackCache {
    state: ObservedConntrack,
    /// `None` makes the next observation read the table.
    read_at: Option<Instant>,
    has_last_read_failed: bool,
}

impl ConntrackCache {
    /// Discards the cached state, for when an operation may have changed the table.
    pub(super) fn invalidate(&mut self) {
        *self = Self::default();
    }

    /// Makes the next observation read the table.
    pub(super) fn expire(&mut self) {
        self.read_at = None;
    }

    /// Makes the next observation read the table if its drift check is due.
    pub(super) fn expire_if_due(&mut self, now: Instant) {
        self.read_at.take_if(|read_at| now.duration_since(*read_at) >= CHECK_INTERVAL);
    }

    /// Like [`Kernel::observe`], but uses the cached state of the table if there is one.
    pub(super) async fn observe<K: Kernel>(
        &mut self,
        kernel: &mut K,
        scope: &Scope,
    ) -> Result<Observed, KernelError> {
        if !scope.conntrack {
            self.invalidate();
            return kernel.observe(scope).await;
        }
        let must_read = self.read_at.is_none();
        let observed = kernel.observe(&Scope { conntrack: must_read, ..scope.clone() }).await?;
        if must_read {
            self.record_read(&observed.conntrack);
        }
        Ok(Observed { conntrack: self.state.clone(), ..observed })
    }

    /// Ignores timeouts and a single failure to read an existing table, so that a slow `nft` marks no service as down.
    fn record_read(&mut self, found: &ObservedConntrack) {
        let has_failed = matches!(found, ObservedConntrack::Unable(_));
        let was_present = matches!(self.state, ObservedConntrack::Present { .. });
        let is_ignored =
            *found == ObservedConntrack::TimedOut || (has_failed && !self.has_last_read_failed);
        if !(was_present && is_ignored) {
            self.state.clone_from(found);
        }
        (self.read_at, self.has_last_read_failed) = (Some(Instant::now()), has_failed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_stays_present_while_reads_time_out() {
        let (mut cache, present) =
            (ConntrackCache::default(), ObservedConntrack::Present { digest: Some(1) });
        for found in [&present, &ObservedConntrack::TimedOut, &ObservedConntrack::TimedOut] {
            cache.record_read(found);
            assert_eq!(cache.state, present);
        }
    }

    #[test]
    fn state_expires_after_the_check_interval() {
        let now = Instant::now();
        let mut cache = ConntrackCache { read_at: Some(now), ..ConntrackCache::default() };
        cache.expire_if_due(now + CHECK_INTERVAL / 2);
        assert_eq!(cache.read_at, Some(now));
        cache.expire_if_due(now + CHECK_INTERVAL);
        assert_eq!(cache.read_at, None);
    }
}
