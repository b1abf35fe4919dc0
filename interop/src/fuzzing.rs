//! Entry points for the targets in `fuzz/`. Not a stable interface.

use std::path::Path;

use lvsmesh_common::tree::Tree;
use lvsmesh_core::document;
use lvsmesh_core::model::Document;

use super::export;
use super::import::Import;
use super::import::build_document::ImportSettings;
use super::import::keepalived::{Files, Source, Text};

#[derive(Debug)]
pub struct Imported {
    pub document: Document,
    /// The document as `lvsctl import` prints it; `None` if it cannot be printed.
    pub yaml: Option<String>,
    /// The report as `lvsctl import` prints it.
    pub report: String,
    /// The numbers of the lines that the report covers.
    pub lines: Vec<usize>,
}

impl Imported {
    fn new(Import { document, report, agents }: Import) -> Self {
        assert!(
            agents.iter().all(|(_, file)| file.text().is_ok()),
            "an agent.toml cannot be written"
        );
        Self {
            yaml: lvsmesh_common::tree::yaml(&Tree(&document::encode(&document))).ok(),
            document,
            report: report.text(),
            lines: report.lines.iter().map(|line| line.place.line).collect(),
        }
    }
}

/// Imports one keepalived configuration per director. Directors are named `lvs-1`, `lvs-2`, … if `named` is set.
///
/// The file system is never read: `include` finds only the texts in `included`, as `0.conf`, `1.conf`, … or all of them
/// as `*`.
#[must_use]
pub fn import_keepalived(
    directors: &[&str],
    included: &[&str],
    named: bool,
    interface: Option<&str>,
) -> Imported {
    let sources = (1..).zip(directors).map(|(number, text)| Source {
        name: named.then(|| format!("lvs-{number}")),
        text: in_memory_file(format!("lvs-{number}.conf"), text),
    });
    let sources: Vec<Source> = sources.collect();
    let files =
        (0..).zip(included).map(|(number, text)| in_memory_file(format!("{number}.conf"), text));
    let files = InMemoryFiles(files.collect());
    Imported::new(super::import::keepalived::import(
        &sources,
        &files,
        None,
        &fuzz_settings(interface),
    ))
}

#[must_use]
pub fn import_ipvsadm(text: &str) -> Imported {
    Imported::new(super::import::ipvsadm::import("rules", text, &fuzz_settings(Some("eth0"))))
}

#[must_use]
pub fn export_ipvsadm(document: &Document) -> String {
    export::ipvsadm::export(document).text
}

/// Parses ipvsadm rules as `lvsctl ipvs restore` does, and returns whether all of them are accepted.
#[must_use]
pub fn is_restorable(text: &str) -> bool {
    crate::ipvsadm::read(text).is_ok()
}

fn fuzz_settings(interface: Option<&str>) -> ImportSettings {
    ImportSettings {
        fleet: "fuzz".to_owned(),
        interface: interface.map(str::to_owned),
        ..Default::default()
    }
}

fn in_memory_file(name: String, text: &str) -> Text {
    Text {
        path: name.as_str().into(),
        identity: name.as_str().into(),
        name,
        text: text.to_owned(),
        replaced: text.contains(char::REPLACEMENT_CHARACTER),
    }
}

struct InMemoryFiles(Vec<Text>);

impl Files for InMemoryFiles {
    fn matching(&self, _: &Path, pattern: &str) -> Result<Vec<Text>, String> {
        Ok(self.0.iter().filter(|file| pattern == "*" || pattern == file.name).cloned().collect())
    }
}
