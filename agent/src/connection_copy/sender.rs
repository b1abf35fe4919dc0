//! The holder's task: keeps a link to each standby, for as long as it holds or hands over their groups.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::kernel_target::HANDOVER_TIME;
use lvsmesh_core::kernel_target::copy_roles::{CopyRoles, Standby};
use lvsmesh_core::model::NodeId;
use lvsmesh_kernel::clock::raw_now;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

use super::ConnectionCopy;
use super::kernel_stream::KernelStream;
use super::link::{self, Endpoint};
use super::standby_state::{Shortfall, StandbyState};
use crate::transport::channels::Channels;

/// While a former holder still forwards, it flushes its records this often.
const TRAILING_FLUSH_INTERVAL: Duration = Duration::from_millis(100);
const REOPEN_INTERVAL: Duration = Duration::from_secs(2);

/// Sends the connections of the director with this ID and name. Never returns.
pub(crate) async fn run(copy: ConnectionCopy, channels: Channels, id: NodeId, name: String) {
    let mut roles = copy.roles.subscribe();
    loop {
        let current = roles.borrow_and_update().clone();
        if current.obstacle.is_some() || current.standbys.is_empty() {
            let shortfall = current.obstacle.as_ref().map(|it| Shortfall::of_obstacle(&name, it));
            set_shortfalls(&copy, &current, shortfall.as_ref());
            let _sender_is_in_copy = roles.changed().await;
            continue;
        }
        let error = match KernelStream::open(copy.clone()) {
            Err(error) => error,
            Ok(stream) => {
                let (copy, channels, name) = (copy.clone(), channels.clone(), name.clone());
                let endpoint = Arc::new(Endpoint { copy, channels, id, name, stream });
                tokio::select! {
                    error = endpoint.stream.run() => error,
                    never = flush_after_release(&endpoint) => match never {},
                    () = keep_links(&endpoint) => continue,
                }
            }
        };
        let reason = format!("on {name}, the agent cannot listen to the sync daemon: {error}");
        set_shortfalls(&copy, &current, Some(&Shortfall::Failed(reason)));
        sleep(REOPEN_INTERVAL).await;
    }
}

/// Lists exactly the standbys of `roles`, each with `shortfall` if there is one.
fn set_shortfalls(copy: &ConnectionCopy, roles: &CopyRoles, shortfall: Option<&Shortfall>) {
    copy.standbys.send_modify(|states| {
        states.retain(|id, _| roles.standbys.contains_key(id));
        for id in roles.standbys.keys() {
            let state = states.entry(*id).or_default();
            if let Some(shortfall) = shortfall {
                state.link = None;
                state.set_shortfall(shortfall.clone());
            }
        }
    });
}

/// Runs a task for each standby. Returns when this director has nothing to send any more, and those have ended.
async fn keep_links(endpoint: &Arc<Endpoint>) {
    let mut roles = endpoint.copy.roles.subscribe();
    let mut tasks = JoinSet::new();
    let mut running: BTreeMap<NodeId, (Standby, AbortHandle)> = BTreeMap::new();
    loop {
        let current = roles.borrow_and_update().clone();
        if current.obstacle.is_some() || current.standbys.is_empty() {
            return tasks.shutdown().await;
        }
        let outdated = running.extract_if(.., |id, (it, _)| current.standbys.get(id) != Some(it));
        outdated.for_each(|(_, (_, task))| task.abort());
        while tasks.try_join_next().is_some() {}
        set_shortfalls(&endpoint.copy, &current, None);
        for (id, standby) in current.standbys {
            running.entry(id).or_insert_with(|| {
                endpoint
                    .copy
                    .standbys
                    .send_modify(|it| drop(it.insert(id, StandbyState::default())));
                let task = tasks.spawn(link::maintain(Arc::clone(endpoint), standby.clone()));
                (standby, task)
            });
        }
        let _sender_is_in_copy = roles.changed().await;
    }
}

/// Keeps the kernel from holding records back while the successor takes over. A planned move starts that before the
/// reconciler has noticed the release.
async fn flush_after_release(endpoint: &Endpoint) -> Infallible {
    let (mut roles, mut moves) =
        (endpoint.copy.roles.subscribe(), endpoint.copy.moved_at.subscribe());
    loop {
        let has_released = !roles.borrow_and_update().released.is_empty();
        let moved_at = *moves.borrow_and_update();
        if has_released || moved_at.is_some_and(|at| raw_now().since(at) < HANDOVER_TIME / 3) {
            // The links report a silent daemon.
            let _flushed = endpoint.stream.flush().await;
            sleep(TRAILING_FLUSH_INTERVAL).await;
        } else {
            tokio::select! {
                _ = roles.changed() => {}
                _ = moves.changed() => {}
            }
        }
    }
}
