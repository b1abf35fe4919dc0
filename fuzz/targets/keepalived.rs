//! keepalived configurations, from text to document.
//!
//! Input: the files of the directors, separated by a vertical tab, then files for `include`, each after a form feed.
//! The two low bits of the last byte choose the options.

#![no_main]

#[path = "common/import.rs"]
mod import;

use libfuzzer_sys::fuzz_target;
use lvsmesh_interop::fuzzing::import_keepalived;

fuzz_target!(|data: &[u8]| {
    let Some(text) = import::text(data) else { return };
    let mut files = text.as_str().split('\x0c');
    let directors: Vec<&str> = files.next().unwrap_or_default().splitn(3, '\x0b').collect();
    let included: Vec<&str> = files.collect();
    let options = data.last().copied().unwrap_or_default();
    let (named, interface) = (options & 1 == 0, (options & 2 != 0).then_some("eth0"));
    import::check(&import_keepalived(&directors, &included, named, interface));
});
