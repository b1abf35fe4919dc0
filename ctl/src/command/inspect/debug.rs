//! `lvsctl debug`.

mod archive;
mod bundle;
mod collect;
mod redact_fields;
mod redact_text;

/// Collect information for bug reports.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Debug {
    Bundle(bundle::Bundle),
}

impl Debug {
    pub(crate) async fn run(
        self,
        options: &crate::options::Options,
    ) -> Result<crate::output::Outcome, crate::error::Failure> {
        let Self::Bundle(bundle) = self;
        bundle.run(options).await
    }
}
