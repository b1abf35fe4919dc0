//! `--drain`: checks that the fleet can drain what a change removes, and waits until it has.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use lvsmesh_core::change::drain_request;
use lvsmesh_core::model::{Document, text};
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;

use crate::client::Client;
use crate::command::changes::get::DesiredState;
use crate::command::poll_delay::PollDelay;
use crate::error::{Exit, Failure};
use crate::output::print_stderr;

/// Time for the fleet to elect a leader, and to end a drain that has run out.
const MARGIN: Duration = Duration::from_mins(1);

/// Fails if the change from `base` to `document` would cut connections at once. The leader refuses that too, but
/// without the remedy.
pub(super) fn check(base: &DesiredState, document: &Document) -> Result<(), Failure> {
    drain_request::check(&base.document, document).map_err(|refusal| {
        Failure::failed(format!("cannot use --drain: {refusal}; nothing was changed"))
            .with_hint(refusal.hint())
    })
}

/// Waits until none of the real servers that `change` has removed drains any longer.
pub(super) async fn wait(
    client: &Client,
    change: &v1::ApplyResponse,
    time: Duration,
) -> Result<(), Failure> {
    if change.draining.is_empty() {
        return Ok(());
    }
    let (revision, limit) = (change.revision, text::duration(time));
    print_stderr(&format!("revision {revision}: waiting up to {limit} for the drain"));
    let started_at = Instant::now();
    let mut delay = PollDelay::default();
    // The time starts again with a new leader.
    while started_at.elapsed() < time.saturating_mul(2).saturating_add(MARGIN) {
        let request = v1::StatusRequest { pool_servers: true, ..Default::default() };
        let status = client.call(request, ControlClient::status).await?;
        if has_ended(change, &status) {
            return Ok(());
        }
        delay.sleep().await;
    }
    let message = format!("revision {revision} is committed, but its drain has not ended");
    Err(Failure::new(Exit::TimedOut, message)
        .with_hint("only a leader ends a drain; see `lvsctl status` and `lvsctl pool list`"))
}

fn has_ended(change: &v1::ApplyResponse, status: &v1::StatusResponse) -> bool {
    let mut draining = BTreeSet::new();
    for pool in &status.pools {
        let servers = pool.servers.iter().filter(|server| server.state == "draining");
        draining.extend(servers.map(|server| (&pool.name, &server.address)));
    }
    let is_draining = |removed: &v1::RemovedServers| {
        removed.real_servers.iter().any(|server| draining.contains(&(&removed.pool, server)))
    };
    status.revision >= change.revision && !change.draining.iter().any(is_draining)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_ends_when_a_current_status_no_longer_shows_the_removed_server_as_draining() {
        let real_servers = vec!["192.0.2.3:80".to_owned()];
        let removed = v1::RemovedServers { pool: "web".into(), real_servers, drain_ms: 1 };
        let change =
            v1::ApplyResponse { revision: 7, draining: vec![removed], ..Default::default() };
        let status = |revision, pool: &str, state: &str| {
            let (address, state) = ("192.0.2.3:80".into(), state.into());
            let servers = vec![v1::PoolServer { address, state, ..Default::default() }];
            let pools = vec![v1::PoolStatus { name: pool.into(), servers, ..Default::default() }];
            v1::StatusResponse { revision, pools, ..Default::default() }
        };
        assert!(!has_ended(&change, &status(6, "web", "up")));
        assert!(!has_ended(&change, &status(7, "web", "draining")));
        assert!(has_ended(&change, &status(7, "mail", "draining")));
        assert!(has_ended(&change, &status(8, "web", "up")), "it was added again");
    }
}
