//! Recognises a network that answers every ARP request, on which a probe never finds a VIP free.
//!
//! `probe: false` is the remedy there, but elsewhere it would give the VIP a second user. So it is suggested only if
//! the MAC address that answers for the VIP also answers for another director.

use std::collections::BTreeMap;
use std::net::IpAddr;

use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::packet::arp::Mac;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::{CHECK_INTERVAL, Prober};
use crate::fleet::handle::FleetHandle;
use crate::fleet::reports::member_interfaces::MemberInterfaces;

/// The ARP cache of this thread's network namespace.
const ARP_CACHE: &str = "/proc/thread-self/net/arp";

pub(super) async fn monitor(prober: &Prober) {
    let fleet = &prober.fleet;
    loop {
        let occupants = fleet.lease.status.borrow().by_group(|it| it.occupant);
        let mut lines = Vec::new();
        if !occupants.is_empty()
            && let Ok(Ok(cache)) = spawn_blocking(|| std::fs::read_to_string(ARP_CACHE)).await
        {
            lines = warnings(&occupants, &other_directors(fleet).await, &cache);
        }
        prober.readiness.send_if_modified(|readiness| {
            std::mem::replace(&mut readiness.answering_network, lines.clone()) != lines
        });
        sleep(CHECK_INTERVAL).await;
    }
}

/// Returns the names of the other voting directors, by each of their addresses.
async fn other_directors(fleet: &FleetHandle) -> BTreeMap<IpAddr, String> {
    let state = fleet.applied_state();
    let (_, responses) = fleet.query_voters().await;
    let mut names = BTreeMap::new();
    for (member, interfaces) in MemberInterfaces::new(&state, &responses).iter() {
        if member.is_director() && member.id != fleet.identity.id {
            let addresses = interfaces.iter().flat_map(|interface| &interface.addresses);
            names.extend(addresses.map(|address| (address.addr(), member.name.clone())));
        }
    }
    names
}

/// Returns a warning for each VIP group whose occupant has the address of one of `directors` in `arp_cache`.
fn warnings(
    occupants: &BTreeMap<String, Mac>,
    directors: &BTreeMap<IpAddr, String>,
    arp_cache: &str,
) -> Vec<NodeFault> {
    let warning = |(group, occupant): (&String, &Mac)| {
        let entries = arp_cache.lines().filter_map(parse_entry);
        let mut answered = entries.filter(|(_, mac)| mac == occupant);
        let director = answered.find_map(|(address, _)| directors.get(&address))?;
        Some(node_fault!(
            NetworkAnswersAll(group, director),
            "vips/{group}: the MAC address that answers for the VIP also answers for {director}, so the network \
             probably answers every ARP request; if no other machine has the VIP, run \
             `lvsctl vip set {group} probe=false`"
        ))
    };
    occupants.iter().filter_map(warning).collect()
}

/// Parses a line of the ARP cache: address, hardware type, flags, MAC address and more.
fn parse_entry(line: &str) -> Option<(IpAddr, Mac)> {
    let mut fields = line.split_whitespace();
    let address = fields.next()?.parse().ok()?;
    let bytes = fields.nth(2)?.split(':').map(|byte| u8::from_str_radix(byte, 16).ok());
    Some((address, bytes.collect::<Option<Vec<u8>>>()?.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use lvsmesh_core::node_fault::sentences;

    #[test]
    fn key_is_suggested_only_if_the_occupant_answers_for_another_director() {
        let occupants = [("www".to_owned(), [0x12, 0x34, 0x56, 0x78, 0x9a, 0xbc])].into();
        let directors = [(IpAddr::from([192, 0, 2, 102]), "lvs-2".to_owned())].into();
        let warnings_with = |address: &str, mac: &str| {
            let header = "IP address  HW type  Flags  HW address  Mask  Device";
            let cache = format!("{header}\n{address}  0x1  0x2  {mac}  *  eth0\n");
            sentences(&warnings(&occupants, &directors, &cache)).concat()
        };
        assert!(warnings_with("192.0.2.102", "12:34:56:78:9a:bc").contains("set www probe=false"));
        assert_eq!(warnings_with("192.0.2.102", "02:00:00:00:00:02"), "");
        assert_eq!(warnings_with("192.0.2.1", "12:34:56:78:9a:bc"), "");
    }
}
