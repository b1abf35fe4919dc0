//! Command lines of scripts, and whom they run as.

use crate::agent_config::{Entry, User};
use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

const SHELL: &str = "/bin/bash";

/// A script from a statement's `line`. `appended`: arguments that keepalived adds.
pub(super) fn script(
    node: &Node,
    line: &str,
    appended: &[&str],
    outcomes: &mut Outcomes,
) -> Option<Entry> {
    let (mut words, needs_shell) = split(line);
    let Some(program) = words.first() else {
        outcomes.wrong(node.id, "missing value");
        return None;
    };
    if ["{address}", "{port}", "{instance}", "{state}", "{priority}"]
        .iter()
        .any(|it| line.contains(it))
    {
        outcomes.unsupported(
            node.id,
            "it contains text that `agent.toml` treats as a placeholder: move it into a script file",
        );
        return None;
    }
    if needs_shell {
        let why = "the command has shell syntax, so bash runs it; keepalived 2 passes shell syntax to the program as literal arguments";
        outcomes.differs(node.id, why);
        let text = if appended.is_empty() { line.to_owned() } else { format!("{line} \"$@\"") };
        words = [SHELL, "-c", &text].map(str::to_owned).into();
        words.extend((!appended.is_empty()).then(|| SHELL.to_owned()));
    } else if program.is_empty() || (program.contains('/') && !program.starts_with('/')) {
        outcomes.unsupported(node.id, "relative path: use the program's absolute path");
        return None;
    }
    if words.iter().any(|word| word == "keepalived" || word.ends_with(" keepalived")) {
        outcomes.differs(
            node.id,
            "the command acts on keepalived, which will no longer run: make a tracked script fail instead",
        );
    }
    words.extend(appended.iter().map(|&word| word.to_owned()));
    Some(Entry { command: Some(words), ..Entry::default() })
}

/// The script of a block, which has its command line in `keyword`, and may have `user`.
pub(super) fn of_block(block: &Node, keyword: &str, outcomes: &mut Outcomes) -> Option<Entry> {
    let Some(node) = block.child(keyword) else {
        outcomes.wrong(block.id, format!("missing {keyword}"));
        return None;
    };
    let entry = script(node, &node.words[1..].join(" "), &[], outcomes)?;
    Some(with_user(entry, block.child("user").map_or(&[], |user| &user.words[1..])))
}

/// `SCRIPT [USER [GROUP]]` after a `notify` keyword.
pub(super) fn of_notify(node: &Node, appended: &[&str], outcomes: &mut Outcomes) -> Option<Entry> {
    let entry = script(node, node.value(1).unwrap_or_default(), appended, outcomes)?;
    Some(with_user(entry, node.words.get(2..).unwrap_or_default()))
}

/// Gives a script without a user that of `USER [GROUP]`, if there is one.
pub(super) fn with_user(entry: Entry, words: &[String]) -> Entry {
    if entry.user.is_some() {
        return entry;
    }
    Entry { user: words.first().cloned().map(User::One), group: words.get(1).cloned(), ..entry }
}

/// Gives a script without a user keepalived's default: the words of `script_user`, else `keepalived_script` where it exists, else root.
pub(super) fn with_default_user(entry: Entry, script_user: &[String]) -> Entry {
    let mut entry = with_user(entry, script_user);
    entry.user.get_or_insert_with(|| User::First(vec!["keepalived_script".into(), "root".into()]));
    entry
}

/// The words of a command line, with quotes and backslashes resolved, and whether it has shell syntax outside of quotes.
pub(super) fn split(line: &str) -> (Vec<String>, bool) {
    let (mut words, mut bare) = (Vec::new(), String::new());
    let (mut word, mut quote) = (None::<String>, None);
    let mut rest = line.chars();
    while let Some(c) = rest.next() {
        bare.push(if quote.is_some() { '_' } else { c });
        match (quote, c) {
            (Some(open), _) if c == open => quote = None,
            (None | Some('"'), '\\') => word.get_or_insert_default().extend(rest.next()),
            (None, '"' | '\'') => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (None, _) if c.is_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    let is_syntax = |word: &str| {
        ["&&", "||", "|", "&", "[["].contains(&word)
            || word.ends_with(';')
            || ["<", ">", "2>", "&>", "$(", "`"].iter().any(|start| word.starts_with(start))
    };
    let builtin =
        bare.split_whitespace().next().is_some_and(|first| ["!", "exit", "exec"].contains(&first));
    (words, builtin || bare.split_whitespace().any(is_syntax))
}

/// Puts placeholders where the arguments have a real server's own address or port, so that real servers can share the script.
pub(crate) fn generalise(entry: &mut Entry, address: &str, port: Option<&str>) {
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
        *argument = replace(argument, address, "{address}");
        if let Some(port) = port {
            *argument = replace(argument, port, "{port}");
        }
    }
}

/// Replaces `value` where it is no part of a longer number or address.
fn replace(text: &str, value: &str, placeholder: &str) -> String {
    let continues = |c: char| c.is_ascii_digit() || c == '.';
    let (mut done, mut from) = (String::new(), 0);
    for (at, _) in text.match_indices(value) {
        if !text[..at].ends_with(continues) && !text[at + value.len()..].starts_with(continues) {
            done = done + &text[from..at] + placeholder;
            from = at + value.len();
        }
    }
    done + &text[from..]
}
