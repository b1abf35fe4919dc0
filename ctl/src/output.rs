//! Output formats, and writing to standard output and standard error.

mod jsonpath;

use std::io::IsTerminal as _;
use std::io::Write as _;

use clap::ValueEnum as _;
use serde::Serialize;

use crate::error::{Exit, Failure};
use crate::render::colour::prepare_for_output;
use jsonpath::JsonPath;

/// Warning for a document that may be outdated, because the Raft leader did not confirm the read.
pub(crate) const STALE_WARNING: &str =
    "warning: the leader is unreachable; a newer revision may exist\n";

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
    pub(crate) const fn is_table(self) -> bool {
        matches!(self, Self::Table | Self::Wide)
    }

    pub(crate) const fn is_wide(self) -> bool {
        matches!(self, Self::Wide)
    }
}

/// The parsed value of `-o`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum OutputSpec {
    Format(Format),
    JsonPath(JsonPath),
}

pub(crate) fn parse_output_spec(argument: &str) -> Result<OutputSpec, String> {
    if let Some(path) = argument.strip_prefix("jsonpath=") {
        return JsonPath::parse(path).map(OutputSpec::JsonPath);
    }
    let spec = Format::from_str(argument, false).map(OutputSpec::Format);
    spec.map_err(|_| "expected table, wide, json, yaml or jsonpath={.KEY}".to_owned())
}

/// The output and exit code of a command that ran to completion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) stdout: String,
    pub(crate) stderr: String,
    pub(crate) exit_code: Exit,
}

impl Outcome {
    /// Returns a successful outcome that prints `stdout`.
    pub(crate) fn success(stdout: String) -> Self {
        Self { stdout, stderr: String::new(), exit_code: Exit::Success }
    }

    /// Appends `warnings` to the standard error output.
    pub(crate) fn with_warnings(mut self, warnings: &[String]) -> Self {
        self.stderr.extend(warnings.iter().map(|warning| format!("warning: {warning}\n")));
        self
    }

    /// Appends [`STALE_WARNING`] to the standard error output if `is_stale`.
    pub(crate) fn with_stale_warning(mut self, is_stale: bool) -> Self {
        if is_stale {
            self.stderr.push_str(STALE_WARNING);
        }
        self
    }

    /// Appends `failure` to the standard error output, and takes its exit code.
    pub(crate) fn with_failure(self, failure: &Failure) -> Self {
        Self { stderr: self.stderr + &failure.render(), exit_code: failure.exit_code, ..self }
    }

    pub(crate) fn with_exit_code(self, exit_code: Exit) -> Self {
        Self { exit_code, ..self }
    }

    pub(crate) fn with_exit_code_if(self, condition: bool, exit_code: Exit) -> Self {
        if condition { self.with_exit_code(exit_code) } else { self }
    }
}

/// JSON and YAML output with one item for each node.
#[derive(Debug, Serialize)]
pub(crate) struct PerNode<T> {
    pub(crate) nodes: Vec<T>,
}

impl<T> FromIterator<T> for PerNode<T> {
    fn from_iter<I: IntoIterator<Item = T>>(nodes: I) -> Self {
        Self { nodes: nodes.into_iter().collect() }
    }
}

/// Formats `value` as JSON or YAML, or calls `table` for the table formats.
pub(crate) fn format_output(
    format: Format,
    value: &impl Serialize,
    table: impl FnOnce() -> String,
) -> Result<String, Failure> {
    match format {
        Format::Table | Format::Wide => Ok(table()),
        Format::Json => to_json(value),
        Format::Yaml => to_yaml(value),
    }
}

/// Writes and flushes `text`. Returns `false` if standard output is closed.
pub(crate) fn write_stdout(text: &str) -> Result<bool, Failure> {
    write_stdout_with_prefix("", text)
}

/// Prints a line to standard error, ignoring write errors.
pub(crate) fn print_stderr(line: &str) {
    let _result = writeln!(std::io::stderr(), "{}", prepare_for_output(line, false));
}

/// Like [`write_stdout`], but first writes `prefix`, which may contain terminal escape sequences.
pub(crate) fn write_stdout_with_prefix(prefix: &str, text: &str) -> Result<bool, Failure> {
    let mut out = std::io::stdout().lock();
    let text = format!("{prefix}{}", prepare_for_output(text, out.is_terminal()));
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(Failure::failed(format!("cannot write to stdout: {error}"))),
    }
}

pub(crate) fn to_json(value: &impl Serialize) -> Result<String, Failure> {
    serde_json::to_string_pretty(value)
        .map(|text| text + "\n")
        .map_err(|error| Failure::failed(format!("cannot write JSON: {error}")))
}

pub(crate) fn to_json_line(value: &impl Serialize) -> Result<String, Failure> {
    serde_json::to_string(value)
        .map(|text| text + "\n")
        .map_err(|error| Failure::failed(format!("cannot write JSON: {error}")))
}

pub(crate) fn to_yaml(value: &impl Serialize) -> Result<String, Failure> {
    lvsmesh_common::tree::yaml(value)
        .map_err(|error| Failure::failed(format!("cannot write YAML: {error}")))
}
