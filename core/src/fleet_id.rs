//! A random ID that distinguishes fleets of the same name.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

/// A fleet's ID: 127 random bits, plus a low bit that is set if the ID was assigned in an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FleetId(u128);

impl FleetId {
    /// Creates the ID of a new fleet, whose members all have it from the start.
    #[must_use]
    pub const fn for_new_fleet(random: u128) -> Self {
        Self(random & !1)
    }

    /// Creates the ID of an existing fleet, whose members receive it through the log.
    #[must_use]
    pub const fn for_upgraded_fleet(random: u128) -> Self {
        Self(random | 1)
    }

    /// Returns whether nodes with these IDs can be in the same fleet. A node without an ID may not have applied the
    /// upgrade yet.
    pub(crate) fn are_compatible(left: Option<Self>, right: Option<Self>) -> bool {
        match (left, right) {
            (Some(id), None) | (None, Some(id)) => id.0 & 1 == 1,
            _ => left == right,
        }
    }
}

impl fmt::Display for FleetId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl FromStr for FleetId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        u128::from_str_radix(text, 16).map(Self)
    }
}
