//! Hashes that identify public keys.

use std::fmt;

use data_encoding::BASE32_NOPAD;
use sha2::{Digest as _, Sha256};
use x509_parser::prelude::{FromDer as _, X509Certificate};

/// A public key, as the fleet keeps it on record: the SHA-256 of its SubjectPublicKeyInfo.
pub type Fingerprint = [u8; 32];

/// Which authority somebody trusts: the beginning of the SHA-256 of its public key (SubjectPublicKeyInfo, as in RFC 7469).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pin([u8; 20]);

impl Pin {
    /// Of a public key in DER.
    #[must_use]
    pub fn of(public_key: &[u8]) -> Self {
        let mut pin = [0; 20];
        pin.copy_from_slice(&Sha256::digest(public_key)[..20]);
        Self(pin)
    }

    /// As the replicated state has it.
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

/// As at the end of a token.
impl fmt::Display for Pin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&BASE32_NOPAD.encode(&self.0).to_ascii_lowercase())
    }
}

/// The key in a certificate (SubjectPublicKeyInfo).
#[must_use]
pub fn key_of(certificate: &[u8]) -> Option<Vec<u8>> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    Some(certificate.public_key().raw.to_vec())
}

/// What the key in a certificate (DER) is known by.
#[must_use]
pub fn fingerprint_of(certificate: &[u8]) -> Option<Fingerprint> {
    Some(Sha256::digest(key_of(certificate)?).into())
}
