//! Rules for VIP groups that have the same VRID on the same advert interface. `trials.rs` has the rule for `trial`.

use std::collections::BTreeMap;

use super::grammar::Findings;
use super::vip::max_advertised;
use crate::model::Vip;
use crate::vrrp::Advert;

/// The groups of one virtual router that have been validated.
struct Router {
    last_index: usize,
    address_count: usize,
}

/// The virtual routers by advert interface, VRID and IP version. IPv4 and IPv6 have separate VRID spaces (RFC 9568
/// §1.4).
#[derive(Default)]
pub(super) struct VirtualRouters<'a>(BTreeMap<(&'a str, u8, bool), Router>);

impl<'a> VirtualRouters<'a> {
    /// Validates `vips[index]` against the groups of earlier calls.
    pub(super) fn validate(&mut self, vips: &'a [Vip], index: usize, findings: &mut Findings) {
        let vip = &vips[index];
        let key = (vip.advert_interface(), vip.vrrp.vrid, vip.is_ipv6_only());
        let earlier_count = self.0.get(&key).map_or(0, |router| router.address_count);
        let address_count = earlier_count + Advert::from_vip(vip).addresses.len();
        let Some(earlier) = self.0.insert(key, Router { last_index: index, address_count }) else {
            return;
        };
        let (other_index, other) = (earlier.last_index, &vips[earlier.last_index]);
        let in_both = |key: &str| [other_index, index].map(|it| format!("vips[{it}].{key}"));
        let identity = ["interface", "vrrp.interface", "vrrp.vrid"].map(in_both).concat();
        if vip.vrrp.interface.is_none() || other.vrrp.interface.is_none() {
            let message =
                format!("VRID {} on {} is already used by vips[{other_index}]", key.1, key.0);
            let hint = if vip.vrrp.interface == other.vrrp.interface {
                "give each VIP group of an interface its own VRID"
            } else {
                "use another VRID, or set `vrrp.interface` in both groups to make them one virtual router"
            };
            findings
                .add(format!("vips[{index}].vrrp.vrid"), message)
                .hint(hint)
                .depends_on(identity);
            return;
        }
        let differences = [
            ("vrrp", vip.vrrp != other.vrrp),
            ("failover_set", vip.failover_set != other.failover_set),
        ];
        for (key, _) in differences.into_iter().filter(|(_, differs)| *differs) {
            let message = format!(
                "differs from that of vips[{other_index}], which is the same virtual router"
            );
            findings
                .add(format!("vips[{index}].{key}"), message)
                .hint("change both groups at once, for example with `lvsctl edit`, or use another VRID")
                .depends_on(identity.clone())
                .depends_on(in_both(key));
        }
        let max = max_advertised(vip.is_ipv6_only());
        if address_count > max && earlier_count <= max {
            findings
                .add(
                    format!("vips[{index}].addresses"),
                    format!("the virtual router would advertise {address_count} addresses: expected at most {max}"),
                )
                .hint("move some to `excluded`")
                .depends_on(identity);
        }
    }
}
