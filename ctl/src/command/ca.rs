//! `lvsctl ca`.

mod renewal;

use std::time::{Duration, Instant};

use lvsmesh_core::model::text;
use lvsmesh_proto::v1;

use crate::client::{Client, Repeat};
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::tell;
use crate::output::{Done, present};
use crate::render;

/// How often `--wait` looks how far it is.
const LOOK: Duration = Duration::from_millis(500);

/// Inspect or rotate the fleet's certificate authority.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Ca {
    /// Show each node's certificate, its trusted CAs, and the progress of a rotation.
    Status,
    /// Rotate the built-in CA without downtime. The old CA stays trusted until no node needs it.
    Rotate(Rotate),
}

/// How to go about it.
#[derive(Debug, clap::Args)]
pub(crate) struct Rotate {
    /// Do not wait for this node. If it returns after the rotation, it must rejoin with a token. May be repeated.
    #[arg(long, value_name = "NODE", add = Names::Nodes)]
    without: Vec<String>,

    /// Wait until the rotation is complete.
    #[arg(long)]
    wait: bool,

    /// Timeout for --wait. Exits with 8; the rotation continues.
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = span, requires = "wait")]
    deadline: Duration,
}

fn span(text: &str) -> Result<Duration, &'static str> {
    text::parse_duration(text).ok_or("expected a number with a unit, such as 90s or 10m")
}

impl Ca {
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        let (client, format) = (options.client()?, options.format());
        match self {
            Self::Status => {
                let answer = ask(&client).await?;
                let table = || render::certificates::page(&answer);
                present(format, &answer, table).map(Done::printed)
            }
            Self::Rotate(Rotate { without, wait, deadline }) => {
                let renewal = renewal::Renewal::new()?;
                let request =
                    v1::RotateAuthorityRequest { without, renewal: renewal.request.clone() };
                let mut begun = client
                    .call(Repeat::Freely, request, async |control, request| {
                        control.rotate_authority(request).await
                    })
                    .await?;
                if !begun.ending.is_empty() {
                    let names: Vec<&str> = begun.ending.iter().map(|it| it.name.as_str()).collect();
                    tell(&format!(
                        "these logins will stop working when the old CA is retired; replace them with `lvsctl operator create`: {}",
                        names.join(", ")
                    ));
                }
                let client = match begun.renewed.take() {
                    Some(login) => accepted(renewal.keep(login, options, client)?).await,
                    None => client,
                };
                if wait {
                    settle(&client, &begun.to, deadline).await?;
                }
                let table = || render::certificates::begun(&begun, wait);
                present(format, &begun, table).map(Done::printed)
            }
        }
    }
}

/// Waits until an agent accepts a new login, which takes seconds.
async fn accepted(client: Client) -> Client {
    let began = Instant::now();
    while ask(&client).await.is_err() && began.elapsed() < Duration::from_secs(30) {
        tokio::time::sleep(LOOK).await;
    }
    client
}

async fn ask(client: &Client) -> Result<v1::ListCertificatesResponse, Failure> {
    let request = v1::ListCertificatesRequest {};
    client
        .call(Repeat::Freely, request, async |control, request| {
            control.list_certificates(request).await
        })
        .await
}

/// Waits until no authority but the new one is trusted, and says whom that waits for.
async fn settle(client: &Client, to: &str, deadline: Duration) -> Result<(), Failure> {
    let began = Instant::now();
    let mut told = String::new();
    loop {
        let answer = ask(client).await?;
        let waits = match &answer.rotation {
            Some(rotation) => render::certificates::waits_for(rotation),
            None if answer.nodes.iter().all(|node| is_done(node, to)) => return Ok(()),
            None => String::new(),
        };
        if began.elapsed() >= deadline {
            let span = text::duration(deadline);
            let message = format!("the CA rotation did not finish within {span}{waits}");
            return Err(Failure::new(Exit::TimedOut, message).hint(
                "the rotation continues in the background; `--without NODE` skips a node, which then has to rejoin",
            ));
        }
        if !waits.is_empty() && told != waits {
            tell(&format!("waiting{waits}"));
            told = waits;
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// Whether the node trusts the new authority alone; one that says nothing was not waited for.
fn is_done(node: &v1::NodeCertificate, to: &str) -> bool {
    !node.silent.is_empty() || node.trusts.iter().all(|authority| authority.id == to)
}
