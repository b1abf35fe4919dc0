//! What a director's `agent.toml` and checks by file become: scripts and tracking.

use std::net::SocketAddr;
use std::time::Duration;

use lvsmesh_core::model::{By, Check, Document, text};

use super::writer::{Writer, quoted, seconds};
use crate::agent_config::{Entries, Entry, Section, User};

/// What keepalived adds to the arguments of a `notify` script.
const APPENDED: [&str; 4] = ["INSTANCE", "{instance}", "{state}", "{priority}"];

const STATES: [&str; 5] = ["master", "backup", "fault", "stop", "deleted"];

/// A command as one value, with its placeholders filled in.
fn command(words: &[String], values: &[(&str, &str)]) -> String {
    let word = |word: &String| {
        let word = values
            .iter()
            .fold(word.clone(), |word, (placeholder, value)| word.replace(placeholder, value));
        if quoted(&word) == word { word } else { format!("'{}'", word.replace('\'', "'\"'\"'")) }
    };
    quoted(&words.iter().map(word).collect::<Vec<_>>().join(" "))
}

/// `USER [GROUP]`; empty for keepalived's own default.
fn user(entry: &Entry) -> String {
    let name = match &entry.user {
        None => "nobody",
        Some(User::One(name)) => name,
        Some(User::First(names)) if names == &["keepalived_script", "root"] => {
            return String::new();
        }
        Some(User::First(names)) => names.first().map_or("nobody", String::as_str),
    };
    [Some(name), entry.group.as_deref()]
        .into_iter()
        .flatten()
        .map(quoted)
        .collect::<Vec<_>>()
        .join(" ")
}

/// A section's scripts, and its `commands` with these last arguments.
fn scripts(section: &Section, last: &[&str]) -> Entries {
    let commands = section.commands.iter().map(|(name, words)| {
        let command =
            words.iter().map(String::as_str).chain(last.iter().copied()).map(str::to_owned);
        (
            name.clone(),
            Entry {
                command: Some(command.collect()),
                user: section.usual.user.clone(),
                ..Entry::default()
            },
        )
    });
    commands.chain(section.script.clone()).collect()
}

fn is_for(entry: &Entry, state: &str) -> bool {
    entry.on.as_ref().is_none_or(|on| on.iter().any(|it| it.eq_ignore_ascii_case(state)))
}

impl Writer {
    pub(super) fn instance_name<'a>(&'a self, group: &'a str) -> &'a str {
        self.agent.notify.instances.get(group).map_or(group, String::as_str)
    }

    pub(super) fn script_globals(&mut self) {
        if self.agent.is_needed() {
            self.line("enable_script_security");
        }
        if let Some(fifo) = self.agent.notify.fifo.clone() {
            self.line(format_args!("notify_fifo {}", quoted(&fifo)));
        }
    }

    /// The blocks that instances and real servers refer to.
    pub(super) fn definitions(&mut self, document: &Document) {
        let track = self.agent.track.clone();
        let span = |own: &Option<String>, usual: &Option<String>, default| {
            own.as_ref()
                .or(usual.as_ref())
                .and_then(|it| text::parse_duration(it))
                .unwrap_or(Duration::from_secs(default))
        };
        let interval = |entry: &Entry| span(&entry.interval, &track.usual.interval, 1);
        let counts = |entry: &Entry| {
            [entry.fall.or(track.usual.fall), entry.rise.or(track.usual.rise)]
                .map(|it| it.unwrap_or(2))
        };
        for (name, entry) in &scripts(&track, &[]) {
            self.block(format_args!("vrrp_script {name}"), |out| {
                out.line(format_args!(
                    "script {}",
                    command(entry.command.as_deref().unwrap_or_default(), &[])
                ));
                // keepalived takes whole seconds, and no timeout beyond the interval.
                let interval = interval(entry).as_secs().max(1);
                let timeout =
                    span(&entry.timeout, &track.usual.timeout, 3).as_secs().clamp(1, interval);
                let [fall, rise] = counts(entry);
                for (word, value) in [
                    ("interval", interval),
                    ("timeout", timeout),
                    ("fall", fall.into()),
                    ("rise", rise.into()),
                ] {
                    out.line(format_args!("{word} {value}"));
                }
                out.user(entry);
            });
        }
        for (name, entry) in &track.process {
            self.block(format_args!("vrrp_track_process {name}"), |out| {
                let words = entry.process.iter().chain(entry.arguments.iter().flatten());
                out.line(format_args!(
                    "process {}",
                    words.map(|it| quoted(it)).collect::<Vec<_>>().join(" ")
                ));
                let [fall, rise] = counts(entry)
                    .map(|count| (count > 1).then(|| seconds(interval(entry) * (count - 1))));
                for (word, value) in [
                    ("param_match", entry.matching.clone().filter(|it| it != "exact")),
                    ("quorum", entry.quorum.filter(|it| *it > 0).map(|it| it.to_string())),
                    ("quorum_max", entry.quorum_max.map(|it| it.to_string())),
                    ("terminate_delay", fall),
                    ("fork_delay", rise),
                ] {
                    value.iter().for_each(|value| out.line(format_args!("{word} {value}")));
                }
                if entry.full_command == Some(true) {
                    out.line("full_command");
                }
            });
        }
        let checks =
            document.pools.iter().flat_map(|pool| &pool.checks).filter(|it| it.by != By::Agent);
        self.files = checks.filter_map(|check| check.file.clone()).collect();
        self.files.sort();
        self.files.dedup();
        let of_checks = self
            .files
            .clone()
            .into_iter()
            .enumerate()
            .map(|(index, path)| (format!("check_{index}"), path));
        let tracked =
            track.file.iter().map(|(name, it)| (name.clone(), it.path.clone().unwrap_or_default()));
        for (name, path) in tracked.chain(of_checks) {
            self.block(format_args!("track_file {name}"), |out| {
                out.line(format_args!("file {}", quoted(&path)));
            });
        }
        for name in track.port.keys() {
            self.note(format!(
                "track.port.{name}: keepalived cannot track a port; use a vrrp_script"
            ));
        }
    }

    fn user(&mut self, entry: &Entry) {
        let user = user(entry);
        if !user.is_empty() {
            self.line(format_args!("user {user}"));
        }
        if !matches!(user.as_str(), "" | "root") {
            self.note("`keepalived -t` 2.2.7 kills itself if a script's `user` is not root; 2.2.8 does not".to_owned());
        }
    }

    /// Inside an instance.
    pub(super) fn instance_scripts(&mut self, group: &str, priority: u8) {
        let (track, notify) = (self.agent.track.clone(), self.agent.notify.clone());
        let lists = [
            ("script", &scripts(&track, &[])),
            ("process", &track.process),
            ("file", &track.file),
            ("interface", &track.interface),
        ];
        for (kind, entries) in lists.into_iter().filter(|(_, entries)| !entries.is_empty()) {
            self.block(format_args!("track_{kind}"), |out| {
                for (name, entry) in entries {
                    let name = quoted(entry.interface.as_ref().unwrap_or(name));
                    out.line(format_args!("{name} weight {}", entry.weight.unwrap_or_default()));
                }
            });
        }
        let (instance, priority) = (self.instance_name(group).to_owned(), priority.to_string());
        let (mut general, mut single) = (Vec::new(), Vec::new());
        general.extend(
            notify
                .usual
                .command
                .is_some()
                .then(|| Entry { user: Some(User::One("root".into())), ..notify.usual.clone() }),
        );
        for mut entry in notify.script.into_values().filter(|it| it.vip.as_deref() == Some(group)) {
            if entry.ensure.is_some() {
                self.note(format!(
                    "VIP group {group}: keepalived has no `ensure`, and runs the script once"
                ));
            }
            match &mut entry.command {
                Some(words)
                    if entry.on.is_none() && words.ends_with(&APPENDED.map(str::to_owned)) =>
                {
                    words.truncate(words.len() - APPENDED.len());
                    general.push(entry);
                }
                Some(_) | None => single.push(entry),
            }
        }
        self.notify("notify", general.iter(), &[]);
        for state in STATES {
            let values = [
                ("{state}", &*state.to_uppercase()),
                ("{instance}", &instance),
                ("{priority}", &priority),
            ];
            self.notify(
                &format!("notify_{state}"),
                single.iter().filter(|it| is_for(it, state)),
                &values,
            );
        }
    }

    /// Inside a virtual server, or one of its real servers.
    pub(super) fn server_scripts(&mut self, prefix: &str, service: &str, at: Option<SocketAddr>) {
        let is = |named: &String, at: SocketAddr| {
            named.starts_with(&format!("[{}]:", at.ip()))
                && named.ends_with(&format!(":{}", at.port()))
        };
        let about = |it: &&Entry| {
            let same = it
                .real_server
                .as_ref()
                .zip(at)
                .map_or(it.real_server.is_none() && at.is_none(), |(named, at)| is(named, at));
            same && it.service.as_deref() == Some(service)
        };
        let scripts: Vec<Entry> =
            self.agent.notify.script.values().filter(about).cloned().collect();
        for state in ["up", "down"] {
            let values = [("{state}", &*state.to_uppercase())];
            self.notify(
                &format!("{prefix}_{state}"),
                scripts.iter().filter(|it| is_for(it, state)),
                &values,
            );
        }
    }

    fn notify<'a>(
        &mut self,
        word: &str,
        mut scripts: impl Iterator<Item = &'a Entry>,
        values: &[(&str, &str)],
    ) {
        let Some(entry) = scripts.next() else { return };
        let command = command(entry.command.as_deref().unwrap_or_default(), values);
        self.line(format!("{word} {command} {}", user(entry)).trim_end());
        if scripts.next().is_some() {
            self.note(format!(
                "keepalived allows one {word} script per block: only the first is exported"
            ));
        }
    }

    pub(super) fn check_script(&self, name: &str) -> Option<Entry> {
        scripts(&self.agent.checks, &["{address}", "{port}"]).remove(name)
    }

    pub(super) fn misc_check(&mut self, check: &Check, at: SocketAddr, usual: Duration) {
        let Some(entry) = check.command.as_ref().and_then(|name| self.check_script(name)) else {
            return;
        };
        let (address, port) = (at.ip().to_string(), check.port.unwrap_or(at.port()).to_string());
        let values = [("{address}", address.as_str()), ("{port}", &port)];
        self.block("MISC_CHECK", |out| {
            out.line(format_args!(
                "misc_path {}",
                command(entry.command.as_deref().unwrap_or_default(), &values)
            ));
            out.line(format_args!("misc_timeout {}", check.timeout.as_secs().max(1)));
            if check.interval != usual {
                out.line(format_args!("delay_loop {}", seconds(check.interval)));
            }
            out.line(format_args!("retry {}", check.retries));
            out.line(format_args!("delay_before_retry {}", seconds(check.delay_before_retry)));
            if check.dynamic {
                out.line("misc_dynamic");
            }
            out.user(&entry);
        });
    }

    pub(super) fn file_check(&mut self, check: &Check) {
        let Some(index) = self.files.iter().position(|it| Some(it) == check.file.as_ref()) else {
            return;
        };
        self.block("FILE_CHECK", |out| {
            out.line(format_args!("track_file check_{index}"));
            out.line("weight 0");
        });
    }
}
