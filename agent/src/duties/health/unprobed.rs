//! Health checks that cannot run. Their real servers keep their last result and their traffic, and the status says that their health is unknown.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use lvsmesh_core::model::Check;
use lvsmesh_core::probing::Query;
use tokio::sync::watch;

/// Why the last probe of a check was not made. The warning goes when this is dropped.
#[derive(Debug, Default)]
pub(super) struct Unprobed {
    reasons: BTreeMap<(SocketAddr, Arc<Check>), String>,
    shown: watch::Sender<Option<String>>,
}

impl Unprobed {
    pub(super) fn shown_in(shown: watch::Sender<Option<String>>) -> Self {
        Self { reasons: BTreeMap::new(), shown }
    }

    /// `None`: the probe was made.
    pub(super) fn record(&mut self, query: &Query, reason: Option<&str>) {
        if reason.is_none() && self.reasons.is_empty() {
            return;
        }
        let key = (query.target, Arc::clone(&query.settings));
        let before = match reason {
            Some(reason) => self.reasons.insert(key, reason.to_owned()),
            None => self.reasons.remove(&key),
        };
        if before.as_deref() != reason {
            self.show();
        }
    }

    /// Forgets checks and real servers that are gone.
    pub(super) fn retain(
        &mut self,
        checked: impl Fn(&Check) -> bool,
        listed: impl FnOnce() -> BTreeSet<IpAddr>,
    ) {
        if !self.reasons.is_empty() {
            let listed = listed();
            self.reasons
                .retain(|(target, check), _| checked(check) && listed.contains(&target.ip()));
            self.show();
        }
    }

    fn show(&self) {
        let line = self.reasons.first_key_value().map(|((target, _), reason)| {
            let more = match self.reasons.len() - 1 {
                0 => String::new(),
                more => format!("; {more} more checks cannot run"),
            };
            format!("the health of {target} is unknown and its last result stands, because its check cannot run: {reason}{more}")
        });
        self.shown.send_replace(line);
    }
}

impl Drop for Unprobed {
    fn drop(&mut self) {
        self.shown.send_replace(None);
    }
}
