//! Passwords and tokens, which documents name by file.
//!
//! Only files below one directory count. Otherwise whoever may change the document could have the agent, which is root, send any file of its machine somewhere.

use super::error::ClientError;
use std::path::Path;
use std::sync::Arc;

use lvsmesh_common::text;
use lvsmesh_core::model::Secret;

/// Where they are: `secrets` in `agent.toml`.
#[derive(Clone, Debug)]
pub struct Secrets(Arc<Path>);

fn unusable(file: &str, reason: impl ToString) -> ClientError {
    ClientError::SecretFile { file: file.to_owned(), reason: reason.to_string() }
}

impl Secrets {
    /// Those below that directory.
    #[must_use]
    pub fn below(directory: &Path) -> Self {
        Self(directory.into())
    }

    /// The first line of a file, read each time: tokens and passwords are renewed.
    ///
    /// # Errors
    ///
    /// If there is none, in one line.
    pub fn read(&self, file: &str) -> Result<Secret, ClientError> {
        let text = self.whole(file)?;
        match text.expose().lines().next().unwrap_or_default().trim() {
            "" => Err(unusable(file, "the first line is empty")),
            line if line.contains(char::REPLACEMENT_CHARACTER) => {
                Err(unusable(file, "invalid encoding: expected UTF-8"))
            }
            line => Ok(line.into()),
        }
    }

    /// All of a file.
    ///
    /// # Errors
    ///
    /// If it cannot be read, or is elsewhere, in one line.
    pub fn whole(&self, file: &str) -> Result<Secret, ClientError> {
        // A link in the directory may lead out of it: whoever has put it there is root.
        let named = Path::new(file);
        let steps_back = named.components().any(|part| part == std::path::Component::ParentDir);
        if steps_back || !named.starts_with(&self.0) {
            return Err(ClientError::OutsideSecrets {
                file: file.to_owned(),
                directory: self.0.to_path_buf(),
            });
        }
        let text = text::file(named).map_err(|error| unusable(file, error))?;
        Ok(text.as_str().into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_names_files_of_one_directory_and_no_others() {
        let directory = tempfile::tempdir().unwrap();
        let below = directory.path().join("secrets");
        std::fs::create_dir(&below).unwrap();
        let write = |name: &str, text: &str| {
            std::fs::write(directory.path().join(name), text).unwrap();
            directory.path().join(name).display().to_string()
        };
        let (own, other) = (write("secrets/mail", "sesame\nmore\n"), write("shadow", "root:x\n"));
        let secrets = Secrets::below(&below);
        assert_eq!(secrets.read(&own), Ok("sesame".into()));
        let latin = below.join("latin");
        std::fs::write(&latin, b"s\xe4same").unwrap();
        assert!(
            secrets
                .read(&latin.display().to_string())
                .unwrap_err()
                .to_string()
                .contains("invalid encoding")
        );
        let around = format!("{}/../shadow", below.display());
        for file in [other, around] {
            let refused = secrets.read(&file).unwrap_err().to_string();
            assert!(
                refused.contains("not in the secrets directory") && !refused.contains("root:x"),
                "{refused}"
            );
        }
        let empty = write("secrets/empty", "\n");
        assert_eq!(secrets.read(&empty), Err(unusable(&empty, "the first line is empty")));
    }
}
