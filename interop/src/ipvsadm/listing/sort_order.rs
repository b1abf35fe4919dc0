//! The order in which ipvsadm lists services and real servers.

use std::cmp::Ordering;
use std::net::IpAddr;

use lvsmesh_proto::v1::ListIpvsResponse;
use lvsmesh_proto::v1::{IpvsDestination, IpvsService};

/// Compares like `ipvs_cmp_services` in ipvsadm's libipvs: by mark, family, protocol, address and port.
pub(super) fn compare_services(a: &IpvsService, b: &IpvsService) -> Ordering {
    compare_wrapping(a.mark, b.mark)
        .then(a.ipv6.cmp(&b.ipv6))
        .then(a.protocol.cmp(&b.protocol))
        .then_with(|| compare_addresses(&a.address, &b.address))
        .then(a.port.cmp(&b.port))
}

/// Compares like `ipvs_cmp_dests` in ipvsadm's libipvs: by address and port.
pub(super) fn compare_destinations(a: &IpvsDestination, b: &IpvsDestination) -> Ordering {
    compare_addresses(&a.address, &b.address).then(a.port.cmp(&b.port))
}

fn compare_addresses(a: &str, b: &str) -> Ordering {
    let words = |text: &str| -> Vec<u32> {
        match text.parse::<IpAddr>() {
            Ok(IpAddr::V4(address)) => vec![address.to_bits()],
            Ok(IpAddr::V6(address)) => {
                let octets = address.octets();
                let (words, _) = octets.as_chunks::<4>();
                words.iter().map(|word| u32::from_be_bytes(*word)).collect()
            }
            Err(_) => vec![],
        }
    };
    let (a, b) = (words(a), words(b));
    a.len().cmp(&b.len()).then_with(|| {
        a.iter()
            .zip(&b)
            .map(|(a, b)| compare_wrapping(*a, *b))
            .find(|order| order.is_ne())
            .unwrap_or(Ordering::Equal)
    })
}

/// Compares like ipvsadm, by the sign of the wrapping difference. If two numbers are more than 2^31 apart, the larger
/// one comes first: 192.168.0.1 sorts before 10.0.0.1.
fn compare_wrapping(a: u32, b: u32) -> Ordering {
    a.wrapping_sub(b).cast_signed().cmp(&0)
}

/// Sorts like glibc's `qsort`. The standard library's sorts may panic, because ipvsadm's order is not transitive.
pub(super) fn merge_sort<T>(items: &[T], compare: fn(&T, &T) -> Ordering) -> Vec<&T> {
    if items.len() < 2 {
        return items.iter().collect();
    }
    let (left, right) = items.split_at(items.len() / 2);
    let (left, right) = (merge_sort(left, compare), merge_sort(right, compare));
    let (mut left, mut right) = (left.into_iter().peekable(), right.into_iter().peekable());
    let mut merged = Vec::with_capacity(items.len());
    while let (Some(a), Some(b)) = (left.peek(), right.peek()) {
        merged.extend(if compare(a, b).is_le() { left.next() } else { right.next() });
    }
    merged.extend(left);
    merged.extend(right);
    merged
}

/// Returns a copy of the table with its services and destinations in ipvsadm's order.
#[must_use]
pub fn in_order(table: &ListIpvsResponse) -> ListIpvsResponse {
    let mut sorted = table.clone();
    sorted.services = merge_sort(&table.services, compare_services).into_iter().cloned().collect();
    for service in &mut sorted.services {
        let destinations = merge_sort(&service.destinations, compare_destinations);
        service.destinations = destinations.into_iter().cloned().collect();
    }
    sorted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn structured_listing_has_the_order_of_the_text_for_scattered_marks() {
        let service = |index: u32| IpvsService {
            mark: index.wrapping_mul(2_654_435_761),
            ..IpvsService::default()
        };
        let services = Vec::from_iter((1..=200).map(service));
        let table = ListIpvsResponse { services, ..ListIpvsResponse::default() };
        let as_text = merge_sort(&table.services, compare_services);
        assert_eq!(Vec::from_iter(&in_order(&table).services), as_text);
    }
}
