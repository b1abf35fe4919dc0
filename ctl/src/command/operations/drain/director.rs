//! `lvsctl drain` and `undrain` for a director.

use std::time::{Duration, Instant};

use lvsmesh_core::command::Announcement;
use lvsmesh_core::model::text;
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;
use serde::Serialize;

use crate::client::{Client, Retry};
use crate::command::changes::submit_revision::local_author;
use crate::command::objects::vip::is_left_to_external_master;
use crate::command::poll_delay::PollDelay;
use crate::error::{Exit, Failure};
use crate::output::{Format, Outcome, format_output, print_stderr};

#[derive(Debug, Serialize)]
struct Json<'a> {
    director: &'a str,
    vips: &'a [String],
    /// Always empty. The output has this field whenever the command lacks `--director`.
    real_servers: &'a [String],
    /// Whether a drain began or ended.
    changed: bool,
}

/// Whether the fleet is known to have a director `name` that is no service's real server.
pub(super) async fn exists(client: &Client, name: &str) -> bool {
    let status = client.fetch_status().await;
    status.is_ok_and(|status| {
        status.nodes.iter().any(|it| it.name == name && it.is_director())
            && status.services.iter().flat_map(|it| &it.real_servers).all(|it| it.node != name)
    })
}

/// Drains a director. With `wait_timeout`, also waits up to that long until the director receives no packets.
pub(super) async fn drain(
    client: &Client,
    format: Format,
    name: &str,
    message: String,
    wait_timeout: Option<Duration>,
) -> Result<Outcome, Failure> {
    let v1::DrainDirectorResponse { vips, warnings, changed } =
        call_drain_director(client, name, DrainAction::Drain { message }).await?;
    let changed = changed.unwrap_or_default();
    if let Some(timeout) = wait_timeout {
        wait_until_idle(client, name, &vips, timeout)
            .await
            .map_err(|failure| failure.with_details(warnings.clone()))?;
    }
    let json = Json { director: name, vips: &vips, real_servers: &[], changed };
    let text = format_output(format, &json, || {
        let state = if changed { "is now" } else { "was already" };
        let effect = match wait_timeout {
            Some(_) => "it gets no more packets for",
            None => "the other directors are preferred for",
        };
        format!(
            "director {name} {state} drained: {effect} VIP group {}; undo with `lvsctl undrain --director {name}`\n",
            vips.join(", ")
        )
    })?;
    Ok(Outcome::success(text).with_warnings(&warnings))
}

pub(super) async fn undrain(
    client: &Client,
    format: Format,
    name: &str,
) -> Result<Outcome, Failure> {
    let v1::DrainDirectorResponse { vips, warnings, changed } =
        call_drain_director(client, name, DrainAction::Undrain).await?;
    let changed = changed.unwrap_or_default();
    let json = Json { director: name, vips: &vips, real_servers: &[], changed };
    let text = format_output(format, &json, || match changed {
        false => not_drained_message(name),
        true => {
            format!("director {name} is back in service, and may take VIPs again\n")
        }
    })?;
    Ok(Outcome::success(text).with_warnings(&warnings))
}

pub(super) fn not_drained_message(name: &str) -> String {
    format!("nothing changed: {name} is not drained as a director\n")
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
    client.call_mutating(Retry::Idempotent, request, ControlClient::drain_director).await
}

async fn wait_until_idle(
    client: &Client,
    name: &str,
    groups: &[String],
    timeout: Duration,
) -> Result<(), Failure> {
    let (started_at, mut last_printed) = (Instant::now(), String::new());
    let mut delay = PollDelay::default();
    loop {
        let reason = match client.fetch_status().await {
            Ok(mut status) => {
                status.vips.retain(|vip| groups.contains(&vip.name));
                drain_incomplete_reason(&status, name)
            }
            Err(_) => Some("the status is unavailable".to_owned()),
        };
        let Some(reason) = reason else { return Ok(()) };
        if started_at.elapsed() >= timeout {
            let message = format!("{name} is not idle after {}: {reason}", text::duration(timeout));
            let hint = "it stays drained; run the command again to keep waiting";
            return Err(Failure::new(Exit::TimedOut, message).with_hint(hint));
        }
        if reason != last_printed {
            print_stderr(&format!("waiting: {reason}"));
            last_printed = reason;
        }
        delay.sleep().await;
    }
}

/// Returns why the drained director `name` may still receive packets, or `None` if it is idle.
fn drain_incomplete_reason(status: &v1::StatusResponse, name: &str) -> Option<String> {
    status.vips.iter().find_map(|vip| {
        if !vip.failover_set.is_empty() && vip.also_on.iter().any(|node| node == name) {
            return Some(format!("it still has an address of {}", vip.name));
        }
        if is_left_to_external_master(vip) {
            return None;
        }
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
            let cause = &route.packets_unknown;
            return Some(format!("cannot count its packets for {group}: {cause}"));
        }
        if route.packets_per_second > 0 {
            return Some(format!("it still gets packets for {group}"));
        }
        (!route.idle).then(|| format!("checking that no more packets arrive for {group}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drain_waits_until_the_director_has_left_every_set() {
        let is_idle = |db: v1::VipStatus| {
            let web = v1::VipStatus { holder: "lvs-2".into(), ..Default::default() };
            let vips = vec![web, v1::VipStatus { failover_set: "db".into(), ..db }];
            drain_incomplete_reason(&v1::StatusResponse { vips, ..Default::default() }, "lvs-1")
                .is_none()
        };
        let held_by = |holder: &str| v1::VipStatus { holder: holder.into(), ..Default::default() };
        assert_eq!(["lvs-1", "", "lvs-2"].map(|it| is_idle(held_by(it))), [false, false, true]);
        assert!(!is_idle(v1::VipStatus { also_on: vec!["lvs-1".into()], ..held_by("lvs-2") }));
        assert!(is_idle(v1::VipStatus { external_priority: 100, ..held_by("") }));
    }
}
