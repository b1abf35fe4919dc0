//! Monitors the items in the `track` section of `agent.toml`. The results affect the ranking of directors.

pub(crate) mod by_set;
pub(crate) mod item_status;
pub(crate) mod process;
pub(crate) mod results;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::{AbortHandle, abortable};
use futures_util::stream::FuturesUnordered;
use lvsmesh_core::health::{Check, Unhealthy};
use lvsmesh_core::model::{self, CheckKind};
use lvsmesh_core::time::Mono;
use lvsmesh_kernel::clock::{raw_now, unix_ms};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::command::{AllowedPrograms, exit_to_result};
use super::connect::{ProbeResult, error_text};
use super::probe::file;
use super::tcp_self_connect;
use super::track::item_status::{ItemDetails, result_of};
use super::track::results::Reading;
use super::track::results::TrackedResults;
use crate::blocking::shared_reads::SharedReads;
use crate::config::Config;
use crate::config::{Process, Target, Tracker};
use crate::fleet::local::evidence::Evidence;
use crate::raft::Applied;
use crate::reconcile::Links;
use crate::scripts::{Runner, ScriptError};

/// Lower limit of a tracked file's weighted value. Reaching it is a fault, as in keepalived.
const MIN_FILE_WEIGHT: i32 = -254;

/// Monitors the tracked items of each new configuration. A reload does not interrupt unchanged items.
pub(crate) async fn monitor_items(
    mut configs: watch::Receiver<Arc<Config>>,
    mut applied: watch::Receiver<Applied>,
    tracked: watch::Sender<TrackedResults>,
    details: watch::Sender<ItemDetails>,
    evidence: Evidence,
    links: watch::Receiver<Links>,
) {
    let mut monitors = FuturesUnordered::new();
    let mut running: BTreeMap<String, AbortHandle> = BTreeMap::new();
    let mut config = Arc::clone(&configs.borrow_and_update());
    loop {
        // Before the monitors run, so that the first result of a new item affects no other set.
        let state = Arc::clone(&applied.borrow_and_update().state);
        tracked.send_if_modified(|it| it.assign_sets(&config.track, state.declared_document()));
        drop(state);
        let names_sets = config.track.items.values().any(|item| !item.sets.is_empty());
        for (name, tracker) in &config.track.items {
            running.entry(name.clone()).or_insert_with(|| {
                let programs = &config.track.programs;
                let monitor = ItemMonitor {
                    runner: Runner::in_run_dir(&config.run_dir),
                    allowed_programs: AllowedPrograms::from_section("track", programs),
                    tracked: &tracked,
                    details: &details,
                    evidence: &evidence,
                    links: &links,
                    name: name.clone(),
                    tracker: tracker.clone(),
                    runner_unreachable_since: None,
                    matching_pids: Vec::new(),
                    scans: SharedReads::new(),
                    scan_failed_at: None,
                    weighted_value: 0,
                };
                let (future, handle) = abortable(monitor.run());
                monitors.push(future);
                handle
            });
        }
        tokio::select! {
            Ok(()) = configs.changed() => {}
            Ok(()) = applied.changed(), if names_sets => continue,
            Some(_) = monitors.next() => continue,
            else => std::future::pending().await,
        }
        let previous = std::mem::replace(&mut config, Arc::clone(&configs.borrow_and_update()));
        let items = &config.track.items;
        details.send_modify(|all| all.retain(|name, _| items.contains_key(name)));
        evidence.items.send_modify(|all| all.retain(|name, _| items.contains_key(name)));
        let programs_changed = config.track.programs != previous.track.programs;
        for (name, old) in &previous.track.items {
            let new = items.get(name);
            if new != Some(old) || (old.target == Target::Command && programs_changed) {
                running.remove(name).iter().for_each(AbortHandle::abort);
                tracked.send_if_modified(|readings| {
                    new.is_none() && readings.0.remove(name).is_some()
                });
            }
        }
    }
}

struct ItemMonitor<'a> {
    runner: Runner,
    allowed_programs: AllowedPrograms,
    tracked: &'a watch::Sender<TrackedResults>,
    details: &'a watch::Sender<ItemDetails>,
    evidence: &'a Evidence,
    links: &'a watch::Receiver<Links>,
    name: String,
    tracker: Tracker,
    runner_unreachable_since: Option<Instant>,
    /// The processes that matched in the last check.
    matching_pids: Vec<u32>,
    /// Reading the command line of a hung process blocks.
    scans: SharedReads<(), Vec<u32>>,
    /// The end of the last scan, if it missed the quorum.
    scan_failed_at: Option<Instant>,
    /// A tracked file's value times its weight.
    weighted_value: i32,
}

impl ItemMonitor<'_> {
    async fn run(mut self) {
        let Tracker { interval, fall, rise, .. } = self.tracker;
        let settings =
            model::Check { retries: fall - 1, rise, ..model::Check::new(CheckKind::Command) };
        let unprobed = Unhealthy::Unprobed.to_string();
        let is_starting = self.tracked.borrow().0.get(&self.name).is_some_and(Reading::is_pending);
        let (mut questions, mut began_at) = (self.evidence.items_asked_at.subscribe(), raw_now());
        let mut result = self.check_with_timeout().await;
        // After a reload, the previous reading applied until now, and the first result takes effect immediately.
        let initial_fault = if is_starting { Some(&unprobed) } else { result.as_ref().err() };
        let mut check =
            Check::new(Arc::new(settings), initial_fault.map(String::as_str), raw_now());
        let mut last_error = None;
        loop {
            last_error = result.clone().err().or(last_error);
            check.start();
            check.record(result.clone(), raw_now());
            let publish = |monitor: &Self, began_at: Mono, has_passed: bool| {
                let previous =
                    monitor.tracked.borrow().0.get(&monitor.name).and_then(Reading::rank);
                if check.fault() != Some(&unprobed) {
                    monitor.publish_reading(check.fault(), last_error.as_deref());
                }
                monitor.publish_record(began_at, has_passed, previous);
            };
            publish(&self, began_at, result.is_ok());
            // A check for another director counts for neither `fall` nor `rise`. A script keeps to its interval.
            let answer_questions = async {
                while !matches!(self.tracker.target, Target::Command | Target::Script(_))
                    && questions.changed().await.is_ok()
                {
                    let began_at = raw_now();
                    let has_passed = self.check_with_timeout().await.is_ok();
                    publish(&self, began_at, has_passed);
                }
                std::future::pending::<()>().await;
            };
            let _elapsed = timeout(interval, answer_questions).await;
            questions.mark_unchanged();
            began_at = raw_now();
            result = self.check_with_timeout().await;
        }
    }

    /// Records a raw result after its reading was published. `previous_rank` is that of the reading before.
    fn publish_record(&self, began_at: Mono, has_passed: bool, previous_rank: Option<i32>) {
        let (now, asked_at) = (raw_now(), *self.evidence.items_asked_at.borrow());
        let ranks =
            previous_rank.zip(self.tracked.borrow().0.get(&self.name).and_then(Reading::rank));
        self.evidence.items.send_if_modified(|items| {
            let record = items.entry(self.name.clone()).or_default();
            record.is_link = matches!(self.tracker.target, Target::Interface(_));
            let was_answered = record.is_checked_since(asked_at);
            record.record((began_at, now), has_passed, self.tracker.interval, self.tracker.fall);
            let change = ranks.filter(|(previous, current)| previous != current);
            if let Some((previous, current)) = change {
                record.worsened_at = (current < previous).then_some(now);
            }
            change.is_some() || record.is_checked_since(asked_at) != was_answered
        });
    }

    /// Checks the item with a timeout. An unreachable script runner gets one interval plus the timeout to restart
    /// before that counts as a failure.
    async fn check_with_timeout(&mut self) -> Result<(), String> {
        let Tracker { interval, timeout: probe_timeout, .. } = self.tracker;
        loop {
            let unreachable_since = self.runner_unreachable_since.take();
            let result = timeout(probe_timeout, self.check_once()).await;
            self.runner_unreachable_since =
                self.runner_unreachable_since.map(|now| unreachable_since.unwrap_or(now));
            let is_overdue = |since: Instant| since.elapsed() >= interval + probe_timeout;
            if self.runner_unreachable_since.is_none_or(is_overdue) {
                return result.unwrap_or_else(|_| {
                    Err(format!("`{}`: timed out after {probe_timeout:?}", self.name))
                });
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    fn publish_reading(&self, fault: Option<&str>, last_error: Option<&str>) {
        let (name, reading) = (&self.name, self.to_reading(fault));
        if self.tracked.borrow().0.get(name) == Some(&reading) {
            return;
        }
        let previous_result = result_of(self.tracked.borrow().0.get(name)).0;
        self.details.send_modify(|details| {
            let detail = details.entry(name.clone()).or_default();
            detail.error = fault.and(last_error).map(str::to_owned);
            if result_of(Some(&reading)).0 != previous_result {
                detail.since_unix_ms = unix_ms();
            }
        });
        if let Some(fault) = reading.failure_reason() {
            tracing::warn!(fault, "a tracked program is failing");
        } else {
            tracing::info!(name, "a tracked program is passing");
        }
        self.tracked.send_modify(|readings| drop(readings.0.insert(name.clone(), reading)));
    }

    fn to_reading(&self, fault: Option<&str>) -> Reading {
        let Tracker { target, weight, mandatory, .. } = &self.tracker;
        let noun = match target {
            Target::Command | Target::Script(_) => "program",
            Target::Process(_) => "process",
            Target::File(_) => "file",
            Target::Interface(_) => "interface",
            Target::Port(_) => "port",
        };
        match (fault, target) {
            (None, Target::File(path)) => {
                let message = format!(
                    "the tracked file {} lowers the priority by {}",
                    path.display(),
                    -self.weighted_value
                );
                Reading::Adds(self.weighted_value, (self.weighted_value < 0).then_some(message))
            }
            (None, _) => Reading::Adds((*weight).max(0), None),
            (Some(fault), _) if *mandatory => {
                Reading::Excludes(Some(format!("a mandatory tracked {noun} fails: {fault}")))
            }
            (Some(fault), _) if *weight == 0 || matches!(target, Target::File(_)) => {
                Reading::Fails(format!("a tracked {noun} fails: {fault}"))
            }
            (Some(fault), _) => {
                let message = format!("a tracked {noun} with weight {weight} fails: {fault}");
                Reading::Adds((*weight).min(0), Some(message))
            }
        }
    }

    async fn check_process(&mut self, wanted: Process) -> Result<(), String> {
        let has_failed = result_of(self.tracked.borrow().0.get(&self.name)).1.is_some();
        let is_recent = |at: Instant| at.elapsed() < process::FAILED_SCAN_INTERVAL;
        if !(has_failed && self.scan_failed_at.is_some_and(is_recent)) {
            let process = wanted.clone();
            let known_pids = self.matching_pids.clone();
            let scan = move || process::find_matching(&process, known_pids);
            self.matching_pids = self.scans.read((), scan).await;
            self.scan_failed_at = None;
        }
        let count = u32::try_from(self.matching_pids.len()).unwrap_or(u32::MAX);
        if wanted.quorum.contains(&count) {
            return Ok(());
        }
        self.scan_failed_at.get_or_insert_with(Instant::now);
        let process = &wanted.name;
        let found = match count {
            0 => format!("no `{process}` process is running"),
            1 => format!("1 `{process}` process is running"),
            _ => format!("{count} `{process}` processes are running"),
        };
        Err(if self.name == *process { found } else { format!("`{}`: {found}", self.name) })
    }

    async fn check_once(&mut self) -> Result<(), String> {
        let name = &self.name;
        // A program that cannot start counts as failed.
        let to_result = |result| match result {
            ProbeResult::Healthy | ProbeResult::Weighted(_) => Ok(()),
            ProbeResult::Failed(cause) | ProbeResult::NotRun(cause) => Err(cause),
        };
        match &self.tracker.target {
            Target::Command => to_result(self.allowed_programs.run(name, &[], false).await),
            Target::Script(_) => {
                let exit = self.runner.run_track_script(name).await;
                self.runner_unreachable_since =
                    matches!(exit, Err(ScriptError::Unreachable { .. })).then(Instant::now);
                to_result(exit_to_result(name, exit.map_err(|error| error.to_string()), false))
            }
            Target::Process(wanted) => self.check_process(wanted.clone()).await,
            Target::File(path) => {
                let (value, weight) =
                    (file::read_number(&path.as_path().into()).await?, self.tracker.weight);
                let product = value
                    .saturating_mul(weight.into())
                    .clamp(MIN_FILE_WEIGHT.into(), (-MIN_FILE_WEIGHT).into());
                self.weighted_value = i32::try_from(product).unwrap_or_default();
                let fails =
                    if weight == 0 { value != 0 } else { self.weighted_value == MIN_FILE_WEIGHT };
                if fails { Err(format!("{} contains {value}", path.display())) } else { Ok(()) }
            }
            // The link table is empty until it has first been read from the kernel.
            Target::Interface(interface) => {
                let mut links = self.links.clone();
                let table = links.wait_for(|links| !links.is_empty()).await;
                match table.map_err(|error| error.to_string())?.get(interface) {
                    Some(link) if link.usable() => Ok(()),
                    Some(_) => Err(format!("{interface} is down")),
                    None => Err(format!("{interface} does not exist")),
                }
            }
            Target::Port(address) => {
                let connected = TcpStream::connect(address).await;
                connected
                    .and_then(|stream| tcp_self_connect::reject_self_connect(&stream, *address))
                    .map_err(|error| format!("connecting to {address}: {}", error_text(&error)))
            }
        }
    }
}
