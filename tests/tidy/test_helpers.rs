//! Keeps fleet tests from bypassing the helpers that make them strict.

use crate::{read_files, relative_path};

/// Returns the place of each statement of a fleet test for which `is_forbidden` is true, given it and the next one.
fn find_statements(is_forbidden: impl Fn(&str, &str) -> bool) -> Vec<String> {
    let mut found = Vec::new();
    for (path, text) in read_files("rs") {
        let path = relative_path(&path);
        if !["tests/netns/", "tests/balancing/", "agent/tests/"]
            .iter()
            .any(|it| path.starts_with(it))
        {
            continue;
        }
        let statements: Vec<String> =
            text.split(";\n").map(|it| it.split_whitespace().collect()).collect();
        let forbidden = statements.windows(2).filter(|pair| is_forbidden(&pair[0], &pair[1]));
        found.extend(forbidden.map(|pair| format!("{path}: {}", pair[0])));
    }
    found
}

#[test]
fn a_log_line_is_awaited_instead_of_being_expected_from_one_read() {
    let found = find_statements(|statement, next| {
        let asserted = statement.rsplit_once("assert!(").map(|(_, condition)| condition);
        asserted.is_some_and(|it| !it.starts_with('!') && it.contains(".read_log().contains("))
            || (statement.ends_with(".read_log()") && next.starts_with("assert!(logged.contains("))
    });
    assert_eq!(found, [""; 0], "use `wait_for_log`");
}

#[test]
fn failover_is_repeated_only_by_its_helper() {
    let found = find_statements(|statement, _| {
        (statement.contains("run(&[\"failover\"") && statement.contains(".code==0"))
            || (statement.contains("retry_until_ok(") && statement.contains("lvsctlfailover"))
    });
    assert_eq!(found, [""; 0], "use `fail_over`");
}
