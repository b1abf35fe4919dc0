//! Conversions for the desired state, with one file per document section. Each file converts protobuf messages to the
//! document's value tree, and model types to protobuf messages.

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

use field_values::{list_value, map_value};
use lvsmesh_core::document::{self, Fault, Value};
use lvsmesh_core::model::Document;

use crate::v1;

/// Validation errors of a rejected document.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the document has {} error{}: {}", .0.len(), if .0.len() == 1 { "" } else { "s" }, join_faults(.0))]
pub struct Refused(
    /// All errors; never empty.
    pub Vec<Fault>,
);

fn join_faults(faults: &[Fault]) -> String {
    faults.iter().map(ToString::to_string).collect::<Vec<_>>().join(" | ")
}

impl TryFrom<&v1::Document> for Document {
    type Error = Refused;

    /// Validates the document with the same rules as a document from a file.
    fn try_from(wire: &v1::Document) -> Result<Self, Refused> {
        document::decode(&to_value(wire)).map_err(Refused)
    }
}

impl TryFrom<v1::Document> for Document {
    type Error = Refused;

    fn try_from(wire: v1::Document) -> Result<Self, Refused> {
        Self::try_from(&wire)
    }
}

/// Decodes a document that was already validated before it was committed.
pub(super) fn decode_committed_document(wire: &v1::Document) -> Result<Document, Refused> {
    document::decode_committed(&to_value(wire)).map_err(Refused)
}

/// Converts the message to the value tree that the equivalent YAML file would produce.
fn to_value(wire: &v1::Document) -> Value {
    map_value([
        ("fleet", wire.fleet.as_ref().map(fleet_settings::to_value)),
        ("vips", Some(list_value(&wire.vips, vip::to_value))),
        ("pools", Some(list_value(&wire.pools, pool::to_value))),
        ("services", Some(list_value(&wire.services, service::to_value))),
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
