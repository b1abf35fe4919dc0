//! `lvsctl drain --director` and `undrain --director`.

use std::time::{Duration, Instant};

use lvsmesh_core::command::Announcement;
use lvsmesh_core::model::text;
use lvsmesh_proto::v1;
use serde::Serialize;

use crate::client::{Client, RetryPolicy};
use crate::command::submit_revision::local_author;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Outcome, format_output, print_stderr};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Serialize)]
struct Json<'a> {
    director: &'a str,
    vips: &'a [String],
}

/// Drains a director. With `wait_timeout`, also waits up to that long until the director receives no packets.
pub(super) async fn drain(
    options: &Options,
    name: String,
    message: String,
    wait_timeout: Option<Duration>,
) -> Result<Outcome, Failure> {
    let client = options.client()?;
    let v1::DrainDirectorResponse { vips, warnings } =
        call_drain_director(&client, &name, DrainAction::Drain { message }).await?;
    if let Some(timeout) = wait_timeout {
        wait_until_idle(&client, &name, &vips, timeout)
            .await
            .map_err(|failure| Failure { details: warnings.clone(), ..failure })?;
    }
    let text = format_output(options.format(), &Json { director: &name, vips: &vips }, || {
        let verb =
            if wait_timeout.is_some() { "gets no more packets for" } else { "is being drained of" };
        format!(
            "{name} {verb} VIP group {}; undo with `lvsctl undrain --director {name}`\n",
            vips.join(", ")
        )
    })?;
    Ok(Outcome::success(text).with_warnings(&warnings))
}

pub(super) async fn undrain(options: &Options, name: String) -> Result<Outcome, Failure> {
    let vips = call_drain_director(&options.client()?, &name, DrainAction::Undrain).await?.vips;
    format_output(options.format(), &Json { director: &name, vips: &vips }, || {
        format!("{name} is not drained\n")
    })
    .map(Outcome::success)
}

enum DrainAction {
    Drain { message: String },
    Undrain,
}

async fn call_drain_director(
    client: &Client,
    name: &str,
    action: DrainAction,
) -> Result<v1::DrainDirectorResponse, Failure> {
    let (undo, message) = match action {
        DrainAction::Drain { message } => (false, message),
        DrainAction::Undrain => (true, String::new()),
    };
    let request = v1::DrainDirectorRequest {
        name: name.to_owned(),
        undo,
        message,
        unverified_author: local_author(),
    };
    client
        .call(RetryPolicy::Idempotent, request, async |control, request| {
            control.drain_director(request).await
        })
        .await
}

async fn wait_until_idle(
    client: &Client,
    name: &str,
    groups: &[String],
    timeout: Duration,
) -> Result<(), Failure> {
    let (started_at, mut last_printed) = (Instant::now(), String::new());
    loop {
        let status = client
            .call(
                RetryPolicy::Idempotent,
                v1::StatusRequest::default(),
                async |control, request| control.status(request).await,
            )
            .await;
        let Some(reason) = status.map_or_else(
            |_| Some("the status is unavailable".to_owned()),
            |mut status| {
                status.vips.retain(|vip| groups.contains(&vip.name));
                drain_incomplete_reason(&status, name)
            },
        ) else {
            return Ok(());
        };
        if started_at.elapsed() >= timeout {
            let failure = Failure::new(
                Exit::TimedOut,
                format!("{name} is not idle after {}: {reason}", text::duration(timeout)),
            );
            return Err(
                failure.with_hint("it stays drained; run the command again to keep waiting")
            );
        }
        if reason != last_printed {
            print_stderr(&format!("waiting: {reason}"));
            last_printed = reason;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns why the drained director `name` may still receive packets, or `None` if it is idle.
fn drain_incomplete_reason(status: &v1::StatusResponse, name: &str) -> Option<String> {
    status.vips.iter().find_map(|vip| {
        if vip.routed.is_none() && [name, ""].contains(&vip.holder.as_str()) {
            return Some(format!("no other director holds {}", vip.name));
        }
        let (group, routed) = (&vip.name, vip.routed.as_ref()?);
        let route = routed.directors.iter().find(|route| route.director == name)?;
        // The route stays spare if the other directors' agents are not configured to query their routing daemons.
        let replaced = route.state == Announcement::Withdrawn.name()
            || (route.state == Announcement::Spare.name() && routed.has_ready_director());
        if !replaced || !route.drained {
            let reason =
                if route.reason.is_empty() { String::new() } else { format!(": {}", route.reason) };
            return Some(format!("its route to {group} is {}{reason}", route.state));
        }
        if !route.packets_unknown.is_empty() {
            return Some(format!(
                "cannot count its packets for {group}: {}",
                route.packets_unknown
            ));
        }
        if route.packets_per_second > 0 {
            return Some(format!("it still gets packets for {group}"));
        }
        (!route.idle).then(|| format!("checking that no more packets arrive for {group}"))
    })
}
