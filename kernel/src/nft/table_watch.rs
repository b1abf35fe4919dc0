//! Notices that another program has removed or changed lvsmesh's nftables rules.
//!
//! It polls the ruleset's generation instead of subscribing to notifications. While any socket is subscribed, Linux
//! allocates a buffer for each set element in a transaction, so loading a blocklist takes gigabytes.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher as _};
use std::io;
use std::time::Duration;

use libc::NETLINK_NETFILTER;
use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP};
use netlink_sys::Socket;
use tokio::time::{Instant, sleep_until};

use crate::nfnetlink::{FAMILY_HEADER_LEN, attribute, exchange};

// Messages of `NFNL_SUBSYS_NFTABLES`, and their attributes: <linux/netfilter/nf_tables.h>.
const NFT_MSG_GETTABLE: u16 = 0xa01;
const NFT_MSG_GETRULE: u16 = 0xa07;
const NFT_MSG_GETGEN: u16 = 0xa10;
const NFTA_GEN_ID: u16 = 1;
/// `NFTA_TABLE_NAME` and `NFTA_RULE_TABLE`.
const TABLE_NAME: u16 = 1;
const NFTA_RULE_HANDLE: u16 = 3;
/// `nfgenmsg` with the family `inet`.
const INET_HEADER: [u8; FAMILY_HEADER_LEN] = [1, 0, 0, 0];

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Watches tables of the family `inet`. It opens its socket at the first wait, because a request loads `nf_tables`.
#[derive(Debug, Default)]
pub struct TableWatch {
    socket: Option<Socket>,
    next_poll_at: Option<Instant>,
    generation: Option<Vec<u8>>,
    /// The digest of each table that existed in that generation.
    digests: BTreeMap<&'static str, u64>,
}

impl TableWatch {
    /// Waits until one of `tables` is missing or has changed since the last call, also by this agent. The first call
    /// returns at once. Never returns if the kernel refuses a request, so the caller still needs its periodic check.
    /// Cancel safe.
    pub async fn changed(&mut self, tables: &[&'static str]) {
        loop {
            if let Some(next_poll_at) = self.next_poll_at {
                sleep_until(next_poll_at).await;
            }
            self.next_poll_at = Some(Instant::now() + POLL_INTERVAL);
            match self.poll(tables) {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => {
                    tracing::debug!(%error, "cannot watch the nftables rules");
                    // The rest of a failed dump must not pass for the next response.
                    self.socket = None;
                    std::future::pending::<()>().await;
                }
            }
        }
    }

    fn poll(&mut self, tables: &[&'static str]) -> io::Result<bool> {
        let socket = match &mut self.socket {
            Some(socket) => socket,
            none => none.insert(Socket::new(NETLINK_NETFILTER)?),
        };
        let generation = read_generation(socket)?;
        if generation == self.generation {
            return Ok(false);
        }
        let mut digests = BTreeMap::new();
        for table in tables {
            digests.extend(read_digest(socket, table)?.map(|digest| (*table, digest)));
        }
        // A table that is still missing may have been written and removed again.
        let has_changed = digests.len() < tables.len() || digests != self.digests;
        self.generation = generation;
        self.digests = digests;
        Ok(has_changed)
    }
}

fn attributes_of(payload: &[u8]) -> &[u8] {
    payload.get(FAMILY_HEADER_LEN..).unwrap_or_default()
}

fn read_generation(socket: &Socket) -> io::Result<Option<Vec<u8>>> {
    let mut generation = None;
    exchange(socket, NFT_MSG_GETGEN, NLM_F_ACK, &INET_HEADER, |payload| {
        generation = attribute(attributes_of(payload), NFTA_GEN_ID).map(Vec::from);
    })?;
    Ok(generation)
}

/// Hashes a table's flags and handle, and the handles of its rules, which the kernel never reuses. Returns `None` if
/// the table does not exist.
fn read_digest(socket: &Socket, table: &str) -> io::Result<Option<u64>> {
    let request = request_for(table)?;
    let mut hasher = DefaultHasher::new();
    let result = exchange(socket, NFT_MSG_GETTABLE, NLM_F_ACK, &request, |payload| {
        hasher.write(attributes_of(payload));
    });
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        result => result?,
    }
    exchange(socket, NFT_MSG_GETRULE, NLM_F_DUMP, &request, |payload| {
        hasher.write(attribute(attributes_of(payload), NFTA_RULE_HANDLE).unwrap_or_default());
    })?;
    Ok(Some(hasher.finish()))
}

/// Returns the payload of a request that selects `table`.
fn request_for(table: &str) -> io::Result<Vec<u8>> {
    // The attribute has a header of four bytes, and the name ends with a zero.
    let attribute_len = u16::try_from(4 + table.len() + 1).map_err(io::Error::other)?;
    let mut request = Vec::from(INET_HEADER);
    request.extend(attribute_len.to_ne_bytes());
    request.extend(TABLE_NAME.to_ne_bytes());
    request.extend(table.as_bytes());
    request.resize((request.len() + 1).next_multiple_of(4), 0);
    Ok(request)
}
