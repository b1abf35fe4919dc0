//! Values that all requests to the kernel share.

use std::time::Duration;

/// Protocol mark (`IFA_PROTO`) on the addresses that lvsmesh adds: ASCII `L`. Linux 5.18 and later store and report it,
/// and older kernels ignore it. `rt_addrprotos(5)` reserves only 0 to 3 for the kernel.
pub(crate) const PROTOCOL_MARK: u8 = 0x4C;

/// `proto 77` in `ip route` and `ip rule`: one above [`crate::PROTOCOL_MARK`].
pub(crate) const ROUTE_PROTOCOL: u8 = 0x4D;

/// Timeout for one kernel response. The kernel responds within microseconds unless its network lock is held.
pub const TIMEOUT: Duration = Duration::from_secs(5);
