//! Hashes that identify public keys.

use std::fmt;

use data_encoding::BASE32_NOPAD;
use sha2::{Digest as _, Sha256};
use x509_parser::prelude::{FromDer as _, X509Certificate};

/// SHA-256 of a public key's SubjectPublicKeyInfo. The replicated state records keys in this form.
pub(crate) type Fingerprint = [u8; 32];

/// Identifies a CA: the first 20 bytes of the SHA-256 of its SubjectPublicKeyInfo (as in RFC 7469).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pin([u8; 20]);

impl Pin {
    /// Computes the pin of a DER-encoded public key.
    #[must_use]
    pub fn of(public_key: &[u8]) -> Self {
        let mut pin = [0; 20];
        pin.copy_from_slice(&Sha256::digest(public_key)[..20]);
        Self(pin)
    }

    /// Returns the raw bytes, as stored in the replicated state.
    #[must_use]
    pub const fn bytes(self) -> lvsmesh_core::pki::ca_rotation::Pin {
        self.0
    }
}

impl From<lvsmesh_core::pki::ca_rotation::Pin> for Pin {
    fn from(pin: lvsmesh_core::pki::ca_rotation::Pin) -> Self {
        Self(pin)
    }
}

/// Formats the pin as lowercase base32, as in the last part of a join token.
impl fmt::Display for Pin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&BASE32_NOPAD.encode(&self.0).to_ascii_lowercase())
    }
}

/// Returns the public key (SubjectPublicKeyInfo) of a DER certificate.
#[must_use]
pub(crate) fn key_of(certificate: &[u8]) -> Option<Vec<u8>> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    Some(certificate.public_key().raw.to_vec())
}

/// Returns the key fingerprint of a DER certificate.
#[must_use]
pub(crate) fn fingerprint_of(certificate: &[u8]) -> Option<Fingerprint> {
    Some(Sha256::digest(key_of(certificate)?).into())
}
