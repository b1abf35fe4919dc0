//! `lvsctl undrain`.

mod wait;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use lvsmesh_proto::v1;
use serde::Serialize;

use self::wait::Waiter;
use super::{DrainTarget, ServiceFilter, call_drain, director};
use crate::client::Client;
use crate::command::changes::submit_revision::local_author;
use crate::command::consent;
use crate::command::duration::parse_deadline;
use crate::command::poll_delay::PollDelay;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Outcome, format_output};

/// Return drained real servers, or a director, to service.
#[derive(Debug, clap::Args)]
pub(crate) struct Undrain {
    #[command(flatten)]
    target: DrainTarget,

    #[command(flatten)]
    service_filter: ServiceFilter,

    /// Undo only a drain made with --for-reboot, once the machine's agent is ready.
    #[arg(long)]
    for_reboot: bool,

    /// Consent to ending other authors' drains, if you have none of your own.
    #[arg(short, long)]
    yes: bool,
    /// Undrain once its health checks pass, and wait until it gets new connections; a director, until it is ready.
    #[arg(long)]
    wait: bool,

    /// Timeout for --wait. Exits with 8, and leaves an unhealthy real server drained.
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = parse_deadline, requires = "wait")]
    deadline: Duration,
}

#[derive(Debug, Serialize)]
struct Json<'a> {
    real_servers: &'a [String],
    /// Whether a drain ended.
    changed: bool,
    /// The reason for each real server that does not serve.
    not_serving: &'a BTreeMap<String, String>,
    /// The other authors' drains that still apply.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    remaining_drains: &'a [String],
}

impl Undrain {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let format = options.format();
        let waiter = self.wait.then(|| Waiter::new(self.deadline));
        let undrain_director = async |client: &Client, name: &str| {
            let outcome = director::undrain(client, format, name).await?;
            if let Some(waiter) = &waiter {
                waiter.until_director_is_ready(client, name).await?;
            }
            Ok(outcome)
        };
        if let Some(name) = self.target.director {
            return undrain_director(&options.client()?, &name).await;
        }
        let (client, target) = self.target.resolve(options).await?;
        let (filter, for_reboot) = (self.service_filter, self.for_reboot);
        if for_reboot {
            wait_until_converged(&client, &target, options.connection.timeout).await?;
        }
        let request = v1::DrainRequest {
            what: target.clone(),
            undo: true,
            message: String::new(),
            unverified_author: local_author(),
            for_reboot,
            service: filter.service.clone(),
            if_healthy: self.wait,
            ..v1::DrainRequest::default()
        };
        let send = async |all_authors| {
            let request = v1::DrainRequest { all_authors, ..request.clone() };
            match &waiter {
                Some(waiter) => waiter.undrain_when_healthy(&client, &request).await,
                None => call_drain(&client, request).await,
            }
        };
        let response = match send(false).await {
            Err(refusal) if refusal.concerns_other_author => {
                if !self.yes {
                    consent::require("this would end another author's drain", &[refusal.message])?;
                }
                send(true).await?
            }
            result => result?,
        };
        let v1::DrainResponse {
            real_servers: undrained,
            mut warnings,
            changed,
            director,
            faults,
            idle,
            remaining_drains,
            ..
        } = response;
        let changed = changed.unwrap_or_default();
        if let Some(named) = director.filter(|director| director.drained) {
            if !named.in_pool && filter.service.is_empty() && !for_reboot {
                return undrain_director(&client, &target).await;
            }
            warnings.push(format!(
                "{target} is still drained as a director; to end that, run `lvsctl undrain --director {target}`"
            ));
        }
        match &waiter {
            Some(_) if !remaining_drains.is_empty() => {}
            Some(waiter) if director.is_some_and(|it| !it.in_pool) => {
                waiter.until_director_is_ready(&client, &target).await?;
            }
            Some(waiter) => waiter.until_serving(&client, &target, &filter.service).await?,
            None => {}
        }
        let not_serving: BTreeMap<String, String> =
            idle.into_iter().chain(faults).map(|it| (it.address, it.reason)).collect();
        let service = filter.message_suffix();
        let table = || match undrained.as_slice() {
            [] if changed && !remaining_drains.is_empty() => {
                format!("ended your drain of {target}, but it stays drained\n")
            }
            [] if changed => {
                format!("ended a drain of {target}, but no real server returns to service\n")
            }
            [] if for_reboot => format!("nothing changed: {target} is not drained for a reboot\n"),
            [] if director.is_some_and(|director| !director.in_pool && !director.drained) => {
                director::not_drained_message(&target)
            }
            [] => format!("nothing changed: {target} is not drained as a real server{service}\n"),
            undrained => describe_undrained(undrained, &not_serving, &service),
        };
        let json = Json {
            real_servers: &undrained,
            changed,
            not_serving: &not_serving,
            remaining_drains: &remaining_drains,
        };
        let outcome = Outcome::success(format_output(format, &json, table)?);
        if self.wait && !remaining_drains.is_empty() {
            let failure = Failure::failed(format!("{target} is still drained by another author"))
                .with_details(consent::shortened("", &remaining_drains))
                .with_hint(
                    "it returns when every drain has ended; `lvsctl undrain --yes` ends them all",
                );
            return Ok(outcome.with_warnings(&warnings).with_failure(&failure));
        }
        warnings.extend(remaining_drains);
        Ok(outcome.with_warnings(&warnings))
    }
}

fn describe_undrained(
    undrained: &[String],
    not_serving: &BTreeMap<String, String>,
    service_suffix: &str,
) -> String {
    let (mut text, mut serving) = (String::new(), Vec::new());
    for address in undrained {
        match not_serving.get(address) {
            Some(reason) => {
                text += &format!(
                    "{address} is no longer drained, but is not ready for new connections: {reason}\n"
                );
            }
            None => serving.push(address.as_str()),
        }
    }
    if !serving.is_empty() {
        text += &format!("{} gets new connections{service_suffix} again\n", serving.join(", "));
    }
    text
}

/// Waits until the node's agent is reachable and has converged, because the fleet's view of the node may predate the
/// reboot.
async fn wait_until_converged(
    client: &Client,
    node: &str,
    timeout: Duration,
) -> Result<(), Failure> {
    let started_at = Instant::now();
    let mut delay = PollDelay::default();
    loop {
        let status = client.fetch_status().await?;
        let node_status = status.nodes.iter().find(|status| status.name == node);
        match node_status {
            None => {
                return Err(Failure::new(Exit::NotFound, format!("node `{node}` not found"))
                    .with_hint("--for-reboot requires a node with an agent"));
            }
            Some(status) if status.reachable && status.converged => return Ok(()),
            Some(_) if started_at.elapsed() >= timeout => {
                let message = format!("{node} is not ready yet, and stays drained");
                return Err(Failure::new(Exit::TimedOut, message)
                    .with_hint(format!("diagnose it with `lvsctl doctor {node}`")));
            }
            Some(_) => delay.sleep().await,
        }
    }
}
