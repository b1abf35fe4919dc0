//! Checks, before any failure, that this node is ready for a failover: it reaches the other voters, and has everything
//! that a holder needs.
//!
//! The results are published as [`crate::fleet::local::failover_readiness::FailoverReadiness`].

mod answering_network;
mod prerequisites;
mod standby_differences;
mod voter_connectivity;

use std::sync::Arc;
use std::time::{Duration, Instant};

use lvsmesh_core::doctor::connection_tables::is_conntrack_full;
use lvsmesh_core::failover::DISK_TEST_INTERVAL;
use lvsmesh_core::kernel_target::is_forwarded_to;
use lvsmesh_core::lease::MAX_FIRST_COMMIT_WAIT;
use lvsmesh_core::model::Role;
use lvsmesh_core::version::Feature;
use lvsmesh_kernel::{conntrack, socket_listing};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::config::Config;
use crate::doctor::Doctor;
use crate::doctor::own_addresses::own_interfaces;
use crate::fleet::handle::FleetHandle;
use crate::fleet::local::failover_readiness::FailoverReadiness;
use crate::fleet::reports::failure_impact::FailureImpact;
use crate::lease::LeaseCommand;
use crate::scripts::Runner;
use voter_connectivity::LinkTester;

const LINK_TEST_INTERVAL: Duration = Duration::from_secs(1);

/// Interval between checks of files, addresses, scripts and single points of failure.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Minimum interval between checks of the firewall under one revision. Each may start three processes.
const FIREWALL_INTERVAL: Duration = Duration::from_secs(30);
/// A slow check of the firewall is followed by a pause of this many times its duration.
const FIREWALL_PAUSE_FACTOR: u32 = 200;
/// The same, if there is a new revision.
const MIN_FIREWALL_PAUSE_FACTOR: u32 = 20;

/// Dependencies of the failover readiness checks.
#[derive(Clone, Debug)]
pub(crate) struct Prober {
    pub(crate) fleet: FleetHandle,
    pub(crate) config: watch::Receiver<Arc<Config>>,
    pub(crate) readiness: watch::Sender<FailoverReadiness>,
    pub(crate) doctor: Doctor,
    /// Whether the voters send each other path probes, which they do only with TLS.
    pub(crate) uses_path_probes: bool,
}

/// Runs until `shutdown` is cancelled.
pub(crate) async fn run(prober: Prober, shutdown: CancellationToken) {
    let is_director = prober.config.borrow().roles.contains(&Role::Director);
    tokio::select! {
        biased;
        () = shutdown.cancelled() => {}
        () = monitor_voter_links(&prober) => {}
        () = monitor_log_writability(&prober.fleet) => {}
        () = monitor_files_and_modules(&prober) => {}
        () = monitor_conntrack_table(&prober) => {}
        () = monitor_addresses(&prober) => {}
        () = monitor_script_availability(&prober) => {}
        () = monitor_other_vrrp_daemon(&prober), if is_director => {}
        () = prober.doctor.monitor_other_agents() => {}
        () = monitor_firewall(&prober), if is_director => {}
        () = answering_network::monitor(&prober), if is_director => {}
        () = standby_differences::monitor(&prober), if is_director => {}
        () = count_single_points_of_failure(&prober) => {}
    }
}

async fn monitor_voter_links(prober: &Prober) {
    let mut status = prober.fleet.raft.status.clone();
    while status.wait_for(|status| status.is_voter()).await.is_ok() {
        let mut tester = LinkTester::default();
        while status.borrow().is_voter() {
            let (links, ()) = tokio::join!(
                tester.run_round(&prober.fleet, prober.uses_path_probes),
                sleep(LINK_TEST_INTERVAL)
            );
            prober.readiness.send_modify(|readiness| readiness.links = links);
        }
        prober.readiness.send_modify(|readiness| readiness.links = None);
    }
    std::future::pending::<()>().await;
}

/// Periodically tests a write to the Raft log. An idle fleet writes nothing, so a failed disk would otherwise show only
/// in the next election.
async fn monitor_log_writability(fleet: &FleetHandle) {
    let mut status = fleet.raft.status.clone();
    while status.wait_for(|status| status.is_voter() && status.voters.len() > 1).await.is_ok() {
        // The agents and clients of 0.10.0 request no test before they say that a node can stop.
        let is_quiet = fleet.applied_state().allows(Feature::QUIET_VOTERS);
        sleep(if is_quiet { DISK_TEST_INTERVAL } else { CHECK_INTERVAL }).await;
        // The write would delay an election.
        let latest = Instant::now() + MAX_FIRST_COMMIT_WAIT;
        while !fleet.lease.inputs.are_holds_flowing() && Instant::now() < latest {
            sleep(LINK_TEST_INTERVAL).await;
        }
        // A failure or a hang shows in the log's status.
        fleet.raft.sync().await;
    }
    std::future::pending::<()>().await;
}

async fn monitor_files_and_modules(prober: &Prober) {
    let mut applied = prober.fleet.raft.state.clone();
    let mut checked_revision = None;
    loop {
        let state = prober.fleet.applied_state();
        let revision = state.revision();
        if let Some(own) = state.member(prober.fleet.identity.id).filter(|own| own.is_director()) {
            // Modules are checked only on a node with both roles: a pure director has already programmed its IPVS
            // table.
            let modules_verified = checked_revision.replace(revision) == Some(revision)
                && prober.readiness.borrow().missing_modules.is_empty();
            let needed = (!modules_verified
                && (own.is_real_server() || is_forwarded_to(&state, own)))
            .then(|| prober.doctor.needed_modules(&state));
            let (config, document) =
                (Arc::clone(&prober.config.borrow()), state.document().clone());
            let found = spawn_blocking(move || {
                let files = prerequisites::missing_files(&config, &document);
                (files, needed.map(prerequisites::missing_modules))
            });
            if let Ok((lacks, modules)) = found.await {
                prober.readiness.send_modify(|found| {
                    (found.lacks, found.missing_modules) = (lacks, modules.unwrap_or_default());
                });
            }
        }
        let changed =
            timeout(CHECK_INTERVAL, applied.wait_for(|now| now.state.revision() != revision)).await;
        if changed.is_ok_and(|changed| changed.is_err()) {
            std::future::pending::<()>().await;
        }
    }
}

async fn monitor_firewall(prober: &Prober) {
    let mut applied = prober.fleet.raft.state.clone();
    loop {
        let revision = prober.fleet.applied_state().revision();
        // Let the reconciler set the sysctls of this revision first.
        sleep(CHECK_INTERVAL).await;
        let started_at = Instant::now();
        prober.doctor.update_firewall_warnings().await;
        let pause =
            (FIREWALL_INTERVAL - CHECK_INTERVAL).max(started_at.elapsed() * FIREWALL_PAUSE_FACTOR);
        sleep((started_at.elapsed() * MIN_FIREWALL_PAUSE_FACTOR).saturating_sub(CHECK_INTERVAL))
            .await;
        drop(timeout(pause, applied.wait_for(|now| now.state.revision() != revision)).await);
    }
}

async fn monitor_conntrack_table(prober: &Prober) {
    let mut previous_drops = None;
    loop {
        let drops = conntrack::drops();
        let has_dropped = previous_drops.is_some() && drops != previous_drops;
        previous_drops = drops;
        let is_full = is_conntrack_full(conntrack::entries(), conntrack::capacity(), has_dropped);
        prober.readiness.send_modify(|readiness| readiness.is_conntrack_full = is_full);
        sleep(CHECK_INTERVAL).await;
    }
}

async fn monitor_addresses(prober: &Prober) {
    loop {
        let (config, state) = (Arc::clone(&prober.config.borrow()), prober.fleet.applied_state());
        if let Ok(interfaces) =
            spawn_blocking(move || own_interfaces(&config, state.declared_document())).await
        {
            prober.readiness.send_modify(|readiness| readiness.interfaces = interfaces);
        }
        sleep(CHECK_INTERVAL).await;
    }
}

async fn monitor_script_availability(prober: &Prober) {
    let mut configs = prober.config.clone();
    loop {
        let config = Arc::clone(&configs.borrow_and_update());
        let mut scripts = Vec::from_iter(prerequisites::notify_command_error(&config));
        let needs_runner = config.scripts().next().is_some();
        if needs_runner {
            let on_timeout = |_| Some("the script runner is unreachable".to_owned());
            let runner = Runner::in_run_dir(&config.run_dir);
            let fault = timeout(CHECK_INTERVAL, runner.fault()).await;
            scripts.extend(fault.unwrap_or_else(on_timeout));
        }
        prober.readiness.send_modify(|readiness| readiness.scripts = scripts);
        tokio::select! {
            () = sleep(CHECK_INTERVAL), if needs_runner || !config.notify.is_empty() => {}
            Ok(()) = configs.changed() => {}
            else => std::future::pending().await,
        }
    }
}

async fn monitor_other_vrrp_daemon(prober: &Prober) {
    let mut daemons = socket_listing::VrrpDaemons::default();
    let mut daemon = None;
    loop {
        let name = daemons.current().await.iter().flatten().next().map(|(name, _)| name.clone());
        let previous = std::mem::replace(&mut daemon, name);
        if daemon.is_some() != previous.is_some() {
            prober.fleet.lease.inputs.send_command(LeaseCommand::LocalVrrpDaemon(daemon.is_some()));
        }
        // Report an exited daemon for one more round, so that its STOP scripts can run.
        prober
            .readiness
            .send_modify(|readiness| readiness.vrrp_daemon = daemon.clone().or(previous));
        sleep(LINK_TEST_INTERVAL).await;
    }
}

async fn count_single_points_of_failure(prober: &Prober) {
    loop {
        sleep(CHECK_INTERVAL).await;
        let mut count = None;
        if prober.fleet.serving.is_leader_or_holder() {
            let (state, (voters, responses)) =
                (prober.fleet.applied_state(), prober.fleet.query_voters().await);
            count = Some(FailureImpact::new(&state, &voters, &responses).count_single_points());
        }
        prober.readiness.send_modify(|readiness| readiness.single_points = count);
    }
}
