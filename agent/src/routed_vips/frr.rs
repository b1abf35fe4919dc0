//! Client for the vty socket of FRR's bgpd. A command ends with a NUL, and its reply with three NULs and a status byte.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

use ipnet::IpNet;
use lvsmesh_core::routed_vips::{Bfd, Session};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;

/// Maximum size of one reply in bytes, enough for a thousand sessions.
const MAX_REPLY_LEN: u64 = 8 << 20;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Neighbor {
    bgp_state: String,
    peer_bfd_info: Option<BfdInfo>,
}

#[derive(Deserialize)]
struct BfdInfo {
    status: String,
}

/// A prefix in FRR's JSON output. Depending on the FRR version, either the prefix or its best path lists the neighbors.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Prefix {
    advertised_to: BTreeMap<String, IgnoredAny>,
    paths: Vec<Self>,
}

pub(super) async fn query_sessions(
    socket: &mut UnixStream,
    addresses: &BTreeSet<IpAddr>,
) -> io::Result<Vec<Session>> {
    let mut socket = BufReader::new(socket);
    let neighbors: BTreeMap<String, Neighbor> =
        query_json(&mut socket, "show bgp neighbors json").await?;
    let session = |(name, Neighbor { bgp_state, peer_bfd_info }): (String, Neighbor)| {
        let bfd = peer_bfd_info
            .map_or(Bfd::Off, |it| if it.status == "Up" { Bfd::Up } else { Bfd::Down });
        Session {
            neighbor: name.parse().ok(),
            name,
            state: bgp_state,
            bfd,
            exports: BTreeSet::new(),
        }
    };
    let mut sessions: Vec<Session> = neighbors.into_iter().map(session).collect();
    for address in addresses {
        let family = if address.is_ipv6() { "ipv6" } else { "ipv4" };
        let command = format!("show bgp {family} unicast {} json", IpNet::from(*address));
        let prefix: Prefix = query_json(&mut socket, &command).await?;
        let is_advertised_to = |name: &String| {
            prefix.paths.iter().chain([&prefix]).any(|it| it.advertised_to.contains_key(name))
        };
        for session in
            sessions.iter_mut().filter(|it| it.is_established() && is_advertised_to(&it.name))
        {
            session.exports.insert(*address);
        }
    }
    Ok(sessions)
}

/// Whether `show version` begins with `FRRouting 10.` or later.
pub(super) async fn is_frr_10_or_later(socket: &mut UnixStream) -> io::Result<bool> {
    let reply = run_command(&mut BufReader::new(socket), "show version").await?;
    Ok(String::from_utf8_lossy(&reply).split([' ', '.']).nth(1).and_then(|it| it.parse().ok())
        >= Some(10_u32))
}

async fn run_command(
    socket: &mut BufReader<&mut UnixStream>,
    command: &str,
) -> io::Result<Vec<u8>> {
    socket.write_all(format!("{command}\0").as_bytes()).await?;
    let mut text = Vec::new();
    socket.take(MAX_REPLY_LEN).read_until(0, &mut text).await?;
    if text.pop() != Some(0) {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    socket.read_exact(&mut [0; 3]).await?;
    Ok(text)
}

async fn query_json<T: DeserializeOwned>(
    socket: &mut BufReader<&mut UnixStream>,
    command: &str,
) -> io::Result<T> {
    serde_json::from_slice(&run_command(socket, command).await?).map_err(|error| {
        let message = format!("unexpected reply to `{command}`: {error}");
        io::Error::new(io::ErrorKind::InvalidData, message)
    })
}
