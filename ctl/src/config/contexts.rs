//! Saved logins for several fleets. Each context is a file in `~/.config/lvsmesh/contexts`, where the file
//! `current` names the one in use.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use lvsmesh_core::model::text::is_name;

use super::file::ConfigFile;
use crate::error::{Exit, Failure};
use crate::private_file::write_private;

/// Name of the context that uses `config.yaml`, or the local agent if that file is missing.
pub(crate) const DEFAULT_CONTEXT: &str = "default";

const FILE_SUFFIX: &str = ".yaml";

/// The saved contexts of one user.
#[derive(Clone, Debug)]
pub(crate) struct Contexts {
    /// The directory `~/.config/lvsmesh`.
    config_dir: PathBuf,
}

impl Contexts {
    pub(crate) fn in_home(home: &Path) -> Self {
        Self { config_dir: home.join(".config/lvsmesh") }
    }

    /// Returns the path of the context's configuration file.
    pub(crate) fn config_path(&self, name: &str) -> PathBuf {
        match name {
            DEFAULT_CONTEXT => self.config_dir.join("config.yaml"),
            name => self.config_dir.join("contexts").join(format!("{name}{FILE_SUFFIX}")),
        }
    }

    /// Returns the path of the file that names the current context.
    fn current_marker_path(&self) -> PathBuf {
        self.config_dir.join("contexts/current")
    }

    pub(crate) fn current_name(&self) -> Result<String, Failure> {
        let marker_path = self.current_marker_path();
        match fs::read_to_string(&marker_path) {
            Ok(name) => Ok(name.trim().to_owned()),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(DEFAULT_CONTEXT.to_owned()),
            Err(error) => Err(io_failure("read", &marker_path, &error)),
        }
    }

    /// Reads a context's configuration. The default context may have no file, and is then empty.
    pub(crate) fn read(&self, name: &str) -> Result<ConfigFile, Failure> {
        let not_found = || {
            Failure::new(Exit::NotFound, format!("context `{name}` not found"))
                .with_hint("`lvsctl context list` lists them; `lvsctl login FILE` adds one")
        };
        if !is_name(name) {
            return Err(not_found());
        }
        match ConfigFile::read(&self.config_path(name))? {
            Some(file) => Ok(file),
            None if name == DEFAULT_CONTEXT => Ok(ConfigFile::default()),
            None => Err(not_found()),
        }
    }

    /// Returns all context names: the default context first, then the others in sorted order.
    pub(crate) fn names(&self) -> Result<Vec<String>, Failure> {
        let dir = self.config_dir.join("contexts");
        let entries = match fs::read_dir(&dir) {
            Ok(entries) => entries.collect::<io::Result<Vec<_>>>(),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(vec![]),
            Err(error) => Err(error),
        };
        let entries = entries.map_err(|error| io_failure("read", &dir, &error))?;
        let names = entries.iter().filter_map(|entry| {
            let file = entry.file_name();
            let name = file.to_str()?.strip_suffix(FILE_SUFFIX)?;
            is_name(name).then(|| name.to_owned())
        });
        let mut names: Vec<String> = names.filter(|name| name != DEFAULT_CONTEXT).collect();
        names.sort();
        names.insert(0, DEFAULT_CONTEXT.to_owned());
        Ok(names)
    }

    pub(crate) fn set_current(&self, name: &str) -> Result<(), Failure> {
        self.read(name)?;
        self.write(&self.current_marker_path(), &format!("{name}\n"))
    }

    /// Creates or replaces a context.
    pub(crate) fn save(&self, name: &str, file: &ConfigFile) -> Result<(), Failure> {
        self.write(&self.config_path(name), &file.to_yaml())
    }

    /// Deletes a context, including its private key. If it was current, switches to the default context.
    pub(crate) fn remove(&self, name: &str) -> Result<(), Failure> {
        self.read(name)?;
        let file = self.config_path(name);
        fs::remove_file(&file).map_err(|error| io_failure("remove", &file, &error))?;
        if self.current_name()? == name { self.set_current(DEFAULT_CONTEXT) } else { Ok(()) }
    }

    fn write(&self, file: &Path, text: &str) -> Result<(), Failure> {
        let dir = self.config_dir.join("contexts");
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir);
        created
            .and_then(|()| write_private(file, text.as_bytes()))
            .map_err(|error| io_failure("write", file, &error))
    }
}

fn io_failure(action: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::failed(format!("cannot {action} {}: {error}", path.display()))
}
