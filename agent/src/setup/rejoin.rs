//! Automatic rejoin under a new ID, before the agent starts, of a node whose Raft log has lost entries.

use std::net::SocketAddr;

use lvsmesh_core::error_chain::chain;
use lvsmesh_proto::internal::v1::RejoinRequest;

use super::bootstrap::{self, BootstrapError, log_path, send_join_request};
use super::machine_config::Machine;
use super::{enrol, recover};
use crate::config::Config;
use crate::node::identity::Identity;
use crate::pki::join_token::JoinToken;
use crate::raft::is_regressed;
use crate::transport::authenticator::Authenticator;
use crate::transport::channels::Channels;
use crate::transport::dial::Connector;

/// Loads this node's identity. If the Raft log is marked as regressed, rejoins and returns the new identity.
pub(crate) async fn load_identity_or_rejoin(
    config: &Config,
    insecure: bool,
) -> Result<Identity, BootstrapError> {
    let (old, path) = (Identity::load(&config.data_dir, &config.name)?, log_path(&config.data_dir));
    if !is_regressed(&path, old.id) {
        return Ok(old);
    }
    let rejoin_error = |reason| BootstrapError::Rejoin { path, reason };
    let (findings, authenticator) = match recover::inspect_with_authenticator(config) {
        Ok(findings) => findings,
        Err(error) => return Err(rejoin_error(chain(&error))),
    };
    let possible_leaders = findings.members.iter().filter(|member| {
        member.id != old.id && (member.is_director() || findings.voters.contains(&member.id.0))
    });
    let mut reasons = Vec::new();
    for member in possible_leaders {
        match rejoin_via_member(member.grpc, authenticator.clone(), config, insecure).await {
            Ok(new) => {
                tracing::warn!(old = %old.id, new = %new.id, "the Raft log had lost entries; this node rejoined under a new ID");
                return Ok(new);
            }
            Err(error) => reasons.push(format!("{}: {}", member.name, chain(&error))),
        }
    }
    Err(rejoin_error(reasons.join("; ")))
}

async fn rejoin_via_member(
    address: SocketAddr,
    authenticator: Authenticator,
    config: &Config,
    insecure: bool,
) -> Result<Identity, BootstrapError> {
    let credentials = bootstrap::credentials(config, insecure)?;
    let connector = Connector::new(credentials).with_authenticator(authenticator).for_joining();
    let mut agent = Channels::new(connector).peer_client(address);
    let request = RejoinRequest { name: config.name.clone() };
    let token = send_join_request(address, request, async |request| agent.rejoin(request).await)
        .await?
        .token;
    let mut machine = Machine::from(config.clone());
    machine.replaces = true;
    if token.is_empty() {
        bootstrap::join(&mut machine, address, insecure).await
    } else {
        enrol::join(&mut machine, address, &JoinToken::read(&token)?, insecure).await
    }
}
