//! Who cannot be told something at the moment, and why: targets of `fleet.notifications`, and registries of `fleet.publish`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use lvsmesh_core::model::redacted;

/// By target. One node alone tells, so that what others remember says nothing.
#[derive(Clone, Debug, Default)]
pub struct DeliveryFailures(Arc<Mutex<BTreeMap<String, String>>>);

impl DeliveryFailures {
    /// Takes note of a failure; true if it is another than the last.
    pub(crate) fn failed(&self, target: &str, reason: &str) -> bool {
        let before = self.lock().insert(target.to_owned(), reason.to_owned());
        before.as_deref() != Some(reason)
    }

    /// Takes note that the target was told.
    pub(crate) fn delivered(&self, target: &str) {
        self.lock().remove(target);
    }

    /// Forgets targets that do not stay.
    pub(crate) fn forget(&self, stays: impl Fn(&str) -> bool) {
        self.lock().retain(|target, _| stays(target));
    }

    /// The failing targets, each with the reason.
    pub(crate) fn all(&self) -> BTreeMap<String, String> {
        self.lock().clone()
    }

    /// How many targets fail.
    pub(crate) fn len(&self) -> usize {
        self.lock().len()
    }

    /// One line for each target of `fleet.notifications`.
    pub(crate) fn untold(&self) -> Vec<String> {
        let line = |(target, reason): (&String, &String)| {
            let target = redacted(target);
            format!("`fleet.notifications`: cannot deliver to {target}, retrying: {reason}")
        };
        self.lock().iter().map(line).collect()
    }

    /// One line for each registry of `fleet.publish`.
    pub(crate) fn unpublished(&self) -> Vec<String> {
        let line = |(place, reason): (&String, &String)| {
            // Most reasons begin with the place.
            let place = if reason.starts_with(place) { "" } else { &format!("{place}: ") };
            format!("`fleet.publish`: cannot publish all services, retrying: {place}{reason}")
        };
        self.lock().iter().map(line).collect()
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<String, String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Forgets all failures when it is dropped: a node that no longer sends has no failing targets.
pub(crate) struct ClearOnDrop(pub(crate) DeliveryFailures);

impl Drop for ClearOnDrop {
    fn drop(&mut self) {
        self.0.forget(|_| false);
    }
}

// Names of earlier releases.
#[doc(hidden)]
pub use DeliveryFailures as Undelivered;
