//! Certificate expiry: when to warn and when to renew.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lvsmesh_core::doctor::{Check, Finding};
use x509_parser::prelude::{FromDer as _, X509Certificate};

const DAY_SECS: u64 = 24 * 60 * 60;
/// How long before expiry warnings begin. Capped at a third of the lifetime, because a one-day certificate is renewed
/// within hours.
const WARNING_PERIOD_SECS: u64 = 30 * DAY_SECS;

/// Expiry of whichever of a node's certificates expires first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// The file with the certificate that expires first, as its key under `tls` in `agent.toml`.
    pub file: &'static str,
    /// Expiry time in Unix seconds.
    pub at: u64,
    /// How long before expiry to warn.
    warning_period_secs: u64,
    lifetime_secs: u64,
    /// Start of validity of the node's own certificate, in Unix seconds.
    valid_from: u64,
    /// Expiry of the node's own certificate, in Unix seconds.
    valid_until: u64,
    /// Expiry of the CA alone, in Unix seconds.
    ca_expires_at: u64,
}

impl Expiry {
    /// Returns the earliest expiry of the chain and the CAs. Only the CA that expires last counts, because an old and a
    /// new CA overlap during a rotation.
    pub(crate) fn earliest(chain: &[impl AsRef<[u8]>], authorities: &[impl AsRef<[u8]>]) -> Self {
        let own = chain.iter().filter_map(|der| Self::from_der("cert", der.as_ref()));
        let (valid_from, valid_until) =
            own.clone().next().map_or((0, u64::MAX), |leaf| (leaf.valid_from, leaf.at));
        let issuers = own.clone().skip(1);
        let own = own.min_by_key(|expiry| expiry.at);
        let authority = authorities.iter().filter_map(|der| Self::from_der("ca", der.as_ref()));
        let authority = authority.max_by_key(|expiry| expiry.at);
        let ca_expires_at = issuers.chain(authority).map(|it| it.at).min().unwrap_or(u64::MAX);
        let never = Self {
            file: "cert",
            at: u64::MAX,
            warning_period_secs: 0,
            lifetime_secs: 0,
            valid_from,
            valid_until,
            ca_expires_at,
        };
        let first = own.into_iter().chain(authority).min_by_key(|expiry| expiry.at);
        Self { valid_from, valid_until, ca_expires_at, ..first.unwrap_or(never) }
    }

    fn from_der(file: &'static str, der: &[u8]) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        let validity = certificate.validity();
        let seconds =
            |time: x509_parser::time::ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0);
        let (not_before, at) = (seconds(validity.not_before), seconds(validity.not_after));
        let lifetime_secs = at.saturating_sub(not_before);
        Some(Self {
            file,
            at,
            warning_period_secs: WARNING_PERIOD_SECS.min(lifetime_secs / 3),
            lifetime_secs,
            valid_from: not_before,
            valid_until: at,
            ca_expires_at: u64::MAX,
        })
    }

    /// Returns a doctor finding if the certificate expires soon, has expired or is not valid yet. With
    /// `is_built_in_ca`, the certificate should already have been renewed automatically, but the CA needs a rotation.
    #[must_use]
    pub fn finding(&self, now: SystemTime, is_built_in_ca: bool) -> Option<Finding> {
        let now = now.duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO).as_secs();
        let affected_peers = if is_built_in_ca { "clients" } else { "other agents and clients" };
        if now < self.valid_from {
            let message = format!(
                "this node's certificate only becomes valid in {}: {affected_peers} may reject this node",
                format_rough_duration(self.valid_from - now)
            );
            let remedy = "check the clock here and where the certificate was issued";
            return Some(Finding::fault(Check::Certificate, message, remedy));
        }
        let check = |subject: &str, at: u64, warning_period_secs: u64, remedy: &'static str| {
            if now >= at {
                let ago = format_rough_duration(now - at);
                let message =
                    format!("{subject} expired {ago} ago: {affected_peers} reject this node");
                return Some(Finding::fault(Check::Certificate, message, remedy));
            }
            let message = || format!("{subject} expires in {}", format_rough_duration(at - now));
            (at - now <= warning_period_secs)
                .then(|| Finding::warning(Check::Certificate, message(), remedy))
        };
        if !is_built_in_ca {
            let remedy = "replace the file; it is reloaded automatically";
            return check(&format!("tls.{}", self.file), self.at, self.warning_period_secs, remedy);
        }
        // The built-in CA renews a certificate while at least a quarter of its lifetime remains.
        let warning_period_secs = self.warning_period_secs.min(self.lifetime_secs / 5);
        let remedy = "automatic renewal has failed; see the agent's log";
        let own = check("this node's certificate", self.at, warning_period_secs, remedy);
        own.filter(|_| self.at < self.ca_expires_at).or_else(|| {
            let remedy = "run `lvsctl ca rotate` as root on a director";
            check("the fleet's CA", self.ca_expires_at, WARNING_PERIOD_SECS, remedy)
        })
    }

    /// Whether the certificate is not valid yet, because this clock or its issuer's was wrong.
    #[must_use]
    pub(crate) fn is_premature(&self, now: SystemTime) -> bool {
        now < UNIX_EPOCH + Duration::from_secs(self.valid_from)
    }

    /// Returns the delay before a failed renewal is retried.
    #[must_use]
    pub fn retry_delay(&self) -> Duration {
        Duration::from_secs((self.lifetime_secs / 40).clamp(1, 60))
    }

    /// Returns the renewal time. `jitter` selects a point between half (0) and three quarters (255) of the lifetime, so
    /// that nodes do not all renew at once. The CA's expiry does not count, because a renewal cannot postpone it.
    #[must_use]
    pub(crate) fn renewal(&self, jitter: u8) -> SystemTime {
        let quarter = self.valid_until.saturating_sub(self.valid_from) / 4;
        let remaining = 2 * quarter - quarter * u64::from(jitter) / 255;
        UNIX_EPOCH + Duration::from_secs(self.valid_until.saturating_sub(remaining))
    }
}

/// Formats a duration in its largest whole unit, such as `12 days` or `1 hour`.
fn format_rough_duration(seconds: u64) -> String {
    let (count, unit) = match seconds {
        0..3600 => (seconds / 60, "minute"),
        3600..DAY_SECS => (seconds / 3600, "hour"),
        DAY_SECS.. => (seconds / DAY_SECS, "day"),
    };
    format!("{count} {unit}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_period_scales_with_the_lifetime() {
        let month = Expiry {
            file: "cert",
            at: 100 * DAY_SECS,
            warning_period_secs: 30 * DAY_SECS,
            lifetime_secs: 90 * DAY_SECS,
            valid_from: 0,
            valid_until: 100 * DAY_SECS,
            ca_expires_at: u64::MAX,
        };
        let day = Expiry {
            file: "ca",
            at: 100 * DAY_SECS,
            warning_period_secs: DAY_SECS / 3,
            lifetime_secs: DAY_SECS,
            valid_from: 0,
            valid_until: 100 * DAY_SECS,
            ca_expires_at: u64::MAX,
        };
        #[rustfmt::skip]
        let cases = [
            (month, 69 * DAY_SECS,               None),
            (month, 71 * DAY_SECS,               Some("tls.cert expires in 29 days")),
            (day,   99 * DAY_SECS,               None),
            (day,   100 * DAY_SECS - 3601,       Some("tls.ca expires in 1 hour")),
            (day,   100 * DAY_SECS + 120,        Some("tls.ca expired 2 minutes ago")),
        ];
        for (expiry, now, expected) in cases {
            let message = expiry.finding(UNIX_EPOCH + Duration::from_secs(now), false);
            let message = message.map(|finding| finding.to_string());
            match expected {
                None => assert_eq!(message, None),
                Some(start) => {
                    assert!(
                        message.as_deref().is_some_and(|message| message.starts_with(start)),
                        "{message:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn expiring_built_in_ca_is_named_with_its_remedy() {
        let day = |number: u64| UNIX_EPOCH + Duration::from_secs(number * DAY_SECS);
        let certificate = |from: u64, until: u64| {
            let mut params = rcgen::CertificateParams::default();
            (params.not_before, params.not_after) = (day(from).into(), day(until).into());
            params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().der().to_vec()
        };
        let ca = certificate(1, 3650);
        let finding = |from: u64, until: u64, today: u64| {
            let expiry = Expiry::earliest(&[&certificate(from, until), &ca], &[&ca]);
            expiry.finding(day(today), true).map_or_default(|it| it.to_string())
        };
        assert_eq!(finding(3600, 3630, 3601), "");
        // The node's certificate outlives the CA, or is renewed every few days.
        for until in [3660, 3634] {
            let text = finding(3630, until, 3631);
            assert!(text.starts_with("the fleet's CA expires in 19 days"), "{text}");
            assert!(text.contains("lvsctl ca rotate"), "{text}");
        }
        let outliving = Expiry::earliest(&[&certificate(3630, 3670), &ca], &[&ca]);
        assert_eq!(outliving.renewal(0), day(3650), "the CA's expiry makes no renewal due");
        let expired = finding(3640, 3670, 3652);
        assert!(expired.starts_with("the fleet's CA expired 2 days ago"), "{expired}");
        let overdue = finding(3610, 3640, 3638);
        assert!(overdue.starts_with("this node's certificate expires in 2 days"), "{overdue}");
    }

    #[test]
    fn renewal_is_between_half_and_three_quarters_of_the_lifetime() {
        let expiry = Expiry {
            file: "cert",
            at: 100 * DAY_SECS,
            warning_period_secs: 0,
            lifetime_secs: 40 * DAY_SECS,
            valid_from: 60 * DAY_SECS,
            valid_until: 100 * DAY_SECS,
            ca_expires_at: u64::MAX,
        };
        let renewal_day = |jitter| {
            expiry.renewal(jitter).duration_since(UNIX_EPOCH).unwrap().as_secs() / DAY_SECS
        };
        assert_eq!((renewal_day(0), renewal_day(255)), (80, 90));
        assert!((80..90).contains(&renewal_day(100)));
        let with_warning = Expiry {
            warning_period_secs: WARNING_PERIOD_SECS.min(expiry.lifetime_secs / 3),
            ..expiry
        };
        assert_eq!(
            with_warning.finding(expiry.renewal(255), true),
            None,
            "no warning before the last renewal"
        );
        assert!(
            with_warning.finding(UNIX_EPOCH + Duration::from_secs(93 * DAY_SECS), true).is_some()
        );
        let message = expiry.finding(UNIX_EPOCH + Duration::from_secs(101 * DAY_SECS), true);
        let message = message.unwrap().to_string();
        assert!(message.starts_with("this node's certificate expired 1 day ago"), "{message}");
    }
}
