//! Completion scripts for the supported shells.

use clap::ValueEnum;

/// Shells that support completion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Shell {
    Bash,
    Zsh,
    Fish,
}

impl Shell {
    /// Returns the script that registers completion with this shell.
    #[must_use]
    pub const fn script(self) -> &'static str {
        match self {
            Self::Bash => include_str!("completion_shells/lvsctl.bash"),
            Self::Zsh => include_str!("completion_shells/_lvsctl"),
            Self::Fish => include_str!("completion_shells/lvsctl.fish"),
        }
    }
}
