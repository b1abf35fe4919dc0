//! `lvsctl fleet`.

use super::edit_object_fields::Settings;
use super::key_help::key_help;
use crate::error::Failure;
use crate::options::Options;
use crate::output::Outcome;

/// Change fleet-wide settings.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Fleet {
    /// Change keys of `fleet` in the document: `lvsctl fleet set no_quorum=auto`.
    #[command(after_long_help = key_help("Fleet", "lvsctl fleet set failback=delayed failback_delay=5m"))]
    Set(Settings),
}

impl Fleet {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let Self::Set(settings) = self;
        settings.apply_to_fleet(options).await
    }
}
