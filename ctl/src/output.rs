//! What a command has to say, in the form that was asked for.

mod jsonpath;

use std::io::IsTerminal as _;
use std::io::Write as _;

use clap::ValueEnum as _;
use serde::Serialize;

use crate::error::{Exit, Failure};
use crate::render::colour::printed;
use jsonpath::JsonPath;

/// Forms of output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    /// Human-readable; may change between versions.
    Table,
    /// A table with more columns.
    Wide,
    /// Machine-readable, with the field names of the .proto files.
    Json,
    /// The same fields as JSON.
    Yaml,
}

impl Format {
    /// For people.
    pub(crate) const fn is_table(self) -> bool {
        matches!(self, Self::Table | Self::Wide)
    }

    /// With everything.
    pub(crate) const fn is_wide(self) -> bool {
        matches!(self, Self::Wide)
    }
}

/// What `-o` asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    /// All of the answer, in that form.
    Whole(Format),
    /// Parts of it.
    Parts(JsonPath),
}

/// Reads what stands behind `-o`.
pub(crate) fn output(given: &str) -> Result<Output, String> {
    if let Some(path) = given.strip_prefix("jsonpath=") {
        return JsonPath::read(path).map(Output::Parts);
    }
    let whole = Format::from_str(given, false).map(Output::Whole);
    whole.map_err(|_| "expected table, wide, json, yaml or jsonpath={.KEY}".to_owned())
}

/// A command's end, if nothing went wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Done {
    /// For stdout.
    pub(crate) text: String,
    /// For stderr; may be empty.
    pub(crate) complaint: String,
    /// Most often [`Exit::Done`].
    pub(crate) exit: Exit,
}

impl Done {
    /// Text for stdout, and success.
    pub(crate) fn printed(text: String) -> Self {
        Self { text, complaint: String::new(), exit: Exit::Done }
    }

    /// The same, with these warnings on stderr.
    pub(crate) fn with_warnings(mut self, warnings: &[String]) -> Self {
        self.complaint.extend(warnings.iter().map(|warning| format!("warning: {warning}\n")));
        self
    }

    /// The same, with another exit code.
    pub(crate) fn with_exit(self, exit: Exit) -> Self {
        Self { exit, ..self }
    }
}

/// An answer with one item for each node.
#[derive(Debug, Serialize)]
pub(crate) struct PerNode<T> {
    pub(crate) nodes: Vec<T>,
}

impl<T> FromIterator<T> for PerNode<T> {
    fn from_iter<I: IntoIterator<Item = T>>(nodes: I) -> Self {
        Self { nodes: nodes.into_iter().collect() }
    }
}

/// Puts an answer into the form that was asked for; `table` makes the table.
pub(crate) fn present(
    format: Format,
    answer: &impl Serialize,
    table: impl FnOnce() -> String,
) -> Result<String, Failure> {
    match format {
        Format::Table | Format::Wide => Ok(table()),
        Format::Json => json(answer),
        Format::Yaml => yaml(answer),
    }
}

/// Prints something that more may follow; false if nobody reads any more.
pub(crate) fn write(text: &str) -> Result<bool, Failure> {
    write_after("", text)
}

/// Prints a line on standard error. Whoever has closed that need not know.
pub(crate) fn tell(line: &str) {
    let _told = writeln!(std::io::stderr(), "{}", printed(line, false));
}

/// As [`write`](fn@write), after a command to the terminal.
pub(crate) fn write_after(command: &str, text: &str) -> Result<bool, Failure> {
    let mut out = std::io::stdout().lock();
    let text = format!("{command}{}", printed(text, out.is_terminal()));
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(Failure::new(Exit::Failed, format!("cannot write to stdout: {error}"))),
    }
}

pub(crate) fn json(answer: &impl Serialize) -> Result<String, Failure> {
    serde_json::to_string_pretty(answer)
        .map(|text| text + "\n")
        .map_err(|error| Failure::new(Exit::Failed, format!("cannot write JSON: {error}")))
}

/// In one line.
pub(crate) fn json_line(answer: &impl Serialize) -> Result<String, Failure> {
    serde_json::to_string(answer)
        .map(|text| text + "\n")
        .map_err(|error| Failure::new(Exit::Failed, format!("cannot write JSON: {error}")))
}

pub(crate) fn yaml(answer: &impl Serialize) -> Result<String, Failure> {
    lvsmesh_common::tree::yaml(answer)
        .map_err(|error| Failure::new(Exit::Failed, format!("cannot write YAML: {error}")))
}
