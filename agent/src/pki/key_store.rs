//! On-disk keys and certificates of a node in a fleet with the built-in CA.
//!
//! `tls/` holds the node's key, its certificate and the trusted CA certificates. On a director, `authority/` holds the
//! CA key, and during a rotation also the new CA's key.

use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rcgen::KeyPair;
use tokio::sync::watch;

use super::issuer::{IssueError, Issuer, Request};
use crate::config::TlsFiles;
use crate::node::private_file;
use crate::tls::fingerprint::Pin;

/// An error reading or writing the key store.
#[derive(Debug, thiserror::Error)]
pub enum KeysError {
    #[error(transparent)]
    Issue(#[from] IssueError),
    /// The key file does not contain a valid key.
    #[error("{} is corrupt", path.display())]
    Damaged {
        path: PathBuf,
        #[source]
        source: rcgen::Error,
    },
    #[error("cannot {doing} {}", path.display())]
    Io {
        /// The operation that failed, as a verb.
        doing: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// The PEM certificates that the fleet issues to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateBundle {
    /// The node's certificate, followed by its CA's certificate.
    pub certificate: String,
    /// The CA certificates that the node must trust.
    pub authority: String,
}

/// A node's key and certificate files. Clones share the CA keys, which a director may receive after its certificate.
#[derive(Clone, Debug)]
pub struct KeyStore {
    dir: PathBuf,
    /// The CAs whose private key this node has: at most two, the signing CA first.
    issuers: watch::Sender<Vec<Arc<Issuer>>>,
}

impl KeyStore {
    /// Opens the key store in the data directory `dir` and loads any CA keys.
    ///
    /// # Errors
    ///
    /// If a CA key or certificate exists but is unusable.
    pub fn open(dir: &Path) -> Result<Self, KeysError> {
        let keys = Self { dir: dir.to_owned(), issuers: watch::Sender::new(Vec::new()) };
        let (mut certificates, mut secrets) = (Vec::new(), Vec::new());
        for (certificate, key) in CA_FILE_STEMS.map(|pair| keys.ca_paths(pair)) {
            certificates.extend(read_if_exists(&certificate)?);
            secrets.extend(read_if_exists(&key)?);
        }
        // Try each certificate with each key, because a power failure may have occurred between two file writes.
        let mut issuers: Vec<Arc<Issuer>> = Vec::new();
        for (certificate, key) in
            certificates.iter().flat_map(|pem| secrets.iter().map(move |key| (pem, key)))
        {
            match Issuer::from_pem(certificate, key) {
                Ok(issuer) if issuers.iter().all(|known| known.pin() != issuer.pin()) => {
                    issuers.push(Arc::new(issuer));
                }
                Ok(_) | Err(IssueError::Mismatch) => {}
                Err(error) => return Err(error.into()),
            }
        }
        if issuers.is_empty() && !certificates.is_empty() && !secrets.is_empty() {
            return Err(IssueError::Mismatch.into());
        }
        keys.issuers.send_replace(issuers);
        Ok(keys)
    }

    /// Whether `dir` contains a node certificate issued by the fleet.
    #[must_use]
    pub(crate) fn exists_in(dir: &Path) -> bool {
        tls_files(dir).cert.exists()
    }

    /// Returns the paths of the node's TLS files.
    #[must_use]
    pub fn files(&self) -> TlsFiles {
        tls_files(&self.dir)
    }

    /// Returns the signing CA, if this node has its key.
    #[must_use]
    pub fn issuer(&self) -> Option<Arc<Issuer>> {
        self.issuers.borrow().first().cloned()
    }

    /// Returns all CAs whose key this node has, the signing CA first.
    #[must_use]
    pub(crate) fn issuers(&self) -> Vec<Arc<Issuer>> {
        self.issuers.borrow().clone()
    }

    /// Stores a CA and its key alongside the signing CA. If there is no signing CA yet, this CA becomes the signing CA.
    ///
    /// # Errors
    ///
    /// If the files cannot be written.
    pub(crate) fn add_issuer(&self, issuer: Issuer) -> Result<(), KeysError> {
        self.store_issuers(self.issuer().into_iter().chain([Arc::new(issuer)]).collect())
    }

    /// Makes the CA with this pin the signing CA. Does nothing if this node lacks its key.
    pub(crate) fn set_signer(&self, pin: Pin) {
        self.issuers.send_if_modified(|issuers| {
            let index = issuers.iter().position(|issuer| issuer.pin() == pin).unwrap_or(0);
            issuers.rotate_left(index);
            index > 0
        });
    }

    /// Deletes all CA keys except the one with this pin. Does nothing if this node lacks that key.
    ///
    /// # Errors
    ///
    /// If the files cannot be written.
    pub(crate) fn keep_only(&self, pin: Pin) -> Result<(), KeysError> {
        let issuers = self.issuers();
        match issuers.iter().find(|issuer| issuer.pin() == pin) {
            Some(only) if issuers.len() > 1 => self.store_issuers(vec![Arc::clone(only)]),
            Some(_) | None => Ok(()),
        }
    }

    fn store_issuers(&self, issuers: Vec<Arc<Issuer>>) -> Result<(), KeysError> {
        for (index, stem) in CA_FILE_STEMS.into_iter().enumerate() {
            let (certificate, key) = self.ca_paths(stem);
            if let Some(issuer) = issuers.get(index) {
                create_parent_dir(&key)?;
                write_private_file(&certificate, issuer.certificate())?;
                write_private_file(&key, &issuer.key())?;
            } else {
                remove_if_exists(&key)?;
                remove_if_exists(&certificate)?;
            }
        }
        self.issuers.send_replace(issuers);
        Ok(())
    }

    /// Stores this node's private key and its certificate bundle.
    ///
    /// # Errors
    ///
    /// If the files cannot be written.
    pub fn store(&self, key: &KeyPair, bundle: &CertificateBundle) -> Result<(), KeysError> {
        let file = self.files().key;
        create_parent_dir(&file)?;
        write_private_file(&file, &key.serialize_pem())?;
        self.renew(bundle)
    }

    /// Stores a renewed certificate for the existing key.
    ///
    /// # Errors
    ///
    /// If the files cannot be written.
    pub fn renew(&self, bundle: &CertificateBundle) -> Result<(), KeysError> {
        let TlsFiles { ca, cert, .. } = self.files();
        write_private_file(&ca, &bundle.authority)?;
        write_private_file(&cert, &bundle.certificate)
    }

    /// Replaces the trusted CA certificates with this PEM bundle.
    ///
    /// # Errors
    ///
    /// If the file cannot be written.
    pub(crate) fn trust(&self, authorities: &str) -> Result<(), KeysError> {
        write_private_file(&self.files().ca, authorities)
    }

    /// Creates a CSR for this node's key.
    ///
    /// # Errors
    ///
    /// If the key is missing or corrupt.
    pub fn request(&self) -> Result<Vec<u8>, KeysError> {
        let path = self.files().key;
        let text = fs::read_to_string(&path);
        let text = text.map_err(io_error("read", &path))?;
        let key = KeyPair::from_pem(&text);
        let key = key.map_err(|source| KeysError::Damaged { path, source })?;
        Ok(Request::write(&key)?)
    }

    /// Deletes all keys and certificates in `dir`, including those of the web UI.
    ///
    /// # Errors
    ///
    /// If a directory exists but cannot be removed.
    pub(crate) fn remove_all(dir: &Path) -> Result<(), KeysError> {
        for name in [TLS_DIR, CA_DIR, WEB_UI_DIR] {
            let path = dir.join(name);
            match fs::remove_dir_all(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(io_error("remove", &path)(error));
                }
                Ok(()) | Err(_) => {}
            }
        }
        Ok(())
    }

    /// Returns the paths of a CA's certificate and key.
    fn ca_paths(&self, stem: &str) -> (PathBuf, PathBuf) {
        let dir = self.dir.join(CA_DIR);
        (dir.join(format!("{stem}.pem")), dir.join(format!("{stem}.key")))
    }
}

/// File stems of the certificate and key of up to two CAs.
const CA_FILE_STEMS: [&str; 2] = ["ca", "next"];

const TLS_DIR: &str = "tls";
const CA_DIR: &str = "authority";
/// Directory for the web UI's certificate and session secret.
pub(crate) const WEB_UI_DIR: &str = "page";

fn tls_files(dir: &Path) -> TlsFiles {
    let dir = dir.join(TLS_DIR);
    TlsFiles { ca: dir.join("ca.pem"), cert: dir.join("node.pem"), key: dir.join("node.key") }
}

fn io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> KeysError {
    let path = path.to_owned();
    move |source| KeysError::Io { doing: action, path, source }
}

fn create_parent_dir(path: &Path) -> Result<(), KeysError> {
    let dir = path.parent().unwrap_or(path);
    let result = fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
    result.map_err(io_error("make", dir))
}

fn write_private_file(path: &Path, text: &str) -> Result<(), KeysError> {
    private_file::write(path, text).map_err(io_error("write", path))
}

fn remove_if_exists(path: &Path) -> Result<(), KeysError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(io_error("remove", path)(error))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

fn read_if_exists(path: &Path) -> Result<Option<String>, KeysError> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_error("read", path)(error)),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;
    use std::time::Duration;

    use super::*;
    use crate::pki::issuer::Subject;
    use crate::tls::credentials::Credentials;

    #[test]
    fn stored_keys_persist_and_are_readable_only_by_the_owner() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!KeyStore::exists_in(dir.path()));
        let keys = KeyStore::open(dir.path()).unwrap();
        let (issuer, key) = (Issuer::generate("web").unwrap(), KeyPair::generate().unwrap());
        let request = Request::read(&Request::write(&key).unwrap()).unwrap();
        let subject = Subject { fleet: "web", name: "lvs-1" };
        let certificate =
            issuer.sign_node(&request, subject, None, Duration::from_secs(60)).unwrap();
        let bundle = CertificateBundle { certificate, authority: issuer.certificate().to_owned() };
        keys.store(&key, &bundle).unwrap();
        assert!(KeyStore::exists_in(dir.path()) && keys.issuer().is_none());
        let credentials = Credentials::load_issued_by_built_in_ca(&keys.files(), "lvs-1").unwrap();
        credentials.check_fleet("web").unwrap();
        let second_request = Request::read(&keys.request().unwrap()).unwrap();
        assert_eq!(second_request.fingerprint(), request.fingerprint());

        let pin = issuer.pin();
        let shared = keys.clone();
        keys.add_issuer(issuer).unwrap();
        assert_eq!(shared.issuer().unwrap().pin(), pin);
        assert_eq!(KeyStore::open(dir.path()).unwrap().issuer().unwrap().pin(), pin);
        for file in ["tls/node.key", "authority/ca.key"] {
            let mode = fs::metadata(dir.path().join(file)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{file}");
        }
        KeyStore::remove_all(dir.path()).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn new_ca_key_is_stored_alongside_the_old_one_until_rotation_ends() {
        let dir = tempfile::tempdir().unwrap();
        let keys = KeyStore::open(dir.path()).unwrap();
        let [old, lost, new] = [(); 3].map(|()| Issuer::generate("web").unwrap());
        let (first, last) = (old.pin(), new.pin());
        let pins =
            |keys: &KeyStore| keys.issuers().iter().map(|issuer| issuer.pin()).collect::<Vec<_>>();
        for issuer in [old, lost, new] {
            keys.add_issuer(issuer).unwrap();
        }
        assert_eq!(pins(&keys), [first, last], "at most two");
        assert_eq!(pins(&KeyStore::open(dir.path()).unwrap()), [first, last]);
        keys.set_signer(last);
        assert_eq!(keys.issuer().unwrap().pin(), last);
        // Power fails before the second of four files is written.
        let file = |name: &str| dir.path().join("authority").join(name);
        let before = fs::read(file("ca.pem")).unwrap();
        fs::copy(file("next.pem"), file("ca.pem")).unwrap();
        assert!(pins(&KeyStore::open(dir.path()).unwrap()).contains(&last));
        fs::write(file("ca.pem"), before).unwrap();
        keys.keep_only(last).unwrap();
        assert_eq!(pins(&KeyStore::open(dir.path()).unwrap()), [last]);
        assert!(!file("next.key").exists());
    }
}
