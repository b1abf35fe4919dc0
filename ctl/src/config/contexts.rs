//! Contexts: several fleets side by side, one file each below `~/.config/lvsmesh/contexts`, and a file that names the one in use.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use lvsmesh_core::model::text::is_name;

use super::file::File;
use crate::error::{Exit, Failure};
use crate::private_file::write_private;

/// What `config.yaml` says, or without it this machine's agent.
pub(crate) const DEFAULT: &str = "default";

/// What follows a context's name.
const ENDING: &str = ".yaml";

/// Those of one user.
#[derive(Clone, Debug)]
pub(crate) struct Contexts {
    /// `~/.config/lvsmesh`
    dir: PathBuf,
}

impl Contexts {
    pub(crate) fn of(home: &Path) -> Self {
        Self { dir: home.join(".config/lvsmesh") }
    }

    /// The file that says what holds in that context.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        match name {
            DEFAULT => self.dir.join("config.yaml"),
            name => self.dir.join("contexts").join(format!("{name}{ENDING}")),
        }
    }

    /// Names the one in use.
    fn mark(&self) -> PathBuf {
        self.dir.join("contexts/current")
    }

    /// The one in use.
    pub(crate) fn current(&self) -> Result<String, Failure> {
        let mark = self.mark();
        match fs::read_to_string(&mark) {
            Ok(name) => Ok(name.trim().to_owned()),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(DEFAULT.to_owned()),
            Err(error) => Err(failed("read", &mark, &error)),
        }
    }

    /// What holds in that context; of the default one perhaps nothing.
    pub(crate) fn read(&self, name: &str) -> Result<File, Failure> {
        let unknown = || {
            Failure::new(Exit::NotFound, format!("context `{name}` not found"))
                .hint("`lvsctl context list` lists them; `lvsctl login FILE` adds one")
        };
        if !is_name(name) {
            return Err(unknown());
        }
        match File::read(&self.file(name))? {
            Some(file) => Ok(file),
            None if name == DEFAULT => Ok(File::default()),
            None => Err(unknown()),
        }
    }

    /// All that there are, by name, the default one first.
    pub(crate) fn all(&self) -> Result<Vec<String>, Failure> {
        let dir = self.dir.join("contexts");
        let entries = match fs::read_dir(&dir) {
            Ok(entries) => entries.collect::<io::Result<Vec<_>>>(),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(vec![]),
            Err(error) => Err(error),
        };
        let entries = entries.map_err(|error| failed("read", &dir, &error))?;
        let names = entries.iter().filter_map(|entry| {
            let file = entry.file_name();
            let name = file.to_str()?.strip_suffix(ENDING)?;
            is_name(name).then(|| name.to_owned())
        });
        let mut names: Vec<String> = names.filter(|name| name != DEFAULT).collect();
        names.sort();
        names.insert(0, DEFAULT.to_owned());
        Ok(names)
    }

    /// Uses that one from now on.
    pub(crate) fn choose(&self, name: &str) -> Result<(), Failure> {
        self.read(name)?;
        self.write(&self.mark(), &format!("{name}\n"))
    }

    /// Keeps what holds in a context.
    pub(crate) fn keep(&self, name: &str, file: &File) -> Result<(), Failure> {
        self.write(&self.file(name), &file.text())
    }

    /// Forgets one, with the key in it.
    pub(crate) fn remove(&self, name: &str) -> Result<(), Failure> {
        self.read(name)?;
        let file = self.file(name);
        fs::remove_file(&file).map_err(|error| failed("remove", &file, &error))?;
        if self.current()? == name { self.choose(DEFAULT) } else { Ok(()) }
    }

    fn write(&self, file: &Path, text: &str) -> Result<(), Failure> {
        let dir = self.dir.join("contexts");
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir);
        made.and_then(|()| write_private(file, text.as_bytes()))
            .map_err(|error| failed("write", file, &error))
    }
}

fn failed(doing: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::new(Exit::Failed, format!("cannot {doing} {}: {error}", path.display()))
}
