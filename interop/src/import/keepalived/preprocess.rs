//! Reads configuration files into a syntax tree, resolving includes, `@id` conditions and `$NAME` parameters.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::lex;
use super::syntax_tree::{Builder, Node, SyntaxError};
use crate::import::report::{Outcome, Place, Report};

/// Maximum nesting depth of includes, and of multi-line parameters.
const MAX_NESTING_DEPTH: usize = 16;
/// Maximum total number of lines after expansion. More are taken as a sign of endless recursion.
const MAX_LINES: usize = 500_000;
/// Maximum total number of words and braces.
const MAX_TOKENS: usize = 4 * MAX_LINES;
const MAX_REPEATED_INCLUDES: usize = 100_000;
/// Maximum total number of bytes that substitutions and repeated includes may produce.
const MAX_EXPANDED_BYTES: usize = 32 << 20;
/// Maximum length of a line after substitution, in bytes.
const MAX_LINE_LEN: usize = 64 * 1024;
const MAX_SUBSTITUTIONS_PER_LINE: usize = 1000;

/// The name, path and content of one configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Text {
    /// The file name shown in the report.
    pub name: String,
    /// The path by which the file was opened. Includes are relative to its directory.
    pub path: PathBuf,
    /// A canonical path that identifies the file, however it was reached.
    pub identity: PathBuf,
    pub text: String,
    /// Whether invalid UTF-8 was replaced in `text`. That is harmless in comments.
    pub replaced: bool,
}

/// Provides the files that a configuration includes or refers to.
pub trait Files {
    /// Returns the files that match `pattern` relative to `directory`, in order. The error is a one-line message.
    fn matching(&self, directory: &Path, pattern: &str) -> Result<Vec<Text>, String>;

    /// Whether `path` could be a script, and not a pipe, a device or a large log.
    fn is_small_regular_file(&self, _path: &Path) -> bool {
        true
    }
}

/// Reads one director's files.
pub(super) struct Reader<'a> {
    files: &'a dyn Files,
    config_id: Option<&'a str>,
    parameters_by_name: BTreeMap<String, Definition>,
    tree_builder: Builder,
    line_count: usize,
    token_count: usize,
    repeated_include_count: usize,
    expanded_bytes: usize,
    /// Whether a limit was exceeded and reported. If so, nothing more is read.
    is_stopped: bool,
    /// Canonical paths of the files that `include` statements have matched so far.
    included_paths: BTreeSet<PathBuf>,
    /// Names of the files read, in the order in which they were opened.
    opened_file_names: Vec<Arc<str>>,
    report: &'a mut Report,
}

/// The value of a parameter: a single line, or several lines with their line numbers and file name.
#[derive(Clone, Debug)]
enum Definition {
    Text(String),
    Lines(Vec<(usize, String)>, Arc<str>),
}

/// A multi-line parameter definition that is still being read.
struct UnfinishedParameter {
    place: Place,
    name: String,
    lines: Vec<(usize, String)>,
}

struct CurrentFile<'a> {
    name: Arc<str>,
    directory: &'a Path,
    /// Canonical paths of this file and of the files that include it.
    include_chain: Vec<PathBuf>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(
        files: &'a dyn Files,
        config_id: Option<&'a str>,
        first_id: usize,
        report: &'a mut Report,
    ) -> Self {
        Self {
            files,
            config_id,
            parameters_by_name: BTreeMap::new(),
            tree_builder: Builder::with_first_statement_id(first_id),
            line_count: 0,
            token_count: 0,
            repeated_include_count: 0,
            expanded_bytes: 0,
            is_stopped: false,
            included_paths: BTreeSet::new(),
            opened_file_names: Vec::new(),
            report,
        }
    }

    /// Reads a file and its includes. Returns the statements, the file names and the next free statement ID.
    pub(super) fn read(mut self, text: &Text) -> (Vec<Node>, Vec<Arc<str>>, usize) {
        self.read_file(text, Vec::new());
        let (nodes, errors, next_id) = std::mem::take(&mut self.tree_builder).finish();
        self.report_syntax_errors(errors);
        (nodes, self.opened_file_names, next_id)
    }

    fn report_syntax_errors(&mut self, errors: Vec<SyntaxError>) {
        for SyntaxError { place, brace, reason, is_tolerated } in errors {
            self.report.add(place, brace, Outcome::Wrong, reason);
            if is_tolerated {
                self.report.mark_last_line_as_following_keepalived();
            }
        }
    }

    /// Reports a malformed line that is imported anyway, although keepalived may read it differently.
    fn report_repair(&mut self, place: &Place, line: &str, reason: &str) {
        self.report.add(place.clone(), line, Outcome::Changed, reason);
        self.report.differs = true;
    }

    /// Whether reading must stop at this line. The first line that exceeds a limit is reported.
    fn should_stop(&mut self, place: &Place, line: &str) -> bool {
        let limits = [
            (self.line_count, MAX_LINES, "lines"),
            (self.token_count, MAX_TOKENS, "words"),
            (self.repeated_include_count, MAX_REPEATED_INCLUDES, "repeated includes"),
            (
                self.expanded_bytes,
                MAX_EXPANDED_BYTES,
                "bytes from parameters and repeated includes",
            ),
        ];
        if let Some((_, max, unit)) = limits.into_iter().find(|(used, max, _)| used > max) {
            let reason = format!("the configuration has more than {max} {unit}");
            self.stop_reading(place, line, &reason);
        }
        self.is_stopped
    }

    fn stop_reading(&mut self, place: &Place, line: &str, reason: &str) {
        if !std::mem::replace(&mut self.is_stopped, true) {
            self.report_unread(place, line, &format!("{reason}; the rest is skipped"));
        }
    }

    /// Reports input that was not read. That is an error, because it may define services.
    fn report_unread(&mut self, place: &Place, line: &str, reason: &str) {
        self.report.add(place.clone(), line, Outcome::Wrong, reason);
        self.report.add_line_error(place, line, reason);
    }

    fn read_file(&mut self, text: &Text, mut include_chain: Vec<PathBuf>) {
        let name: Arc<str> = text.name.as_str().into();
        if !self.opened_file_names.contains(&name) {
            self.opened_file_names.push(Arc::clone(&name));
        }
        include_chain.push(text.identity.clone());
        let file = CurrentFile {
            name,
            directory: text.path.parent().unwrap_or_else(|| Path::new("")),
            include_chain,
        };
        let mut open_parameter: Option<UnfinishedParameter> = None;
        for (index, raw) in text.text.lines().enumerate() {
            if self.is_stopped {
                return;
            }
            let place = Place::new(&file.name, index + 1);
            let line = lex::without_comment(raw).trim();
            if line.is_empty() {
                continue;
            }
            if text.replaced && line.contains(char::REPLACEMENT_CHARACTER) {
                // A block's name may contain any bytes, so the line is kept. A value may not.
                if line.contains(['{', '}']) || open_parameter.is_some() {
                    self.report_repair(&place, line, "not UTF-8: invalid bytes are replaced");
                } else {
                    let reason = "not UTF-8, and skipped: save the file as UTF-8";
                    self.report.add(place, line, Outcome::Wrong, reason);
                    continue;
                }
            }
            if let Some(UnfinishedParameter { name, lines, .. }) = &mut open_parameter {
                let body = line.strip_suffix('\\');
                lines.push((index + 1, body.unwrap_or(line).trim().to_owned()));
                if body.is_none() {
                    let value = Definition::Lines(std::mem::take(lines), Arc::clone(&file.name));
                    self.parameters_by_name.insert(name.clone(), value);
                    open_parameter = None;
                }
                continue;
            }
            match parse_definition(line) {
                Some((name, rest))
                    if rest.trim_end_matches('\\').trim().is_empty() && rest.ends_with('\\') =>
                {
                    self.report.add(place.clone(), line, Outcome::Taken, "");
                    let name = name.to_owned();
                    open_parameter = Some(UnfinishedParameter { place, name, lines: Vec::new() });
                }
                _ => self.expand_line(&file, place, line.to_owned(), 0),
            }
        }
        if let Some(UnfinishedParameter { place, name, .. }) = open_parameter {
            self.report.add(place, format!("${name}="), Outcome::Wrong, "unterminated definition");
        }
    }

    fn process_include(&mut self, file: &CurrentFile<'_>, place: Place, line: &str, pattern: &str) {
        let (words, _) = lex::tokenize(pattern);
        let pattern = match words.as_slice() {
            // Unquote a single word. Braces in a glob pattern are not block delimiters, so keep other patterns whole.
            [lex::Token::Word(word)] => word.as_str(),
            _ => pattern.trim_matches(['"', '\'']),
        };
        if file.include_chain.len() >= MAX_NESTING_DEPTH {
            let reason = format!("includes are nested more than {MAX_NESTING_DEPTH} deep");
            self.report_unread(&place, line, &reason);
            return;
        }
        match self.files.matching(file.directory, pattern) {
            Err(reason) => self.report_unread(&place, line, &reason),
            // A glob may match nothing on the director too, as for an empty `conf.d`.
            Ok(texts) if texts.is_empty() && pattern.contains(['*', '?', '[']) => {
                self.report.add(place, line, Outcome::Wrong, "no file matches");
            }
            Ok(texts) if texts.is_empty() => self.report_unread(&place, line, "no file matches"),
            Ok(texts) => {
                let names: Vec<_> = texts.iter().map(|text| text.name.as_str()).collect();
                self.report.add(place.clone(), line, Outcome::Taken, names.join(", "));
                for text in &texts {
                    if !self.included_paths.insert(text.identity.clone()) {
                        self.repeated_include_count += 1;
                        self.expanded_bytes += text.text.len();
                    }
                    if self.should_stop(&place, line) {
                        return;
                    }
                    if file.include_chain.contains(&text.identity) {
                        let reason = format!("{} includes itself", text.name);
                        self.report.add(place.clone(), line, Outcome::Wrong, reason);
                    } else {
                        self.read_file(text, file.include_chain.clone());
                    }
                }
            }
        }
    }

    /// Evaluates a line's `@id` condition and expands its parameters. Not used for multi-line definitions.
    fn expand_line(
        &mut self,
        file: &CurrentFile<'_>,
        place: Place,
        mut line: String,
        depth: usize,
    ) {
        self.line_count += 1;
        if depth > MAX_NESTING_DEPTH {
            let reason = "parameter definitions are recursive or nested too deeply";
            self.stop_reading(&place, &line, reason);
        }
        for _ in 0..MAX_SUBSTITUTIONS_PER_LINE {
            if self.should_stop(&place, &line) {
                return;
            }
            if line.starts_with('@') {
                let Some(rest) = self.evaluate_condition(&place, &line) else { return };
                line = rest;
            }
            if let Some((name, value)) = parse_definition(&line) {
                self.report.add(place, &line, Outcome::Taken, "");
                self.parameters_by_name.insert(name.to_owned(), Definition::Text(value.to_owned()));
                return;
            }
            let Some((range, name)) = self.find_parameter_reference(&line) else {
                match parse_include(&line) {
                    Some(pattern) => self.process_include(file, place, &line, pattern),
                    None => self.parse_line(&place, &line),
                }
                return;
            };
            match self.parameter_value(file, &name) {
                None => return,
                Some(Definition::Text(text)) => {
                    line.replace_range(range, &text);
                    self.expanded_bytes += line.len();
                }
                Some(Definition::Lines(lines, source_file)) => {
                    let (before, after) =
                        (line[..range.start].to_owned(), line[range.end..].to_owned());
                    let last = lines.len().saturating_sub(1);
                    for (index, (number, body)) in lines.into_iter().enumerate() {
                        let before = if index == 0 { before.as_str() } else { "" };
                        let after = if index == last { after.as_str() } else { "" };
                        let text = format!("{before}{body}{after}").trim().to_owned();
                        self.expanded_bytes += text.len() + 1;
                        if !text.is_empty() {
                            let place = Place::new(&source_file, number);
                            self.expand_line(file, place, text, depth + 1);
                        }
                    }
                    return;
                }
            }
            line = line.trim().to_owned();
            if line.is_empty() {
                return;
            }
            if line.len() > MAX_LINE_LEN {
                break;
            }
        }
        self.report.add(place, &line, Outcome::Wrong, "a parameter refers to itself");
    }

    fn parse_line(&mut self, place: &Place, line: &str) {
        if line.starts_with('~') {
            let reason = "keepalived's ~SEQ and ~LST are not expanded: write the lines out";
            self.report.add(place.clone(), line, Outcome::Unsupported, reason);
            return;
        }
        let (tokens, quotes_closed) = lex::tokenize(line);
        self.token_count += tokens.len();
        if self.should_stop(place, line) {
            return;
        }
        if !quotes_closed {
            // Skipping a brace would shift the following blocks.
            if tokens.iter().all(|token| matches!(token, lex::Token::Word(_))) {
                self.report.add(place.clone(), line, Outcome::Wrong, "unterminated quote");
                return;
            }
            let reason = "unterminated quote; the rest of the line counts as one word";
            self.report_repair(place, line, reason);
        }
        let errors = self.tree_builder.push_line(place, tokens);
        self.report_syntax_errors(errors);
    }

    /// Evaluates the `@id` or `@^id` that starts `line`. Returns the rest of the line if the condition is met.
    fn evaluate_condition(&mut self, place: &Place, line: &str) -> Option<String> {
        let rest = line.strip_prefix('@')?;
        let end = rest.find(char::is_whitespace).unwrap_or(rest.len());
        let (wanted_id, rest) = rest.split_at(end);
        let (is_negated, wanted_id) =
            wanted_id.strip_prefix('^').map_or((false, wanted_id), |wanted_id| (true, wanted_id));
        let Some(id) = self.config_id else {
            let reason = "this conditional line depends on the director: name it with --node NAME=FILE or --id";
            self.report.add(place.clone(), line, Outcome::Wrong, reason);
            return None;
        };
        if (id == wanted_id) == is_negated {
            let reason = format!("does not apply to director {id}");
            self.report.add(place.clone(), line, Outcome::Idle, reason);
            return None;
        }
        Some(rest.trim().to_owned())
    }

    /// Finds the first use of a defined parameter: `${NAME}`, or `$NAME` before whitespace or the end of the line.
    fn find_parameter_reference(&self, line: &str) -> Option<(std::ops::Range<usize>, String)> {
        let is_defined = |name: &str| {
            self.parameters_by_name.contains_key(name)
                || matches!(name, "_PWD" | "_INSTANCE" | "_HASH" | "_BANG")
        };
        line.match_indices('$').find_map(|(start, _)| {
            let rest = &line[start + 1..];
            // The scan ends with the name, so a line with many `$` takes linear time.
            let inner = rest.trim_prefix('{');
            let (name, after) =
                inner.split_at(inner.find(|c| !is_parameter_name_char(c)).unwrap_or(inner.len()));
            let length = if rest.starts_with('{') {
                after.starts_with('}').then_some(name.len() + 3)?
            } else {
                after.chars().next().is_none_or(char::is_whitespace).then_some(name.len() + 1)?
            };
            is_defined(name).then(|| (start..start + length, name.to_owned()))
        })
    }

    fn parameter_value(&self, file: &CurrentFile<'_>, name: &str) -> Option<Definition> {
        let text = |text: &str| Some(Definition::Text(text.to_owned()));
        match (self.parameters_by_name.get(name), name) {
            (Some(definition), _) => Some(definition.clone()),
            (None, "_PWD") => text(&file.directory.to_string_lossy()),
            (None, "_INSTANCE") => text(self.config_id.unwrap_or_default()),
            (None, "_HASH") => text("#"),
            (None, "_BANG") => text("!"),
            (None, _) => None,
        }
    }
}

/// Returns the file pattern if the line is any form of `include`.
fn parse_include(line: &str) -> Option<&str> {
    let (keyword, rest) = line.split_once(char::is_whitespace)?;
    is_include_keyword(keyword).then(|| rest.trim())
}

pub(super) fn is_include_keyword(word: &str) -> bool {
    matches!(word, "include" | "includea" | "includeb" | "includem" | "includer" | "includew")
}

/// Returns the name and value if the line is `$NAME=VALUE`.
fn parse_definition(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.strip_prefix('$')?.split_once('=')?;
    let is_valid_name = !name.is_empty()
        && !name.starts_with(|c: char| c.is_ascii_digit())
        && name.chars().all(is_parameter_name_char);
    is_valid_name.then(|| (name, value.trim()))
}

const fn is_parameter_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

#[cfg(test)]
mod tests;
