//! Conversions for document deltas.

use lvsmesh_core::command::{Amend, RemovalDrain};
use lvsmesh_core::model::{DocumentDelta, PoolDelta, Run};

use super::drain;
use super::error::DecodeError;
use crate::convert::document;
use crate::internal::v1 as internal;

impl From<&DocumentDelta> for internal::Amendment {
    fn from(amendment: &DocumentDelta) -> Self {
        let runs = |runs: &[Run]| runs.iter().map(Into::into).collect();
        let filled = |filled: &PoolDelta| internal::Filled {
            pool: filled.pool as u64,
            from: filled.from as u64,
            real_servers: runs(&filled.real_servers),
        };
        Self {
            new: Some((&amendment.new).into()),
            vips: runs(&amendment.vips),
            pools: runs(&amendment.pools),
            services: runs(&amendment.services),
            filled: amendment.filled.iter().map(filled).collect(),
        }
    }
}

impl From<&Run> for internal::Run {
    fn from(run: &Run) -> Self {
        Self { from: run.from.map(|from| from as u64), count: run.count as u64 }
    }
}

/// Decodes a committed delta. Its items are not validated again: they are valid only together with the base document,
/// and were checked before the commit.
pub(super) fn decode_delta(wire: internal::Amendment) -> Result<DocumentDelta, DecodeError> {
    let new = wire.new.ok_or(DecodeError::Missing { field: "amendment.new" })?;
    let filled = |filled: internal::Filled| {
        Ok(PoolDelta {
            pool: decode_index(filled.pool)?,
            from: decode_index(filled.from)?,
            real_servers: decode_runs(filled.real_servers)?,
        })
    };
    Ok(DocumentDelta {
        new: document::decode_committed_document(&new)?,
        vips: decode_runs(wire.vips)?,
        pools: decode_runs(wire.pools)?,
        services: decode_runs(wire.services)?,
        filled: wire.filled.into_iter().map(filled).collect::<Result<_, DecodeError>>()?,
    })
}

fn decode_runs(runs: Vec<internal::Run>) -> Result<Vec<Run>, DecodeError> {
    let run = |run: internal::Run| {
        Ok(Run { from: run.from.map(decode_index).transpose()?, count: decode_index(run.count)? })
    };
    runs.into_iter().map(run).collect()
}

pub(super) fn decode_index(number: u64) -> Result<usize, DecodeError> {
    usize::try_from(number).map_err(|_| DecodeError::Field {
        field: "amendment",
        value: number.to_string(),
        expected: "a list index",
    })
}

impl From<&Amend> for internal::Amend {
    fn from(amend: &Amend) -> Self {
        Self {
            base: amend.base,
            amendment: Some((&amend.amendment).into()),
            cleared: amend.cleared.iter().map(drain::format_target).collect(),
            drain_ms: super::removals::encode_drain(amend.drain),
            drains_persistent: amend.drain == RemovalDrain::DefaultAndPersistent,
            author: amend.author.clone(),
            message: amend.message.clone(),
            unix_ms: amend.unix_ms,
        }
    }
}

pub(super) fn decode_amend(wire: internal::Amend) -> Result<Amend, DecodeError> {
    let missing = DecodeError::Missing { field: "amend.amendment" };
    Ok(Amend {
        base: wire.base,
        amendment: decode_delta(wire.amendment.ok_or(missing)?)?,
        cleared: drain::parse_targets(&wire.cleared)?,
        drain: super::removals::decode_drain(wire.drain_ms, wire.drains_persistent),
        author: wire.author,
        message: wire.message,
        unix_ms: wire.unix_ms,
    })
}
