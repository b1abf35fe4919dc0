//! The web UI's TLS certificate: either configured files, or a self-signed certificate that is stored so that users
//! accept it only once.
//!
//! The fleet's certificates are not used, because they last only days, and a browser would have to trust their CA for
//! every site.

use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use rcgen::{
    CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose, SanType,
};
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use sha2::{Digest as _, Sha256};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::node::private_file;

/// Validity of the self-signed certificate. Browsers accept at most 825 days.
const LIFETIME: Duration = Duration::from_hours(800 * 24);
/// The self-signed certificate is replaced when less validity than this remains.
const RENEWAL_MARGIN: Duration = Duration::from_hours(30 * 24);
/// Interval for rereading the files, which another program may renew.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

/// Why the web UI certificate is unavailable.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    #[error("cannot {doing} {}", path.display())]
    Io {
        /// `read` or `write`.
        doing: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// The files are invalid or do not match.
    #[error("cannot use page.cert {} and page.key: {reason}", path.display())]
    Unusable { path: PathBuf, reason: String },
    #[error("cannot create a certificate for the web UI")]
    Make(#[source] rcgen::Error),
}

/// Paths of a PEM certificate and its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pair {
    pub cert: PathBuf,
    pub key: PathBuf,
}

/// The web UI's certificate, reloaded or renewed as needed.
#[derive(Debug)]
pub(crate) struct UiCertificate {
    files: Pair,
    /// The names and addresses of the self-signed certificate. `None` for configured files.
    self_signed_names: Option<Vec<String>>,
    /// The current certificate and the time of the last reload check.
    loaded: Mutex<(Instant, LoadedCertificate)>,
}

#[derive(Clone, Debug)]
struct LoadedCertificate {
    leaf: CertificateDer<'static>,
    config: Arc<ServerConfig>,
    fingerprint: String,
}

impl UiCertificate {
    /// Loads the certificate from configured files.
    ///
    /// # Errors
    ///
    /// If the files are unreadable or invalid.
    pub(crate) fn from_files(files: Pair) -> Result<Self, CertificateError> {
        let loaded = Mutex::new((Instant::now(), LoadedCertificate::read(&files)?));
        Ok(Self { files, self_signed_names: None, loaded })
    }

    /// Loads the self-signed certificate in `dir`. Generates a new one if it is missing, expires soon or lacks one of
    /// `names`.
    ///
    /// # Errors
    ///
    /// If the certificate cannot be generated or written.
    pub(crate) fn self_signed(dir: &Path, names: Vec<String>) -> Result<Self, CertificateError> {
        let files = Pair { cert: dir.join("cert.pem"), key: dir.join("key.pem") };
        let existing =
            LoadedCertificate::read(&files).ok().filter(|existing| existing.is_valid_for(&names));
        let loaded = match existing {
            Some(existing) => existing,
            None => generate_self_signed(&files, &names)?,
        };
        let loaded = Mutex::new((Instant::now(), loaded));
        Ok(Self { files, self_signed_names: Some(names), loaded })
    }

    /// Returns the SHA-256 of the self-signed certificate, formatted as in browsers. Returns `None` for configured
    /// files, which browsers verify themselves.
    #[must_use]
    pub(crate) fn fingerprint(&self) -> Option<String> {
        self.self_signed_names.as_ref().map(|_| self.current().fingerprint)
    }

    /// Returns the TLS configuration for a new connection.
    #[must_use]
    pub(crate) fn config(&self) -> Arc<ServerConfig> {
        self.current().config
    }

    /// Renews a self-signed certificate and reloads replaced files. Keeps the previous certificate if that fails.
    fn current(&self) -> LoadedCertificate {
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        if loaded.0.elapsed() >= RELOAD_INTERVAL {
            loaded.0 = Instant::now();
            let reloaded = match &self.self_signed_names {
                Some(names) if !loaded.1.is_valid_for(names) => {
                    generate_self_signed(&self.files, names)
                }
                Some(_) => Ok(loaded.1.clone()),
                None => LoadedCertificate::read(&self.files),
            };
            match reloaded {
                Ok(certificate) => loaded.1 = certificate,
                Err(error) => {
                    tracing::warn!(%error, "cannot reload the web UI certificate; keeping the previous one");
                }
            }
        }
        loaded.1.clone()
    }
}

impl LoadedCertificate {
    fn read(files: &Pair) -> Result<Self, CertificateError> {
        let read = |path: &PathBuf| {
            let io_error =
                |source| CertificateError::Io { doing: "read", path: path.clone(), source };
            std::fs::read(path).map_err(io_error)
        };
        Self::from_pem(&read(&files.cert)?, &read(&files.key)?)
            .map_err(|reason| CertificateError::Unusable { path: files.cert.clone(), reason })
    }

    fn from_pem(cert: &[u8], key: &[u8]) -> Result<Self, String> {
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(cert).collect();
        let chain = chain.map_err(|error| error.to_string())?;
        let leaf = chain.first().ok_or("the file contains no PEM certificate")?.clone();
        let digest = Sha256::digest(&leaf);
        let fingerprint = digest.iter().map(|byte| format!("{byte:02X}")).collect::<Vec<_>>();
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|error| error.to_string())?;
        let mut config = lvsmesh_common::tls::server_config()
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .map_err(|error| error.to_string())?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Self { config: Arc::new(config), fingerprint: fingerprint.join(":"), leaf })
    }

    /// Whether the certificate covers all of `names` and does not expire soon.
    fn is_valid_for(&self, names: &[String]) -> bool {
        let Ok((_, leaf)) = X509Certificate::from_der(&self.leaf) else { return false };
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let not_after = u64::try_from(leaf.validity().not_after.timestamp()).unwrap_or_default();
        let san_extension = leaf.subject_alternative_name().ok().flatten();
        let covered_names: Vec<String> = san_extension
            .iter()
            .flat_map(|extension| &extension.value.general_names)
            .filter_map(|name| {
                if let GeneralName::DNSName(name) = name {
                    return Some((*name).to_owned());
                }
                let GeneralName::IPAddress(bytes) = name else { return None };
                let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
                let address = v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
                address.ok().map(|address| address.to_string())
            })
            .collect();
        now + RENEWAL_MARGIN < Duration::from_secs(not_after)
            && names.iter().all(|name| covered_names.contains(name))
    }
}

fn generate_self_signed(
    files: &Pair,
    names: &[String],
) -> Result<LoadedCertificate, CertificateError> {
    let key = KeyPair::generate().map_err(CertificateError::Make)?;
    let mut params = CertificateParams::default();
    for name in names {
        params.subject_alt_names.push(match name.parse::<IpAddr>() {
            Ok(address) => SanType::IpAddress(address),
            Err(_) => SanType::DnsName(name.as_str().try_into().map_err(CertificateError::Make)?),
        });
    }
    let subject = names.first().map_or("lvsmesh", String::as_str);
    params.distinguished_name.push(DnType::CommonName, format!("lvsmesh page of {subject}"));
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let now = SystemTime::now();
    params.not_before = (now - Duration::from_hours(1)).into();
    params.not_after = (now + LIFETIME).into();
    let cert = params.self_signed(&key).map_err(CertificateError::Make)?.pem();
    let key = key.serialize_pem();
    for (path, text) in [(&files.key, &key), (&files.cert, &cert)] {
        let io_error = |source| CertificateError::Io { doing: "write", path: path.clone(), source };
        private_file::write(path, text).map_err(io_error)?;
    }
    LoadedCertificate::from_pem(cert.as_bytes(), key.as_bytes())
        .map_err(|reason| CertificateError::Unusable { path: files.cert.clone(), reason })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn self_signed_certificate_is_reused_until_a_name_is_added() {
        let dir = tempfile::tempdir().unwrap();
        let fingerprint_for = |names: &[&str]| {
            let names = names.iter().map(|&name| name.to_owned()).collect();
            UiCertificate::self_signed(dir.path(), names).unwrap().fingerprint().unwrap()
        };
        let first = fingerprint_for(&["lvs-1", "192.0.2.1", "2001:db8::1"]);
        assert_eq!(first.len(), 32 * 3 - 1, "{first}");
        assert_eq!(fingerprint_for(&["192.0.2.1", "2001:db8::1"]), first);
        assert_ne!(fingerprint_for(&["lvs-1", "192.0.2.7"]), first);
    }

    #[test]
    fn configured_files_are_loaded_and_errors_name_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let generated = UiCertificate::self_signed(dir.path(), vec!["lvs-1".into()]).unwrap();
        assert_eq!(UiCertificate::from_files(generated.files.clone()).unwrap().fingerprint(), None);
        let mixed = Pair { cert: generated.files.key.clone(), key: generated.files.key.clone() };
        let error = UiCertificate::from_files(mixed).unwrap_err().to_string();
        assert!(error.contains("key.pem") && error.contains("no PEM certificate"), "{error}");
        let missing = Pair { cert: dir.path().join("none"), ..generated.files };
        assert!(
            UiCertificate::from_files(missing).unwrap_err().to_string().starts_with("cannot read")
        );
    }

    #[test]
    fn fingerprint_is_that_of_the_renewed_certificate() {
        let dir = tempfile::tempdir().unwrap();
        let certificate = UiCertificate::self_signed(dir.path(), vec!["lvs-1".into()]).unwrap();
        let (key, mut params) =
            (KeyPair::generate().unwrap(), CertificateParams::new(["lvs-1".to_owned()]).unwrap());
        params.not_after = (SystemTime::now() + RENEWAL_MARGIN / 2).into();
        let pem = params.self_signed(&key).unwrap().pem();
        let old =
            LoadedCertificate::from_pem(pem.as_bytes(), key.serialize_pem().as_bytes()).unwrap();
        *certificate.loaded.lock().unwrap() = (Instant::now() - RELOAD_INTERVAL, old.clone());
        let printed = certificate.fingerprint().unwrap();
        assert_ne!(printed, old.fingerprint);
        assert_eq!(printed, certificate.current().fingerprint);
    }
}
