//! Packages, installation, upgrades and stored data.

mod package;
mod readme;
mod stored;
mod upgrade;
