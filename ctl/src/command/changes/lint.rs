//! `lvsctl lint`.

use std::path::PathBuf;

use lvsmesh_core::document;
use lvsmesh_core::model::Document;
use serde::Serialize;

use crate::error::Failure;
use crate::manifest;
use crate::options::Options;
use crate::output::{Outcome, format_output};

const EXAMPLES: &str = "\
Examples:
  lvsctl lint -f lvs.yaml        validate a file; needs no agent";

/// Validate a document offline, with the same errors and warnings as `apply`.
///
/// Problems that depend on the fleet, such as a missing interface, are found only by `apply` and `plan`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Lint {
    /// The document; `-` reads it from standard input.
    #[arg(short, long, value_name = "FILE")]
    file: PathBuf,
}

impl Lint {
    #[expect(clippy::unused_async, reason = "each command is run alike")]
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let document = manifest::read(&self.file)?.for_new_fleet();
        super::submit_revision::check_request_len(&lvsmesh_proto::v1::Document::from(&document))?;
        let faults = document::added_violations(&document, &Document::default());
        if !faults.is_empty() {
            return Err(Failure::from_faults(&self.file.display().to_string(), &faults));
        }
        let warnings = document::lint(&document);
        let json = Json { warnings: &warnings };
        let table = || {
            let lines: String = warnings.iter().map(|line| format!("warning: {line}\n")).collect();
            format!("{} is valid\n{lines}", self.file.display())
        };
        format_output(options.format(), &json, table).map(Outcome::success)
    }
}

#[derive(Debug, Serialize)]
struct Json<'a> {
    warnings: &'a [String],
}
