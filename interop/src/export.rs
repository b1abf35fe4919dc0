//! Exports a document as a keepalived configuration or as ipvsadm rules.

mod firewall_notes;
pub mod ipvsadm;
pub mod keepalived;

use std::collections::BTreeSet;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exported {
    pub text: String,
    /// One-line warnings about settings that the target format cannot express.
    pub notes: Vec<String>,
    /// The services that the director serves with lvsmesh, but would not with `text`.
    pub omitted_services: BTreeSet<String>,
}

#[cfg(test)]
mod tests;
