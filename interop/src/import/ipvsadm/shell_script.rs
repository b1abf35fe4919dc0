//! Extracts ipvsadm rules from shell scripts. Expands simple variables and `for` loops, and executes nothing.

use std::collections::BTreeMap;

use crate::import::statement_results::Outcomes;

const RUN_SCRIPT_HINT: &str = "run the script, and import the output of `ipvsadm -Sn`";

/// Maximum number of extra lines that loops may produce, and maximum length of an expanded text in bytes.
const MAX_EXPANSION: usize = 100_000;

const IGNORED_COMMANDS: [&str; 11] =
    ["do", "done", "fi", "esac", ";;", "echo", "exit", "set", "case", "sleep", "modprobe"];

/// How the commands of ipvsadm and of its init script start that leave the rules unchanged.
const READING_COMMANDS: [&str; 13] = [
    "-L",
    "-l",
    "-S",
    "-Z",
    "-v",
    "-h",
    "--list",
    "--save",
    "--zero",
    "--version",
    "--help",
    "save",
    "status",
];

type NumberedLine<'a> = (usize, &'a str);

/// Returns the ipvsadm rules in a script, each with its line number. Other lines are recorded in `outcomes`.
pub(super) fn extract_rules(
    lines: &[NumberedLine<'_>],
    outcomes: &mut Outcomes,
) -> Vec<(usize, String)> {
    let mut expander = ScriptExpander {
        variables: BTreeMap::new(),
        numbered_rules: Vec::new(),
        remaining_line_budget: MAX_EXPANSION + lines.len(),
        outcomes,
    };
    expander.process_lines(lines, 0);
    expander.numbered_rules
}

struct ScriptExpander<'a> {
    /// Shell variables. A value is `None` if only a real shell could compute it.
    variables: BTreeMap<String, Option<String>>,
    numbered_rules: Vec<(usize, String)>,
    remaining_line_budget: usize,
    outcomes: &'a mut Outcomes,
}

fn is_variable_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// Returns the command that `line` runs, without a leading `sudo` and its options.
fn without_sudo(line: &str) -> &str {
    let Some((program, mut rest)) = line.split_once(char::is_whitespace) else { return line };
    if program.rsplit('/').next() != Some("sudo") {
        return line;
    }
    let mut is_option_value = false;
    while let Some((word, after)) = rest.trim_start().split_once(char::is_whitespace)
        && (is_option_value || word.starts_with('-'))
    {
        is_option_value = ["-u", "--user", "-g", "--group"].contains(&word);
        rest = after;
    }
    rest.trim_start()
}

impl ScriptExpander<'_> {
    fn process_lines(&mut self, mut lines: &[NumberedLine<'_>], depth: usize) {
        while let Some((&(number, line), rest)) = lines.split_first() {
            lines = rest;
            if self.remaining_line_budget == 0 || depth > 8 {
                return self
                    .outcomes
                    .mark_unsupported(number, format!("too many loops: {RUN_SCRIPT_HINT}"));
            }
            self.remaining_line_budget -= 1;
            let line = line.split(" #").next().unwrap_or_default().trim();
            let Some((name, list)) = line.strip_prefix("for ").and_then(|it| it.split_once(" in "))
            else {
                self.process_command(number, line);
                continue;
            };
            let mut open_loops = 1;
            let end = lines.iter().position(|(_, line)| {
                open_loops +=
                    i32::from(line.starts_with("for ")) - i32::from(line.starts_with("done"));
                open_loops == 0
            });
            let (body, rest) = lines.split_at(end.unwrap_or(0));
            lines = rest;
            let list = list.trim_suffix("do").trim().trim_end_matches(';');
            let values = if let Some(words) = self.expand_variables(list).filter(|_| end.is_some())
            {
                words.split_whitespace().map(|it| Some(it.to_owned())).collect()
            } else {
                let note = format!(
                    "this list needs a shell to expand: write it out, or {RUN_SCRIPT_HINT}"
                );
                self.outcomes.mark_unsupported(number, note);
                vec![None]
            };
            for value in values {
                self.variables.insert(name.trim().to_owned(), value);
                self.process_lines(body, depth + 1);
            }
        }
    }

    fn process_command(&mut self, number: usize, line: &str) {
        let assignment = line.trim_start_matches("export ").split_once('=');
        if let Some((name, value)) = assignment.filter(|(name, _)| is_variable_name(name)) {
            let value = self.expand_variables(value);
            self.variables.insert(name.to_owned(), value);
            return self.outcomes.mark_not_needed(number, "a variable");
        }
        let line = without_sudo(line);
        let first_word = line.split_whitespace().next().unwrap_or_default();
        let is_case_label = line.ends_with(')') && !line.contains(' ');
        if IGNORED_COMMANDS.contains(&first_word) || is_case_label || self.only_reads_table(line) {
            return self.outcomes.mark_not_needed(number, "it does not change the table");
        }
        match self.expand_variables(line).as_deref().map(without_sudo) {
            Some(line)
                if line.starts_with('-')
                    || line.split_whitespace().next().is_some_and(|it| it.ends_with("ipvsadm")) =>
            {
                self.numbered_rules.push((number, line.to_owned()));
            }
            None if first_word.starts_with('$') || first_word.ends_with("ipvsadm") => {
                let note = format!("a value in it needs a shell to expand: {RUN_SCRIPT_HINT}");
                self.outcomes.mark_unsupported(number, note);
            }
            Some(_) | None if self.variables.is_empty() => {
                self.numbered_rules.push((number, line.to_owned()));
            }
            Some(_) | None => self.outcomes.mark_unsupported(
                number,
                "not an ipvsadm command; commands are not run, and conditions are not evaluated",
            ),
        }
    }

    /// Whether `line` lists or saves the table, or resets its counters, and runs ipvsadm for nothing else.
    fn only_reads_table(&self, line: &str) -> bool {
        let (command, rest) = line.split_at(line.find(['|', '>', ';', '&']).unwrap_or(line.len()));
        let mut further_commands = rest.split(['|', ';', '&']).skip(1);
        let may_run_ipvsadm =
            |command: &str| command.contains("ipvsadm") || command.trim_start().starts_with('$');
        let Some(command) = self.expand_variables(command) else { return false };
        let mut words = without_sudo(&command).split_whitespace().skip_while(|it| *it == "service");
        let is_reading = match words.next().and_then(|program| program.rsplit('/').next()) {
            Some("ipvsadm") => words
                .next()
                .is_none_or(|command| READING_COMMANDS.iter().any(|it| command.starts_with(it))),
            program => program == Some("ipvsadm-save"),
        };
        is_reading && !further_commands.any(may_run_ipvsadm)
    }

    /// Substitutes variables in `text` and removes quotes. Returns `None` if that needs a real shell.
    fn expand_variables(&self, text: &str) -> Option<String> {
        if text.contains(['`', '|', ';', '(', '{']) && !text.contains("${")
            || text.contains('\'') && text.contains('$')
        {
            return None;
        }
        let mut parts = text.split('$');
        let mut expanded = parts.next()?.to_owned();
        for part in parts {
            let (name, rest) = match part.strip_prefix('{') {
                Some(braced) => braced.split_once('}')?,
                None => part.split_at(
                    part.find(|c: char| !c.is_ascii_alphanumeric() && c != '_')
                        .unwrap_or(part.len()),
                ),
            };
            expanded = expanded + self.variables.get(name)?.as_ref()? + rest;
            if expanded.len() > MAX_EXPANSION {
                return None;
            }
        }
        (!expanded.contains(['`', '|', ';'])).then(|| expanded.replace(['"', '\''], ""))
    }
}
