//! Reads the password and token files that the document refers to.
//!
//! Only files in the secrets directory are allowed. Otherwise anyone who can edit the document could make the agent,
//! which runs as root, send any local file to a remote server.

use super::error::ClientError;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_common::text;
use lvsmesh_core::model::Secret;
use tokio::time::timeout;

use crate::blocking::shared_reads::SharedReads;

/// Shorter than the timeouts of requests, so that the error names the file.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// The directory of secret files, set by `secrets` in `agent.toml`.
#[derive(Clone, Debug)]
pub(crate) struct Secrets(Arc<Path>);

fn secret_file_error(file: &str, reason: impl ToString) -> ClientError {
    ClientError::SecretFile { file: file.to_owned(), reason: reason.to_string() }
}

impl Secrets {
    /// Creates a reader for the secret files under `directory`.
    #[must_use]
    pub(crate) fn below(directory: &Path) -> Self {
        Self(directory.into())
    }

    /// Returns the first line of a file. A hung file system causes an error instead of blocking the runtime.
    pub(crate) async fn load(&self, file: &str) -> Result<Secret, ClientError> {
        self.load_within(file, READ_TIMEOUT).await
    }

    pub(crate) async fn load_within(
        &self,
        file: &str,
        time_limit: Duration,
    ) -> Result<Secret, ClientError> {
        first_line(file, &self.load_all_within(file, time_limit).await?)
    }

    /// Like [`Self::read_all`], for async code.
    pub(crate) async fn load_all(&self, file: &str) -> Result<Secret, ClientError> {
        self.load_all_within(file, READ_TIMEOUT).await
    }

    async fn load_all_within(
        &self,
        file: &str,
        time_limit: Duration,
    ) -> Result<Secret, ClientError> {
        static READS: SharedReads<PathBuf, Result<Secret, String>> = SharedReads::new();
        let path = self.allowed_path(file)?.to_owned();
        let read = READS.read(path.clone(), move || read_file(&path));
        let result = timeout(time_limit, read).await;
        let result =
            result.unwrap_or_else(|_| Err(format!("reading it takes more than {time_limit:?}")));
        result.map_err(|reason| secret_file_error(file, reason))
    }

    /// Reads a whole secret file.
    ///
    /// # Errors
    ///
    /// If the file is unreadable or outside the secrets directory.
    pub(crate) fn read_all(&self, file: &str) -> Result<Secret, ClientError> {
        read_file(self.allowed_path(file)?).map_err(|reason| secret_file_error(file, reason))
    }

    fn allowed_path<'a>(&self, file: &'a str) -> Result<&'a Path, ClientError> {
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
        Ok(path)
    }
}

fn read_file(path: &Path) -> Result<Secret, String> {
    text::file(path).map(|text| text.as_str().into()).map_err(|error| error.to_string())
}

fn first_line(file: &str, text: &Secret) -> Result<Secret, ClientError> {
    match text.expose().lines().next().unwrap_or_default().trim() {
        "" => Err(secret_file_error(file, "the first line is empty")),
        line if line.contains(char::REPLACEMENT_CHARACTER) => {
            Err(secret_file_error(file, "invalid encoding: expected UTF-8"))
        }
        line => Ok(line.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[tokio::test]
    async fn only_files_in_secrets_directory_are_readable() {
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
        assert_eq!(secrets.load(&inside).await, Ok("sesame".into()));
        let latin = secrets_dir.join("latin");
        std::fs::write(&latin, b"s\xe4same").unwrap();
        assert!(
            secrets
                .load(&latin.display().to_string())
                .await
                .unwrap_err()
                .to_string()
                .contains("invalid encoding")
        );
        let traversal = format!("{}/../shadow", secrets_dir.display());
        for file in [outside, traversal] {
            let refused = secrets.load(&file).await.unwrap_err().to_string();
            assert!(
                refused.contains("not in the secrets directory") && !refused.contains("root:x"),
                "{refused}"
            );
        }
        let empty = write("secrets/empty", "\n");
        assert_eq!(
            secrets.load(&empty).await,
            Err(secret_file_error(&empty, "the first line is empty"))
        );
    }

    /// A FIFO without a writer stands in for a hung file system.
    #[tokio::test]
    async fn blocked_file_fails_without_blocking_the_runtime() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("token").display().to_string();
        nix::unistd::mkfifo(file.as_str(), nix::sys::stat::Mode::S_IRWXU).unwrap();
        let secrets = Secrets::below(directory.path());
        let blocked = secrets.load_within(&file, Duration::from_millis(100)).await;

        let writer = std::fs::File::create(&file).unwrap();
        std::fs::remove_file(&file).unwrap();
        std::fs::write(&file, "sesame\n").unwrap();
        drop(writer);
        assert_eq!(blocked, Err(secret_file_error(&file, "reading it takes more than 100ms")));
        assert_eq!(secrets.load(&file).await, Ok("sesame".into()));
        assert_matches!(secrets.load("/outside").await, Err(ClientError::OutsideSecrets { .. }));
    }
}
