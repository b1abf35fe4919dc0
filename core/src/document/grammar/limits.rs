//! Valid ranges shared by several kinds of object.

use std::ops::RangeInclusive;
use std::time::Duration;

/// Valid name lengths in characters.
pub const NAME: RangeInclusive<usize> = 1..=63;

/// Valid interface name lengths in bytes (`IFNAMSIZ` minus the terminator).
pub(crate) const INTERFACE: RangeInclusive<usize> = 1..=15;

pub(crate) const PORT: RangeInclusive<u64> = 1..=65_535;

/// Valid firewall marks.
pub(crate) const MARK: RangeInclusive<u64> = 1..=u32::MAX as u64;

/// Valid ports of services and real servers; 0 matches all ports.
pub(crate) const PORT_OR_ALL: RangeInclusive<u64> = 0..=65_535;

/// Valid real server weights. The kernel stores a weight as a signed integer (`struct ip_vs_dest`, `ip_vs.h`).
pub const WEIGHT: RangeInclusive<u64> = 0..=i32::MAX as u64;

pub(crate) const DEFAULT_WEIGHT: u32 = 1;

/// Valid intervals for discovery polling and health checks.
pub const INTERVAL: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_hours(1);
