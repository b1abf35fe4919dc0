//! Whether an inexact import or export fails.

use crate::error::{Exit, Failure};

#[derive(Clone, Debug, clap::Args)]
pub(super) struct Strictness {
    /// Succeed although something is omitted or would behave differently. The output is the same.
    #[arg(long)]
    no_strict: bool,
}

impl Strictness {
    /// Returns the failure for an inexact result, unless such a result is accepted.
    pub(super) fn failure(&self, message: impl Into<String>) -> Option<Failure> {
        let hint = "the output was written; to accept it as it is, add --no-strict";
        (!self.no_strict).then(|| Failure::new(Exit::ChangesPending, message).with_hint(hint))
    }
}
