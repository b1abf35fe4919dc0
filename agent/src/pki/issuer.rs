//! The built-in CA, on the nodes that have its key.
//!
//! Issues certificates from certificate signing requests (CSRs). Only the public key is taken from a CSR. The fleet
//! determines everything else.

use std::time::{Duration, SystemTime};

use lvsmesh_core::model::NodeId;
use lvsmesh_core::pki::ca_rotation::{Authorities, Authority};
use lvsmesh_core::pki::operators::OperatorRole;
use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose, PublicKeyData as _, SanType,
    SerialNumber,
};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateSigningRequestDer};
use sha2::{Digest as _, Sha256};

use crate::tls::fingerprint::{Fingerprint, Pin, key_of};
use crate::tls::peer_identity::{NODE_ID_URI_PREFIX, SERVER_NAME, role_uri};

/// Validity of the CA certificate.
const CA_LIFETIME: Duration = Duration::from_hours(10 * 365 * 24);
/// Certificates are backdated by this much to tolerate clock skew, or by a tenth of their lifetime if that is less.
const MAX_CLOCK_SKEW: Duration = Duration::from_hours(1);

/// Why a certificate cannot be issued.
#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    /// The CSR cannot be parsed, or was not signed by the key in it.
    #[error("invalid certificate signing request")]
    Request(#[source] rcgen::Error),
    #[error("the CA cannot sign the certificate")]
    Sign(#[source] rcgen::Error),
    #[error("the CA key or certificate is corrupt")]
    Damaged(#[source] rcgen::Error),
    #[error("the CA key does not match the CA certificate")]
    Mismatch,
    #[error("cannot get random numbers for a certificate")]
    Random,
}

/// The subject of a certificate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Subject<'a> {
    pub fleet: &'a str,
    /// Node name or operator name.
    pub name: &'a str,
}

/// A CA certificate with its private key.
pub struct Issuer {
    issuer: rcgen::Issuer<'static, KeyPair>,
    certificate_pem: String,
}

impl std::fmt::Debug for Issuer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Issuer(…)")
    }
}

impl Issuer {
    /// Generates a self-signed CA for `fleet`.
    ///
    /// # Errors
    ///
    /// If random number generation fails.
    pub fn generate(fleet: &str) -> Result<Self, IssueError> {
        let key = KeyPair::generate().map_err(IssueError::Sign)?;
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, format!("lvsmesh fleet {fleet}"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let now = SystemTime::now();
        params.not_before = (now - MAX_CLOCK_SKEW).into();
        params.not_after = (now + CA_LIFETIME).into();
        let certificate_pem = params.self_signed(&key).map_err(IssueError::Sign)?.pem();
        Ok(Self { issuer: rcgen::Issuer::new(params, key), certificate_pem })
    }

    /// Loads a CA from its PEM certificate and key.
    ///
    /// # Errors
    ///
    /// If either is invalid, or they do not match.
    pub fn from_pem(certificate: &str, key: &str) -> Result<Self, IssueError> {
        let key = KeyPair::from_pem(key).map_err(IssueError::Damaged)?;
        let expected_key = key.subject_public_key_info();
        let issuer =
            rcgen::Issuer::from_ca_cert_pem(certificate, key).map_err(IssueError::Damaged)?;
        let keys_match =
            public_key(certificate).is_some_and(|certificate_key| certificate_key == expected_key);
        match keys_match {
            true => Ok(Self { issuer, certificate_pem: certificate.to_owned() }),
            false => Err(IssueError::Mismatch),
        }
    }

    /// Returns the CA certificate as PEM.
    #[must_use]
    pub fn certificate(&self) -> &str {
        &self.certificate_pem
    }

    /// Returns the private key as PEM. It must go only to a local file or to other directors.
    #[must_use]
    pub fn key(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Returns the pin that identifies this CA in join tokens.
    #[must_use]
    pub fn pin(&self) -> Pin {
        Pin::of(&self.issuer.key().subject_public_key_info())
    }

    /// Returns the public part of the CA, as stored in the replicated state.
    #[must_use]
    pub(crate) fn public(&self) -> Authority {
        Authority { pin: self.pin().bytes(), certificate: self.certificate_pem.clone() }
    }

    /// Returns the PEM trust bundle for nodes with a certificate from this CA: this CA and, during a rotation, the
    /// other CA.
    #[must_use]
    pub(crate) fn trust_bundle(&self, authorities: &Authorities) -> String {
        let all = authorities.trusted();
        match all.iter().any(|authority| authority.pin == self.pin().bytes()) {
            true => all.iter().map(|authority| authority.certificate.as_str()).collect(),
            // The applied state is lagging.
            false => self.certificate_pem.clone(),
        }
    }

    /// Issues a node certificate for the CSR's key, valid for server and client authentication. The CA certificate is
    /// appended, so that a joining machine can compare it with the pin in its token.
    ///
    /// The certificate embeds the node's `id`, so that a removed node cannot reuse it under another ID.
    pub(crate) fn sign_node(
        &self,
        request: &Request,
        subject: Subject<'_>,
        id: Option<NodeId>,
        lifetime: Duration,
    ) -> Result<String, IssueError> {
        let Subject { fleet, name } = subject;
        let mut names = vec![
            SanType::URI(to_ia5_string(&format!("spiffe://{fleet}/node/{name}"))?),
            SanType::DnsName(to_ia5_string(SERVER_NAME)?),
        ];
        if let Some(id) = id {
            names.push(SanType::URI(to_ia5_string(&format!("{NODE_ID_URI_PREFIX}{id}"))?));
        }
        let purposes =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.issue_certificate(request, name, (names, purposes), lifetime)
    }

    /// Issues an operator certificate, valid for client authentication only.
    ///
    /// # Errors
    ///
    /// If signing fails.
    pub(crate) fn sign_operator(
        &self,
        request: &Request,
        subject: Subject<'_>,
        role: OperatorRole,
        lifetime: Duration,
    ) -> Result<String, IssueError> {
        let Subject { fleet, name } = subject;
        let names = vec![
            SanType::URI(to_ia5_string(&format!("spiffe://{fleet}/operator/{name}"))?),
            SanType::URI(to_ia5_string(&role_uri(role))?),
        ];
        let purposes = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.issue_certificate(request, name, (names, purposes), lifetime)
    }

    fn issue_certificate(
        &self,
        request: &Request,
        name: &str,
        (names, purposes): (Vec<SanType>, Vec<ExtendedKeyUsagePurpose>),
        lifetime: Duration,
    ) -> Result<String, IssueError> {
        let mut params = CertificateParams::default();
        params.subject_alt_names = names;
        params.distinguished_name.push(DnType::CommonName, name);
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = purposes;
        // By default rcgen derives the serial number from the key, which many certificates share.
        let mut serial = [0; 16];
        getrandom::fill(&mut serial).map_err(|_| IssueError::Random)?;
        params.serial_number = Some(SerialNumber::from_slice(&serial));
        let now = SystemTime::now();
        params.not_before = (now - MAX_CLOCK_SKEW.min(lifetime / 10)).into();
        params.not_after = (now + lifetime).into();
        let certificate =
            params.signed_by(&request.key, &self.issuer).map_err(IssueError::Sign)?.pem();
        Ok(format!("{certificate}{}", self.certificate_pem))
    }
}

fn to_ia5_string(text: &str) -> Result<Ia5String, IssueError> {
    Ia5String::try_from(text).map_err(IssueError::Sign)
}

/// A verified certificate signing request (CSR). Its signature proves possession of the private key.
#[derive(Debug)]
pub(crate) struct Request {
    key: rcgen::PublicKey,
}

impl Request {
    /// Parses and verifies a CSR (PKCS #10, DER).
    ///
    /// # Errors
    ///
    /// If the CSR is malformed or was not signed by the key in it.
    pub(crate) fn read(der: &[u8]) -> Result<Self, IssueError> {
        let der = CertificateSigningRequestDer::from(der);
        let request =
            CertificateSigningRequestParams::from_der(&der).map_err(IssueError::Request)?;
        Ok(Self { key: request.public_key })
    }

    /// Creates a DER-encoded CSR for `key`.
    ///
    /// # Errors
    ///
    /// If the key cannot sign.
    pub(crate) fn write(key: &KeyPair) -> Result<Vec<u8>, IssueError> {
        let request = CertificateParams::default().serialize_request(key);
        Ok(request.map_err(IssueError::Request)?.der().to_vec())
    }

    /// Returns the fingerprint of the CSR's public key.
    #[must_use]
    pub(crate) fn fingerprint(&self) -> Fingerprint {
        Sha256::digest(self.key.subject_public_key_info()).into()
    }
}

/// Returns the pin of each CA certificate in a PEM bundle.
#[must_use]
pub(crate) fn pins_of(authorities: &str) -> Vec<Pin> {
    let certificates =
        CertificateDer::pem_slice_iter(authorities.as_bytes()).filter_map(Result::ok);
    certificates.filter_map(|der| key_of(&der)).map(|key| Pin::of(&key)).collect()
}

fn public_key(pem: &str) -> Option<Vec<u8>> {
    key_of(&CertificateDer::from_pem_slice(pem.as_bytes()).ok()?)
}

/// Returns the pin of a PEM CA certificate.
#[must_use]
pub(crate) fn pin_of(authority: &str) -> Option<Pin> {
    Some(Pin::of(&public_key(authority)?))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use x509_parser::prelude::{FromDer as _, X509Certificate};

    use super::*;
    use crate::tls::peer_identity::Peer;

    const SUBJECT: Subject<'_> = Subject { fleet: "web", name: "lvs-1" };

    #[test]
    fn names_and_ca_flag_in_the_csr_are_ignored() {
        let authority = Issuer::generate("web").unwrap();
        let key = KeyPair::generate().unwrap();
        let mut csr = CertificateParams::new(vec!["lvs-9".to_owned()]).unwrap();
        csr.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let csr = csr.serialize_request(&key).unwrap();
        let request = Request::read(csr.der()).unwrap();
        let chain = authority.sign_node(&request, SUBJECT, None, Duration::from_secs(60)).unwrap();
        let chain: Vec<_> =
            CertificateDer::pem_slice_iter(chain.as_bytes()).collect::<Result<_, _>>().unwrap();
        assert_eq!(Peer::from_der(&chain[0]).unwrap().to_string(), "node/lvs-1");
        let (_, leaf) = X509Certificate::from_der(&chain[0]).unwrap();
        assert!(!leaf.is_ca());
        assert_eq!(key_of(&chain[0]).unwrap(), key.subject_public_key_info());
        assert_eq!(Pin::of(&key_of(&chain[1]).unwrap()), authority.pin());
    }

    #[test]
    fn csr_with_invalid_signature_is_rejected() {
        let mut der = Request::write(&KeyPair::generate().unwrap()).unwrap();
        assert!(Request::read(&der).is_ok());
        let last = der.len() - 1;
        der[last] ^= 1;
        assert_matches!(Request::read(&der), Err(IssueError::Request(_)));
    }

    #[test]
    fn ca_loads_from_pem_only_if_key_matches_certificate() {
        let (authority, other) =
            (Issuer::generate("web").unwrap(), Issuer::generate("web").unwrap());
        let loaded = Issuer::from_pem(authority.certificate(), &authority.key()).unwrap();
        assert_eq!(
            (loaded.pin(), loaded.certificate()),
            (authority.pin(), authority.certificate())
        );
        assert_eq!(pin_of(authority.certificate()), Some(authority.pin()));
        assert!(Issuer::from_pem(authority.certificate(), &other.key()).is_err());
    }
}
