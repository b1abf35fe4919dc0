//! Parses the command lines and users of scripts.

use crate::agent_config::{Entry, User};
use crate::import::keepalived::lex::parse_escape;
use crate::import::keepalived::script_contents::{
    names_keepalived, stop_replacement, stops_keepalived,
};
use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

const SHELL: &str = "/bin/bash";

/// Parses the command line `line` of statement `node`. `appended_args` are the arguments that keepalived adds.
pub(super) fn parse_command(
    node: &Node,
    line: &str,
    appended_args: &[&str],
    outcomes: &mut Outcomes,
) -> Option<Entry> {
    let (mut words, needs_shell) = split_command_line(line);
    let Some(program) = words.first() else {
        outcomes.mark_invalid(node.id, "missing value");
        return None;
    };
    let placeholders = ["{address}", "{port}", "{instance}", "{state}", "{priority}"];
    if placeholders.iter().any(|it| line.contains(it)) {
        outcomes.mark_unsupported(
            node.id,
            "it contains text that `agent.toml` treats as a placeholder: move it into a script file",
        );
        return None;
    }
    if needs_shell {
        if words.len() == 1 && line.starts_with("</") {
            outcomes.mark_changed(node.id, "bash runs it; keepalived uses /bin/sh");
        } else {
            let reason = format!(
                "the command has shell syntax, so bash runs it; keepalived 2 passes shell syntax to the program as \
                 literal arguments. To run a shell in both, {}",
                shell_replacement(node, line, appended_args)
            );
            outcomes.mark_behaviour_change(node.id, reason);
        }
        let text =
            if appended_args.is_empty() { line.to_owned() } else { format!("{line} \"$@\"") };
        words = [SHELL, "-c", &text].map(str::to_owned).into();
        words.extend((!appended_args.is_empty()).then(|| SHELL.to_owned()));
    } else if program.is_empty() || (program.contains('/') && !program.starts_with('/')) {
        outcomes.mark_unsupported(node.id, "relative path: use the program's absolute path");
        return None;
    }
    if names_keepalived(line) {
        let is_probe = line.contains("-0 keepalived");
        let advice =
            if stops_keepalived(line) && !is_probe { stop_replacement(node) } else { "remove it" };
        let note = format!("the command acts on keepalived, which will no longer run: {advice}");
        outcomes.mark_behaviour_change(node.id, note);
    }
    words.extend(appended_args.iter().map(|&word| word.to_owned()));
    Some(Entry { command: Some(words), ..Entry::default() })
}

/// Returns how to rewrite `node`, whose command `line` has shell syntax.
fn shell_replacement(node: &Node, line: &str, appended_args: &[&str]) -> String {
    let statement = |command: String| {
        let mut words = vec![node.keyword().to_owned(), command];
        words.extend(node.words.iter().skip(2).cloned());
        words.join(" ")
    };
    // keepalived's versions resolve nested escapes differently, so no line that needs them suits all.
    if line.contains(['\'', '"', '\\']) || !appended_args.is_empty() {
        let statement = statement("/PATH/OF/FILE".to_owned());
        return format!(
            "move the command into a file that starts with `#!{SHELL}`, and write: {statement}"
        );
    }
    format!("write: {}", statement(format!("\"{SHELL} -c '{line}'\"")))
}

/// Parses the script of a block: the command line in its `keyword` statement, and an optional `user`.
pub(super) fn parse_block_script(
    block: &Node,
    keyword: &str,
    outcomes: &mut Outcomes,
) -> Option<Entry> {
    let Some(node) = block.child(keyword) else {
        outcomes.mark_invalid(block.id, format!("no usable {keyword}"));
        return None;
    };
    let entry = parse_command(node, node.value(1).unwrap_or_default(), &[], outcomes)?;
    let Some(user) = block.child("user") else { return Some(entry) };
    report_supplementary_groups(user, user.value(2), outcomes);
    Some(with_user(entry, &user.words[1..]))
}

/// Parses `SCRIPT [USER [GROUP]]` after a `notify` keyword.
pub(super) fn parse_notify_script(
    node: &Node,
    appended_args: &[&str],
    outcomes: &mut Outcomes,
) -> Option<Entry> {
    let entry = parse_command(node, node.value(1).unwrap_or_default(), appended_args, outcomes)?;
    report_supplementary_groups(node, node.value(3), outcomes);
    Some(with_user(entry, node.words.get(2..).unwrap_or_default()))
}

/// Reports a `group` with a leading colon, which makes keepalived also set the user's supplementary groups.
pub(super) fn report_supplementary_groups(
    node: &Node,
    group: Option<&str>,
    outcomes: &mut Outcomes,
) {
    if group.is_some_and(|group| group.starts_with(':')) {
        let reason = "`:GROUP` is not supported: the script runs without supplementary groups";
        outcomes.mark_behaviour_change(node.id, reason);
    }
}

/// Sets the script's user and group from `words` (`USER [:][GROUP]`), unless it already has a user.
pub(super) fn with_user(entry: Entry, words: &[String]) -> Entry {
    if entry.user.is_some() {
        return entry;
    }
    let group = words.get(1).map(|it| it.trim_start_matches(':')).filter(|it| !it.is_empty());
    Entry { user: words.first().cloned().map(User::One), group: group.map(str::to_owned), ..entry }
}

/// Sets keepalived's default user on a script that has none: `script_user`, else `keepalived_script` if it exists, else
/// root.
pub(super) fn with_default_user(entry: Entry, script_user: &[String]) -> Entry {
    let mut entry = with_user(entry, script_user);
    entry.user.get_or_insert_with(|| User::First(vec!["keepalived_script".into(), "root".into()]));
    entry
}

/// Splits a command line, resolving quotes and backslashes. Also returns whether it has unquoted shell syntax.
///
/// Unlike a shell, keepalived also resolves escapes between single quotes.
pub(super) fn split_command_line(line: &str) -> (Vec<String>, bool) {
    let (mut words, mut masked) = (Vec::new(), String::new());
    let (mut word, mut quote) = (None::<String>, None);
    let mut rest = line.chars().peekable();
    while let Some(c) = rest.next() {
        masked.push(if quote.is_some() { '_' } else { c });
        match (quote, c) {
            (Some(open), _) if c == open => quote = None,
            (_, '\\') => word.get_or_insert_default().push(parse_escape(&mut rest)),
            (None, '"' | '\'') => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (None, _) if c.is_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    let is_shell_syntax = |word: &str| {
        ["&&", "||", "|", "&", "[["].contains(&word)
            || word.ends_with(';')
            || ["<", ">", "2>", "&>", "$(", "`"].iter().any(|start| word.starts_with(start))
    };
    let starts_with_builtin =
        matches!(masked.split_whitespace().next(), Some("!" | "exit" | "exec"));
    (words, starts_with_builtin || masked.split_whitespace().any(is_shell_syntax))
}

/// Replaces a real server's address and port in the arguments with placeholders, so that real servers can share the
/// script. Commands that involve a shell are left unchanged.
pub(crate) fn insert_placeholders(entry: &mut Entry, address: &str, port: Option<&str>) {
    let Some([program, arguments @ ..]) = entry.command.as_deref_mut() else { return };
    let is_shell = |word: &String| {
        word.rsplit('/').next().is_some_and(|it| {
            it.ends_with("sh") && !it.contains('.') || it == "su" || it == "runuser"
        })
    };
    if is_shell(program) || arguments.iter().any(is_shell) {
        return;
    }
    for argument in arguments {
        *argument = replace_whole_value(argument, address, "{address}");
        if let Some(port) = port {
            *argument = replace_whole_value(argument, port, "{port}");
        }
    }
}

/// Replaces `value` with `placeholder` wherever it is not part of a longer number or address.
fn replace_whole_value(text: &str, value: &str, placeholder: &str) -> String {
    let is_digit_or_dot = |c: char| c.is_ascii_digit() || c == '.';
    let (mut result, mut from) = (String::new(), 0);
    for (offset, _) in text.match_indices(value) {
        if !text[..offset].ends_with(is_digit_or_dot)
            && !text[offset + value.len()..].starts_with(is_digit_or_dot)
        {
            result = result + &text[from..offset] + placeholder;
            from = offset + value.len();
        }
    }
    result + &text[from..]
}
