//! `lvsctl ca`.

mod renewal;

use std::collections::BTreeSet;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use lvsmesh_core::model::text;
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;

use crate::client::{Client, Retry};
use crate::command::consent;
use crate::command::duration::parse_deadline;
use crate::command::poll_delay::PollDelay;
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::print_stderr;
use crate::output::{Outcome, format_output};
use crate::render;

/// Inspect or rotate the fleet's certificate authority.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Ca {
    /// Show each node's certificate, its trusted CAs, and the progress of a rotation.
    Status,
    /// Rotate the built-in CA without downtime. The old CA stays trusted until no node needs it.
    Rotate(Rotate),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Rotate {
    /// Do not wait for this node. If it returns after the rotation, it must rejoin with a token. May be repeated.
    #[arg(long, value_name = "NODE", add = Names::Nodes)]
    without: Vec<String>,

    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,

    /// Wait until the rotation is complete.
    #[arg(long)]
    wait: bool,

    /// Timeout for --wait. Exits with 8; the rotation continues.
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = parse_deadline, requires = "wait")]
    deadline: Duration,
}

impl Ca {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let (client, format) = (options.client()?, options.format());
        match self {
            Self::Status => {
                let response = list_certificates(&client).await?;
                let table = || render::certificates::status_report(&response);
                format_output(format, &response, table).map(Outcome::success)
            }
            Self::Rotate(Rotate { without, yes, wait, deadline }) => {
                if !yes {
                    confirm_rotation(&client).await?;
                }
                let renewal = renewal::LoginRenewal::new()?;
                let request = v1::RotateAuthorityRequest { without, renewal: renewal.csr.clone() };
                let mut rotation = client
                    .call_mutating(Retry::Idempotent, request, ControlClient::rotate_authority)
                    .await?;
                if !rotation.ending.is_empty() {
                    let names: Vec<&str> =
                        rotation.ending.iter().map(|it| it.name.as_str()).collect();
                    print_stderr(&format!(
                        "these logins will stop working when the old CA is retired; replace them with `lvsctl operator create`: {}",
                        names.join(", ")
                    ));
                }
                let client = match rotation.renewed.take() {
                    Some(login) => {
                        wait_until_login_accepted(renewal.save_login(login, options, client)?).await
                    }
                    None => client,
                };
                if wait {
                    wait_for_rotation(&client, &rotation.to, deadline).await?;
                }
                let table = || render::certificates::render_rotation_result(&rotation, wait);
                format_output(format, &rotation, table).map(Outcome::success)
            }
        }
    }
}

/// Asks before a rotation begins, and names the logins that it will end.
async fn confirm_rotation(client: &Client) -> Result<(), Failure> {
    let certificates = list_certificates(client).await?;
    // The agent refuses to rotate any CA but the built-in one, and says what to do instead.
    if certificates.rotation.is_some() || certificates.made_by != "fleet" {
        return Ok(());
    }
    let fleet = client.fetch_status().await?.fleet;
    let listed = client.call(v1::ListOperatorsRequest {}, ControlClient::list_operators).await?;
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    let valid = listed.operators.iter().filter(|it| u128::from(it.end_unix_ms) > now_ms);
    let names: BTreeSet<&str> = valid.map(|it| it.name.as_str()).collect();
    let logins = match Vec::from_iter(names).as_slice() {
        [] => "no operator has a login".to_owned(),
        names => format!(
            "the logins of {} would stop working, unless this command renews yours",
            names.join(", ")
        ),
    };
    let harm = format!("this would replace the CA of fleet `{fleet}`, and end its join tokens");
    consent::require(&harm, &[logins])
}

/// Waits up to 30 s until an agent accepts the client's new certificate.
async fn wait_until_login_accepted(client: Client) -> Client {
    let started_at = Instant::now();
    let mut delay = PollDelay::default();
    while list_certificates(&client).await.is_err()
        && started_at.elapsed() < Duration::from_secs(30)
    {
        delay.sleep().await;
    }
    client
}

async fn list_certificates(client: &Client) -> Result<v1::ListCertificatesResponse, Failure> {
    let request = v1::ListCertificatesRequest {};
    client.call(request, ControlClient::list_certificates).await
}

/// Waits until only the new CA is trusted, and prints which nodes the rotation is waiting for.
async fn wait_for_rotation(
    client: &Client,
    new_ca_id: &str,
    timeout: Duration,
) -> Result<(), Failure> {
    let started_at = Instant::now();
    let mut last_printed = String::new();
    let mut delay = PollDelay::default();
    loop {
        let response = list_certificates(client).await?;
        let pending = match &response.rotation {
            Some(rotation) => render::certificates::pending_nodes_suffix(rotation),
            None if response.nodes.iter().all(|node| has_finished_rotation(node, new_ca_id)) => {
                return Ok(());
            }
            None => String::new(),
        };
        if started_at.elapsed() >= timeout {
            let timeout_text = text::duration(timeout);
            let message = format!("the CA rotation did not finish within {timeout_text}{pending}");
            return Err(Failure::new(Exit::TimedOut, message).with_hint(
                "the rotation continues in the background; `--without NODE` skips a node, which then has to rejoin",
            ));
        }
        if !pending.is_empty() && last_printed != pending {
            print_stderr(&format!("waiting{pending}"));
            last_printed = pending;
        }
        delay.sleep().await;
    }
}

/// Whether the node trusts only the new CA. Also true for an unreachable node, because the rotation skipped it.
fn has_finished_rotation(node: &v1::NodeCertificate, new_ca_id: &str) -> bool {
    !node.silent.is_empty() || node.trusts.iter().all(|authority| authority.id == new_ca_id)
}
