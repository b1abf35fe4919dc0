//! Conversions for overrides.

use lvsmesh_core::command::{Override, Place, Verdict};

use super::drain::parse_target;
use super::error::DecodeError;
use crate::internal::v1 as internal;

impl From<&Override> for internal::Override {
    fn from(value: &Override) -> Self {
        let Override { verdict, author, unix_ms, message, end_ms } = value.clone();
        let (weight, up) = match verdict {
            Verdict::Weight(weight) => (Some(weight), None),
            Verdict::Up => (None, Some(true)),
            Verdict::Down => (None, Some(false)),
        };
        Self { weight, up, author, unix_ms, message, end_unix_ms: end_ms }
    }
}

pub(super) fn decode_override(wire: internal::Override) -> Result<Override, DecodeError> {
    let internal::Override { weight, up, author, unix_ms, message, end_unix_ms: end_ms } = wire;
    let verdict = match (weight, up) {
        (Some(weight), _) => Verdict::Weight(weight),
        (None, Some(true)) => Verdict::Up,
        (None, Some(false)) => Verdict::Down,
        (None, None) => return Err(DecodeError::Missing { field: "override.weight" }),
    };
    Ok(Override { verdict, author, unix_ms, message, end_ms })
}

pub(super) fn to_snapshot((place, value): &(Place, Override)) -> internal::Overridden {
    internal::Overridden { place: super::drain::format_target(place), value: Some(value.into()) }
}

pub(super) fn from_snapshot(wire: internal::Overridden) -> Result<(Place, Override), DecodeError> {
    let value = wire.value.ok_or(DecodeError::Missing { field: "overridden.value" })?;
    Ok((parse_target(&wire.place)?, decode_override(value)?))
}
