//! `lvsctl debug bundle`.

use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use lvsmesh_common::tree::Tree;
use lvsmesh_core::document::{self, Value};
use lvsmesh_core::model::Document;
use lvsmesh_proto::v1;
use serde::Serialize;

use super::archive::{Part, fit, pack};
use super::collect::{self, Findings};
use super::redact_text::{LEFT_OUT, Secrets};
use crate::client::{Client, Repeat};
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Done, json, present, yaml};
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
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let moment = time(u64::try_from(now.as_millis()).unwrap_or_default());
        let client = options.client()?;
        let (fleet, parts, silent) = gathered(&client, &moment).await?;
        let folder = format!("lvsmesh-{fleet}-{}", moment.replace([':', '-'], ""));
        let file = self.file.unwrap_or_else(|| format!("{folder}.tar.gz").into());
        let shown = file.display().to_string();
        let packed = pack(&folder, &parts, now.as_secs());
        let written = packed.and_then(|bytes| write_private(&file, &bytes).map(|()| bytes.len()));
        let bytes = written.map_err(|error| {
            Failure::new(Exit::Failed, format!("cannot write {shown}: {error}"))
        })?;
        let json = Json { file: &shown, bytes, silent: &silent };
        let text = present(options.format(), &json, || {
            format!(
                "wrote {shown} ({} KiB); MANIFEST.txt in it lists what was omitted\n",
                bytes.div_ceil(1024)
            )
        })?;
        let complaint = silent.iter().map(|line| format!("missing: {line}\n")).collect();
        Ok(Done { complaint, ..Done::printed(text) })
    }
}

/// The fleet's name, the texts without secrets, and who was silent.
async fn gathered(
    client: &Client,
    moment: &str,
) -> Result<(String, Vec<Part>, Vec<String>), Failure> {
    let mut status = client
        .call(Repeat::Freely, v1::StatusRequest::default(), async |control, request| {
            control.status(request).await
        })
        .await?;
    super::redact_fields::status(&mut status);
    let mut found = Findings::default();
    found.parts.push(Part::new("status.txt", render::status::table(&status, true)));
    found.parts.push(Part::new("status.json", json(&render::status::json(&status))?));
    let desired = collect::desired(client, &mut found).await;
    let revision = desired.as_ref().map_or(0, |desired| desired.revision);
    let document = desired.and_then(|desired| Document::try_from(desired.document?).ok());
    let mut document = document.as_ref().map_or(Value::Null, document::encode);
    let secrets = Secrets::take(&mut document);
    let text = format!("# revision {revision}\n{}", yaml(&Tree(&document))?);
    found.parts.push(Part::new("document.yaml", text));
    collect::fleet(client, &mut found).await;
    collect::nodes(client, &status, &mut found).await;

    let Findings { mut parts, silent } = found;
    let silent: Vec<String> = silent.iter().map(|line| secrets.out_of(line)).collect();
    for part in &mut parts {
        part.text = secrets.out_of(&part.text);
    }
    let without = fit(&mut parts);
    let manifest = manifest(&status, moment, &parts, &silent, &without);
    parts.insert(0, Part::new("MANIFEST.txt", manifest));
    Ok((status.fleet, parts, silent))
}

fn manifest(
    status: &v1::StatusResponse,
    moment: &str,
    parts: &[Part],
    silent: &[String],
    without: &[String],
) -> String {
    let list = |heading: &str, lines: &[String]| match lines {
        [] => String::new(),
        lines => {
            let lines: String = lines.iter().map(|line| format!("  {line}\n")).collect();
            format!("\n{heading}:\n{lines}")
        }
    };
    let files = parts.iter().map(|part| format!("{:>9}  {}", part.text.len(), part.name));
    let files: Vec<String> = files.collect();
    format!(
        "fleet {} at {moment}, as seen by {}; lvsctl {}\n{}{}{}\nRedacted everywhere:\n{LEFT_OUT}\n",
        status.fleet,
        status.answered_by,
        env!("CARGO_PKG_VERSION"),
        list("Bytes and files", &files),
        list("Unreachable", silent),
        list("Omitted to limit the size of the bundle", without),
    )
}

/// The result, for `-o json` and `-o yaml`.
#[derive(Debug, Serialize)]
struct Json<'a> {
    file: &'a str,
    bytes: usize,
    silent: &'a [String],
}
