//! `lvsctl get`.

use lvsmesh_common::tree::Tree;
use lvsmesh_core::document::{self, Draft, Value};
use lvsmesh_core::model::{Connections, Document, NoQuorum};
use lvsmesh_core::version::OLDEST;
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;

use crate::client::Client;
use crate::command::inspect::watch::WatchOption;
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Format, Outcome, STALE_WARNING, to_json, to_yaml};

const EXAMPLES: &str = "\
Examples:
  lvsctl get >lvs.yaml                 the whole document, for `lvsctl apply -f`
  lvsctl get services web >web.yaml    one service, for `lvsctl service set -f`";

/// A top-level section of the document.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    Fleet,
    Vips,
    Pools,
    Services,
}

impl Part {
    const fn key(self) -> &'static str {
        match self {
            Self::Fleet => "fleet",
            Self::Vips => "vips",
            Self::Pools => "pools",
            Self::Services => "services",
        }
    }

    /// Reduces `document` to this section and, with `name`, to the object of that name.
    fn select(self, document: Value, name: Option<&str>) -> Result<Value, Failure> {
        let Value::Map(mut entries) = document else { return Ok(document) };
        entries.retain(|(key, _)| key == self.key());
        if let (Some(name), Some((key, Value::List(objects)))) = (name, entries.first_mut()) {
            let names: Vec<&str> = objects.iter().filter_map(object_name).collect();
            if !names.contains(&name) {
                let failure = Failure::new(Exit::NotFound, format!("{key} has no `{name}`"));
                return Err(failure.with_hint(format!("available names: {}", names.join(", "))));
            }
            objects.retain(|object| object_name(object) == Some(name));
        }
        Ok(Value::Map(entries))
    }
}

/// Print the document.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Get {
    /// Only this section.
    #[arg(value_name = "PART")]
    part: Option<Part>,

    /// Only this object.
    #[arg(value_name = "NAME", add = Names::Objects)]
    name: Option<String>,

    /// An earlier revision; the last 200 are kept.
    #[arg(
        long,
        value_name = "N",
        default_value_t = 0,
        hide_default_value = true,
        add = Names::Revisions
    )]
    revision: u64,

    #[command(flatten)]
    watch_option: WatchOption,
}

impl Get {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        // A document has no table format, so the default is YAML.
        let fetch_and_render = async |client: &Client, format| {
            let response = call_get(client, self.revision).await?;
            render_document(format, response, self.revision > 0, |document| match self.part {
                Some(part) => part.select(document, self.name.as_deref()),
                None => Ok(document),
            })
        };
        self.watch_option.run_or_watch(options, fetch_and_render).await
    }
}

/// Calls the `Get` RPC. Revision 0 is the latest.
async fn call_get(client: &Client, revision: u64) -> Result<v1::GetResponse, Failure> {
    let request = v1::GetRequest { revision };
    client.call(request, ControlClient::get).await
}

/// Gets the latest revision, and tries the other endpoints after a stale response.
pub(crate) async fn call_get_fresh(client: &Client) -> Result<v1::GetResponse, Failure> {
    let request = v1::GetRequest { revision: 0 };
    client.call_fresh(request, ControlClient::get, |it| it.stale).await
}

/// Gets the newest `limit` revisions, and tries the other endpoints after a stale response.
pub(crate) async fn call_history_fresh(
    client: &Client,
    limit: u32,
) -> Result<v1::HistoryResponse, Failure> {
    let request = v1::HistoryRequest { limit };
    client.call_fresh(request, ControlClient::history, |it| it.stale).await
}

#[derive(Debug)]
pub(crate) struct DesiredState {
    pub(crate) revision: u64,
    pub(crate) document: Document,
    /// [`STALE_WARNING`] if the response may be stale, otherwise empty.
    pub(crate) stale_warning: &'static str,
    pub(crate) cluster_version: u32,
}

impl DesiredState {
    /// Returns the document that `draft` describes for this fleet.
    pub(crate) fn resolve(&self, draft: &Draft) -> Document {
        draft.for_fleet(&self.document, self.cluster_version)
    }
}

pub(crate) async fn fetch_latest_revision(client: &Client) -> Result<DesiredState, Failure> {
    fetch_revision(client, 0).await
}

/// Fetches the latest revision for a command that changes it. The result is stale only if no endpoint reaches the
/// leader. Finding that out takes seconds for each endpoint, which a command that only reads should not spend.
pub(crate) async fn fetch_revision_to_change(client: &Client) -> Result<DesiredState, Failure> {
    decode_response(client, call_get_fresh(client).await?).await
}

/// Fetches and decodes a revision. Revision 0 is the latest.
pub(crate) async fn fetch_revision(client: &Client, number: u64) -> Result<DesiredState, Failure> {
    decode_response(client, call_get(client, number).await?).await
}

async fn decode_response(
    client: &Client,
    response: v1::GetResponse,
) -> Result<DesiredState, Failure> {
    let v1::GetResponse { revision, document, stale, cluster_version, .. } = response;
    let document = if revision == 0 {
        empty_document(client, cluster_version).await?
    } else {
        decode_document(revision, document)?
    };
    let stale_warning = if stale { STALE_WARNING } else { "" };
    Ok(DesiredState { revision, document, stale_warning, cluster_version })
}

/// Returns the document of a fleet that has no revision yet.
async fn empty_document(client: &Client, cluster_version: u32) -> Result<Document, Failure> {
    Ok(first_document(client.fetch_status().await?.fleet, cluster_version))
}

/// Returns the document that the first change of a fleet starts from.
fn first_document(fleet: String, cluster_version: u32) -> Document {
    let mut document = Document::default();
    // A leader of the previous release may leave a lower version in force, which these values would raise.
    if cluster_version >= OLDEST {
        document.fleet.no_quorum = NoQuorum::Adaptive;
        document.fleet.ipvs.connections = Connections::Auto;
    }
    document.fleet.name = fleet;
    document
}

fn decode_document(revision: u64, document: Option<v1::Document>) -> Result<Document, Failure> {
    Document::try_from(document.unwrap_or_default()).map_err(|_| {
        Failure::failed(format!(
            "revision {revision} has settings that this version of lvsctl does not support"
        ))
        .with_hint("use the same version of lvsctl as the agents; `lvsctl version` shows both")
    })
}

/// Renders a document that `apply` accepts. The revision and the active drains and overrides become comments in YAML.
/// JSON has no comments, so they go to standard error.
fn render_document(
    format: Format,
    response: v1::GetResponse,
    is_chosen_revision: bool,
    select: impl FnOnce(Value) -> Result<Value, Failure>,
) -> Result<Outcome, Failure> {
    let v1::GetResponse { revision, document, stale, standing, .. } = response;
    let document = decode_document(revision, document)?;
    let tree = select(document::encode(&document))?;
    // `apply` checks the line `revision N`, but going back to a chosen revision is meant to undo the later ones.
    let title = if is_chosen_revision { "copy of revision" } else { "revision" };
    let header = |prefix: &str| {
        let lines = std::iter::once(format!("{title} {revision}")).chain(standing.iter().cloned());
        // Replace line breaks, so that a message cannot escape its comment line.
        let single_line =
            |line: String| line.replace(|c: char| c.is_control() || is_unicode_line_break(c), " ");
        lines.map(|line| format!("{prefix}{}\n", single_line(line))).collect::<String>()
    };
    let (text, note) = match format {
        Format::Table | Format::Wide | Format::Yaml => {
            (format!("{}{}", header("# "), to_yaml(&Tree(&tree))?), String::new())
        }
        Format::Json => (to_json(&Tree(&tree))?, header("")),
    };
    Ok(Outcome { stderr: note, ..Outcome::success(text) }.with_stale_warning(stale))
}

/// Whether `c` is a Unicode separator that some YAML parsers treat as a line break.
const fn is_unicode_line_break(c: char) -> bool {
    matches!(c, '\u{2028}' | '\u{2029}')
}

pub(crate) fn object_name(object: &Value) -> Option<&str> {
    let Value::Map(entries) = object else { return None };
    let (_, name) = entries.iter().find(|(key, _)| key == "name")?;
    if let Value::Text(name) = name { Some(name) } else { None }
}

#[cfg(test)]
mod tests;
