//! Certificate verification between current members, which does not depend on the wall clock.
//!
//! A node certificate whose key the replicated state records for a member is verified as of a time within its own
//! validity period. The CA's signature, the name, the key usage and the handshake are verified as for anyone else.
//! Operators and removed nodes get no such exception.

use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::fingerprint::{Fingerprint, fingerprint_of};
use super::peer_identity::{Peer, PeerKind};

/// Key fingerprints of the current members. Clones share the set.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberKeys(Arc<RwLock<BTreeSet<Fingerprint>>>);

impl MemberKeys {
    pub(crate) fn replace(&self, keys: BTreeSet<Fingerprint>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = keys;
    }

    /// Returns the time at which to verify `leaf`: the start of its validity for a member, otherwise `now`.
    fn verification_time(&self, leaf: &[u8], now: UnixTime) -> UnixTime {
        let within_validity = || {
            let key = fingerprint_of(leaf)?;
            let is_recorded = self.0.read().unwrap_or_else(PoisonError::into_inner).contains(&key);
            Peer::from_der(leaf).ok().filter(|peer| is_recorded && peer.kind == PeerKind::Node)?;
            let (_, certificate) = X509Certificate::from_der(leaf).ok()?;
            let not_before = u64::try_from(certificate.validity().not_before.timestamp()).ok()?;
            Some(UnixTime::since_unix_epoch(Duration::from_secs(not_before)))
        };
        within_validity().unwrap_or(now)
    }
}

/// Wraps a rustls verifier to ignore the validity period of members' certificates.
#[derive(Debug)]
pub(crate) struct MemberVerifier<V: ?Sized> {
    pub(crate) inner: Arc<V>,
    pub(crate) members: MemberKeys,
}

/// Implements the methods that both verifier traits delegate unchanged.
macro_rules! signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.inner.verify_tls12_signature(message, certificate, signed)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.inner.verify_tls13_signature(message, certificate, signed)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.inner.supported_verify_schemes()
        }
    };
}

impl ServerCertVerifier for MemberVerifier<dyn ServerCertVerifier> {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let time = self.members.verification_time(leaf, now);
        self.inner.verify_server_cert(leaf, intermediates, name, ocsp, time)
    }

    signatures!();
}

impl ClientCertVerifier for MemberVerifier<dyn ClientCertVerifier> {
    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let time = self.members.verification_time(leaf, now);
        self.inner.verify_client_cert(leaf, intermediates, time)
    }

    fn client_auth_mandatory(&self) -> bool {
        self.inner.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    signatures!();
}

#[cfg(test)]
mod tests {
    use rcgen::KeyPair;
    use rustls::RootCertStore;
    use rustls::pki_types::pem::PemObject as _;
    use rustls::server::WebPkiClientVerifier;

    use super::*;
    use crate::pki::issuer::{Issuer, Request, Subject};

    const YEAR: u64 = 365 * 24 * 3600;

    #[test]
    fn validity_period_is_ignored_only_for_current_members() {
        let (own, other) = (Issuer::generate("web").unwrap(), Issuer::generate("web").unwrap());
        let request = Request::write(&KeyPair::generate().unwrap()).unwrap();
        let request = Request::read(&request).unwrap();
        let der = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let sign = |issuer: &Issuer| {
            let subject = Subject { fleet: "web", name: "lvs-1" };
            der(&issuer.sign_node(&request, subject, None, Duration::from_secs(3600)).unwrap())
        };
        let mut roots = RootCertStore::empty();
        roots.add(der(own.certificate())).unwrap();
        let provider = lvsmesh_common::tls::crypto_provider();
        let inner = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
        let verifier =
            MemberVerifier { inner: inner.build().unwrap(), members: MemberKeys::default() };
        let now = UnixTime::now().as_secs();
        let accepted = |issuer: &Issuer| {
            let at = |seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds));
            let leaf = sign(issuer);
            [now - YEAR, now, now + YEAR]
                .map(|now| verifier.verify_client_cert(&leaf, &[], at(now)).is_ok())
        };

        assert_eq!(accepted(&own), [false, true, false], "no member has that key");
        verifier.members.replace(BTreeSet::from([request.fingerprint()]));
        assert_eq!(accepted(&own), [true; 3]);
        assert_eq!(accepted(&other), [false; 3], "another CA");
    }
}
