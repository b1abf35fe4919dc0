//! Output of `lvsctl auth`.

use lvsmesh_core::pki::operators::OperatorRole;
use lvsmesh_proto::v1::WhoAmIResponse;
use serde::Serialize;

use super::Align::Left;
use super::{format_columns, time_or_dash};

/// The result of checking whether the caller may run one `lvsctl` command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct CommandAccess {
    #[serde(rename = "command")]
    pub(crate) verb: &'static str,
    /// The lowest role that may run the command.
    #[serde(rename = "role", serialize_with = "displayed")]
    pub(crate) needs: OperatorRole,
    pub(crate) allowed: bool,
    /// The only node for which the command is allowed. Empty if there is no such restriction.
    pub(crate) only: String,
    /// The patterns of the only pools for which the command is allowed. Empty if there is no such restriction.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) pools: String,
}

fn displayed<S: serde::Serializer>(
    value: &impl std::fmt::Display,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}

impl CommandAccess {
    /// Returns `yes`, `no`, or `yes` with its restriction.
    pub(crate) fn summary(&self) -> String {
        match (self.allowed, self.only.as_str()) {
            (false, _) => "no".to_owned(),
            (true, "") if !self.pools.is_empty() => {
                format!("yes, only in the pools {}", self.pools)
            }
            (true, "") => "yes".to_owned(),
            (true, node) => format!("yes, only for {node}"),
        }
    }
}

pub(crate) fn identity_table(identity: &WhoAmIResponse) -> String {
    let until = time_or_dash(identity.end_unix_ms);
    let from = if identity.from.is_empty() { "this machine" } else { &identity.from };
    let rows = [
        ("name", identity.name.as_str()),
        ("role", &identity.role),
        ("pools", &identity.pools),
        ("fleet", &identity.fleet),
        ("from", from),
        ("until", &until),
        ("agent", &identity.node),
    ];
    let rows = rows.into_iter().filter(|row| *row != ("pools", ""));
    rows.map(|(label, value)| format!("{label:<7}{value}\n")).collect()
}

pub(crate) fn access_table(answers: &[CommandAccess]) -> String {
    let row = |access: &CommandAccess| {
        [access.verb.to_owned(), access.needs.to_string(), access.summary()]
    };
    let rows: Vec<[String; 3]> = answers.iter().map(row).collect();
    format_columns([("COMMAND", Left), ("NEEDS", Left), ("ALLOWED", Left)], &rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoami_shows_name_role_source_and_expiry() {
        let mut identity = WhoAmIResponse {
            name: "operator/ada".into(),
            role: "editor".into(),
            fleet: "web".into(),
            from: "192.0.2.7".into(),
            end_unix_ms: 1_709_210_096_000,
            node: "lvs-1".into(),
            permissions: vec![],
            pools: String::new(),
        };
        insta::assert_snapshot!(identity_table(&identity), @r"
        name   operator/ada
        role   editor
        fleet  web
        from   192.0.2.7
        until  2024-02-29T12:34:56Z
        agent  lvs-1
        ");
        (identity.from, identity.end_unix_ms) = (String::new(), 0);
        assert!(identity_table(&identity).contains("from   this machine\nuntil  -\n"));
    }
}
