//! Steps and state of the replacement of authorities and lease keys.

use lvsmesh_core::model::NodeId;
use lvsmesh_core::pki::ca_rotation::{Authorities, Authority, Rotation, RotationStep};
use lvsmesh_core::pki::lease_keys::{KeyName, KeyStep, LeaseKeys, NextKey};

use super::error::DecodeError;
use super::tokens::digest;
use crate::internal::v1 as internal;
use crate::internal::v1::authority_turn::Turn as WireTurn;
use crate::internal::v1::lease_key_step::Step as WireStep;

impl From<&Authority> for internal::Authority {
    fn from(authority: &Authority) -> Self {
        Self { pin: authority.pin.to_vec(), certificate: authority.certificate.clone() }
    }
}

impl TryFrom<internal::Authority> for Authority {
    type Error = DecodeError;

    fn try_from(wire: internal::Authority) -> Result<Self, DecodeError> {
        Ok(Self { pin: digest("authority.pin", &wire.pin)?, certificate: wire.certificate })
    }
}

fn authority(
    field: &'static str,
    wire: Option<internal::Authority>,
) -> Result<Authority, DecodeError> {
    wire.ok_or(DecodeError::Missing { field })?.try_into()
}

impl From<&RotationStep> for internal::AuthorityTurn {
    fn from(turn: &RotationStep) -> Self {
        let turn = match turn {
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
        Self { turn: Some(turn) }
    }
}

impl TryFrom<internal::AuthorityTurn> for RotationStep {
    type Error = DecodeError;

    fn try_from(wire: internal::AuthorityTurn) -> Result<Self, DecodeError> {
        let turn = wire.turn.ok_or(DecodeError::Missing { field: "authority.turn" })?;
        Ok(match turn {
            WireTurn::Begin(begin) => Self::Begin {
                current: authority("begin.current", begin.current)?,
                next: authority("begin.next", begin.next)?,
                author: begin.author,
                unix_ms: begin.unix_ms,
            },
            WireTurn::Without(nodes) => Self::Without(nodes.ids.into_iter().map(NodeId).collect()),
            WireTurn::Sign(pin) => Self::Sign(digest("authority.sign", &pin)?),
            WireTurn::Finish(pin) => Self::Finish(digest("authority.finish", &pin)?),
        })
    }
}

/// As a snapshot has them; nothing where none was ever replaced.
pub(super) fn standing(authorities: &Authorities) -> Option<internal::Authorities> {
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

pub(super) fn read_standing(
    wire: Option<internal::Authorities>,
) -> Result<Authorities, DecodeError> {
    let wire = wire.unwrap_or_default();
    let rotation = |wire: internal::Rotation| {
        Ok::<_, DecodeError>(Rotation {
            next: authority("rotation.next", wire.next)?,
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

fn key(key: KeyName) -> internal::LeaseKeyName {
    internal::LeaseKeyName { id: key.id, digest: key.digest.to_vec() }
}

fn read_key(wire: &internal::LeaseKeyName) -> Result<KeyName, DecodeError> {
    Ok(KeyName { id: wire.id, digest: digest("lease_key.digest", &wire.digest)? })
}

impl From<&KeyStep> for internal::LeaseKeyStep {
    fn from(step: &KeyStep) -> Self {
        let step = match *step {
            KeyStep::Offer(offered) => WireStep::Offer(key(offered)),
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
            WireStep::Offer(offered) => Self::Offer(read_key(&offered)?),
            WireStep::Use(id) => Self::Use(id),
            WireStep::Retire(id) => Self::Retire(id),
        })
    }
}

/// As a snapshot has them; nothing where none was ever replaced.
pub(super) fn keys(keys: &LeaseKeys) -> Option<internal::LeaseKeys> {
    let node = |id: Option<NodeId>| id.map_or(0, |id| id.0);
    (*keys != LeaseKeys::default()).then(|| internal::LeaseKeys {
        current: keys.current.map(key),
        made_after: node(keys.made_after),
        next: keys.next.map(|next| key(next.key)),
        next_seals: keys.next.is_some_and(|next| next.seals),
        next_made_after: node(keys.next.and_then(|next| next.made_after)),
    })
}

pub(super) fn read_keys(wire: Option<internal::LeaseKeys>) -> Result<LeaseKeys, DecodeError> {
    let wire = wire.unwrap_or_default();
    let node = |id: u64| (id != 0).then_some(NodeId(id));
    let next = wire.next.as_ref().map(read_key).transpose()?;
    Ok(LeaseKeys {
        current: wire.current.as_ref().map(read_key).transpose()?,
        made_after: node(wire.made_after),
        next: next.map(|key| NextKey {
            key,
            seals: wire.next_seals,
            made_after: node(wire.next_made_after),
        }),
    })
}
