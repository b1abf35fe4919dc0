//! Remembers the operators who have connected with a certificate that names no role, since the agent started.

use std::collections::BTreeSet;

use tokio::sync::watch;

use crate::tls::peer_identity::{Peer, PeerKind, names_role};

const MAX_NAMES: usize = 32;

#[derive(Clone, Debug, Default)]
pub(crate) struct RolelessOperators(watch::Sender<BTreeSet<String>>);

impl RolelessOperators {
    /// Records the owner of a verified client certificate, if it is such an operator of `fleet`.
    pub(crate) fn record(&self, fleet: &str, certificate: &[u8]) {
        let Ok(peer) = Peer::from_der(certificate) else { return };
        let is_operator = peer.fleet == fleet && peer.kind != PeerKind::Node;
        if is_operator && !names_role(certificate) {
            self.0.send_if_modified(|names| names.len() < MAX_NAMES && names.insert(peer.name));
        }
    }

    pub(super) fn names(&self) -> BTreeSet<String> {
        self.0.borrow().clone()
    }
}

#[cfg(test)]
mod tests {
    use x509_parser::pem::Pem;

    use super::*;
    use crate::tls::credentials::tests::TestCa;

    #[test]
    fn only_operators_of_the_fleet_without_a_role_are_recorded() {
        let (authority, operators) = (TestCa::new(), RolelessOperators::default());
        let callers: [&[&str]; 4] = [
            &["spiffe://web/operator/ada"],
            &["spiffe://web/operator/bob", "lvsmesh:role/viewer"],
            &["spiffe://mail/operator/eve"],
            &["spiffe://web/node/lvs-1"],
        ];
        for uris in callers {
            let pem = std::fs::read(authority.issue("caller", uris, &[]).cert).unwrap();
            operators.record("web", &Pem::iter_from_buffer(&pem).next().unwrap().unwrap().contents);
        }
        assert_eq!(operators.names(), BTreeSet::from(["ada".to_owned()]));
    }
}
