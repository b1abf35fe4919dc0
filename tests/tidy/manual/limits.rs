//! Checks that `tests/limits.md` names a test or a benchmark for each row of the reference's page of limits.

use std::collections::BTreeSet;

use super::markdown::code_spans;
use super::{assert_same_items, read_page, table_rows};
use crate::{read_files, test_functions, workspace_root};

/// Returns the rows of the page's tables of limits.
fn documented_limits() -> Vec<Vec<String>> {
    let page = read_page("docs/reference/limits.md");
    let (limits, _) = page.split_once("\n## Memory").expect("the measurements come last");
    table_rows(limits, "# Limits")
}

fn mapped_limits() -> Vec<Vec<String>> {
    table_rows(&read_page("tests/limits.md"), "# Tests of the limits")
}

/// Whether `command` names a benchmark, and in the case of `limits` only cases that it has.
fn is_benchmark(command: &str) -> bool {
    let mut words = command.split(' ');
    match words.next().unwrap_or_default() {
        "limits" => {
            let source = read_page("tests/bench/limits/main.rs");
            words.all(|case| source.contains(&format!("name: \"{case}\"")))
        }
        name => workspace_root().join(format!("tests/bench/{name}.rs")).is_file(),
    }
}

#[test]
fn every_limit_has_a_row_in_the_map_of_its_tests() {
    let items = |rows: Vec<Vec<String>>| rows.into_iter().map(|row| row[0].clone()).collect();
    assert_same_items("limits", &items(documented_limits()), &items(mapped_limits()));
}

#[test]
fn every_limit_names_existing_tests_or_benchmarks() {
    let existing: BTreeSet<String> =
        read_files("rs").iter().flat_map(|(_, text)| test_functions(text)).collect();
    for row in mapped_limits() {
        let (tests, benchmarks) = (code_spans(&row[1]), code_spans(&row[2]));
        assert!(tests.len() + benchmarks.len() > 0, "nothing tries: {}", row[0]);
        for name in tests {
            assert!(existing.contains(&name), "no test is named {name}");
        }
        for command in benchmarks {
            assert!(is_benchmark(&command), "there is no benchmark `{command}`");
        }
    }
}
