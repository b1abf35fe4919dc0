//! Codec for IPVS timeouts and sync daemons (`ip_vs_genl_set_config`, `ip_vs_genl_new_daemon`, `ip_vs_genl_fill_daemon`
//! in net/netfilter/ipvs/ip_vs_ctl.c).

use std::net::IpAddr;

use super::{
    Attributes, Fields, Malformed, decode_address, encode_attribute, encode_nested_attribute,
    nf_inet_addr, nul_terminated, to_array,
};
use crate::ipvs::{SyncDaemon, SyncRole, Timeouts};

// IPVS_CMD_ATTR_*
const CMD_ATTR_DAEMON: u16 = 3;
const CMD_ATTR_TIMEOUT_TCP: u16 = 4;
const CMD_ATTR_TIMEOUT_TCP_FIN: u16 = 5;
const CMD_ATTR_TIMEOUT_UDP: u16 = 6;

// IPVS_DAEMON_ATTR_*
const DAEMON_STATE: u16 = 1;
const DAEMON_MCAST_IFN: u16 = 2;
const DAEMON_SYNC_ID: u16 = 3;
const DAEMON_SYNC_MAXLEN: u16 = 4;
const DAEMON_MCAST_GROUP: u16 = 5;
const DAEMON_MCAST_GROUP6: u16 = 6;
const DAEMON_MCAST_PORT: u16 = 7;
const DAEMON_MCAST_TTL: u16 = 8;

pub(in crate::ipvs) fn encode_timeouts(timeouts: Timeouts) -> Attributes {
    let all = [
        (CMD_ATTR_TIMEOUT_TCP, timeouts.tcp),
        (CMD_ATTR_TIMEOUT_TCP_FIN, timeouts.tcp_fin),
        (CMD_ATTR_TIMEOUT_UDP, timeouts.udp),
    ];
    all.iter().map(|(kind, seconds)| encode_attribute(*kind, &seconds.to_ne_bytes())).collect()
}

/// Decodes the response to `IPVS_CMD_GET_CONFIG`. A kernel without `CONFIG_IP_VS_PROTO_TCP` or `_UDP` omits that
/// protocol's timeouts, which decode as 0.
pub(in crate::ipvs) fn decode_timeouts(response: &Attributes) -> Result<Timeouts, Malformed> {
    let fields = Fields::parse(response.as_bytes(), "the response")?;
    let read_seconds = |kind, name| fields.array_or_zero(kind, name).map(u32::from_ne_bytes);
    Ok(Timeouts {
        tcp: read_seconds(CMD_ATTR_TIMEOUT_TCP, "IPVS_CMD_ATTR_TIMEOUT_TCP")?,
        tcp_fin: read_seconds(CMD_ATTR_TIMEOUT_TCP_FIN, "IPVS_CMD_ATTR_TIMEOUT_TCP_FIN")?,
        udp: read_seconds(CMD_ATTR_TIMEOUT_UDP, "IPVS_CMD_ATTR_TIMEOUT_UDP")?,
    })
}

/// Encodes a request to start a sync daemon. Omits unset options, because kernels before Linux 4.3 do not support them.
pub(in crate::ipvs) fn encode_daemon(daemon: &SyncDaemon) -> Attributes {
    let mut inner = vec![
        encode_attribute(DAEMON_STATE, &daemon_state(daemon.role).to_ne_bytes()),
        encode_attribute(DAEMON_MCAST_IFN, &nul_terminated(&daemon.interface)),
        encode_attribute(DAEMON_SYNC_ID, &daemon.sync_id.to_ne_bytes()),
    ];
    if daemon.max_length != 0 {
        inner.push(encode_attribute(DAEMON_SYNC_MAXLEN, &daemon.max_length.to_ne_bytes()));
    }
    match daemon.group {
        Some(IpAddr::V4(group)) => {
            inner.push(encode_attribute(DAEMON_MCAST_GROUP, &group.octets()));
        }
        Some(IpAddr::V6(group)) => {
            inner.push(encode_attribute(DAEMON_MCAST_GROUP6, &nf_inet_addr(group.into())));
        }
        None => {}
    }
    if daemon.port != 0 {
        // In host byte order, unlike the ports of services and destinations.
        inner.push(encode_attribute(DAEMON_MCAST_PORT, &daemon.port.to_ne_bytes()));
    }
    if daemon.ttl != 0 {
        inner.push(encode_attribute(DAEMON_MCAST_TTL, &[daemon.ttl]));
    }
    encode_nested_attribute(CMD_ATTR_DAEMON, inner)
}

/// Encodes a request to stop the sync daemon with this role.
pub(in crate::ipvs) fn encode_role(role: SyncRole) -> Attributes {
    let state = encode_attribute(DAEMON_STATE, &daemon_state(role).to_ne_bytes());
    encode_nested_attribute(CMD_ATTR_DAEMON, vec![state])
}

/// Decodes a sync daemon from a response to `IPVS_CMD_GET_DAEMON`.
pub(in crate::ipvs) fn decode_daemon(response: &Attributes) -> Result<SyncDaemon, Malformed> {
    let fields = Fields::parse_nested(response, CMD_ATTR_DAEMON, "IPVS_CMD_ATTR_DAEMON")?;
    let read_u16 = |kind, name| fields.array_or_zero(kind, name).map(u16::from_ne_bytes);
    Ok(SyncDaemon {
        role: match fields.u32(DAEMON_STATE, "IPVS_DAEMON_ATTR_STATE")? {
            1 => SyncRole::Master,
            2 => SyncRole::Backup,
            other => {
                return Err(Malformed(format!("IPVS_DAEMON_ATTR_STATE is {other}, not 1 or 2")));
            }
        },
        interface: fields.string(DAEMON_MCAST_IFN, "IPVS_DAEMON_ATTR_MCAST_IFN")?,
        sync_id: fields.u32(DAEMON_SYNC_ID, "IPVS_DAEMON_ATTR_SYNC_ID")?,
        max_length: read_u16(DAEMON_SYNC_MAXLEN, "IPVS_DAEMON_ATTR_SYNC_MAXLEN")?,
        group: decode_multicast_group(&fields)?,
        port: read_u16(DAEMON_MCAST_PORT, "IPVS_DAEMON_ATTR_MCAST_PORT")?,
        ttl: u8::from_ne_bytes(
            fields.array_or_zero(DAEMON_MCAST_TTL, "IPVS_DAEMON_ATTR_MCAST_TTL")?,
        ),
    })
}

fn decode_multicast_group(fields: &Fields<'_>) -> Result<Option<IpAddr>, Malformed> {
    if let Some(bytes) = fields.get(DAEMON_MCAST_GROUP6) {
        return decode_address(true, bytes, "IPVS_DAEMON_ATTR_MCAST_GROUP6").map(Some);
    }
    let Some(bytes) = fields.get(DAEMON_MCAST_GROUP) else { return Ok(None) };
    let group: [u8; 4] = to_array(bytes, "IPVS_DAEMON_ATTR_MCAST_GROUP")?;
    Ok(Some(IpAddr::from(group)))
}

fn daemon_state(role: SyncRole) -> u32 {
    match role {
        SyncRole::Master => 1,
        SyncRole::Backup => 2,
    }
}

#[cfg(test)]
mod tests;
