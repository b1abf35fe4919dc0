//! Exports a document as a keepalived configuration or as ipvsadm rules.

mod firewall_notes;
pub mod ipvsadm;
pub mod keepalived;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exported {
    pub text: String,
    /// One-line warnings about settings that the target format cannot express.
    pub notes: Vec<String>,
}

#[cfg(test)]
mod tests;
