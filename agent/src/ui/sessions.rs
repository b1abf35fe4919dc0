//! Who may look at the page: a token logs one browser in, once, and a pass lets it in from then on.
//!
//! Tokens are in memory, for minutes. Passes are nowhere but in browsers: each says whose it is and until when, under a seal that only this machine can make,
//! so that a restart logs nobody out.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use data_encoding::{BASE32_NOPAD, BASE64URL_NOPAD, HEXLOWER};
use hmac::{Hmac, Mac as _};
use lvsmesh_core::state::State;
use sha2::{Digest as _, Sha256};

use super::certificate::UiCertificate;
use crate::node::private_file;
use crate::tls::fingerprint::Fingerprint;

/// So long somebody has to open a link.
pub const PATIENCE: Duration = Duration::from_secs(600);
/// More links at a time are nobody's who means to open them.
const TOKENS: usize = 100;
/// Longer ones are no passes.
const LONGEST: usize = 1000;

/// A logged-in browser.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    /// As in the history: `operator/ada`, `local/lvs-1`.
    pub name: String,
    /// Key of the certificate with which they asked for the link; none on a machine of the fleet.
    pub key: Option<Fingerprint>,
    /// Until when, in milliseconds since 1970.
    pub end_ms: u64,
}

impl Session {
    /// Whether they still may: the time is not over, and the certificate was not withdrawn.
    #[must_use]
    pub fn may_look(&self, state: &State, now_ms: u64) -> bool {
        let withdrawn =
            |key| !state.join_tokens().are_unused() && state.operators().of_key(&key).is_none();
        now_ms < self.end_ms && !self.key.is_some_and(withdrawn)
    }
}

/// By the digest of their text, with the moment at which they end.
type Tokens = BTreeMap<[u8; 32], (Instant, Session)>;

/// Clones share the tokens.
#[derive(Clone, Debug)]
pub struct Sessions {
    /// Where the page is: `https://192.0.2.1:7403`.
    pub origin: String,
    /// What browsers see; none where there are no certificates.
    pub shown: Option<Arc<UiCertificate>>,
    fleet: String,
    seal: CookieMac,
    tokens: Arc<Mutex<Tokens>>,
}

#[derive(Clone)]
struct CookieMac([u8; 32]);

impl std::fmt::Debug for CookieMac {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("CookieMac(…)")
    }
}

impl Sessions {
    /// The door of this machine to that fleet, with the secret in that file, which is made if there is none.
    ///
    /// # Errors
    ///
    /// If the disk or the kernel's random numbers fail.
    pub fn open(
        fleet: &str,
        secret: &Path,
        origin: String,
        shown: Option<Arc<UiCertificate>>,
    ) -> io::Result<Self> {
        let known = match std::fs::read_to_string(secret) {
            Ok(text) => HEXLOWER.decode(text.trim().as_bytes()).ok(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        let seal = match known.and_then(|known| known.try_into().ok()) {
            Some(known) => known,
            None => {
                let mut drawn = [0; 32];
                getrandom::fill(&mut drawn).map_err(io::Error::other)?;
                private_file::write(secret, &HEXLOWER.encode(&drawn))?;
                drawn
            }
        };
        let (fleet, seal) = (fleet.to_owned(), CookieMac(seal));
        Ok(Self { origin, shown, fleet, seal, tokens: Arc::default() })
    }

    /// A token for a browser of that visitor's.
    ///
    /// # Errors
    ///
    /// If the kernel gives no random numbers.
    pub fn token(&self, visitor: Session, now: Instant) -> io::Result<String> {
        let mut drawn = [0; 20];
        getrandom::fill(&mut drawn).map_err(io::Error::other)?;
        let token = BASE32_NOPAD.encode(&drawn).to_ascii_lowercase();
        let mut tokens = self.tokens.lock().unwrap_or_else(PoisonError::into_inner);
        tokens.retain(|_, (end, _)| now < *end);
        if tokens.len() >= TOKENS {
            let oldest = tokens.iter().min_by_key(|(_, (end, _))| *end).map(|(digest, _)| *digest);
            drop(oldest.and_then(|oldest| tokens.remove(&oldest)));
        }
        tokens.insert(Sha256::digest(&token).into(), (now + PATIENCE, visitor));
        Ok(token)
    }

    /// Whose token that is. It is good for nothing afterwards.
    #[must_use]
    pub fn take(&self, token: &str, now: Instant) -> Option<Session> {
        // Looked up by digest, the time that it takes says nothing about other tokens.
        let digest: [u8; 32] = Sha256::digest(token.trim().to_ascii_lowercase()).into();
        let mut tokens = self.tokens.lock().unwrap_or_else(PoisonError::into_inner);
        tokens.remove(&digest).filter(|(end, _)| now < *end).map(|(_, visitor)| visitor)
    }

    /// What the visitor's browser shows from now on.
    #[must_use]
    pub fn pass(&self, visitor: &Session) -> String {
        let key = visitor.key.map_or_else(String::new, |key| HEXLOWER.encode(&key));
        let said = format!("{}\n{key}\n{}", visitor.end_ms, visitor.name);
        let seal = self.seal(said.as_bytes()).finalize().into_bytes();
        format!("{}.{}", BASE64URL_NOPAD.encode(said.as_bytes()), BASE64URL_NOPAD.encode(&seal))
    }

    /// Whose pass that is; `None`: this machine did not make it.
    #[must_use]
    pub fn visitor(&self, pass: &str) -> Option<Session> {
        let (said, seal) = pass.split_once('.').filter(|_| pass.len() <= LONGEST)?;
        let said = BASE64URL_NOPAD.decode(said.as_bytes()).ok()?;
        let seal = BASE64URL_NOPAD.decode(seal.as_bytes()).ok()?;
        self.seal(&said).verify_slice(&seal).ok()?;
        let said = String::from_utf8(said).ok()?;
        let mut lines = said.splitn(3, '\n');
        let (end, key, name) = (lines.next()?, lines.next()?, lines.next()?);
        let key = match key {
            "" => None,
            key => Some(HEXLOWER.decode(key.as_bytes()).ok()?.try_into().ok()?),
        };
        Some(Session { name: name.to_owned(), key, end_ms: end.parse().ok()? })
    }

    #[expect(clippy::expect_used, reason = "HMAC takes keys of any length")]
    fn seal(&self, said: &[u8]) -> Hmac<Sha256> {
        let mut seal =
            <Hmac<Sha256> as hmac::Mac>::new_from_slice(&self.seal.0).expect("any length will do");
        seal.update(b"lvsmesh page\n");
        seal.update(self.fleet.as_bytes());
        seal.update(b"\n");
        seal.update(said);
        seal
    }
}

// Names of earlier releases.
#[doc(hidden)]
pub use {Session as Visitor, Sessions as Door};

#[cfg(test)]
mod tests {
    use lvsmesh_core::command::Command;
    use lvsmesh_core::pki::join_tokens::JoinTokens;
    use lvsmesh_core::pki::operators::{Operator, OperatorRole};

    use super::*;
    use crate::fixtures::{LVS_1, TestFleet};

    fn open(fleet: &str, secret: &Path) -> Sessions {
        Sessions::open(fleet, secret, String::new(), None).unwrap()
    }

    fn ada() -> Session {
        Session { name: "operator/ada".into(), key: Some([5; 32]), end_ms: 1000 }
    }

    #[test]
    fn a_token_lets_one_browser_in_and_in_time() {
        let dir = tempfile::tempdir().unwrap();
        let sessions = open("blue", &dir.path().join("seal"));
        let now = Instant::now();
        let token = sessions.token(ada(), now).unwrap();
        assert_eq!(sessions.take("aaaa", now), None);
        assert_eq!(sessions.take(&format!("{token}\n"), now), Some(ada()));
        assert_eq!(sessions.take(&token, now), None, "once");
        let late = sessions.token(ada(), now).unwrap();
        assert_eq!(sessions.take(&late, now + PATIENCE), None);
        // Whoever asks again and again does not fill the memory, and the last link is good.
        let tokens =
            (0..3 * TOKENS).map(|_| sessions.token(ada(), now).unwrap()).collect::<Vec<_>>();
        assert_eq!(sessions.tokens.lock().unwrap().len(), TOKENS);
        assert_eq!(sessions.take(tokens.last().unwrap(), now), Some(ada()));
    }

    #[test]
    fn a_pass_outlives_the_agent_and_cannot_be_made_by_others() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("seal");
        let pass = open("blue", &file).pass(&ada());
        let sessions = open("blue", &file);
        assert_eq!(sessions.visitor(&pass), Some(ada()));
        let root = Session { name: "local/lvs-1".into(), key: None, end_ms: 7 };
        assert_eq!(sessions.visitor(&sessions.pass(&root)), Some(root));

        assert_eq!(open("red", &file).visitor(&pass), None);
        let other = open("blue", &dir.path().join("other"));
        assert_eq!(other.visitor(&pass), None);
        let (said, seal) = pass.split_once('.').unwrap();
        let longer = Session { end_ms: u64::MAX, ..ada() };
        let forged = sessions.pass(&longer).split_once('.').unwrap().0.to_owned();
        for wrong in ["", ".", said, &format!("{forged}.{seal}"), &format!("{said}.")] {
            assert_eq!(sessions.visitor(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn whoever_has_lost_the_certificate_looks_no_more() {
        let mut fleet = TestFleet::new();
        // Nobody keeps a record of certificates from files.
        assert!(ada().may_look(&fleet.state, 999) && !ada().may_look(&fleet.state, 1000));
        let mut doors = JoinTokens::default();
        doors.record_key(LVS_1, [7; 32]);
        fleet.state = fleet.state.clone().with_join_tokens(doors);
        assert!(!ada().may_look(&fleet.state, 1));
        let operator = Operator {
            name: "ada".into(),
            role: OperatorRole::Viewer,
            key: [5; 32],
            end_ms: 1000,
            author: String::new(),
            outgoing: false,
            ahead_by: None,
        };
        fleet.run(Command::AddOperator { operator, unix_ms: 0 });
        assert!(ada().may_look(&fleet.state, 1));
        fleet.run(Command::RevokeOperator { which: "ada".into() });
        assert!(!ada().may_look(&fleet.state, 1));
        assert!(Session { key: None, ..ada() }.may_look(&fleet.state, 1), "root of a machine");
    }
}
