//! Recognizes ldirectord's configuration, which cannot be imported, and names the way to import its services.

use lvsmesh_core::model::Document;

use super::Import;
use super::report::{Outcome, Place, Report};

const ADVICE: &str = "import the table that ldirectord built, while all real servers are up: `lvsctl import kernel`, \
    or `lvsctl import ipvsadm` with the output of `ipvsadm -Sn`. Health checks and fallback servers are lost: add \
    `pools[].check` and `pools[].sorry`";

/// Returns an empty import with advice if the file `name` is an `ldirectord.cf`.
pub(super) fn refuse(name: &str, text: &str) -> Option<Import> {
    let lines = || text.lines().map(str::trim).filter(|line| !line.starts_with('#'));
    let mut keys = lines().filter_map(|line| line.split_once('=')).map(|(key, _)| key.trim_end());
    // A shell script that calls ipvsadm may have a variable of the same name.
    if !keys.any(|key| ["virtual", "virtual6"].contains(&key))
        || lines().any(|line| line.contains("ipvsadm"))
    {
        return None;
    }
    let (place, subject) = (Place::new(&name.into(), 0), "an ldirectord configuration");
    let mut report = Report::default();
    report.add_line_error(&place, subject, ADVICE);
    report.add(place, subject, Outcome::Unsupported, "the whole file is skipped");
    Some(Import { document: Document::default(), report, agents: Vec::new() })
}
