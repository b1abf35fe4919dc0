//! `lvs-agent join`: chooses how to join, and asks before a director joins without the others' tracking.

use std::net::SocketAddr;

use lvsmesh_common::consent;

use super::bootstrap::{self, BootstrapError, log_path};
use super::enrol;
use super::machine_config::Machine;
use crate::node::identity::Identity;
use crate::pki::join_token::JoinToken;

/// Joins the fleet of the agent at `address`. `yes` consents to a director that tracks nothing.
///
/// # Errors
///
/// If the join fails, or lacks that consent. Without consent, nothing has changed and the token is still valid.
pub async fn join(
    machine: &mut Machine,
    address: SocketAddr,
    token: Option<&JoinToken>,
    insecure: bool,
    yes: bool,
) -> Result<Identity, BootstrapError> {
    machine.lacks_tracking = !yes && machine.config.track.items.is_empty();
    let refusal = match request_admission(machine, address, token, insecure).await {
        Err(refusal @ BootstrapError::LacksTracking { .. }) => refusal,
        result => return result,
    };
    let data_dir = &machine.config.data_dir;
    if !Identity::exists(data_dir) {
        enrol::clean_up_failed_join(data_dir, &log_path(data_dir));
    }
    if consent::ask(&format!("warning: {refusal}\nJoin anyway?")).is_err() {
        return Err(refusal);
    }
    machine.lacks_tracking = false;
    request_admission(machine, address, token, insecure).await
}

/// Joins with the token if there is one, or else with the configured certificate or without TLS.
pub(crate) async fn request_admission(
    machine: &mut Machine,
    address: SocketAddr,
    token: Option<&JoinToken>,
    insecure: bool,
) -> Result<Identity, BootstrapError> {
    match token {
        Some(token) => enrol::join(machine, address, token, insecure).await,
        None => bootstrap::join(machine, address, insecure).await,
    }
}
