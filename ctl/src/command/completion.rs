//! `lvsctl completion`.

use serde::Serialize;

use crate::completion_shells::Shell;
use crate::error::Failure;
use crate::options::Options;
use crate::output::{Outcome, format_output};

const EXAMPLES: &str = "\
The packages install these scripts. Otherwise:
  source <(lvsctl completion bash)                 in ~/.bashrc
  source <(lvsctl completion zsh)                  in ~/.zshrc, after compinit
  lvsctl completion fish | source                  in ~/.config/fish/config.fish";

/// Print a shell completion script.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Completion {
    /// The shell.
    shell: Shell,
}

impl Completion {
    #[expect(
        clippy::unused_async,
        reason = "every command runs like this, and others ask an agent"
    )]
    pub(super) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let script = self.shell.script();
        let json = Json { script };
        format_output(options.format(), &json, || script.to_owned()).map(Outcome::success)
    }
}

#[derive(Debug, Serialize)]
struct Json<'a> {
    script: &'a str,
}
