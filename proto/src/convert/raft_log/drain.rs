//! Drains.

use std::net::SocketAddr;

use lvsmesh_core::command::{Drain, Place};

use super::common_types::{ADDRESS, parse};
use super::error::DecodeError;
use crate::internal::v1 as internal;

impl From<&Drain> for internal::Drain {
    fn from(drain: &Drain) -> Self {
        let Drain { author, unix_ms, message, for_reboot } = drain.clone();
        Self { author, unix_ms, message, for_reboot }
    }
}

impl From<internal::Drain> for Drain {
    fn from(wire: internal::Drain) -> Self {
        let internal::Drain { author, unix_ms, message, for_reboot } = wire;
        Self { author, unix_ms, message, for_reboot }
    }
}

/// `192.0.2.3`, `192.0.2.3:80/web`.
pub(super) fn written(place: &Place) -> String {
    let service = place.service.iter().map(|service| format!("/{service}"));
    std::iter::once(place.real_server()).chain(service).collect()
}

pub(super) fn place(text: &str) -> Result<Place, DecodeError> {
    let (at, service) = text.split_once('/').map_or((text, None), |(at, it)| (at, Some(it)));
    let place = match at.parse::<SocketAddr>() {
        Ok(at) => Place::at(at),
        Err(_) => Place::all_ports(parse("drain.place", at, ADDRESS)?),
    };
    Ok(Place { service: service.map(ToOwned::to_owned), ..place })
}

/// One that stands, for a snapshot.
pub(super) fn standing((place, drain): &(Place, Drain)) -> internal::Drained {
    internal::Drained { place: written(place), drain: Some(drain.into()) }
}

pub(super) fn read_standing(wire: internal::Drained) -> Result<(Place, Drain), DecodeError> {
    let drain = wire.drain.ok_or(DecodeError::Missing { field: "drained.drain" })?;
    Ok((place(&wire.place)?, drain.into()))
}
