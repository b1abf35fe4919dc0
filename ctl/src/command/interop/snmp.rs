//! `lvsctl snmp`: serves `KEEPALIVED-MIB` to snmpd.
//!
//! snmpd answers nothing else while it waits for this program. So one thread answers from the latest tables, and a
//! task refreshes them. snmpd reads standard error as part of the protocol, so failures are reported in `version.0`.

mod own_node;
mod pass_persist;
mod sampler;

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use lvsmesh_interop::snmp::Mib;

use crate::completion_argument_kinds::Names;
use crate::error::Failure;
use crate::options::Options;
use crate::output::Outcome;
use sampler::Sampler;

const EXAMPLES: &str = "\
Example, for snmpd.conf:
  pass_persist -p 200 .1.3.6.1.4.1.9586.100.5 /usr/bin/env HOME=/var/lib/snmp /usr/bin/lvsctl snmp";

/// Pause between two samples.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

/// Age from which the tables are stale. With the `wan` profile, the status waits 4 s for a dead node.
const MAX_AGE: Duration = Duration::from_secs(15);

/// Maximum time that the first request waits for a sample. SNMP clients time out after a second.
const FIRST_SAMPLE_WAIT: Duration = Duration::from_millis(800);

/// Serve keepalived's SNMP tables to snmpd, as its pass_persist program.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Snmp {
    /// The director to report. Default: the node that has an address of this machine.
    #[arg(long, value_name = "NAME", add = Names::Directors)]
    node: Option<String>,
}

impl Snmp {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let cache = Arc::new(Cache::new());
        let reader = Arc::clone(&cache);
        let server = tokio::task::spawn_blocking(move || {
            let mut wait = FIRST_SAMPLE_WAIT;
            pass_persist::serve(std::io::stdin().lock(), std::io::stdout().lock(), |request| {
                request.look_up(&reader.read(std::mem::take(&mut wait), Instant::now()).mib)
            })
        });
        let refresh = async {
            let mut sampler = Sampler::new(options, self.node);
            loop {
                // A sample is as old as its first read.
                let started_at = Instant::now();
                cache.store(sampler.sample().await, started_at);
                tokio::time::sleep(REFRESH_INTERVAL).await;
            }
        };
        let served = tokio::select! {
            joined = server => joined.unwrap_or_else(|error| Err(error.into())),
            never = refresh => never,
        };
        served.map_err(|error| Failure::failed(format!("cannot serve snmpd: {error}")))?;
        Ok(Outcome::success(String::new()))
    }
}

/// Returns `version.0` while the tables are current.
fn version() -> String {
    format!("lvsmesh {}", env!("CARGO_PKG_VERSION"))
}

fn version_without_data(reason: &str) -> String {
    format!("{} (no current data: {reason})", version())
}

/// The latest tables.
struct Cache {
    latest: Mutex<Latest>,
    updated: Condvar,
}

struct Latest {
    mib: Mib,
    /// Whether the first attempt to take a sample is still running.
    is_pending: bool,
    /// `None` if the tables are marked as stale.
    sampled_at: Option<Instant>,
}

impl Latest {
    fn mark_stale(&mut self, reason: &str) {
        self.mib.mark_stale(version_without_data(reason));
        self.sampled_at = None;
    }
}

impl Cache {
    fn new() -> Self {
        let mib = Mib::empty(version_without_data("no agent has answered yet"));
        let latest = Latest { mib, is_pending: true, sampled_at: None };
        Self { latest: Mutex::new(latest), updated: Condvar::new() }
    }

    fn lock(&self) -> MutexGuard<'_, Latest> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn store(&self, sample: Result<Mib, Failure>, now: Instant) {
        let mut latest = self.lock();
        match sample {
            Ok(mib) => (latest.mib, latest.sampled_at) = (mib, Some(now)),
            Err(failure) => latest.mark_stale(&failure.message),
        }
        latest.is_pending = false;
        self.updated.notify_all();
    }

    /// Returns the tables, after waiting at most `wait` for the first sample.
    fn read(&self, wait: Duration, now: Instant) -> MutexGuard<'_, Latest> {
        let waited = self.updated.wait_timeout_while(self.lock(), wait, |it| it.is_pending);
        let (mut latest, _) = waited.unwrap_or_else(PoisonError::into_inner);
        if latest.sampled_at.is_some_and(|at| now.saturating_duration_since(at) > MAX_AGE) {
            latest.mark_stale("the agent does not respond");
        }
        latest
    }
}

#[cfg(test)]
mod tests {
    use lvsmesh_interop::snmp::Value;

    use super::*;

    #[test]
    fn tables_are_stale_before_a_sample_after_a_failure_and_when_old() {
        let (cache, start) = (Cache::new(), Instant::now());
        let is_current = |now| {
            let (_, value) = cache.read(Duration::ZERO, now).mib.get_next(&[]).unwrap();
            value == Value::Octets(version().into())
        };
        assert!(!is_current(start));
        cache.store(Ok(Mib::empty(version())), start);
        assert!(is_current(start + MAX_AGE));
        assert!(!is_current(start + MAX_AGE * 2));
        cache.store(Ok(Mib::empty(version())), start);
        assert!(is_current(start));
        cache.store(Err(Failure::usage("no login")), start);
        assert!(!is_current(start));
    }
}
