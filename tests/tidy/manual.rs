//! Checks the manual against the programs: its tables must match them, and every link, path and command must exist.

mod commands;
mod keys;
mod limits;
mod markdown;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use lvsmesh_agent::metrics::{self, Kind};
use lvsmesh_core::doctor::Check;
use lvsmesh_core::model::ipvs::SETTINGS;

use super::{read_files, relative_path, workspace_root};
use markdown::{code_spans, fenced_blocks};

fn read_page(page: &str) -> String {
    std::fs::read_to_string(workspace_root().join(page))
        .unwrap_or_else(|error| panic!("{page}: {error}"))
}

/// Returns the path and text of every Markdown file in the workspace.
fn markdown_pages() -> Vec<(PathBuf, String)> {
    read_files("md")
}

/// Returns the body rows of all tables in the section under `heading`.
fn table_rows(text: &str, heading: &str) -> Vec<Vec<String>> {
    let section =
        markdown::section(text, heading).unwrap_or_else(|| panic!("no heading `{heading}`"));
    let lines: Vec<&str> = section.lines().collect();
    let is_separator = |line: &str| line.starts_with("|---");
    let rows = lines.iter().enumerate().filter(|(number, line)| {
        let is_header = lines.get(number + 1).is_some_and(|is_header| is_separator(is_header));
        line.starts_with('|') && !is_separator(line) && !is_header
    });
    let rows: Vec<_> = rows.map(|(_, line)| markdown::table_cells(line)).collect();
    assert!(!rows.is_empty(), "`{heading}` has no table");
    rows
}

/// Returns the code spans in the first cell of each row.
fn first_column_names(rows: &[Vec<String>]) -> BTreeSet<String> {
    rows.iter().flat_map(|row| row.first()).flat_map(|cell| code_spans(cell)).collect()
}

#[track_caller]
fn assert_same_items(subject: &str, documented: &BTreeSet<String>, implemented: &BTreeSet<String>) {
    let missing: Vec<_> = implemented.difference(documented).collect();
    let excess: Vec<_> = documented.difference(implemented).collect();
    assert!(
        missing.is_empty() && excess.is_empty(),
        "{subject}: the page lacks {missing:?}, and the program has no {excess:?}"
    );
}

#[test]
fn every_exit_code_is_in_the_reference() {
    let sources = read_files("rs");
    let source = sources.iter().find(|(path, text)| {
        relative_path(path).starts_with("ctl/") && text.contains("enum Exit {")
    });
    let (_, text) = source.expect("lvsctl has an enum of exit codes");
    let (_, codes) = text.split_once("fn code(self) -> u8 {").expect("each has a number");
    let (codes, _) = codes.split_once("\n    }").expect("the function ends");
    let codes: BTreeSet<String> = codes
        .lines()
        .filter_map(|line| line.trim().trim_end_matches(',').split_once(" => "))
        .map(|(_, code)| code.to_owned())
        .collect();
    assert!(codes.len() > 5, "these are not all: {codes:?}");
    let rows = table_rows(&read_page("docs/reference/lvsctl.md"), "## Exit codes");
    let listed = rows.iter().flat_map(|row| row.first()).cloned().collect();
    assert_same_items("exit codes", &listed, &codes);
}

#[test]
fn every_doctor_finding_is_in_the_reference() {
    let rows = table_rows(&read_page("docs/troubleshooting.md"), "## Doctor findings");
    let listed = rows.iter().flat_map(|row| row.first()).cloned();
    let checks = Check::ALL.iter().map(|check| check.name().to_owned());
    assert_same_items("findings", &listed.collect(), &checks.collect());
}

#[test]
fn every_metric_is_in_the_reference() {
    let measures = metrics::all().iter().map(|measure| {
        let unit = match measure.unit {
            "s" => "_seconds",
            "By" => "_bytes",
            _ => "",
        };
        let total = if measure.kind == Kind::Counter { "_total" } else { "" };
        format!("lvsmesh_{}{unit}{total}", measure.name.replace('.', "_"))
    });
    let listed =
        first_column_names(&table_rows(&read_page("docs/reference/metrics.md"), "# Metrics"));
    let without_labels = |name: &String| name.split('{').next().unwrap_or_default().to_owned();
    assert_same_items("metrics", &listed.iter().map(without_labels).collect(), &measures.collect());
}

#[test]
fn every_sysctl_of_ipvs_is_in_the_reference() {
    let settings = SETTINGS.iter().map(|setting| {
        let recommended = setting.recommended.map_or_default(|value| value.to_string());
        format!(
            "`{}` {} to {}, {}, {recommended}",
            setting.name,
            setting.least,
            setting.most,
            setting.kernel_default_text()
        )
    });
    let rows = table_rows(&read_page("docs/reference/sysctls.md"), "## All sysctls");
    let listed = rows.iter().map(|row| match row.as_slice() {
        [name, range, default, recommended, _] => {
            format!("{name} {range}, {default}, {recommended}")
        }
        _ => panic!("not five cells: {row:?}"),
    });
    assert_same_items("IPVS sysctls", &listed.collect(), &settings.collect());
}

/// Also compares the defaults with those that `lvs-agent --print-default-config` prints.
#[test]
fn every_key_of_the_agents_configuration_is_in_the_reference() {
    let text =
        String::from_utf8(commands::program_output("lvs-agent", &["--print-default-config"]))
            .expect("the file is text");
    let mut section = String::new();
    let mut printed = BTreeMap::new();
    for line in text.lines() {
        let bare = line.trim_start_matches('#');
        if let Some(name) = bare.strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
            section = format!("{name}.");
        } else if let Some((key, value)) = bare.split_once(" = ")
            && !bare.starts_with(' ')
        {
            // In `script.NAME`, the user chooses the name.
            let key = key.split('.').next().unwrap_or(key);
            printed.insert(format!("{section}{key}"), (line.starts_with('#'), value.to_owned()));
        }
    }
    let rows = table_rows(&read_page("docs/reference/agent-toml.md"), "# agent.toml");
    assert_same_items("agent.toml", &first_column_names(&rows), &printed.keys().cloned().collect());
    for row in &rows {
        let [key, default, ..] = row.as_slice() else { panic!("not three cells: {row:?}") };
        for key in code_spans(key) {
            let (optional, value) = &printed[&key];
            assert_eq!(default == "required", !optional, "{key}: required or not");
            for documented in code_spans(default)
                .iter()
                .filter(|documented| !documented.contains('.') || documented.contains('"'))
            {
                assert_eq!(documented, value, "the default of {key}");
            }
        }
    }
}

#[test]
fn every_alert_has_a_runbook_entry() {
    let rules = read_page("deploy/prometheus/alerts.yml");
    let alerts = rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: "));
    let listed =
        first_column_names(&table_rows(&read_page("docs/troubleshooting.md"), "## Alerts"));
    assert_same_items("alerts", &listed, &alerts.map(str::to_owned).collect());
}

#[test]
fn complete_documents_in_the_pages_are_valid() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("document.yaml");
    let mut checked = 0;
    for block in markdown_pages().iter().flat_map(|(_, text)| fenced_blocks(text, Some("yaml"))) {
        if block.starts_with("fleet:") && block.contains("\nservices:") {
            std::fs::write(&file, block).expect("it is writable");
            commands::program_output("lvsctl", &["lint", "-f", &file.to_string_lossy()]);
            checked += 1;
        }
    }
    assert!(checked >= 2, "only {checked} documents were found");
}

#[test]
fn links_between_pages_resolve() {
    let mut checked = 0;
    for (path, text) in markdown_pages() {
        let directory = path.parent().unwrap_or(Path::new("/"));
        for link in markdown::link_targets(&text) {
            if link.contains("://") {
                continue;
            }
            let (file, anchor) = link.split_once('#').unwrap_or((&link, ""));
            let target = if file.is_empty() { path.clone() } else { directory.join(file) };
            assert!(target.exists(), "{}: nothing is at {link}", relative_path(&path));
            if !anchor.is_empty() {
                let text = std::fs::read_to_string(&target).expect("an anchor is in a page");
                let anchors = markdown::anchors(&text);
                assert!(anchors.contains(anchor), "{}: no heading is {link}", relative_path(&path));
            }
            checked += 1;
        }
    }
    assert!(checked > 50, "only {checked} links were found");
}

/// A path without `.rs` may refer to a module's source file.
#[test]
fn paths_in_the_docs_exist() {
    let folders =
        ["agent", "common", "core", "ctl", "deploy", "docs", "interop", "kernel", "proto", "tests"];
    let mut missing = Vec::new();
    let mut checked = 0;
    for (page, text) in markdown_pages() {
        let code = code_spans(&text).into_iter().chain(fenced_blocks(&text, None));
        for word in code.flat_map(|code| {
            let is_separator = |c: char| c.is_whitespace() || "'\"()|,;:".contains(c);
            code.split(is_separator).map(str::to_owned).collect::<Vec<_>>()
        }) {
            let word = word.trim_start_matches("./").trim_end_matches(['.', '/']);
            let is_repository_path =
                word.split_once('/').is_some_and(|(first, _)| folders.contains(&first));
            if !is_repository_path || word.contains(['{', '*', '<', '…']) {
                continue;
            }
            checked += 1;
            let path = workspace_root().join(word);
            if !path.exists() && !path.with_extension("rs").exists() {
                missing.push(format!("{}: {word}", relative_path(&page)));
            }
        }
    }
    assert!(checked > 50, "only {checked} paths were found");
    assert_eq!(missing, Vec::<String>::new(), "nothing is there");
}

#[test]
fn the_readmes_first_screen_has_both_scripts_and_a_tested_status() {
    let text = read_page("README.md");
    let wide: Vec<_> = text.lines().filter(|line| line.chars().count() > 120).collect();
    assert_eq!(wide, [""; 0], "at most 120 characters");
    let (first_screen, _) = text.split_once("\n## ").expect("the README has sections");
    for script in ["deploy/quickstart", "tests/run"] {
        assert!(first_screen.lines().any(|line| line.starts_with(script)), "{script}");
    }
    // A fleet test compares the guide's transcripts with the program's output.
    let status = fenced_blocks(first_screen, Some("text")).remove(0);
    assert!(status.contains("next: "), "it explains no fault: {status}");
    assert!(read_page("docs/guides/floating-ip.md").contains(&status), "{status}");
}

/// A client that declares an old level cannot change the document.
#[test]
fn example_clients_declare_the_current_feature_level() {
    for file in [
        "docs/reference/grpc.md",
        "deploy/clients/client.go",
        "deploy/clients/client.py",
        "proto/lvsmesh/v1/control.proto",
    ] {
        let levels: BTreeSet<u32> = read_page(file)
            .split("lvsmesh-level")
            .skip(1)
            .filter_map(|rest| {
                let value = rest.trim_start_matches([':', ' ', '"', ',']);
                value.split(|it: char| !it.is_ascii_digit()).next()?.parse().ok()
            })
            .collect();
        assert_eq!(levels, [lvsmesh_core::version::LEVEL].into(), "{file}");
    }
}

/// A table row cannot continue on the next line.
#[test]
fn no_table_row_is_wrapped() {
    for (page, text) in markdown_pages() {
        let wrapped = text.lines().find(|line| line.starts_with('|') && line.ends_with(", |"));
        assert_eq!(wrapped, None, "{}", relative_path(&page));
    }
}

/// The scripts run for minutes, so this only checks that their usage text lists every argument.
/// `tests/netns/releases/readme.rs` runs the other commands.
#[test]
fn script_arguments_in_the_readme_appear_in_the_scripts_usage() {
    let text = read_page("README.md");
    let lines: Vec<String> = fenced_blocks(&text, Some("sh"))
        .iter()
        .flat_map(|block| block.lines().map(str::to_owned).collect::<Vec<_>>())
        .filter(|line| line.starts_with("deploy/") || line.starts_with("tests/"))
        .collect();
    assert_ne!(lines.len(), 0);
    for line in lines {
        let command = line.split('#').next().unwrap_or_default();
        let mut words = command.split_whitespace();
        let script = words.next().unwrap_or_default();
        let output = Command::new(workspace_root().join(script))
            .arg("--no-such-option")
            .output()
            .unwrap_or_else(|error| panic!("README.md: {script}: {error}"));
        let usage = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{script} takes what does not exist: {usage}");
        for word in words {
            let known = usage.split(|c: char| c.is_whitespace() || "[]|".contains(c));
            assert!(known.clone().any(|known| known == word), "{script} {word}: {usage}");
        }
    }
}
