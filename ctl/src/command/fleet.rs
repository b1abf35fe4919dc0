//! `lvsctl fleet`.

use super::edit_object_fields::Settings;
use crate::error::Failure;
use crate::options::Options;
use crate::output::Outcome;

/// Change fleet-wide settings.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Fleet {
    /// Change keys of `fleet` in the document: `lvsctl fleet set no_quorum=auto`.
    Set(Settings),
}

impl Fleet {
    pub(super) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let Self::Set(settings) = self;
        settings.apply_to_fleet(options).await
    }
}
