//! What a machine without a certificate shows, which is nothing, and whom it trusts all the same.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

use crate::tls::credentials::ALPN;
use crate::tls::fingerprint::Pin;
use crate::tls::fingerprint::key_of;

/// For a machine that has a token: an agent whose authority has that key.
///
/// # Errors
///
/// If the TLS library has no protocol.
pub fn with_pin(pin: Pin) -> Result<Arc<ClientConfig>, Error> {
    let provider = provider();
    let verifier = Arc::new(Pinned { pin, provider: Arc::clone(&provider) });
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    Ok(speaking_grpc(config))
}

/// For a machine that has the authority's certificate (PEM), and whose own may have ended.
///
/// # Errors
///
/// If there is no certificate in it.
pub fn with_authority(pem: &[u8]) -> Result<Arc<ClientConfig>, Error> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem).filter_map(Result::ok));
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider())
        .build()
        .map_err(|error| Error::General(error.to_string()))?;
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_webpki_verifier(verifier)
        .with_no_client_auth();
    Ok(speaking_grpc(config))
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn speaking_grpc(mut config: ClientConfig) -> Arc<ClientConfig> {
    config.alpn_protocols = vec![ALPN.to_vec()];
    Arc::new(config)
}

/// Trusts the authority of that key alone, whose certificate an agent shows after its own.
#[derive(Debug)]
struct Pinned {
    pin: Pin,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let is_ours = |der: &&CertificateDer<'_>| {
            key_of(der).is_some_and(|public_key| Pin::of(&public_key) == self.pin)
        };
        let authority = intermediates
            .iter()
            .find(is_ours)
            .ok_or(Error::InvalidCertificate(CertificateError::UnknownIssuer))?;
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone().into_owned())?;
        let verifier =
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), self.provider.clone())
                .build()
                .map_err(|error| Error::General(error.to_string()))?;
        verifier.verify_server_cert(end_entity, &[], server_name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, cert, dss, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, cert, dss, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::KeyPair;

    use super::*;
    use crate::pki::issuer::{Issuer, Request, Subject};
    use crate::tls::credentials::SERVER_NAME;

    /// An agent's certificate, and that of its authority.
    fn chain(issuer: &Issuer) -> Vec<CertificateDer<'static>> {
        let request = Request::write(&KeyPair::generate().unwrap()).unwrap();
        let subject = Subject { fleet: "web", name: "lvs-1" };
        let pem = issuer
            .sign(&Request::read(&request).unwrap(), subject, Duration::from_secs(60))
            .unwrap();
        CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>().unwrap()
    }

    #[test]
    fn an_agent_is_trusted_if_the_named_authority_has_signed_and_not_if_it_is_only_shown() {
        let (ours, theirs) = (Issuer::found("web").unwrap(), Issuer::found("web").unwrap());
        let verifier = Pinned { pin: ours.pin(), provider: provider() };
        let name = ServerName::try_from(SERVER_NAME).unwrap();
        let verify = |leaf: &CertificateDer<'_>, rest: &[CertificateDer<'_>]| {
            verifier.verify_server_cert(leaf, rest, &name, &[], UnixTime::now())
        };
        let (good, other) = (chain(&ours), chain(&theirs));
        verify(&good[0], &good[1..]).unwrap();
        let unknown = Error::InvalidCertificate(CertificateError::UnknownIssuer);
        assert_eq!(verify(&other[0], &other[1..]).unwrap_err(), unknown);
        assert_eq!(verify(&good[0], &[]).unwrap_err(), unknown);
        // Anybody can show the authority's certificate.
        assert!(verify(&other[0], &good[1..]).is_err());
        assert!(verify(&other[0], &[other[1].clone(), good[1].clone()]).is_err());
    }
}
