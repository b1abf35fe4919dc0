//! The result of `lvsctl probe`.

use std::collections::BTreeSet;

use lvsmesh_proto::v1;

use super::{Align, format_columns};

pub(crate) fn render_table(paths: &[v1::ProbedPath]) -> String {
    let row = |path: &v1::ProbedPath| {
        let mut cells = [&path.vip, &path.director, &path.real_server]
            .into_iter()
            .chain(path.hops.iter().map(|it| &it.result));
        std::array::from_fn(|_| cells.next().cloned().unwrap_or_default())
    };
    let headings = ["VIP", "VIA", "TO", "DIRECTOR", "IPVS", "REAL SERVER", "REPLY"]
        .map(|name| (name, Align::Left));
    let describe = |path: &v1::ProbedPath| {
        let label = if path.failed_hop.is_empty() { "warning" } else { "likely cause" };
        format!("\n{label}: {}\nfix: {}\n", path.cause, path.fix)
    };
    let causes: BTreeSet<String> =
        paths.iter().filter(|it| !it.cause.is_empty()).map(describe).collect();
    format_columns(headings, &paths.iter().map(row).collect::<Vec<_>>())
        + &String::from_iter(causes)
}
