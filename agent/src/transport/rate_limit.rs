//! How often somebody without a certificate may try to get one.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Tries that failed or are under way, from one address within [`SPAN`].
const MOST: usize = 10;
const SPAN: Duration = Duration::from_secs(60);
/// So many addresses are told apart. More than that at a time are an attack, and share what is left.
const SOURCES: usize = 1024;

/// Recent tries by where they came from.
#[derive(Clone, Debug, Default)]
pub struct RateLimiter(Arc<Mutex<BTreeMap<IpAddr, VecDeque<Instant>>>>);

impl RateLimiter {
    /// Counts a try from that address.
    ///
    /// # Errors
    ///
    /// If there were too many: for how long there must be none.
    pub fn begin(&self, from: IpAddr, now: Instant) -> Result<(), Duration> {
        let mut sources = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut source = network(from);
        if sources.len() >= SOURCES && !sources.contains_key(&source) {
            sources
                .retain(|_, rate_limit| rate_limit.back().is_some_and(|last| now < *last + SPAN));
            if sources.len() >= SOURCES {
                source = IpAddr::V6(Ipv6Addr::UNSPECIFIED);
            }
        }
        let rate_limit = sources.entry(source).or_default();
        while rate_limit.front().is_some_and(|first| now >= *first + SPAN) {
            rate_limit.pop_front();
        }
        if let Some(first) = rate_limit.front().filter(|_| rate_limit.len() >= MOST) {
            return Err(*first + SPAN - now);
        }
        rate_limit.push_back(now);
        Ok(())
    }

    /// The last try from that address was right: it does not count.
    pub fn forgive(&self, from: IpAddr) {
        let mut sources = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(rate_limit) = sources.get_mut(&network(from)) {
            rate_limit.pop_back();
        }
    }
}

/// A machine has one IPv4 address, but a whole /64 of IPv6.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => IpAddr::V6(Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64)),
        v4 @ IpAddr::V4(_) => v4,
    }
}

// Names of earlier releases.
#[doc(hidden)]
pub use RateLimiter as Tries;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guessing_is_slowed_down_for_each_address_and_nobody_else() {
        let (rate_limit, now) = (RateLimiter::default(), Instant::now());
        let address = |text: &str| text.parse::<IpAddr>().unwrap();
        for _ in 0..MOST {
            assert_eq!(rate_limit.begin(address("2001:db8::1"), now), Ok(()));
        }
        let later = now + Duration::from_secs(20);
        assert_eq!(rate_limit.begin(address("2001:db8::2"), later), Err(Duration::from_secs(40)));
        assert_eq!(rate_limit.begin(address("192.0.2.1"), later), Ok(()));
        assert_eq!(rate_limit.begin(address("2001:db8::2"), now + SPAN), Ok(()));
    }

    #[test]
    fn whoever_is_let_in_has_not_guessed() {
        let (rate_limit, now) = (RateLimiter::default(), Instant::now());
        let from = IpAddr::from([192, 0, 2, 1]);
        for _ in 0..3 * MOST {
            assert_eq!(rate_limit.begin(from, now), Ok(()));
            rate_limit.forgive(from);
        }
    }

    #[test]
    fn very_many_addresses_share_what_is_left() {
        let (rate_limit, now) = (RateLimiter::default(), Instant::now());
        let address = |number: usize| IpAddr::from(u32::try_from(number).unwrap().to_be_bytes());
        let passed =
            (0..2 * SOURCES).filter(|number| rate_limit.begin(address(*number), now).is_ok());
        assert_eq!(passed.count(), SOURCES + MOST);
        assert_eq!(rate_limit.begin(address(2 * SOURCES), now + SPAN), Ok(()));
    }
}
