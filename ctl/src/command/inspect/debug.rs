//! `lvsctl debug`.

mod archive;
mod bundle;
mod collect;
mod redact_fields;
mod redact_text;

commands! {
    /// Collect information for bug reports.
    Debug {
        Bundle(bundle::Bundle),
    }
}
