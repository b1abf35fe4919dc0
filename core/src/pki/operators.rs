//! Operator roles and certificates.
//!
//! A fleet with the built-in CA records each operator certificate that it issues. Unrecorded certificates are rejected,
//! so deleting the record revokes the certificate.

use std::collections::BTreeMap;
use std::fmt;

use super::pool_scope::PoolScope;
use crate::model::keyword_enum;

keyword_enum!(
    /// An operator's permission level. Each role includes the permissions of the roles before it.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum OperatorRole {
        /// Can read everything except secrets.
        Viewer = "viewer",
        /// Can drain machines, move the VIPs and reset counters.
        Operator = "operator",
        /// Can change the document.
        Editor = "editor",
        /// Can manage fleet membership and read secrets.
        Admin = "admin",
    }
);

impl fmt::Display for OperatorRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The record of an operator certificate issued by the fleet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operator {
    /// The operator's name. Several certificates may share a name.
    pub name: String,
    pub role: OperatorRole,
    /// If set, the role applies only to these pools, and the certificate itself is a viewer's.
    pub pools: Option<PoolScope>,
    /// Fingerprint of the certificate's public key.
    pub key: [u8; 32],
    /// Time of issue in Unix milliseconds. A stored record may lack it.
    pub start_ms: Option<u64>,
    /// Expiry time in Unix milliseconds.
    pub end_ms: u64,
    /// The user who issued the certificate.
    pub author: String,
    /// Whether the issuing CA is being rotated out. The certificate becomes invalid when the rotation finishes.
    pub outgoing: bool,
    /// Pin of the new CA, if that CA issued this certificate before it became the signing CA. Set for the renewed
    /// certificate of the operator who started a rotation.
    pub ahead_by: Option<[u8; 20]>,
}

impl Operator {
    /// Returns the entry of the audit log for issuing this certificate. It is stored, so its wording is fixed.
    #[must_use]
    pub fn audited_command(&self) -> String {
        let pools = self.pools.as_ref().map_or_default(|pools| format!(" --pools {pools}"));
        format!("operator create {} --role {}{pools}", self.name, self.role)
    }

    /// Returns the short ID that identifies the certificate in listings and for revocation.
    #[must_use]
    pub fn id(&self) -> String {
        let [a, b, c, d, ..] = self.key;
        format!("{:08x}", u32::from_be_bytes([a, b, c, d]))
    }
}

/// Maximum number of recorded operator certificates.
pub(crate) const MAX_OPERATORS: usize = 1000;

/// The operator certificates that agents accept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Operators(BTreeMap<[u8; 32], Operator>);

impl Operators {
    /// Returns all records, ordered by key fingerprint.
    pub fn all(&self) -> impl ExactSizeIterator<Item = &Operator> {
        self.0.values()
    }

    /// Looks up a certificate by its key fingerprint.
    #[must_use]
    pub fn of_key(&self, key: &[u8; 32]) -> Option<&Operator> {
        self.0.get(key)
    }

    /// Returns the certificates whose operator name or ID equals `name_or_id`.
    pub fn find_by_name_or_id<'a>(
        &'a self,
        name_or_id: &'a str,
    ) -> impl Iterator<Item = &'a Operator> {
        self.all()
            .filter(move |operator| operator.name == name_or_id || operator.id() == name_or_id)
    }

    /// Drops expired records and adds `operator`. Returns `false`, without adding it, if the limit is reached.
    pub(crate) fn add(&mut self, operator: Operator, now_ms: u64) -> bool {
        self.0.retain(|_, old| now_ms < old.end_ms);
        let has_room = self.0.len() < MAX_OPERATORS;
        if has_room {
            self.0.insert(operator.key, operator);
        }
        has_room
    }

    /// Revokes the certificates whose operator name or ID equals `name_or_id`. Returns `false` if there are none.
    pub(crate) fn revoke(&mut self, name_or_id: &str) -> bool {
        let before = self.0.len();
        self.0.retain(|_, operator| operator.name != name_or_id && operator.id() != name_or_id);
        self.0.len() < before
    }

    /// Marks all certificates as expiring with the old CA, except those already issued by the new CA `signer`.
    pub(crate) fn mark_outgoing(&mut self, signer: Option<[u8; 20]>) {
        self.0.values_mut().for_each(|operator| {
            operator.outgoing = operator.ahead_by.is_none() || operator.ahead_by != signer;
        });
    }

    /// Removes the certificates issued by the old CA, once the rotation has finished.
    pub(crate) fn remove_outgoing(&mut self) {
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
    fn roles_are_ordered_by_privilege_and_parse_from_their_names() {
        assert!(OperatorRole::ALL.is_sorted());
        for role in OperatorRole::ALL {
            assert_eq!(OperatorRole::named(role.name()), Some(role));
        }
        assert_eq!(OperatorRole::named("Admin"), None);
    }

    #[test]
    fn certificates_are_revoked_by_id_or_by_operator_name() {
        let record = |name: &str, key: u8, end_ms| Operator {
            name: name.into(),
            role: OperatorRole::Editor,
            key: [key; 32],
            end_ms,
            author: "local/lvs-1".into(),
            outgoing: false,
            ahead_by: None,
            start_ms: None,
            pools: None,
        };
        let mut operators = Operators::default();
        for operator in
            [record("ada", 1, 10), record("ada", 2, 20), record("bob", 3, 20), record("ada", 4, 20)]
        {
            assert!(operators.add(operator, 5));
        }
        assert_eq!(operators.find_by_name_or_id("ada").count(), 3);
        assert!(operators.revoke("02020202") && !operators.revoke("02020202"));
        assert!(operators.add(record("eve", 5, 30), 10));
        let remaining: Vec<&str> = operators.all().map(|operator| operator.name.as_str()).collect();
        assert_eq!(remaining, ["bob", "ada", "eve"], "one has ended");
        assert!(operators.revoke("ada") && operators.of_key(&[4; 32]).is_none());
        assert!(operators.of_key(&[3; 32]).is_some());
    }

    #[test]
    fn number_of_operator_certificates_is_limited() {
        let record = |key: usize| {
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
                start_ms: None,
                pools: None,
            }
        };
        let mut operators: Operators = (1..1000).map(record).collect();
        assert!(operators.add(record(1000), 9));
        assert!(!operators.add(record(1001), 9));
        assert!(operators.add(record(1001), 10));
        assert_eq!(operators.all().len(), 1);
    }
}
