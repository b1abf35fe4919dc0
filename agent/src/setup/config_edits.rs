//! Writes the options of `init` and `join` to `agent.toml` as ordinary keys, and preserves the rest of its text.

use std::fs;
use std::net::IpAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};

use lvsmesh_core::doctor::internal::missing_addresses;
use lvsmesh_core::model::Document;
use lvsmesh_kernel::chain;
use serde::Deserialize;
use toml::Spanned;

use super::machine_config::{
    MachineError, MachineOptions, create_file, read_text, replace_file, system_error,
};
use crate::config::{self, Config};
use crate::doctor::own_addresses::own_interfaces;
use crate::node::identity::Identity;

/// Options of `init` and `join` that the machines of a fleet usually share.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct SharedOptions {
    /// Move the VIPs away from this machine while no process of this name runs. Adds it to `[track]` in agent.toml,
    /// with a check every 100 ms. May be repeated.
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub track_process: Vec<String>,
    /// The timing profile, which sets `beat.profile` in agent.toml. `relaxed` suits virtual machines.
    #[arg(long, value_name = "PROFILE", value_parser = ["fast", "default", "relaxed", "wan", "adaptive"])]
    pub profile: Option<String>,
    /// Enable and start the agent with systemd, and wait until this node has caught up with the fleet.
    #[arg(long)]
    pub start: bool,
}

/// An edit of `agent.toml`. Dropping it restores the file, so that a failed command changes nothing.
#[derive(Debug, Default)]
#[must_use]
pub struct ConfigEdit {
    /// Each changed file and its old contents, if it existed.
    undo: Vec<(PathBuf, Option<Vec<u8>>)>,
}

impl ConfigEdit {
    /// Writes the options that differ from the file. A member's file is only changed if it is to be `replaced`.
    ///
    /// # Errors
    ///
    /// If the file is invalid or cannot be written, or its text does not allow the edit.
    pub fn apply(
        path: &Path,
        machine: &MachineOptions,
        shared: &SharedOptions,
        replaced: bool,
    ) -> Result<Self, MachineError> {
        let has_shared_keys = shared.profile.is_some() || !shared.track_process.is_empty();
        if !has_shared_keys && machine.name.is_none() && machine.address.is_none() {
            return Ok(Self::default());
        }
        let config = match Config::load_with_placeholders(path) {
            Ok(config) if replaced || !Identity::exists(&config.data_dir) => config,
            // Loading the machine reports both cases.
            Ok(_) | Err(_) => return Ok(Self::default()),
        };
        let addresses = machine.address.filter(|it| !config.addresses.contains(it)).map(|first| {
            let missing = missing_addresses(
                &config.addresses,
                &own_interfaces(&config, &Document::default()),
            );
            let kept = config.addresses.iter().copied().skip(1).filter(|it| !missing.contains(it));
            [first].into_iter().chain(kept).collect::<Vec<_>>()
        });
        let (mut edit, name) = (Self::default(), machine.name.as_deref());
        edit.rewrite(path, |old| {
            let new = edit_text(old, name, addresses.as_deref(), shared)?;
            match (config.join.is_some() && new != old, has_shared_keys) {
                (false, _) => Ok(new),
                (true, true) => Err("a file with [join] is never written".to_owned()),
                // Loading the machine reports the contradiction.
                (true, false) => Ok(old.to_owned()),
            }
        })?;
        // A member keeps the keys that its `agent.toml` lacks there.
        let derived_keys = config::derived_keys_path(&config.data_dir);
        if replaced && derived_keys.exists() {
            let address = machine.address.map(|it| [it]);
            let addresses = address.as_ref().map(<[IpAddr; 1]>::as_slice);
            edit.rewrite(&derived_keys, |old| {
                edit_text(old, name, addresses, &SharedOptions::default())
            })?;
        }
        Ok(edit)
    }

    fn rewrite(
        &mut self,
        path: &Path,
        change: impl FnOnce(&str) -> Result<String, String>,
    ) -> Result<(), MachineError> {
        let old_bytes = fs::read(path).ok();
        let old = if old_bytes.is_some() { read_text(path)? } else { config::template() };
        let old = old.trim_start_matches('\u{feff}');
        let new =
            change(old).map_err(|reason| MachineError::Edit { path: path.to_owned(), reason })?;
        if new != old {
            let write = if old_bytes.is_some() { replace_file } else { create_file };
            write(path, new.as_bytes())
                .map_err(system_error(format!("write {}", path.display())))?;
            self.undo.push((path.to_owned(), old_bytes));
        }
        Ok(())
    }

    /// Makes the edit permanent.
    pub fn keep(mut self) {
        if let Some((path, _)) = std::mem::take(&mut self.undo).first() {
            tracing::info!("the options were written to {}", path.display());
        }
    }
}

impl Drop for ConfigEdit {
    fn drop(&mut self) {
        for (path, old_bytes) in &self.undo {
            let restored = old_bytes
                .as_ref()
                .map_or_else(|| fs::remove_file(path), |it| replace_file(path, it));
            if let Err(error) = restored {
                tracing::warn!("cannot restore {}: {}", path.display(), chain(&error));
            }
        }
    }
}

/// The keys whose values may be replaced, with their positions.
#[derive(Deserialize)]
struct Keys {
    name: Option<Spanned<String>>,
    addresses: Option<Spanned<toml::Value>>,
    beat: Option<BeatKeys>,
}

#[derive(Deserialize)]
struct BeatKeys {
    profile: Option<Spanned<String>>,
}

fn quoted(text: &str) -> String {
    toml::Value::from(text).to_string()
}

/// Returns the text with the options' keys. A missing name or address is left to [`super::machine_config`].
fn edit_text(
    text: &str,
    name: Option<&str>,
    addresses: Option<&[IpAddr]>,
    shared: &SharedOptions,
) -> Result<String, String> {
    let keys: Keys = toml::from_str(text).map_err(|error| error.message().to_owned())?;
    let mut replacements: Vec<(Range<usize>, String)> = Vec::new();
    let mut appended = String::new();
    let mut replace_text = |old: &Spanned<String>, new: &str| {
        replacements.extend((old.get_ref() != new).then(|| (old.span(), quoted(new))));
    };
    if let (Some(old), Some(new)) = (&keys.name, name) {
        replace_text(old, new);
    }
    if let Some(profile) = &shared.profile {
        let line = format!("\nprofile = {}", quoted(profile));
        match (keys.beat.and_then(|it| it.profile), end_of_header(text, "[beat]")) {
            (Some(old), _) => replace_text(&old, profile),
            (None, Some(end)) => replacements.push((end..end, line)),
            (None, None) => appended += &format!("\n[beat]{line}\n"),
        }
    }
    if let (Some(old), Some(new)) = (&keys.addresses, addresses) {
        let new: Vec<String> = new.iter().map(ToString::to_string).collect();
        replacements.push((old.span(), toml::Value::from(new).to_string()));
    }
    replacements.sort_by_key(|(range, _)| std::cmp::Reverse(range.start));
    let mut text = text.to_owned();
    for (range, value) in replacements {
        text.replace_range(range, &value);
    }
    text += &appended;
    shared
        .track_process
        .iter()
        .try_fold(text, |text, process| with_tracked_process(text, process))
        .and_then(|text| {
            parse(&text)?;
            Ok(text)
        })
}

fn parse(text: &str) -> Result<toml::Table, String> {
    text.parse().map_err(|error: toml::de::Error| {
        format!("the result would be invalid: {}", error.message())
    })
}

/// Returns the position after the line that is exactly `header`, apart from a comment.
fn end_of_header(text: &str, header: &str) -> Option<usize> {
    let mut start = 0;
    for line in text.split_inclusive('\n') {
        if line.split('#').next().is_some_and(|it| it.trim() == header) {
            return Some(start + line.trim_end().len());
        }
        start += line.len();
    }
    None
}

/// Appends an item for `process`, unless one tracks it already.
fn with_tracked_process(text: String, process: &str) -> Result<String, String> {
    let table = parse(&text)?;
    let items = table.get("track").and_then(|it| it.get("process")?.as_table());
    if items
        .into_iter()
        .flat_map(toml::Table::values)
        .any(|it| it.get("process").and_then(toml::Value::as_str) == Some(process))
    {
        return Ok(text);
    }
    let name = process.to_ascii_lowercase().replace(|it: char| !it.is_ascii_alphanumeric(), "-");
    Ok(format!(
        "{text}\n[track.process.{name}]\nprocess = {}\ninterval = \"100ms\"\n",
        quoted(process)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shared(profile: &str, processes: &[&str]) -> SharedOptions {
        let track_process = processes.iter().map(|it| (*it).to_owned()).collect();
        SharedOptions { profile: Some(profile.to_owned()), track_process, start: false }
    }

    fn edit(text: &str, shared: &SharedOptions) -> Result<String, String> {
        edit_text(text, None, None, shared)
    }

    #[test]
    fn shared_options_become_keys_in_any_file_and_only_once() {
        let options = shared("wan", &["haproxy", "php-fpm8.2", "it's \"x\""]);
        for sections in [
            "",
            "[track.process.proxy]\nprocess = 'haproxy'",
            "[beat] # mine\r\nrealtime = true\r\n[track]\r\nprocess.nginx = { process = 'nginx' }\r\n",
            "[beat]\nprofile = 'fast' # old\n",
        ] {
            let text = edit(&format!("{}{sections}", config::DEFAULT), &options).unwrap();
            assert_eq!(edit(&text, &options).unwrap(), text);
            assert!(text.starts_with(config::DEFAULT));
            let config = Config::read(&text).unwrap();
            assert_eq!(config.beat.timing.span.promise.as_secs(), 2, "{sections}");
            assert_eq!(
                config.track.items.len(),
                3 + usize::from(sections.contains("nginx")),
                "{sections}"
            );
        }
        assert!(edit("beat.realtime = true", &options).unwrap_err().contains("would be invalid"));
    }

    #[test]
    fn name_and_address_replace_the_old_values_and_keep_addresses_that_remain() {
        let dir = tempfile::tempdir().unwrap();
        let (path, rest) =
            (dir.path().join("agent.toml"), format!("data_dir = {:?}\r\n", dir.path()));
        let old =
            "name = 'a' # mine\r\naddresses = [\r\n '192.0.2.1', '203.0.113.222', '127.0.0.1']\r\n";
        fs::write(&path, old.to_owned() + &rest).unwrap();
        let options = MachineOptions {
            name: Some("b".into()),
            address: Some([192, 0, 2, 9].into()),
            roles: vec![],
        };
        ConfigEdit::apply(&path, &options, &SharedOptions::default(), false).unwrap().keep();
        let new = "name = \"b\" # mine\r\naddresses = [\"192.0.2.9\", \"127.0.0.1\"]\r\n";
        assert_eq!(fs::read_to_string(&path).unwrap(), new.to_owned() + &rest);
    }

    #[test]
    fn member_with_a_join_section_gets_its_new_name_and_address_in_the_data_directory() {
        let dir = tempfile::tempdir().unwrap();
        let (path, text) = (
            dir.path().join("agent.toml"),
            format!("data_dir = {:?}\njoin.peers = ['a']", dir.path()),
        );
        fs::write(&path, &text).unwrap();
        let derived = "name = 'a'\nroles = ['director']\naddresses = ['192.0.2.1']";
        fs::write(config::derived_keys_path(dir.path()), derived).unwrap();
        let options = MachineOptions {
            name: Some("b".into()),
            address: Some([192, 0, 2, 9].into()),
            roles: vec![],
        };
        ConfigEdit::apply(&path, &options, &SharedOptions::default(), true).unwrap().keep();
        let config = Config::load(&path).unwrap();
        assert_eq!((Some(config.name), Some(config.addresses[0])), (options.name, options.address));
        assert_eq!(fs::read_to_string(&path).unwrap(), text);
    }

    #[test]
    fn file_is_restored_unless_the_edit_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let (path, options) = (dir.path().join("agent.toml"), shared("wan", &[]));
        let old = format!("\u{feff}data_dir = {:?}\r\n", dir.path().join("data"));
        let apply = || ConfigEdit::apply(&path, &MachineOptions::default(), &options, false);
        fs::write(&path, &old).unwrap();
        drop(apply().unwrap());
        assert_eq!(fs::read_to_string(&path).unwrap(), old);
        apply().unwrap().keep();
        assert!(fs::read_to_string(&path).unwrap().ends_with("[beat]\nprofile = \"wan\"\n"));

        fs::write(&path, old + "[join]\npeers = ['192.0.2.1']").unwrap();
        assert!(apply().unwrap_err().to_string().contains("never written"));
    }
}
