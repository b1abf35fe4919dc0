//! The import report, which gives the outcome of every line so that nothing is dropped silently.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Serialize;

/// The result of importing a keyword or a line, ordered by severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Outcome {
    /// Imported with the same effect.
    Taken,
    /// Not needed: the document has no equivalent, but nothing is lost. The note gives the reason.
    Idle,
    /// Imported approximately. The note describes the difference.
    Changed,
    /// lvsmesh has no equivalent. The note gives the reason or an alternative.
    Unsupported,
    /// Not a keyword in this block in any known keepalived version.
    Unknown,
    /// Invalid or self-contradictory.
    Wrong,
}

impl Outcome {
    pub const ALL: [Self; 6] =
        [Self::Taken, Self::Idle, Self::Changed, Self::Unsupported, Self::Unknown, Self::Wrong];

    /// Returns the label used in the text report.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Taken => "taken",
            Self::Idle => "not needed",
            Self::Changed => "changed",
            Self::Unsupported => "not supported",
            Self::Unknown => "unknown",
            Self::Wrong => "wrong",
        }
    }

    const fn json_name(self) -> &'static str {
        match self {
            Self::Taken => "taken",
            Self::Idle => "not_needed",
            Self::Changed => "changed",
            Self::Unsupported => "not_supported",
            Self::Unknown => "unknown",
            Self::Wrong => "wrong",
        }
    }

    /// Whether the outcome leaves a configured setting out of the document.
    pub(crate) const fn is_loss(self) -> bool {
        match self {
            Self::Taken | Self::Idle | Self::Changed => false,
            Self::Unsupported | Self::Unknown | Self::Wrong => true,
        }
    }
}

/// A source position: a file and a line.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The file name as given, or `-` for standard input.
    pub file: Arc<str>,
    /// The line number, from 1. 0 refers to the whole file.
    pub line: usize,
}

impl Place {
    pub fn new(file: &Arc<str>, line: usize) -> Self {
        Self { file: Arc::clone(file), line }
    }
}

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.line {
            0 => f.write_str(&self.file),
            line => write!(f, "{}:{line}", self.file),
        }
    }
}

/// The outcome of one imported line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    pub place: Place,
    /// The line's text, truncated if very long, with passwords redacted.
    pub words: String,
    /// The outcome of importing the line.
    pub fate: Outcome,
    /// The reason for the outcome, or an alternative. May be empty.
    pub note: String,
    /// Position of the enclosing block, if the line was skipped as part of that block.
    pub inside: Option<Place>,
    /// Whether keepalived skips or corrects the line in the same way.
    pub follows_keepalived: bool,
}

impl Line {
    /// Whether the line had an effect that the document lacks.
    const fn is_lost(&self) -> bool {
        self.fate.is_loss() && !self.follows_keepalived
    }
}

/// The outcomes of all imported lines, and remarks on the import as a whole.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The outcome of each line, in file and line order.
    pub lines: Vec<Line>,
    /// Remarks on the whole import, most important first.
    pub remarks: Vec<String>,
    /// Whether lvsmesh may behave differently from the imported setup in holder election, health checks or script
    /// calls.
    pub differs: bool,
    /// Why the document must not replace the imported setup, such as a lost service. Each entry names its cause.
    pub errors: Vec<String>,
}

impl Report {
    pub fn add(
        &mut self,
        place: Place,
        words: impl AsRef<str>,
        fate: Outcome,
        note: impl Into<String>,
    ) {
        let (words, note) =
            (truncate_for_display(words.as_ref()), replace_control_chars(&note.into()));
        self.lines.push(Line { place, words, fate, note, inside: None, follows_keepalived: false });
    }

    /// Adds a line that belongs to `block`, which was skipped as a whole.
    pub(crate) fn add_inside(
        &mut self,
        block: &Place,
        place: Place,
        words: impl AsRef<str>,
        fate: Outcome,
        note: impl Into<String>,
    ) {
        self.add(place, words, fate, note);
        if let Some(line) = self.lines.last_mut() {
            line.inside = Some(block.clone());
        }
    }

    /// Records that keepalived skips or corrects the last added line in the same way.
    pub(crate) fn mark_last_line_as_following_keepalived(&mut self) {
        if let Some(line) = self.lines.last_mut() {
            line.follows_keepalived = true;
        }
    }

    pub(crate) fn add_error(&mut self, text: &str) {
        self.errors.push(replace_control_chars(text));
    }

    /// Adds an error that quotes the input line `words`.
    pub(crate) fn add_line_error(&mut self, place: &Place, words: &str, cause: &str) {
        self.add_error(&format!("{place}: {}: {cause}", truncate_for_display(words)));
    }

    pub(crate) fn prepend_remarks(&mut self, remarks: impl IntoIterator<Item = String>) {
        self.remarks.splice(0..0, remarks.into_iter().map(|text| replace_control_chars(&text)));
    }

    /// Inserts remarks on differences in behaviour before the existing remarks, and sets `differs` if there are any.
    pub fn prepend_behaviour_differences(&mut self, differences: Vec<String>) {
        self.differs |= !differences.is_empty();
        self.prepend_remarks(differences.iter().map(|text| format!("behaves differently: {text}")));
    }

    /// Inserts a first remark that lists the keywords of the statements that were not imported.
    pub(crate) fn prepend_loss_summary(&mut self) {
        self.prepend_summary("not imported", Line::is_lost);
    }

    /// Inserts a first remark that lists the keywords of the statements that keepalived skips or corrects too.
    pub(crate) fn prepend_correction_summary(&mut self) {
        self.prepend_summary("skipped or corrected as in keepalived", |line| {
            line.follows_keepalived
        });
    }

    fn prepend_summary(&mut self, title: &str, is_listed: fn(&Line) -> bool) {
        let lines = self.lines.iter().filter(|line| is_listed(line) && line.inside.is_none());
        let quoted_keyword =
            |line: &Line| format!("`{}`", line.words.split(' ').next().unwrap_or_default());
        let keywords: BTreeSet<String> = lines.map(quoted_keyword).collect();
        if !keywords.is_empty() {
            let listed: Vec<&str> = keywords.iter().take(12).map(String::as_str).collect();
            let more = if keywords.len() > listed.len() { " and more" } else { "" };
            self.prepend_remarks([format!("{title}, see below: {}{more}", listed.join(", "))]);
        }
    }

    /// Appends a remark unless the report already has it.
    pub fn remark(&mut self, text: impl Into<String>) {
        let text = replace_control_chars(&text.into());
        if !self.remarks.contains(&text) {
            self.remarks.push(text);
        }
    }

    /// Sorts the lines by the order of `files` and by line number. Removes duplicates, which occur when a multi-line
    /// definition is used several times.
    pub(crate) fn sort_lines(&mut self, files: &[Arc<str>]) {
        let ranks: BTreeMap<&Arc<str>, usize> = files.iter().zip(0..).collect();
        self.lines.sort_by_key(|line| (ranks.get(&line.place.file), line.place.line));
        self.lines.dedup();
        // A conditional line counts as imported if it applies to any director.
        let is_skipped = |line: &Line| line.fate == Outcome::Idle && line.words.starts_with('@');
        let applied = self.lines.iter().filter(|line| !is_skipped(line));
        let applied: BTreeSet<Place> = applied.map(|line| line.place.clone()).collect();
        self.lines.retain(|line| !(is_skipped(line) && applied.contains(&line.place)));
    }

    /// Whether any configured setting is missing from the document. What keepalived skips too does not count.
    pub fn has_loss(&self) -> bool {
        self.lines.iter().any(Line::is_lost)
    }

    /// Describes the first skipped service or VIP group, or else the first skipped line.
    pub fn reason(&self) -> Option<String> {
        let lost = || self.lines.iter().filter(|line| line.fate.is_loss() && line.inside.is_none());
        let is_service_or_vip_group = |line: &&Line| {
            ["vrrp_instance ", "virtual_server ", "-A "].iter().any(|it| line.words.starts_with(it))
        };
        let Line { place, words, note, .. } =
            lost().find(is_service_or_vip_group).or_else(|| lost().next())?;
        Some(format!("{place}: {words}: {note}"))
    }

    fn count(&self, outcome: Outcome) -> usize {
        self.lines.iter().filter(|line| line.fate == outcome).count()
    }

    /// Returns the totals, such as `57 lines: 30 taken, 5 changed`.
    fn summary(&self) -> String {
        let counts: Vec<String> = Outcome::ALL
            .into_iter()
            .map(|outcome| (outcome, self.count(outcome)))
            .filter(|&(_, count)| count > 0)
            .map(|(outcome, count)| format!("{count} {}", outcome.label()))
            .collect();
        match counts.as_slice() {
            [] => "the input is empty".to_owned(),
            counts => format!("{} lines: {}", self.lines.len(), counts.join(", ")),
        }
    }

    /// Renders the remarks, lines and totals as text. The contents of a skipped block appear only as a count.
    pub fn text(&self) -> String {
        let mut text = String::new();
        for remark in &self.remarks {
            text += &format!("note: {remark}\n");
        }
        let mut nested_counts: BTreeMap<&Place, usize> = BTreeMap::new();
        for block in self.lines.iter().filter_map(|line| line.inside.as_ref()) {
            *nested_counts.entry(block).or_default() += 1;
        }
        let visible_lines = || self.lines.iter().filter(|line| line.inside.is_none());
        let places: Vec<String> = visible_lines().map(|line| line.place.to_string()).collect();
        let width = places.iter().map(|place| place.chars().count()).max().unwrap_or_default();
        for (line, place) in visible_lines().zip(&places) {
            let Line { words, fate, note, .. } = line;
            let mut note = if note.is_empty() { String::new() } else { format!("  # {note}") };
            if fate.is_loss()
                && let Some(count) = nested_counts.remove(&line.place)
            {
                note +=
                    &format!(" (with {count} line{} inside)", if count == 1 { "" } else { "s" });
            }
            let fate = fate.label();
            text += format!("{place:<width$}  {fate:<13}  {words}{note}").trim_end();
            text.push('\n');
        }
        text + &self.summary() + "\n"
    }

    /// Returns the report in the form that `-o json` prints.
    pub fn json(&self) -> impl Serialize {
        #[derive(Serialize)]
        struct Json<'a> {
            lines: Vec<LineJson<'a>>,
            remarks: &'a [String],
            errors: &'a [String],
        }
        #[derive(Serialize)]
        struct LineJson<'a> {
            file: &'a str,
            line: usize,
            words: &'a str,
            fate: &'a str,
            note: &'a str,
        }

        let lines = self.lines.iter().map(|Line { place, words, fate, note, .. }| LineJson {
            file: &place.file,
            line: place.line,
            words,
            fate: fate.json_name(),
            note,
        });
        Json { lines: lines.collect(), remarks: &self.remarks, errors: &self.errors }
    }
}

/// Replaces control characters. Notes and remarks quote the imported file, which must not control the terminal.
fn replace_control_chars(text: &str) -> String {
    let clean = |c: char| match c {
        '\t' => ' ',
        c if c.is_control() => '\u{fffd}',
        c => c,
    };
    text.chars().map(clean).collect()
}

/// Truncates a line to 100 characters and replaces control characters.
fn truncate_for_display(words: &str) -> String {
    let mut kept = replace_control_chars(&words.chars().take(100).collect::<String>());
    if words.chars().nth(100).is_some() {
        kept.push('…');
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_report_is_sorted_deduplicated_and_shows_position_outcome_and_note() {
        let file: Arc<str> = "a.conf".into();
        let mut report = Report::default();
        report.add(Place::new(&file, 12), "smtp_alert", Outcome::Unsupported, "no mail");
        report.add(Place::new(&file, 2), "priority 100", Outcome::Taken, "");
        report.add(Place::new(&file, 2), "priority 100", Outcome::Taken, "");
        report.remark("nothing moves back by itself");
        report.remark("nothing moves back by itself");
        report.sort_lines(&[file]);
        assert_eq!(
            report.text(),
            "note: nothing moves back by itself\n\
             a.conf:2   taken          priority 100\n\
             a.conf:12  not supported  smtp_alert  # no mail\n\
             2 lines: 1 taken, 1 not supported\n"
        );
        assert!(report.has_loss());
    }

    #[test]
    fn contents_of_a_skipped_block_are_shown_as_a_line_count() {
        let file: Arc<str> = "a.conf".into();
        let block = Place::new(&file, 1);
        let mut report = Report::default();
        report.add(block.clone(), "virtual_server x 80", Outcome::Wrong, "invalid address `x`");
        for line in 2..5 {
            report.add_inside(&block, Place::new(&file, line), "weight 1", Outcome::Wrong, "");
        }
        assert_eq!(
            report.text(),
            "a.conf:1  wrong          virtual_server x 80  # invalid address `x` (with 3 lines inside)\n\
             4 lines: 4 wrong\n"
        );
        assert_eq!(report.reason().unwrap(), "a.conf:1: virtual_server x 80: invalid address `x`");
    }

    #[test]
    fn notes_and_remarks_have_no_control_characters() {
        let (place, quoted) = (Place::new(&"a.conf".into(), 1), "invalid address `x\n\u{1b}[2J`");
        let mut report = Report::default();
        report.add(place.clone(), "x", Outcome::Wrong, quoted);
        report.add_inside(&place, place.clone(), "x", Outcome::Wrong, quoted);
        report.remark(quoted);
        report.prepend_remarks([quoted.to_owned()]);
        for text in report.lines.iter().map(|line| &line.note).chain(&report.remarks) {
            assert_eq!(text, "invalid address `x\u{fffd}\u{fffd}[2J`");
        }
    }

    #[test]
    fn line_text_is_truncated_and_has_no_control_characters() {
        let mut report = Report::default();
        let file: Arc<str> = "a.conf".into();
        report.add(
            Place::new(&file, 1),
            format!("x\n\u{1b}[2J{}", "y".repeat(200)),
            Outcome::Unknown,
            "",
        );
        let words = &report.lines[0].words;
        assert!(words.chars().count() == 101 && !words.contains(char::is_control), "{words}");
    }
}
