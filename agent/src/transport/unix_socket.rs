//! The Unix socket `control.sock` in the run directory, on which local users call the agent without a certificate.
//!
//! Only root and the agent's own user may connect. The file mode enforces this, and the peer's UID is checked as well.

use std::convert::Infallible;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::{Stream, stream};
use nix::unistd::{Uid, geteuid};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::sleep;

const SOCKET_FILE: &str = "control.sock";
/// Delay before retrying `accept` after an error such as running out of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// A bound Unix socket. Its file is removed on drop.
#[derive(Debug)]
pub(crate) struct LocalSocket {
    listener: UnixListener,
    path: PathBuf,
}

impl LocalSocket {
    /// Binds the socket, replacing any stale one. The file appears atomically with its final mode.
    ///
    /// # Errors
    ///
    /// If the directory cannot be written to, or its path is too long for a socket (about 90 bytes).
    pub(crate) fn bind(run_dir: &Path) -> io::Result<Self> {
        Self::bind_as(run_dir, SOCKET_FILE)
    }

    /// Like [`Self::bind`], with another file name.
    pub(crate) fn bind_as(run_dir: &Path, file: &str) -> io::Result<Self> {
        let path = run_dir.join(file);
        let temp_path = run_dir.join(format!("{file}.new"));
        match fs::remove_file(&temp_path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let listener = UnixListener::bind(&temp_path)?;
        fs::set_permissions(&temp_path, Permissions::from_mode(0o600))?;
        fs::rename(&temp_path, &path)?;
        Ok(Self { listener, path })
    }

    /// Returns the stream of connections from authorized users.
    pub(crate) fn connections(self) -> impl Stream<Item = Result<UnixStream, Infallible>> {
        stream::unfold(self, |socket| async move {
            loop {
                match socket.listener.accept().await {
                    Ok((connection, _)) if is_peer_root_or_same_user(&connection) => {
                        return Some((Ok(connection), socket));
                    }
                    Ok(_) => tracing::warn!("rejected a non-root user on {SOCKET_FILE}"),
                    Err(error) => {
                        tracing::debug!(%error, "cannot accept connections on {SOCKET_FILE}");
                        sleep(ACCEPT_BACKOFF).await;
                    }
                }
            }
        })
    }
}

impl Drop for LocalSocket {
    fn drop(&mut self) {
        // A stale file would make clients wait for an agent that is not running.
        drop(fs::remove_file(&self.path));
    }
}

fn is_peer_root_or_same_user(connection: &UnixStream) -> bool {
    let user = connection.peer_cred().map(|credentials| Uid::from_raw(credentials.uid()));
    user.is_ok_and(|user| user.is_root() || user == geteuid())
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::StreamExt as _;

    use super::*;

    #[tokio::test]
    async fn socket_is_owner_only_and_replaces_a_stale_one() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(SOCKET_FILE);
        // Leave a stale socket, as after a crash.
        std::mem::forget(LocalSocket::bind(dir.path()).unwrap());
        assert!(path.exists());

        let socket = LocalSocket::bind(dir.path()).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "a leftover stays behind");
        {
            let mut connections = pin!(socket.connections());
            let (connected, accepted) =
                tokio::join!(UnixStream::connect(&path), connections.next());
            assert!(connected.is_ok() && accepted.is_some());
        }
        assert!(!path.exists(), "nobody is there any more");
    }
}
