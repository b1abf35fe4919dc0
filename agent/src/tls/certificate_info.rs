//! Summary of a node's certificate and trusted CAs, for display and for CA rotation.

use lvsmesh_proto::v1;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::fingerprint::Pin;

/// Maximum number of certificates followed from a node's certificate to its CA.
const MAX_CHAIN_LEN: usize = 8;

/// A CA that a node trusts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TrustedCa {
    pub pin: Pin,
    /// Subject of the CA certificate.
    pub name: String,
    /// Expiry time in Unix seconds.
    pub end: u64,
}

/// Summary of a node's certificate and its trusted CAs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CertificateInfo {
    /// Expiry time of the node's certificate in Unix seconds.
    pub end: u64,
    /// The trusted CA that issued the node's certificate.
    pub authority: Option<Pin>,
    pub trusts: Vec<TrustedCa>,
}

impl CertificateInfo {
    /// Builds the summary from a certificate chain (leaf first) and the trusted CA certificates, all DER.
    pub(crate) fn from_der(chain: &[impl AsRef<[u8]>], authorities: &[impl AsRef<[u8]>]) -> Self {
        let authorities: Vec<_> =
            authorities.iter().filter_map(|der| parse_certificate(der.as_ref())).collect();
        let chain: Vec<_> =
            chain.iter().filter_map(|der| parse_certificate(der.as_ref())).collect();
        let mut info = Self {
            end: chain.first().map_or(0, expiry_unix_secs),
            authority: None,
            trusts: authorities.iter().map(to_trusted_ca).collect(),
        };
        let mut last = chain.first();
        for _ in 0..MAX_CHAIN_LEN {
            let Some(certificate) = last else { break };
            let is_issuer = |authority: &&X509Certificate<'_>| has_signed(authority, certificate);
            if let Some(authority) = authorities.iter().find(is_issuer) {
                info.authority = Some(to_trusted_ca(authority).pin);
                break;
            }
            last = chain.iter().skip(1).find(is_issuer);
        }
        info
    }

    /// Whether the node trusts the CA with this pin.
    #[must_use]
    pub(crate) fn trusts(&self, pin: Pin) -> bool {
        self.trusts.iter().any(|ca| ca.pin == pin)
    }

    /// Converts to the API message, leaving the node's name empty.
    #[must_use]
    pub(crate) fn to_proto(&self) -> v1::NodeCertificate {
        let authority = |ca: &TrustedCa| v1::Authority {
            id: ca.pin.to_string(),
            name: ca.name.clone(),
            end_unix_ms: ca.end.saturating_mul(1000),
        };
        v1::NodeCertificate {
            authority: self.authority.map_or_default(|pin| pin.to_string()),
            end_unix_ms: self.end.saturating_mul(1000),
            trusts: self.trusts.iter().map(authority).collect(),
            ..v1::NodeCertificate::default()
        }
    }
}

fn parse_certificate(der: &[u8]) -> Option<X509Certificate<'_>> {
    X509Certificate::from_der(der).ok().map(|(_, certificate)| certificate)
}

fn expiry_unix_secs(certificate: &X509Certificate<'_>) -> u64 {
    u64::try_from(certificate.validity().not_after.timestamp()).unwrap_or(0)
}

fn to_trusted_ca(certificate: &X509Certificate<'_>) -> TrustedCa {
    TrustedCa {
        pin: Pin::of(certificate.public_key().raw),
        name: certificate.subject().to_string(),
        end: expiry_unix_secs(certificate),
    }
}

/// Whether `authority` issued `certificate`. Checks the signature too, because all CAs of a fleet have the same name.
fn has_signed(authority: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    authority.subject().as_raw() == certificate.issuer().as_raw()
        && certificate.verify_signature(Some(authority.public_key())).is_ok()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::KeyPair;
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject as _;

    use super::*;
    use crate::pki::issuer::{Issuer, Request, Subject};

    #[test]
    fn issuer_is_found_among_two_cas_with_the_same_name() {
        let der = |pem: &str| -> Vec<CertificateDer<'static>> {
            CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>().unwrap()
        };
        let (old, new) = (Issuer::generate("web").unwrap(), Issuer::generate("web").unwrap());
        let both = der(&format!("{}{}", old.certificate(), new.certificate()));
        let request = Request::write(&KeyPair::generate().unwrap()).unwrap();
        let request = Request::read(&request).unwrap();
        for issuer in [&old, &new] {
            // Reload the CA, as after a restart.
            let issuer = Issuer::from_pem(issuer.certificate(), &issuer.key()).unwrap();
            let subject = Subject { fleet: "web", name: "lvs-1" };
            let chain = issuer.sign_node(&request, subject, None, Duration::from_secs(60)).unwrap();
            let info = CertificateInfo::from_der(&der(&chain), &both);
            assert_eq!(info.authority, Some(issuer.pin()));
            assert!(info.trusts(old.pin()) && info.trusts(new.pin()));
            assert_eq!(info.to_proto().trusts[0].name, "CN=lvsmesh fleet web");
            let other = [old.pin(), new.pin()].into_iter().position(|pin| pin != issuer.pin());
            assert_eq!(
                CertificateInfo::from_der(
                    &der(&chain)[..1],
                    &both[other.unwrap()..=other.unwrap()]
                )
                .authority,
                None
            );
        }
    }
}
