//! `lvsctl drain` and `undrain`.

mod director;
pub(super) mod wait;

use std::time::{Duration, Instant};

use lvsmesh_core::model::text;
use lvsmesh_proto::v1;
use serde::Serialize;

use super::submit_revision::{author, check_message};
use crate::client::{Client, Repeat};
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Done, Format, present};

const EXAMPLES: &str = "\
Examples:
  lvsctl drain rs-1 -m \"new kernel\" --wait     wait until its connections have ended
  lvsctl drain --self --wait                    this machine, as root
  lvsctl drain 192.168.3.3:80                   one real server, in all its pools
  lvsctl drain rs-1 --service web               for one service only
  lvsctl drain --director lvs-2 --wait          a director, for maintenance
  lvsctl undrain rs-1";

/// How often a machine that is up again is asked whether it is ready.
const LOOK: Duration = Duration::from_secs(1);

/// What a drain for a reboot says for itself.
const REBOOT: &str = "the machine is shutting down";

/// Which real servers, or which director.
#[derive(Clone, Debug, clap::Args)]
#[group(required = true, multiple = false)]
struct Which {
    /// A node's name, ADDRESS or ADDRESS:PORT.
    #[arg(value_name = "REAL SERVER", add = Names::RealServers)]
    what: Option<String>,

    /// This machine. Needs root, and always uses the local agent.
    #[arg(long = "self")]
    itself: bool,
    /// A director: the others take its VIP groups, unless none of them can serve.
    #[arg(long, value_name = "NODE", conflicts_with_all = ["service", "for_reboot"], add = Names::Directors)]
    director: Option<String>,
}

/// For which services.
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

/// Give real servers no new connections; with --wait, wait until the old ones have ended.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Drain {
    #[command(flatten)]
    which: Which,

    #[command(flatten)]
    alone: ServiceFilter,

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
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = span, requires = "wait")]
    deadline: Duration,
}

/// Return drained real servers, or a director, to service.
#[derive(Debug, clap::Args)]
pub(crate) struct Undrain {
    #[command(flatten)]
    which: Which,

    #[command(flatten)]
    alone: ServiceFilter,

    /// Undo only a drain made with --for-reboot, once the machine's agent is ready.
    #[arg(long)]
    for_reboot: bool,
}

fn span(text: &str) -> Result<Duration, &'static str> {
    text::parse_duration(text).ok_or("expected a number with a unit, such as 90s or 10m")
}

impl ServiceFilter {
    /// ` of service web`.
    fn of(&self) -> String {
        if self.service.is_empty() {
            String::new()
        } else {
            format!(" of service {}", self.service)
        }
    }

    /// ` --service web`.
    fn option(&self) -> String {
        if self.service.is_empty() { String::new() } else { format!(" --service {}", self.service) }
    }
}

impl Which {
    /// The way to the fleet, and what is meant.
    async fn found(self, options: &Options) -> Result<(Client, String), Failure> {
        if let Some(what) = self.what {
            return Ok((options.client()?, what));
        }
        let client = options.own_agent()?;
        let request = v1::VersionRequest {};
        let answer = client
            .call(Repeat::Freely, request, async |control, request| control.version(request).await)
            .await?;
        Ok((client, answer.node))
    }
}

impl Drain {
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        check_message(&self.message)?;
        if let Some(name) = self.which.director {
            return director::drain(
                options,
                name,
                self.message,
                self.wait.then_some(self.deadline),
            )
            .await;
        }
        let format = options.format();
        let (client, what) = self.which.found(options).await?;
        let message = match self.for_reboot && self.message.is_empty() {
            true => REBOOT.to_owned(),
            false => self.message,
        };
        let (undo, for_reboot) = (false, self.for_reboot);
        let request = v1::DrainRequest {
            what: what.clone(),
            undo,
            message,
            unverified_author: author(),
            for_reboot,
            service: self.alone.service.clone(),
        };
        let v1::DrainResponse { real_servers: drained, services, warnings } =
            ask(&client, request).await?;
        if self.wait && !drained.is_empty() {
            let left = wait::settle(&client, &drained, &services, self.deadline).await?;
            if let Some(left) = left {
                let span = text::duration(self.deadline);
                let message = format!("connections remain after {span}: {}", wait::counted(&left));
                let failure =
                    Failure { details: warnings, ..Failure::new(Exit::TimedOut, message) };
                return Err(failure.hint("it stays drained; run the command again to keep waiting"));
            }
        }
        let waited = self.wait;
        let alone = self.alone;
        show(format, &drained, || {
            if drained.is_empty() {
                return format!("{what} is not in any pool\n");
            }
            let end = if waited { ", and has no open connections left" } else { "" };
            format!(
                "{} gets no new connections{}{end}; undo with `lvsctl undrain {what}{}`\n",
                drained.join(", "),
                alone.of(),
                alone.option()
            )
        })
        .map(|done| done.with_warnings(&warnings))
    }
}

impl Undrain {
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        if let Some(name) = self.which.director {
            return director::undrain(options, name).await;
        }
        let (client, what) = self.which.found(options).await?;
        if self.for_reboot {
            ready(&client, &what, options.connection.timeout).await?;
        }
        let request = v1::DrainRequest {
            what: what.clone(),
            undo: true,
            message: String::new(),
            unverified_author: author(),
            for_reboot: self.for_reboot,
            service: self.alone.service.clone(),
        };
        let v1::DrainResponse { real_servers: back, warnings, .. } = ask(&client, request).await?;
        let of = self.alone.of();
        show(options.format(), &back, || match back.as_slice() {
            [] => format!("{what} was not drained\n"),
            back => format!("{} gets new connections{of} again\n", back.join(", ")),
        })
        .map(|done| done.with_warnings(&warnings))
    }
}

/// Waits until the agent of that node has set its machine up. Whatever the fleet knows of it may be from before the reboot.
async fn ready(client: &Client, node: &str, patience: Duration) -> Result<(), Failure> {
    let began = Instant::now();
    loop {
        let request = v1::StatusRequest::default();
        let status = client
            .call(Repeat::Freely, request, async |control, request| control.status(request).await)
            .await?;
        let node_status = status.nodes.iter().find(|status| status.name == node);
        match node_status {
            None => {
                return Err(Failure::new(Exit::NotFound, format!("node `{node}` not found"))
                    .hint("--for-reboot requires a node with an agent"));
            }
            Some(status) if status.reachable && status.converged => return Ok(()),
            Some(_) if began.elapsed() >= patience => {
                let message = format!("{node} is not ready yet, and stays drained");
                return Err(Failure::new(Exit::TimedOut, message)
                    .hint(format!("diagnose it with `lvsctl doctor {node}`")));
            }
            Some(_) => tokio::time::sleep(LOOK).await,
        }
    }
}

async fn ask(client: &Client, request: v1::DrainRequest) -> Result<v1::DrainResponse, Failure> {
    client
        .call(Repeat::Freely, request, async |control, request| control.drain(request).await)
        .await
}

fn show(format: Format, found: &[String], table: impl FnOnce() -> String) -> Result<Done, Failure> {
    present(format, &Json { real_servers: found }, table).map(Done::printed)
}

/// The result, for `-o json` and `-o yaml`.
#[derive(Debug, Serialize)]
struct Json<'a> {
    real_servers: &'a [String],
}

#[cfg(test)]
mod tests {
    use crate::args::Args;
    use crate::command::Command;

    #[tokio::test]
    async fn a_machine_is_named_or_is_this_one_and_then_its_own_agent_is_asked() {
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
        let read = |line: &str| Args::read(std::iter::once("lvsctl").chain(line.split(' ')));
        for (line, valid) in cases {
            assert_eq!(read(line).is_ok(), valid, "{line}");
        }
        let (args, _) = read("undrain --self --endpoint 192.0.2.1").unwrap();
        let Command::Undrain(undrain) = args.command else { panic!("{:?}", args.command) };
        let refused = undrain.run(&args.options).await.unwrap_err();
        assert_eq!(
            refused.message,
            "--self uses the local agent's socket, so it cannot be combined with a remote --endpoint"
        );
    }
}
