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
    let failed = paths.iter().filter(|it| !it.failed_hop.is_empty());
    let causes: BTreeSet<String> =
        failed.map(|it| format!("\nlikely cause: {}\nfix: {}\n", it.cause, it.fix)).collect();
    format_columns(headings, &paths.iter().map(row).collect::<Vec<_>>(), "")
        + &String::from_iter(causes)
}
