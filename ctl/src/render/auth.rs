//! Who somebody is, and what they may do.

use lvsmesh_core::pki::operators::OperatorRole;
use lvsmesh_proto::v1::WhoAmIResponse;
use serde::Serialize;

use super::Align::Left;
use super::{columns, time};

/// What an agent says about a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Answer {
    #[serde(rename = "command")]
    pub(crate) verb: &'static str,
    /// The least role that may run it.
    #[serde(rename = "role", serialize_with = "displayed")]
    pub(crate) needs: OperatorRole,
    pub(crate) allowed: bool,
    /// If so, for the machine of that node alone; else empty.
    pub(crate) only: String,
}

fn displayed<S: serde::Serializer>(
    value: &impl std::fmt::Display,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}

impl Answer {
    /// `yes`, `no`.
    pub(crate) fn word(&self) -> String {
        match (self.allowed, self.only.as_str()) {
            (false, _) => "no".to_owned(),
            (true, "") => "yes".to_owned(),
            (true, node) => format!("yes, only for {node}"),
        }
    }
}

/// One line a fact.
pub(crate) fn table(me: &WhoAmIResponse) -> String {
    let until = match me.end_unix_ms {
        0 => "-".to_owned(),
        end => time(end),
    };
    let from = if me.from.is_empty() { "this machine" } else { &me.from };
    let rows = [
        ("name", me.name.as_str()),
        ("role", &me.role),
        ("fleet", &me.fleet),
        ("from", from),
        ("until", &until),
        ("agent", &me.node),
    ];
    rows.map(|(what, value)| format!("{what:<7}{value}\n")).concat()
}

/// One line a command.
pub(crate) fn answers(answers: &[Answer]) -> String {
    let row = |one: &Answer| [one.verb.to_owned(), one.needs.to_string(), one.word()];
    let rows: Vec<[String; 3]> = answers.iter().map(row).collect();
    columns([("COMMAND", Left), ("NEEDS", Left), ("ALLOWED", Left)], &rows, "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_reads_who_one_is() {
        let mut me = WhoAmIResponse {
            name: "operator/ada".into(),
            role: "editor".into(),
            fleet: "web".into(),
            from: "192.0.2.7".into(),
            end_unix_ms: 1_709_210_096_000,
            node: "lvs-1".into(),
            permissions: vec![],
        };
        insta::assert_snapshot!(table(&me), @r"
        name   operator/ada
        role   editor
        fleet  web
        from   192.0.2.7
        until  2024-02-29T12:34:56Z
        agent  lvs-1
        ");
        (me.from, me.end_unix_ms) = (String::new(), 0);
        assert!(table(&me).contains("from   this machine\nuntil  -\n"));
    }
}
