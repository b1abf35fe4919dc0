//! Writes the options of `init` and `join` to `agent.toml` as ordinary keys, and preserves the rest of its text.

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use lvsmesh_core::doctor::missing_addresses;
use lvsmesh_core::error_chain::chain;
use lvsmesh_core::model::Document;
use toml_edit::{DocumentMut, Item, Table, TomlError, Value};

use super::config_file::{create_file, encode, read_text, replace_file};
use super::machine_config::{MachineError, MachineOptions, system_error};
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
    /// The timing profile, which sets `beat.profile` in agent.toml. Without it and without a timing in agent.toml,
    /// `init` chooses `relaxed` on a virtual machine, and `join` takes the fleet's.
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
            let interfaces = own_interfaces(&config, &Document::default());
            let missing = missing_addresses(&config.addresses, &interfaces);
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
        let old = if old_bytes.is_some() {
            read_text(path).map_err(system_error(format!("read {}", path.display())))?
        } else {
            config::template()
        };
        let old = old.trim_start_matches('\u{feff}');
        let new =
            change(old).map_err(|reason| MachineError::Edit { path: path.to_owned(), reason })?;
        if new != old {
            let write = if old_bytes.is_some() { replace_file } else { create_file };
            write(path, &encode(&new))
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

/// Returns the text with the options' keys. A missing name or address is left to [`super::machine_config`].
fn edit_text(
    text: &str,
    name: Option<&str>,
    addresses: Option<&[IpAddr]>,
    shared: &SharedOptions,
) -> Result<String, String> {
    let mut file: DocumentMut =
        text.parse().map_err(|error: TomlError| error.message().to_owned())?;
    let unedited = file.to_string();
    if let Some(name) = name.filter(|_| file.contains_key("name")) {
        set_value(&mut file["name"], name.into());
    }
    if let Some(addresses) = addresses.filter(|_| file.contains_key("addresses")) {
        set_value(&mut file["addresses"], addresses.iter().map(ToString::to_string).collect());
    }
    if let Some(profile) = &shared.profile {
        set_value(&mut section(&mut file, &["beat"])?["profile"], profile.into());
    }
    for process in &shared.track_process {
        add_tracked_process(&mut file, process)?;
    }
    let edited = file.to_string();
    Ok(if edited == unedited { text.to_owned() } else { with_line_ends_of(text, edited) })
}

/// Returns the text with only these keys under `[beat]`.
pub(super) fn with_beat_keys(text: &str, keys: &[(&str, Value)]) -> Result<String, String> {
    let mut file: DocumentMut =
        text.parse().map_err(|error: TomlError| error.message().to_owned())?;
    file.remove("beat");
    for (key, value) in keys {
        set_value(&mut section(&mut file, &["beat"])?[*key], value.clone());
    }
    Ok(with_line_ends_of(text, file.to_string()))
}

fn with_line_ends_of(original: &str, edited: String) -> String {
    if original.contains("\r\n") {
        edited.replace("\r\n", "\n").replace('\n', "\r\n")
    } else {
        edited
    }
}

/// Keeps the old value's comment, and the quotes of an equal string.
fn set_value(item: &mut Item, mut value: Value) {
    if value.is_str() && value.as_str() == item.as_str() {
        return;
    }
    if let Some(old) = item.as_value() {
        *value.decor_mut() = old.decor().clone();
    }
    *item = Item::Value(value);
}

/// Returns the table at `path`. A missing one is added inside an inline table, or else at the end of the file.
fn section<'a>(file: &'a mut DocumentMut, path: &[&str]) -> Result<&'a mut Item, String> {
    let mut new_table = Table::new();
    if needs_header(file.as_item(), path) {
        // Commented-out keys at the end must stay in their own section.
        let comments = file.trailing().as_str().unwrap_or_default();
        new_table.decor_mut().set_prefix(format!("{comments}\n"));
        new_table.set_position(Some(last_position(file.as_table()) + 1));
        file.set_trailing("");
    }
    // A parent without keys of its own then gets no header.
    new_table.set_implicit(true);
    path.iter()
        .try_fold(file.as_item_mut(), |parent, key| {
            let table = parent.as_table_like_mut()?;
            if !table.contains_key(key) {
                table.insert(key, Item::Table(new_table.clone()));
            }
            table.get_mut(key).filter(|child| child.is_table_like())
        })
        .ok_or_else(|| format!("invalid {}: expected a table", path.join(".")))
}

fn needs_header(parent: &Item, path: &[&str]) -> bool {
    let [key, rest @ ..] = path else { return false };
    parent.is_table() && parent.get(key).is_none_or(|child| needs_header(child, rest))
}

fn last_position(table: &Table) -> isize {
    let children = table.iter().filter_map(|(_, item)| item.as_table());
    children.map(last_position).chain(table.position()).max().unwrap_or_default()
}

/// Adds an item for `process`, unless one tracks it already.
fn add_tracked_process(file: &mut DocumentMut, process: &str) -> Result<(), String> {
    let name = process.to_ascii_lowercase().replace(|it: char| !it.is_ascii_alphanumeric(), "-");
    if let Some(items) = file.get("track").and_then(|it| it.get("process")?.as_table_like()) {
        if items.iter().any(|(_, it)| it.get("process").and_then(Item::as_str) == Some(process)) {
            return Ok(());
        }
        if items.contains_key(&name) {
            return Err(format!("[track.process.{name}] already tracks another process"));
        }
    }
    let item = section(file, &["track", "process", &name])?;
    set_value(&mut item["process"], process.into());
    set_value(&mut item["interval"], "100ms".into());
    Ok(())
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
            "beat.realtime = true\n",
            "beat = { realtime = true }\ntrack = { process.nginx.process = 'nginx' }\n",
            "[track.process.proxy]\nprocess = 'haproxy'",
            "[beat] # mine\r\nrealtime = true\r\n[track]\r\nprocess.nginx = { process = 'nginx' }\r\n",
            "[beat]\nprofile = 'fast' # old\n",
        ] {
            let text = edit(&format!("{}{sections}", config::DEFAULT), &options).unwrap();
            assert_eq!(edit(&text, &options).unwrap(), text);
            assert!(text.replace('\r', "").starts_with(config::DEFAULT), "{text}");
            let config = Config::read(&text).unwrap();
            assert_eq!(config.beat.timing.span.promise.as_secs(), 2, "{sections}");
            assert_eq!(
                config.track.items.len(),
                3 + usize::from(sections.contains("nginx")),
                "{sections}"
            );
        }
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
        assert!(fs::read_to_string(&path).unwrap().ends_with("[beat]\r\nprofile = \"wan\"\r\n"));

        fs::write(&path, old + "[join]\npeers = ['192.0.2.1']").unwrap();
        assert!(apply().unwrap_err().to_string().contains("never written"));
    }

    #[test]
    fn file_with_cr_line_ends_or_no_break_spaces_is_edited() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("agent.toml");
        let old = format!("# mine\ndata_dir = {:?}\n[beat]\nprofile = 'fast'\n", dir.path());
        let new = old.replace("'fast'", "\"wan\"");
        let with_no_break_spaces = old.replace("= ", "=\u{a0}");
        let cases = [
            (old.replace('\n', "\r"), new.clone()),
            (with_no_break_spaces.replace('\n', "\r\n"), new.replace('\n', "\r\n")),
            (with_no_break_spaces, new),
        ];
        for (old, new) in cases {
            fs::write(&path, &old).unwrap();
            let apply =
                || ConfigEdit::apply(&path, &MachineOptions::default(), &shared("wan", &[]), false);
            drop(apply().unwrap());
            assert_eq!(fs::read_to_string(&path).unwrap(), old);
            apply().unwrap().keep();
            assert_eq!(fs::read_to_string(&path).unwrap(), new);
        }
    }
}
