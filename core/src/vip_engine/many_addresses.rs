//! What changes if the groups with `attach: address` have many addresses (ADR 0006).
//!
//! Linux visits all addresses whenever one is added, renewed or removed, so the time for all of them grows with the
//! square of their number. An IPv6 address takes ten times as long as an IPv4 address, or more.

use std::net::IpAddr;
use std::time::Duration;

use crate::model::{Attach, Vip};

/// The usual lifetime of an address behind the egress filter.
pub const FENCED_LIFETIME: Duration = Duration::from_secs(10);
/// The longest lifetime of an address behind the egress filter.
pub(super) const LONG_FENCED_LIFETIME: Duration = Duration::from_mins(5);
/// Renewing this many IPv6 addresses every two seconds takes a few percent of a core.
const MAX_OFTEN_RENEWED_ADDRESSES: u64 = 512;

/// The number of addresses that a director without the egress filter can remove before another gets the lease.
const MAX_UNFENCED_ADDRESSES: usize = 256;
/// The number of groups, and of their addresses and VRIDs, for which the egress filter has room.
const MAX_FENCED_GROUPS: usize = 256;
const MAX_FENCED_ENTRIES: usize = 4_096;

/// Returns the addresses that a holder puts on its interfaces.
fn attached<'a>(vips: impl Iterator<Item = &'a Vip>) -> impl Iterator<Item = &'a IpAddr> {
    vips.filter(|vip| vip.attach == Attach::Address).flat_map(|vip| &vip.addresses)
}

/// Returns the lifetime that a holder of `vips` gives an address behind the egress filter. It grows like the cost of
/// renewing them all.
pub fn fenced_lifetime<'a>(vips: impl Iterator<Item = &'a Vip>) -> Duration {
    let count = attached(vips).count() as u64;
    let seconds = FENCED_LIFETIME.as_secs() * count.pow(2) / MAX_OFTEN_RENEWED_ADDRESSES.pow(2);
    Duration::from_secs(seconds).clamp(FENCED_LIFETIME, LONG_FENCED_LIFETIME)
}

/// Whether a holder of `vips` needs the egress filter to release them in time.
#[must_use]
pub fn needs_egress_filter(vips: &[&Vip]) -> bool {
    attached(vips.iter().copied()).count() > MAX_UNFENCED_ADDRESSES
}

/// Returns a warning if `director` may hold `vips`, and cannot release them in time. `filter_fault` is why it has no
/// egress filter.
#[must_use]
pub fn slow_release_warning(
    vips: &[&Vip],
    director: &str,
    filter_fault: Option<&str>,
) -> Option<String> {
    let entry_count: usize = vips.iter().map(|vip| vip.addresses.len() + 1).sum();
    let is_too_large = vips.len() > MAX_FENCED_GROUPS || entry_count > MAX_FENCED_ENTRIES;
    let cause = match filter_fault {
        _ if !needs_egress_filter(vips) => return None,
        Some(fault) => format!("it has no egress filter ({fault})"),
        None if is_too_large => format!(
            "the egress filter's limits are {MAX_FENCED_GROUPS} groups, and {MAX_FENCED_ENTRIES} addresses and VRIDs"
        ),
        None => return None,
    };
    let count = attached(vips.iter().copied()).count();
    Some(format!(
        "vips: {director} may hold {count} addresses with `attach: address`, but {cause}. Without the filter, a \
         director releases at most {MAX_UNFENCED_ADDRESSES} in time; with more, it can lose its lease, and two \
         machines can briefly answer for one address. Use `attach: responder` for the other addresses"
    ))
}
