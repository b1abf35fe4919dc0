//! What a node's certificates say of themselves: for people, and for the replacement of the authority.

use lvsmesh_proto::v1;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::fingerprint::Pin;

/// As many certificates may stand between a node's and its authority's.
const LONGEST_CHAIN: usize = 8;

/// One authority that a node trusts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Known {
    pub pin: Pin,
    /// As its certificate says.
    pub name: String,
    /// When it ends, in seconds since 1970.
    pub end: u64,
}

/// What a node shows and whom it trusts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertificateInfo {
    /// When its certificate ends, in seconds since 1970.
    pub end: u64,
    /// Which of those that it trusts has signed it.
    pub authority: Option<Pin>,
    pub trusts: Vec<Known>,
}

impl CertificateInfo {
    /// Of a certificate with those between it and its authority, and of the authorities; DER.
    pub(crate) fn of(chain: &[impl AsRef<[u8]>], authorities: &[impl AsRef<[u8]>]) -> Self {
        let authorities: Vec<_> = authorities.iter().filter_map(|der| read(der.as_ref())).collect();
        let chain: Vec<_> = chain.iter().filter_map(|der| read(der.as_ref())).collect();
        let mut shown = Self {
            end: chain.first().map_or(0, end),
            authority: None,
            trusts: authorities.iter().map(known).collect(),
        };
        let mut last = chain.first();
        for _ in 0..LONGEST_CHAIN {
            let Some(certificate) = last else { break };
            let signed = |authority: &&X509Certificate<'_>| has_signed(authority, certificate);
            if let Some(authority) = authorities.iter().find(signed) {
                shown.authority = Some(known(authority).pin);
                break;
            }
            last = chain.iter().skip(1).find(signed);
        }
        shown
    }

    /// Whether it trusts that authority.
    #[must_use]
    pub fn trusts(&self, pin: Pin) -> bool {
        self.trusts.iter().any(|known| known.pin == pin)
    }

    /// As other agents and clients read it, without the node's name.
    #[must_use]
    pub fn written(&self) -> v1::NodeCertificate {
        let authority = |known: &Known| v1::Authority {
            id: known.pin.to_string(),
            name: known.name.clone(),
            end_unix_ms: known.end.saturating_mul(1000),
        };
        v1::NodeCertificate {
            authority: self.authority.map_or_else(String::new, |pin| pin.to_string()),
            end_unix_ms: self.end.saturating_mul(1000),
            trusts: self.trusts.iter().map(authority).collect(),
            ..v1::NodeCertificate::default()
        }
    }
}

fn read(der: &[u8]) -> Option<X509Certificate<'_>> {
    X509Certificate::from_der(der).ok().map(|(_, certificate)| certificate)
}

fn end(certificate: &X509Certificate<'_>) -> u64 {
    u64::try_from(certificate.validity().not_after.timestamp()).unwrap_or(0)
}

fn known(certificate: &X509Certificate<'_>) -> Known {
    Known {
        pin: Pin::of(certificate.public_key().raw),
        name: certificate.subject().to_string(),
        end: end(certificate),
    }
}

/// By name and signature: two authorities of one fleet have the same name.
fn has_signed(authority: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    authority.subject().as_raw() == certificate.issuer().as_raw()
        && certificate.verify_signature(Some(authority.public_key())).is_ok()
}

// Names of earlier releases.
#[doc(hidden)]
pub use CertificateInfo as Shown;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::KeyPair;
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject as _;

    use super::*;
    use crate::pki::issuer::{Issuer, Request, Subject};

    #[test]
    fn of_two_authorities_with_one_name_the_one_that_signed_is_found() {
        let der = |pem: &str| -> Vec<CertificateDer<'static>> {
            CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>().unwrap()
        };
        let (old, new) = (Issuer::found("web").unwrap(), Issuer::found("web").unwrap());
        let both = der(&format!("{}{}", old.certificate(), new.certificate()));
        let request = Request::write(&KeyPair::generate().unwrap()).unwrap();
        let request = Request::read(&request).unwrap();
        for issuer in [&old, &new] {
            // As it is after a restart.
            let issuer = Issuer::from_pem(issuer.certificate(), &issuer.key()).unwrap();
            let subject = Subject { fleet: "web", name: "lvs-1" };
            let chain = issuer.sign(&request, subject, Duration::from_secs(60)).unwrap();
            let shown = CertificateInfo::of(&der(&chain), &both);
            assert_eq!(shown.authority, Some(issuer.pin()));
            assert!(shown.trusts(old.pin()) && shown.trusts(new.pin()));
            assert_eq!(shown.written().trusts[0].name, "CN=lvsmesh fleet web");
            let other = [old.pin(), new.pin()].into_iter().position(|pin| pin != issuer.pin());
            assert_eq!(
                CertificateInfo::of(&der(&chain)[..1], &both[other.unwrap()..=other.unwrap()])
                    .authority,
                None
            );
        }
    }
}
