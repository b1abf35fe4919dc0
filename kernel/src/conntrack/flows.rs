//! Deletes the connection tracking entries of UDP flows that began before their source NAT rule.
//!
//! The kernel decides on a translation at a flow's first packet, and each further packet renews the entry. A client
//! that keeps sending from one port would therefore never get a reply. Translated entries stay, because deleting them
//! would change the ports of working flows.

use std::io;
use std::net::IpAddr;

use libc::NETLINK_NETFILTER;
use lvsmesh_core::kernel_diff::{ConntrackRules, Selector, SourceNatRule};
use lvsmesh_core::model::Protocol;
use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP};
use netlink_sys::Socket;

use crate::nfnetlink::{FAMILY_HEADER_LEN, attribute, exchange};

// <linux/netfilter/nfnetlink_conntrack.h>
const GET: u16 = 0x101;
const DELETE: u16 = 0x102;
const CTA_TUPLE_ORIG: u16 = 1;
const CTA_STATUS: u16 = 3;
const CTA_TUPLE_IP: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
const CTA_IP_V4_DST: u16 = 2;
const CTA_IP_V6_DST: u16 = 4;
const CTA_PROTO_NUM: u16 = 1;
const CTA_PROTO_DST_PORT: u16 = 3;

/// `IPS_SRC_NAT` and `IPS_DST_NAT`. IPVS does not set the second, so such an entry belongs to another program.
const TRANSLATED: u32 = 0x30;
const UDP: u8 = 17;

/// Deletes the untranslated UDP entries that `rules` select, on a new thread, because a large table takes seconds to
/// read. The thread is in the caller's network namespace.
pub(crate) fn delete_untranslated_in_background(rules: &ConntrackRules) {
    let is_for_udp = |rule: &&SourceNatRule| {
        matches!(rule.selector, Selector::Ports(Protocol::Udp, _) | Selector::Mark(_))
    };
    let rules: Vec<SourceNatRule> = rules.source_nat.iter().filter(is_for_udp).cloned().collect();
    if rules.is_empty() {
        return;
    }
    let warn = |error: io::Error| {
        tracing::warn!(%error, "cannot reset UDP flows for source NAT; clients that were already sending get no replies");
    };
    let work = move || match delete_untranslated(&rules) {
        Ok(0) => {}
        Ok(flows) => {
            tracing::info!(flows, "reset the UDP flows that began before their source NAT rule");
        }
        Err(error) => warn(error),
    };
    if let Err(error) = std::thread::Builder::new().name("conntrack".to_owned()).spawn(work) {
        warn(error);
    }
}

fn delete_untranslated(rules: &[SourceNatRule]) -> io::Result<usize> {
    let is_selected = |(address, port): (IpAddr, u16)| {
        rules.iter().filter(|rule| rule.address == address).any(|rule| match &rule.selector {
            Selector::Ports(_, ranges) => {
                ranges.iter().any(|it| (it.first..=it.last).contains(&port))
            }
            Selector::Mark(_) => true,
        })
    };
    let socket = Socket::new(NETLINK_NETFILTER)?;
    let mut entries = Vec::new();
    exchange(&socket, GET, NLM_F_DUMP, &[0; FAMILY_HEADER_LEN], |entry| {
        if untranslated_udp_destination(entry).is_some_and(is_selected) {
            entries.push(entry.to_vec());
        }
    })?;
    // A listed entry has its tuple, zone and ID, so it selects only itself.
    for entry in &entries {
        match exchange(&socket, DELETE, NLM_F_ACK, entry, |_| {}) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            outcome => outcome?,
        }
    }
    Ok(entries.len())
}

/// Returns the address and port that the client of a listed entry has sent to.
fn untranslated_udp_destination(entry: &[u8]) -> Option<(IpAddr, u16)> {
    let attributes = entry.get(FAMILY_HEADER_LEN..)?;
    let status = u32::from_be_bytes(attribute(attributes, CTA_STATUS)?.try_into().ok()?);
    let tuple = attribute(attributes, CTA_TUPLE_ORIG)?;
    let transport = attribute(tuple, CTA_TUPLE_PROTO)?;
    if status & TRANSLATED != 0 || attribute(transport, CTA_PROTO_NUM)? != [UDP] {
        return None;
    }
    let addresses = attribute(tuple, CTA_TUPLE_IP)?;
    let address = match attribute(addresses, CTA_IP_V4_DST) {
        Some(octets) => IpAddr::from(<[u8; 4]>::try_from(octets).ok()?),
        None => IpAddr::from(<[u8; 16]>::try_from(attribute(addresses, CTA_IP_V6_DST)?).ok()?),
    };
    Some((address, u16::from_be_bytes(attribute(transport, CTA_PROTO_DST_PORT)?.try_into().ok()?)))
}
