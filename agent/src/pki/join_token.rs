//! The text of a token: what a person carries from one machine of the fleet to the next.
//!
//! ```text
//!   lvsmesh-aqcd2mzw-fvpgjx3hqtsk5iwyo2ubn7r4ce-6zgxk3tqvw2hdn5yprb7ecms4ajulfoi
//!           id       secret                     the fleet's authority
//! ```

use crate::tls::fingerprint::Pin;
use std::fmt;

use data_encoding::BASE32_NOPAD;
use hmac::{Hmac, Mac as _};
use sha2::Sha256;

const PREFIX: &str = "lvsmesh";

/// What shows that somebody may join. Neither in `Debug` nor in the replicated state.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret([u8; 16]);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

impl Secret {
    /// What the fleet keeps in place of the secret.
    #[must_use]
    pub fn hash(&self) -> [u8; 32] {
        self.hashed().finalize().into_bytes().into()
    }

    /// Whether that is the hash of this secret. Takes equally long for each that is not.
    #[must_use]
    pub fn is_behind(&self, hash: &[u8; 32]) -> bool {
        self.hashed().verify_slice(hash).is_ok()
    }

    /// The secret as it goes to the fleet.
    #[must_use]
    pub fn bytes(&self) -> Vec<u8> {
        self.0.to_vec()
    }

    /// A secret as it came.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }

    /// A code of nothing, under the secret: as good as any hash, since the secret is 128 random bits, and compared in constant time.
    fn hashed(&self) -> Hmac<Sha256> {
        Hmac::new_from_slice(&self.0).expect("HMAC takes keys of any length")
    }
}

/// What a token's text says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinToken {
    /// By which the fleet finds the token.
    pub id: String,
    pub secret: Secret,
    /// The fleet that it is for.
    pub pin: Pin,
}

/// The text is no token's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid or incomplete join token: expected {PREFIX}- and three groups of letters and digits"
)]
pub struct InvalidToken;

impl JoinToken {
    /// A new one for the fleet of that authority.
    ///
    /// # Errors
    ///
    /// If the kernel gives no random numbers.
    pub fn draw(pin: Pin) -> std::io::Result<Self> {
        let (mut id, mut secret) = ([0; 5], [0; 16]);
        getrandom::fill(&mut id).map_err(std::io::Error::other)?;
        getrandom::fill(&mut secret).map_err(std::io::Error::other)?;
        Ok(Self { id: written(&id), secret: Secret(secret), pin })
    }

    /// Reads the text, whatever became of its case and of the space around it.
    ///
    /// # Errors
    ///
    /// If it is no token's.
    pub fn read(text: &str) -> Result<Self, InvalidToken> {
        let text = text.trim().to_ascii_lowercase();
        let parts: Vec<&str> = text.split('-').collect();
        let [PREFIX, id, secret, pin] = parts[..] else { return Err(InvalidToken) };
        let _: [u8; 5] = bytes(id)?;
        Ok(Self { id: id.to_owned(), secret: Secret(bytes(secret)?), pin: Pin::from(bytes(pin)?) })
    }
}

/// The whole text, secret included.
impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (secret, pin) = (written(&self.secret.0), self.pin);
        write!(f, "{PREFIX}-{}-{secret}-{pin}", self.id)
    }
}

fn written(bytes: &[u8]) -> String {
    BASE32_NOPAD.encode(bytes).to_ascii_lowercase()
}

fn bytes<const N: usize>(text: &str) -> Result<[u8; N], InvalidToken> {
    let bytes =
        BASE32_NOPAD.decode(text.to_ascii_uppercase().as_bytes()).map_err(|_| InvalidToken)?;
    bytes.try_into().map_err(|_| InvalidToken)
}

// Names of earlier releases.
#[doc(hidden)]
pub use {InvalidToken as NoTicket, JoinToken as Ticket};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_read_as_it_was_written() {
        let ticket = JoinToken::draw(Pin::of(b"key")).unwrap();
        let text = ticket.to_string();
        assert_eq!(JoinToken::read(&text), Ok(ticket.clone()));
        assert_eq!(JoinToken::read(&format!(" {}\n", text.to_uppercase())), Ok(ticket.clone()));
        assert_ne!(JoinToken::draw(ticket.pin).unwrap().id, ticket.id);
        for length in 0..text.len() {
            assert_eq!(JoinToken::read(&text[..length]), Err(InvalidToken), "cut at {length}");
        }
        assert_eq!(JoinToken::read(&format!("{text}-a")), Err(InvalidToken));
        assert_eq!(JoinToken::read(&text.replace("lvsmesh", "swmtkn")), Err(InvalidToken));
    }

    #[test]
    fn the_fleet_knows_a_secret_by_its_hash_and_nobody_reads_it_in_a_log() {
        let ticket = JoinToken::draw(Pin::of(b"key")).unwrap();
        let other = JoinToken::draw(ticket.pin).unwrap().secret;
        assert!(ticket.secret.is_behind(&ticket.secret.hash()));
        assert!(!other.is_behind(&ticket.secret.hash()));
        assert_eq!(Secret::from_bytes(&ticket.secret.bytes()), Some(ticket.secret.clone()));
        assert_eq!(format!("{:?}", ticket.secret), "Secret(…)");
    }
}
