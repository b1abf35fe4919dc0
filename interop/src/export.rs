//! A document becomes another program's configuration.

pub mod ipvsadm;
pub mod keepalived;

/// A configuration, and what of the document it cannot say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exported {
    pub text: String,
    /// A line each.
    pub notes: Vec<String>,
}

#[cfg(test)]
mod tests;
