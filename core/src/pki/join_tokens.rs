//! Join tokens of a fleet that uses the built-in CA, and the key fingerprints of the nodes that have joined.
//!
//! Decides whether a token allows a machine to join. The caller verifies the secret first. Only its hash is stored, so
//! a token cannot be reconstructed from this state.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use crate::model::{Member, NodeId, Role};

/// The replicated record of a join token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// Public identifier, shown in listings and included in the token string.
    pub id: String,
    /// Hash of the token's secret.
    pub hash: [u8; 32],
    /// Roles that a joining machine gets unless it requests others. Never empty.
    pub roles: BTreeSet<Role>,
    /// Number of remaining uses.
    pub uses: u32,
    /// Whether the token has admitted a machine and had uses left.
    pub is_shared: bool,
    /// Whether it admits real servers that are expected to disappear.
    pub is_ephemeral: bool,
    /// Expiry time in Unix milliseconds.
    pub end_ms: u64,
    /// Pattern that the machine's name must match, with `*` as a wildcard. Empty allows any name.
    pub names: String,
    /// Network that the join request must come from.
    pub from: Option<IpNet>,
    /// The user who created the token.
    pub author: String,
}

/// Maximum number of stored tokens.
pub const MAX_TOKENS: usize = 100;

/// How long an expired token is kept, so that a join attempt gets "expired" instead of "not found".
const EXPIRED_RETENTION_MS: u64 = 7 * 24 * 60 * 60 * 1000;

/// Replicated join tokens and member key fingerprints.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JoinTokens {
    /// Tokens by ID.
    tokens: BTreeMap<String, Token>,
    /// Public key fingerprints of the current members.
    keys: BTreeMap<NodeId, [u8; 32]>,
}

impl JoinTokens {
    /// Rebuilds the state from stored records. The caller must check that each key belongs to a member.
    #[must_use]
    pub fn restored(
        tokens: impl IntoIterator<Item = Token>,
        keys: impl IntoIterator<Item = (NodeId, [u8; 32])>,
    ) -> Self {
        let tokens = tokens.into_iter().map(|token| (token.id.clone(), token)).collect();
        Self { tokens, keys: keys.into_iter().collect() }
    }

    /// Whether there are no tokens and no keys, which is always true with an external CA.
    #[must_use]
    pub fn are_unused(&self) -> bool {
        self.tokens.is_empty() && self.keys.is_empty()
    }

    /// Returns all tokens, ordered by ID.
    pub fn tokens(&self) -> impl ExactSizeIterator<Item = &Token> {
        self.tokens.values()
    }

    #[must_use]
    pub fn token(&self, id: &str) -> Option<&Token> {
        self.tokens.get(id)
    }

    /// Returns the members' key fingerprints, ordered by node ID.
    pub fn keys(&self) -> impl ExactSizeIterator<Item = (NodeId, &[u8; 32])> {
        self.keys.iter().map(|(id, key)| (*id, key))
    }

    /// Returns the key fingerprint recorded for `node`.
    #[must_use]
    pub fn key(&self, node: NodeId) -> Option<&[u8; 32]> {
        self.keys.get(&node)
    }

    /// Drops long-expired tokens and stores `token`. Returns `false`, without storing it, if the limit is reached.
    pub fn create(&mut self, token: Token, now_ms: u64) -> bool {
        self.tokens.retain(|_, old| now_ms < old.end_ms.saturating_add(EXPIRED_RETENTION_MS));
        let has_room = self.tokens.len() < MAX_TOKENS;
        if has_room {
            self.tokens.insert(token.id.clone(), token);
        }
        has_room
    }

    /// At the limit, evicts the expired and used tokens, which are kept only for better error messages.
    pub(crate) fn evict_unusable_tokens_if_full(&mut self, now_ms: u64) {
        if self.tokens.len() >= MAX_TOKENS {
            self.tokens.retain(|_, token| token.uses > 0 && now_ms < token.end_ms);
        }
    }

    /// Revokes a token by deleting it.
    ///
    /// # Errors
    ///
    /// If no token has this ID.
    pub fn revoke(&mut self, id: &str) -> Result<(), TokenRefusal> {
        self.tokens.remove(id).map(drop).ok_or_else(|| TokenRefusal::Unknown { id: id.to_owned() })
    }

    pub(crate) fn revoke_all(&mut self) {
        self.tokens.clear();
    }

    /// Consumes one use of token `id` to admit a machine. `replaced` is the member of the same name, whose roles the
    /// token must allow too.
    ///
    /// # Errors
    ///
    /// If the token does not allow the join. The state is then unchanged.
    pub(crate) fn redeem(
        &mut self,
        id: &str,
        bearer: Bearer<'_>,
        replaced: Option<&Member>,
        now_ms: u64,
    ) -> Result<(), TokenRefusal> {
        let unknown = || TokenRefusal::Unknown { id: id.to_owned() };
        let token = self.tokens.get_mut(id).ok_or_else(unknown)?;
        for roles in [Some(bearer.roles), replaced.map(|it| &it.roles)].into_iter().flatten() {
            token.admits(Bearer { roles, ..bearer }, now_ms)?;
        }
        if let Some(member) = replaced.filter(|it| !token.may_replace(it)) {
            return Err(TokenRefusal::Permanent { id: id.to_owned(), name: member.name.clone() });
        }
        token.uses -= 1;
        Ok(())
    }

    /// Follows [`Self::redeem`], so that the last use of a token for several machines can be told from a one-use token.
    pub(crate) fn record_sharing(&mut self, id: &str) {
        if let Some(token) = self.tokens.get_mut(id) {
            token.is_shared |= token.uses > 0;
        }
    }

    /// Records a member's key fingerprint.
    pub fn record_key(&mut self, node: NodeId, key: [u8; 32]) {
        self.keys.insert(node, key);
    }

    /// Removes the key fingerprint of a node that is no longer a member.
    pub(crate) fn remove_key(&mut self, node: NodeId) {
        self.keys.remove(&node);
    }

    /// Removes all key fingerprints except that of `node`.
    pub fn remove_other_keys(&mut self, node: NodeId) {
        self.keys.retain(|id, _| *id == node);
    }
}

/// A machine that presents a join token.
#[derive(Clone, Copy, Debug)]
pub struct Bearer<'a> {
    /// Requested node name.
    pub name: &'a str,
    /// Requested roles.
    pub roles: &'a BTreeSet<Role>,
    /// Source address of the request.
    pub from: Option<IpAddr>,
}

/// Why a join token was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenRefusal {
    #[error("join token {id} not found: it was revoked, or expired long ago")]
    Unknown { id: String },
    #[error("wrong secret for join token {id}")]
    Secret { id: String },
    /// The token has expired.
    #[error("join token {id} has expired")]
    Ended { id: String },
    #[error("join token {id} has no uses left")]
    UsedUp { id: String },
    /// The token does not allow the requested roles.
    #[error("join token {id} is for {allowed}, not for {wanted}")]
    Roles {
        id: String,
        /// The token's roles as text, such as `a realserver`.
        allowed: String,
        /// The requested roles as text, such as `a director`.
        wanted: String,
    },
    /// The machine's name does not match the token's pattern.
    #[error("join token {id} is for machines named {names}, not for `{name}`")]
    Name {
        id: String,
        /// The token's name pattern.
        names: String,
        name: String,
    },
    #[error("join token {id} is ephemeral, and cannot replace node `{name}`, which is not")]
    Permanent { id: String, name: String },
    #[error("an admin has removed node {node}, so it does not join again by itself")]
    Expelled { node: NodeId },
    /// The request came from outside the token's network.
    #[error("join token {id} is for machines in {allowed}, which does not include {from}")]
    Network {
        id: String,
        allowed: IpNet,
        /// The request's source address, or `the machine` if it is unknown.
        from: String,
    },
}

impl Token {
    /// Checks that `bearer` may join with this token at `now_ms`.
    ///
    /// # Errors
    ///
    /// If the token has expired, is used up, or does not allow the roles, name or source address.
    pub fn admits(&self, bearer: Bearer<'_>, now_ms: u64) -> Result<(), TokenRefusal> {
        let id = || self.id.clone();
        if now_ms >= self.end_ms {
            return Err(TokenRefusal::Ended { id: id() });
        }
        if self.uses == 0 {
            return Err(TokenRefusal::UsedUp { id: id() });
        }
        if !self.allows(bearer.roles) {
            let (allowed, wanted) = (describe_roles(&self.roles), describe_roles(bearer.roles));
            return Err(TokenRefusal::Roles { id: id(), allowed, wanted });
        }
        if !self.names.is_empty() && !matches_pattern(&self.names, bearer.name) {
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

    /// Whether a machine with this token may replace `member`. Whoever has an autoscaler's image has its token.
    #[must_use]
    pub const fn may_replace(&self, member: &Member) -> bool {
        member.is_ephemeral || !self.is_ephemeral
    }

    /// Whether the token allows these roles. A director token allows all roles, because a director has the CA key and
    /// can issue any certificate.
    #[must_use]
    pub fn allows(&self, roles: &BTreeSet<Role>) -> bool {
        self.roles.contains(&Role::Director) || roles.is_subset(&self.roles)
    }
}

fn describe_roles(roles: &BTreeSet<Role>) -> String {
    let descriptions = roles.iter().map(|role| match role {
        Role::Director => "a director",
        Role::RealServer => "a realserver",
    });
    descriptions.collect::<Vec<_>>().join(" and ")
}

/// Whether `pattern`, with `*` as a wildcard, matches all of `text`.
pub(super) fn matches_pattern(pattern: &str, text: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once('*') else { return pattern == text };
    let Some(mut remaining) = text.strip_prefix(prefix) else { return false };
    let mut parts: Vec<&str> = rest.split('*').collect();
    let suffix = parts.pop().unwrap_or_default();
    for part in parts {
        let Some(index) = remaining.find(part) else { return false };
        remaining = &remaining[index + part.len()..];
    }
    remaining.ends_with(suffix)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn sample_token() -> Token {
        Token {
            id: "abcd".into(),
            hash: [7; 32],
            roles: BTreeSet::from([Role::RealServer]),
            uses: 1,
            is_shared: false,
            end_ms: 1000,
            names: "web-*".into(),
            from: Some("192.0.2.0/24".parse().unwrap()),
            author: "local/lvs-1".into(),
            is_ephemeral: false,
        }
    }

    #[test]
    fn token_refusal_names_the_violated_restriction() {
        let (director, server) = (BTreeSet::from([Role::Director]), sample_token().roles);
        let inside = Some(IpAddr::from([192, 0, 2, 9]));
        let outside = Some(IpAddr::from([198, 51, 100, 9]));
        let used = Token { uses: 0, ..sample_token() };
        #[rustfmt::skip]
        let cases = [
            // token    name        roles       from    at      refused
            (&sample_token(),  "web-1",    &server,    inside,   999,    None),
            (&sample_token(),  "web-1",    &server,    inside,   1000,   Some("join token abcd has expired")),
            (&used,     "web-1",    &server,    inside,   999,    Some("join token abcd has no uses left")),
            (&sample_token(),  "web-1",    &director,  inside,   999,    Some("join token abcd is for a realserver, not for a director")),
            (&sample_token(),  "db-1",     &server,    inside,   999,    Some("join token abcd is for machines named web-*, not for `db-1`")),
            (&sample_token(),  "web-1",    &server,    outside,   999,    Some("join token abcd is for machines in 192.0.2.0/24, which does not include 198.51.100.9")),
            (&sample_token(),  "web-1",    &server,    None,   999,    Some("join token abcd is for machines in 192.0.2.0/24, which does not include the machine")),
        ];
        for (token, name, roles, from, now, expected) in cases {
            let refused = token.admits(Bearer { name, roles, from }, now).err();
            assert_eq!(refused.map(|refusal| refusal.to_string()).as_deref(), expected);
        }
    }

    #[test]
    fn token_is_refused_when_role_is_not_allowed_or_it_is_used_up_or_revoked() {
        let mut join_tokens = JoinTokens::default();
        assert!(join_tokens.are_unused());
        assert!(join_tokens.create(Token { uses: 2, ..sample_token() }, 0));
        let (server, director) = (sample_token().roles, BTreeSet::from([Role::Director]));
        let from = Some(IpAddr::from([192, 0, 2, 9]));
        let bearer = Bearer { name: "web-1", roles: &server, from };
        let grpc = ([192, 0, 2, 9], 7400).into();
        let director = Member {
            id: NodeId(1),
            name: "web-1".into(),
            roles: director,
            addresses: Vec::new(),
            grpc,
            lease: grpc,
            is_ephemeral: false,
        };
        let refused = join_tokens.redeem("abcd", bearer, Some(&director), 0).unwrap_err();
        assert_matches!(refused, TokenRefusal::Roles { .. }, "{refused}");
        assert_eq!(join_tokens.token("abcd").unwrap().uses, 2, "a refusal uses nothing up");
        for _ in 0..2 {
            assert_eq!(join_tokens.redeem("abcd", bearer, None, 0), Ok(()));
        }
        let refused = join_tokens.redeem("abcd", bearer, None, 0).unwrap_err();
        assert_eq!(refused, TokenRefusal::UsedUp { id: "abcd".into() });

        join_tokens.revoke("abcd").unwrap();
        let unknown = TokenRefusal::Unknown { id: "abcd".into() };
        assert_eq!(join_tokens.revoke("abcd"), Err(unknown.clone()));
        assert_eq!(join_tokens.redeem("abcd", bearer, None, 0), Err(unknown));
    }

    #[test]
    fn long_expired_tokens_are_evicted() {
        let mut join_tokens = JoinTokens::default();
        let token_with_id = |number: usize| Token { id: number.to_string(), ..sample_token() };
        for number in 0..MAX_TOKENS {
            assert!(join_tokens.create(token_with_id(number), 0));
        }
        assert!(
            !join_tokens.create(token_with_id(MAX_TOKENS), 1000),
            "they are told that they have ended"
        );
        assert!(join_tokens.create(token_with_id(MAX_TOKENS), 1000 + EXPIRED_RETENTION_MS));
        assert_eq!(join_tokens.tokens().len(), 1);
    }

    #[test]
    fn director_token_allows_all_roles() {
        let both = BTreeSet::from([Role::Director, Role::RealServer]);
        let director = Token { roles: BTreeSet::from([Role::Director]), ..sample_token() };
        assert!(director.allows(&both) && director.allows(&sample_token().roles));
        assert!(!sample_token().allows(&both));
    }

    #[test]
    fn pattern_must_match_the_whole_name() {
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
            assert_eq!(matches_pattern(pattern, text), expected, "{pattern} {text}");
        }
    }
}
