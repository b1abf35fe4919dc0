//! Follows what `track` of `agent.toml` names. The results are part of the ranking of directors.

mod process;
pub mod results;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::{AbortHandle, abortable};
use futures_util::stream::FuturesUnordered;
use lvsmesh_core::health::{Check, Unhealthy};
use lvsmesh_core::model::{self, CheckKind};
use lvsmesh_kernel::clock::raw_now;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::command::{AllowedPrograms, found};
use super::connect::{ProbeResult, reason};
use super::probe::file;
use super::tcp_self_connect;
use super::track::results::Reading;
use super::track::results::Tracked;
use crate::config::Config;
use crate::config::{Target, Tracker};
use crate::reconcile::Links;
use crate::scripts::{Runner, ScriptError};

/// A file whose weighted number is this low is a fault, as in keepalived.
const LOWEST: i32 = -254;

/// Runs until `shutdown` is cancelled.
pub async fn run(
    config: Arc<Config>,
    tracked: watch::Sender<Tracked>,
    links: watch::Receiver<Links>,
    shutdown: CancellationToken,
) {
    shutdown.run_until_cancelled(follow(watch::channel(config).1, tracked, links)).await;
}

/// Follows the items of each new configuration. Those that a reload leaves unchanged are not interrupted.
pub(crate) async fn follow(
    mut configs: watch::Receiver<Arc<Config>>,
    tracked: watch::Sender<Tracked>,
    links: watch::Receiver<Links>,
) {
    let mut followers = FuturesUnordered::new();
    let mut running: BTreeMap<String, AbortHandle> = BTreeMap::new();
    let mut config = Arc::clone(&configs.borrow_and_update());
    loop {
        for (name, tracker) in &config.track.items {
            running.entry(name.clone()).or_insert_with(|| {
                let follower = Follower {
                    runner: Runner::below(&config.run_dir),
                    allowed: AllowedPrograms::of("track", &config.track.programs),
                    tracked: &tracked,
                    links: &links,
                    name: name.clone(),
                    tracker: tracker.clone(),
                    runner_lost: None,
                    pids: Vec::new(),
                    number: 0,
                };
                let (future, handle) = abortable(follower.follow());
                followers.push(future);
                handle
            });
        }
        tokio::select! {
            Ok(()) = configs.changed() => {}
            Some(_) = followers.next() => continue,
            else => std::future::pending().await,
        }
        let previous = std::mem::replace(&mut config, Arc::clone(&configs.borrow_and_update()));
        for (name, old) in &previous.track.items {
            let new = config.track.items.get(name);
            if new != Some(old)
                || (old.target == Target::Command
                    && config.track.programs != previous.track.programs)
            {
                running.remove(name).iter().for_each(AbortHandle::abort);
                tracked.send_if_modified(|all| new.is_none() && all.0.remove(name).is_some());
            }
        }
    }
}

struct Follower<'a> {
    runner: Runner,
    allowed: AllowedPrograms,
    tracked: &'a watch::Sender<Tracked>,
    links: &'a watch::Receiver<Links>,
    name: String,
    tracker: Tracker,
    /// Since when the script runner has been unreachable.
    runner_lost: Option<Instant>,
    /// The processes that matched last time.
    pids: Vec<u32>,
    /// A file's number times its weight.
    number: i32,
}

impl Follower<'_> {
    async fn follow(mut self) {
        let Tracker { interval, fall, rise, .. } = self.tracker;
        let settings =
            model::Check { retries: fall - 1, rise, ..model::Check::new(CheckKind::Command) };
        let unprobed = Unhealthy::Unprobed.to_string();
        let starting = self.tracked.borrow().0.get(&self.name).is_some_and(Reading::is_pending);
        let mut result = self.probe().await;
        // After a reload, the last reading has stood until now, and the first result decides.
        let known = if starting { Some(&unprobed) } else { result.as_ref().err() };
        let mut check = Check::new(Arc::new(settings), known.map(String::as_str), raw_now());
        loop {
            check.start();
            check.record(result, raw_now());
            if check.fault() != Some(&unprobed) {
                self.publish(check.fault());
            }
            sleep(interval).await;
            result = self.probe().await;
        }
    }

    /// A script runner that restarts gets one interval plus timeout before its absence is a failure.
    async fn probe(&mut self) -> Result<(), String> {
        let Tracker { interval, timeout: limit, .. } = self.tracker;
        loop {
            let lost = self.runner_lost.take();
            let result = timeout(limit, self.look()).await;
            self.runner_lost = self.runner_lost.map(|now| lost.unwrap_or(now));
            if self.runner_lost.is_none_or(|since| since.elapsed() >= interval + limit) {
                return result.unwrap_or_else(|_| {
                    Err(format!("`{}`: timed out after {limit:?}", self.name))
                });
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    fn publish(&self, fault: Option<&str>) {
        let (name, reading) = (&self.name, self.reading(fault));
        if self.tracked.borrow().0.get(name) == Some(&reading) {
            return;
        }
        if let Reading::Fails(fault)
        | Reading::Adds(_, Some(fault))
        | Reading::Excludes(Some(fault)) = &reading
        {
            tracing::warn!(fault, "a tracked program is failing");
        } else {
            tracing::info!(name, "a tracked program is passing");
        }
        self.tracked.send_modify(|all| drop(all.0.insert(name.clone(), reading)));
    }

    fn reading(&self, fault: Option<&str>) -> Reading {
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
                let why = format!(
                    "the tracked file {} lowers the priority by {}",
                    path.display(),
                    -self.number
                );
                Reading::Adds(self.number, (self.number < 0).then_some(why))
            }
            (None, _) => Reading::Adds((*weight).max(0), None),
            (Some(fault), _) if *mandatory => {
                Reading::Excludes(Some(format!("a mandatory tracked {noun} fails: {fault}")))
            }
            (Some(fault), _) if *weight == 0 || matches!(target, Target::File(_)) => {
                Reading::Fails(format!("a tracked {noun} fails: {fault}"))
            }
            (Some(fault), _) => {
                let why = format!("a tracked {noun} with weight {weight} fails: {fault}");
                Reading::Adds((*weight).min(0), Some(why))
            }
        }
    }

    async fn look(&mut self) -> Result<(), String> {
        let name = &self.name;
        // One that cannot be started vouches for nothing.
        let passed = |found| match found {
            ProbeResult::Well | ProbeResult::Weighs(_) => Ok(()),
            ProbeResult::Failed(why) | ProbeResult::Unasked(why) => Err(why),
        };
        match &self.tracker.target {
            Target::Command => passed(self.allowed.run(name, &[], false).await),
            Target::Script(_) => {
                let ended = self.runner.track(name).await;
                self.runner_lost =
                    matches!(ended, Err(ScriptError::Unreachable { .. })).then(Instant::now);
                passed(found(name, ended.map_err(|error| error.to_string()), false))
            }
            Target::Process(wanted) => {
                let (process, known) = (wanted.clone(), std::mem::take(&mut self.pids));
                self.pids = spawn_blocking(move || process::running(&process, known))
                    .await
                    .unwrap_or_default();
                let count = u32::try_from(self.pids.len()).unwrap_or(u32::MAX);
                wanted.quorum.contains(&count).then_some(()).ok_or_else(|| {
                    format!("`{name}`: {count} `{}` processes are running", wanted.name)
                })
            }
            Target::File(path) => {
                let (value, weight) =
                    (file::number(&path.as_path().into()).await?, self.tracker.weight);
                let product =
                    value.saturating_mul(weight.into()).clamp(LOWEST.into(), (-LOWEST).into());
                self.number = i32::try_from(product).unwrap_or_default();
                let fails = if weight == 0 { value != 0 } else { self.number == LOWEST };
                if fails { Err(format!("{} contains {value}", path.display())) } else { Ok(()) }
            }
            // The links are empty until they have been read.
            Target::Interface(interface) => match self
                .links
                .clone()
                .wait_for(|links| !links.is_empty())
                .await
                .map_err(|error| error.to_string())?
                .get(interface)
            {
                Some(link) if link.usable() => Ok(()),
                Some(_) => Err(format!("{interface} is down")),
                None => Err(format!("{interface} does not exist")),
            },
            Target::Port(address) => {
                let connected = TcpStream::connect(address).await;
                connected
                    .and_then(|stream| tcp_self_connect::refuse(&stream, *address))
                    .map_err(|error| format!("connecting to {address}: {}", reason(&error)))
            }
        }
    }
}
