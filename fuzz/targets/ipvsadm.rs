//! ipvsadm rules, from text to document and back. Input: the file.

#![no_main]

#[path = "common/import.rs"]
mod import;

use libfuzzer_sys::fuzz_target;
use lvsmesh_interop::fuzzing::{export_ipvsadm, import_ipvsadm, is_restorable};

fuzz_target!(|data: &[u8]| {
    let Some(text) = import::text(data) else { return };
    let imported = import_ipvsadm(text.as_str());

    let lines = (1..).zip(text.as_str().lines().map(str::trim));
    let rules = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let rules: Vec<usize> = rules.map(|(number, _)| number).collect();
    assert_eq!(imported.lines, rules, "the report covers every rule once");

    if import::check(&imported) {
        let exported = export_ipvsadm(&imported.document);
        assert!(is_restorable(&exported), "{exported}");
        // ipvsadm rules cannot express a VIP without a service, but a firewall mark service needs a VIP of its IP
        // version.
        let again = import_ipvsadm(&exported);
        let reported = again.report.contains("a firewall mark's service belongs to a VIP group");
        assert!(reported || export_ipvsadm(&again.document) == exported, "{exported}");
    }
});
