//! Full-screen terminal with unbuffered key input. Dropping it restores the terminal's settings.

use std::io::{IsTerminal as _, Read as _, Write as _};

use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;

/// Switches to the alternate screen and hides the cursor.
const ENTER_ALT_SCREEN: &str = "\x1b[?1049h\x1b[?25l";
const LEAVE_ALT_SCREEN: &str = "\x1b[?25h\x1b[?1049l";
/// Maximum number of unhandled keys. The reader thread blocks when the queue is full.
const KEY_QUEUE_LEN: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InputEvent {
    Quit,
    Resized,
    Left,
    Right,
    ReverseSort,
    ToggleListMode,
    Up,
    Down,
    PageUp,
    PageDown,
    Home,
}

#[derive(Debug)]
pub(super) struct Terminal {
    /// Whether output is coloured. False if `NO_COLOR` is set.
    pub(super) use_colours: bool,
    original_termios: Termios,
    keys: mpsc::Receiver<InputEvent>,
    sigwinch: Signal,
    sigterm: Signal,
}

impl Terminal {
    /// Enters full-screen mode. Returns `None` if standard input or output is not a terminal, or if the setup fails.
    pub(super) fn open() -> Option<Self> {
        let (stdin, stdout) = (std::io::stdin(), std::io::stdout());
        if !stdin.is_terminal() || !stdout.is_terminal() {
            return None;
        }
        let sigwinch = signal(SignalKind::window_change()).ok()?;
        let sigterm = signal(SignalKind::terminate()).ok()?;
        let original_termios = tcgetattr(&stdin).ok()?;
        let mut raw = original_termios.clone();
        // Receive Ctrl-C as a key, so that the terminal is restored before exiting.
        raw.local_modes -= LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG;
        tcsetattr(&stdin, OptionalActions::Now, &raw).ok()?;
        let (sender, keys) = mpsc::channel(KEY_QUEUE_LEN);
        // The reader thread is detached, because it blocks on standard input until the process exits.
        drop(std::thread::spawn(move || {
            let mut typed = [0; 32];
            while let Ok(length @ 1..) = std::io::stdin().read(&mut typed) {
                for key in decode_keys(&typed[..length]) {
                    if sender.blocking_send(key).is_err() {
                        return;
                    }
                }
            }
            let _ended = sender.blocking_send(InputEvent::Quit);
        }));
        let use_colours = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        let terminal = Self { use_colours, original_termios, keys, sigwinch, sigterm };
        write_raw(ENTER_ALT_SCREEN);
        Some(terminal)
    }

    /// Returns the size as `(columns, rows)`.
    pub(super) fn size(&self) -> (usize, usize) {
        match tcgetwinsize(std::io::stdout()) {
            Ok(size) if size.ws_col > 0 && size.ws_row > 0 => {
                (usize::from(size.ws_col), usize::from(size.ws_row))
            }
            Ok(_) | Err(_) => (80, 24),
        }
    }

    /// Draws `lines` over the previous frame without clearing the screen, to avoid flicker.
    pub(super) fn draw(&self, lines: &[String]) {
        let text = lines.iter().map(|line| format!("{line}\x1b[K")).collect::<Vec<_>>();
        write_raw(&format!("\x1b[H{}\x1b[J", text.join("\r\n")));
    }

    /// Waits for the next key, resize or termination signal.
    pub(super) async fn next_event(&mut self) -> InputEvent {
        tokio::select! {
            key = self.keys.recv() => key.unwrap_or(InputEvent::Quit),
            _ = self.sigwinch.recv() => InputEvent::Resized,
            _ = self.sigterm.recv() => InputEvent::Quit,
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        write_raw(LEAVE_ALT_SCREEN);
        // An error cannot be reported here.
        let _restored = tcsetattr(std::io::stdin(), OptionalActions::Now, &self.original_termios);
    }
}

fn write_raw(text: &str) {
    let mut out = std::io::stdout().lock();
    // Ignore errors: a closed terminal also closes the input, which ends the command.
    drop(out.write_all(text.as_bytes()).and_then(|()| out.flush()));
}

/// Decodes input bytes into keys. Assumes that an escape sequence arrives in one read.
fn decode_keys(typed: &[u8]) -> Vec<InputEvent> {
    const SEQUENCES: [(&[u8], InputEvent); 11] = [
        (b"\x1b[A", InputEvent::Up),
        (b"\x1b[B", InputEvent::Down),
        (b"\x1b[C", InputEvent::Right),
        (b"\x1b[D", InputEvent::Left),
        (b"\x1bOA", InputEvent::Up),
        (b"\x1bOB", InputEvent::Down),
        (b"\x1bOC", InputEvent::Right),
        (b"\x1bOD", InputEvent::Left),
        (b"\x1b[5~", InputEvent::PageUp),
        (b"\x1b[6~", InputEvent::PageDown),
        (b"\x1b[H", InputEvent::Home),
    ];
    let mut keys = Vec::new();
    let mut remaining = typed;
    while let Some((first, rest)) = remaining.split_first() {
        if let Some((sequence, key)) = SEQUENCES.iter().find(|(it, _)| remaining.starts_with(it)) {
            keys.push(*key);
            remaining = &remaining[sequence.len()..];
            continue;
        }
        if *first == 0x1b && !rest.is_empty() {
            // Discard the rest of the input after an unknown escape sequence.
            break;
        }
        keys.extend(match first {
            // Control-C, escape.
            b'q' | b'Q' | 0x03 | 0x1b => Some(InputEvent::Quit),
            b'<' | b',' => Some(InputEvent::Left),
            b'>' | b'.' | b's' => Some(InputEvent::Right),
            b'R' | b'r' => Some(InputEvent::ReverseSort),
            b't' => Some(InputEvent::ToggleListMode),
            b'k' => Some(InputEvent::Up),
            b'j' => Some(InputEvent::Down),
            b' ' => Some(InputEvent::PageDown),
            b'g' => Some(InputEvent::Home),
            _ => None,
        });
        remaining = rest;
    }
    keys
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_bindings_match_top_and_htop() {
        use InputEvent::{Down, PageDown, Quit, ReverseSort, Right, ToggleListMode, Up};
        let cases: [(&[u8], &[InputEvent]); 8] = [
            (b"q", &[Quit]),
            (b"\x03", &[Quit]),
            (b"\x1b", &[Quit]),
            (b"\x1b[A\x1b[B", &[Up, Down]),
            (b"s>Rt ", &[Right, Right, ReverseSort, ToggleListMode, PageDown]),
            // F1, and an accidental paste.
            (b"\x1bOP", &[]),
            (b"\x1b[200~quit", &[]),
            (b"x", &[]),
        ];
        for (typed, expected) in cases {
            assert_eq!(decode_keys(typed), expected, "{typed:?}");
        }
    }
}
