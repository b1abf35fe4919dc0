//! Colours for people who look at a terminal. Whatever is coloured says the same without.

use std::io::IsTerminal as _;

/// What a line is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tone {
    /// Something comes, or is well.
    Added,
    /// Something changes, or is to be looked at.
    Changed,
    /// Something goes.
    Removed,
}

/// Whether to use colours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Paint(pub(crate) bool);

impl Paint {
    /// On a terminal that can, unless `NO_COLOR` is set.
    pub(crate) fn of_stdout() -> Self {
        let set = |name| std::env::var_os(name).filter(|value| !value.is_empty());
        let dumb = set("TERM").is_none_or(|term| term == "dumb");
        Self(std::io::stdout().is_terminal() && !dumb && set("NO_COLOR").is_none())
    }

    pub(crate) fn tone(self, tone: Tone, text: &str) -> String {
        if self.0 {
            format!("{}{text}{}", Code::Tone(tone).mark(), Code::Reset.mark())
        } else {
            text.to_owned()
        }
    }
}

/// A command to the terminal. Until the text is printed it is a Unicode noncharacter, because every control character in the text is escaped then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Code {
    Tone(Tone),
    Reset,
    BlackOnWhite,
}

impl Code {
    const ALL: [Self; 5] = [
        Self::Tone(Tone::Added),
        Self::Tone(Tone::Changed),
        Self::Tone(Tone::Removed),
        Self::Reset,
        Self::BlackOnWhite,
    ];

    pub(crate) const fn mark(self) -> char {
        self.forms().0
    }

    const fn forms(self) -> (char, &'static str) {
        match self {
            Self::Tone(Tone::Added) => ('\u{fdd0}', "\x1b[32m"),
            Self::Tone(Tone::Changed) => ('\u{fdd1}', "\x1b[33m"),
            Self::Tone(Tone::Removed) => ('\u{fdd2}', "\x1b[31m"),
            Self::Reset => ('\u{fdd3}', "\x1b[0m"),
            Self::BlackOnWhite => ('\u{fdd4}', "\x1b[30;107m"),
        }
    }
}

/// Text as it may be printed: without control characters other than line ends and tabs, and with colours on a terminal.
pub(crate) fn printed(text: &str, terminal: bool) -> String {
    let text = lvsmesh_core::model::text::printable(text, &['\n', '\t']);
    let codes = Code::ALL.into_iter().filter(|_| terminal).map(Code::forms);
    codes.fold(text, |text, (mark, code)| text.replace(mark, code))
}
