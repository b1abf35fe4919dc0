//! The join token string, which an operator copies to the joining machine.
//!
//! ```text
//!   lvsmesh-aqcd2mzw-fvpgjx3hqtsk5iwyo2ubn7r4ce-6zgxk3tqvw2hdn5yprb7ecms4ajulfoi
//!           id       secret                     CA pin
//! ```

use crate::tls::fingerprint::Pin;
use std::fmt;

use data_encoding::BASE32_NOPAD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

const PREFIX: &str = "lvsmesh";

/// The secret part of a join token. It appears neither in `Debug` output nor in the replicated state.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret([u8; 16]);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

impl Secret {
    /// Returns the hash that the fleet stores instead of the secret.
    #[must_use]
    pub fn hash(&self) -> [u8; 32] {
        self.hmac().finalize().into_bytes().into()
    }

    /// Whether `hash` is the hash of this secret. The comparison takes constant time.
    #[must_use]
    pub(crate) fn matches_hash(&self, hash: &[u8; 32]) -> bool {
        self.hmac().verify_slice(hash).is_ok()
    }

    #[must_use]
    pub fn bytes(&self) -> Vec<u8> {
        self.0.to_vec()
    }

    /// Returns `None` unless `bytes` has the length of a secret.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }

    /// Returns an HMAC of the empty message, keyed with the secret. It is as good as a hash, because the secret is 128
    /// random bits, and it offers constant-time comparison.
    fn hmac(&self) -> Hmac<Sha256> {
        Hmac::new_from_slice(&self.0).expect("HMAC takes keys of any length")
    }
}

/// A parsed join token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinToken {
    /// ID of the token's record in the replicated state.
    pub id: String,
    pub secret: Secret,
    /// Pin of the fleet's CA.
    pub pin: Pin,
}

/// The string is not a valid join token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid or incomplete join token: expected {PREFIX}- and three groups of letters and digits"
)]
pub struct InvalidToken;

impl JoinToken {
    /// Generates a random token for the fleet whose CA has this pin.
    ///
    /// # Errors
    ///
    /// If random number generation fails.
    pub fn generate(pin: Pin) -> std::io::Result<Self> {
        let (mut id, mut secret) = ([0; 5], [0; 16]);
        getrandom::fill(&mut id).map_err(std::io::Error::other)?;
        getrandom::fill(&mut secret).map_err(std::io::Error::other)?;
        Ok(Self { id: encode_base32(&id), secret: Secret(secret), pin })
    }

    /// Parses a token, ignoring case and surrounding whitespace.
    ///
    /// # Errors
    ///
    /// If the token is malformed.
    pub fn read(text: &str) -> Result<Self, InvalidToken> {
        let text = text.trim().to_ascii_lowercase();
        let parts: Vec<&str> = text.split('-').collect();
        let [PREFIX, id, secret, pin] = parts[..] else { return Err(InvalidToken) };
        let _: [u8; 5] = decode_base32(id)?;
        Ok(Self {
            id: id.to_owned(),
            secret: Secret(decode_base32(secret)?),
            pin: Pin::from(decode_base32(pin)?),
        })
    }
}

/// Formats the whole token, including the secret.
impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (secret, pin) = (encode_base32(&self.secret.0), self.pin);
        write!(f, "{PREFIX}-{}-{secret}-{pin}", self.id)
    }
}

fn encode_base32(bytes: &[u8]) -> String {
    BASE32_NOPAD.encode(bytes).to_ascii_lowercase()
}

fn decode_base32<const N: usize>(text: &str) -> Result<[u8; N], InvalidToken> {
    let bytes =
        BASE32_NOPAD.decode(text.to_ascii_uppercase().as_bytes()).map_err(|_| InvalidToken)?;
    bytes.try_into().map_err(|_| InvalidToken)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_round_trips_and_malformed_tokens_are_rejected() {
        let token = JoinToken::generate(Pin::of(b"key")).unwrap();
        let text = token.to_string();
        assert_eq!(JoinToken::read(&text), Ok(token.clone()));
        assert_eq!(JoinToken::read(&format!(" {}\n", text.to_uppercase())), Ok(token.clone()));
        assert_ne!(JoinToken::generate(token.pin).unwrap().id, token.id);
        for length in 0..text.len() {
            assert_eq!(JoinToken::read(&text[..length]), Err(InvalidToken), "cut at {length}");
        }
        assert_eq!(JoinToken::read(&format!("{text}-a")), Err(InvalidToken));
        assert_eq!(JoinToken::read(&text.replace("lvsmesh", "swmtkn")), Err(InvalidToken));
    }

    #[test]
    fn secret_matches_its_hash_and_is_redacted_in_debug_output() {
        let token = JoinToken::generate(Pin::of(b"key")).unwrap();
        let other = JoinToken::generate(token.pin).unwrap().secret;
        assert!(token.secret.matches_hash(&token.secret.hash()));
        assert!(!other.matches_hash(&token.secret.hash()));
        assert_eq!(Secret::from_bytes(&token.secret.bytes()), Some(token.secret.clone()));
        assert_eq!(format!("{:?}", token.secret), "Secret(…)");
    }
}
