//! Conversions for types that log entries and snapshots share, other than documents.

use std::collections::BTreeSet;

use lvsmesh_core::command::{
    Candidate, Discovered, DynamicWeight, HealthChange, Readiness, SlowStartStep, SourceStatus,
};
use lvsmesh_core::health::Unhealthy;
use lvsmesh_core::model::{Member, NodeId, RealServer, Role, text};

use super::error::DecodeError;
use crate::{internal::v1 as internal, v1};

impl From<&Candidate> for internal::Candidate {
    fn from(candidate: &Candidate) -> Self {
        Self {
            name: candidate.name.clone(),
            director: candidate.roles.contains(&Role::Director),
            real_server: candidate.roles.contains(&Role::RealServer),
            addresses: candidate.addresses.iter().map(ToString::to_string).collect(),
            grpc: candidate.grpc.to_string(),
            lease: candidate.lease.to_string(),
        }
    }
}

impl TryFrom<&internal::Candidate> for Candidate {
    type Error = DecodeError;

    fn try_from(wire: &internal::Candidate) -> Result<Self, DecodeError> {
        if !text::is_name(&wire.name) {
            let (field, value) = ("candidate.name", wire.name.clone());
            let expected = "a name of 1 to 63 characters of a-z, 0-9 and `-`";
            return Err(DecodeError::Field { field, value, expected });
        }
        let roles = [(wire.director, Role::Director), (wire.real_server, Role::RealServer)];
        let roles: BTreeSet<_> =
            roles.into_iter().filter_map(|(has, role)| has.then_some(role)).collect();
        if roles.is_empty() {
            return Err(DecodeError::Missing { field: "candidate.director" });
        }
        if wire.addresses.is_empty() {
            return Err(DecodeError::Missing { field: "candidate.addresses" });
        }
        let address =
            |address: &String| parse_field("candidate.addresses", address, EXPECTED_ADDRESS);
        Ok(Self {
            name: wire.name.clone(),
            roles,
            addresses: wire.addresses.iter().map(address).collect::<Result<_, _>>()?,
            grpc: parse_field("candidate.grpc", &wire.grpc, EXPECTED_SOCKET_ADDR)?,
            lease: parse_field("candidate.lease", &wire.lease, EXPECTED_SOCKET_ADDR)?,
        })
    }
}

impl From<&Member> for internal::Member {
    fn from(member: &Member) -> Self {
        let candidate = Candidate {
            name: member.name.clone(),
            roles: member.roles.clone(),
            addresses: member.addresses.clone(),
            grpc: member.grpc,
            lease: member.lease,
        };
        Self { id: member.id.0, is: Some((&candidate).into()), is_ephemeral: member.is_ephemeral }
    }
}

impl TryFrom<internal::Member> for Member {
    type Error = DecodeError;

    fn try_from(wire: internal::Member) -> Result<Self, DecodeError> {
        let candidate = wire.is.ok_or(DecodeError::Missing { field: "member.is" })?;
        let Candidate { name, roles, addresses, grpc, lease } = (&candidate).try_into()?;
        let (id, is_ephemeral) = (NodeId(wire.id), wire.is_ephemeral);
        Ok(Self { id, name, roles, addresses, grpc, lease, is_ephemeral })
    }
}

impl From<&Readiness> for internal::Readiness {
    fn from(readiness: &Readiness) -> Self {
        let Readiness { node, digest, fault, items } = readiness.clone();
        let item = |(key, fault)| internal::ready_items::Item { key, fault };
        let items = items
            .map(|items| internal::ReadyItems { items: items.into_iter().map(item).collect() });
        Self { node: node.0, digest, fault, items }
    }
}

impl From<internal::Readiness> for Readiness {
    fn from(wire: internal::Readiness) -> Self {
        let items = wire
            .items
            .map(|all| all.items.into_iter().map(|item| (item.key, item.fault)).collect());
        Self { node: NodeId(wire.node), digest: wire.digest, fault: wire.fault, items }
    }
}

/// Strings in `HealthChange.fault` that encode the kind of fault. They are part of the stored format, and must not
/// change with the text shown to operators.
const UNPROBED_MARKER: &str = "no check has passed yet";
const ON_AGENT_MARKER: &str = "its agent";

impl From<&HealthChange> for internal::HealthChange {
    fn from(change: &HealthChange) -> Self {
        let fault = change.fault.as_ref().map(|fault| fault.failure().unwrap_or(UNPROBED_MARKER));
        let on_agent = matches!(change.fault, Some(Unhealthy::FailedOnAgent(_)));
        let has_marker = fault.is_some_and(|fault| fault.contains(ON_AGENT_MARKER));
        Self {
            pool: change.pool.clone(),
            real_server: change.real_server.to_string(),
            fault: fault.map(str::to_owned),
            on_agent: (on_agent != has_marker).then_some(on_agent),
        }
    }
}

impl TryFrom<internal::HealthChange> for HealthChange {
    type Error = DecodeError;

    fn try_from(wire: internal::HealthChange) -> Result<Self, DecodeError> {
        let real_server =
            parse_field("health.real_server", &wire.real_server, EXPECTED_SOCKET_ADDR)?;
        let fault = wire.fault.map(|fault| {
            if fault == UNPROBED_MARKER {
                Unhealthy::Unprobed
            } else if wire.on_agent.unwrap_or_else(|| fault.contains(ON_AGENT_MARKER)) {
                Unhealthy::FailedOnAgent(fault)
            } else {
                Unhealthy::Failed(fault)
            }
        });
        Ok(Self { pool: wire.pool, real_server, fault })
    }
}

impl From<&DynamicWeight> for internal::DynamicWeight {
    fn from(rating: &DynamicWeight) -> Self {
        Self {
            pool: rating.pool.clone(),
            real_server: rating.real_server.to_string(),
            weight: rating.weight,
        }
    }
}

impl TryFrom<internal::DynamicWeight> for DynamicWeight {
    type Error = DecodeError;

    fn try_from(wire: internal::DynamicWeight) -> Result<Self, DecodeError> {
        let real_server =
            parse_field("rating.real_server", &wire.real_server, EXPECTED_SOCKET_ADDR)?;
        Ok(Self { pool: wire.pool, real_server, weight: wire.weight })
    }
}

impl From<&SlowStartStep> for internal::SlowStartStep {
    fn from(share: &SlowStartStep) -> Self {
        Self {
            pool: share.pool.clone(),
            real_server: share.real_server.to_string(),
            tenths: share.tenths.into(),
        }
    }
}

impl TryFrom<internal::SlowStartStep> for SlowStartStep {
    type Error = DecodeError;

    fn try_from(wire: internal::SlowStartStep) -> Result<Self, DecodeError> {
        let real_server =
            parse_field("share.real_server", &wire.real_server, EXPECTED_SOCKET_ADDR)?;
        let tenths = u8::try_from(wire.tenths).unwrap_or(u8::MAX);
        Ok(Self { pool: wire.pool, real_server, tenths })
    }
}

impl From<&Discovered> for internal::Discovered {
    fn from(discovered: &Discovered) -> Self {
        let (status, reason) = match &discovered.status {
            SourceStatus::Synced => (0, ""),
            SourceStatus::Stale(reason) => (1, reason.as_str()),
            SourceStatus::Lost(reason) => (2, reason.as_str()),
        };
        Self {
            pool: discovered.pool.clone(),
            status,
            reason: reason.to_owned(),
            real_servers: discovered.real_servers.iter().map(Into::into).collect(),
            unhealthy: discovered.unhealthy.iter().map(ToString::to_string).collect(),
            unlisted: discovered.unlisted.iter().map(ToString::to_string).collect(),
            inherited: discovered.inherited.iter().map(ToString::to_string).collect(),
            awaiting_vip: discovered.awaiting_vip.iter().map(ToString::to_string).collect(),
        }
    }
}

impl TryFrom<internal::Discovered> for Discovered {
    type Error = DecodeError;

    fn try_from(wire: internal::Discovered) -> Result<Self, DecodeError> {
        let status = match wire.status {
            0 => SourceStatus::Synced,
            1 => SourceStatus::Stale(wire.reason),
            2 => SourceStatus::Lost(wire.reason),
            other => {
                return Err(DecodeError::Field {
                    field: "discovered.status",
                    value: other.to_string(),
                    expected: "0 (synced), 1 (stale) or 2 (lost)",
                });
            }
        };
        let real_servers =
            decode_all(wire.real_servers, |server| decode_discovered_server(&server))?;
        let parse_all =
            |field: &'static str, texts: &[String]| -> Result<BTreeSet<_>, DecodeError> {
                texts.iter().map(|text| parse_field(field, text, "ADDRESS:PORT")).collect()
            };
        Ok(Self {
            pool: wire.pool,
            status,
            real_servers,
            unhealthy: parse_all("discovered.unhealthy", &wire.unhealthy)?,
            unlisted: parse_all("discovered.unlisted", &wire.unlisted)?,
            inherited: parse_all("discovered.inherited", &wire.inherited)?,
            awaiting_vip: parse_all("discovered.awaiting_vip", &wire.awaiting_vip)?,
        })
    }
}

fn decode_discovered_server(wire: &v1::RealServer) -> Result<RealServer, DecodeError> {
    // A discovered real server has only an address, a port and a weight. Its other settings come from the pool's
    // services.
    let port = wire.port.unwrap_or_default();
    let port = u16::try_from(port).map_err(|_| DecodeError::Field {
        field: "discovered.real_servers.port",
        value: port.to_string(),
        expected: "a port of 0 to 65535",
    })?;
    let address = parse_field("discovered.real_servers.address", &wire.address, EXPECTED_ADDRESS)?;
    Ok(RealServer::new(address, port, wire.weight.unwrap_or(1)))
}

pub(super) const EXPECTED_ADDRESS: &str = "an IP address";
pub(super) const EXPECTED_FLEET_ID: &str = "32 hexadecimal digits";
const EXPECTED_SOCKET_ADDR: &str = "an IP address with a port";

pub(super) fn parse_field<T: std::str::FromStr>(
    field: &'static str,
    text: &str,
    expected: &'static str,
) -> Result<T, DecodeError> {
    text.parse().map_err(|_| DecodeError::Field { field, value: text.to_owned(), expected })
}

/// Parses a field, or returns `None` if it is empty.
pub(super) fn parse_optional<T: std::str::FromStr>(
    field: &'static str,
    text: &str,
    expected: &'static str,
) -> Result<Option<T>, DecodeError> {
    (!text.is_empty()).then(|| parse_field(field, text, expected)).transpose()
}

pub(super) fn decode_all<W, T, E>(
    wire: Vec<W>,
    decode: impl Fn(W) -> Result<T, E>,
) -> Result<Vec<T>, E> {
    wire.into_iter().map(decode).collect()
}
