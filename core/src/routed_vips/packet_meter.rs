//! Derives a routed group's packet rate from IPVS counters, and decides when a drained director is idle.
//!
//! The kernel's own average takes half a minute to reach 0, which is too long for a drain.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::kernel_diff::ServiceKey;

/// The incoming packet count of each service.
pub type PacketCounters = BTreeMap<ServiceKey, u64>;

/// Sample intervals without a packet after which a group counts as idle. One is not enough, because the kernel
/// refreshes its counters slightly less often than every two seconds.
const QUIET_INTERVALS: u8 = 2;

/// A group's traffic on one director.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PacketRate {
    /// Packets per second, rounded up.
    pub per_second: u64,
    /// Whether no packet arrived during a measurement that began after the route stopped being ready.
    pub idle: bool,
}

/// Measures the packet rate of one group.
#[derive(Clone, Debug, Default)]
pub struct PacketMeter {
    previous_counters: PacketCounters,
    packets_per_second: u64,
    /// Consecutive samples with the same counters.
    equal_samples: u8,
    /// Consecutive samples with a route that is not ready.
    unready_samples: u8,
}

impl PacketMeter {
    /// The time between two samples.
    pub const INTERVAL: Duration = Duration::from_secs(2);

    /// Records a sample and returns the current rate. `ready` is true if the route is ready.
    pub fn sample(&mut self, counters: PacketCounters, ready: bool) -> PacketRate {
        if counters == self.previous_counters {
            self.equal_samples = self.equal_samples.saturating_add(1);
        } else {
            // A counter that decreased was zeroed.
            let increases = counters.iter().filter_map(|(key, count)| {
                Some(count.checked_sub(*self.previous_counters.get(key)?).unwrap_or(*count))
            });
            self.packets_per_second = increases.sum::<u64>().div_ceil(Self::INTERVAL.as_secs());
            self.equal_samples = 1;
            self.previous_counters = counters;
        }
        self.unready_samples = if ready { 0 } else { self.unready_samples.saturating_add(1) };
        let quiet = self.equal_samples > QUIET_INTERVALS;
        PacketRate {
            per_second: if quiet { 0 } else { self.packets_per_second },
            idle: quiet && self.unready_samples > QUIET_INTERVALS,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Protocol;

    /// Returns the rate after each of `counts`. The route is withdrawn from sample `withdrawn_at` on.
    fn measure<const N: usize>(counts: [u64; N], withdrawn_at: usize) -> [PacketRate; N] {
        let address = [192, 0, 2, 1].into();
        let key = ServiceKey::Address { protocol: Protocol::Tcp, address, port: 80 };
        let mut meter = PacketMeter::default();
        std::array::from_fn(|index| {
            meter.sample([(key, counts[index])].into(), index < withdrawn_at)
        })
    }

    #[test]
    fn group_is_not_idle_when_counters_are_unchanged_for_only_one_interval() {
        let rates = measure([100, 120, 140, 140, 160, 160, 160], 0);
        assert_eq!(rates.map(|it| it.per_second), [0, 10, 10, 10, 10, 10, 0]);
        assert_eq!(rates.iter().position(|it| it.idle), Some(6));
    }

    #[test]
    fn idle_detection_ignores_samples_from_before_route_withdrawal() {
        assert_eq!(measure([0; 8], 4).iter().position(|it| it.idle), Some(6));
    }

    #[test]
    fn a_single_packet_or_a_zeroed_counter_ends_idleness() {
        for last in [8, 1] {
            let [.., before, after] = measure([7, 7, 7, last], 0);
            assert!(before.idle);
            assert_eq!(after, PacketRate { per_second: 1, idle: false });
        }
    }
}
