//! What a machine keeps of a fleet that makes its own certificates: below `tls` its key, its certificate and the authority's, and on a director, below
//! `authority`, the authority's key; while another authority takes its place, that one's, too.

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

/// Why a file of the fleet's own certificates cannot be had.
#[derive(Debug, thiserror::Error)]
pub enum KeysError {
    #[error(transparent)]
    Issue(#[from] IssueError),
    /// The key on disk is none.
    #[error("{} is corrupt", path.display())]
    Damaged {
        path: PathBuf,
        #[source]
        source: rcgen::Error,
    },
    /// The disk.
    #[error("cannot {doing} {}", path.display())]
    Io {
        /// What was tried.
        doing: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// What a fleet gives a machine; PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateBundle {
    /// The machine's certificate, and its authority's after it.
    pub certificate: String,
    /// Whom the machine is to trust.
    pub authority: String,
}

/// The files of one machine. Clones share the authorities' keys, which a director may get later than its certificate.
#[derive(Clone, Debug)]
pub struct KeyStore {
    dir: PathBuf,
    /// The one first that signs; at most two.
    issuers: watch::Sender<Vec<Arc<Issuer>>>,
}

impl KeyStore {
    /// Those in that data directory, with the authority's key if it is there.
    ///
    /// # Errors
    ///
    /// If it is there and cannot be used.
    pub fn below(dir: &Path) -> Result<Self, KeysError> {
        let keys = Self { dir: dir.to_owned(), issuers: watch::Sender::new(Vec::new()) };
        let (mut certificates, mut secrets) = (Vec::new(), Vec::new());
        for (certificate, key) in PAIRS.map(|pair| keys.authority(pair)) {
            certificates.extend(read(&certificate)?);
            secrets.extend(read(&key)?);
        }
        // Each certificate with whichever key is its own: a power cut may have come between two files.
        let mut issuers: Vec<Arc<Issuer>> = Vec::new();
        for (certificate, key) in
            certificates.iter().flat_map(|one| secrets.iter().map(move |key| (one, key)))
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

    /// Whether the fleet gave this machine a certificate.
    #[must_use]
    pub fn are_there(dir: &Path) -> bool {
        files(dir).cert.exists()
    }

    /// Where an agent finds its certificate.
    #[must_use]
    pub fn files(&self) -> TlsFiles {
        files(&self.dir)
    }

    /// The authority that signs the fleet's certificates, if this machine has its key.
    #[must_use]
    pub fn issuer(&self) -> Option<Arc<Issuer>> {
        self.issuers.borrow().first().cloned()
    }

    /// Each authority whose key this machine has, the one first that signs.
    #[must_use]
    pub fn issuers(&self) -> Vec<Arc<Issuer>> {
        self.issuers.borrow().clone()
    }

    /// Keeps an authority's key, beside that of the one that signs. If there is none yet, this one signs.
    ///
    /// # Errors
    ///
    /// If the disk does not take it.
    pub fn entrust(&self, issuer: Issuer) -> Result<(), KeysError> {
        self.keep(self.issuer().into_iter().chain([Arc::new(issuer)]).collect())
    }

    /// Has that authority sign from now on. Nothing happens if its key is not here.
    pub fn prefer(&self, pin: Pin) {
        self.issuers.send_if_modified(|issuers| {
            let at = issuers.iter().position(|issuer| issuer.pin() == pin).unwrap_or(0);
            issuers.rotate_left(at);
            at > 0
        });
    }

    /// Forgets the keys of all authorities but that one, if its key is here.
    ///
    /// # Errors
    ///
    /// If the disk does not take it.
    pub fn keep_only(&self, pin: Pin) -> Result<(), KeysError> {
        let issuers = self.issuers();
        match issuers.iter().find(|issuer| issuer.pin() == pin) {
            Some(only) if issuers.len() > 1 => self.keep(vec![Arc::clone(only)]),
            Some(_) | None => Ok(()),
        }
    }

    fn keep(&self, issuers: Vec<Arc<Issuer>>) -> Result<(), KeysError> {
        for (at, pair) in PAIRS.into_iter().enumerate() {
            let (certificate, key) = self.authority(pair);
            if let Some(issuer) = issuers.get(at) {
                make_parent(&key)?;
                write(&certificate, issuer.certificate())?;
                write(&key, &issuer.key())?;
            } else {
                remove(&key)?;
                remove(&certificate)?;
            }
        }
        self.issuers.send_replace(issuers);
        Ok(())
    }

    /// Keeps this machine's key and what the fleet gave for it.
    ///
    /// # Errors
    ///
    /// If the disk does not take it.
    pub fn store(&self, key: &KeyPair, bundle: &CertificateBundle) -> Result<(), KeysError> {
        let file = self.files().key;
        make_parent(&file)?;
        write(&file, &key.serialize_pem())?;
        self.renew(bundle)
    }

    /// Keeps a new certificate for the same key.
    ///
    /// # Errors
    ///
    /// If the disk does not take it.
    pub fn renew(&self, bundle: &CertificateBundle) -> Result<(), KeysError> {
        let TlsFiles { ca, cert, .. } = self.files();
        write(&ca, &bundle.authority)?;
        write(&cert, &bundle.certificate)
    }

    /// Trusts those authorities from now on.
    ///
    /// # Errors
    ///
    /// If the disk does not take it.
    pub fn trust(&self, authorities: &str) -> Result<(), KeysError> {
        write(&self.files().ca, authorities)
    }

    /// A request for a certificate for this machine's key.
    ///
    /// # Errors
    ///
    /// If there is no key.
    pub fn request(&self) -> Result<Vec<u8>, KeysError> {
        let path = self.files().key;
        let text = fs::read_to_string(&path);
        let text = text.map_err(failed("read", &path))?;
        let key = KeyPair::from_pem(&text);
        let key = key.map_err(|source| KeysError::Damaged { path, source })?;
        Ok(Request::write(&key)?)
    }

    /// Removes all of it.
    ///
    /// # Errors
    ///
    /// If something is there and stays.
    pub fn forget(dir: &Path) -> Result<(), KeysError> {
        for name in [OWN, AUTHORITY, PAGE] {
            let path = dir.join(name);
            match fs::remove_dir_all(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(failed("remove", &path)(error));
                }
                Ok(()) | Err(_) => {}
            }
        }
        Ok(())
    }

    fn authority(&self, pair: &str) -> (PathBuf, PathBuf) {
        let dir = self.dir.join(AUTHORITY);
        (dir.join(format!("{pair}.pem")), dir.join(format!("{pair}.key")))
    }
}

/// Names of the files of up to two authorities.
const PAIRS: [&str; 2] = ["ca", "next"];

const OWN: &str = "tls";
const AUTHORITY: &str = "authority";
/// What this machine shows browsers, and the secret of what it gives them.
pub const PAGE: &str = "page";

fn files(dir: &Path) -> TlsFiles {
    let dir = dir.join(OWN);
    TlsFiles { ca: dir.join("ca.pem"), cert: dir.join("node.pem"), key: dir.join("node.key") }
}

fn failed(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> KeysError {
    let path = path.to_owned();
    move |source| KeysError::Io { doing, path, source }
}

fn make_parent(path: &Path) -> Result<(), KeysError> {
    let dir = path.parent().unwrap_or(path);
    let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
    made.map_err(failed("make", dir))
}

fn write(path: &Path, text: &str) -> Result<(), KeysError> {
    private_file::write(path, text).map_err(failed("write", path))
}

fn remove(path: &Path) -> Result<(), KeysError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed("remove", path)(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn read(path: &Path) -> Result<Option<String>, KeysError> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(failed("read", path)(error)),
    }
}

// Names of earlier releases.
#[doc(hidden)]
pub use {CertificateBundle as Papers, KeyStore as Keys};

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;
    use std::time::Duration;

    use super::*;
    use crate::pki::issuer::Subject;
    use crate::tls::credentials::Credentials;

    #[test]
    fn a_machine_keeps_what_it_was_given_and_nobody_else_may_read_it() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!KeyStore::are_there(dir.path()));
        let keys = KeyStore::below(dir.path()).unwrap();
        let (issuer, key) = (Issuer::found("web").unwrap(), KeyPair::generate().unwrap());
        let request = Request::read(&Request::write(&key).unwrap()).unwrap();
        let subject = Subject { fleet: "web", name: "lvs-1" };
        let certificate = issuer.sign(&request, subject, Duration::from_secs(60)).unwrap();
        let bundle = CertificateBundle { certificate, authority: issuer.certificate().to_owned() };
        keys.store(&key, &bundle).unwrap();
        assert!(KeyStore::are_there(dir.path()) && keys.issuer().is_none());
        let credentials = Credentials::given(&keys.files(), "lvs-1").unwrap();
        credentials.check_fleet("web").unwrap();
        let again = Request::read(&keys.request().unwrap()).unwrap();
        assert_eq!(again.fingerprint(), request.fingerprint());

        let pin = issuer.pin();
        let shared = keys.clone();
        keys.entrust(issuer).unwrap();
        assert_eq!(shared.issuer().unwrap().pin(), pin);
        assert_eq!(KeyStore::below(dir.path()).unwrap().issuer().unwrap().pin(), pin);
        for file in ["tls/node.key", "authority/ca.key"] {
            let mode = fs::metadata(dir.path().join(file)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{file}");
        }
        KeyStore::forget(dir.path()).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn the_key_of_a_new_authority_stands_beside_the_old_ones_until_that_one_goes() {
        let dir = tempfile::tempdir().unwrap();
        let keys = KeyStore::below(dir.path()).unwrap();
        let [old, lost, new] = [(); 3].map(|()| Issuer::found("web").unwrap());
        let (first, last) = (old.pin(), new.pin());
        let pins = |keys: &KeyStore| keys.issuers().iter().map(|one| one.pin()).collect::<Vec<_>>();
        for issuer in [old, lost, new] {
            keys.entrust(issuer).unwrap();
        }
        assert_eq!(pins(&keys), [first, last], "at most two");
        assert_eq!(pins(&KeyStore::below(dir.path()).unwrap()), [first, last]);
        keys.prefer(last);
        assert_eq!(keys.issuer().unwrap().pin(), last);
        // Power fails before the second of four files is written.
        let file = |name: &str| dir.path().join("authority").join(name);
        let before = fs::read(file("ca.pem")).unwrap();
        fs::copy(file("next.pem"), file("ca.pem")).unwrap();
        assert!(pins(&KeyStore::below(dir.path()).unwrap()).contains(&last));
        fs::write(file("ca.pem"), before).unwrap();
        keys.keep_only(last).unwrap();
        assert_eq!(pins(&KeyStore::below(dir.path()).unwrap()), [last]);
        assert!(!file("next.key").exists());
    }
}
