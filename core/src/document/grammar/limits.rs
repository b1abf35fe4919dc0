//! Ranges that values of several kinds of object keep.

use std::ops::RangeInclusive;
use std::time::Duration;

/// Characters of a name.
pub const NAME: RangeInclusive<usize> = 1..=63;

/// Bytes of an interface name (`IFNAMSIZ` less the terminator).
pub const INTERFACE: RangeInclusive<usize> = 1..=15;

/// Ports.
pub const PORT: RangeInclusive<u64> = 1..=65_535;

/// Firewall marks.
pub const MARK: RangeInclusive<u64> = 1..=u32::MAX as u64;

/// Ports of services and real servers where every port is possible: 0 stands for all of them.
pub const PORT_OR_ALL: RangeInclusive<u64> = 0..=65_535;

/// Weights of real servers: the kernel keeps them as a signed number (`struct ip_vs_dest`, `ip_vs.h`).
pub const WEIGHT: RangeInclusive<u64> = 0..=i32::MAX as u64;

/// Weight of a real server for which none is named.
pub(crate) const DEFAULT_WEIGHT: u32 = 1;

/// How often a source is asked, and a real server probed.
pub const INTERVAL: RangeInclusive<Duration> =
    Duration::from_millis(100)..=Duration::from_secs(3600);
