//! Comments must not point to files or modules that do not exist. The rustdoc check covers intra-doc links.

use std::collections::BTreeSet;
use std::net::Ipv6Addr;

use super::{read_files, relative_path};

fn is_identifier_char(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

#[test]
fn paths_in_comments_exist() {
    let sources = read_files("rs");
    let is_comment = |line: &&str| line.trim_start().starts_with("//");
    let code = sources.iter().flat_map(|(_, text)| text.lines()).filter(|line| !is_comment(line));
    let identifiers: BTreeSet<&str> =
        code.flat_map(|line| line.split(|c| !is_identifier_char(c))).collect();
    let is_missing = |quoted: &&str| {
        if quoted.contains('/') && quoted.ends_with(".rs") {
            return !sources.iter().any(|(path, _)| path.ends_with(quoted));
        }
        let is_path =
            quoted.contains("::") && quoted.chars().all(|c| is_identifier_char(c) || c == ':');
        is_path
            && quoted.parse::<Ipv6Addr>().is_err()
            && quoted.split("::").any(|name| !name.is_empty() && !identifiers.contains(name))
    };
    let mut missing = Vec::new();
    for (path, text) in &sources {
        let quotes =
            text.lines().filter(is_comment).flat_map(|line| line.split('`').skip(1).step_by(2));
        missing.extend(
            quotes.filter(is_missing).map(|quoted| format!("{}: {quoted}", relative_path(path))),
        );
    }
    assert_eq!(missing, Vec::<String>::new());
}
