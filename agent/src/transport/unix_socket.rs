//! The socket on which whoever runs this machine asks its agent without a certificate.
//!
//! *In*: connections to `control.sock` in the run directory. *Out*: those of root and of the agent's own user; the file's mode keeps others out, and
//! who they are is checked once more.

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

/// Name of the socket below the run directory.
const FILE: &str = "control.sock";
/// A machine without a free descriptor is asked again after this.
const PAUSE: Duration = Duration::from_millis(100);

/// The socket, bound. Its file goes when this is dropped.
#[derive(Debug)]
pub struct LocalSocket {
    listener: UnixListener,
    path: PathBuf,
}

impl LocalSocket {
    /// Takes the place of the socket that an earlier agent has left. The file appears with its final mode.
    ///
    /// # Errors
    ///
    /// If the directory cannot be written to, or its path is too long for a socket (about 90 bytes).
    pub fn bind(run_dir: &Path) -> io::Result<Self> {
        Self::bind_as(run_dir, FILE)
    }

    /// The same with another file name.
    pub(crate) fn bind_as(run_dir: &Path, file: &str) -> io::Result<Self> {
        let path = run_dir.join(file);
        let unfinished = run_dir.join(format!("{file}.new"));
        match fs::remove_file(&unfinished) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let listener = UnixListener::bind(&unfinished)?;
        fs::set_permissions(&unfinished, Permissions::from_mode(0o600))?;
        fs::rename(&unfinished, &path)?;
        Ok(Self { listener, path })
    }

    /// Every connection of somebody who may ask.
    pub fn connections(self) -> impl Stream<Item = Result<UnixStream, Infallible>> {
        stream::unfold(self, |socket| async move {
            loop {
                match socket.listener.accept().await {
                    Ok((connection, _)) if is_trusted(&connection) => {
                        return Some((Ok(connection), socket));
                    }
                    Ok(_) => tracing::warn!("rejected a non-root user on {FILE}"),
                    Err(error) => {
                        tracing::debug!(%error, "cannot accept connections on {FILE}");
                        sleep(PAUSE).await;
                    }
                }
            }
        })
    }
}

impl Drop for LocalSocket {
    fn drop(&mut self) {
        // Whoever finds the file would wait for an agent that does not run.
        drop(fs::remove_file(&self.path));
    }
}

fn is_trusted(connection: &UnixStream) -> bool {
    let user = connection.peer_cred().map(|credentials| Uid::from_raw(credentials.uid()));
    user.is_ok_and(|user| user.is_root() || user == geteuid())
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::StreamExt as _;

    use super::*;

    #[tokio::test]
    async fn the_socket_is_its_owners_alone_and_takes_the_place_of_a_dead_one() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE);
        // As after a crash.
        std::mem::forget(LocalSocket::bind(dir.path()).unwrap());
        assert!(path.exists());

        let socket = LocalSocket::bind(dir.path()).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "a leftover stays behind");
        {
            let mut connections = pin!(socket.connections());
            let (made, accepted) = tokio::join!(UnixStream::connect(&path), connections.next());
            assert!(made.is_ok() && accepted.is_some());
        }
        assert!(!path.exists(), "nobody is there any more");
    }
}
