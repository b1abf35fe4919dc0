//! Finds scripts that cannot work in a fleet: those that stop keepalived, add or delete a VIP, or edit the IPVS table.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;

use lvsmesh_core::model::Document;

use super::preprocess::Files;
use super::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

/// Maximum number of files that are read for one command: its script, and those that it calls.
const MAX_FILES_PER_COMMAND: usize = 32;

/// Interpreters and wrappers, which run a program that is named in their arguments.
const LAUNCHERS: [&str; 20] = [
    ".", "source", "exec", "env", "sudo", "su", "runuser", "nohup", "nice", "setsid", "timeout",
    "flock", "sh", "bash", "dash", "ksh", "zsh", "perl", "php", "ruby",
];

/// Shell words that may precede a program's name.
const SHELL_KEYWORDS: [&str; 9] = ["if", "then", "elif", "else", "while", "until", "do", "!", "{"];

/// What a command line or a script does, as far as its text shows.
#[derive(Debug, Default)]
struct Effects {
    stops_keepalived: bool,
    changes_addresses: bool,
    changes_table: bool,
    /// The first VIP that the text mentions.
    vip: Option<IpAddr>,
    /// Paths of the programs that it runs.
    programs: Vec<String>,
}

impl Effects {
    fn add_text(&mut self, text: &str, vips: &BTreeSet<IpAddr>) {
        for line in text.lines().map(without_comment) {
            self.stops_keepalived |= stops_keepalived(line);
            self.changes_addresses |= changes_addresses(line);
            self.changes_table |= changes_table(line);
            let words = line.split(|c: char| !c.is_ascii_hexdigit() && c != '.' && c != ':');
            let mut addresses = words.filter_map(|word| word.parse::<IpAddr>().ok());
            self.vip = self.vip.or_else(|| addresses.find(|address| vips.contains(address)));
            self.programs.extend(called_programs(line).into_iter().map(str::to_owned));
        }
    }
}

/// Reports the commands that change a VIP or the table, and the scripts on this machine that do so or stop keepalived.
pub(super) fn report_script_effects(
    trees: &[Vec<Node>],
    document: &Document,
    files: &dyn Files,
    outcomes: &mut Outcomes,
) {
    let vips = document.vips.iter().flat_map(|vip| &vip.addresses).copied().collect();
    let mut scripts = Scripts { files, vips, effects_by_path: BTreeMap::new() };
    for nodes in trees {
        scripts.report_block(nodes, outcomes);
    }
}

struct Scripts<'a> {
    files: &'a dyn Files,
    vips: BTreeSet<IpAddr>,
    effects_by_path: BTreeMap<String, Effects>,
}

impl Scripts<'_> {
    fn report_block(&mut self, nodes: &[Node], outcomes: &mut Outcomes) {
        for node in nodes {
            let keyword = node.keyword();
            let is_notify_script = keyword.starts_with("notify") && keyword != "notify_fifo";
            if is_notify_script
                || ["script", "misc_path", "quorum_up", "quorum_down"].contains(&keyword)
            {
                self.report_command(node, outcomes);
            }
            self.report_block(&node.children, outcomes);
        }
    }

    fn report_command(&mut self, node: &Node, outcomes: &mut Outcomes) {
        let line = node.words[1..].join(" ");
        let mut command = Effects::default();
        command.add_text(&line, &self.vips);
        // The first word may be a wrapper that is not in `LAUNCHERS`.
        let first_paths = split_words(&line).take(3).filter(|word| may_be_script(word));
        let mut paths: Vec<String> = first_paths.map(str::to_owned).collect();
        add_new_paths(&mut paths, &command.programs);
        let mut read_count = 0;
        while let Some(path) = paths.get(read_count).cloned() {
            read_count += 1;
            let script = self.read(&path);
            if script.stops_keepalived {
                let reason = format!("{path} stops keepalived, which moves no VIP of the fleet");
                let note = format!("{reason}: {}", stop_replacement(node));
                outcomes.mark_behaviour_change(node.id, note);
            }
            command.changes_table |= script.changes_table;
            // The address may come from an argument, a variable or another file.
            command.changes_addresses |= script.changes_addresses;
            command.vip = command.vip.or(script.vip);
            add_new_paths(&mut paths, &script.programs);
        }
        if command.changes_table {
            outcomes.mark_behaviour_change(
                node.id,
                "the script changes the IPVS table with ipvsadm, and the agent undoes that for its services: put the \
                 servers and weights into the document, and remove that command",
            );
        }
        if let Some(vip) = command.vip.filter(|_| command.changes_addresses) {
            let note = format!(
                "the script adds or deletes {vip}, which the agent manages and restores: remove that command. \
                 To withdraw a route instead, use --vip-routed and `routed.unserved: withdraw`"
            );
            outcomes.mark_behaviour_change(node.id, note);
        }
    }

    /// Returns the effects of the script at `path`. A missing or binary file has none.
    fn read(&mut self, path: &str) -> &Effects {
        let (files, vips) = (self.files, &self.vips);
        self.effects_by_path.entry(path.to_owned()).or_insert_with(|| {
            let mut effects = Effects::default();
            if !files.is_small_regular_file(Path::new(path)) {
                return effects;
            }
            let found = files.matching(Path::new("/"), path).unwrap_or_default();
            for file in found.iter().filter(|file| !file.text.contains('\0')) {
                effects.add_text(&file.text, vips);
            }
            effects
        })
    }
}

fn add_new_paths(paths: &mut Vec<String>, programs: &[String]) {
    for program in programs {
        if paths.len() < MAX_FILES_PER_COMMAND && !paths.contains(program) {
            paths.push(program.clone());
        }
    }
}

fn without_comment(line: &str) -> &str {
    let starts_word = |offset: usize| {
        line[..offset].chars().next_back().is_none_or(|c| c.is_whitespace() || c == ';')
    };
    let comment = line.match_indices('#').map(|(offset, _)| offset).find(|it| starts_word(*it));
    &line[..comment.unwrap_or(line.len())]
}

/// Splits a line of a shell or Python script into words, without quotes and punctuation.
fn split_words(line: &str) -> impl Iterator<Item = &str> {
    let words = line.split(|c: char| c.is_whitespace() || "\"'`;&|(),[]".contains(c));
    words.filter(|word| !word.is_empty())
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

/// Returns the paths of the scripts that a line may run, directly or through a launcher.
fn called_programs(line: &str) -> Vec<&str> {
    let mut programs = Vec::new();
    for command in line.split([';', '&', '|', '`', '(']) {
        let before_redirections = command.split(['<', '>']).next().unwrap_or_default();
        let mut words = split_words(before_redirections)
            .skip_while(|word| SHELL_KEYWORDS.contains(word) || word.contains('='));
        let Some(first) = words.next() else { continue };
        programs.push(first);
        if LAUNCHERS.contains(&file_name(first)) || file_name(first).starts_with("python") {
            programs.extend(words);
        }
    }
    programs.retain(|path| may_be_script(path));
    programs
}

/// Whether `path` may be a user's script: absolute, not a glob, not one of keepalived's own files, and unlikely to be a
/// device or pipe, which could block a read.
fn may_be_script(path: &str) -> bool {
    let is_special = ["/dev/", "/proc/", "/sys/"].iter().any(|it| path.starts_with(it));
    path.starts_with('/')
        && !is_special
        && !path.contains(['*', '?', '[', '{'])
        && !["keepalived", "keepalived.conf"].contains(&file_name(path))
}

/// Whether a line names keepalived's process, program, unit, init script or PID file.
pub(super) fn names_keepalived(line: &str) -> bool {
    split_words(line).any(|word| {
        word == "keepalived"
            || word.ends_with("bin/keepalived")
            || word.ends_with(".d/keepalived")
            || ["keepalived.service", "keepalived.pid"].contains(&file_name(word))
    })
}

/// Returns what replaces a command that stops keepalived in the script of `node`.
pub(super) fn stop_replacement(node: &Node) -> &'static str {
    if node.keyword() == "script" {
        "replace that command with `exit 1`, and track the script without `weight`"
    } else {
        "replace that command with `echo 1 >/run/vip-fault`, and add `[track.file.fault]` with \
         `path = \"/run/vip-fault\"` and `mandatory = true` to `agent.toml`; removing the file ends the fault"
    }
}

pub(super) fn stops_keepalived(line: &str) -> bool {
    let stop_words = ["stop", "restart", "kill", "killall", "pkill"];
    names_keepalived(line) && split_words(line).any(|word| stop_words.contains(&file_name(word)))
}

/// Whether `word` is `program`, or a variable that is named after it.
fn is_program(word: &str, program: &str) -> bool {
    file_name(word) == program
        || (word.starts_with('$') && word.to_ascii_lowercase().contains(program))
}

/// Whether a line adds, edits or deletes IPVS services or real servers. The command may be in a variable.
fn changes_table(line: &str) -> bool {
    let is_change = |command: &str| match command.strip_prefix("--") {
        Some(name) => {
            ["add-", "edit-", "delete-", "clear", "restore"].iter().any(|it| name.starts_with(it))
        }
        None => {
            let starts = ["-A", "-E", "-D", "-C", "-R", "-a", "-e", "-d", "$"];
            starts.iter().any(|it| command.starts_with(it))
        }
    };
    let words: Vec<&str> = split_words(line).collect();
    words.iter().any(|word| file_name(word) == "ipvsadm-restore")
        || words
            .array_windows()
            .any(|[program, option]| is_program(program, "ipvsadm") && is_change(option))
}

/// Whether a line adds or deletes an address with `ip` or `ifconfig`, either of which may be in a variable.
fn changes_addresses(line: &str) -> bool {
    let line = line.to_ascii_lowercase();
    let words: Vec<&str> = split_words(&line).filter(|word| !word.starts_with('-')).collect();
    // `ip` accepts abbreviations.
    let is_ip_action = |word: &str| {
        word.starts_with('$')
            || ["add", "delete", "change", "replace", "flush"].iter().any(|it| it.starts_with(word))
    };
    let runs_ip = words.windows(3).any(|command| {
        is_program(command[0], "ip")
            && "address".starts_with(command[1])
            && is_ip_action(command[2])
    });
    let runs_ifconfig = words.iter().any(|word| is_program(word, "ifconfig"))
        && words.iter().any(|word| ["up", "down", "add", "del", "netmask"].contains(word));
    runs_ip || runs_ifconfig
}
