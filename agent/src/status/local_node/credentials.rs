//! This node's certificate and lease keys, as its status reports them.

use std::time::SystemTime;

use lvsmesh_core::node_fault::FaultKind;
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_proto::internal::v1::Ends;
use lvsmesh_proto::v1;

use super::LocalNode;
use crate::fleet::reports::member_report::MemberReport;
use crate::pki::key_store::KeyStore;

impl LocalNode {
    pub(super) fn fill_credentials(&self, response: &mut MemberReport) {
        response.certificate = self.certificate_status();
        response.lease_keys = self.lease_keyring.in_force();
        response.ending = self.certificate_expiry();
    }

    /// Returns the warning about certificates that expire soon.
    pub(super) fn certificate_expiry_warning(&self) -> Option<NodeFault> {
        let warning = self.credentials.as_ref()?.warning(SystemTime::now())?;
        Some(NodeFault::from_error(FaultKind::CertificateExpiry, warning))
    }

    /// Returns the upcoming certificate expiry, which the leader records as an event.
    fn certificate_expiry(&self) -> Option<Ends> {
        let credentials = self.credentials.as_ref()?;
        let warning = credentials.warning(SystemTime::now())?;
        let end_unix_ms = credentials.expiry().at.saturating_mul(1000);
        Some(Ends { node: 0, end_unix_ms, what: warning })
    }

    /// Describes this node's certificate, the CAs that it trusts, and the CA keys that it has.
    fn certificate_status(&self) -> Option<v1::NodeCertificate> {
        let summary = self.credentials.as_ref()?.certificate_info();
        let issuers = self.key_store.as_ref().map_or_default(KeyStore::issuers);
        Some(v1::NodeCertificate {
            node: self.identity.name.clone(),
            keys: issuers.iter().map(|issuer| issuer.pin().to_string()).collect(),
            ..summary.to_proto()
        })
    }
}
