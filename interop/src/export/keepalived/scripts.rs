//! Exports the scripts and tracked items of a director's `agent.toml`, and command and file health checks.

use std::net::SocketAddr;
use std::time::Duration;

use lvsmesh_core::model::{By, Check, Document, Vip, text};

use super::failover_sets::is_tracked_by;
use super::writer::{Writer, format_seconds, quote_if_needed};
use crate::agent_config::{Entries, Entry, Section, User};

const APPENDED_NOTIFY_ARGS: [&str; 4] = ["INSTANCE", "{instance}", "{state}", "{priority}"];

const BASH: &str = "/bin/bash";
const DEFAULT_USERS: [&str; 2] = ["keepalived_script", "root"];
const NOTIFY_STATES: [&str; 5] = ["master", "backup", "fault", "stop", "deleted"];

/// Formats a command as a single quoted value, with its placeholders substituted. keepalived resolves quotes and
/// backslashes twice: in the line, and again when it splits the command into arguments.
fn format_command(entry: &Entry, substitutions: &[(&str, &str)]) -> String {
    let word = |word: &String| {
        let word = substitutions
            .iter()
            .fold(word.clone(), |word, (placeholder, value)| word.replace(placeholder, value));
        if quote_if_needed(&word) == word {
            word
        } else {
            format!("'{}'", word.replace('\\', r"\\").replace('\'', r"\'"))
        }
    };
    quote_if_needed(&entry.command.iter().flatten().map(word).collect::<Vec<_>>().join(" "))
}

/// Formats a script's user as `USER [GROUP]`. With script security, keepalived drops a script without one unless the
/// account `keepalived_script` exists, which Debian's package does not create.
fn format_user(entry: &Entry) -> String {
    let name = match &entry.user {
        None => "nobody",
        Some(User::One(name)) => name,
        Some(User::First(names)) if names == &DEFAULT_USERS => "root",
        Some(User::First(names)) => names.first().map_or("nobody", String::as_str),
    };
    let group = entry.group.as_ref().map(|group| format!(" {}", quote_if_needed(group)));
    quote_if_needed(name) + &group.unwrap_or_default()
}

/// Returns a section's `script` entries and its `commands`, the latter with `trailing_args` appended.
fn collect_section_scripts(section: &Section, trailing_args: &[&str]) -> Entries {
    let mut scripts = section.script.clone();
    for (name, words) in &section.commands {
        let mut command = words.clone();
        command.extend(trailing_args.iter().map(|&word| word.to_owned()));
        let user = section.usual.user.clone();
        let entry = Entry { command: Some(command), user, ..Entry::default() };
        scripts.entry(name.clone()).or_insert(entry);
    }
    scripts
}

/// Returns the tracked scripts, and one for each tracked port, because keepalived cannot track those.
fn tracked_scripts(track: &Section) -> Entries {
    let mut scripts = collect_section_scripts(track, &[]);
    for (name, entry) in &track.port {
        let mut name = format!("port_{name}");
        while scripts.contains_key(&name) {
            name.push('_');
        }
        scripts.extend(port_script(entry).map(|script| (name, script)));
    }
    scripts
}

fn port_script(entry: &Entry) -> Option<Entry> {
    let address: SocketAddr = entry.address.as_ref()?.parse().ok()?;
    let connect = format!("</dev/tcp/{}/{}", address.ip(), address.port());
    Some(Entry {
        command: Some(vec![BASH.to_owned(), "-c".to_owned(), connect]),
        // `keepalived -t` 2.2.7 fails with any other user.
        user: Some(User::One("root".to_owned())),
        ..entry.clone()
    })
}

fn runs_in_state(entry: &Entry, state: &str) -> bool {
    entry.on.as_ref().is_none_or(|on| on.iter().any(|it| it.eq_ignore_ascii_case(state)))
}

impl Writer {
    pub(super) fn instance_name<'a>(&'a self, group: &'a str) -> &'a str {
        self.agent_file.notify.instances.get(group).map_or(group, String::as_str)
    }

    pub(super) fn write_script_globals(&mut self) {
        if self.agent_file.is_needed() {
            self.write_line("enable_script_security");
        }
        if let Some(fifo) = self.agent_file.notify.fifo.clone() {
            self.write_literal("notify_fifo", &fifo);
        }
    }

    /// Writes the `vrrp_script`, `vrrp_track_process` and `track_file` blocks that instances and real servers refer to.
    pub(super) fn write_track_definitions(&mut self, document: &Document) {
        let track = self.agent_file.track.clone();
        let resolve_duration = |own: &Option<String>, usual: &Option<String>, default_secs| {
            let written = own.as_deref().or(usual.as_deref());
            written.and_then(text::parse_duration).unwrap_or(Duration::from_secs(default_secs))
        };
        let interval = |entry: &Entry| resolve_duration(&entry.interval, &track.usual.interval, 1);
        let fall_and_rise = |entry: &Entry| {
            [entry.fall.or(track.usual.fall), entry.rise.or(track.usual.rise)]
                .map(|it| it.unwrap_or(2))
        };
        for (name, entry) in &tracked_scripts(&track) {
            self.write_block(format_args!("vrrp_script {name}"), |out| {
                out.write_line(format_args!("script {}", format_command(entry, &[])));
                // keepalived requires whole seconds, and a timeout no longer than the interval.
                let interval = interval(entry).as_secs().max(1);
                let timeout = resolve_duration(&entry.timeout, &track.usual.timeout, 3)
                    .as_secs()
                    .clamp(1, interval);
                let [fall, rise] = fall_and_rise(entry);
                out.write_line(format_args!("interval {interval}"));
                out.write_line(format_args!("timeout {timeout}"));
                out.write_line(format_args!("fall {fall}"));
                out.write_line(format_args!("rise {rise}"));
                out.write_script_user(entry);
            });
        }
        for (name, entry) in &track.process {
            self.write_block(format_args!("vrrp_track_process {name}"), |out| {
                let words = entry.process.iter().chain(entry.arguments.iter().flatten());
                let words: Vec<String> = words.map(|it| quote_if_needed(it)).collect();
                out.write_line(format_args!("process {}", words.join(" ")));
                let [fall, rise] = fall_and_rise(entry).map(|count| {
                    (count > 1).then(|| format_seconds(interval(entry) * (count - 1)))
                });
                out.write_optional(
                    "param_match",
                    entry.matching.as_ref().filter(|it| *it != "exact"),
                );
                out.write_optional("quorum", entry.quorum.filter(|it| *it > 0));
                out.write_optional("quorum_max", entry.quorum_max);
                out.write_optional("terminate_delay", fall);
                out.write_optional("fork_delay", rise);
                if entry.full_command == Some(true) {
                    out.write_line("full_command");
                }
            });
        }
        let checks =
            document.pools.iter().flat_map(|pool| &pool.checks).filter(|it| it.by != By::Agent);
        self.file_check_paths = checks.filter_map(|check| check.file.clone()).collect();
        self.file_check_paths.sort();
        self.file_check_paths.dedup();
        let paths = self.file_check_paths.clone().into_iter();
        let check_files = paths.enumerate().map(|(index, path)| (format!("check_{index}"), path));
        let tracked_files =
            track.file.iter().map(|(name, it)| (name.clone(), it.path.clone().unwrap_or_default()));
        for (name, path) in tracked_files.chain(check_files) {
            self.write_block(format_args!("track_file {name}"), |out| {
                out.write_literal("file", &path);
            });
        }
        for (name, entry) in &track.port {
            self.add_note(match port_script(entry) {
                Some(_) => {
                    format!("track.port.{name}: exported as a vrrp_script, which needs {BASH}")
                }
                None => {
                    format!("track.port.{name} is omitted: invalid address: expected ADDRESS:PORT")
                }
            });
        }
    }

    fn script_user(&mut self, entry: &Entry) -> String {
        if matches!(&entry.user, Some(User::First(names)) if names == &DEFAULT_USERS) {
            let note =
                "scripts run as root; name `keepalived_script` instead if that account exists";
            self.add_note(note.to_owned());
        }
        format_user(entry)
    }

    fn write_script_user(&mut self, entry: &Entry) {
        let user = self.script_user(entry);
        self.write_line(format_args!("user {user}"));
        if user != "root" {
            self.add_note("`keepalived -t` 2.2.7 kills itself if a script's `user` is not root; 2.2.8 does not".to_owned());
        }
    }

    pub(super) fn write_instance_scripts(&mut self, document: &Document, vip: &Vip, priority: u8) {
        let group = vip.name.as_str();
        let (track, notify) = (self.agent_file.track.clone(), self.agent_file.notify.clone());
        let track_lists = [
            ("script", tracked_scripts(&track)),
            ("process", track.process),
            ("file", track.file),
            ("interface", track.interface),
        ];
        for (kind, mut entries) in track_lists {
            // keepalived always tracks the instance's own interface, and rejects it in the list.
            entries.retain(|_, entry| {
                is_tracked_by(entry, document, &vip.failover_set)
                    && entry.interface.as_ref() != Some(&vip.interface)
            });
            if entries.is_empty() {
                continue;
            }
            self.write_block(format_args!("track_{kind}"), |out| {
                for (name, entry) in &entries {
                    let name = quote_if_needed(entry.interface.as_ref().unwrap_or(name));
                    let weight = entry.weight.unwrap_or_default();
                    out.write_line(format_args!("{name} weight {weight}"));
                }
            });
        }
        let (instance, priority) = (self.instance_name(group).to_owned(), priority.to_string());
        let (mut generic_scripts, mut per_state_scripts) = (Vec::new(), Vec::new());
        if notify.usual.command.is_some() {
            generic_scripts.push(Entry { user: Some(User::One("root".into())), ..notify.usual });
        }
        for mut entry in notify.script.into_values().filter(|it| it.vip.as_deref() == Some(group)) {
            if entry.ensure.is_some() {
                self.add_note(format!(
                    "VIP group {group}: keepalived has no `ensure`, and runs the script once"
                ));
            }
            match &mut entry.command {
                Some(words)
                    if entry.on.is_none()
                        && words.ends_with(&APPENDED_NOTIFY_ARGS.map(str::to_owned)) =>
                {
                    words.truncate(words.len() - APPENDED_NOTIFY_ARGS.len());
                    generic_scripts.push(entry);
                }
                Some(_) | None => per_state_scripts.push(entry),
            }
        }
        self.write_notify_script("notify", generic_scripts.iter(), &[]);
        for state in NOTIFY_STATES {
            let substitutions = [
                ("{state}", &*state.to_uppercase()),
                ("{instance}", &instance),
                ("{priority}", &priority),
            ];
            let scripts = per_state_scripts.iter().filter(|it| runs_in_state(it, state));
            self.write_notify_script(&format!("notify_{state}"), scripts, &substitutions);
        }
    }

    /// Writes the up and down scripts of a virtual server, or of its real server `real_server` if that is given.
    pub(super) fn write_server_scripts(
        &mut self,
        prefix: &str,
        service: &str,
        real_server: Option<SocketAddr>,
    ) {
        let names_address = |name: &String, real_server: SocketAddr| {
            name.starts_with(&format!("[{}]:", real_server.ip()))
                && name.ends_with(&format!(":{}", real_server.port()))
        };
        let is_for_server = |it: &&Entry| {
            let same_real_server = it.real_server.as_ref().zip(real_server).map_or(
                it.real_server.is_none() && real_server.is_none(),
                |(name, real_server)| names_address(name, real_server),
            );
            same_real_server && it.service.as_deref() == Some(service)
        };
        let scripts: Vec<Entry> =
            self.agent_file.notify.script.values().filter(is_for_server).cloned().collect();
        for state in ["up", "down"] {
            let substitutions = [("{state}", &*state.to_uppercase())];
            let in_state = scripts.iter().filter(|it| runs_in_state(it, state));
            self.write_notify_script(&format!("{prefix}_{state}"), in_state, &substitutions);
        }
    }

    fn write_notify_script<'a>(
        &mut self,
        keyword: &str,
        mut scripts: impl Iterator<Item = &'a Entry>,
        substitutions: &[(&str, &str)],
    ) {
        let Some(entry) = scripts.next() else { return };
        let command = format_command(entry, substitutions);
        let user = self.script_user(entry);
        self.write_line(format_args!("{keyword} {command} {user}"));
        if scripts.next().is_some() {
            self.add_note(format!(
                "keepalived allows one {keyword} script per block: only the first is exported"
            ));
        }
    }

    pub(super) fn find_check_script(&self, name: &str) -> Option<Entry> {
        collect_section_scripts(&self.agent_file.checks, &["{address}", "{port}"]).remove(name)
    }

    pub(super) fn write_misc_check(
        &mut self,
        check: &Check,
        real_server: SocketAddr,
        default_interval: Duration,
    ) {
        let Some(entry) = check.command.as_ref().and_then(|name| self.find_check_script(name))
        else {
            return;
        };
        let (address, port) =
            (real_server.ip().to_string(), check.port.unwrap_or(real_server.port()).to_string());
        let substitutions = [("{address}", address.as_str()), ("{port}", &port)];
        self.write_block("MISC_CHECK", |out| {
            out.write_line(format_args!("misc_path {}", format_command(&entry, &substitutions)));
            out.write_line(format_args!("misc_timeout {}", check.timeout.as_secs().max(1)));
            out.write_check_interval(check, default_interval);
            out.write_check_retries(check);
            if check.dynamic {
                out.write_line("misc_dynamic");
            }
            out.write_script_user(&entry);
        });
    }

    pub(super) fn write_file_check(&mut self, check: &Check) {
        let Some(index) =
            self.file_check_paths.iter().position(|it| Some(it) == check.file.as_ref())
        else {
            return;
        };
        self.write_block("FILE_CHECK", |out| {
            out.write_line(format_args!("track_file check_{index}"));
            out.write_line("weight 0");
        });
    }
}
