//! Conversions for the rotation of CAs and lease keys.

use lvsmesh_core::model::NodeId;
use lvsmesh_core::pki::ca_rotation::{Authorities, Authority, Rotation, RotationStep};
use lvsmesh_core::pki::lease_keys::{KeyName, KeyStep, LeaseKeys, NextKey};

use super::error::DecodeError;
use super::tokens::decode_digest;
use crate::internal::v1 as internal;
use crate::internal::v1::lease_key_step::Step as WireStep;
use crate::internal::v1::rotation_step::Step as WireTurn;

impl From<&Authority> for internal::Authority {
    fn from(authority: &Authority) -> Self {
        Self { pin: authority.pin.to_vec(), certificate: authority.certificate.clone() }
    }
}

impl TryFrom<internal::Authority> for Authority {
    type Error = DecodeError;

    fn try_from(wire: internal::Authority) -> Result<Self, DecodeError> {
        Ok(Self { pin: decode_digest("authority.pin", &wire.pin)?, certificate: wire.certificate })
    }
}

fn decode_required_ca(
    field: &'static str,
    wire: Option<internal::Authority>,
) -> Result<Authority, DecodeError> {
    wire.ok_or(DecodeError::Missing { field })?.try_into()
}

impl From<&RotationStep> for internal::RotationStep {
    fn from(step: &RotationStep) -> Self {
        let step = match step {
            RotationStep::Begin { current, next, author, unix_ms } => {
                WireTurn::Begin(internal::BeginRotation {
                    current: Some(current.into()),
                    next: Some(next.into()),
                    author: author.clone(),
                    unix_ms: *unix_ms,
                })
            }
            RotationStep::Without(ids) => {
                WireTurn::Without(internal::NodeIds { ids: ids.iter().map(|id| id.0).collect() })
            }
            RotationStep::Sign(pin) => WireTurn::Sign(pin.to_vec()),
            RotationStep::Finish(pin) => WireTurn::Finish(pin.to_vec()),
        };
        Self { step: Some(step) }
    }
}

impl TryFrom<internal::RotationStep> for RotationStep {
    type Error = DecodeError;

    fn try_from(wire: internal::RotationStep) -> Result<Self, DecodeError> {
        let step = wire.step.ok_or(DecodeError::Missing { field: "authority.step" })?;
        Ok(match step {
            WireTurn::Begin(begin) => Self::Begin {
                current: decode_required_ca("begin.current", begin.current)?,
                next: decode_required_ca("begin.next", begin.next)?,
                author: begin.author,
                unix_ms: begin.unix_ms,
            },
            WireTurn::Without(nodes) => Self::Without(nodes.ids.into_iter().map(NodeId).collect()),
            WireTurn::Sign(pin) => Self::Sign(decode_digest("authority.sign", &pin)?),
            WireTurn::Finish(pin) => Self::Finish(decode_digest("authority.finish", &pin)?),
        })
    }
}

/// Encodes the CA state for a snapshot. Returns `None` if the CA was never rotated.
pub(super) fn encode_authorities(authorities: &Authorities) -> Option<internal::Authorities> {
    let rotation = |rotation: &Rotation| internal::Rotation {
        next: Some((&rotation.next).into()),
        signs: rotation.signs,
        without: rotation.without.iter().map(|id| id.0).collect(),
        author: rotation.author.clone(),
        unix_ms: rotation.unix_ms,
    };
    (*authorities != Authorities::default()).then(|| internal::Authorities {
        current: authorities.current.as_ref().map(Into::into),
        rotation: authorities.rotation.as_ref().map(rotation),
    })
}

pub(super) fn decode_authorities(
    wire: Option<internal::Authorities>,
) -> Result<Authorities, DecodeError> {
    let wire = wire.unwrap_or_default();
    let rotation = |wire: internal::Rotation| {
        Ok::<_, DecodeError>(Rotation {
            next: decode_required_ca("rotation.next", wire.next)?,
            signs: wire.signs,
            without: wire.without.into_iter().map(NodeId).collect(),
            author: wire.author,
            unix_ms: wire.unix_ms,
        })
    };
    Ok(Authorities {
        current: wire.current.map(TryInto::try_into).transpose()?,
        rotation: wire.rotation.map(rotation).transpose()?,
    })
}

fn encode_key_name(key: KeyName) -> internal::LeaseKeyName {
    internal::LeaseKeyName { id: key.id, digest: key.digest.to_vec() }
}

fn decode_key_name(wire: &internal::LeaseKeyName) -> Result<KeyName, DecodeError> {
    Ok(KeyName { id: wire.id, digest: decode_digest("lease_key.digest", &wire.digest)? })
}

impl From<&KeyStep> for internal::LeaseKeyStep {
    fn from(step: &KeyStep) -> Self {
        let step = match *step {
            KeyStep::Offer(offered) => WireStep::Offer(encode_key_name(offered)),
            KeyStep::Use(id) => WireStep::Use(id),
            KeyStep::Retire(id) => WireStep::Retire(id),
        };
        Self { step: Some(step) }
    }
}

impl TryFrom<internal::LeaseKeyStep> for KeyStep {
    type Error = DecodeError;

    fn try_from(wire: internal::LeaseKeyStep) -> Result<Self, DecodeError> {
        Ok(match wire.step.ok_or(DecodeError::Missing { field: "lease_key.step" })? {
            WireStep::Offer(offered) => Self::Offer(decode_key_name(&offered)?),
            WireStep::Use(id) => Self::Use(id),
            WireStep::Retire(id) => Self::Retire(id),
        })
    }
}

/// Encodes the lease keys for a snapshot. Returns `None` if the key was never rotated.
pub(super) fn encode_lease_keys(keys: &LeaseKeys) -> Option<internal::LeaseKeys> {
    let id_or_zero = |id: Option<NodeId>| id.map_or(0, |id| id.0);
    (*keys != LeaseKeys::default()).then(|| internal::LeaseKeys {
        current: keys.current.map(encode_key_name),
        made_after: id_or_zero(keys.made_after),
        next: keys.next.map(|next| encode_key_name(next.key)),
        next_seals: keys.next.is_some_and(|next| next.seals),
        next_made_after: id_or_zero(keys.next.and_then(|next| next.made_after)),
    })
}

pub(super) fn decode_lease_keys(
    wire: Option<internal::LeaseKeys>,
) -> Result<LeaseKeys, DecodeError> {
    let wire = wire.unwrap_or_default();
    let non_zero_id = |id: u64| (id != 0).then_some(NodeId(id));
    let next = wire.next.as_ref().map(decode_key_name).transpose()?;
    Ok(LeaseKeys {
        current: wire.current.as_ref().map(decode_key_name).transpose()?,
        made_after: non_zero_id(wire.made_after),
        next: next.map(|key| NextKey {
            key,
            seals: wire.next_seals,
            made_after: non_zero_id(wire.next_made_after),
        }),
    })
}
