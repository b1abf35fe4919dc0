//! Current delivery errors of `fleet.notifications` targets and `fleet.publish` registries.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use lvsmesh_core::model::redacted;
use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::NodeFault;

/// The last error of each failing notification target or registry. Filled only on the node that sends to them.
#[derive(Clone, Debug, Default)]
pub struct DeliveryFailures(Arc<Mutex<BTreeMap<String, String>>>);

impl DeliveryFailures {
    /// Records a failure. Returns whether the reason differs from the target's previous one.
    pub(crate) fn record_failure(&self, target: &str, reason: &str) -> bool {
        let previous = self.lock().insert(target.to_owned(), reason.to_owned());
        previous.as_deref() != Some(reason)
    }

    pub(crate) fn record_success(&self, target: &str) {
        self.lock().remove(target);
    }

    /// Keeps only the failures of targets for which `keep` returns true.
    pub(crate) fn retain(&self, keep: impl Fn(&str) -> bool) {
        self.lock().retain(|target, _| keep(target));
    }

    pub(crate) fn errors_by_target(&self) -> BTreeMap<String, String> {
        self.lock().clone()
    }

    pub(crate) fn failing_target_count(&self) -> usize {
        self.lock().len()
    }

    /// Returns one warning for each failing target of `fleet.notifications`.
    pub(crate) fn notification_warnings(&self) -> Vec<NodeFault> {
        let line = |(target, reason): (&String, &String)| {
            let target = redacted(target);
            node_fault!(
                NotificationFailed(target, reason),
                "`fleet.notifications`: cannot deliver to {target}, retrying: {reason}"
            )
        };
        self.lock().iter().map(line).collect()
    }

    /// Returns one warning for each failing registry of `fleet.publish`.
    pub(crate) fn publish_warnings(&self) -> Vec<NodeFault> {
        let line = |(registry, reason): (&String, &String)| {
            // Most reasons already begin with the registry's name.
            let prefix = if reason.starts_with(registry) { "" } else { &format!("{registry}: ") };
            node_fault!(
                PublishingFailed(registry, reason),
                "`fleet.publish`: cannot publish all services, retrying: {prefix}{reason}"
            )
        };
        self.lock().iter().map(line).collect()
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<String, String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Clears all failures on drop, because a node that no longer sends has no failing targets.
pub(crate) struct ClearOnDrop(pub(crate) DeliveryFailures);

impl Drop for ClearOnDrop {
    fn drop(&mut self) {
        self.0.retain(|_| false);
    }
}
