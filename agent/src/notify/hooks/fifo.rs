//! A named pipe from which other programs read what keepalived writes into its notify FIFOs.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileTypeExt as _, OpenOptionsExt as _};
use std::path::Path;

use nix::errno::Errno;
use nix::libc::O_NONBLOCK;
use nix::sys::stat::Mode;
use nix::unistd::mkfifo;

/// The pipe, which stays open while nobody reads: up to 64 KiB of lines wait in it.
#[derive(Debug)]
pub(super) struct Fifo {
    pipe: File,
    /// Lines that found no room, since the last one that did.
    lost: u64,
}

impl Fifo {
    /// Makes it if it is not there, for root alone.
    ///
    /// # Errors
    ///
    /// If it cannot be made or opened, or is something else.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        match mkfifo(path, Mode::S_IRUSR | Mode::S_IWUSR) {
            Ok(()) | Err(Errno::EEXIST) => {}
            Err(errno) => return Err(errno.into()),
        }
        // Also for reading, or it would break whenever a reader ends.
        let pipe = OpenOptions::new().read(true).write(true).custom_flags(O_NONBLOCK).open(path)?;
        match pipe.metadata()?.file_type().is_fifo() {
            true => Ok(Self { pipe, lost: 0 }),
            false => Err(io::Error::new(io::ErrorKind::InvalidInput, "it is not a FIFO")),
        }
    }

    /// Writes a line, or drops it if the pipe is full.
    pub(super) fn write(&mut self, words: &[String]) {
        // A line is shorter than what a pipe takes whole or not at all.
        match self.pipe.write_all(line(words).as_bytes()) {
            Ok(()) if self.lost > 0 => {
                tracing::warn!(
                    lost = self.lost,
                    "notify.fifo has a reader again; some lines were dropped"
                );
                self.lost = 0;
            }
            Ok(()) => {}
            Err(error) => {
                if self.lost == 0 {
                    tracing::error!(%error, "notify.fifo is full and has no reader; dropping lines");
                }
                self.lost += 1;
            }
        }
    }
}

/// keepalived has the names of instances in quotes there.
fn line(words: &[String]) -> String {
    let mut words = words.to_vec();
    if let [kind, name, ..] = words.as_mut_slice()
        && kind == "INSTANCE"
    {
        *name = format!("\"{name}\"");
    }
    words.join(" ") + "\n"
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};

    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn lines_wait_for_a_reader_and_a_full_pipe_holds_nobody_up() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("notify");
        let mut fifo = Fifo::open(&path).unwrap();
        fifo.write(&words("INSTANCE web MASTER 200"));
        let mut reader = BufReader::new(File::open(&path).unwrap());
        let mut read = || {
            let mut line = String::new();
            reader.read_line(&mut line).unwrap();
            line
        };
        assert_eq!(read(), "INSTANCE \"web\" MASTER 200\n");
        let down = "RS [10.0.0.3]:tcp:80 [192.0.2.1]:tcp:80 DOWN";
        while fifo.lost == 0 {
            fifo.write(&words(down));
        }
        assert_eq!(read(), format!("{down}\n"));
        // Another agent run finds it there.
        drop(Fifo::open(&path).unwrap());
        let other = directory.path().join("file");
        std::fs::write(&other, "").unwrap();
        assert_eq!(Fifo::open(&other).unwrap_err().to_string(), "it is not a FIFO");
    }
}
