//! Follows what `track` of `agent.toml` names. The results are part of the ranking of directors.

mod process;
pub mod results;

use std::sync::Arc;

use futures_util::future::join_all;
use lvsmesh_core::health::{Check, Unhealthy};
use lvsmesh_core::model::{self, CheckKind};
use lvsmesh_kernel::clock::raw_now;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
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
use crate::scripts::{Request, Runner};

/// A file whose weighted number is this low is a fault, as in keepalived.
const LOWEST: i32 = -254;

/// Runs until `shutdown` is cancelled.
pub async fn run(
    config: Arc<Config>,
    tracked: watch::Sender<Tracked>,
    links: watch::Receiver<Links>,
    shutdown: CancellationToken,
) {
    let track = &config.track;
    let allowed = AllowedPrograms::of("track", &track.programs);
    let runs = track.items.iter().map(|(name, tracker)| {
        Follower {
            config: &config,
            tracked: &tracked,
            allowed: &allowed,
            links: &links,
            name,
            tracker,
            pids: Vec::new(),
            number: 0,
        }
        .follow()
    });
    tokio::select! {
        biased;
        () = shutdown.cancelled() => {}
        _ = join_all(runs), if !track.items.is_empty() => {}
    }
}

struct Follower<'a> {
    config: &'a Config,
    tracked: &'a watch::Sender<Tracked>,
    allowed: &'a AllowedPrograms,
    links: &'a watch::Receiver<Links>,
    name: &'a str,
    tracker: &'a Tracker,
    /// The processes that matched last time.
    pids: Vec<u32>,
    /// A file's number times its weight.
    number: i32,
}

impl Follower<'_> {
    async fn follow(mut self) {
        let Tracker { interval, timeout: patience, fall, rise, .. } = *self.tracker;
        let settings =
            model::Check { retries: fall - 1, rise, ..model::Check::new(CheckKind::Command) };
        let (name, unprobed) = (self.name, Unhealthy::Unprobed.to_string());
        let mut check = Check::new(Arc::new(settings), Some(&unprobed), raw_now());
        let mut before = Reading::Pending;
        loop {
            check.start();
            let result = timeout(patience, self.look()).await;
            check.record(
                result.unwrap_or_else(|_| Err(format!("`{name}`: timed out after {patience:?}"))),
                raw_now(),
            );
            let reading = if check.fault() == Some(&unprobed) {
                Reading::Pending
            } else {
                self.reading(check.fault())
            };
            if reading != before {
                match &reading {
                    Reading::Fails(fault) | Reading::Adds(_, Some(fault)) => {
                        tracing::warn!(fault, "a tracked program is failing");
                    }
                    Reading::Adds(_, None) | Reading::Pending => {
                        tracing::info!(name, "a tracked program is passing");
                    }
                }
                before = reading.clone();
                self.tracked.send_modify(|all| drop(all.0.insert(name.to_owned(), reading)));
            }
            sleep(interval).await;
        }
    }

    fn reading(&self, fault: Option<&str>) -> Reading {
        let Tracker { target, weight, .. } = self.tracker;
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
        let name = self.name;
        // One that cannot be started vouches for nothing.
        let passed = |found| match found {
            ProbeResult::Well | ProbeResult::Weighs(_) => Ok(()),
            ProbeResult::Failed(why) | ProbeResult::Unasked(why) => Err(why),
        };
        match &self.tracker.target {
            Target::Command => passed(self.allowed.run(name, &[], false).await),
            Target::Script(_) => {
                let runner = Runner::below(&self.config.run_dir);
                passed(found(
                    name,
                    runner
                        .run(&Request::Track { name: name.to_owned() })
                        .await
                        .map_err(|error| error.to_string()),
                    false,
                ))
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
            Target::Interface(interface) => match self.links.borrow().get(interface) {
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
