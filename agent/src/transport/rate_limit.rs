//! Rate limit for certificate requests from unauthenticated clients.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Maximum number of failed or pending attempts from one source within [`WINDOW`].
const MAX_ATTEMPTS: usize = 10;
const WINDOW: Duration = Duration::from_mins(1);
/// Maximum number of sources tracked separately. More at once indicates an attack, so further sources share one bucket.
const MAX_SOURCES: usize = 1024;

/// Sliding-window rate limiter, keyed by source address.
#[derive(Clone, Debug, Default)]
pub(crate) struct RateLimiter(Arc<Mutex<BTreeMap<IpAddr, VecDeque<Instant>>>>);

impl RateLimiter {
    /// Records an attempt from `from`.
    ///
    /// # Errors
    ///
    /// If the limit is exceeded. The error is the time until the next attempt is allowed.
    pub(crate) fn begin(&self, from: IpAddr, now: Instant) -> Result<(), Duration> {
        let mut sources = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut source = source_key(from);
        if sources.len() >= MAX_SOURCES && !sources.contains_key(&source) {
            sources.retain(|_, attempts| attempts.back().is_some_and(|last| now < *last + WINDOW));
            if sources.len() >= MAX_SOURCES {
                source = IpAddr::V6(Ipv6Addr::UNSPECIFIED);
            }
        }
        let attempts = sources.entry(source).or_default();
        while attempts.front().is_some_and(|first| now >= *first + WINDOW) {
            attempts.pop_front();
        }
        if let Some(first) = attempts.front().filter(|_| attempts.len() >= MAX_ATTEMPTS) {
            return Err(*first + WINDOW - now);
        }
        attempts.push_back(now);
        Ok(())
    }

    /// Removes the latest attempt from `from` from the count, because it succeeded.
    pub(crate) fn forgive(&self, from: IpAddr) {
        let mut sources = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(attempts) = sources.get_mut(&source_key(from)) {
            attempts.pop_back();
        }
    }
}

/// Returns the rate limit key: the IPv4 address, or the /64 prefix for IPv6, because one machine may own a whole /64.
pub(super) fn source_key(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => IpAddr::V6(Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64)),
        v4 @ IpAddr::V4(_) => v4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_applies_per_source_and_resets_after_the_window() {
        let (rate_limit, now) = (RateLimiter::default(), Instant::now());
        let address = |text: &str| text.parse::<IpAddr>().unwrap();
        for _ in 0..MAX_ATTEMPTS {
            assert_eq!(rate_limit.begin(address("2001:db8::1"), now), Ok(()));
        }
        let later = now + Duration::from_secs(20);
        assert_eq!(rate_limit.begin(address("2001:db8::2"), later), Err(Duration::from_secs(40)));
        assert_eq!(rate_limit.begin(address("192.0.2.1"), later), Ok(()));
        assert_eq!(rate_limit.begin(address("2001:db8::2"), now + WINDOW), Ok(()));
    }

    #[test]
    fn successful_attempts_do_not_count() {
        let (rate_limit, now) = (RateLimiter::default(), Instant::now());
        let from = IpAddr::from([192, 0, 2, 1]);
        for _ in 0..3 * MAX_ATTEMPTS {
            assert_eq!(rate_limit.begin(from, now), Ok(()));
            rate_limit.forgive(from);
        }
    }

    #[test]
    fn sources_beyond_the_maximum_share_one_rate_limit() {
        let (rate_limit, now) = (RateLimiter::default(), Instant::now());
        let address = |number: usize| IpAddr::from(u32::try_from(number).unwrap().to_be_bytes());
        let passed =
            (0..2 * MAX_SOURCES).filter(|number| rate_limit.begin(address(*number), now).is_ok());
        assert_eq!(passed.count(), MAX_SOURCES + MAX_ATTEMPTS);
        assert_eq!(rate_limit.begin(address(2 * MAX_SOURCES), now + WINDOW), Ok(()));
    }
}
