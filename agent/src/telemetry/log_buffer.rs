//! The last lines of the log, kept for `lvsctl debug bundle`.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use tracing_subscriber::fmt::MakeWriter;

const MAX_BYTES: usize = 256 << 10;

/// Ring buffer of formatted log lines, oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogBuffer(Arc<Mutex<Lines>>);

#[derive(Debug, Default)]
struct Lines {
    lines: VecDeque<String>,
    total_bytes: usize,
}

impl LogBuffer {
    /// Returns all buffered lines.
    #[must_use]
    pub(crate) fn text(&self) -> String {
        let buffer = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        buffer.lines.iter().map(String::as_str).collect()
    }
}

impl io::Write for LogBuffer {
    /// Each call receives one complete line.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line).into_owned();
        let mut buffer = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        buffer.total_bytes += text.len();
        buffer.lines.push_back(text);
        while buffer.total_bytes > MAX_BYTES {
            let Some(oldest) = buffer.lines.pop_front() else { break };
            buffer.total_bytes -= oldest.len();
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for LogBuffer {
    type Writer = Self;

    fn make_writer(&'a self) -> Self {
        self.clone()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn oldest_lines_are_evicted_when_full() {
        let buffer = LogBuffer::default();
        let line = |number: usize| format!("{number:>99}\n");
        for number in 0..3000 {
            buffer.make_writer().write_all(line(number).as_bytes()).unwrap();
        }
        let text = buffer.text();
        assert_eq!(text.len(), MAX_BYTES / 100 * 100);
        assert!(text.ends_with(&line(2999)) && !text.contains(&line(300)));
    }
}
