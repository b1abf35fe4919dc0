//! Those who run a fleet, and what they may do.
//!
//! A fleet that makes its own certificates keeps those of operators on record. One that is not there is refused, so to withdraw it is to forget it.

use std::collections::BTreeMap;
use std::fmt;
use std::fmt::Write as _;

/// What somebody may do. Each role may also do what those before it may.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum OperatorRole {
    /// Look at everything but secrets.
    Viewer,
    /// Keep the service up: drain machines, move the VIPs, zero counters.
    Operator,
    /// Change the document.
    Editor,
    /// Say who belongs to the fleet, and read its secrets.
    Admin,
}

impl OperatorRole {
    /// From the least to the most.
    pub const ALL: [Self; 4] = [Self::Viewer, Self::Operator, Self::Editor, Self::Admin];

    /// As people write it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Editor => "editor",
            Self::Admin => "admin",
        }
    }

    /// The role of that name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.name() == name)
    }
}

impl fmt::Display for OperatorRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// An operator whose certificate the fleet has made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operator {
    /// Several certificates may have it.
    pub name: String,
    /// As the certificate says.
    pub role: OperatorRole,
    /// What the key is known by.
    pub key: [u8; 32],
    /// When the certificate ends, in milliseconds since 1970.
    pub end_ms: u64,
    /// Who made it.
    pub author: String,
    /// Its authority is being replaced, and the certificate ends with it.
    pub outgoing: bool,
    /// The CA that signed it, if that was not yet the fleet's signer: the renewal of whoever began a rotation.
    pub ahead_by: Option<[u8; 20]>,
}

impl Operator {
    /// Names one certificate, in lists and for who withdraws it.
    #[must_use]
    pub fn id(&self) -> String {
        self.key[..4].iter().fold(String::new(), |mut id, byte| {
            // Text takes everything.
            let _written = write!(id, "{byte:02x}");
            id
        })
    }
}

/// As many certificates of operators are on record.
pub const MOST_OPERATORS: usize = 1000;

/// The certificates of operators that agents take.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Operators(BTreeMap<[u8; 32], Operator>);

impl Operators {
    /// All of them, by key.
    pub fn all(&self) -> impl ExactSizeIterator<Item = &Operator> {
        self.0.values()
    }

    /// The one with that key.
    #[must_use]
    pub fn of_key(&self, key: &[u8; 32]) -> Option<&Operator> {
        self.0.get(key)
    }

    /// Those of that name, or the one of that id.
    pub fn called<'a>(&'a self, which: &'a str) -> impl Iterator<Item = &'a Operator> {
        self.all().filter(move |operator| operator.name == which || operator.id() == which)
    }

    /// Puts one on record, and forgets those that have ended. `false`: there are too many, and this one is not there.
    pub(crate) fn add(&mut self, operator: Operator, now_ms: u64) -> bool {
        self.0.retain(|_, old| now_ms < old.end_ms);
        let room = self.0.len() < MOST_OPERATORS;
        if room {
            self.0.insert(operator.key, operator);
        }
        room
    }

    /// Withdraws those of that name, or the one of that id. `false`: there are none.
    pub(crate) fn revoke(&mut self, which: &str) -> bool {
        let before = self.0.len();
        self.0.retain(|_, operator| operator.name != which && operator.id() != which);
        self.0.len() < before
    }

    /// Another authority signs from now on.
    pub(crate) fn mark_outgoing(&mut self, signer: Option<[u8; 20]>) {
        self.0.values_mut().for_each(|operator| {
            operator.outgoing = operator.ahead_by.is_none() || operator.ahead_by != signer;
        });
    }

    /// The authority before the present one is gone, and the certificates that it made are good for nothing.
    pub(crate) fn forget_outgoing(&mut self) {
        self.0.retain(|_, operator| !operator.outgoing);
    }
}

impl FromIterator<Operator> for Operators {
    fn from_iter<I: IntoIterator<Item = Operator>>(operators: I) -> Self {
        Self(operators.into_iter().map(|operator| (operator.key, operator)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_allows_what_those_before_it_do() {
        assert!(OperatorRole::ALL.is_sorted());
        for role in OperatorRole::ALL {
            assert_eq!(OperatorRole::named(role.name()), Some(role));
        }
        assert_eq!(OperatorRole::named("Admin"), None);
    }

    #[test]
    fn a_certificate_is_withdrawn_alone_or_with_all_of_its_owner() {
        let of = |name: &str, key: u8, end_ms| Operator {
            name: name.into(),
            role: OperatorRole::Editor,
            key: [key; 32],
            end_ms,
            author: "local/lvs-1".into(),
            outgoing: false,
            ahead_by: None,
        };
        let mut operators = Operators::default();
        for one in [of("ada", 1, 10), of("ada", 2, 20), of("bob", 3, 20), of("ada", 4, 20)] {
            assert!(operators.add(one, 5));
        }
        assert_eq!(operators.called("ada").count(), 3);
        assert!(operators.revoke("02020202") && !operators.revoke("02020202"));
        assert!(operators.add(of("eve", 5, 30), 10));
        let left: Vec<&str> = operators.all().map(|one| one.name.as_str()).collect();
        assert_eq!(left, ["bob", "ada", "eve"], "one has ended");
        assert!(operators.revoke("ada") && operators.of_key(&[4; 32]).is_none());
        assert!(operators.of_key(&[3; 32]).is_some());
    }

    #[test]
    fn there_is_an_end_to_them() {
        let of = |key: usize| {
            let mut bytes = [0; 32];
            bytes[..8].copy_from_slice(&key.to_be_bytes());
            Operator {
                name: "ada".into(),
                role: OperatorRole::Viewer,
                key: bytes,
                end_ms: 10,
                author: String::new(),
                outgoing: false,
                ahead_by: None,
            }
        };
        let mut operators: Operators = (0..MOST_OPERATORS).map(of).collect();
        assert!(!operators.add(of(MOST_OPERATORS), 9));
        assert!(operators.add(of(MOST_OPERATORS), 10));
        assert_eq!(operators.all().len(), 1);
    }
}
