//! When certificates end, and how early people are told.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lvsmesh_core::doctor::{Check, Finding};
use x509_parser::prelude::{FromDer as _, X509Certificate};

const DAY: u64 = 24 * 60 * 60;
/// People are told when this much is left, or a third of the lifetime if that is less: a certificate of a day is renewed within hours.
const NOTICE: u64 = 30 * DAY;

/// The first of a node's files that ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// Its key below `tls` in `agent.toml`.
    pub file: &'static str,
    /// When, in seconds since 1970.
    pub at: u64,
    /// Seconds before that at which it is to be said.
    notice: u64,
    /// Seconds from its beginning to its end.
    lifetime: u64,
    /// When the node's own certificate becomes valid, in seconds since 1970.
    begins: u64,
}

impl Expiry {
    /// Of a certificate with its intermediates, and of the authorities, of which the last to end counts: a new one stands beside the old for a while.
    pub(crate) fn of(chain: &[impl AsRef<[u8]>], authorities: &[impl AsRef<[u8]>]) -> Self {
        let own = chain.iter().filter_map(|der| Self::read("cert", der.as_ref()));
        let begins = own.clone().next().map_or(0, |leaf| leaf.begins);
        let own = own.min_by_key(|ending| ending.at);
        let authority = authorities.iter().filter_map(|der| Self::read("ca", der.as_ref()));
        let authority = authority.max_by_key(|ending| ending.at);
        let never = Self { file: "cert", at: u64::MAX, notice: 0, lifetime: 0, begins };
        let first = own.into_iter().chain(authority).min_by_key(|ending| ending.at);
        Self { begins, ..first.unwrap_or(never) }
    }

    fn read(file: &'static str, der: &[u8]) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        let validity = certificate.validity();
        let seconds =
            |time: x509_parser::time::ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0);
        let (from, at) = (seconds(validity.not_before), seconds(validity.not_after));
        let lifetime = at.saturating_sub(from);
        Some(Self { file, at, notice: NOTICE.min(lifetime / 3), lifetime, begins: from })
    }

    /// What to tell people at that moment, if it is time. `given`: the fleet makes the certificates, and should have renewed this one by now.
    #[must_use]
    pub fn finding(&self, now: SystemTime, given: bool) -> Option<Finding> {
        let now = now.duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO).as_secs();
        let (what, remedy) = match given {
            false => {
                (format!("tls.{}", self.file), "replace the file; it is reloaded automatically")
            }
            true => (
                "this node's certificate".to_owned(),
                "automatic renewal has failed; see the agent's log",
            ),
        };
        let refusing = if given { "clients" } else { "other agents and clients" };
        if now < self.begins {
            let what = format!(
                "this node's certificate only becomes valid in {}: {refusing} may reject this node",
                rough(self.begins - now)
            );
            let remedy = "check the clock here and where the certificate was issued";
            return Some(Finding::fault(Check::Certificate, what, remedy));
        }
        if now >= self.at {
            let ago = rough(now - self.at);
            let what = format!("{what} expired {ago} ago: {refusing} reject this node");
            return Some(Finding::fault(Check::Certificate, what, remedy));
        }
        let left = self.at - now;
        let what = || format!("{what} expires in {}", rough(left));
        // The fleet renews its own while at least a quarter is left.
        let notice = if given { self.notice.min(self.lifetime / 5) } else { self.notice };
        (left <= notice).then(|| Finding::warning(Check::Certificate, what(), remedy))
    }

    /// Whether the certificate is not valid yet, because this clock or its issuer's was wrong.
    #[must_use]
    pub fn is_premature(&self, now: SystemTime) -> bool {
        now < UNIX_EPOCH + Duration::from_secs(self.begins)
    }

    /// How long to wait after a renewal has failed.
    #[must_use]
    pub fn pause(&self) -> Duration {
        Duration::from_secs((self.lifetime / 40).clamp(1, 60))
    }

    /// When to ask for the next certificate: `part` of 255 parts of the time between half and three quarters of the lifetime, so that not all ask at once.
    #[must_use]
    pub fn renewal(&self, part: u8) -> SystemTime {
        let quarter = self.lifetime / 4;
        let left = 2 * quarter - quarter * u64::from(part) / 255;
        UNIX_EPOCH + Duration::from_secs(self.at.saturating_sub(left))
    }
}

/// `12 days`, `1 hour`.
fn rough(seconds: u64) -> String {
    let (count, unit) = match seconds {
        0..3600 => (seconds / 60, "minute"),
        3600..DAY => (seconds / 3600, "hour"),
        DAY.. => (seconds / DAY, "day"),
    };
    format!("{count} {unit}{}", if count == 1 { "" } else { "s" })
}

// Names of earlier releases.
#[doc(hidden)]
pub use Expiry as Ending;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_is_told_early_enough_for_the_lifetime() {
        let month =
            Expiry { file: "cert", at: 100 * DAY, notice: 30 * DAY, lifetime: 90 * DAY, begins: 0 };
        let day = Expiry { file: "ca", at: 100 * DAY, notice: DAY / 3, lifetime: DAY, begins: 0 };
        #[rustfmt::skip]
        let cases = [
            (month, 69 * DAY,               None),
            (month, 71 * DAY,               Some("tls.cert expires in 29 days")),
            (day,   99 * DAY,               None),
            (day,   100 * DAY - 3601,       Some("tls.ca expires in 1 hour")),
            (day,   100 * DAY + 120,        Some("tls.ca expired 2 minutes ago")),
        ];
        for (ending, now, expected) in cases {
            let said = ending.finding(UNIX_EPOCH + Duration::from_secs(now), false);
            let said = said.map(|finding| finding.to_string());
            match expected {
                None => assert_eq!(said, None),
                Some(start) => {
                    assert!(
                        said.as_deref().is_some_and(|said| said.starts_with(start)),
                        "{said:?}"
                    );
                }
            }
        }
    }
    #[test]
    fn a_certificate_is_renewed_after_half_its_life_and_well_before_its_end() {
        let ending =
            Expiry { file: "cert", at: 100 * DAY, notice: 0, lifetime: 40 * DAY, begins: 0 };
        let day = |part| ending.renewal(part).duration_since(UNIX_EPOCH).unwrap().as_secs() / DAY;
        assert_eq!((day(0), day(255)), (80, 90));
        assert!((80..90).contains(&day(100)));
        let due = Expiry { notice: NOTICE.min(ending.lifetime / 3), ..ending };
        assert_eq!(
            due.finding(ending.renewal(255), true),
            None,
            "no warning before the last renewal"
        );
        assert!(due.finding(UNIX_EPOCH + Duration::from_secs(93 * DAY), true).is_some());
        let said = ending.finding(UNIX_EPOCH + Duration::from_secs(101 * DAY), true);
        let said = said.unwrap().to_string();
        assert!(said.starts_with("this node's certificate expired 1 day ago"), "{said}");
    }
}
