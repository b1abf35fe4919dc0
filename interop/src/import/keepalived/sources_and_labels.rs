//! Adds the directors' advert sources and address labels to the finished VIP groups. Whether they are valid depends on
//! how the addresses were grouped, and an invalid one must not cost the group.

use std::net::IpAddr;

use lvsmesh_core::document::faults;
use lvsmesh_core::kernel_target::Interfaces;
use lvsmesh_core::model::{Attach, Document, Vip};

use super::interpret::{DirectorConfig, VrrpInstance};
use crate::import::report::Report;
use crate::import::statement_results::Outcomes;

/// Collects each director's `mcast_src_ip` or `unicast_src_ip` in `vrrp.sources`.
pub(super) fn add_advert_sources(
    directors: &[DirectorConfig],
    document: &mut Document,
    outcomes: &mut Outcomes,
    report: &mut Report,
) {
    for instance in directors.iter().flat_map(|director| &director.instances) {
        let Some((source, id)) = instance.advert_source else { continue };
        let result = add_advert_source(source, instance, &mut document.vips);
        if let Err(reason) = result {
            outcomes.mark_changed(
                id,
                format!("ignored, so adverts come from the interface's first address: {reason}"),
            );
        }
    }
    // A single file describes only one of at least two directors.
    let incomplete = 1..directors.len().max(2);
    for vip in document.vips.iter().filter(|vip| incomplete.contains(&vip.vrrp.sources.len())) {
        report.remark(format!(
            "{}: add the other directors' addresses to `vrrp.sources`; a director without one sends adverts from \
             the interface's first address, and warns",
            vip.name
        ));
    }
}

/// Adds `source` to the groups whose adverts replace those of `instance`, or returns why it cannot.
fn add_advert_source(
    source: IpAddr,
    instance: &VrrpInstance,
    vips: &mut [Vip],
) -> Result<(), String> {
    if vips.iter().any(|vip| vip.addresses.contains(&source)) {
        return Err(format!("{source} is a VIP"));
    }
    let mut result = Err("no VIP group is advertised on this instance's interface".to_owned());
    for vip in vips.iter_mut().filter(|vip| is_advertised_by(instance, vip)) {
        let mut changed = vip.clone();
        if !changed.vrrp.sources.contains(&source) {
            changed.vrrp.sources.push(source);
        }
        let trial = Document { vips: vec![changed.clone()], ..Document::default() };
        let mut faults = faults(&trial).into_iter();
        match faults.find(|fault| fault.path.starts_with("vips[0].vrrp.sources")) {
            Some(fault) => result = result.map_err(|_| fault.message),
            None => (*vip, result) = (changed, Ok(())),
        }
    }
    result
}

/// Whether `vip` was built from addresses of the instance, and is advertised on the instance's own interface.
fn is_advertised_by(instance: &VrrpInstance, vip: &Vip) -> bool {
    if instance.addresses.is_empty() {
        return vip.addresses.is_empty() && vip.vrrp.vrid == instance.vrrp.vrid;
    }
    // Another group may have the same link-local address.
    let is_same = |address: IpAddr| {
        vip.addresses.contains(&address)
            && (vip.scoped(address).1.is_none()
                || (vip.served().next().is_none() && vip.vrrp.vrid == instance.vrrp.vrid))
    };
    let mut lines = instance.addresses.iter();
    lines.any(|it| (it.interface.is_none() || vip.vrrp.interface.is_some()) && is_same(it.address))
}

/// Collects the address labels in `labels`. Where the files differ, the first label is used.
pub(super) fn add_labels(
    directors: &[DirectorConfig],
    document: &mut Document,
    outcomes: &mut Outcomes,
    report: &mut Report,
) {
    for instance in directors.iter().flat_map(|director| &director.instances) {
        for line in &instance.addresses {
            let (Some(label), address) = (&line.label, line.address) else { continue };
            let Some(vip) = document.vips.iter_mut().find(|vip| vip.addresses.contains(&address))
            else {
                continue;
            };
            // The document has the first file's interface names.
            let interface = line.interface.as_ref().unwrap_or(&instance.interface);
            let renamed =
                Interfaces([(interface.clone(), vip.interface.clone())].into()).local_label(label);
            let reason = match vip.label(address) {
                Some(first) if first == renamed => continue,
                Some(first) => format!("{address} already has the label {first}"),
                None if vip.vrrp.virtual_mac => {
                    format!("{address} has a virtual MAC in another file")
                }
                None => {
                    vip.labels.push((address, renamed));
                    continue;
                }
            };
            let note = format!("label {label} is ignored: {reason}");
            report.remark(note.clone());
            outcomes.mark_changed(line.statement_id, note);
        }
    }
    for vip in &mut document.vips {
        if !vip.labels.is_empty() && vip.attach != Attach::Address {
            vip.attach = Attach::Address;
            report.remark(format!(
                "{}: address labels need `attach: address`; if nothing depends on them, remove `labels` and \
                 `attach` to get the default, which fences a hung holder without the egress filter",
                vip.name
            ));
        }
    }
}
