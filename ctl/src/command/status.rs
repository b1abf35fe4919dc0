//! `lvsctl status`.

use std::time::Duration;

use lvsmesh_proto::v1;
use tokio_stream::StreamExt as _;
use tonic::{Code, Status as CallStatus};

use super::watch::{Screen, WatchOption};
use crate::client::{Client, Repeat};
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::tell;
use crate::output::{Done, Format, present};
use crate::render;

/// Between attempts to find an agent that answers.
const AGAIN: Duration = Duration::from_secs(1);

/// Show the status of VIPs, services and nodes.
#[derive(Debug, clap::Args)]
pub(crate) struct Status {
    #[command(flatten)]
    again: WatchOption,
}

impl Status {
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        let client = options.client()?;
        if self.again.watch {
            watch(&client, options.format_of_stream()?).await
        } else {
            show(&client, options.format()).await
        }
    }
}

async fn show(client: &Client, format: Format) -> Result<Done, Failure> {
    let request = v1::StatusRequest::default();
    let answer = client
        .call(Repeat::Freely, request, async |control, request| control.status(request).await)
        .await?;
    let text = shown(format, &answer)?;
    let done = Done::printed(text);
    if answer.quorum {
        let degraded = render::status::degraded(&answer);
        if degraded.is_empty() {
            return Ok(done);
        }
        let complaint = degraded.iter().map(|line| format!("degraded: {line}\n")).collect();
        return Ok(Done { complaint, exit: Exit::Degraded, ..done });
    }
    // The answer stands all the same: what this node does is worth knowing.
    let complaint = without_quorum(&answer).render();
    Ok(Done { complaint, exit: Exit::NoQuorum, ..done })
}

fn shown(format: Format, status: &v1::StatusResponse) -> Result<String, Failure> {
    let table = || render::status::table(status, format.is_wide());
    present(format, &render::status::json(status), table)
}

/// Why the node that answered knows of no leader with a majority.
fn without_quorum(answer: &v1::StatusResponse) -> Failure {
    let failure = |message: &str| Failure::new(Exit::NoQuorum, message);
    let own = answer.nodes.iter().find(|node| node.name == answer.answered_by);
    if own.is_some_and(|node| matches!(node.raft.as_str(), "removed" | "copy" | "superseded")) {
        let message = format!(
            "{} is not a fleet member: see its warnings in the status output above",
            answer.answered_by
        );
        return failure(&message)
            .hint("for the fleet's status, use one of its nodes: --endpoint HOST");
    }
    if let Some(fault) = answer.nodes.iter().find_map(|node| node.faults.first()) {
        return failure("no quorum").hint(fault);
    }
    let voters = answer.nodes.iter().filter(|node| node.raft != "learner");
    let reached = voters.clone().filter(|node| node.reachable).count();
    if reached > voters.count() / 2 {
        return failure("no leader yet: an election is in progress").hint("try again in a moment");
    }
    failure("no quorum: a majority of the voters is unreachable")
        .hint("start the voters that are down, or, after a network partition, use an agent on the other side: --endpoint HOST. Meanwhile, real servers keep their VIPs, and directors that are not also real servers keep their IPVS tables")
}

/// Prints a status whenever an agent sends one, until nobody reads. If that agent stops, the next one that can be reached takes its place.
async fn watch(client: &Client, format: Format) -> Result<Done, Failure> {
    let open = async || {
        client
            .stream(v1::StatusRequest::default(), async |control, request| {
                control.watch(request).await
            })
            .await
    };
    let mut statuses = open().await?;
    let mut screen = Screen::new(format);
    loop {
        let status = match statuses.next().await {
            Some(Ok(status)) => status,
            Some(Err(status)) if !has_stopped(&status) => return Err(Failure::of(&status)),
            Some(Err(_)) | None => {
                tell("the agent has stopped; waiting to reconnect");
                statuses = loop {
                    match open().await {
                        Ok(statuses) => break statuses,
                        Err(failure) if failure.exit == Exit::Denied => return Err(failure),
                        Err(_) => tokio::time::sleep(AGAIN).await,
                    }
                };
                continue;
            }
        };
        if !screen.show(&shown(format, &status)?)? {
            return Ok(Done::printed(String::new()));
        }
    }
}

/// Whether a stream broke off because its agent, or the way to it, is gone.
fn has_stopped(status: &CallStatus) -> bool {
    std::error::Error::source(status).is_some() || status.code() == Code::Unavailable
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_has_no_quorum_says_why() {
        let node = |name: &str, raft: &str, reachable| v1::NodeStatus {
            name: name.to_owned(),
            raft: raft.to_owned(),
            reachable,
            ..v1::NodeStatus::default()
        };
        let seen = |other: v1::NodeStatus, own: v1::NodeStatus| {
            let answered_by = own.name.clone();
            let nodes = vec![other, own];
            without_quorum(&v1::StatusResponse {
                answered_by,
                nodes,
                ..v1::StatusResponse::default()
            })
        };
        #[rustfmt::skip]
        let cases = [
            (node("a", "voter", false),  node("b", "voter", true),   "no quorum: a majority of the voters is unreachable"),
            (node("a", "voter", true),   node("b", "voter", true),   "no leader yet: an election is in progress"),
            (node("a", "voter", true),   node("b", "removed", true), "b is not a fleet member: see its warnings in the status output above"),
            // What others are is not what this one is.
            (node("a", "removed", true), node("b", "voter", true),   "no leader yet: an election is in progress"),
        ];
        for (other, own, expected) in cases {
            assert_eq!(seen(other, own).message, expected);
        }
    }
}
