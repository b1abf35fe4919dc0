//! Runs the programs in `track` of `agent.toml`. Their results are part of the ranking of directors.

use std::sync::Arc;

use futures_util::future::join_all;
use lvsmesh_core::health::{Check, Unhealthy};
use lvsmesh_core::model::{self, CheckKind};
use lvsmesh_kernel::clock::raw_now;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::command::Allowed;
use super::connect::Found;
use crate::fleet::context::Context;

/// Runs until `shutdown` turns true.
pub async fn run(context: Context, mut shutdown: watch::Receiver<bool>) {
    let programs = &context.config.track.programs;
    let allowed = Allowed::of("track", programs);
    let runs = join_all(programs.commands.keys().map(|name| follow(&context, &allowed, name)));
    tokio::select! {
        biased;
        _ = shutdown.wait_for(|stop| *stop) => {}
        _ = runs, if !programs.commands.is_empty() => {}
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
