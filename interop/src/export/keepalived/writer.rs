//! Writes indented lines and blocks in keepalived.conf syntax.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Display, Write as _};
use std::net::IpAddr;

use crate::agent_config::AgentFile;

/// Accumulates the configuration text, and notes about settings that keepalived cannot express.
#[derive(Debug, Default)]
pub(super) struct Writer {
    pub(super) text: String,
    block_depth: usize,
    pub(super) notes: Vec<String>,
    pub(super) omitted_services: BTreeSet<String>,
    pub(super) agent_file: AgentFile,
    /// The director's addresses from which a check's `source` selects, in order of preference.
    pub(super) source_candidates: Vec<IpAddr>,
    /// Paths that file checks read. Their `track_file` blocks are numbered in this order.
    pub(super) file_check_paths: Vec<String>,
    /// The interfaces of the VIPs whose instance may advertise on another one, by the instance's group and the address.
    /// Only a link-local address can have several.
    pub(super) address_devices: BTreeMap<(String, IpAddr), Vec<String>>,
}

impl Writer {
    pub(super) fn for_agent(agent_file: AgentFile) -> Self {
        Self { agent_file, ..Self::default() }
    }

    pub(super) fn write_line(&mut self, line: impl Display) {
        let indent = self.block_depth * 4;
        // Writing to a string cannot fail.
        let _ok = writeln!(self.text, "{:indent$}{line}", "");
    }

    /// Writes a statement if it has a value.
    pub(super) fn write_optional(&mut self, keyword: &str, value: Option<impl Display>) {
        if let Some(value) = value {
            self.write_line(format_args!("{keyword} {value}"));
        }
    }

    /// Writes a statement in whose value keepalived resolves no escapes, with a note if the value needs one.
    pub(super) fn write_literal(&mut self, keyword: &str, value: &str) {
        let quoted = quote_if_needed(value);
        if quoted.contains('\\') {
            self.add_note(format!(
                "keepalived does not resolve the backslash escapes in `{keyword}`: correct that value by hand"
            ));
        }
        self.write_line(format_args!("{keyword} {quoted}"));
    }

    pub(super) fn write_block(&mut self, header: impl Display, write_body: impl FnOnce(&mut Self)) {
        self.write_line(format_args!("{header} {{"));
        self.block_depth += 1;
        write_body(self);
        self.block_depth -= 1;
        self.write_line("}");
        if self.block_depth == 0 {
            self.text.push('\n');
        }
    }

    /// Writes a block with one line for each item.
    pub(super) fn write_list(&mut self, keyword: &str, items: impl IntoIterator<Item: Display>) {
        self.write_block(keyword, |out| items.into_iter().for_each(|item| out.write_line(item)));
    }

    pub(super) fn add_note(&mut self, note: String) {
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }
}

/// Formats a duration as seconds, with up to three decimals and no trailing zeros.
pub(super) fn format_seconds(duration: std::time::Duration) -> String {
    let (whole, millis) = (duration.as_secs(), duration.subsec_millis());
    if millis == 0 {
        return whole.to_string();
    }
    format!("{whole}.{millis:03}").trim_end_matches('0').to_owned()
}

/// Quotes and escapes a value if it is empty or contains special characters, such as spaces or comment characters.
///
/// Quotes and the `$` of a parameter get octal escapes, because keepalived looks for comments and substitutes
/// parameters before it resolves escapes.
pub(super) fn quote_if_needed(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:@+=%,".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.to_owned();
    }
    let escaped = text.replace('\\', "\\\\").replace('"', r"\042");
    let escaped = escaped.replace("${", r"\044{").replace("$_", r"\044_");
    let escaped = escaped.replace('\n', "\\n").replace('\r', "\\r");
    format!("\"{escaped}\"")
}
