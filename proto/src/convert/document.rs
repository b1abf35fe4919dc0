//! Conversions for the desired state, with one file per document section. Each file converts model types to protobuf
//! messages. The other direction is generated: see `field_values`.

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

use lvsmesh_core::document::{self, Fault, FirstFaults};
use lvsmesh_core::model::Document;

use self::field_values::ToValue as _;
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
        document::decode(&wire.to_value()).map_err(Refused)
    }
}

impl TryFrom<v1::Document> for Document {
    type Error = Refused;

    fn try_from(wire: v1::Document) -> Result<Self, Refused> {
        Self::try_from(&wire)
    }
}

impl v1::Document {
    /// Like the conversion to [`Document`], for a caller that cannot show all faults.
    ///
    /// # Errors
    ///
    /// Returns up to `max_faults` faults, and the number of all.
    pub fn validate(&self, max_faults: usize) -> Result<Document, FirstFaults> {
        document::decode_keeping_first_faults(&self.to_value(), max_faults)
    }

    /// Returns a committed document with placeholders for its secrets.
    ///
    /// # Errors
    ///
    /// Fails if it has secrets, and a value that only a later release can read.
    pub fn redacted(self) -> Result<Self, Refused> {
        let mut tree = self.to_value();
        if !document::secrets::redact_tree(&mut tree) {
            return Ok(self);
        }
        document::decode_committed(&tree).map(|it| Self::from(&it)).map_err(Refused)
    }
}

/// Decodes a document that was already validated before it was committed.
pub(super) fn decode_committed_document(wire: &v1::Document) -> Result<Document, Refused> {
    document::decode_committed(&wire.to_value()).map_err(Refused)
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
