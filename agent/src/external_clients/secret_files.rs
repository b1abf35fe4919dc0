//! Reads the password and token files that the document refers to.
//!
//! Only files in the secrets directory are allowed. Otherwise anyone who can edit the document could make the agent,
//! which runs as root, send any local file to a remote server.

use super::error::ClientError;
use std::path::Path;
use std::sync::Arc;

use lvsmesh_common::text;
use lvsmesh_core::model::Secret;

/// The directory of secret files, set by `secrets` in `agent.toml`.
#[derive(Clone, Debug)]
pub struct Secrets(Arc<Path>);

fn secret_file_error(file: &str, reason: impl ToString) -> ClientError {
    ClientError::SecretFile { file: file.to_owned(), reason: reason.to_string() }
}

impl Secrets {
    /// Creates a reader for the secret files under `directory`.
    #[must_use]
    pub fn below(directory: &Path) -> Self {
        Self(directory.into())
    }

    /// Reads the first line of a secret file. Not cached, because tokens and passwords are rotated.
    ///
    /// # Errors
    ///
    /// If [`Self::read_all`] fails, or the first line is empty or not UTF-8.
    pub fn read(&self, file: &str) -> Result<Secret, ClientError> {
        let text = self.read_all(file)?;
        match text.expose().lines().next().unwrap_or_default().trim() {
            "" => Err(secret_file_error(file, "the first line is empty")),
            line if line.contains(char::REPLACEMENT_CHARACTER) => {
                Err(secret_file_error(file, "invalid encoding: expected UTF-8"))
            }
            line => Ok(line.into()),
        }
    }

    /// Reads a whole secret file.
    ///
    /// # Errors
    ///
    /// If the file is unreadable or outside the secrets directory.
    pub fn read_all(&self, file: &str) -> Result<Secret, ClientError> {
        // Symlinks may point outside the directory, because only root can create them there.
        let path = Path::new(file);
        let has_parent_component =
            path.components().any(|part| part == std::path::Component::ParentDir);
        if has_parent_component || !path.starts_with(&self.0) {
            return Err(ClientError::OutsideSecrets {
                file: file.to_owned(),
                directory: self.0.to_path_buf(),
            });
        }
        let text = text::file(path).map_err(|error| secret_file_error(file, error))?;
        Ok(text.as_str().into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_in_secrets_directory_are_readable() {
        let directory = tempfile::tempdir().unwrap();
        let secrets_dir = directory.path().join("secrets");
        std::fs::create_dir(&secrets_dir).unwrap();
        let write = |name: &str, text: &str| {
            std::fs::write(directory.path().join(name), text).unwrap();
            directory.path().join(name).display().to_string()
        };
        let (inside, outside) =
            (write("secrets/mail", "sesame\nmore\n"), write("shadow", "root:x\n"));
        let secrets = Secrets::below(&secrets_dir);
        assert_eq!(secrets.read(&inside), Ok("sesame".into()));
        let latin = secrets_dir.join("latin");
        std::fs::write(&latin, b"s\xe4same").unwrap();
        assert!(
            secrets
                .read(&latin.display().to_string())
                .unwrap_err()
                .to_string()
                .contains("invalid encoding")
        );
        let traversal = format!("{}/../shadow", secrets_dir.display());
        for file in [outside, traversal] {
            let refused = secrets.read(&file).unwrap_err().to_string();
            assert!(
                refused.contains("not in the secrets directory") && !refused.contains("root:x"),
                "{refused}"
            );
        }
        let empty = write("secrets/empty", "\n");
        assert_eq!(secrets.read(&empty), Err(secret_file_error(&empty, "the first line is empty")));
    }
}
