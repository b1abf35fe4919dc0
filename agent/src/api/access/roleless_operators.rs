//! Logs the operators whose certificates name no role. An upgrade from cluster version 10 takes their admin rights.

use std::collections::BTreeSet;

use crate::tls::peer_identity::{Peer, PeerKind, names_role};

const MAX_NAMES: usize = 1000;

/// The operators who have been logged since the agent started.
#[derive(Debug, Default)]
pub(crate) struct RolelessOperators(BTreeSet<String>);

impl RolelessOperators {
    /// Logs the owner of a verified client certificate, if it is such an operator of `fleet`.
    pub(crate) fn warn_once(&mut self, fleet: &str, certificate: &[u8]) {
        let Ok(peer) = Peer::from_der(certificate) else { return };
        let is_operator = peer.fleet == fleet && peer.kind != PeerKind::Node;
        if is_operator
            && !names_role(certificate)
            && self.0.len() < MAX_NAMES
            && self.0.insert(peer.name.clone())
        {
            tracing::warn!(
                operator = peer.name,
                "this operator's certificate names no role, so from cluster version 11 it is a viewer's; for more \
                 rights, issue it again with a URI such as lvsmesh:role/admin"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use x509_parser::pem::Pem;

    use super::*;
    use crate::tls::credentials::tests::TestCa;

    #[test]
    fn only_operators_of_the_fleet_without_a_role_are_logged() {
        let authority = TestCa::new();
        let mut operators = RolelessOperators::default();
        let callers: [&[&str]; 4] = [
            &["spiffe://web/operator/ada"],
            &["spiffe://web/operator/bob", "lvsmesh:role/viewer"],
            &["spiffe://mail/operator/eve"],
            &["spiffe://web/node/lvs-1"],
        ];
        for uris in callers {
            let pem = std::fs::read(authority.issue("caller", uris, &[]).cert).unwrap();
            operators
                .warn_once("web", &Pem::iter_from_buffer(&pem).next().unwrap().unwrap().contents);
        }
        assert_eq!(operators.0, BTreeSet::from(["ada".to_owned()]));
    }
}
