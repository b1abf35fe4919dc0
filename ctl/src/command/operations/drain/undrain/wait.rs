//! `lvsctl undrain --wait`.

use std::cell::Cell;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use lvsmesh_core::command::Announcement;
use lvsmesh_core::model::text;
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;

use crate::client::Client;
use crate::command::inspect::watch::is_transient;
use crate::command::operations::drain::call_drain;
use crate::command::poll_delay::PollDelay;
use crate::error::{Exit, Failure};
use crate::output::print_stderr;

/// The result of one poll.
enum Progress<T> {
    Done(T),
    /// The reason why the wait goes on.
    Waiting(String),
}

/// Runs several waits with one deadline.
pub(super) struct Waiter {
    started_at: Instant,
    timeout: Duration,
    has_response: Cell<bool>,
}

impl Waiter {
    pub(super) fn new(timeout: Duration) -> Self {
        Self { started_at: Instant::now(), timeout, has_response: Cell::new(false) }
    }

    /// Repeats `request` until the real servers are healthy, and so are undrained.
    pub(super) async fn undrain_when_healthy(
        &self,
        client: &Client,
        request: &v1::DrainRequest,
    ) -> Result<v1::DrainResponse, Failure> {
        let hint = "its drain has not ended; repeat the command to keep waiting, or omit --wait to end it now";
        self.poll(&request.what, hint, async || {
            let response = call_drain(client, request.clone()).await?;
            Ok(match response.faults.first() {
                Some(fault) => Progress::Waiting(format!("{}: {}", fault.address, fault.reason)),
                None => Progress::Done(response),
            })
        })
        .await
    }

    /// Waits until `target` gets new connections of all its services, or only of `service` if that is not empty.
    pub(super) async fn until_serving(
        &self,
        client: &Client,
        target: &str,
        service: &str,
    ) -> Result<(), Failure> {
        self.poll(target, "`lvsctl explain SERVICE` shows what decides its weight", async || {
            let mut explanations = Vec::new();
            let status = client.fetch_status().await?;
            for candidate in
                status.services.iter().filter(|it| service.is_empty() || it.name == service)
            {
                for real_server in target_servers(&status.nodes, candidate, target) {
                    let request =
                        v1::ExplainRequest { service: candidate.name.clone(), real_server };
                    let call = client.call(request, ControlClient::explain);
                    explanations.push(call.await?);
                }
            }
            Ok(serving_obstacle(&explanations).map_or(Progress::Done(()), Progress::Waiting))
        })
        .await
    }

    pub(super) async fn until_director_is_ready(
        &self,
        client: &Client,
        name: &str,
    ) -> Result<(), Failure> {
        self.poll(name, "it is no longer drained; see `lvsctl status`", async || {
            let obstacle = director_obstacle(&client.fetch_status().await?, name);
            Ok(obstacle.map_or(Progress::Done(()), Progress::Waiting))
        })
        .await
    }

    /// Prints each new reason to wait. Once an agent has responded, a failover does not end the wait.
    async fn poll<T>(
        &self,
        target: &str,
        hint: &str,
        attempt: impl AsyncFn() -> Result<Progress<T>, Failure>,
    ) -> Result<T, Failure> {
        let mut last_reason = String::new();
        let mut delay = PollDelay::for_costly_polls();
        loop {
            let reason = match attempt().await.inspect(|_| self.has_response.set(true)) {
                Ok(Progress::Done(result)) => return Ok(result),
                Ok(Progress::Waiting(reason)) => reason,
                Err(failure) if self.has_response.get() && is_transient(&failure) => {
                    failure.message
                }
                Err(failure) => return Err(failure),
            };
            if self.started_at.elapsed() >= self.timeout {
                let timeout = text::duration(self.timeout);
                let message = format!("{target} is not ready after {timeout}: {reason}");
                return Err(Failure::new(Exit::TimedOut, message).with_hint(hint));
            }
            if reason != last_reason {
                print_stderr(&format!("waiting: {reason}"));
                last_reason = reason;
            }
            delay.sleep().await;
        }
    }
}

/// Returns the addresses of the real servers of `service` that `target` names.
fn target_servers(
    nodes: &[v1::NodeStatus],
    service: &v1::ServiceStatus,
    target: &str,
) -> Vec<String> {
    let node = nodes.iter().find(|node| node.name == target);
    let is_target = |address: SocketAddr| {
        target.parse() == Ok(address)
            || target.parse() == Ok(address.ip())
            || node.is_some_and(|node| node.addresses.contains(&address.ip().to_string()))
    };
    let sorry_servers = service.sorry.iter().flat_map(|pool| &pool.real_servers);
    let addresses = service.real_servers.iter().chain(sorry_servers).map(|it| &it.address);
    addresses.filter(|it| it.parse().is_ok_and(is_target)).cloned().collect()
}

/// Returns why the explained real servers get no new connections. One that a setting keeps idle counts only if all are.
fn serving_obstacle(explanations: &[v1::ExplainResponse]) -> Option<String> {
    let (mut idle_reason, mut is_any_serving) = ("no service uses it".to_owned(), false);
    for explanation in explanations {
        for server in explanation.pools.iter().flat_map(|pool| &pool.real_servers) {
            let describe = |reason: &str| {
                format!("{} in service {}: {reason}", server.address, explanation.service)
            };
            let blocking = server.links.iter().filter(|link| link.holds_back);
            let (faults, settings): (Vec<_>, Vec<_>) =
                blocking.partition(|link| ["check", "agent"].contains(&link.name.as_str()));
            if let Some(setting) = settings.first() {
                idle_reason = describe(&format!("{}: {}", setting.name, setting.what));
            } else if let Some(reason) = faults
                .first()
                .map(|it| it.what.clone())
                .or_else(|| kernel_obstacle(explanation, server))
            {
                return Some(describe(&reason));
            } else {
                is_any_serving = true;
            }
        }
    }
    (!is_any_serving).then_some(idle_reason)
}

/// Returns why the directors that carry a service's traffic do not forward it to `server`.
fn kernel_obstacle(
    explanation: &v1::ExplainResponse,
    server: &v1::ExplainedRealServer,
) -> Option<String> {
    if explanation.trial {
        // A drain has never changed the table that serves it.
        return None;
    }
    if explanation.holder.is_empty() {
        return Some("no director serves its VIP".to_owned());
    }
    let routes = explanation.routed.iter().flat_map(|it| &it.directors);
    let announcing =
        routes.filter(|it| it.state == Announcement::Ready.name()).map(|it| &it.director);
    let forwards = |director: &String| {
        let mut entries = server.kernels.iter().filter(|it| it.director == *director).peekable();
        entries.peek().is_some() && entries.all(|it| it.weight.is_some_and(|weight| weight > 0))
    };
    let lagging = announcing.chain([&explanation.holder]).find(|it| !forwards(it))?;
    Some(format!("it has no weight in the IPVS table of {lagging} yet"))
}

fn director_obstacle(status: &v1::StatusResponse, name: &str) -> Option<String> {
    let Some(node) = status.nodes.iter().find(|node| node.name == name && node.reachable) else {
        return Some("it is unreachable".to_owned());
    };
    if !node.unready.is_empty() {
        return Some(node.unready.clone());
    }
    status.vips.iter().find_map(|vip| {
        let route = vip.routed.as_ref()?.directors.iter().find(|it| it.director == name)?;
        (route.state != Announcement::Ready.name())
            .then(|| format!("its route to {} is {}", vip.name, route.state))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn explanation(blocking: Option<&str>, holders_weight: u32) -> v1::ExplainResponse {
        let link = |name: &str| v1::ExplainedLink {
            name: name.into(),
            holds_back: true,
            what: "blocks".into(),
            ..Default::default()
        };
        let kernel = |director: &str, weight| v1::KernelWeight {
            director: director.into(),
            weight: Some(weight),
            ..Default::default()
        };
        let server = v1::ExplainedRealServer {
            links: blocking.map(link).into_iter().collect(),
            kernels: vec![kernel("lvs-1", holders_weight), kernel("lvs-2", 1)],
            ..Default::default()
        };
        let pools = vec![v1::ExplainedPool { real_servers: vec![server], ..Default::default() }];
        v1::ExplainResponse { holder: "lvs-1".into(), pools, ..Default::default() }
    }

    #[test]
    fn server_serves_once_the_holders_kernel_has_its_weight_in_each_service_that_should_use_it() {
        let (serving, idle) = (|| explanation(None, 1), || explanation(Some("weight"), 0));
        for (explanations, is_serving) in [
            (vec![], false),
            (vec![serving()], true),
            (vec![idle()], false),
            (vec![serving(), idle()], true),
            (vec![serving(), explanation(None, 0)], false),
            (vec![serving(), explanation(Some("check"), 1)], false),
        ] {
            assert_eq!(serving_obstacle(&explanations).is_none(), is_serving, "{explanations:?}");
        }
    }

    #[test]
    fn routed_service_waits_for_every_director_with_a_ready_route() {
        for (state, is_serving) in [("ready", false), ("withdrawn", true)] {
            let directors = vec![v1::DirectorRoute {
                director: "lvs-1".into(),
                state: state.into(),
                ..Default::default()
            }];
            let routed = Some(v1::RoutedStatus { directors, ..Default::default() });
            let explanation =
                v1::ExplainResponse { holder: "lvs-2".into(), routed, ..explanation(None, 0) };
            assert_eq!(serving_obstacle(&[explanation]).is_none(), is_serving);
        }
    }

    #[test]
    fn target_is_an_address_or_a_node_of_any_role() {
        let nodes = [v1::NodeStatus {
            name: "lvs-2".into(),
            addresses: vec!["192.0.2.2".into()],
            ..Default::default()
        }];
        let servers = ["192.0.2.2:80", "192.0.2.20:80"]
            .map(|it| v1::RealServerStatus { address: it.into(), ..Default::default() });
        let service = v1::ServiceStatus { real_servers: servers.into(), ..Default::default() };
        for target in ["lvs-2", "192.0.2.2", "192.0.2.2:80"] {
            assert_eq!(target_servers(&nodes, &service, target), ["192.0.2.2:80"]);
        }
    }

    #[test]
    fn director_is_ready_if_it_is_reachable_and_eligible() {
        for (reachable, unready, expected) in [
            (true, "", None),
            (true, "no carrier", Some("no carrier")),
            (false, "", Some("it is unreachable")),
        ] {
            let node = v1::NodeStatus {
                name: "lvs-1".into(),
                reachable,
                unready: unready.into(),
                ..Default::default()
            };
            let status = v1::StatusResponse { nodes: vec![node], ..Default::default() };
            assert_eq!(director_obstacle(&status, "lvs-1").as_deref(), expected);
        }
    }
}
