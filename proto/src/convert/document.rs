//! The desired state, one file for each thing that a document names: what it is in the document's tree, and what it is on the wire.

mod check;
mod discovery;
mod field_values;
mod fleet_settings;
mod forwarding;
mod notifications;
mod pool;
mod service;
mod service_registration;
#[cfg(test)]
mod tests;
mod vip;

use field_values::{map, values};
use lvsmesh_core::document::{self, Fault, Value};
use lvsmesh_core::model::Document;

use crate::v1;

/// Why a document was not taken.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the document has {} error{}: {}", .0.len(), if .0.len() == 1 { "" } else { "s" }, list(.0))]
pub struct Refused(
    /// Every fault; never empty.
    pub Vec<Fault>,
);

fn list(faults: &[Fault]) -> String {
    faults.iter().map(ToString::to_string).collect::<Vec<_>>().join(" | ")
}

impl TryFrom<&v1::Document> for Document {
    type Error = Refused;

    /// Checks every rule, exactly as for a document from a file.
    fn try_from(wire: &v1::Document) -> Result<Self, Refused> {
        document::decode(&tree(wire)).map_err(Refused)
    }
}

impl TryFrom<v1::Document> for Document {
    type Error = Refused;

    fn try_from(wire: v1::Document) -> Result<Self, Refused> {
        Self::try_from(&wire)
    }
}

/// Reads a document that was checked before it was committed.
pub(super) fn committed(wire: &v1::Document) -> Result<Document, Refused> {
    document::decode_committed(&tree(wire)).map_err(Refused)
}

/// The tree that a file with this document would give.
fn tree(wire: &v1::Document) -> Value {
    map([
        ("fleet", wire.fleet.as_ref().map(fleet_settings::tree)),
        ("vips", Some(values(&wire.vips, vip::tree))),
        ("pools", Some(values(&wire.pools, pool::tree))),
        ("services", Some(values(&wire.services, service::tree))),
    ])
}

impl From<&Document> for v1::Document {
    fn from(document: &Document) -> Self {
        Self {
            fleet: Some((&document.fleet).into()),
            vips: document.vips.iter().map(Into::into).collect(),
            pools: document.pools.iter().map(Into::into).collect(),
            services: document.services.iter().map(Into::into).collect(),
        }
    }
}
