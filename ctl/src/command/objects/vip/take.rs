//! `lvsctl vip take`: refuses a takeover that cannot work, tries any other, and undoes one that fails.

use std::time::Duration;

use lvsmesh_core::model::{Coexist, Vip};
use lvsmesh_core::stored_text::UNDO_TAKE_MESSAGE;
use lvsmesh_proto::internal::status::TrackResult;
use lvsmesh_proto::v1;
use tokio::time::Instant;

use super::end_trial::EndedTrial;
use super::{find_router_groups, find_vrrp_group, format_result, submit_coexistence};
use crate::client::Client;
use crate::command::changes::get::{DesiredState, fetch_revision_to_change};
use crate::command::poll_delay::PollDelay;
use crate::error::Failure;
use crate::output::{Format, Outcome, print_stderr};

/// Advert intervals within which a master is detected, or a stopped one expires.
const MASTER_DOWN_INTERVALS: u32 = 4;
/// Further time for which an obstacle must last, because the directors' reports lag.
const OBSTACLE_MARGIN: Duration = Duration::from_secs(2);
/// Further time for the claim. It covers an election, and the 10 s after which a failed contest is repeated.
const CLAIM_MARGIN: Duration = Duration::from_secs(16);
/// Maximum wait for a director that has yet to apply the document, or to run a mandatory item or a health check.
const STARTUP_TIMEOUT: Duration = Duration::from_mins(2);

pub(super) async fn run(
    client: &Client,
    format: Format,
    group: &str,
    priority: u8,
    force: bool,
) -> Result<Outcome, Failure> {
    let take = Take { client, group, priority, force, ended_trial: None };
    take.check().await?;
    // The checks may have taken seconds.
    let desired = fetch_revision_to_change(client).await?;
    if !find_vrrp_group(&desired.document, group)?.trial {
        return take.contest(format, &desired).await;
    }

    let ended_trial = EndedTrial::submit(client, &desired, group).await?;
    print_stderr(&ended_trial.describe());
    let take = Take { ended_trial: Some(&ended_trial), ..take };
    let prepare = async {
        ended_trial.wait_for_real_servers(client).await?;
        take.check().await?;
        fetch_revision_to_change(client).await
    };
    let desired = prepare.await.map_err(|failure| take.mention_ended_trial(failure))?;
    take.contest(format, &desired).await
}

struct Take<'a> {
    client: &'a Client,
    group: &'a str,
    priority: u8,
    force: bool,
    /// Set once this command has ended the group's trial.
    ended_trial: Option<&'a EndedTrial>,
}

impl Take<'_> {
    /// Fails if the takeover of any group of the virtual router cannot work, or would end a service.
    async fn check(&self) -> Result<(), Failure> {
        let Self { client, group, priority, force, .. } = *self;
        let document = fetch_revision_to_change(client).await?.document;
        for vip in find_router_groups(&document, group)? {
            let mut obstacle = find_obstacle(client, vip, priority).await?;
            if obstacle.is_none() && !force {
                obstacle = find_risk(client, &vip.name).await?;
            }
            let Some(v1::Reason { message, fix, .. }) = obstacle else { continue };
            let outcome = if self.ended_trial.is_none() { "; nothing was changed" } else { "" };
            let message = format!("cannot take VIP group {}: {message}{outcome}", vip.name);
            return Err(Failure { hint: fix, ..Failure::failed(message) });
        }
        Ok(())
    }

    /// Adds the state of the group to a failure that leaves it with its settings from before the contest.
    fn mention_ended_trial(&self, mut failure: Failure) -> Failure {
        failure.details.extend(self.ended_trial.map(|ended| {
            format!(
                "{}: the group now has `coexist: yield`, so the fleet claims it if no other master serves it",
                ended.describe()
            )
        }));
        failure
    }

    /// Submits the settings that preempt the master, waits for the claim, and undoes them if none follows.
    async fn contest(&self, format: Format, desired: &DesiredState) -> Result<Outcome, Failure> {
        let Self { client, group, priority, .. } = *self;
        let vip = find_vrrp_group(&desired.document, group)?;
        let settings = (Coexist::Contest, priority);
        let message = format!("lvsctl vip take {group}");
        let response = submit_coexistence(client, desired, group, settings, message)
            .await
            .map_err(|failure| self.mention_ended_trial(failure))?;
        let still_contesting = |failure: Failure| {
            failure.with_hint(format!(
            "revision {} is in force, but the fleet may not have the VIPs; check `lvsctl vip status` before you stop \
             keepalived",
            response.revision
        ))
        };
        for member in find_router_groups(&desired.document, group)? {
            let (status, vip_status) =
                poll_status(client, member, CLAIM_MARGIN, |_, it| is_claimed(it))
                    .await
                    .map_err(still_contesting)?;
            if !is_claimed(&vip_status) {
                restore_settings(client, vip, settings).await.map_err(still_contesting)?;
                return Err(self.mention_ended_trial(unclaimed_failure(&status, &vip_status)));
            }
        }
        format_result(format, &response, vip, settings)
    }
}

/// Returns an obstacle that lasts. Fails if the external master has a higher priority.
async fn find_obstacle(
    client: &Client,
    vip: &Vip,
    priority: u8,
) -> Result<Option<v1::Reason>, Failure> {
    let is_decided = |status: &v1::StatusResponse, vip: &v1::VipStatus| {
        let has_master = is_claimed(vip) || vip.external_priority > 0;
        !status.quorum || (has_master && vip.takeover_obstacle.is_none())
    };
    let (status, vip) = poll_status(client, vip, OBSTACLE_MARGIN, is_decided).await?;
    // Without a quorum, the change fails with its own exit code.
    match vip.takeover_obstacle.clone().filter(|_| status.quorum) {
        Some(obstacle) => Ok(Some(obstacle)),
        None => check_priority(&vip, priority).map(|()| None),
    }
}

/// Waits for the first health check results, and returns why a service that works now would have no healthy server.
async fn find_risk(client: &Client, group: &str) -> Result<Option<v1::Reason>, Failure> {
    let started_at = Instant::now();
    let mut pending_at = started_at;
    let mut delay = PollDelay::default();
    loop {
        let status = client.fetch_status().await?;
        let vip = status.vips.iter().find(|it| it.name == group);
        let risk = vip.and_then(|it| it.takeover_risk.as_ref());
        let is_pending = risk.is_some_and(|it| it.kind == "checks-pending");
        // A real server with an agent is left out of the table until it has applied the document.
        let is_behind = status.nodes.iter().any(|it| it.reachable && it.revision < status.revision);
        if !status.quorum || (risk.is_none() && !is_behind) {
            return Ok(None);
        }
        if is_pending && started_at.elapsed() < STARTUP_TIMEOUT {
            pending_at = Instant::now();
        }
        if pending_at.elapsed() >= OBSTACLE_MARGIN {
            return Ok(risk.cloned());
        }
        delay.sleep().await;
    }
}

fn check_priority(vip: &v1::VipStatus, priority: u8) -> Result<(), Failure> {
    let (external_priority, priority) = (vip.external_priority, u32::from(priority));
    // A named set advertises at most `priority - 1`, which must exceed the master's.
    let is_named = !vip.failover_set.is_empty();
    let highest_preemptible = if is_named { priority.saturating_sub(2) } else { priority };
    if external_priority <= highest_preemptible {
        return Ok(());
    }
    let mut message = format!(
        "priority {priority} cannot preempt the external VRRP master, which has {external_priority}"
    );
    if is_named {
        message += "; a named failover set advertises less than its `vrrp.priority`";
    }
    Err(Failure::failed(message)
        .with_hint("lower its priority, or stop it: the fleet then takes over"))
}

/// Polls until `is_done`, or for the master-down interval plus `margin` after the directors have started. Returns the
/// last status of the fleet and of the group.
async fn poll_status(
    client: &Client,
    vip: &Vip,
    margin: Duration,
    is_done: impl Fn(&v1::StatusResponse, &v1::VipStatus) -> bool,
) -> Result<(v1::StatusResponse, v1::VipStatus), Failure> {
    let timeout = vip.vrrp.advert_interval * MASTER_DOWN_INTERVALS + margin;
    let started_at = Instant::now();
    let mut deadline = started_at + timeout;
    let mut delay = PollDelay::default();
    loop {
        let requested_at = Instant::now();
        let status = client.fetch_status().await?;
        let group = status.vips.iter().find(|it| it.name == vip.name).cloned();
        let group =
            group.unwrap_or_else(|| v1::VipStatus { name: vip.name.clone(), ..Default::default() });
        if has_starting_director(&status) && started_at.elapsed() < STARTUP_TIMEOUT {
            deadline = Instant::now() + timeout;
        }
        if is_done(&status, &group) || requested_at >= deadline {
            return Ok((status, group));
        }
        delay.sleep().await;
    }
}

fn has_starting_director(status: &v1::StatusResponse) -> bool {
    let is_awaited =
        |item: &v1::TrackedItem| item.mandatory && item.result == TrackResult::Pending.name();
    let mut directors = status.nodes.iter().filter(|node| node.reachable && node.is_director());
    directors.any(|node| node.revision < status.revision || node.tracked.iter().any(is_awaited))
}

fn is_claimed(vip: &v1::VipStatus) -> bool {
    !vip.holder.is_empty() && !vip.silent
}

/// Returns to the settings of `before`, unless somebody else has replaced the `submitted` ones.
async fn restore_settings(
    client: &Client,
    before: &Vip,
    submitted: (Coexist, u8),
) -> Result<(), Failure> {
    let settings = |vip: &Vip| (vip.vrrp.coexist, vip.vrrp.priority);
    let (desired, group) = (fetch_revision_to_change(client).await?, &before.name);
    if desired.document.vip(group).map(settings) == Some(submitted) {
        let message = format!("{UNDO_TAKE_MESSAGE}{group}");
        submit_coexistence(client, &desired, group, settings(before), message).await?;
    }
    Ok(())
}

fn unclaimed_failure(status: &v1::StatusResponse, vip: &v1::VipStatus) -> Failure {
    let cause = match &vip.takeover_obstacle {
        Some(obstacle) => &obstacle.message,
        None if vip.external_priority > 0 => "the external VRRP master did not step down",
        None => "no director has claimed it",
    };
    let subject = format!("vips/{}:", vip.name);
    let details = status.nodes.iter().flat_map(|node| {
        let warnings = node.warnings.iter().filter(|line| line.contains(&subject));
        warnings.map(|line| format!("{}: {line}", node.name))
    });
    let message = format!("cannot take VIP group {}: {cause}; the change was undone", vip.name);
    Failure::failed(message)
        .with_details(details.collect())
        .with_hint("leave keepalived running, and check its log and `lvsctl status`")
}

#[cfg(test)]
mod tests {
    use super::super::describe_adverts;
    use super::*;

    #[test]
    fn only_a_mandatory_item_without_a_result_is_awaited() {
        let is_awaited = |mandatory, result: &str| {
            let item = v1::TrackedItem { mandatory, result: result.into(), ..Default::default() };
            let (roles, tracked) = (vec!["director".into()], vec![item]);
            let node = v1::NodeStatus { roles, tracked, reachable: true, ..Default::default() };
            has_starting_director(&v1::StatusResponse { nodes: vec![node], ..Default::default() })
        };
        assert!(is_awaited(true, "pending"));
        assert!(!is_awaited(true, "failing") && !is_awaited(false, "pending"));
    }

    #[test]
    fn named_set_contests_with_a_lower_priority() {
        let can_take = |set: &str, external_priority| {
            let vip =
                v1::VipStatus { failover_set: set.into(), external_priority, ..Default::default() };
            check_priority(&vip, 200).is_ok()
        };
        assert_eq!([can_take("", 200), can_take("", 201)], [true, false]);
        assert_eq!([can_take("db", 198), can_take("db", 199)], [true, false]);
        assert!(describe_adverts("db", 200, true).ends_with("priority 199 or less"));
    }
}
