//! `lvsctl status`.

use std::io::IsTerminal as _;
use std::time::Duration;

use lvsmesh_core::verdict::service_health::Level;
use lvsmesh_proto::internal::status::{RaftRole, Severity};
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;
use tokio_stream::StreamExt as _;
use tonic::{Code, Status as CallStatus};

use super::watch::{CONNECTION_LOST, WatchOption, WatchPrinter};
use crate::client::Client;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Format, Outcome, format_output};
use crate::render;

const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// Show the status of VIPs, services and nodes.
#[derive(Debug, clap::Args)]
pub(crate) struct Status {
    #[command(flatten)]
    watch_option: WatchOption,
}

impl Status {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let client = options.client()?;
        if self.watch_option.watch {
            watch_status(&client.watching(), options.watch_format()?).await
        } else {
            show_status(&client, options.format()).await
        }
    }
}

async fn show_status(client: &Client, format: Format) -> Result<Outcome, Failure> {
    let status = client.fetch_status().await?;
    let text = format_status(format, &status)?;
    let shows_causes = format.is_table();
    let (exit_code, mut stderr) = exit_code_and_reasons(&status, shows_causes);
    // The reasons are for scripts and logs. On a terminal they would repeat the causes.
    if shows_causes && std::io::stdout().is_terminal() && std::io::stderr().is_terminal() {
        stderr.clear();
    }
    // The status is printed without a quorum too, because this node's own view is still useful.
    Ok(Outcome { stderr, exit_code, ..Outcome::success(text) })
}

/// Returns the exit code, and the reasons for it. Has no hint if `shows_causes`, because each cause has a next step.
fn exit_code_and_reasons(status: &v1::StatusResponse, shows_causes: bool) -> (Exit, String) {
    if !status.quorum {
        let mut failure = no_quorum_error(status);
        failure.hint.take_if(|_| shows_causes);
        return (Exit::NoQuorum, failure.render());
    }
    let mut degraded = render::status::degraded_reasons(status);
    if degraded.is_empty() {
        degraded.extend(status.summary.iter().flat_map(summary_reasons));
    }
    let exit_code = if degraded.is_empty() { Exit::Success } else { Exit::Degraded };
    let is_down = status.summary.as_ref().is_some_and(|it| it.state == Level::Down.name());
    let label = if is_down { Level::Down } else { Level::Degraded }.name();
    (exit_code, degraded.iter().map(|line| format!("{label}: {line}\n")).collect())
}

/// Returns at least one line if the first line of the status reports a fault.
fn summary_reasons(summary: &v1::Summary) -> Vec<String> {
    if ![Level::Degraded, Level::Unknown, Level::Down].iter().any(|it| it.name() == summary.state) {
        return Vec::new();
    }
    let faults = summary.causes.iter().filter(|cause| cause.severity() != Some(Severity::Note));
    let lines: Vec<String> = faults.map(|cause| cause.what.clone()).collect();
    if lines.is_empty() { vec![summary.headline.clone()] } else { lines }
}

fn format_status(format: Format, status: &v1::StatusResponse) -> Result<String, Failure> {
    let table = || render::status::render_status(status, format.is_wide());
    format_output(format, status, table)
}

/// Builds an error that explains why the responding node sees no leader with a quorum.
fn no_quorum_error(status: &v1::StatusResponse) -> Failure {
    let failure = |message: &str| Failure::new(Exit::NoQuorum, message);
    let responder = status.nodes.iter().find(|node| node.name == status.answered_by);
    if responder.is_some_and(|node| node.raft_role().is_some_and(RaftRole::is_former_member)) {
        let message = format!(
            "{} is not a fleet member: see its warnings in the status output above",
            status.answered_by
        );
        return failure(&message)
            .with_hint("for the fleet's status, use one of its nodes: --endpoint HOST");
    }
    if let Some(fault) = status.nodes.iter().find_map(|node| node.faults.first()) {
        return failure("no quorum").with_hint(fault);
    }
    if is_majority_reachable(status) {
        return failure(&no_quorum_message(status))
            .with_hint("try again in a moment; if this lasts, run `lvsctl doctor --all`");
    }
    let mut hint = "start the voters that are down, or, after a network partition, use an agent on the other side: \
                    --endpoint HOST"
        .to_owned();
    if !status.services.is_empty() {
        hint += ". Meanwhile, real servers keep their VIPs, and directors that are not also real servers keep their \
                 IPVS tables";
    }
    failure(&no_quorum_message(status)).with_hint(hint)
}

fn is_majority_reachable(status: &v1::StatusResponse) -> bool {
    let voters = status.nodes.iter().filter(|node| node.raft_role() != Some(RaftRole::Learner));
    voters.clone().filter(|node| node.reachable).count() > voters.count() / 2
}

/// Describes what the voters lack in a status without a quorum.
pub(crate) fn no_quorum_message(status: &v1::StatusResponse) -> String {
    match (is_majority_reachable(status), status.leader.as_str()) {
        (false, _) => "no quorum: a majority of the voters is unreachable".to_owned(),
        (true, "") => "no leader yet: an election is in progress".to_owned(),
        (true, leader) => {
            format!(
                "no quorum: a majority of the voters is reachable, but does not confirm {leader} as the leader"
            )
        }
    }
}

/// Prints each status that the agent streams, until standard output is closed. If the agent stops, reconnects to the
/// next reachable one.
async fn watch_status(client: &Client, format: Format) -> Result<Outcome, Failure> {
    let open =
        async || client.open_stream(v1::StatusRequest::default(), ControlClient::watch).await;
    let mut statuses = open().await?;
    let mut screen = WatchPrinter::new(format);
    loop {
        let status = match statuses.next().await {
            Some(Ok(status)) => status,
            Some(Err(status)) if !is_disconnect(&status) => {
                return Err(Failure::from_status(&status));
            }
            Some(Err(_)) | None => {
                screen.mark_stale(CONNECTION_LOST)?;
                statuses = loop {
                    client.rotate_endpoints();
                    match open().await {
                        Ok(statuses) => break statuses,
                        Err(failure) if failure.exit_code == Exit::Denied => return Err(failure),
                        Err(_) => tokio::time::sleep(RECONNECT_DELAY).await,
                    }
                };
                continue;
            }
        };
        if !screen.print(&format_status(format, &status)?)? {
            return Ok(Outcome::success(String::new()));
        }
    }
}

/// Whether a stream error was caused by a stopped agent or a lost connection.
fn is_disconnect(status: &CallStatus) -> bool {
    std::error::Error::source(status).is_some() || status.code() == Code::Unavailable
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_quorum_hint_mentions_ipvs_only_with_services_and_is_omitted_beside_causes() {
        let nodes = vec![v1::NodeStatus::default()];
        let mut status = v1::StatusResponse { nodes, ..v1::StatusResponse::default() };
        let error = "error: no quorum: a majority of the voters is unreachable\n";
        assert_eq!(exit_code_and_reasons(&status, true), (Exit::NoQuorum, error.to_owned()));
        let (_, text) = exit_code_and_reasons(&status, false);
        assert!(text.contains("hint: ") && !text.contains("IPVS"), "{text}");
        status.services.push(v1::ServiceStatus::default());
        assert!(exit_code_and_reasons(&status, false).1.contains("IPVS"));
    }

    #[test]
    fn exit_code_follows_the_first_line() {
        let exit_code = |state: &str, severities: &[Severity]| {
            let cause = |severity: &Severity| v1::Cause {
                weight: severity.name().to_owned(),
                what: format!("some {}", severity.name()),
                ..v1::Cause::default()
            };
            let causes = severities.iter().map(cause).collect();
            let summary = Some(v1::Summary { state: state.into(), headline: "web".into(), causes });
            let status = v1::StatusResponse { quorum: true, summary, ..Default::default() };
            exit_code_and_reasons(&status, true)
        };
        assert_eq!(exit_code("serving", &[Severity::Note]), (Exit::Success, String::new()));
        assert_eq!(exit_code("empty", &[]), (Exit::Success, String::new()));
        assert_eq!(
            exit_code("degraded", &[Severity::Trouble, Severity::Note]),
            (Exit::Degraded, "degraded: some trouble\n".to_owned())
        );
        for state in ["degraded", "unknown", "down"] {
            assert_eq!(exit_code(state, &[]).0, Exit::Degraded, "{state}");
        }
    }

    #[test]
    fn unconfirmed_leader_is_not_reported_as_an_election_or_as_unreachable_voters() {
        let nodes = vec![v1::NodeStatus { reachable: true, ..v1::NodeStatus::default() }; 2];
        let status =
            v1::StatusResponse { nodes, leader: "a".to_owned(), ..v1::StatusResponse::default() };
        assert_eq!(
            no_quorum_error(&status).message,
            "no quorum: a majority of the voters is reachable, but does not confirm a as the leader"
        );
    }

    #[test]
    fn no_quorum_error_names_the_cause() {
        let node = |name: &str, raft: &str, reachable| v1::NodeStatus {
            name: name.to_owned(),
            raft: raft.to_owned(),
            reachable,
            ..v1::NodeStatus::default()
        };
        let error_for = |other: v1::NodeStatus, own: v1::NodeStatus| {
            let answered_by = own.name.clone();
            let nodes = vec![other, own];
            no_quorum_error(&v1::StatusResponse {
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
            // Another node's removal does not affect the responding node.
            (node("a", "removed", true), node("b", "voter", true),   "no leader yet: an election is in progress"),
        ];
        for (other, own, expected) in cases {
            assert_eq!(error_for(other, own).message, expected);
        }
    }
}
