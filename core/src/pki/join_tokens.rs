//! Who may put a machine into a fleet that makes its own certificates: tokens, and the keys of the machines that joined with them.
//!
//! *In*: a token as the fleet remembers it, and a machine that shows it. *Out*: whether the machine may join, or what the token does not allow. The
//! secret is checked before: whoever reads this state cannot make a token of it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use crate::model::{NodeId, Role};

/// What the fleet remembers of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// Names it, in lists and in its text; no secret.
    pub id: String,
    /// What becomes of the secret when it is hashed.
    pub hash: [u8; 32],
    /// What a machine that joins with it does, unless it says otherwise; at least one.
    pub roles: BTreeSet<Role>,
    /// How many machines may still join with it.
    pub uses: u32,
    /// From then on it is good for nothing, in milliseconds since 1970.
    pub end_ms: u64,
    /// What a machine's name has to look like, where `*` stands for any characters; empty: any.
    pub names: String,
    /// From where a machine has to ask.
    pub from: Option<IpNet>,
    /// Who made it.
    pub author: String,
}

/// As many tokens are remembered.
pub const MOST_TOKENS: usize = 100;

/// A token that has ended is remembered for so long, so that whoever still shows it is told.
const REMEMBERED_MS: u64 = 7 * 24 * 60 * 60 * 1000;

/// Tokens and keys, as replicated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JoinTokens {
    /// By id.
    tokens: BTreeMap<String, Token>,
    /// Of members only: what a machine's key is known by.
    keys: BTreeMap<NodeId, [u8; 32]>,
}

impl JoinTokens {
    /// As they were written down. Whether each key is a member's is for the caller to check.
    #[must_use]
    pub fn restored(
        tokens: impl IntoIterator<Item = Token>,
        keys: impl IntoIterator<Item = (NodeId, [u8; 32])>,
    ) -> Self {
        let tokens = tokens.into_iter().map(|token| (token.id.clone(), token)).collect();
        Self { tokens, keys: keys.into_iter().collect() }
    }

    /// Whether there is nothing in it, as in every fleet whose certificates are not its own.
    #[must_use]
    pub fn are_unused(&self) -> bool {
        self.tokens.is_empty() && self.keys.is_empty()
    }

    /// All tokens, by id.
    pub fn tokens(&self) -> impl ExactSizeIterator<Item = &Token> {
        self.tokens.values()
    }

    /// The token with that id.
    #[must_use]
    pub fn token(&self, id: &str) -> Option<&Token> {
        self.tokens.get(id)
    }

    /// All keys, by node.
    pub fn keys(&self) -> impl ExactSizeIterator<Item = (NodeId, &[u8; 32])> {
        self.keys.iter().map(|(id, key)| (*id, key))
    }

    /// What the key of that node is known by.
    #[must_use]
    pub fn key(&self, node: NodeId) -> Option<&[u8; 32]> {
        self.keys.get(&node)
    }

    /// Remembers a token, and forgets those that ended long ago. `false`: there are too many, and this one is not remembered.
    pub fn create(&mut self, token: Token, now_ms: u64) -> bool {
        self.tokens.retain(|_, old| now_ms < old.end_ms.saturating_add(REMEMBERED_MS));
        let room = self.tokens.len() < MOST_TOKENS;
        if room {
            self.tokens.insert(token.id.clone(), token);
        }
        room
    }

    /// At the limit, evicts the expired and used tokens, which are kept only for better error messages.
    pub(crate) fn make_room(&mut self, now_ms: u64) {
        if self.tokens.len() >= MOST_TOKENS {
            self.tokens.retain(|_, token| token.uses > 0 && now_ms < token.end_ms);
        }
    }

    /// Forgets a token.
    ///
    /// # Errors
    ///
    /// If there is none with that id.
    pub fn revoke(&mut self, id: &str) -> Result<(), TokenRefusal> {
        self.tokens.remove(id).map(drop).ok_or_else(|| TokenRefusal::Unknown { id: id.to_owned() })
    }

    /// Forgets every token.
    pub(crate) fn revoke_all(&mut self) {
        self.tokens.clear();
    }

    /// Lets a machine in with the token of that id, one time less from then on. `replaced`: what the member does that has its name; that, too, the token
    /// has to allow.
    ///
    /// # Errors
    ///
    /// If the token does not allow it; then nothing has changed.
    pub fn enter(
        &mut self,
        id: &str,
        bearer: Bearer<'_>,
        replaced: Option<&BTreeSet<Role>>,
        now_ms: u64,
    ) -> Result<(), TokenRefusal> {
        let unknown = || TokenRefusal::Unknown { id: id.to_owned() };
        let token = self.tokens.get_mut(id).ok_or_else(unknown)?;
        for roles in [Some(bearer.roles), replaced].into_iter().flatten() {
            token.admits(Bearer { roles, ..bearer }, now_ms)?;
        }
        token.uses -= 1;
        Ok(())
    }

    /// Puts a member's key on record.
    pub fn keep(&mut self, node: NodeId, key: [u8; 32]) {
        self.keys.insert(node, key);
    }

    /// Forgets the key of a node that is no member any more.
    pub fn forget(&mut self, node: NodeId) {
        self.keys.remove(&node);
    }

    /// Forgets every key but that of one node.
    pub fn forget_others(&mut self, node: NodeId) {
        self.keys.retain(|known, _| *known == node);
    }
}

/// A machine that shows a token.
#[derive(Clone, Copy, Debug)]
pub struct Bearer<'a> {
    /// The name that it wants.
    pub name: &'a str,
    /// What it wants to do.
    pub roles: &'a BTreeSet<Role>,
    /// Where it asks from.
    pub from: Option<IpAddr>,
}

/// What a token does not allow.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenRefusal {
    /// No token has that id.
    #[error("join token {id} not found: it was revoked, or expired long ago")]
    Unknown {
        /// As it was shown.
        id: String,
    },
    /// The id is right and the secret is not.
    #[error("wrong secret for join token {id}")]
    Secret {
        /// The token's.
        id: String,
    },
    /// It is too late.
    #[error("join token {id} has expired")]
    Ended {
        /// The token's.
        id: String,
    },
    /// As many machines as may have joined with it.
    #[error("join token {id} has no uses left")]
    UsedUp {
        /// The token's.
        id: String,
    },
    /// It is for machines that do something else.
    #[error("join token {id} is for {allowed}, not for {wanted}")]
    Roles {
        /// The token's.
        id: String,
        /// `a realserver`.
        allowed: String,
        /// `a director`.
        wanted: String,
    },
    /// It is for machines of other names.
    #[error("join token {id} is for machines named {names}, not for `{name}`")]
    Name {
        /// The token's.
        id: String,
        /// The pattern.
        names: String,
        /// The machine's.
        name: String,
    },
    /// It is for machines of another network.
    #[error("join token {id} is for machines in {allowed}, which does not include {from}")]
    Network {
        /// The token's.
        id: String,
        /// Where the machine had to be.
        allowed: IpNet,
        /// Where it is, or `the machine`.
        from: String,
    },
}

impl Token {
    /// Whether that machine may join with it now.
    ///
    /// # Errors
    ///
    /// If the token does not allow it.
    pub fn admits(&self, bearer: Bearer<'_>, now_ms: u64) -> Result<(), TokenRefusal> {
        let id = || self.id.clone();
        if now_ms >= self.end_ms {
            return Err(TokenRefusal::Ended { id: id() });
        }
        if self.uses == 0 {
            return Err(TokenRefusal::UsedUp { id: id() });
        }
        if !self.allows(bearer.roles) {
            let (allowed, wanted) = (who(&self.roles), who(bearer.roles));
            return Err(TokenRefusal::Roles { id: id(), allowed, wanted });
        }
        if !self.names.is_empty() && !matches(&self.names, bearer.name) {
            let (names, name) = (self.names.clone(), bearer.name.to_owned());
            return Err(TokenRefusal::Name { id: id(), names, name });
        }
        match (self.from, bearer.from) {
            (Some(allowed), Some(from)) if !allowed.contains(&from) => {
                Err(TokenRefusal::Network { id: id(), allowed, from: from.to_string() })
            }
            (Some(allowed), None) => {
                Err(TokenRefusal::Network { id: id(), allowed, from: "the machine".to_owned() })
            }
            (Some(_) | None, _) => Ok(()),
        }
    }

    /// Whether machines that do that may join with it. A director has the key that makes every certificate, so whoever may add one may add any machine.
    #[must_use]
    pub fn allows(&self, roles: &BTreeSet<Role>) -> bool {
        self.roles.contains(&Role::Director) || roles.is_subset(&self.roles)
    }
}

fn who(roles: &BTreeSet<Role>) -> String {
    let each = roles.iter().map(|role| match role {
        Role::Director => "a director",
        Role::RealServer => "a realserver",
    });
    each.collect::<Vec<_>>().join(" and ")
}

/// Whether the pattern, in which `*` stands for any characters, fits the whole text.
fn matches(pattern: &str, text: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == text };
    let Some(mut left) = text.strip_prefix(start) else { return false };
    let mut parts: Vec<&str> = rest.split('*').collect();
    let end = parts.pop().unwrap_or_default();
    for part in parts {
        let Some(at) = left.find(part) else { return false };
        left = &left[at + part.len()..];
    }
    left.ends_with(end)
}

// Names of earlier releases.
#[doc(hidden)]
pub use JoinTokens as Doors;

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> Token {
        Token {
            id: "abcd".into(),
            hash: [7; 32],
            roles: BTreeSet::from([Role::RealServer]),
            uses: 1,
            end_ms: 1000,
            names: "web-*".into(),
            from: Some("192.0.2.0/24".parse().unwrap()),
            author: "local/lvs-1".into(),
        }
    }

    #[test]
    fn what_a_token_does_not_allow_is_refused_by_name() {
        let (director, server) = (BTreeSet::from([Role::Director]), token().roles);
        let here = Some(IpAddr::from([192, 0, 2, 9]));
        let away = Some(IpAddr::from([198, 51, 100, 9]));
        let used = Token { uses: 0, ..token() };
        #[rustfmt::skip]
        let cases = [
            // token    name        roles       from    at      refused
            (&token(),  "web-1",    &server,    here,   999,    None),
            (&token(),  "web-1",    &server,    here,   1000,   Some("join token abcd has expired")),
            (&used,     "web-1",    &server,    here,   999,    Some("join token abcd has no uses left")),
            (&token(),  "web-1",    &director,  here,   999,    Some("join token abcd is for a realserver, not for a director")),
            (&token(),  "db-1",     &server,    here,   999,    Some("join token abcd is for machines named web-*, not for `db-1`")),
            (&token(),  "web-1",    &server,    away,   999,    Some("join token abcd is for machines in 192.0.2.0/24, which does not include 198.51.100.9")),
            (&token(),  "web-1",    &server,    None,   999,    Some("join token abcd is for machines in 192.0.2.0/24, which does not include the machine")),
        ];
        for (token, name, roles, from, now, expected) in cases {
            let refused = token.admits(Bearer { name, roles, from }, now).err();
            assert_eq!(refused.map(|refusal| refusal.to_string()).as_deref(), expected);
        }
    }

    #[test]
    fn a_token_lets_in_as_many_machines_as_it_says_and_never_in_a_directors_place() {
        let mut doors = JoinTokens::default();
        assert!(doors.are_unused());
        assert!(doors.create(Token { uses: 2, ..token() }, 0));
        let (server, director) = (token().roles, BTreeSet::from([Role::Director]));
        let from = Some(IpAddr::from([192, 0, 2, 9]));
        let bearer = Bearer { name: "web-1", roles: &server, from };
        let refused = doors.enter("abcd", bearer, Some(&director), 0).unwrap_err();
        assert!(matches!(refused, TokenRefusal::Roles { .. }), "{refused}");
        assert_eq!(doors.token("abcd").unwrap().uses, 2, "a refusal uses nothing up");
        for _ in 0..2 {
            assert_eq!(doors.enter("abcd", bearer, None, 0), Ok(()));
        }
        let refused = doors.enter("abcd", bearer, None, 0).unwrap_err();
        assert_eq!(refused, TokenRefusal::UsedUp { id: "abcd".into() });

        doors.revoke("abcd").unwrap();
        let unknown = TokenRefusal::Unknown { id: "abcd".into() };
        assert_eq!(doors.revoke("abcd"), Err(unknown.clone()));
        assert_eq!(doors.enter("abcd", bearer, None, 0), Err(unknown));
    }

    #[test]
    fn tokens_that_ended_long_ago_make_room() {
        let mut doors = JoinTokens::default();
        let named = |number: usize| Token { id: number.to_string(), ..token() };
        for number in 0..MOST_TOKENS {
            assert!(doors.create(named(number), 0));
        }
        assert!(!doors.create(named(MOST_TOKENS), 1000), "they are told that they have ended");
        assert!(doors.create(named(MOST_TOKENS), 1000 + REMEMBERED_MS));
        assert_eq!(doors.tokens().len(), 1);
    }

    #[test]
    fn whoever_may_add_a_director_may_add_any_machine() {
        let both = BTreeSet::from([Role::Director, Role::RealServer]);
        let director = Token { roles: BTreeSet::from([Role::Director]), ..token() };
        assert!(director.allows(&both) && director.allows(&token().roles));
        assert!(!token().allows(&both));
    }

    #[test]
    fn a_pattern_fits_the_whole_name() {
        #[rustfmt::skip]
        let cases = [
            ("web-1",   "web-1",        true),
            ("web-1",   "web-10",       false),
            ("*",       "",             true),
            ("web-*",   "web-",         true),
            ("web-*",   "xweb-1",       false),
            ("*-a",     "web-a",        true),
            ("*-a",     "web-a-b",      false),
            ("w*b*1",   "web-1",        true),
            ("w*b*1",   "wb1",          true),
            ("ab*ba",   "aba",          false),
            ("a*b*b",   "ab",           false),
        ];
        for (pattern, text, expected) in cases {
            assert_eq!(matches(pattern, text), expected, "{pattern} {text}");
        }
    }
}
