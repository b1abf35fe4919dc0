//! The text of a keepalived.conf, line by line.

use std::fmt::Write as _;

use crate::agent_config::AgentFile;

/// Lines at their depth, and what they cannot say.
#[derive(Debug, Default)]
pub(super) struct Writer {
    pub(super) text: String,
    depth: usize,
    pub(super) notes: Vec<String>,
    /// The director's scripts and tracking.
    pub(super) agent: AgentFile,
    /// The files of checks. Their `track_file` blocks are numbered in this order.
    pub(super) files: Vec<String>,
}

impl Writer {
    pub(super) fn for_agent(agent: AgentFile) -> Self {
        Self { agent, ..Self::default() }
    }

    pub(super) fn line(&mut self, line: impl std::fmt::Display) {
        let depth = self.depth * 4;
        // Writing to a string cannot fail.
        let _ok = writeln!(self.text, "{:depth$}{line}", "");
    }

    pub(super) fn block(&mut self, head: impl std::fmt::Display, inside: impl FnOnce(&mut Self)) {
        self.line(format_args!("{head} {{"));
        self.depth += 1;
        inside(self);
        self.depth -= 1;
        self.line("}");
        if self.depth == 0 {
            self.text.push('\n');
        }
    }

    pub(super) fn note(&mut self, note: String) {
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }
}

/// Seconds with as many decimals as are needed.
pub(super) fn seconds(span: std::time::Duration) -> String {
    let (whole, millis) = (span.as_secs(), span.subsec_millis());
    if millis == 0 {
        return whole.to_string();
    }
    format!("{whole}.{millis:03}").trim_end_matches('0').to_owned()
}

/// A value that may have blanks or comment signs in it.
pub(super) fn quoted(text: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:@+=%,".contains(c);
    if !text.is_empty() && text.chars().all(plain) {
        return text.to_owned();
    }
    let escaped = text.replace('\\', "\\\\").replace('"', "\\\"");
    let escaped = escaped.replace('\n', "\\n").replace('\r', "\\r");
    format!("\"{escaped}\"")
}
