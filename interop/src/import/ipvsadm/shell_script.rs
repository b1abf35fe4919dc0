//! Shell scripts that call ipvsadm. Plain variables and `for` loops over plain words are filled in; nothing is executed.

use std::collections::BTreeMap;

use crate::import::report::Outcome;
use crate::import::statement_results::Outcomes;

const ADVICE: &str = "run the script, and import the output of `ipvsadm -Sn`";

/// Loops may make so many rules, and a variable may be so long.
const MOST: usize = 100_000;

/// Words that change no table.
const INERT: [&str; 11] =
    ["do", "done", "fi", "esac", ";;", "echo", "exit", "set", "case", "sleep", "modprobe"];

/// A line with its number.
type Line<'a> = (usize, &'a str);

/// The rules that the lines stand for, each with its line's number. What else they have is said.
pub(super) fn rules(lines: &[Line<'_>], outcomes: &mut Outcomes) -> Vec<(usize, String)> {
    let mut script = Script {
        variables: BTreeMap::new(),
        rules: Vec::new(),
        steps: MOST + lines.len(),
        outcomes,
    };
    script.run(lines, 0);
    script.rules
}

struct Script<'a> {
    /// `None`: only a shell knows its value.
    variables: BTreeMap<String, Option<String>>,
    rules: Vec<(usize, String)>,
    steps: usize,
    outcomes: &'a mut Outcomes,
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

impl Script<'_> {
    fn run(&mut self, mut lines: &[Line<'_>], depth: usize) {
        while let Some((&(number, line), rest)) = lines.split_first() {
            lines = rest;
            if self.steps == 0 || depth > 8 {
                return self.outcomes.unsupported(number, format!("too many loops: {ADVICE}"));
            }
            self.steps -= 1;
            let line = line.split(" #").next().unwrap_or_default().trim();
            let Some((name, list)) = line.strip_prefix("for ").and_then(|it| it.split_once(" in "))
            else {
                self.command(number, line);
                continue;
            };
            let mut open = 1;
            let end = lines.iter().position(|(_, line)| {
                open += i32::from(line.starts_with("for ")) - i32::from(line.starts_with("done"));
                open == 0
            });
            let (body, rest) = lines.split_at(end.unwrap_or(0));
            lines = rest;
            let list = list.strip_suffix("do").unwrap_or(list).trim().trim_end_matches(';');
            let values: Vec<Option<String>> = match self.expand(list).filter(|_| end.is_some()) {
                Some(words) => words.split_whitespace().map(|it| Some(it.to_owned())).collect(),
                None => {
                    self.outcomes.unsupported(
                        number,
                        format!("this list needs a shell to expand: write it out, or {ADVICE}"),
                    );
                    vec![None]
                }
            };
            for value in values {
                self.variables.insert(name.trim().to_owned(), value);
                self.run(body, depth + 1);
            }
        }
    }

    fn command(&mut self, number: usize, line: &str) {
        let assignment = line.trim_start_matches("export ").split_once('=');
        if let Some((name, value)) = assignment.filter(|(name, _)| is_name(name)) {
            let value = self.expand(value);
            self.variables.insert(name.to_owned(), value);
            return self.outcomes.set(number, Outcome::Idle, "a variable");
        }
        let first = line.split_whitespace().next().unwrap_or_default();
        if INERT.contains(&first) || line.ends_with(')') && !line.contains(' ') {
            return self.outcomes.set(number, Outcome::Idle, "it does not change the table");
        }
        match self.expand(line) {
            Some(line)
                if line.starts_with('-')
                    || line.split_whitespace().next().is_some_and(|it| it.ends_with("ipvsadm")) =>
            {
                self.rules.push((number, line));
            }
            None if first.starts_with('$') || first.ends_with("ipvsadm") => {
                self.outcomes.unsupported(
                    number,
                    format!("a value in it needs a shell to expand: {ADVICE}"),
                );
            }
            Some(_) | None if self.variables.is_empty() => {
                self.rules.push((number, line.to_owned()));
            }
            Some(_) | None => self.outcomes.unsupported(
                number,
                "not an ipvsadm command; commands are not run, and conditions are not evaluated",
            ),
        }
    }

    /// The text with its variables filled in and without quotes; `None` if that takes a shell.
    fn expand(&self, text: &str) -> Option<String> {
        if text.contains(['`', '|', ';', '(', '{']) && !text.contains("${")
            || text.contains('\'') && text.contains('$')
        {
            return None;
        }
        let mut parts = text.split('$');
        let mut done = parts.next()?.to_owned();
        for part in parts {
            let (name, rest) = match part.strip_prefix('{') {
                Some(braced) => braced.split_once('}')?,
                None => part.split_at(
                    part.find(|c: char| !c.is_ascii_alphanumeric() && c != '_')
                        .unwrap_or(part.len()),
                ),
            };
            done = done + self.variables.get(name)?.as_ref()? + rest;
            if done.len() > MOST {
                return None;
            }
        }
        (!done.contains(['`', '|', ';'])).then(|| done.replace(['"', '\''], ""))
    }
}
