//! `lvsctl drain` and `undrain`.

mod director;
mod finish;
mod remaining;
mod undrain;
pub(crate) mod wait;

use std::time::Duration;

use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;
use serde::Serialize;

use crate::client::{Client, Retry};
use crate::command::changes::submit_revision::{check_message_len, local_author};
use crate::command::consent;
use crate::command::duration::parse_deadline;
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Outcome, format_output};
use finish::Ending;
pub(crate) use undrain::Undrain;

const EXAMPLES: &str = "\
Examples:
  lvsctl drain rs-1 -m \"new kernel\" --wait     wait until its connections have ended
  lvsctl drain rs-1 --wait --then close         end those that remain at the deadline
  lvsctl drain --self --wait                    this machine, as root
  lvsctl drain 192.168.3.3:80                   one real server, in all its pools
  lvsctl drain rs-1 --service web               for one service only
  lvsctl drain lvs-2 --wait                     a director that is in no pool
  lvsctl drain --director lvs-2 --wait          a director, even if it is a real server too
  lvsctl undrain rs-1 --wait                    once it passes its health checks";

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

    /// Consent to leaving a service without a server.
    #[arg(short, long)]
    yes: bool,

    /// Wait until it has no connections; a director, until it gets no packets.
    #[arg(long)]
    wait: bool,

    /// Timeout for --wait. Without --then, exits with 8 and leaves it drained.
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = parse_deadline, requires = "wait")]
    deadline: Duration,

    /// What to do if a real server still has connections at the deadline.
    #[arg(long, value_name = "ACTION", requires = "wait", conflicts_with = "director")]
    then: Option<DeadlineAction>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum DeadlineAction {
    /// Take it out of the IPVS table until `undrain`, and exit with 0. Resets its TCP connections, and moves UDP
    /// senders and persistent clients.
    Close,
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
        let response = client.call(request, ControlClient::version).await?;
        Ok((client, response.node))
    }
}

impl Drain {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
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
        let closes = self.then == Some(DeadlineAction::Close);
        let request = v1::DrainRequest {
            // A machine that shuts down is drained even if the fleet cannot close the drain.
            will_close: closes && !for_reboot,
            what: target.clone(),
            undo: false,
            message: message.clone(),
            unverified_author: local_author(),
            for_reboot,
            service: filter.service.clone(),
            ..v1::DrainRequest::default()
        };
        let send = async |refuse_outage| {
            call_drain(&client, v1::DrainRequest { refuse_outage, ..request.clone() }).await
        };
        let sent = consent::send_guarded(self.yes || for_reboot, send, |it| &it.refused_outages);
        let may_mean_director = filter.service.is_empty() && !for_reboot;
        let response = match sent.await {
            Ok(response) => response,
            Err(failure) => {
                if may_mean_director
                    && failure.exit_code == Exit::NotFound
                    && director::exists(&client, &target).await
                {
                    if closes {
                        let message = format!(
                            "--then is for real servers, but {target} is a director in no pool"
                        );
                        return Err(Failure::usage(message));
                    }
                    return director::drain(&client, format, &target, message, wait_timeout).await;
                }
                return Err(failure);
            }
        };
        let v1::DrainResponse { real_servers: ref drained, changed, director, .. } = response;
        let changed = changed.unwrap_or_default();
        let mut warnings = response.warnings.clone();
        if may_mean_director && director.is_some_and(|director| !director.drained) {
            warnings.push(format!(
                "{target} is drained only as a real server; to move VIPs off it, run `lvsctl drain --director {target}`"
            ));
        }
        let mut ending = None;
        if self.wait && !drained.is_empty() {
            let close = (closes && response.closable)
                .then(|| v1::DrainRequest { close: true, ..request.clone() });
            let finished =
                finish::finish(&client, &response, self.deadline, close, &mut warnings).await;
            ending = Some(finished.map_err(|failure| failure.with_details(warnings.clone()))?);
        }
        let suffix = ending.map_or("", Ending::message_suffix);
        let table = || {
            if drained.is_empty() {
                return format!("nothing changed: {target} is not in any pool\n");
            }
            let state = if changed { "now" } else { "already" };
            format!(
                "{state} drained: {} gets no new connections{}{suffix}; undo with `lvsctl undrain {target}{}`\n",
                drained.join(", "),
                filter.message_suffix(),
                filter.command_suffix()
            )
        };
        let json = Json { real_servers: drained, changed, closed: ending == Some(Ending::Closed) };
        let text = format_output(format, &json, table)?;
        Ok(Outcome::success(text).with_warnings(&warnings))
    }
}

async fn call_drain(
    client: &Client,
    request: v1::DrainRequest,
) -> Result<v1::DrainResponse, Failure> {
    client.call_mutating(Retry::Idempotent, request, ControlClient::drain).await
}

#[derive(Debug, Serialize)]
struct Json<'a> {
    real_servers: &'a [String],
    /// Whether a drain began or ended.
    changed: bool,
    /// Whether connections remained at the deadline, and were closed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    closed: bool,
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
            ("drain rs-1 --wait --then close",              true),
            ("drain rs-1 --then close",                     false),
            ("drain --director a --wait --then close",      false),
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
