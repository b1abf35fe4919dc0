//! Properties that every keepalived or ipvsadm import must satisfy.

use lvsmesh_common::text::{self, Text};
use lvsmesh_core::document;
use lvsmesh_interop::fuzzing::Imported;

/// Decodes a file as `lvsctl` does.
pub fn text(data: &[u8]) -> Option<Text> {
    Text::decode(data.to_vec()).ok()
}

/// Checks an import, and returns whether it produced a valid document.
pub fn check(imported: &Imported) -> bool {
    let Imported { document, yaml, report, .. } = imported;
    let control = report.chars().find(|c| c.is_control() && *c != '\n');
    assert_eq!(control, None, "the report sends a control character to the terminal");

    let faults = document::faults(document);
    assert!(faults.is_empty() || report.contains("has a fault"), "unreported: {faults:?}");
    // `lvsctl import` does not print a document without a VIP group.
    if !faults.is_empty() || document.vips.is_empty() {
        return false;
    }
    // `lvsctl apply` must read the printed document back unchanged.
    let yaml = yaml.as_deref().expect("the document can be printed");
    let tree = text::yaml(&text(yaml.as_bytes()).expect("it is text")).expect("it is YAML");
    assert_eq!(document::decode(&tree).as_ref(), Ok(document), "{yaml}");
    true
}
