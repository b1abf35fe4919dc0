//! Finds the discovery files whose copy on this director differs from the one that the fleet uses. A failover would
//! change the real servers of their pools.
//!
//! Two directors compare what their files list, and never a file with its pool: the safeguards and drains keep a pool
//! different from its source for a long time.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Check, Finding};
use crate::kernel_diff::Fnv1a;
use crate::model::RealServer;
use crate::time::Mono;

/// Time that configuration management gets to update all directors.
const GRACE_PERIOD: Duration = Duration::from_mins(1);

/// Maximum number of findings. More would hide the node's other warnings.
const MAX_FINDINGS: usize = 8;

/// By path: the [`digest`] of each discovery file that exists on this director, or why the file is unusable.
pub type OwnCopies = BTreeMap<String, Result<u64, String>>;

/// Returns the digest of a file's real servers, which the parser has sorted. Directors of different releases compare
/// it, so it must not change.
#[must_use]
pub fn digest(real_servers: &[RealServer]) -> u64 {
    let mut hash = Fnv1a::new();
    for server in real_servers {
        hash.update(format!("{} {}\n", server.socket_addr(), server.weight).as_bytes());
    }
    hash.0
}

/// The files whose copies differed in the last comparison, by path.
#[derive(Debug, Default)]
pub struct CopyComparison(BTreeMap<String, Difference>);

#[derive(Clone, Copy, Debug)]
struct Difference {
    own: Version,
    reference: Version,
}

/// The content of one copy, and since when it has had that content and differed from the other copy.
#[derive(Clone, Copy, Debug)]
struct Version {
    /// `None` if the copy is unusable.
    digest: Option<u64>,
    since: Mono,
}

impl Version {
    fn after(previous: Option<Self>, digest: Option<u64>, now: Mono) -> Self {
        previous.filter(|it| it.digest == digest).unwrap_or(Self { digest, since: now })
    }
}

impl CopyComparison {
    /// Compares `own` with the `reference` digests of the node `reader`, and returns a warning for each difference
    /// that has lasted. A file without a reference is not compared.
    pub fn compare(
        &mut self,
        now: Mono,
        own: &OwnCopies,
        reader: &str,
        reference: &BTreeMap<String, u64>,
    ) -> Vec<Finding> {
        let previous = std::mem::take(&mut self.0);
        let mut findings = Vec::new();
        for (path, copy) in own {
            let own_digest = copy.as_ref().ok().copied();
            let reference_digest = reference.get(path).copied();
            if reference_digest.is_none() || reference_digest == own_digest {
                continue;
            }
            let previous = previous.get(path);
            let difference = Difference {
                own: Version::after(previous.map(|it| it.own), own_digest, now),
                reference: Version::after(previous.map(|it| it.reference), reference_digest, now),
            };
            self.0.insert(path.clone(), difference);
            // Equal copies that keep changing can differ in every sample, so one of them must have stayed the same.
            let since = difference.own.since.min(difference.reference.since);
            if now.since(since) >= GRACE_PERIOD && findings.len() < MAX_FINDINGS {
                findings.push(warning(path, copy, reader));
            }
        }
        findings
    }
}

fn warning(path: &str, copy: &Result<u64, String>, reader: &str) -> Finding {
    let problem = match copy {
        Ok(_) => format!(
            "its discovery file {path} lists other real servers or weights than that of {reader}, and would replace \
             them after a failover"
        ),
        Err(reason) => format!("its discovery file would fail after a failover: {reason}"),
    };
    let remedy =
        format!("put the same {path} on every director; the fleet now uses that of {reader}");
    Finding::warning(Check::Configuration, problem, remedy)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The digest of this director's copy or `None` if that is invalid, and the reader's digest if it reports one.
    type Sample = (Option<u64>, Option<u64>);

    /// Compares the samples of two minutes, and returns the seconds of the first and the last warning.
    fn warning_period(sample_at: fn(u64) -> Sample) -> Option<(u64, u64)> {
        let mut comparison = CopyComparison::default();
        let mut warned_at = Vec::new();
        for second in (0..=120).step_by(5) {
            let (own, reference) = sample_at(second);
            let own = [("/a.json".to_owned(), own.ok_or_else(|| "invalid".to_owned()))].into();
            let reference = reference.map(|it| ("/a.json".to_owned(), it)).into_iter().collect();
            let now = Mono(0).after(Duration::from_secs(second));
            if !comparison.compare(now, &own, "lvs-1", &reference).is_empty() {
                warned_at.push(second);
            }
        }
        warned_at.first().copied().zip(warned_at.last().copied())
    }

    #[test]
    fn difference_is_reported_after_a_minute_and_until_it_ends() {
        assert_eq!(warning_period(|_| (Some(1), Some(2))), Some((60, 120)));
        assert_eq!(warning_period(|_| (None, Some(2))), Some((60, 120)), "an invalid copy");
        assert_eq!(warning_period(|at| (Some(1), Some(2 + at))), Some((60, 120)), "a stale copy");
        assert_eq!(warning_period(|at| (Some(2 + at), Some(1))), Some((60, 120)));
        assert_eq!(warning_period(|at| (Some(at / 90), Some(1))), Some((60, 85)), "repaired");
    }

    #[test]
    fn equal_lagging_or_unknown_copies_are_not_reported() {
        assert_eq!(warning_period(|_| (Some(1), Some(1))), None);
        assert_eq!(warning_period(|at| (Some(at), Some(at + 1))), None, "both keep changing");
        assert_eq!(warning_period(|at| (Some(1), Some(1 + at % 55))), None, "equal now and then");
        assert_eq!(warning_period(|_| (Some(1), None)), None, "an older release");
        assert_eq!(warning_period(|_| (None, None)), None);
    }

    #[test]
    fn digest_covers_address_port_and_weight() {
        let digests = [(1, 80, 1), (2, 80, 1), (1, 81, 1), (1, 80, 2)]
            .map(|(host, port, weight)| RealServer::new([192, 0, 2, host].into(), port, weight))
            .map(|server| digest(&[server]));
        assert_eq!(std::collections::BTreeSet::from(digests).len(), digests.len());
    }
}
