//! Packages, installation, upgrades and stored data.

mod package;
pub(crate) mod readme;
mod stored;
pub(crate) mod upgrade;
