//! Terminal colours. The output carries the same information without them.

use std::io::IsTerminal as _;

/// The semantic colour of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tone {
    /// Green: an addition, or a healthy state.
    Added,
    /// Yellow: a modification or a warning.
    Changed,
    /// Red: a removal.
    Removed,
}

/// Colours text. The `bool` is whether colours are enabled; otherwise text is left unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Painter(pub(crate) bool);

impl Painter {
    /// Enables colours if standard output is a colour terminal and `NO_COLOR` is not set.
    pub(crate) fn for_stdout() -> Self {
        let env_var = |name| std::env::var_os(name).filter(|value| !value.is_empty());
        let is_dumb = env_var("TERM").is_none_or(|term| term == "dumb");
        Self(std::io::stdout().is_terminal() && !is_dumb && env_var("NO_COLOR").is_none())
    }

    pub(crate) fn paint(self, tone: Tone, text: &str) -> String {
        if self.0 {
            format!("{}{text}{}", AnsiCode::Tone(tone).placeholder(), AnsiCode::Reset.placeholder())
        } else {
            text.to_owned()
        }
    }
}

/// An ANSI colour code. Until the text is printed, a Unicode noncharacter represents the code, because printing escapes
/// all control characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AnsiCode {
    Tone(Tone),
    Reset,
    BlackOnWhite,
}

impl AnsiCode {
    const ALL: [Self; 5] = [
        Self::Tone(Tone::Added),
        Self::Tone(Tone::Changed),
        Self::Tone(Tone::Removed),
        Self::Reset,
        Self::BlackOnWhite,
    ];

    pub(crate) const fn placeholder(self) -> char {
        self.placeholder_and_escape().0
    }

    const fn placeholder_and_escape(self) -> (char, &'static str) {
        match self {
            Self::Tone(Tone::Added) => ('\u{fdd0}', "\x1b[32m"),
            Self::Tone(Tone::Changed) => ('\u{fdd1}', "\x1b[33m"),
            Self::Tone(Tone::Removed) => ('\u{fdd2}', "\x1b[31m"),
            Self::Reset => ('\u{fdd3}', "\x1b[0m"),
            Self::BlackOnWhite => ('\u{fdd4}', "\x1b[30;107m"),
        }
    }
}

/// Escapes control characters other than newline and tab. On a terminal, also replaces the colour placeholders with
/// ANSI codes.
pub(crate) fn prepare_for_output(text: &str, is_terminal: bool) -> String {
    let text = lvsmesh_core::model::text::printable(text, &['\n', '\t']);
    let codes =
        AnsiCode::ALL.into_iter().filter(|_| is_terminal).map(AnsiCode::placeholder_and_escape);
    codes.fold(text, |text, (placeholder, code)| text.replace(placeholder, code))
}
