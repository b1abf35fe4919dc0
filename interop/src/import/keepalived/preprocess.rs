//! Files become statements: includes, conditions, definitions.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::lex;
use super::syntax_tree::{Builder, Node, SyntaxError};
use crate::import::report::{Outcome, Place, Report};

/// Files inside files, this deep at most.
const DEEPEST_INCLUDE: usize = 16;
/// Lines that definitions and includes may make altogether: beyond, a text defines itself without end.
const MOST_LINES: usize = 500_000;
/// Words and braces in all lines together.
const MOST_TOKENS: usize = 4 * MOST_LINES;
/// How often includes may match a file that was matched before.
const MOST_REPEATS: usize = 100_000;
/// Bytes that substitutions and repeated includes may produce altogether.
const MOST_EXPANDED: usize = 32 << 20;
/// Bytes of one line after substitution.
const LONGEST_LINE: usize = 64 * 1024;
/// Substitutions in one line.
const MOST_SUBSTITUTIONS: usize = 1000;

/// One file's text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Text {
    /// As it is shown.
    pub name: String,
    /// As it was opened: what it includes is relative to its directory.
    pub path: PathBuf,
    /// One name for one file, whatever way leads there.
    pub identity: PathBuf,
    pub text: String,
    /// Whether bytes were replaced that are no UTF-8. In comments they do no harm.
    pub replaced: bool,
}

/// Where files come from.
pub trait Files {
    /// The files that a pattern names, relative to a directory; in order. The error is one line.
    fn matching(&self, directory: &Path, pattern: &str) -> Result<Vec<Text>, String>;
}

/// Reads one director's files.
pub(super) struct Reader<'a> {
    files: &'a dyn Files,
    /// keepalived's `--config-id`.
    id: Option<&'a str>,
    definitions: BTreeMap<String, Definition>,
    builder: Builder,
    lines: usize,
    tokens: usize,
    repeats: usize,
    expanded: usize,
    /// A limit was reached and reported; nothing more is read.
    stopped: bool,
    /// Identities of the files that includes have matched.
    matched: BTreeSet<PathBuf>,
    /// In the order in which they were opened.
    opened: Vec<Arc<str>>,
    report: &'a mut Report,
}

/// What a parameter stands for: one text, or lines, each with the place where it is written.
#[derive(Clone, Debug)]
enum Definition {
    Text(String),
    Lines(Vec<(usize, String)>, Arc<str>),
}

/// A parameter whose lines are still being read.
struct OpenParameter {
    place: Place,
    name: String,
    lines: Vec<(usize, String)>,
}

/// The file that is being read.
struct File<'a> {
    name: Arc<str>,
    directory: &'a Path,
    /// It, and those that include it.
    chain: Vec<PathBuf>,
}

impl std::fmt::Debug for Reader<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reader").field("opened", &self.opened).finish_non_exhaustive()
    }
}

impl<'a> Reader<'a> {
    pub(super) fn new(
        files: &'a dyn Files,
        id: Option<&'a str>,
        first: usize,
        report: &'a mut Report,
    ) -> Self {
        Self {
            files,
            id,
            definitions: BTreeMap::new(),
            builder: Builder::starting_at(first),
            lines: 0,
            tokens: 0,
            repeats: 0,
            expanded: 0,
            stopped: false,
            matched: BTreeSet::new(),
            opened: Vec::new(),
            report,
        }
    }

    /// Every statement of a file and of what it includes, the files' names, and the id after the last statement's.
    pub(super) fn read(mut self, text: &Text) -> (Vec<Node>, Vec<Arc<str>>, usize) {
        self.file(text, Vec::new());
        let (nodes, misfits, next) = std::mem::take(&mut self.builder).finish();
        self.misfits(misfits);
        (nodes, self.opened, next)
    }

    fn misfits(&mut self, misfits: Vec<SyntaxError>) {
        for SyntaxError { place, brace, why } in misfits {
            self.report.add(place, brace, Outcome::Wrong, why);
        }
    }

    /// Whether reading must stop at this line. The first line that exceeds a limit is reported.
    fn is_exhausted(&mut self, place: &Place, line: &str) -> bool {
        let limits = [
            (self.lines, MOST_LINES, "lines"),
            (self.tokens, MOST_TOKENS, "words"),
            (self.repeats, MOST_REPEATS, "repeated includes"),
            (self.expanded, MOST_EXPANDED, "bytes from parameters and repeated includes"),
        ];
        if let Some((_, most, what)) = limits.into_iter().find(|(used, most, _)| used > most) {
            self.stop(place, line, &format!("the configuration has more than {most} {what}"));
        }
        self.stopped
    }

    fn stop(&mut self, place: &Place, line: &str, why: &str) {
        if !std::mem::replace(&mut self.stopped, true) {
            let why = format!("{why}; the rest is skipped");
            self.report.add(place.clone(), line, Outcome::Wrong, why);
        }
    }

    fn file(&mut self, text: &Text, mut chain: Vec<PathBuf>) {
        let name: Arc<str> = text.name.as_str().into();
        if !self.opened.contains(&name) {
            self.opened.push(Arc::clone(&name));
        }
        chain.push(text.identity.clone());
        let file =
            File { name, directory: text.path.parent().unwrap_or_else(|| Path::new("")), chain };
        // A parameter whose value goes over several lines.
        let mut collecting: Option<OpenParameter> = None;
        for (index, raw) in text.text.lines().enumerate() {
            if self.stopped {
                return;
            }
            let place = Place::new(&file.name, index + 1);
            let line = lex::without_comment(raw).trim();
            if line.is_empty() {
                continue;
            }
            if text.replaced && line.contains(char::REPLACEMENT_CHARACTER) {
                // The name of a block may be any; a value may not.
                let block = line.contains(['{', '}']);
                let why = match block {
                    true => "not UTF-8: invalid bytes are replaced",
                    false => "not UTF-8, and skipped: save the file as UTF-8",
                };
                self.report.add(place.clone(), line, Outcome::Wrong, why);
                if !block && collecting.is_none() {
                    continue;
                }
            }
            if let Some(OpenParameter { name, lines, .. }) = &mut collecting {
                let body = line.strip_suffix('\\');
                lines.push((index + 1, body.unwrap_or(line).trim().to_owned()));
                if body.is_none() {
                    let value = Definition::Lines(std::mem::take(lines), Arc::clone(&file.name));
                    self.definitions.insert(name.clone(), value);
                    collecting = None;
                }
                continue;
            }
            if let Some(pattern) = include(line) {
                self.include(&file, place, line, pattern);
                continue;
            }
            match definition(line) {
                Some((name, rest))
                    if rest.trim_end_matches('\\').trim().is_empty() && rest.ends_with('\\') =>
                {
                    self.report.add(place.clone(), line, Outcome::Taken, "");
                    let name = name.to_owned();
                    collecting = Some(OpenParameter { place, name, lines: Vec::new() });
                }
                _ => self.line(&file, place, line.to_owned(), 0),
            }
        }
        if let Some(OpenParameter { place, name, .. }) = collecting {
            self.report.add(place, format!("${name}="), Outcome::Wrong, "unterminated definition");
        }
    }

    fn include(&mut self, file: &File<'_>, place: Place, line: &str, pattern: &str) {
        self.lines += 1;
        if self.is_exhausted(&place, line) {
            return;
        }
        let (words, _) = lex::tokens(pattern);
        let pattern = match words.as_slice() {
            // Braces of a pattern are none of the configuration's.
            [lex::Token::Word(word)] => word.as_str(),
            _ => pattern.trim_matches(['"', '\'']),
        };
        if file.chain.len() >= DEEPEST_INCLUDE {
            let why = format!("includes are nested more than {DEEPEST_INCLUDE} deep");
            self.report.add(place, line, Outcome::Wrong, why);
            return;
        }
        match self.files.matching(file.directory, pattern) {
            Err(why) => self.report.add(place, line, Outcome::Wrong, why),
            Ok(texts) if texts.is_empty() => {
                self.report.add(place, line, Outcome::Wrong, "no file matches");
            }
            Ok(texts) => {
                let names: Vec<_> = texts.iter().map(|text| text.name.as_str()).collect();
                self.report.add(place.clone(), line, Outcome::Taken, names.join(", "));
                for text in &texts {
                    if !self.matched.insert(text.identity.clone()) {
                        self.repeats += 1;
                        self.expanded += text.text.len();
                    }
                    if self.is_exhausted(&place, line) {
                        return;
                    }
                    if file.chain.contains(&text.identity) {
                        let why = format!("{} includes itself", text.name);
                        self.report.add(place.clone(), line, Outcome::Wrong, why);
                    } else {
                        self.file(text, file.chain.clone());
                    }
                }
            }
        }
    }

    /// One line, after includes and definitions of several lines are done with.
    fn line(&mut self, file: &File<'_>, place: Place, mut line: String, depth: usize) {
        self.lines += 1;
        if depth > DEEPEST_INCLUDE {
            self.stop(&place, &line, "parameter definitions are recursive or nested too deeply");
        }
        for _ in 0..MOST_SUBSTITUTIONS {
            if self.is_exhausted(&place, &line) {
                return;
            }
            match self.condition(&place, &line) {
                Condition::None => {}
                Condition::Holds(rest) => line = rest,
                Condition::Fails => return,
            }
            if let Some((name, value)) = definition(&line) {
                self.report.add(place, &line, Outcome::Taken, "");
                self.definitions.insert(name.to_owned(), Definition::Text(value.to_owned()));
                return;
            }
            let Some((range, name)) = self.reference(&line) else {
                self.statement(&place, &line);
                return;
            };
            match self.value(file, &name) {
                None => return,
                Some(Definition::Text(text)) => {
                    line.replace_range(range, &text);
                    self.expanded += line.len();
                }
                Some(Definition::Lines(lines, from)) => {
                    let (before, after) =
                        (line[..range.start].to_owned(), line[range.end..].to_owned());
                    let last = lines.len().saturating_sub(1);
                    for (index, (number, body)) in lines.into_iter().enumerate() {
                        let before = if index == 0 { before.as_str() } else { "" };
                        let after = if index == last { after.as_str() } else { "" };
                        let text = format!("{before}{body}{after}").trim().to_owned();
                        self.expanded += text.len() + 1;
                        if !text.is_empty() {
                            self.line(file, Place::new(&from, number), text, depth + 1);
                        }
                    }
                    return;
                }
            }
            line = line.trim().to_owned();
            if line.is_empty() {
                return;
            }
            if line.len() > LONGEST_LINE {
                break;
            }
        }
        self.report.add(place, &line, Outcome::Wrong, "a parameter refers to itself");
    }

    fn statement(&mut self, place: &Place, line: &str) {
        if line.starts_with('~') {
            let why = "keepalived's ~SEQ and ~LST are not expanded: write the lines out";
            self.report.add(place.clone(), line, Outcome::Unsupported, why);
            return;
        }
        let (tokens, closed) = lex::tokens(line);
        self.tokens += tokens.len();
        if self.is_exhausted(place, line) {
            return;
        }
        if !closed {
            let why = "unterminated quote; the rest of the line counts as one word";
            self.report.add(place.clone(), line, Outcome::Wrong, why);
        }
        let misfits = self.builder.line(place, tokens);
        self.misfits(misfits);
    }

    /// `@id` and `@^id` before a line.
    fn condition(&mut self, place: &Place, line: &str) -> Condition {
        let Some(rest) = line.strip_prefix('@') else { return Condition::None };
        let end = rest.find(char::is_whitespace).unwrap_or(rest.len());
        let (word, rest) = rest.split_at(end);
        let (negative, word) = word.strip_prefix('^').map_or((false, word), |word| (true, word));
        let Some(id) = self.id else {
            let why = "this conditional line depends on the director: name it with --node NAME=FILE or --id";
            self.report.add(place.clone(), line, Outcome::Wrong, why);
            return Condition::Fails;
        };
        if (id == word) == negative {
            self.report.add(
                place.clone(),
                line,
                Outcome::Idle,
                format!("does not apply to director {id}"),
            );
            return Condition::Fails;
        }
        Condition::Holds(rest.trim().to_owned())
    }

    /// The first `${NAME}`, or `$NAME` before a blank, that stands for something.
    fn reference(&self, line: &str) -> Option<(std::ops::Range<usize>, String)> {
        let known = |name: &str| {
            self.definitions.contains_key(name)
                || matches!(name, "_PWD" | "_INSTANCE" | "_HASH" | "_BANG")
        };
        line.match_indices('$').find_map(|(at, _)| {
            let rest = &line[at + 1..];
            // The scan ends with the name, so a line with many `$` takes linear time.
            let inner = rest.strip_prefix('{').unwrap_or(rest);
            let (name, after) = inner.split_at(inner.find(|c| !in_name(c)).unwrap_or(inner.len()));
            let length = if rest.starts_with('{') {
                after.starts_with('}').then_some(name.len() + 3)?
            } else {
                after.chars().next().is_none_or(char::is_whitespace).then_some(name.len() + 1)?
            };
            known(name).then(|| (at..at + length, name.to_owned()))
        })
    }

    fn value(&self, file: &File<'_>, name: &str) -> Option<Definition> {
        let text = |text: &str| Some(Definition::Text(text.to_owned()));
        match (self.definitions.get(name), name) {
            (Some(definition), _) => Some(definition.clone()),
            (None, "_PWD") => text(&file.directory.to_string_lossy()),
            (None, "_INSTANCE") => text(self.id.unwrap_or_default()),
            (None, "_HASH") => text("#"),
            (None, "_BANG") => text("!"),
            (None, _) => None,
        }
    }
}

enum Condition {
    None,
    Holds(String),
    Fails,
}

/// The pattern of an `include` line of any kind.
fn include(line: &str) -> Option<&str> {
    let (word, rest) = line.split_once(char::is_whitespace)?;
    matches!(word, "include" | "includea" | "includeb" | "includem" | "includer" | "includew")
        .then(|| rest.trim())
}

/// Name and value of `$NAME=VALUE`.
fn definition(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.strip_prefix('$')?.split_once('=')?;
    let legal = !name.is_empty()
        && !name.starts_with(|c: char| c.is_ascii_digit())
        && name.chars().all(in_name);
    legal.then(|| (name, value.trim()))
}

/// Whether the name of a parameter may contain this character.
const fn in_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

#[cfg(test)]
mod tests;
