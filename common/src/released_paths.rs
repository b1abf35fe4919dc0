//! Names and paths of earlier releases. Nothing in this repository uses them.

pub(crate) mod aliases;
mod methods;
mod sdk_exporters;
