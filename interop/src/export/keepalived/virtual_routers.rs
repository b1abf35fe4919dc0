//! Exports the VIP groups of one virtual router as one `vrrp_instance`, whose addresses have `dev`.

use lvsmesh_core::model::Vip;

use super::writer::Writer;

impl Writer {
    /// Replaces the groups that have `vrrp.interface` with one group for each virtual router, on that interface.
    pub(super) fn merge_virtual_routers(&mut self, groups: Vec<Vip>) -> Vec<Vip> {
        let router_of =
            |vip: &Vip| Some((vip.vrrp.interface.clone()?, vip.vrrp.vrid, vip.is_ipv6_only()));
        let mut routers: Vec<Vec<Vip>> = Vec::new();
        for vip in groups {
            let router = router_of(&vip);
            match routers.iter_mut().find(|it| router.is_some() && router_of(&it[0]) == router) {
                Some(members) => members.push(vip),
                None => routers.push(vec![vip]),
            }
        }
        routers.iter().filter_map(|members| self.merge_members(members)).collect()
    }

    fn merge_members(&mut self, members: &[Vip]) -> Option<Vip> {
        // The instance gets the name and the notify scripts of this group.
        let main = members.iter().min_by_key(|vip| {
            (!self.has_notify_scripts(vip), vip.interface != vip.advert_interface())
        })?;
        let Some(interface) = main.vrrp.interface.clone() else { return Some(main.clone()) };
        let mut merged = Vip {
            interface,
            unnumbered: false,
            addresses: Vec::new(),
            labels: members.iter().flat_map(|vip| vip.labels.clone()).collect(),
            prefixes: members.iter().flat_map(|vip| vip.prefixes.clone()).collect(),
            routes: members.iter().flat_map(|vip| vip.routes.clone()).collect(),
            rules: members.iter().flat_map(|vip| vip.rules.clone()).collect(),
            ..main.clone()
        };
        let advertised = Vec::from_iter(members.iter().flat_map(Vip::advertised));
        for address in
            advertised.iter().copied().chain(members.iter().flat_map(|vip| &vip.addresses))
        {
            if !merged.addresses.contains(address) {
                merged.addresses.push(*address);
            }
        }
        merged.excluded = merged.addresses.iter().filter(|it| !advertised.contains(it)).count();
        for vip in members {
            self.record_devices(&main.name, vip);
            if vip.name != main.name && self.has_notify_scripts(vip) {
                self.add_note(format!(
                    "VIP group {}: its notify scripts are omitted, because it is in the instance of {}",
                    vip.name, main.name
                ));
            }
        }
        Some(merged)
    }

    pub(super) fn has_notify_scripts(&self, vip: &Vip) -> bool {
        self.agent_file.notify.script.values().any(|it| it.vip.as_ref() == Some(&vip.name))
    }

    /// Records that the addresses of `vip` are written in the instance of the group `instance`.
    pub(super) fn record_devices(&mut self, instance: &str, vip: &Vip) {
        for address in &vip.addresses {
            let devices = self.address_devices.entry((instance.to_owned(), *address)).or_default();
            devices.push(vip.interface.clone());
        }
    }
}
