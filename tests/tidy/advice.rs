//! Advice about `agent.toml` must work when it is followed literally.

use super::{read_files, relative_path};

/// The packaged file has every section header commented out, and a dotted key lands in whichever section is last.
#[test]
fn messages_say_to_uncomment_the_section_of_a_key() {
    let sections = ["beat", "checks", "listen", "routing", "telemetry", "tls"];
    let is_misleading = |line: &&str| {
        let is_dotted = |section: &str| {
            let after = line.split_once(&format!("`{section}.")).unwrap_or_default().1;
            after.split('`').next().is_some_and(|quoted| quoted.contains(" = "))
        };
        let is_bare = |section: &str| line.replace('`', "").contains(&format!("under [{section}]"));
        !line.trim_start().starts_with("//")
            && sections.iter().any(|it| is_dotted(it) || is_bare(it))
    };
    let mut found = Vec::new();
    for (path, text) in read_files("rs") {
        let lines = text.lines().filter(is_misleading);
        found.extend(lines.map(|line| format!("{}: {}", relative_path(&path), line.trim())));
    }
    assert_eq!(found, Vec::<String>::new());
}
