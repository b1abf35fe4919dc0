//! Conversions for removed real servers that are draining.

use std::time::Duration;

use lvsmesh_core::command::{RemovalDrain, RemovalId};
use lvsmesh_core::model::{Document, Fleet, Pool, PoolSource, RealServer};
use lvsmesh_core::state::Removal;
use lvsmesh_core::time::millis;

use super::common_types::{decode_all, parse_field};
use super::document_delta::decode_index;
use super::error::DecodeError;
use crate::convert::document::decode_committed_document;
use crate::internal::v1 as internal;
use crate::v1;

pub(super) fn encode_drain(drain: RemovalDrain) -> Option<u64> {
    match drain {
        RemovalDrain::Cut => None,
        RemovalDrain::Default | RemovalDrain::DefaultAndPersistent => Some(0),
        RemovalDrain::For(time) => Some(millis(time)),
    }
}

pub(super) const fn decode_drain(drain_ms: Option<u64>, drains_persistent: bool) -> RemovalDrain {
    match drain_ms {
        None => RemovalDrain::Cut,
        Some(0) if drains_persistent => RemovalDrain::DefaultAndPersistent,
        Some(0) => RemovalDrain::Default,
        Some(millis) => RemovalDrain::For(Duration::from_millis(millis)),
    }
}

pub(super) fn encode_ids(ids: &[RemovalId]) -> internal::RemovalIds {
    let encode = |id: &RemovalId| internal::RemovalId {
        pool: id.pool.clone(),
        real_server: id.real_server.to_string(),
        revision: id.revision,
    };
    internal::RemovalIds { removals: ids.iter().map(encode).collect() }
}

pub(super) fn decode_ids(wire: internal::RemovalIds) -> Result<Vec<RemovalId>, DecodeError> {
    decode_all(wire.removals, |id: internal::RemovalId| {
        let real_server = parse_field("end_removals.real_server", &id.real_server, "ADDRESS:PORT")?;
        Ok(RemovalId { pool: id.pool, real_server, revision: id.revision })
    })
}

pub(super) fn to_snapshot(removal: &Removal) -> internal::Removal {
    internal::Removal {
        pool: removal.pool.clone(),
        server: Some((&removal.server).into()),
        position: removal.position as u64,
        revision: removal.revision,
        drain_ms: encode_drain(removal.drain),
        drains_persistent: removal.drain == RemovalDrain::DefaultAndPersistent,
    }
}

pub(super) fn from_snapshot(wire: internal::Removal) -> Result<Removal, DecodeError> {
    Ok(Removal {
        server: decode_server(&wire.pool, wire.server)?,
        pool: wire.pool,
        position: decode_index(wire.position)?,
        revision: wire.revision,
        drain: decode_drain(wire.drain_ms, wire.drains_persistent),
    })
}

/// Decodes a real server as part of a document, which has the only decoder of its keys.
fn decode_server(pool: &str, server: Option<v1::RealServer>) -> Result<RealServer, DecodeError> {
    let pools = vec![Pool::new(pool, Vec::new())];
    let fleet = Fleet { name: "any".to_owned(), ..Fleet::default() };
    let mut wire = v1::Document::from(&Document { fleet, pools, ..Document::default() });
    wire.pools[0].real_servers.extend(server);
    let document = decode_committed_document(&wire)?;
    let server = document.pools.first().and_then(|pool| match &pool.source {
        PoolSource::Listed(listed) => listed.first().copied(),
        PoolSource::Discovery(_) => None,
    });
    server.ok_or(DecodeError::Missing { field: "snapshot.removals.server" })
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::model::Forwarding;

    use super::*;

    #[test]
    fn removal_round_trips_with_all_settings_of_its_server() {
        let server = RealServer {
            upper_threshold: 9,
            forwarding: Some(Forwarding::Nat),
            ..RealServer::new([192, 0, 2, 3].into(), 8080, 0)
        };
        let timed = RemovalDrain::For(Duration::from_millis(1));
        for drain in [RemovalDrain::Default, RemovalDrain::DefaultAndPersistent, timed] {
            let removal = Removal { pool: "web".into(), server, position: 2, revision: 7, drain };
            assert_eq!(decode_ids(encode_ids(&[removal.id()])).unwrap(), [removal.id()]);
            assert_eq!(from_snapshot(to_snapshot(&removal)).unwrap(), removal);
        }
    }
}
