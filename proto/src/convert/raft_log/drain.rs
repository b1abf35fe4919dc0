//! Conversions for drains.

use std::net::SocketAddr;

use lvsmesh_core::command::{Drain, Place};

use super::common_types::{EXPECTED_ADDRESS, parse_field};
use super::error::DecodeError;
use crate::internal::v1 as internal;

impl From<&Drain> for internal::Drain {
    fn from(drain: &Drain) -> Self {
        let Drain { author, unix_ms, message, for_reboot, closed } = drain.clone();
        Self { author, unix_ms, message, for_reboot, closed }
    }
}

impl From<internal::Drain> for Drain {
    fn from(wire: internal::Drain) -> Self {
        let internal::Drain { author, unix_ms, message, for_reboot, closed } = wire;
        Self { author, unix_ms, message, for_reboot, closed }
    }
}

/// Formats a drain or override target, such as `192.0.2.3` or `192.0.2.3:80/web@shop`.
pub(super) fn format_target(place: &Place) -> String {
    let service = place.service.iter().map(|service| format!("/{service}"));
    let pool = place.pool.iter().map(|pool| format!("@{pool}"));
    std::iter::once(place.real_server()).chain(service).chain(pool).collect()
}

pub(super) fn parse_target(text: &str) -> Result<Place, DecodeError> {
    let (text, pool) = text.split_once('@').map_or((text, None), |(text, it)| (text, Some(it)));
    let (address, service) =
        text.split_once('/').map_or((text, None), |(address, it)| (address, Some(it)));
    let place = match address.parse::<SocketAddr>() {
        Ok(address) => Place::at(address),
        Err(_) => Place::all_ports(parse_field("drain.place", address, EXPECTED_ADDRESS)?),
    };
    Ok(Place {
        service: service.map(ToOwned::to_owned),
        pool: pool.map(ToOwned::to_owned),
        ..place
    })
}

pub(super) fn parse_targets(texts: &[String]) -> Result<Vec<Place>, DecodeError> {
    texts.iter().map(|text| parse_target(text)).collect()
}

pub(super) fn to_snapshot((place, drain): &(Place, Drain)) -> internal::Drained {
    internal::Drained { place: format_target(place), drain: Some(drain.into()) }
}

pub(super) fn from_snapshot(wire: internal::Drained) -> Result<(Place, Drain), DecodeError> {
    let drain = wire.drain.ok_or(DecodeError::Missing { field: "drained.drain" })?;
    Ok((parse_target(&wire.place)?, drain.into()))
}
