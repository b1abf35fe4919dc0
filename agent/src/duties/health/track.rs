//! Runs the programs in `track` of `agent.toml`, and gives the VIPs away while one of them fails.
//!
//! The lease knows nothing of this. A failure is a reason for a planned move, so a program that fails on every director costs nobody the VIPs.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lvsmesh_core::health::{Check, Unhealthy};
use lvsmesh_core::model::{self, CheckKind};
use lvsmesh_kernel::chain;
use lvsmesh_kernel::clock::raw_now;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::command::Allowed;
use super::connect::Found;
use crate::duties::handover::{self, Wish};
use crate::fleet::context::Context;
use crate::lease::Tenure;

/// Between two looks for a director whose programs pass.
const LOOK: Duration = Duration::from_millis(500);
/// A move that takes longer has failed; the next one is tried after as long again.
const MOVE: Duration = Duration::from_secs(10);

/// Runs until `shutdown` turns true.
pub async fn run(context: Context, mut shutdown: watch::Receiver<bool>) {
    let programs = &context.config.track.programs;
    let allowed = Allowed::of("track", programs);
    let runs = join_all(programs.commands.keys().map(|name| follow(&context, &allowed, name)));
    tokio::select! {
        biased;
        _ = shutdown.wait_for(|stop| *stop) => {}
        _ = async { tokio::join!(runs, give_way(&context)) } => {}
    }
}

/// Runs one program again and again.
async fn follow(context: &Context, allowed: &Allowed, name: &str) {
    let track = &context.config.track;
    let settings = model::Check {
        retries: track.fall - 1,
        rise: track.rise,
        ..model::Check::new(CheckKind::Command)
    };
    let mut check =
        Check::new(Arc::new(settings), Some(&Unhealthy::Unprobed.to_string()), raw_now());
    loop {
        check.start();
        let result = match timeout(track.timeout, allowed.run(name, &[], false)).await {
            Ok(Found::Well | Found::Weighs(_)) => Ok(()),
            // One that cannot be started vouches for nothing.
            Ok(Found::Failed(why) | Found::Unasked(why)) => Err(why),
            Err(_) => Err(format!("`{name}`: no answer within {:?}", track.timeout)),
        };
        let before = check.fault().map(str::to_owned);
        check.record(result, raw_now());
        match check.fault() {
            same if same == before.as_deref() => {}
            Some(fault) => {
                tracing::warn!(fault, "a tracked program fails");
                let fault = Some(fault.to_owned());
                context.tracked.send_modify(|all| drop(all.0.insert(name.to_owned(), fault)));
            }
            None => {
                tracing::info!(name, "a tracked program passes");
                context.tracked.send_modify(|all| drop(all.0.remove(name)));
            }
        }
        sleep(track.interval).await;
    }
}

/// While a program fails here and this node holds, moves the VIPs to a director where none does.
async fn give_way(context: &Context) {
    let mut tracked = context.tracked.subscribe();
    let fault = || context.tracked.borrow().fault();
    while tracked.wait_for(|tracked| tracked.fault().is_some()).await.is_ok() {
        // If the cause is common to all directors, the others find it within one interval.
        sleep(context.config.track.interval + LOOK).await;
        while let Some(fault) = fault() {
            let holds = matches!(*context.lease.tenure.borrow(), Tenure::Holding { .. });
            if holds && let Some(to) = handover::sound_successor(context).await {
                let why = format!("on {} {fault}", context.identity.name);
                let moved =
                    handover::to(context, &to.name, Instant::now() + MOVE, Wish::Track(&why));
                if let Err(error) = moved.await {
                    tracing::warn!(
                        to = to.name,
                        error = chain(&error),
                        "the VIPs could not be given away"
                    );
                    sleep(MOVE).await;
                }
            }
            sleep(LOOK).await;
        }
    }
}
