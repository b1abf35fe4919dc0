//! The last lines of the log, kept for `lvsctl debug bundle`.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use tracing_subscriber::fmt::MakeWriter;

/// Bytes that are kept.
const MOST: usize = 256 << 10;

/// As they were written, oldest first.
#[derive(Clone, Debug, Default)]
pub struct LogBuffer(Arc<Mutex<Lines>>);

#[derive(Debug, Default)]
struct Lines {
    lines: VecDeque<String>,
    length: usize,
}

impl LogBuffer {
    /// All of them.
    #[must_use]
    pub fn text(&self) -> String {
        let kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        kept.lines.iter().map(String::as_str).collect()
    }
}

impl io::Write for LogBuffer {
    /// A line comes whole.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line).into_owned();
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        kept.length += text.len();
        kept.lines.push_back(text);
        while kept.length > MOST {
            let Some(oldest) = kept.lines.pop_front() else { break };
            kept.length -= oldest.len();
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
    fn the_oldest_lines_make_room() {
        let recent = LogBuffer::default();
        let line = |number: usize| format!("{number:>99}\n");
        for number in 0..3000 {
            recent.make_writer().write_all(line(number).as_bytes()).unwrap();
        }
        let text = recent.text();
        assert_eq!(text.len(), MOST / 100 * 100);
        assert!(text.ends_with(&line(2999)) && !text.contains(&line(300)));
    }
}
