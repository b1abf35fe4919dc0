//! TLS client configurations that verify the server but present no client certificate.

use std::sync::Arc;

use lvsmesh_common::tls::{crypto_provider, member_client_config};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

use crate::tls::credentials::ALPN;
use crate::tls::fingerprint::{Pin, key_of};

/// Returns a configuration for joining with a token. It trusts only the CA that matches `pin`.
#[must_use]
pub fn with_pin(pin: Pin) -> Arc<ClientConfig> {
    let verifier = Arc::new(PinnedCaVerifier { pin, provider: crypto_provider() });
    let config = member_client_config()
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    with_grpc_alpn(config)
}

/// Returns a configuration that trusts the CA certificates in `pem`, for a node whose own certificate may have expired.
///
/// # Errors
///
/// If `pem` contains no certificate.
pub(crate) fn with_authority(pem: &[u8]) -> Result<Arc<ClientConfig>, Error> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem).filter_map(Result::ok));
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), crypto_provider())
        .build()
        .map_err(|error| Error::General(error.to_string()))?;
    let config = member_client_config().with_webpki_verifier(verifier).with_no_client_auth();
    Ok(with_grpc_alpn(config))
}

fn with_grpc_alpn(mut config: ClientConfig) -> Arc<ClientConfig> {
    config.alpn_protocols = vec![ALPN.to_vec()];
    Arc::new(config)
}

/// Trusts only the CA that matches the pin. The server sends that CA's certificate after its own.
#[derive(Debug)]
struct PinnedCaVerifier {
    pin: Pin,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for PinnedCaVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let matches_pin = |der: &&CertificateDer<'_>| {
            key_of(der).is_some_and(|public_key| Pin::of(&public_key) == self.pin)
        };
        let authority = intermediates
            .iter()
            .find(matches_pin)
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

    /// Issues a node certificate and returns it, followed by the CA certificate.
    fn issue_chain(issuer: &Issuer) -> Vec<CertificateDer<'static>> {
        let request = Request::write(&KeyPair::generate().unwrap()).unwrap();
        let subject = Subject { fleet: "web", name: "lvs-1" };
        let pem = issuer
            .sign_node(&Request::read(&request).unwrap(), subject, None, Duration::from_secs(60))
            .unwrap();
        CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>().unwrap()
    }

    #[test]
    fn server_is_trusted_only_if_signed_by_the_pinned_ca() {
        let (pinned_ca, other_ca) =
            (Issuer::generate("web").unwrap(), Issuer::generate("web").unwrap());
        let verifier = PinnedCaVerifier { pin: pinned_ca.pin(), provider: crypto_provider() };
        let name = ServerName::try_from(SERVER_NAME).unwrap();
        let verify = |leaf: &CertificateDer<'_>, rest: &[CertificateDer<'_>]| {
            verifier.verify_server_cert(leaf, rest, &name, &[], UnixTime::now())
        };
        let (good, other) = (issue_chain(&pinned_ca), issue_chain(&other_ca));
        verify(&good[0], &good[1..]).unwrap();
        let unknown = Error::InvalidCertificate(CertificateError::UnknownIssuer);
        assert_eq!(verify(&other[0], &other[1..]).unwrap_err(), unknown);
        assert_eq!(verify(&good[0], &[]).unwrap_err(), unknown);
        // The CA certificate is public, so presenting it proves nothing.
        assert!(verify(&other[0], &good[1..]).is_err());
        assert!(verify(&other[0], &[other[1].clone(), good[1].clone()]).is_err());
    }
}
