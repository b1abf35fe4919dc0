//! Finds out before a failure whether this node would do its part: it tests its links to the other voters, and that it has what a holder needs.
//!
//! *In*: the voters, the document, this machine. *Out*: [`crate::fleet::failover_readiness::FailoverReadiness`].

mod prerequisites;
mod voter_connectivity;

use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::model::Role;
use lvsmesh_kernel::socket_listing;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::config::Config;
use crate::doctor::Doctor;
use crate::fleet::failover_readiness::FailoverReadiness;
use crate::fleet::failure_impact::Risks;
use crate::fleet::handle::FleetHandle;
use crate::scripts::Runner;
use voter_connectivity::Tester;

/// Between two tests of the links.
const ROUND: Duration = Duration::from_secs(1);

/// Between two looks at files, and at the other voters.
const LOOK: Duration = Duration::from_secs(5);

/// What the readiness checks need.
#[derive(Clone, Debug)]
pub struct Prober {
    pub(crate) fleet: FleetHandle,
    pub(crate) config: watch::Receiver<Arc<Config>>,
    pub(crate) survival: watch::Sender<FailoverReadiness>,
    pub(crate) doctor: Doctor,
}

/// Runs until `shutdown` is cancelled.
pub async fn run(task: Prober, shutdown: CancellationToken) {
    tokio::select! {
        biased;
        () = shutdown.cancelled() => {}
        () = test_links(&task) => {}
        () = test_disk(&task.fleet) => {}
        () = look_at_machine(&task) => {}
        () = verify_scripts(&task) => {}
        () = find_vrrp_daemon(&task), if task.config.borrow().roles.contains(&Role::Director) => {}
        () = count_single_points(&task) => {}
    }
}

async fn test_links(task: &Prober) {
    let mut status = task.fleet.raft.status.clone();
    while status.wait_for(|status| status.is_voter()).await.is_ok() {
        let mut tester = Tester::default();
        while status.borrow().is_voter() {
            let (links, ()) = tokio::join!(tester.round(&task.fleet), sleep(ROUND));
            task.survival.send_modify(|found| found.links = links);
        }
        task.survival.send_modify(|found| found.links = None);
    }
    std::future::pending::<()>().await;
}

/// An idle fleet writes nothing, so a failed disk would show only in the next election.
async fn test_disk(fleet: &FleetHandle) {
    let mut status = fleet.raft.status.clone();
    while status.wait_for(|status| status.is_voter() && status.voters.len() > 1).await.is_ok() {
        sleep(lvsmesh_core::failover::DISK_TEST_INTERVAL).await;
        // A failure or a hang shows in the log's status.
        fleet.raft.sync().await;
    }
    std::future::pending::<()>().await;
}

async fn look_at_machine(task: &Prober) {
    let mut applied = task.fleet.raft.state.clone();
    let mut modules_of = None;
    loop {
        let state = task.fleet.applied();
        let revision = state.revision();
        if let Some(own) = state.member(task.fleet.identity.id).filter(|own| own.is_director()) {
            // The kernel of a director that is no real server has the table already.
            let known = modules_of.replace(revision) == Some(revision)
                && task.survival.borrow().missing_modules.is_empty();
            let needed =
                (own.is_real_server() && !known).then(|| task.doctor.needed_modules(&state));
            let (config, document) = (Arc::clone(&task.config.borrow()), state.document().clone());
            let found = spawn_blocking(move || {
                (prerequisites::lacks(&config, &document), needed.map(prerequisites::missing))
            });
            if let Ok((lacks, modules)) = found.await {
                task.survival.send_modify(|found| {
                    (found.lacks, found.missing_modules) = (lacks, modules.unwrap_or_default());
                });
            }
        }
        let changed = timeout(LOOK, applied.wait_for(|now| now.state.revision() != revision)).await;
        if changed.is_ok_and(|changed| changed.is_err()) {
            std::future::pending::<()>().await;
        }
    }
}

async fn verify_scripts(task: &Prober) {
    let mut configs = task.config.clone();
    loop {
        let config = Arc::clone(&configs.borrow_and_update());
        let mut scripts = Vec::from_iter(prerequisites::notify_command(&config));
        let needs_runner = config.scripts().next().is_some();
        if needs_runner {
            let stuck = |_| Some("the script runner is unreachable".to_owned());
            scripts.extend(
                timeout(LOOK, Runner::below(&config.run_dir).fault()).await.unwrap_or_else(stuck),
            );
        }
        task.survival.send_modify(|found| found.scripts = scripts);
        tokio::select! {
            () = sleep(LOOK), if needs_runner || !config.notify.is_empty() => {}
            Ok(()) = configs.changed() => {}
            else => std::future::pending().await,
        }
    }
}

/// Searches the processes only when the VRRP sockets have changed.
async fn find_vrrp_daemon(task: &Prober) {
    let (mut known, mut daemon) = (None, None);
    loop {
        let (sockets, previous) = (Some(socket_listing::vrrp_sockets()), daemon.clone());
        if sockets != known {
            let programs = spawn_blocking(socket_listing::vrrp_speakers).await.unwrap_or_default();
            (known, daemon) =
                (sockets, programs.into_iter().flatten().next().map(|(name, _)| name));
        }
        // One more round, for its STOP scripts.
        task.survival.send_modify(|found| found.vrrp_daemon = daemon.clone().or(previous));
        sleep(ROUND).await;
    }
}

async fn count_single_points(task: &Prober) {
    loop {
        sleep(LOOK).await;
        let mut count = None;
        if task.fleet.serving.is_in_charge() {
            let (state, (voters, answers)) =
                (task.fleet.applied(), task.fleet.voters_answers().await);
            count = Some(
                Risks::of(&state, &voters, &answers).single_points().values().map(Vec::len).sum(),
            );
        }
        task.survival.send_modify(|found| found.single_points = count);
    }
}
