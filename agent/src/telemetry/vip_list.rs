//! Formats VIP groups for log lines. The output is bounded, because the lease thread logs it.

use lvsmesh_core::model::Vip;

const MAX_LISTED_ITEMS: usize = 16;

/// Formats a group's addresses, such as `192.0.2.100, 192.0.2.101`.
pub(crate) fn format_addresses(vip: &Vip) -> String {
    join_bounded(vip.addresses.iter(), ToString::to_string)
}

/// Formats groups with their addresses, such as `db (192.0.2.99), www (192.0.2.100, 192.0.2.101)`.
pub(crate) fn format_vips<'a>(vips: impl Iterator<Item = &'a Vip>) -> String {
    join_bounded(vips, |vip| match vip.addresses.is_empty() {
        true => vip.name.clone(),
        false => format!("{} ({})", vip.name, format_addresses(vip)),
    })
}

fn join_bounded<T>(mut items: impl Iterator<Item = T>, to_text: impl Fn(T) -> String) -> String {
    let listed: Vec<String> = items.by_ref().take(MAX_LISTED_ITEMS).map(to_text).collect();
    match items.count() {
        0 => listed.join(", "),
        more => format!("{} and {more} more", listed.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;

    fn group(name: &str, address_count: u8) -> Vip {
        let addresses = (1..=address_count).map(|last| IpAddr::from([192, 0, 2, last]));
        Vip::new(name, "eth0", 51, addresses.collect())
    }

    #[test]
    fn groups_are_listed_with_their_addresses_up_to_a_limit() {
        let groups = [group("www", 2), group("cloud", 0)];
        assert_eq!(format_vips(groups.iter()), "www (192.0.2.1, 192.0.2.2), cloud");
        assert!(format_addresses(&group("www", 20)).ends_with(", 192.0.2.16 and 4 more"));
    }
}
