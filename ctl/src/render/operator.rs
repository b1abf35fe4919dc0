//! Certificates of operators.

use lvsmesh_core::document::Value;
use lvsmesh_proto::v1::Operator;

use super::Align::Left;
use super::{columns, time};
use lvsmesh_common::tree::{map, number};

/// One line a certificate.
pub(crate) fn table(operators: &[Operator]) -> String {
    let row = |one: &Operator| {
        let Operator { id, name, role, end_unix_ms, author, outgoing } = one.clone();
        let end = if outgoing { "end of `ca rotate`".to_owned() } else { time(end_unix_ms) };
        [name, role, end, author, id]
    };
    let rows: Vec<[String; 5]> = operators.iter().map(row).collect();
    let headings =
        [("OPERATOR", Left), ("ROLE", Left), ("UNTIL", Left), ("MADE BY", Left), ("ID", Left)];
    columns(headings, &rows, "")
}

pub(crate) fn tree(operator: &Operator) -> Value {
    map([
        ("id", Value::Text(operator.id.clone())),
        ("name", Value::Text(operator.name.clone())),
        ("role", Value::Text(operator.role.clone())),
        ("end_unix_ms", number(operator.end_unix_ms)),
        ("author", Value::Text(operator.author.clone())),
        ("outgoing", Value::Bool(operator.outgoing)),
    ])
}
