//! `lvsctl debug bundle`.

use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use lvsmesh_common::tree::Tree;
use lvsmesh_core::document::{self, Value};
use lvsmesh_core::model::Document;
use lvsmesh_core::time::millis;
use lvsmesh_proto::v1;
use serde::Serialize;

use super::archive::{BundleFile, enforce_size_limits, pack_tar_gz};
use super::collect::{self, BundleContents};
use super::redact_text::{REDACTION_NOTICE, Redactor};
use crate::client::Client;
use crate::error::Failure;
use crate::options::Options;
use crate::output::{Outcome, format_output, to_json, to_yaml};
use crate::private_file::write_private;
use crate::render::{self, time};

const CONTENTS: &str = "\
The bundle contains the fleet's status, document, history, events and certificate expiry times, and \
for each node its `lvsctl doctor` findings, metrics, recent log lines, IPVS table and pending kernel \
changes. Secrets are redacted; MANIFEST.txt lists what was redacted and which nodes were unreachable. \
Host names and addresses are kept, so review the bundle before you share it.";

/// Write a support bundle for a bug report.
#[derive(Debug, clap::Args)]
#[command(after_help = CONTENTS)]
pub(crate) struct Bundle {
    /// Output file, readable only by you. Default: lvsmesh-FLEET-TIME.tar.gz.
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
}

impl Bundle {
    pub(super) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let timestamp = time(millis(now));
        let client = options.client()?;
        let (fleet, files, missing) = collect_bundle(&client, &timestamp).await?;
        let folder = format!("lvsmesh-{fleet}-{}", timestamp.replace([':', '-'], ""));
        let file = self.file.unwrap_or_else(|| format!("{folder}.tar.gz").into());
        let display_path = file.display().to_string();
        let packed = pack_tar_gz(&folder, &files, now.as_secs());
        let written = packed.and_then(|bytes| write_private(&file, &bytes).map(|()| bytes.len()));
        let bytes = written
            .map_err(|error| Failure::failed(format!("cannot write {display_path}: {error}")))?;
        let json = Json { file: &display_path, bytes, silent: &missing };
        let text = format_output(options.format(), &json, || {
            format!(
                "wrote {display_path} ({} KiB); MANIFEST.txt in it lists what was omitted\n",
                bytes.div_ceil(1024)
            )
        })?;
        let stderr = missing.iter().map(|line| format!("missing: {line}\n")).collect();
        Ok(Outcome { stderr, ..Outcome::success(text) })
    }
}

/// Collects and redacts the bundle. Returns the fleet name, the files, and the items that could not be collected.
async fn collect_bundle(
    client: &Client,
    timestamp: &str,
) -> Result<(String, Vec<BundleFile>, Vec<String>), Failure> {
    let mut status = client.fetch_status().await?;
    super::redact_fields::redact_status(&mut status);
    let mut collected = BundleContents::default();
    collected.add_file("status.txt", render::status::render_status(&status, true));
    collected.add_file("status.json", to_json(&status)?);
    let desired = collect::collect_document_and_history(client, &mut collected).await;
    let revision = desired.as_ref().map_or(0, |desired| desired.revision);
    let document = desired.and_then(|desired| Document::try_from(desired.document?).ok());
    let mut document = document.as_ref().map_or(Value::Null, document::encode);
    let secrets = Redactor::extract_secrets(&mut document);
    let text = format!("# revision {revision}\n{}", to_yaml(&Tree(&document))?);
    collected.add_file("document.yaml", text);
    collect::collect_fleet_diagnostics(client, &mut collected).await;
    collect::collect_all_nodes(client, &status, &mut collected).await;

    let BundleContents { mut files, collection_errors } = collected;
    let missing: Vec<String> = collection_errors.iter().map(|line| secrets.redact(line)).collect();
    for file in &mut files {
        file.text = secrets.redact(&file.text);
    }
    let omitted = enforce_size_limits(&mut files);
    let manifest = render_manifest(&status, timestamp, &files, &missing, &omitted);
    files.insert(0, BundleFile::new("MANIFEST.txt", manifest));
    Ok((status.fleet, files, missing))
}

fn render_manifest(
    status: &v1::StatusResponse,
    timestamp: &str,
    parts: &[BundleFile],
    missing: &[String],
    omitted: &[String],
) -> String {
    let render_section = |heading: &str, lines: &[String]| match lines {
        [] => String::new(),
        lines => {
            let lines: String = lines.iter().map(|line| format!("  {line}\n")).collect();
            format!("\n{heading}:\n{lines}")
        }
    };
    let files = parts.iter().map(|part| format!("{:>9}  {}", part.text.len(), part.name));
    let files: Vec<String> = files.collect();
    format!(
        "fleet {} at {timestamp}, as seen by {}; lvsctl {}\n{}{}{}\nRedacted everywhere:\n{REDACTION_NOTICE}\n",
        status.fleet,
        status.answered_by,
        env!("CARGO_PKG_VERSION"),
        render_section("Bytes and files", &files),
        render_section("Unreachable", missing),
        render_section("Omitted to limit the size of the bundle", omitted),
    )
}

#[derive(Debug, Serialize)]
struct Json<'a> {
    file: &'a str,
    bytes: usize,
    /// Items that could not be collected, each as `ITEM: CAUSE`.
    silent: &'a [String],
}
