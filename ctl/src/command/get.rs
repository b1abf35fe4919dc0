//! `lvsctl get`.

use lvsmesh_common::tree::Tree;
use lvsmesh_core::document::{self, Value};
use lvsmesh_core::model::Document;
use lvsmesh_proto::v1;

use super::watch::WatchOption;
use crate::client::{Client, Repeat};
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Done, Format, present, yaml};

const EXAMPLES: &str = "\
Examples:
  lvsctl get >lvs.yaml                 the whole document, for `lvsctl apply -f`
  lvsctl get services web >web.yaml    one service, for `lvsctl service set -f`";

/// Lists of the document, and what is the whole fleet's.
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

    /// Leaves nothing else in a document, and of a list only the object of that name.
    fn of(self, document: Value, name: Option<&str>) -> Result<Value, Failure> {
        let Value::Map(mut entries) = document else { return Ok(document) };
        entries.retain(|(key, _)| key == self.key());
        if let (Some(name), Some((key, Value::List(objects)))) = (name, entries.first_mut()) {
            let names: Vec<&str> = objects.iter().filter_map(named).collect();
            if !names.contains(&name) {
                let failure = Failure::new(Exit::NotFound, format!("{key} has no `{name}`"));
                return Err(failure.hint(format!("available names: {}", names.join(", "))));
            }
            objects.retain(|object| named(object) == Some(name));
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
    again: WatchOption,
}

impl Get {
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        // A document has no table: without a form it is YAML.
        let ask = async |client: &Client, format| {
            let answer = ask(client, self.revision).await?;
            print(format, answer, |document| match self.part {
                Some(part) => part.of(document, self.name.as_deref()),
                None => Ok(document),
            })
        };
        self.again.answer(options, ask).await
    }
}

/// For an answer that no leader has confirmed.
pub(super) const STALE: &str = "warning: the leader is unreachable; a newer revision may exist\n";

/// A revision (0: the newest), as the agent tells it.
async fn ask(client: &Client, revision: u64) -> Result<v1::GetResponse, Failure> {
    let request = v1::GetRequest { revision };
    client.call(Repeat::Freely, request, async |control, request| control.get(request).await).await
}

/// The desired state of the fleet.
#[derive(Debug)]
pub(super) struct Desired {
    pub(super) revision: u64,
    pub(super) document: Document,
    /// [`STALE`], if it is.
    pub(super) warning: &'static str,
}

/// Asks for the newest revision.
pub(super) async fn desired(client: &Client) -> Result<Desired, Failure> {
    revision(client, 0).await
}

/// Asks for a revision; 0 is the newest.
pub(super) async fn revision(client: &Client, wanted: u64) -> Result<Desired, Failure> {
    let v1::GetResponse { revision, document, stale, .. } = ask(client, wanted).await?;
    let document = if revision == 0 { empty(client).await? } else { known(revision, document)? };
    Ok(Desired { revision, document, warning: if stale { STALE } else { "" } })
}

/// The document of a fleet to which nothing has been applied yet.
async fn empty(client: &Client) -> Result<Document, Failure> {
    let status =
        client.call(Repeat::Freely, v1::StatusRequest::default(), async |control, request| {
            control.status(request).await
        });
    let mut document = Document::default();
    document.fleet.name = status.await?.fleet;
    Ok(document)
}

fn known(revision: u64, document: Option<v1::Document>) -> Result<Document, Failure> {
    Document::try_from(document.unwrap_or_default()).map_err(|_| {
        Failure::new(
            Exit::Failed,
            format!(
                "revision {revision} has settings that this version of lvsctl does not support"
            ),
        )
        .hint("use the same version of lvsctl as the agents; `lvsctl version` shows both")
    })
}

/// A document, as `apply` takes it; YAML says the revision in a comment, and what operators have said in place of it. JSON cannot.
fn print(
    format: Format,
    answer: v1::GetResponse,
    pick: impl FnOnce(Value) -> Result<Value, Failure>,
) -> Result<Done, Failure> {
    let v1::GetResponse { revision, document, stale, standing } = answer;
    let document = known(revision, document)?;
    let tree = pick(document::encode(&document))?;
    let warning = if stale { STALE } else { "" };
    let about = |mark: &str| {
        let lines = std::iter::once(format!("revision {revision}")).chain(standing.iter().cloned());
        // Whatever somebody wrote, it stays in its line.
        let plain = |line: String| line.replace(|c: char| c.is_control() || is_break(c), " ");
        lines.map(|line| format!("{mark}{}\n", plain(line))).collect::<String>()
    };
    let (text, note) = match format {
        Format::Table | Format::Wide | Format::Yaml => {
            (format!("{}{}", about("# "), yaml(&Tree(&tree))?), String::new())
        }
        Format::Json => (present(Format::Json, &Tree(&tree), String::new)?, about("")),
    };
    Ok(Done { complaint: format!("{note}{warning}"), ..Done::printed(text) })
}

/// What ends a line for some readers of YAML, beside control characters.
const fn is_break(c: char) -> bool {
    matches!(c, '\u{2028}' | '\u{2029}')
}

/// The name of an object of the document.
pub(super) fn named(object: &Value) -> Option<&str> {
    let Value::Map(entries) = object else { return None };
    let (_, name) = entries.iter().find(|(key, _)| key == "name")?;
    if let Value::Text(name) = name { Some(name) } else { None }
}

#[cfg(test)]
mod tests;
