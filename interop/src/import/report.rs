//! What became of every line that was read: nothing is dropped in silence.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Serialize;

/// What became of a keyword, or of a whole line.
///
/// Ordered by how much an operator should care.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Outcome {
    /// The document says the same.
    Taken,
    /// Nothing in the document stands for it and nothing is lost: the note says why.
    Idle,
    /// The document says something near: the note says what.
    Changed,
    /// lvsmesh has nothing like it: the note says why, or what to do instead.
    Unsupported,
    /// No keepalived that is known here has such a word in this place.
    Unknown,
    /// It cannot be read, or contradicts itself.
    Wrong,
}

impl Outcome {
    /// All of them.
    pub const ALL: [Self; 6] =
        [Self::Taken, Self::Idle, Self::Changed, Self::Unsupported, Self::Unknown, Self::Wrong];

    /// For people.
    pub const fn words(self) -> &'static str {
        match self {
            Self::Taken => "taken",
            Self::Idle => "not needed",
            Self::Changed => "changed",
            Self::Unsupported => "not supported",
            Self::Unknown => "unknown",
            Self::Wrong => "wrong",
        }
    }

    /// For programs.
    const fn name(self) -> &'static str {
        match self {
            Self::Taken => "taken",
            Self::Idle => "not_needed",
            Self::Changed => "changed",
            Self::Unsupported => "not_supported",
            Self::Unknown => "unknown",
            Self::Wrong => "wrong",
        }
    }

    /// Whether something that the text asked for is not in the document.
    pub const fn is_loss(self) -> bool {
        match self {
            Self::Taken | Self::Idle | Self::Changed => false,
            Self::Unsupported | Self::Unknown | Self::Wrong => true,
        }
    }
}

/// Where something was read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The file as it was named, or `-`.
    pub file: Arc<str>,
    /// From 1; 0 for the file as a whole.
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

/// What became of one line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    pub place: Place,
    /// The line's words, cut where they are very long, passwords left out.
    pub words: String,
    pub fate: Outcome,
    /// Why, or what instead; may be empty.
    pub note: String,
    /// The block that was not taken and that this line merely belongs to.
    pub inside: Option<Place>,
}

/// What became of everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// In the order of the files and their lines.
    pub lines: Vec<Line>,
    /// What concerns the whole import, the most important first.
    pub remarks: Vec<String>,
    /// A remark says that the holder, a check's result or a script call may differ.
    pub differs: bool,
}

impl Report {
    pub fn add(
        &mut self,
        place: Place,
        words: impl AsRef<str>,
        fate: Outcome,
        note: impl Into<String>,
    ) {
        let (words, note) = (shorten(words.as_ref()), printable(&note.into()));
        self.lines.push(Line { place, words, fate, note, inside: None });
    }

    /// The same of a line in a block that was not taken as a whole.
    pub fn add_inside(
        &mut self,
        block: &Place,
        place: Place,
        words: impl AsRef<str>,
        fate: Outcome,
        note: impl Into<String>,
    ) {
        let (words, note) = (shorten(words.as_ref()), printable(&note.into()));
        self.lines.push(Line { place, words, fate, note, inside: Some(block.clone()) });
    }

    /// Puts these before all that was remarked so far.
    pub fn lead(&mut self, remarks: impl IntoIterator<Item = String>) {
        self.remarks.splice(0..0, remarks.into_iter().map(|text| printable(&text)));
    }

    /// Puts first what the fleet does differently.
    pub fn lead_differences(&mut self, differences: Vec<String>) {
        self.differs |= !differences.is_empty();
        self.lead(differences.iter().map(|text| format!("behaves differently: {text}")));
    }

    /// Puts first which statements are not imported.
    pub fn lead_losses(&mut self) {
        let lost = self.lines.iter().filter(|line| line.fate.is_loss() && line.inside.is_none());
        let word = |line: &Line| format!("`{}`", line.words.split(' ').next().unwrap_or_default());
        let words: BTreeSet<String> = lost.map(word).collect();
        if !words.is_empty() {
            let shown: Vec<&str> = words.iter().take(12).map(String::as_str).collect();
            let more = if words.len() > shown.len() { " and more" } else { "" };
            self.lead([format!("not imported, see below: {}{more}", shown.join(", "))]);
        }
    }

    /// Something that is said once.
    pub fn remark(&mut self, text: impl Into<String>) {
        let text = printable(&text.into());
        if !self.remarks.contains(&text) {
            self.remarks.push(text);
        }
    }

    /// Puts the lines in order. Lines of a multi-line definition that was used several times come several times; those that are alike
    /// are kept once.
    pub fn arrange(&mut self, files: &[Arc<str>]) {
        let ranks: BTreeMap<&Arc<str>, usize> = files.iter().zip(0..).collect();
        let rank = |file: &Arc<str>| ranks.get(file);
        self.lines.sort_by(|one, other| {
            (rank(&one.place.file), one.place.line)
                .cmp(&(rank(&other.place.file), other.place.line))
        });
        self.lines.dedup();
        // A line that one director skips and another reads was read.
        let is_skipped = |line: &Line| line.fate == Outcome::Idle && line.words.starts_with('@');
        let read = self.lines.iter().filter(|line| !is_skipped(line));
        let read: BTreeSet<Place> = read.map(|line| line.place.clone()).collect();
        self.lines.retain(|line| !(is_skipped(line) && read.contains(&line.place)));
    }

    /// Whether something that the text asked for is not in the document.
    pub fn has_loss(&self) -> bool {
        self.lines.iter().any(|line| line.fate.is_loss())
    }

    /// Why a service or a VIP group is not in the document; of several reasons the first.
    pub fn reason(&self) -> Option<String> {
        let lost = || self.lines.iter().filter(|line| line.fate.is_loss() && line.inside.is_none());
        let matters = |line: &&Line| {
            ["vrrp_instance ", "virtual_server ", "-A "].iter().any(|it| line.words.starts_with(it))
        };
        let Line { place, words, note, .. } = lost().find(matters).or_else(|| lost().next())?;
        Some(format!("{place}: {words}: {note}"))
    }

    fn count(&self, fate: Outcome) -> usize {
        self.lines.iter().filter(|line| line.fate == fate).count()
    }

    /// `57 lines: 30 taken, 5 changed`.
    fn summary(&self) -> String {
        let counts: Vec<String> = Outcome::ALL
            .into_iter()
            .map(|fate| (fate, self.count(fate)))
            .filter(|&(_, count)| count > 0)
            .map(|(fate, count)| format!("{count} {}", fate.words()))
            .collect();
        match counts.as_slice() {
            [] => "the input is empty".to_owned(),
            counts => format!("{} lines: {}", self.lines.len(), counts.join(", ")),
        }
    }

    /// For people: remarks, a line each, the sum. The inside of a block that was not taken is a number behind the block's line.
    pub fn text(&self) -> String {
        let mut text = String::new();
        for remark in &self.remarks {
            text += &format!("note: {remark}\n");
        }
        let mut inside: BTreeMap<&Place, usize> = BTreeMap::new();
        for block in self.lines.iter().filter_map(|line| line.inside.as_ref()) {
            *inside.entry(block).or_default() += 1;
        }
        let shown = || self.lines.iter().filter(|line| line.inside.is_none());
        let places: Vec<String> = shown().map(|line| line.place.to_string()).collect();
        let width = places.iter().map(|place| place.chars().count()).max().unwrap_or_default();
        for (line, place) in shown().zip(&places) {
            let Line { words, fate, note, .. } = line;
            let mut note = if note.is_empty() { String::new() } else { format!("  # {note}") };
            if fate.is_loss()
                && let Some(count) = inside.remove(&line.place)
            {
                note +=
                    &format!(" (with {count} line{} inside)", if count == 1 { "" } else { "s" });
            }
            let fate = fate.words();
            text += format!("{place:<width$}  {fate:<13}  {words}{note}").trim_end();
            text.push('\n');
        }
        text + &self.summary() + "\n"
    }

    /// For `-o json`.
    pub fn json(&self) -> impl Serialize {
        #[derive(Serialize)]
        struct Json<'a> {
            lines: Vec<LineJson<'a>>,
            remarks: &'a [String],
        }
        #[derive(Serialize)]
        struct LineJson<'a> {
            file: &'a str,
            line: usize,
            words: &'a str,
            fate: &'a str,
            note: &'a str,
        }

        let lines = self.lines.iter().map(|Line { place, words, fate, note, inside: _ }| {
            LineJson { file: &place.file, line: place.line, words, fate: fate.name(), note }
        });
        Json { lines: lines.collect(), remarks: &self.remarks }
    }
}

/// The text without control characters. Notes and remarks quote the imported file, which must not control the terminal.
fn printable(text: &str) -> String {
    let clean = |c: char| match c {
        '\t' => ' ',
        c if c.is_control() => '\u{fffd}',
        c => c,
    };
    text.chars().map(clean).collect()
}

/// At most 100 characters, and none that would move a cursor.
fn shorten(words: &str) -> String {
    let mut kept = printable(&words.chars().take(100).collect::<String>());
    if words.chars().nth(100).is_some() {
        kept.push('…');
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_says_where_what_and_why() {
        let file: Arc<str> = "a.conf".into();
        let mut report = Report::default();
        report.add(Place::new(&file, 12), "smtp_alert", Outcome::Unsupported, "no mail");
        report.add(Place::new(&file, 2), "priority 100", Outcome::Taken, "");
        report.add(Place::new(&file, 2), "priority 100", Outcome::Taken, "");
        report.remark("nothing moves back by itself");
        report.remark("nothing moves back by itself");
        report.arrange(&[file]);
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
    fn the_inside_of_a_lost_block_is_a_number() {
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
        report.lead([quoted.to_owned()]);
        for text in report.lines.iter().map(|line| &line.note).chain(&report.remarks) {
            assert_eq!(text, "invalid address `x\u{fffd}\u{fffd}[2J`");
        }
    }

    #[test]
    fn a_line_cannot_forge_another() {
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
