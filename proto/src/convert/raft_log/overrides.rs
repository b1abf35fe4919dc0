//! Overrides.

use lvsmesh_core::command::{Override, Place, Verdict};

use super::drain::place;
use super::error::DecodeError;
use crate::internal::v1 as internal;

impl From<&Override> for internal::Override {
    fn from(said: &Override) -> Self {
        let Override { verdict, author, unix_ms, message, end_ms } = said.clone();
        let (weight, up) = match verdict {
            Verdict::Weight(weight) => (Some(weight), None),
            Verdict::Up => (None, Some(true)),
            Verdict::Down => (None, Some(false)),
        };
        Self { weight, up, author, unix_ms, message, end_unix_ms: end_ms }
    }
}

pub(super) fn read(wire: internal::Override) -> Result<Override, DecodeError> {
    let internal::Override { weight, up, author, unix_ms, message, end_unix_ms: end_ms } = wire;
    let verdict = match (weight, up) {
        (Some(weight), _) => Verdict::Weight(weight),
        (None, Some(true)) => Verdict::Up,
        (None, Some(false)) => Verdict::Down,
        (None, None) => return Err(DecodeError::Missing { field: "override.weight" }),
    };
    Ok(Override { verdict, author, unix_ms, message, end_ms })
}

/// One that stands, for a snapshot.
pub(super) fn standing((place, said): &(Place, Override)) -> internal::Overridden {
    internal::Overridden { place: super::drain::written(place), said: Some(said.into()) }
}

pub(super) fn read_standing(wire: internal::Overridden) -> Result<(Place, Override), DecodeError> {
    let said = wire.said.ok_or(DecodeError::Missing { field: "overridden.said" })?;
    Ok((place(&wire.place)?, read(said)?))
}
