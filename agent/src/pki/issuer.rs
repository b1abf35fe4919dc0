//! The fleet's own certificate authority, on the machines that have its key.
//!
//! *In*: a machine's request. *Out*: a certificate that says what the fleet knows of that machine; of the request only the key counts.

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

use crate::tls::fingerprint::Pin;
use crate::tls::fingerprint::{Fingerprint, key_of};
use crate::tls::peer_identity::{NODE_ID, SERVER_NAME, role_uri};

/// The authority lives for ten years.
const LIFETIME: Duration = Duration::from_secs(10 * 365 * 24 * 60 * 60);
/// Clocks of machines may differ by so much without a new certificate being refused, or by a tenth of its lifetime if that is less.
const SKEW: Duration = Duration::from_secs(60 * 60);

/// Why there is no certificate.
#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    /// The request cannot be read, or the key that it brings did not sign it.
    #[error("invalid certificate signing request")]
    Request(#[source] rcgen::Error),
    /// Signing failed.
    #[error("the CA cannot sign the certificate")]
    Sign(#[source] rcgen::Error),
    /// The authority's own files.
    #[error("the CA key or certificate is corrupt")]
    Damaged(#[source] rcgen::Error),
    /// They are two authorities'.
    #[error("the CA key does not match the CA certificate")]
    Mismatch,
    /// No random numbers.
    #[error("cannot get random numbers for a certificate")]
    Random,
}

/// Who a certificate is for.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    pub fleet: &'a str,
    /// The node's, or the operator's.
    pub name: &'a str,
}

/// The authority, with its key.
pub struct Issuer {
    issuer: rcgen::Issuer<'static, KeyPair>,
    certificate: String,
}

impl std::fmt::Debug for Issuer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Issuer(…)")
    }
}

impl Issuer {
    /// A new authority for a new fleet.
    ///
    /// # Errors
    ///
    /// If the kernel gives no random numbers.
    pub fn found(fleet: &str) -> Result<Self, IssueError> {
        let key = KeyPair::generate().map_err(IssueError::Sign)?;
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, format!("lvsmesh fleet {fleet}"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let now = SystemTime::now();
        params.not_before = (now - SKEW).into();
        params.not_after = (now + LIFETIME).into();
        let certificate = params.self_signed(&key).map_err(IssueError::Sign)?.pem();
        Ok(Self { issuer: rcgen::Issuer::new(params, key), certificate })
    }

    /// From its files.
    ///
    /// # Errors
    ///
    /// If they hold no certificate and key.
    pub fn from_pem(certificate: &str, key: &str) -> Result<Self, IssueError> {
        let key = KeyPair::from_pem(key).map_err(IssueError::Damaged)?;
        let own = key.subject_public_key_info();
        let issuer =
            rcgen::Issuer::from_ca_cert_pem(certificate, key).map_err(IssueError::Damaged)?;
        let same = public_key(certificate).is_some_and(|theirs| theirs == own);
        match same {
            true => Ok(Self { issuer, certificate: certificate.to_owned() }),
            false => Err(IssueError::Mismatch),
        }
    }

    /// Its certificate, for whoever is to trust it.
    #[must_use]
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// Its key, for a file of this machine and for other directors alone.
    #[must_use]
    pub fn key(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// By which tokens name it.
    #[must_use]
    pub fn pin(&self) -> Pin {
        Pin::of(&self.issuer.key().subject_public_key_info())
    }

    /// Without its key, as the fleet agrees on it.
    #[must_use]
    pub fn public(&self) -> Authority {
        Authority { pin: self.pin().bytes(), certificate: self.certificate.clone() }
    }

    /// Whom machines with a certificate of this authority are to trust: it, and where it takes another's place or gives up its own, that one, too.
    #[must_use]
    pub fn trusted(&self, authorities: &Authorities) -> String {
        let all = authorities.trusted();
        match all.iter().any(|authority| authority.pin == self.pin().bytes()) {
            true => all.iter().map(|authority| authority.certificate.as_str()).collect(),
            // The state is behind the fleet's.
            false => self.certificate.clone(),
        }
    }

    /// A certificate for the key of that request, good for both sides of a connection, with the authority's own after it, which machines compare with
    /// their tokens.
    ///
    /// # Errors
    ///
    /// If the request is none.
    pub fn sign(
        &self,
        request: &Request,
        subject: Subject<'_>,
        lifetime: Duration,
    ) -> Result<String, IssueError> {
        self.sign_node(request, subject, None, lifetime)
    }

    /// As [`Self::sign`]. With the node's ID in it, the certificate cannot be used under another ID after a removal.
    pub(crate) fn sign_node(
        &self,
        request: &Request,
        subject: Subject<'_>,
        id: Option<NodeId>,
        lifetime: Duration,
    ) -> Result<String, IssueError> {
        let Subject { fleet, name } = subject;
        let mut names = vec![
            SanType::URI(ascii(&format!("spiffe://{fleet}/node/{name}"))?),
            SanType::DnsName(ascii(SERVER_NAME)?),
        ];
        if let Some(id) = id {
            names.push(SanType::URI(ascii(&format!("{NODE_ID}{id}"))?));
        }
        let purposes =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.certify(request, name, (names, purposes), lifetime)
    }

    /// The same for an operator, who only asks.
    ///
    /// # Errors
    ///
    /// As [`Self::sign`].
    pub fn sign_operator(
        &self,
        request: &Request,
        subject: Subject<'_>,
        role: OperatorRole,
        lifetime: Duration,
    ) -> Result<String, IssueError> {
        let Subject { fleet, name } = subject;
        let names = vec![
            SanType::URI(ascii(&format!("spiffe://{fleet}/operator/{name}"))?),
            SanType::URI(ascii(&role_uri(role))?),
        ];
        let purposes = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.certify(request, name, (names, purposes), lifetime)
    }

    fn certify(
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
        // Unless it is said, rcgen makes it of the key, which many certificates share.
        let mut serial = [0; 16];
        getrandom::fill(&mut serial).map_err(|_| IssueError::Random)?;
        params.serial_number = Some(SerialNumber::from_slice(&serial));
        let now = SystemTime::now();
        params.not_before = (now - SKEW.min(lifetime / 10)).into();
        params.not_after = (now + lifetime).into();
        let certificate =
            params.signed_by(&request.key, &self.issuer).map_err(IssueError::Sign)?.pem();
        Ok(format!("{certificate}{}", self.certificate))
    }
}

fn ascii(text: &str) -> Result<Ia5String, IssueError> {
    Ia5String::try_from(text).map_err(IssueError::Sign)
}

/// A machine's request, whose signature shows that the machine has the key.
#[derive(Debug)]
pub struct Request {
    key: rcgen::PublicKey,
}

impl Request {
    /// Reads a request (PKCS #10, DER).
    ///
    /// # Errors
    ///
    /// If it is none, or was not signed by the key in it.
    pub fn read(der: &[u8]) -> Result<Self, IssueError> {
        let der = CertificateSigningRequestDer::from(der);
        let request =
            CertificateSigningRequestParams::from_der(&der).map_err(IssueError::Request)?;
        Ok(Self { key: request.public_key })
    }

    /// A request for that key.
    ///
    /// # Errors
    ///
    /// If the key cannot sign.
    pub fn write(key: &KeyPair) -> Result<Vec<u8>, IssueError> {
        let request = CertificateParams::default().serialize_request(key);
        Ok(request.map_err(IssueError::Request)?.der().to_vec())
    }

    /// Of the key that is to be certified.
    #[must_use]
    pub fn fingerprint(&self) -> Fingerprint {
        Sha256::digest(self.key.subject_public_key_info()).into()
    }
}

/// The same of each certificate in that text.
#[must_use]
pub fn pins_of(authorities: &str) -> Vec<Pin> {
    let all = CertificateDer::pem_slice_iter(authorities.as_bytes()).filter_map(Result::ok);
    all.filter_map(|der| key_of(&der)).map(|key| Pin::of(&key)).collect()
}

fn public_key(pem: &str) -> Option<Vec<u8>> {
    key_of(&CertificateDer::from_pem_slice(pem.as_bytes()).ok()?)
}

/// By which tokens name the authority with that certificate (PEM).
#[must_use]
pub fn pin_of(authority: &str) -> Option<Pin> {
    Some(Pin::of(&public_key(authority)?))
}

#[cfg(test)]
mod tests {
    use x509_parser::prelude::{FromDer as _, X509Certificate};

    use super::*;
    use crate::tls::peer_identity::Peer;

    const SUBJECT: Subject<'_> = Subject { fleet: "web", name: "lvs-1" };

    #[test]
    fn the_fleet_says_what_a_certificate_says() {
        let authority = Issuer::found("web").unwrap();
        let key = KeyPair::generate().unwrap();
        let mut wish = CertificateParams::new(vec!["lvs-9".to_owned()]).unwrap();
        wish.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let wish = wish.serialize_request(&key).unwrap();
        let request = Request::read(wish.der()).unwrap();
        let chain = authority.sign(&request, SUBJECT, Duration::from_secs(60)).unwrap();
        let chain: Vec<_> =
            CertificateDer::pem_slice_iter(chain.as_bytes()).collect::<Result<_, _>>().unwrap();
        assert_eq!(Peer::from_der(&chain[0]).unwrap().to_string(), "node/lvs-1");
        let (_, leaf) = X509Certificate::from_der(&chain[0]).unwrap();
        assert!(!leaf.is_ca());
        assert_eq!(key_of(&chain[0]).unwrap(), key.subject_public_key_info());
        assert_eq!(Pin::of(&key_of(&chain[1]).unwrap()), authority.pin());
    }

    #[test]
    fn a_request_that_its_key_did_not_sign_is_refused() {
        let mut der = Request::write(&KeyPair::generate().unwrap()).unwrap();
        assert!(Request::read(&der).is_ok());
        let last = der.len() - 1;
        der[last] ^= 1;
        assert!(matches!(Request::read(&der), Err(IssueError::Request(_))));
    }

    #[test]
    fn an_authority_is_read_from_its_files_if_they_go_together() {
        let (authority, other) = (Issuer::found("web").unwrap(), Issuer::found("web").unwrap());
        let read = Issuer::from_pem(authority.certificate(), &authority.key()).unwrap();
        assert_eq!((read.pin(), read.certificate()), (authority.pin(), authority.certificate()));
        assert_eq!(pin_of(authority.certificate()), Some(authority.pin()));
        assert!(Issuer::from_pem(authority.certificate(), &other.key()).is_err());
    }
}
