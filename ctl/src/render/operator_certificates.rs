//! Output of `lvsctl operator list`.

use lvsmesh_proto::v1::Operator;

use super::Align::Left;
use super::{format_columns, time};

pub(crate) fn render_table(operators: &[Operator]) -> String {
    let row = |operator: &Operator| {
        let Operator { id, name, role, end_unix_ms, author, outgoing, pools } = operator.clone();
        let role = if pools.is_empty() { role } else { format!("{role} of {pools}") };
        let end = if outgoing { "when the CA rotation ends".to_owned() } else { time(end_unix_ms) };
        [name, role, end, author, id]
    };
    let rows: Vec<[String; 5]> = operators.iter().map(row).collect();
    let headings =
        [("OPERATOR", Left), ("ROLE", Left), ("EXPIRES", Left), ("CREATED BY", Left), ("ID", Left)];
    format_columns(headings, &rows)
}
