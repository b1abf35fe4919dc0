//! Full-screen terminal with unbuffered key input. Dropping it restores the terminal's settings.

use std::io::{self, IsTerminal as _, Write as _};

use crossterm::event::{self, Event, KeyCode, KeyModifiers};
use crossterm::terminal::{self, EnterAlternateScreen, LeaveAlternateScreen};
use crossterm::{cursor, execute};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;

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
    events: mpsc::Receiver<InputEvent>,
    sigterm: Signal,
}

impl Terminal {
    /// Enters full-screen mode. Returns `None` if standard input or output is not a terminal, or if the setup fails.
    pub(super) fn open() -> Option<Self> {
        if !io::stdin().is_terminal() || !io::stdout().is_terminal() {
            return None;
        }
        let sigterm = signal(SignalKind::terminate()).ok()?;
        terminal::enable_raw_mode().ok()?;
        let (sender, events) = mpsc::channel(KEY_QUEUE_LEN);
        // The reader thread is detached, because it blocks on standard input until the process exits.
        drop(std::thread::spawn(move || {
            let read = std::iter::from_fn(|| event::read().ok());
            read.filter_map(translate).try_for_each(|event| sender.blocking_send(event))
        }));
        let use_colours = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        let terminal = Self { use_colours, events, sigterm };
        execute!(io::stdout(), EnterAlternateScreen, cursor::Hide).ok()?;
        Some(terminal)
    }

    /// Returns the size as `(columns, rows)`.
    pub(super) fn size(&self) -> (usize, usize) {
        match terminal::window_size() {
            Ok(size) if size.columns > 0 && size.rows > 0 => {
                (size.columns.into(), size.rows.into())
            }
            Ok(_) | Err(_) => (80, 24),
        }
    }

    /// Draws `lines` over the previous frame without clearing the screen, to avoid flicker. Fails if the terminal was
    /// closed, which crossterm does not report as an event.
    pub(super) fn draw(&self, lines: &[String]) -> io::Result<()> {
        let text = lines.iter().map(|line| format!("{line}\x1b[K")).collect::<Vec<_>>();
        let mut out = io::stdout().lock();
        out.write_all(format!("\x1b[H{}\x1b[J", text.join("\r\n")).as_bytes())?;
        out.flush()
    }

    /// Waits for the next key, resize or termination signal.
    pub(super) async fn next_event(&mut self) -> InputEvent {
        tokio::select! {
            event = self.events.recv() => event.unwrap_or(InputEvent::Quit),
            _ = self.sigterm.recv() => InputEvent::Quit,
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // Errors cannot be reported here.
        drop(execute!(io::stdout(), cursor::Show, LeaveAlternateScreen));
        drop(terminal::disable_raw_mode());
    }
}

fn translate(event: Event) -> Option<InputEvent> {
    use KeyCode::Char;
    let Event::Key(key) = event else {
        return matches!(event, Event::Resize(..)).then_some(InputEvent::Resized);
    };
    let is_plain = (key.modifiers - KeyModifiers::SHIFT).is_empty();
    match (key.code, is_plain) {
        // In raw mode, Ctrl-C is a key, so the terminal is restored before exiting.
        (Char('c'), _) if key.modifiers == KeyModifiers::CONTROL => Some(InputEvent::Quit),
        (KeyCode::Esc | Char('q' | 'Q'), true) => Some(InputEvent::Quit),
        (KeyCode::Left | Char('<' | ','), true) => Some(InputEvent::Left),
        (KeyCode::Right | Char('>' | '.' | 's'), true) => Some(InputEvent::Right),
        (Char('R' | 'r'), true) => Some(InputEvent::ReverseSort),
        (Char('t'), true) => Some(InputEvent::ToggleListMode),
        (KeyCode::Up | Char('k'), true) => Some(InputEvent::Up),
        (KeyCode::Down | Char('j'), true) => Some(InputEvent::Down),
        (KeyCode::PageUp, true) => Some(InputEvent::PageUp),
        (KeyCode::PageDown | Char(' '), true) => Some(InputEvent::PageDown),
        (KeyCode::Home | Char('g'), true) => Some(InputEvent::Home),
        (_, _) => None,
    }
}

#[cfg(test)]
mod tests {
    use crossterm::event::KeyEvent;

    use super::*;

    #[test]
    fn key_bindings_match_top_and_htop() {
        use InputEvent::{Down, PageDown, Quit, Resized, ReverseSort, Right, ToggleListMode, Up};
        use KeyCode::Char;
        let plain = KeyModifiers::NONE;
        #[rustfmt::skip]
        let cases = [
            (Char('q'),     plain,                  Some(Quit)),
            (Char('c'),     KeyModifiers::CONTROL,  Some(Quit)),
            (KeyCode::Esc,  plain,                  Some(Quit)),
            (KeyCode::Up,   plain,                  Some(Up)),
            (KeyCode::Down, plain,                  Some(Down)),
            (Char('s'),     plain,                  Some(Right)),
            (Char('>'),     plain,                  Some(Right)),
            (Char('R'),     KeyModifiers::SHIFT,    Some(ReverseSort)),
            (Char('t'),     plain,                  Some(ToggleListMode)),
            (Char(' '),     plain,                  Some(PageDown)),
            (KeyCode::F(1), plain,                  None),
            (Char('c'),     plain,                  None),
            (Char('q'),     KeyModifiers::CONTROL,  None),
            (Char('q'),     KeyModifiers::ALT,      None),
        ];
        for (code, modifiers, expected) in cases {
            let key = KeyEvent::new(code, modifiers);
            assert_eq!(translate(Event::Key(key)), expected, "{key:?}");
        }
        assert_eq!(translate(Event::Resize(80, 24)), Some(Resized));
    }
}
