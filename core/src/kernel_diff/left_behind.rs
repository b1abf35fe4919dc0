//! Names the kernel objects that a teardown leaves to other programs (ADR 0007).

use super::diff::addresses_and_sysctls::{
    hides_found_address, hides_other_copy, loopback_addresses,
};
use super::{LOOPBACK, Observed, Owned};

/// Maximum number of objects that one line names.
const MAX_NAMED: usize = 16;

/// Returns one line for each kind of object that [`teardown`](super::teardown) leaves although lvsmesh has used it.
#[must_use]
pub fn left_behind(observed: &Observed, owned: &Owned) -> Vec<String> {
    let mut lines = Vec::new();
    let exists = |key: &&_| observed.table.as_ref().is_some_and(|table| table.contains_key(key));
    if let Some(services) = list(owned.found.services.iter().filter(exists)) {
        lines.push(format!(
            "left in the IPVS table, for the VRRP daemon that created them: {services}"
        ));
    }
    let on_loopback = loopback_addresses(observed);
    if let Some(vips) = list(owned.found.addresses.iter().filter(|it| on_loopback.contains_key(it)))
    {
        lines.push(format!(
            "left on {LOOPBACK}, because another program had put them there first: {vips}; if nothing needs them, \
             remove them with `ip address del`"
        ));
    }
    if hides_found_address(observed, owned) || hides_other_copy(observed, owned) {
        lines.push(
            "left raised, because they hide a VIP that stays: arp_ignore and arp_announce"
                .to_owned(),
        );
    }
    lines
}

fn list(mut objects: impl Iterator<Item = impl ToString>) -> Option<String> {
    let mut names: Vec<String> =
        objects.by_ref().take(MAX_NAMED).map(|it| it.to_string()).collect();
    match objects.count() {
        0 => {}
        more => names.push(format!("and {more} more")),
    }
    (!names.is_empty()).then(|| names.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kernel_diff::Address;

    #[test]
    fn found_vip_is_named_while_it_is_on_the_loopback_interface() {
        let address = [192, 0, 2, 100].into();
        let mut owned = Owned::default();
        owned.found.addresses.insert(address);
        let mut observed = Observed::default();
        let names_vip =
            |observed: &Observed| left_behind(observed, &owned).concat().contains("192.0.2.100");
        assert!(!names_vip(&observed));
        observed.addresses.insert(Address {
            interface: LOOPBACK.to_owned(),
            address,
            prefix: 32,
            marked: false,
        });
        assert!(names_vip(&observed));
    }
}
