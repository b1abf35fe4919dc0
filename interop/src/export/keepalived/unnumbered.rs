//! Exports `unnumbered` VIP groups without `vrrp.interface`. keepalived cannot advertise on a link without an address,
//! so their instances run on another link, and their addresses get `dev`.

use lvsmesh_core::kernel_target::Interfaces;
use lvsmesh_core::model::{Document, Vip};

use super::ExportContext;
use super::failover_sets::is_tracked_by;
use super::writer::Writer;

impl Writer {
    /// Returns one VIP group for each `vrrp_instance`, with the local name of the interface on which it advertises.
    pub(super) fn plan_instances(
        &mut self,
        document: &Document,
        context: &ExportContext,
    ) -> Vec<Vip> {
        let interfaces = Interfaces(context.agent.interfaces.clone());
        let numbered: Vec<&str> =
            context.numbered_interfaces.iter().map(|name| interfaces.local(name)).collect();
        // IPv6 adverts come from a link-local address.
        let can_advertise = |vip: &Vip| {
            !vip.unnumbered || vip.is_ipv6_only() || numbered.contains(&vip.interface.as_str())
        };
        let groups = interfaces.vips(&document.vips).into_iter().filter(|vip| !vip.is_routed());
        let groups = self.merge_virtual_routers(groups.collect());
        let (mut instances, unnumbered): (Vec<Vip>, Vec<Vip>) =
            groups.into_iter().partition(can_advertise);
        let links: Vec<Option<String>> = unnumbered
            .iter()
            .map(|vip| {
                let candidates =
                    self.advert_links(document, vip, &instances).chain(numbered.iter().copied());
                let is_numbered = |link: &String| unnumbered.iter().all(|it| it.interface != *link);
                candidates.map(str::to_owned).find(is_numbered)
            })
            .collect();
        for (vip, link) in unnumbered.into_iter().zip(links) {
            if let Some(link) = link {
                self.advertise_on(link, vip, &mut instances);
            } else {
                self.add_note(format!(
                    "VIP group {}: keepalived serves nothing unless {} has an address; add one, or export from the \
                     running fleet to advertise on another interface",
                    vip.name, vip.interface
                ));
                instances.push(vip);
            }
        }
        instances
    }

    /// Returns the links that could carry the adverts of `vip`. Those on which its set already depends come first.
    fn advert_links<'a>(
        &'a self,
        document: &'a Document,
        vip: &'a Vip,
        instances: &'a [Vip],
    ) -> impl Iterator<Item = &'a str> {
        let ipv4 = instances.iter().filter(|it| !it.is_ipv6_only());
        let (mut in_set, others): (Vec<&Vip>, Vec<&Vip>) =
            ipv4.partition(|it| it.failover_set == vip.failover_set);
        in_set.sort_by_key(|it| it.vrrp.vrid != vip.vrrp.vrid);
        // An import makes the link of keepalived's adverts a mandatory item.
        let tracked = self.agent_file.track.interface.values();
        let tracked = tracked
            .filter(|it| {
                it.mandatory == Some(true) && is_tracked_by(it, document, &vip.failover_set)
            })
            .filter_map(|it| it.interface.as_deref());
        let links = |groups: Vec<&'a Vip>| groups.into_iter().map(|it| it.interface.as_str());
        links(in_set).chain(tracked).chain(links(others))
    }

    /// Adds `vip` to the instance of its set that has its VRID on `link`, or else as a new instance on that link.
    fn advertise_on(&mut self, link: String, mut vip: Vip, instances: &mut Vec<Vip>) {
        if std::mem::take(&mut vip.vrrp.virtual_mac) {
            self.add_note(format!("VIP group {}: the virtual MAC is omitted", vip.name));
        }
        let has_vrid =
            |it: &Vip, vrid: u8| it.interface == link && it.vrrp.vrid == vrid && !it.is_ipv6_only();
        let has_scripts = self.has_notify_scripts(&vip);
        let host = instances
            .iter_mut()
            .find(|it| has_vrid(it, vip.vrrp.vrid) && it.failover_set == vip.failover_set);
        if let Some(host) = host.filter(|_| !has_scripts) {
            self.record_devices(&host.name, &vip);
            // Excluded addresses keep the instance's adverts equal to the fleet's.
            host.excluded +=
                if host.addresses.is_empty() { vip.excluded } else { vip.addresses.len() };
            host.addresses.extend(vip.addresses);
            host.prefixes.extend(vip.prefixes);
            host.labels.extend(vip.labels);
            host.routes.extend(vip.routes);
            host.rules.extend(vip.rules);
            return;
        }
        let mut vrids = (vip.vrrp.vrid..=u8::MAX).chain(1..vip.vrrp.vrid);
        let free_vrid = vrids.find(|vrid| !instances.iter().any(|it| has_vrid(it, *vrid)));
        vip.vrrp.vrid = free_vrid.unwrap_or(vip.vrrp.vrid);
        self.add_note(format!(
            "VIP group {}: advertised on {link}, which needs an address and a free VRID {}; stop all directors' \
             agents before you start keepalived",
            vip.name, vip.vrrp.vrid
        ));
        self.record_devices(&vip.name, &vip);
        instances.push(Vip { interface: link, ..vip });
    }
}
