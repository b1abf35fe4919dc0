//! Finds the files that a command executes, as far as its arguments show, including behind wrappers, interpreters and
//! `sh -c`.
//! Other arguments are data, such as a PID file, which other users may legitimately write.

use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::permissions::locate_program;

const SHELLS: [&str; 8] = ["sh", "bash", "dash", "ash", "ksh", "zsh", ".", "source"];

/// Each interpreter's name, and its short options that make it run inline code or a module instead of a file.
const INTERPRETERS: [(&str, &str); 8] = [
    ("python", "cm"),
    ("perl", "eE"),
    ("ruby", "e"),
    ("php", "r"),
    ("node", "ep"),
    ("lua", "e"),
    ("tclsh", ""),
    ("expect", "c"),
];

/// Programs that run one of their arguments as the same user.
const WRAPPERS: [&str; 13] = [
    "timeout", "env", "nice", "ionice", "chrt", "taskset", "nohup", "setsid", "stdbuf", "flock",
    "time", "exec", "command",
];

/// Shell keywords that precede a command.
const KEYWORDS: [&str; 9] = ["if", "then", "elif", "else", "while", "until", "do", "!", "{"];

/// Recursion limit, which ends the search for a script that names itself as its interpreter.
const MAX_DEPTH: usize = 8;

/// Returns the existing files that the command `argv` would execute.
pub(super) fn find_executed_files(argv: &[String]) -> Vec<PathBuf> {
    let mut files = Vec::new();
    collect_executed_files(argv, MAX_DEPTH, &mut files);
    files
}

fn collect_executed_files(argv: &[String], depth: usize, files: &mut Vec<PathBuf>) {
    let (Some((first, arguments)), Some(depth)) = (argv.split_first(), depth.checked_sub(1)) else {
        return;
    };
    if let Some(path) = find_executable(first) {
        let interpreter = read_shebang(&path).unwrap_or_default();
        files.push(path);
        collect_executed_files(&interpreter, depth, files);
    }
    let name = first.rsplit('/').next().unwrap_or_default();
    let unversioned = name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.');
    let is_shell = SHELLS.contains(&name);
    let inline =
        INTERPRETERS.iter().find(|(it, _)| *it == unversioned).map(|(_, options)| *options);
    if WRAPPERS.contains(&name) {
        let start = arguments.iter().position(|word| find_executable(word).is_some());
        collect_executed_files(&arguments[start.unwrap_or(arguments.len())..], depth, files);
    } else if let Some(inline) = inline.or(is_shell.then_some("c")) {
        let mut arguments = arguments.iter();
        while let Some(word) = arguments.next() {
            if has_option(word, inline) {
                let text = arguments.find(|word| is_shell && !word.starts_with('-'));
                for command in split_commands(text.map_or("", String::as_str)) {
                    collect_executed_files(&command, depth, files);
                }
                return;
            }
            // Scripts start in the root directory.
            let path = Path::new("/").join(word);
            if path.is_file() {
                return files.push(path);
            }
        }
    }
}

/// Whether `word` is a group of short options that contains one of `options`. Letters after `-I`, `-M`, `-W` or `-X`
/// are that option's value.
fn has_option(word: &str, options: &str) -> bool {
    let letters = word.strip_prefix('-').unwrap_or_default().chars();
    letters
        .take_while(|c| c.is_ascii_alphanumeric() && !"IMWX".contains(*c))
        .any(|c| options.contains(c))
}

fn find_executable(word: &str) -> Option<PathBuf> {
    let path = Path::new("/").join(locate_program(word).ok()?);
    path.metadata().is_ok_and(|file| file.is_file() && file.mode() & 0o111 != 0).then_some(path)
}

fn read_shebang(path: &Path) -> Option<Vec<String>> {
    let mut head = Vec::new();
    File::open(path).ok()?.take(256).read_to_end(&mut head).ok()?;
    let text = String::from_utf8_lossy(head.strip_prefix(b"#!")?);
    Some(text.lines().next()?.split_whitespace().map(str::to_owned).collect())
}

/// Splits shell text into simple commands, without performing expansions.
fn split_commands(text: &str) -> Vec<Vec<String>> {
    let (mut parsed, mut command, mut word) = (Vec::new(), Vec::new(), String::new());
    let (mut chars, mut quote) = (text.chars().chain(['\n']), None);
    while let Some(c) = chars.next() {
        let ends_command = ";&|()`\n".contains(c);
        match c {
            '\\' if quote != Some('\'') => word.extend(chars.next()),
            c if quote == Some(c) => quote = None,
            c if quote.is_some() => word.push(c),
            '\'' | '"' => quote = Some(c),
            c if ends_command || c.is_whitespace() || "<>".contains(c) => {
                let token = std::mem::take(&mut word);
                let is_prefix = command.is_empty()
                    && (KEYWORDS.contains(&token.as_str()) || token.contains('='));
                command.extend((!token.is_empty() && !is_prefix).then_some(token));
                if ends_command {
                    parsed.push(std::mem::take(&mut command));
                } else if !c.is_whitespace() {
                    command.push(c.to_string());
                }
            }
            c => word.push(c),
        }
    }
    parsed
}
