//! Notes for the keys that lvsmesh implements with nftables rules, which no export contains.

use lvsmesh_core::model::{Document, Service};

pub(super) fn source_nat_note(service: &Service) -> String {
    format!(
        "service {}: `source_nat` is exported as plain NAT; set net.ipv4.vs.conntrack=1 and add a masquerade rule",
        service.name
    )
}

pub(super) fn notrack_note(document: &Document) -> Option<String> {
    let note =
        "`fleet.ipvs.notrack` is not exported; add a `notrack` rule for the VIPs to the firewall";
    document.fleet.ipvs.notrack.then(|| note.to_owned())
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::model::{Forwarding, Pool, RealServer, Vip};

    use super::*;
    use crate::export::{ipvsadm, keepalived};

    #[test]
    fn exports_name_the_keys_that_need_firewall_rules() {
        let service = Service::new("web", "web", 80, "web");
        let mut document = Document {
            vips: vec![Vip::new("web", "eth0", 1, vec![[192, 0, 2, 1].into()])],
            pools: vec![Pool::new("web", vec![RealServer::new([10, 0, 0, 3].into(), 80, 1)])],
            services: vec![Service { forwarding: Forwarding::Nat, source_nat: true, ..service }],
            ..Document::default()
        };
        document.fleet.ipvs.notrack = true;
        let context = keepalived::ExportContext::default();
        for exported in [keepalived::export(&document, None, &context), ipvsadm::export(&document)]
        {
            let notes = exported.notes.join("\n");
            assert!(
                notes.contains("`source_nat`") && notes.contains("`fleet.ipvs.notrack`"),
                "{notes}"
            );
        }
    }
}
