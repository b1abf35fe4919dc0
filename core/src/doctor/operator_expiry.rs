//! Long-lived operator certificates that expire soon. Programs such as Prometheus use them, and nothing renews them.

use std::collections::BTreeMap;

use super::finding::{Check, Finding};
use crate::model::text;
use crate::pki::operators::Operator;
use crate::state::State;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// A certificate of at most this lifetime, which is the default of `operator create`, is meant to expire.
const MAX_SHORT_LIFETIME_MS: u64 = 30 * DAY_MS;
/// How long before the expiry the warning begins. Capped at a third of the lifetime.
const WARNING_PERIOD_MS: u64 = 30 * DAY_MS;
/// How long after the expiry the warning ends.
const EXPIRED_WARNING_MS: u64 = 7 * DAY_MS;

/// An operator's certificate that expires last, and that is long-lived.
#[derive(Clone, Copy, Debug)]
pub struct LongLivedCertificate<'a> {
    pub operator: &'a Operator,
    warning_period_ms: u64,
}

impl<'a> LongLivedCertificate<'a> {
    /// Returns at most one certificate for each operator. One of unknown lifetime counts as long-lived.
    #[must_use]
    pub fn all(state: &'a State) -> Vec<Self> {
        let mut by_end: Vec<&Operator> = state.operators().all().collect();
        by_end.sort_by_key(|operator| operator.end_ms);
        let mut latest = BTreeMap::new();
        latest.extend(by_end.into_iter().map(|operator| (&operator.name, operator)));
        let if_long_lived = |operator: &'a Operator| {
            let start_ms = operator.start_ms.or_else(|| audited_start_ms(state, operator));
            let lifetime_ms = start_ms.map_or(u64::MAX, |it| operator.end_ms.saturating_sub(it));
            let warning_period_ms = WARNING_PERIOD_MS.min(lifetime_ms / 3);
            (lifetime_ms > MAX_SHORT_LIFETIME_MS).then_some(Self { operator, warning_period_ms })
        };
        latest.into_values().filter_map(if_long_lived).collect()
    }

    /// Returns a warning if the certificate expires soon, or has lately expired.
    #[must_use]
    pub fn finding(&self, now_ms: u64) -> Option<Finding> {
        let Operator { name, role, end_ms, .. } = self.operator;
        let period = end_ms.saturating_sub(self.warning_period_ms)
            ..end_ms.saturating_add(EXPIRED_WARNING_MS);
        period.contains(&now_ms).then(|| {
            let verb = if now_ms < *end_ms { "expires" } else { "expired" };
            Finding::warning(
                Check::Certificate,
                format!("the certificate of operator {name} {verb} at {}", text::time(*end_ms)),
                format!(
                    "replace it with `lvsctl operator create {name} --role {role} --for 366d`, adding \
                     `--pem DIRECTORY` for a program; or run `lvsctl operator revoke {name}` if it is unused"
                ),
            )
        })
    }
}

/// Returns when the audit log last recorded a certificate of this name and role.
fn audited_start_ms(state: &State, operator: &Operator) -> Option<u64> {
    let command = operator.audited_command();
    let mut records = state.audit_log().all().map(|(_, record)| record);
    records.rfind(|record| record.what == command).map(|record| record.unix_ms)
}
