//! `lvsctl drain --director` and `undrain --director`.

use std::time::{Duration, Instant};

use lvsmesh_core::command::Announcement;
use lvsmesh_core::model::text;
use lvsmesh_proto::v1;
use serde::Serialize;

use crate::client::{Client, Repeat};
use crate::command::submit_revision::author;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Done, present, tell};

const LOOK: Duration = Duration::from_secs(1);

/// The result, for `-o json` and `-o yaml`.
#[derive(Debug, Serialize)]
struct Json<'a> {
    director: &'a str,
    vips: &'a [String],
}

/// `wait`: how long to wait for its packets to cease.
pub(super) async fn drain(
    options: &Options,
    name: String,
    message: String,
    wait: Option<Duration>,
) -> Result<Done, Failure> {
    let client = options.client()?;
    let v1::DrainDirectorResponse { vips, warnings } = ask(&client, &name, message, false).await?;
    if let Some(deadline) = wait {
        settle(&client, &name, &vips, deadline)
            .await
            .map_err(|failure| Failure { details: warnings.clone(), ..failure })?;
    }
    let text = present(options.format(), &Json { director: &name, vips: &vips }, || {
        let verb = if wait.is_some() { "gets no more packets for" } else { "is being drained of" };
        format!(
            "{name} {verb} VIP group {}; undo with `lvsctl undrain --director {name}`\n",
            vips.join(", ")
        )
    })?;
    Ok(Done::printed(text).with_warnings(&warnings))
}

pub(super) async fn undrain(options: &Options, name: String) -> Result<Done, Failure> {
    let vips = ask(&options.client()?, &name, String::new(), true).await?.vips;
    present(options.format(), &Json { director: &name, vips: &vips }, || {
        format!("{name} is not drained\n")
    })
    .map(Done::printed)
}

async fn ask(
    client: &Client,
    name: &str,
    message: String,
    undo: bool,
) -> Result<v1::DrainDirectorResponse, Failure> {
    let request = v1::DrainDirectorRequest {
        name: name.to_owned(),
        undo,
        message,
        unverified_author: author(),
    };
    client
        .call(Repeat::Freely, request, async |control, request| {
            control.drain_director(request).await
        })
        .await
}

async fn settle(
    client: &Client,
    name: &str,
    groups: &[String],
    deadline: Duration,
) -> Result<(), Failure> {
    let (began, mut told) = (Instant::now(), String::new());
    loop {
        let status = client
            .call(Repeat::Freely, v1::StatusRequest::default(), async |control, request| {
                control.status(request).await
            })
            .await;
        let Some(left) = status.map_or_else(
            |_| Some("the status is unavailable".to_owned()),
            |mut status| {
                status.vips.retain(|vip| groups.contains(&vip.name));
                remaining(&status, name)
            },
        ) else {
            return Ok(());
        };
        if began.elapsed() >= deadline {
            let failure = Failure::new(
                Exit::TimedOut,
                format!("{name} is not idle after {}: {left}", text::duration(deadline)),
            );
            return Err(failure.hint("it stays drained; run the command again to keep waiting"));
        }
        if left != told {
            tell(&format!("waiting: {left}"));
            told = left;
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// Why the director cannot be taken away yet.
fn remaining(status: &v1::StatusResponse, name: &str) -> Option<String> {
    status.vips.iter().find_map(|vip| {
        if vip.routed.is_none() && [name, ""].contains(&vip.holder.as_str()) {
            return Some(format!("no other director holds {}", vip.name));
        }
        let (group, routed) = (&vip.name, vip.routed.as_ref()?);
        let it = routed.directors.iter().find(|it| it.director == name)?;
        // It stays spare if the other directors' agents are not configured to read their routing daemons.
        let replaced = it.state == Announcement::Withdrawn.name()
            || (it.state == Announcement::Spare.name() && routed.has_ready_director());
        if !replaced || !it.drained {
            let reason =
                if it.reason.is_empty() { String::new() } else { format!(": {}", it.reason) };
            return Some(format!("its route to {group} is {}{reason}", it.state));
        }
        if !it.packets_unknown.is_empty() {
            return Some(format!("cannot count its packets for {group}: {}", it.packets_unknown));
        }
        if it.packets_per_second > 0 {
            return Some(format!("it still gets packets for {group}"));
        }
        (!it.idle).then(|| format!("checking that no more packets arrive for {group}"))
    })
}
