//! Web UI sessions. A browser exchanges a single-use login token for a session cookie.
//!
//! Login tokens are kept in memory for a few minutes. Sessions are stored only in the cookie, which holds the user and
//! the expiry time. The cookie is signed with this node's persistent HMAC key, so sessions survive a restart.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use data_encoding::{BASE32_NOPAD, BASE64URL_NOPAD, HEXLOWER};
use hmac::{Hmac, KeyInit as _, Mac as _};
use lvsmesh_core::state::State;
use sha2::{Digest as _, Sha256};

use super::certificate::UiCertificate;
use crate::node::private_file;
use crate::tls::fingerprint::Fingerprint;

/// Validity of a login link.
pub(crate) const LOGIN_TOKEN_LIFETIME: Duration = Duration::from_mins(10);
/// Maximum number of unused login tokens. Legitimate use stays far below this.
const MAX_LOGIN_TOKENS: usize = 100;
const MAX_COOKIE_LEN: usize = 1000;
/// Start of the name of every session cookie. `__Host-` restricts a cookie to its host and to TLS.
pub(super) const COOKIE_PREFIX: &str = "__Host-lvsmesh";

/// A logged-in browser.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Session {
    /// The user, named as in the history: `operator/ada`, `local/lvs-1`.
    pub name: String,
    /// Key fingerprint of the certificate that requested the login link. `None` for a local user on a fleet node.
    pub key: Option<Fingerprint>,
    /// Expiry time in Unix milliseconds.
    pub end_ms: u64,
}

impl Session {
    /// Whether the session has not expired and its certificate has not been revoked.
    #[must_use]
    pub(crate) fn is_valid(&self, state: &State, now_ms: u64) -> bool {
        let is_revoked =
            |key| !state.join_tokens().are_unused() && state.operators().of_key(&key).is_none();
        now_ms < self.end_ms && !self.key.is_some_and(is_revoked)
    }
}

/// Unused login tokens by their SHA-256, each with its expiry time and session.
type LoginTokens = BTreeMap<[u8; 32], (Instant, Session)>;

/// Issues and verifies login tokens and session cookies. Clones share the tokens.
#[derive(Clone, Debug)]
pub(crate) struct Sessions {
    /// The web UI's origin, such as `https://192.0.2.1:7403`.
    pub origin: String,
    /// The web UI's certificate. `None` without TLS.
    pub shown: Option<Arc<UiCertificate>>,
    fleet: String,
    cookie_key: CookieMac,
    login_tokens: Arc<Mutex<LoginTokens>>,
}

#[derive(Clone)]
struct CookieMac([u8; 32]);

impl std::fmt::Debug for CookieMac {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("CookieMac(…)")
    }
}

impl Sessions {
    /// Loads the cookie signing key from `secret_path`, generating it if necessary.
    ///
    /// # Errors
    ///
    /// If the file cannot be read or written, or random number generation fails.
    pub(crate) fn open(
        fleet: &str,
        secret_path: &Path,
        origin: String,
        certificate: Option<Arc<UiCertificate>>,
    ) -> io::Result<Self> {
        let stored = match std::fs::read_to_string(secret_path) {
            Ok(text) => HEXLOWER.decode(text.trim().as_bytes()).ok(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        let cookie_key = match stored.and_then(|stored| stored.try_into().ok()) {
            Some(stored) => stored,
            None => {
                let mut random_bytes = [0; 32];
                getrandom::fill(&mut random_bytes).map_err(io::Error::other)?;
                private_file::write(secret_path, &HEXLOWER.encode(&random_bytes))?;
                random_bytes
            }
        };
        let (fleet, cookie_key) = (fleet.to_owned(), CookieMac(cookie_key));
        Ok(Self { origin, shown: certificate, fleet, cookie_key, login_tokens: Arc::default() })
    }

    /// Issues a single-use login token for `session`.
    ///
    /// # Errors
    ///
    /// If random number generation fails.
    pub(crate) fn issue_login_token(&self, session: Session, now: Instant) -> io::Result<String> {
        let mut random_bytes = [0; 20];
        getrandom::fill(&mut random_bytes).map_err(io::Error::other)?;
        let token = BASE32_NOPAD.encode(&random_bytes).to_ascii_lowercase();
        let mut tokens = self.login_tokens.lock().unwrap_or_else(PoisonError::into_inner);
        tokens.retain(|_, (expires_at, _)| now < *expires_at);
        if tokens.len() >= MAX_LOGIN_TOKENS {
            let oldest = tokens
                .iter()
                .min_by_key(|(_, (expires_at, _))| *expires_at)
                .map(|(digest, _)| *digest);
            drop(oldest.and_then(|oldest| tokens.remove(&oldest)));
        }
        tokens.insert(Sha256::digest(&token).into(), (now + LOGIN_TOKEN_LIFETIME, session));
        Ok(token)
    }

    /// Consumes a login token. Returns its session, unless the token is unknown or has expired.
    #[must_use]
    pub(crate) fn redeem_login_token(&self, token: &str, now: Instant) -> Option<Session> {
        // The lookup is by digest, so its timing reveals nothing about other tokens.
        let digest: [u8; 32] = Sha256::digest(token.trim().to_ascii_lowercase()).into();
        let mut tokens = self.login_tokens.lock().unwrap_or_else(PoisonError::into_inner);
        let (expires_at, session) = tokens.remove(&digest)?;
        (now < expires_at).then_some(session)
    }

    /// Returns the name of this node's cookie. Each node of each fleet has its own, because browsers share cookies
    /// between the ports of a host, such as SSH tunnels to several nodes.
    #[must_use]
    pub(crate) fn cookie_name(&self) -> String {
        let tag = self.cookie_hmac(b"cookie name").finalize().into_bytes();
        format!("{COOKIE_PREFIX}-{}", HEXLOWER.encode(&tag[..6]))
    }

    /// Returns the signed cookie value for `session`.
    #[must_use]
    pub(crate) fn sign_cookie(&self, session: &Session) -> String {
        let key = session.key.map_or_default(|key| HEXLOWER.encode(&key));
        let payload = format!("{}\n{key}\n{}", session.end_ms, session.name);
        let tag = self.cookie_hmac(payload.as_bytes()).finalize().into_bytes();
        format!("{}.{}", BASE64URL_NOPAD.encode(payload.as_bytes()), BASE64URL_NOPAD.encode(&tag))
    }

    /// Returns the session in a cookie, or `None` if this node did not sign the cookie.
    #[must_use]
    pub(crate) fn verify_cookie(&self, cookie: &str) -> Option<Session> {
        let (payload, tag) = cookie.split_once('.').filter(|_| cookie.len() <= MAX_COOKIE_LEN)?;
        let payload = BASE64URL_NOPAD.decode(payload.as_bytes()).ok()?;
        let tag = BASE64URL_NOPAD.decode(tag.as_bytes()).ok()?;
        self.cookie_hmac(&payload).verify_slice(&tag).ok()?;
        let payload = String::from_utf8(payload).ok()?;
        let mut lines = payload.splitn(3, '\n');
        let (end, key, name) = (lines.next()?, lines.next()?, lines.next()?);
        let key = match key {
            "" => None,
            key => Some(HEXLOWER.decode(key.as_bytes()).ok()?.try_into().ok()?),
        };
        Some(Session { name: name.to_owned(), key, end_ms: end.parse().ok()? })
    }

    #[expect(clippy::expect_used, reason = "HMAC takes keys of any length")]
    fn cookie_hmac(&self, payload: &[u8]) -> Hmac<Sha256> {
        let mut mac =
            Hmac::<Sha256>::new_from_slice(&self.cookie_key.0).expect("any length will do");
        mac.update(b"lvsmesh page\n");
        mac.update(self.fleet.as_bytes());
        mac.update(b"\n");
        mac.update(payload);
        mac
    }
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::command::Command;
    use lvsmesh_core::pki::join_tokens::JoinTokens;
    use lvsmesh_core::pki::operators::{Operator, OperatorRole};

    use super::*;
    use crate::fixtures::{LVS_1, TestFleet};

    fn open_sessions(fleet: &str, secret: &Path) -> Sessions {
        Sessions::open(fleet, secret, String::new(), None).unwrap()
    }

    fn sample_operator_session() -> Session {
        Session { name: "operator/ada".into(), key: Some([5; 32]), end_ms: 1000 }
    }

    #[test]
    fn login_token_is_single_use_and_expires() {
        let dir = tempfile::tempdir().unwrap();
        let sessions = open_sessions("blue", &dir.path().join("seal"));
        let now = Instant::now();
        let token = sessions.issue_login_token(sample_operator_session(), now).unwrap();
        assert_eq!(sessions.redeem_login_token("aaaa", now), None);
        assert_eq!(
            sessions.redeem_login_token(&format!("{token}\n"), now),
            Some(sample_operator_session())
        );
        assert_eq!(sessions.redeem_login_token(&token, now), None, "once");
        let late = sessions.issue_login_token(sample_operator_session(), now).unwrap();
        assert_eq!(sessions.redeem_login_token(&late, now + LOGIN_TOKEN_LIFETIME), None);
        // Repeated requests cannot exhaust memory, and the newest token stays valid.
        let tokens = (0..3 * MAX_LOGIN_TOKENS)
            .map(|_| sessions.issue_login_token(sample_operator_session(), now).unwrap())
            .collect::<Vec<_>>();
        assert_eq!(sessions.login_tokens.lock().unwrap().len(), MAX_LOGIN_TOKENS);
        assert_eq!(
            sessions.redeem_login_token(tokens.last().unwrap(), now),
            Some(sample_operator_session())
        );
    }

    #[test]
    fn session_cookie_survives_a_restart_and_cannot_be_forged() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("seal");
        let cookie = open_sessions("blue", &file).sign_cookie(&sample_operator_session());
        let sessions = open_sessions("blue", &file);
        assert_eq!(sessions.verify_cookie(&cookie), Some(sample_operator_session()));
        let root = Session { name: "local/lvs-1".into(), key: None, end_ms: 7 };
        assert_eq!(sessions.verify_cookie(&sessions.sign_cookie(&root)), Some(root));

        assert_eq!(open_sessions("red", &file).verify_cookie(&cookie), None);
        let other = open_sessions("blue", &dir.path().join("other"));
        assert_eq!(other.verify_cookie(&cookie), None);
        let (payload, tag) = cookie.split_once('.').unwrap();
        let longer = Session { end_ms: u64::MAX, ..sample_operator_session() };
        let forged = sessions.sign_cookie(&longer).split_once('.').unwrap().0.to_owned();
        for invalid in ["", ".", payload, &format!("{forged}.{tag}"), &format!("{payload}.")] {
            assert_eq!(sessions.verify_cookie(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn session_ends_when_its_certificate_is_revoked() {
        let mut fleet = TestFleet::new();
        // Certificates from an external CA are not recorded, so only the expiry time applies.
        assert!(
            sample_operator_session().is_valid(&fleet.state, 999)
                && !sample_operator_session().is_valid(&fleet.state, 1000)
        );
        let mut join_tokens = JoinTokens::default();
        join_tokens.record_key(LVS_1, [7; 32]);
        fleet.state = fleet.state.clone().with_join_tokens(join_tokens);
        assert!(!sample_operator_session().is_valid(&fleet.state, 1));
        let operator = Operator {
            name: "ada".into(),
            role: OperatorRole::Viewer,
            key: [5; 32],
            end_ms: 1000,
            author: String::new(),
            outgoing: false,
            ahead_by: None,
            start_ms: None,
            pools: None,
        };
        fleet.apply_command(Command::AddOperator { operator, unix_ms: 0 });
        assert!(sample_operator_session().is_valid(&fleet.state, 1));
        fleet.apply_command(Command::RevokeOperator { which: "ada".into() });
        assert!(!sample_operator_session().is_valid(&fleet.state, 1));
        assert!(
            Session { key: None, ..sample_operator_session() }.is_valid(&fleet.state, 1),
            "root of a machine"
        );
    }
}
