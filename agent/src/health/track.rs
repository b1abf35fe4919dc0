//! Monitors the items in the `track` section of `agent.toml`. The results affect the ranking of directors.

pub(crate) mod by_set;
pub(crate) mod item_status;
pub(crate) mod process;
pub(crate) mod results;

use std::collections::BTreeMap;
use std::path::Path;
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

use super::command::{AllowedPrograms, exit_to_result, run_script};
use super::connect::{ProbeResult, TimeLimit, classify_connect_error, error_text};
use super::probe::{discard_late_failure, file};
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
use crate::scripts::{Request, Runner};

/// Lower limit of a tracked file's weighted value. Reaching it is a fault, as in keepalived.
const MIN_FILE_WEIGHT: i32 = -254;

/// Pause before a check that could not run is repeated, as long as the cause may be brief.
const RETRY_DELAY: Duration = Duration::from_millis(100);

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
                let monitor = ItemMonitor {
                    runner: Runner::in_run_dir(&config.run_dir),
                    allowed_programs: AllowedPrograms::from_section(
                        "track",
                        &config.track.programs,
                    ),
                    tracked: &tracked,
                    details: &details,
                    evidence: &evidence,
                    links: &links,
                    name: name.clone(),
                    tracker: tracker.clone(),
                    unchecked_since: None,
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
        details.send_modify(|all| all.retain(|name, _| config.track.items.contains_key(name)));
        evidence
            .items
            .send_modify(|all| all.retain(|name, _| config.track.items.contains_key(name)));
        for (name, old) in &previous.track.items {
            let new = config.track.items.get(name);
            if new != Some(old)
                || (old.target == Target::Command
                    && config.track.programs != previous.track.programs)
            {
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
    /// Since when the checks could not run.
    unchecked_since: Option<Instant>,
    /// The processes that matched in the last check.
    matching_pids: Vec<u32>,
    /// Reading the command line of a hung process blocks.
    scans: SharedReads<(), Result<Vec<u32>, String>>,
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
        let mut result = self.next_result().await;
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
                    let has_passed = self.next_result().await.is_ok();
                    publish(&self, began_at, has_passed);
                }
                std::future::pending::<()>().await;
            };
            let _elapsed = timeout(interval, answer_questions).await;
            questions.mark_unchanged();
            began_at = raw_now();
            result = self.next_result().await;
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

    /// Checks the item until there is a result, so that it keeps its last one while the checks cannot run. That is
    /// reported after one interval plus the timeout. A mandatory item then fails, because it needs proof.
    async fn next_result(&mut self) -> Result<(), String> {
        let Tracker { interval, timeout: time_limit, mandatory, .. } = self.tracker;
        let result = loop {
            let began_at = Instant::now();
            let reason = match discard_late_failure(time_limit, self.check_with_timeout()).await {
                ProbeResult::Healthy | ProbeResult::Weighted(_) => break Ok(()),
                ProbeResult::Failed(fault) => break Err(fault),
                ProbeResult::NotRun(reason) => reason,
            };
            let has_hung = began_at.elapsed() >= time_limit;
            let since = if has_hung { began_at } else { Instant::now() };
            if self.unchecked_since.get_or_insert(since).elapsed() < interval + time_limit {
                sleep(RETRY_DELAY).await;
            } else if mandatory {
                self.publish_obstacle(None);
                return Err(reason);
            } else {
                self.publish_obstacle(Some(reason));
                sleep(interval).await;
            }
        };
        self.unchecked_since = None;
        self.publish_obstacle(None);
        result
    }

    async fn check_with_timeout(&mut self) -> ProbeResult {
        let limit = TimeLimit::new(self.tracker.timeout);
        if let Ok(result) = timeout(limit.duration, self.check_once(&limit)).await {
            return result;
        }
        let fault = format!("`{}`: timed out after {:?}", self.name, limit.duration);
        limit.result.into_inner().unwrap_or(match self.tracker.target {
            Target::Command | Target::Script(_) | Target::Port(_) => ProbeResult::Failed(fault),
            // Only the agent's own read was slow.
            Target::Process(_) | Target::File(_) | Target::Interface(_) => {
                ProbeResult::NotRun(fault)
            }
        })
    }

    /// Publishes why the item cannot be checked, or that it can.
    fn publish_obstacle(&self, obstacle: Option<String>) {
        let name = &self.name;
        if self.details.borrow().get(name).and_then(|it| it.obstacle.as_ref()) == obstacle.as_ref()
        {
            return;
        }
        match &obstacle {
            Some(reason) => tracing::warn!(name, reason, "a tracked item cannot be checked"),
            None => tracing::info!(name, "a tracked item is checked again"),
        }
        self.details.send_modify(|all| all.entry(name.clone()).or_default().obstacle = obstacle);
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
        if let Reading::Fails(fault)
        | Reading::Adds(_, Some(fault))
        | Reading::Excludes(Some(fault)) = &reading
        {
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

    async fn check_process(&mut self, wanted: Process) -> ProbeResult {
        let has_failed = result_of(self.tracked.borrow().0.get(&self.name)).1.is_some();
        let is_recent = |at: Instant| at.elapsed() < process::FAILED_SCAN_INTERVAL;
        if !(has_failed && self.scan_failed_at.is_some_and(is_recent)) {
            let process = wanted.clone();
            let known_pids = self.matching_pids.clone();
            let scan =
                move || process::find_matching(&process, known_pids).map_err(|it| error_text(&it));
            self.matching_pids = match self.scans.read((), scan).await {
                Ok(pids) => pids,
                Err(error) => return ProbeResult::NotRun(format!("reading /proc: {error}")),
            };
            self.scan_failed_at = None;
        }
        let count = u32::try_from(self.matching_pids.len()).unwrap_or(u32::MAX);
        if wanted.quorum.contains(&count) {
            return ProbeResult::Healthy;
        }
        self.scan_failed_at.get_or_insert_with(Instant::now);
        let process = &wanted.name;
        let found = match count {
            0 => format!("no `{process}` process is running"),
            1 => format!("1 `{process}` process is running"),
            _ => format!("{count} `{process}` processes are running"),
        };
        let is_named = self.name == *process;
        ProbeResult::Failed(if is_named { found } else { format!("`{}`: {found}", self.name) })
    }

    async fn check_file(&mut self, path: Arc<Path>) -> ProbeResult {
        let value = match file::read_number(&path).await {
            Ok(Some(value)) => value,
            Ok(None) => return ProbeResult::Failed(file::describe_other_text(&path)),
            Err(reason) => return ProbeResult::NotRun(reason),
        };
        let weight = self.tracker.weight;
        let product = value
            .saturating_mul(weight.into())
            .clamp(MIN_FILE_WEIGHT.into(), (-MIN_FILE_WEIGHT).into());
        self.weighted_value = i32::try_from(product).unwrap_or_default();
        let fails = if weight == 0 { value != 0 } else { self.weighted_value == MIN_FILE_WEIGHT };
        match fails {
            true => ProbeResult::Failed(format!("{} contains {value}", path.display())),
            false => ProbeResult::Healthy,
        }
    }

    async fn check_interface(&self, interface: &str) -> ProbeResult {
        let mut links = self.links.clone();
        // The link table is empty until it has first been read from the kernel.
        let links = match links.wait_for(|links| !links.is_empty()).await {
            Ok(links) => links,
            Err(error) => return ProbeResult::NotRun(error.to_string()),
        };
        match links.get(interface) {
            Some(link) if link.usable() => ProbeResult::Healthy,
            Some(_) => ProbeResult::Failed(format!("{interface} is down")),
            None => ProbeResult::Failed(format!("{interface} does not exist")),
        }
    }

    async fn check_once(&mut self, limit: &TimeLimit) -> ProbeResult {
        let name = &self.name;
        match &self.tracker.target {
            Target::Command => self.allowed_programs.run(name, &[], false).await,
            Target::Script(_) => {
                let request = Request::Track { name: name.clone() };
                exit_to_result(name, run_script(&self.runner, &request, limit).await, false)
            }
            Target::Process(wanted) => self.check_process(wanted.clone()).await,
            Target::File(path) => self.check_file(path.as_path().into()).await,
            Target::Interface(interface) => self.check_interface(interface).await,
            Target::Port(address) => {
                let connected = TcpStream::connect(address).await;
                match connected.and_then(|it| tcp_self_connect::reject_self_connect(&it, *address))
                {
                    Ok(()) => ProbeResult::Healthy,
                    Err(error) => classify_connect_error(*address, &error),
                }
            }
        }
    }
}
