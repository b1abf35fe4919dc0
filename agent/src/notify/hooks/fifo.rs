//! Writes notifications to a named pipe in the format of keepalived's notify FIFOs.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileTypeExt as _, OpenOptionsExt as _};
use std::path::Path;

use nix::errno::Errno;
use nix::libc::O_NONBLOCK;
use nix::sys::stat::Mode;
use nix::unistd::mkfifo;

/// A notify FIFO. It stays open without a reader and buffers up to 64 KiB of lines.
#[derive(Debug)]
pub(super) struct Fifo {
    pipe: File,
    /// Number of lines dropped since the last successful write.
    dropped_lines: u64,
}

impl Fifo {
    /// Opens the FIFO, creating it with mode 0600 if it does not exist.
    ///
    /// # Errors
    ///
    /// If the path cannot be created or opened, or is not a FIFO.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        match mkfifo(path, Mode::S_IRUSR | Mode::S_IWUSR) {
            Ok(()) | Err(Errno::EEXIST) => {}
            Err(errno) => return Err(errno.into()),
        }
        // Open for reading too, or writes would fail whenever the last reader exits.
        let pipe = OpenOptions::new().read(true).write(true).custom_flags(O_NONBLOCK).open(path)?;
        match pipe.metadata()?.file_type().is_fifo() {
            true => Ok(Self { pipe, dropped_lines: 0 }),
            false => Err(io::Error::new(io::ErrorKind::InvalidInput, "it is not a FIFO")),
        }
    }

    /// Writes a line, or drops it if the pipe is full.
    pub(super) fn write(&mut self, arguments: &[String]) {
        // A line is shorter than `PIPE_BUF`, so the write is atomic.
        match self.pipe.write_all(format_line(arguments).as_bytes()) {
            Ok(()) if self.dropped_lines > 0 => {
                tracing::warn!(
                    lost = self.dropped_lines,
                    "notify.fifo has a reader again; some lines were dropped"
                );
                self.dropped_lines = 0;
            }
            Ok(()) => {}
            Err(error) => {
                if self.dropped_lines == 0 {
                    tracing::error!(%error, "notify.fifo is full and has no reader; dropping lines");
                }
                self.dropped_lines += 1;
            }
        }
    }
}

/// Formats a FIFO line. Instance names are quoted, as in keepalived.
fn format_line(arguments: &[String]) -> String {
    let mut arguments = arguments.to_vec();
    if let [kind, name, ..] = arguments.as_mut_slice()
        && kind == "INSTANCE"
    {
        *name = format!("\"{name}\"");
    }
    arguments.join(" ") + "\n"
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};

    use super::*;

    fn split_arguments(line: &str) -> Vec<String> {
        line.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn fifo_buffers_lines_and_does_not_block_when_full() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("notify");
        let mut fifo = Fifo::open(&path).unwrap();
        fifo.write(&split_arguments("INSTANCE web MASTER 200"));
        let mut reader = BufReader::new(File::open(&path).unwrap());
        let mut read_line = || {
            let mut line = String::new();
            reader.read_line(&mut line).unwrap();
            line
        };
        assert_eq!(read_line(), "INSTANCE \"web\" MASTER 200\n");
        let down = "RS [10.0.0.3]:tcp:80 [192.0.2.1]:tcp:80 DOWN";
        while fifo.dropped_lines == 0 {
            fifo.write(&split_arguments(down));
        }
        assert_eq!(read_line(), format!("{down}\n"));
        // A restarted agent reuses the existing FIFO.
        drop(Fifo::open(&path).unwrap());
        let other = directory.path().join("file");
        std::fs::write(&other, "").unwrap();
        assert_eq!(Fifo::open(&other).unwrap_err().to_string(), "it is not a FIFO");
    }
}
