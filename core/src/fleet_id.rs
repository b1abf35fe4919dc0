//! A random ID that distinguishes fleets of the same name.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

/// 127 random bits, and one that is set if the fleet got its ID in an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FleetId(u128);

impl FleetId {
    /// For a new fleet, whose members all know the ID from the start.
    #[must_use]
    pub const fn for_new_fleet(random: u128) -> Self {
        Self(random & !1)
    }

    /// For an existing fleet, whose members learn the ID from the log.
    #[must_use]
    pub const fn for_upgraded_fleet(random: u128) -> Self {
        Self(random | 1)
    }

    /// Whether two nodes can be in the same fleet. One without an ID may not have applied the upgrade yet.
    pub(crate) fn compatible(one: Option<Self>, other: Option<Self>) -> bool {
        match (one, other) {
            (Some(id), None) | (None, Some(id)) => id.0 & 1 == 1,
            _ => one == other,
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
