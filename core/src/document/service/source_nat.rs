//! A service's `source_nat` key.

use crate::document::grammar::Findings;
use crate::model::{Document, Forwarding, Service};

pub(super) fn validate(
    path: &str,
    service: &Service,
    document: &Document,
    findings: &mut Findings,
) {
    if !service.source_nat {
        return;
    }
    let key_path = format!("{path}.source_nat");
    if service.forwarding != Forwarding::Nat {
        findings
            .add(key_path, "source NAT requires `forwarding: nat`")
            .hint("remove it, or set `forwarding: nat`")
            .depends_on([format!("{path}.forwarding")]);
        return;
    }
    if service.gateway.is_some() {
        findings
            .add(format!("{path}.gateway"), "has no effect with `source_nat`")
            .hint("remove one of them");
    }
    // IPVS does not update the connection tracking entry of such a packet (`ip_vs_update_conntrack`).
    if service.one_packet {
        findings
            .add(key_path.clone(), "replies to one-packet scheduling cannot be translated back")
            .hint("remove `one_packet`, or use `gateway` instead");
    }
    if document.fleet.ipvs.sysctls.values.get("conntrack") == Some(&0) {
        findings
            .add(key_path, "source NAT requires the IPVS sysctl `conntrack`, which is set to 0")
            .hint("remove `conntrack` from `fleet.ipvs.sysctls.values`");
    }
}
