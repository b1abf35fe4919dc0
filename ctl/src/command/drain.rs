//! `lvsctl drain` and `undrain`.

mod director;
pub(super) mod wait;

use std::time::{Duration, Instant};

use lvsmesh_core::model::text;
use lvsmesh_proto::v1;
use serde::Serialize;

use super::submit_revision::{check_message_len, local_author};
use crate::client::{Client, RetryPolicy};
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Outcome, format_output};

const EXAMPLES: &str = "\
Examples:
  lvsctl drain rs-1 -m \"new kernel\" --wait     wait until its connections have ended
  lvsctl drain --self --wait                    this machine, as root
  lvsctl drain 192.168.3.3:80                   one real server, in all its pools
  lvsctl drain rs-1 --service web               for one service only
  lvsctl drain lvs-2 --wait                     a director that is in no pool
  lvsctl drain --director lvs-2 --wait          a director, even if it is a real server too
  lvsctl undrain rs-1";

/// Interval between readiness polls of a rebooted node.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Default message of a `--for-reboot` drain.
const REBOOT_MESSAGE: &str = "the machine is shutting down";

/// The real servers or the director to drain.
#[derive(Clone, Debug, clap::Args)]
#[group(required = true, multiple = false)]
struct DrainTarget {
    /// A node's name, or a real server's ADDRESS or ADDRESS:PORT. A name means a director only if it is in no pool.
    #[arg(value_name = "TARGET", add = Names::DrainTargets)]
    what: Option<String>,

    /// This machine. Needs root, and always uses the local agent.
    #[arg(long = "self")]
    itself: bool,
    /// A director: the others take its VIP groups, unless none of them can serve.
    #[arg(long, value_name = "NODE", conflicts_with_all = ["service", "for_reboot"], add = Names::Directors)]
    director: Option<String>,
}

/// Limits a drain to some services.
#[derive(Clone, Debug, clap::Args)]
struct ServiceFilter {
    /// Only for this service.
    #[arg(
        long,
        value_name = "NAME",
        default_value = "",
        hide_default_value = true,
        conflicts_with = "for_reboot",
        add = Names::Services
    )]
    service: String,
}

/// Give real servers no new connections, or move the VIPs off a director.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Drain {
    #[command(flatten)]
    target: DrainTarget,

    #[command(flatten)]
    service_filter: ServiceFilter,

    /// The reason, shown in the status; at most 1000 bytes.
    #[arg(short, long, value_name = "TEXT", default_value = "")]
    message: String,

    /// Drain until the machine has rebooted. Keeps existing drains, and succeeds if the machine is in no pool.
    #[arg(long)]
    for_reboot: bool,

    /// Wait until it has no connections; a director, until it gets no packets.
    #[arg(long)]
    wait: bool,

    /// Timeout for --wait. Exits with 8, and leaves it drained.
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = parse_deadline, requires = "wait")]
    deadline: Duration,
}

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
}

fn parse_deadline(text: &str) -> Result<Duration, &'static str> {
    text::parse_duration(text).ok_or("expected a number with a unit, such as 90s or 10m")
}

impl ServiceFilter {
    /// Returns ` of service NAME` for messages, or an empty string without a filter.
    fn message_suffix(&self) -> String {
        if self.service.is_empty() {
            String::new()
        } else {
            format!(" of service {}", self.service)
        }
    }

    /// Returns ` --service NAME` for suggested commands, or an empty string without a filter.
    fn command_suffix(&self) -> String {
        if self.service.is_empty() { String::new() } else { format!(" --service {}", self.service) }
    }
}

impl DrainTarget {
    /// Returns the client to use and the target to drain. For `--self`, these are the local agent and its node name.
    async fn resolve(self, options: &Options) -> Result<(Client, String), Failure> {
        if let Some(target) = self.what {
            return Ok((options.client()?, target));
        }
        let client = options.local_client()?;
        let request = v1::VersionRequest {};
        let response = client
            .call(RetryPolicy::Idempotent, request, async |control, request| {
                control.version(request).await
            })
            .await?;
        Ok((client, response.node))
    }
}

impl Drain {
    pub(super) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        check_message_len(&self.message)?;
        let (format, wait_timeout) = (options.format(), self.wait.then_some(self.deadline));
        if let Some(name) = self.target.director {
            let client = options.client()?;
            return director::drain(&client, format, &name, self.message, wait_timeout).await;
        }
        let (client, target) = self.target.resolve(options).await?;
        let (filter, for_reboot) = (self.service_filter, self.for_reboot);
        let message = match for_reboot && self.message.is_empty() {
            true => REBOOT_MESSAGE.to_owned(),
            false => self.message,
        };
        let request = v1::DrainRequest {
            what: target.clone(),
            undo: false,
            message: message.clone(),
            unverified_author: local_author(),
            for_reboot,
            service: filter.service.clone(),
        };
        let may_mean_director = filter.service.is_empty() && !for_reboot;
        let response = match call_drain(&client, request).await {
            Ok(response) => response,
            Err(failure) => {
                if may_mean_director
                    && failure.exit_code == Exit::NotFound
                    && director::exists(&client, &target).await
                {
                    return director::drain(&client, format, &target, message, wait_timeout).await;
                }
                return Err(failure);
            }
        };
        let v1::DrainResponse { real_servers: drained, services, mut warnings, changed, director } =
            response;
        if may_mean_director && director.is_some_and(|director| !director.drained) {
            warnings.push(format!(
                "{target} is drained only as a real server; to move VIPs off it, run `lvsctl drain --director {target}`"
            ));
        }
        if self.wait && !drained.is_empty() {
            let remaining =
                wait::wait_until_drained(&client, &drained, &services, self.deadline).await?;
            if let Some(remaining) = remaining {
                let timeout_text = text::duration(self.deadline);
                let message = format!(
                    "connections remain after {timeout_text}: {}",
                    wait::format_connections(&remaining)
                );
                let failure =
                    Failure { details: warnings, ..Failure::new(Exit::TimedOut, message) };
                return Err(
                    failure.with_hint("it stays drained; run the command again to keep waiting")
                );
            }
        }
        let suffix = if self.wait { ", and has no open connections left" } else { "" };
        let table = || {
            if drained.is_empty() {
                return format!("nothing changed: {target} is not in any pool\n");
            }
            let state = if changed == Some(false) { "already" } else { "now" };
            format!(
                "{state} drained: {} gets no new connections{}{suffix}; undo with `lvsctl undrain {target}{}`\n",
                drained.join(", "),
                filter.message_suffix(),
                filter.command_suffix()
            )
        };
        let text = format_output(format, &Json { real_servers: &drained, changed }, table)?;
        Ok(Outcome::success(text).with_warnings(&warnings))
    }
}

impl Undrain {
    pub(super) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let format = options.format();
        if let Some(name) = self.target.director {
            return director::undrain(&options.client()?, format, &name).await;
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
        };
        let v1::DrainResponse { real_servers: undrained, mut warnings, changed, director, .. } =
            call_drain(&client, request).await?;
        // An agent before 0.4.0 does not say whether the name is a director's.
        if changed.is_none()
            && undrained.is_empty()
            && filter.service.is_empty()
            && !for_reboot
            && director::exists(&client, &target).await
            && let Ok(outcome) = director::undrain(&client, format, &target).await
        {
            return Ok(outcome);
        }
        if let Some(named) = director.filter(|director| director.drained) {
            if !named.in_pool && filter.service.is_empty() && !for_reboot {
                return director::undrain(&client, format, &target).await;
            }
            warnings.push(format!(
                "{target} is still drained as a director; to end that, run `lvsctl undrain --director {target}`"
            ));
        }
        let service = filter.message_suffix();
        let table = || match undrained.as_slice() {
            [] if changed == Some(true) => {
                format!("ended a drain of {target}, but no real server returns to service\n")
            }
            [] if for_reboot => format!("nothing changed: {target} is not drained for a reboot\n"),
            [] if director.is_some_and(|director| !director.in_pool && !director.drained) => {
                director::not_drained_message(&target)
            }
            [] => format!("nothing changed: {target} is not drained as a real server{service}\n"),
            undrained => format!("{} gets new connections{service} again\n", undrained.join(", ")),
        };
        let text = format_output(format, &Json { real_servers: &undrained, changed }, table)?;
        Ok(Outcome::success(text).with_warnings(&warnings))
    }
}

/// Waits until the node's agent is reachable and has converged, because the fleet's view of the node may predate the
/// reboot.
async fn wait_until_converged(
    client: &Client,
    node: &str,
    timeout: Duration,
) -> Result<(), Failure> {
    let started_at = Instant::now();
    loop {
        let request = v1::StatusRequest::default();
        let status = client
            .call(RetryPolicy::Idempotent, request, async |control, request| {
                control.status(request).await
            })
            .await?;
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
            Some(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

async fn call_drain(
    client: &Client,
    request: v1::DrainRequest,
) -> Result<v1::DrainResponse, Failure> {
    client
        .call(RetryPolicy::Idempotent, request, async |control, request| {
            control.drain(request).await
        })
        .await
}

#[derive(Debug, Serialize)]
struct Json<'a> {
    real_servers: &'a [String],
    /// Whether a drain began or ended; `None` if the agent is too old to tell.
    changed: Option<bool>,
}

#[cfg(test)]
mod tests {
    use crate::args::Args;
    use crate::command::Command;

    #[tokio::test]
    async fn invalid_combinations_of_drain_arguments_are_rejected() {
        #[rustfmt::skip]
        let cases = [
            ("drain rs-1",                                  true),
            ("drain --self --for-reboot --wait",            true),
            ("undrain --self",                              true),
            ("drain",                                       false),
            ("undrain --for-reboot",                        false),
            ("drain rs-1 --self",                           false),
            ("drain rs-1 --service web --wait",             true),
            ("undrain rs-1 --service web",                  true),
            ("drain --self --service web --for-reboot",     false),
            ("drain rs-1 --deadline 5m",                    false),
        ];
        let parse = |line: &str| {
            Args::parse_with_subcommand_name(std::iter::once("lvsctl").chain(line.split(' ')))
        };
        for (line, valid) in cases {
            assert_eq!(parse(line).is_ok(), valid, "{line}");
        }
        let (args, _) = parse("undrain --self --endpoint 192.0.2.1").unwrap();
        let Command::Undrain(undrain) = args.command else { panic!("{:?}", args.command) };
        let failure = undrain.run(&args.options).await.unwrap_err();
        assert_eq!(
            failure.message,
            "--self uses the local agent's socket, so it cannot be combined with a remote --endpoint"
        );
    }
}
