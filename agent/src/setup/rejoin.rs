//! A node whose log went backwards joins again by itself, under a new id, before its agent starts.

use std::net::SocketAddr;

use lvsmesh_kernel::chain;
use lvsmesh_proto::internal::v1::RejoinRequest;

use super::bootstrap::{self, BootstrapError, answer, log_path};
use super::machine_config::Machine;
use super::{enrol, recover};
use crate::config::Config;
use crate::node::identity::Identity;
use crate::pki::join_token::JoinToken;
use crate::raft::is_regressed;
use crate::transport::authenticator::Authenticator;
use crate::transport::channels::Channels;
use crate::transport::dial::Connector;

/// This node's identity: a new one if its log was found to have gone backwards.
pub(crate) async fn identity(config: &Config, insecure: bool) -> Result<Identity, BootstrapError> {
    let (old, path) = (Identity::load(&config.data_dir, &config.name)?, log_path(&config.data_dir));
    if !is_regressed(&path, old.id) {
        return Ok(old);
    }
    let failed = |reason| BootstrapError::Rejoin { path, reason };
    let (findings, peers) = match recover::inspect_for_calls(config) {
        Ok(findings) => findings,
        Err(error) => return Err(failed(chain(&error))),
    };
    let may_lead = findings.members.iter().filter(|member| {
        member.id != old.id && (member.is_director() || findings.voters.contains(&member.id.0))
    });
    let mut reasons = Vec::new();
    for member in may_lead {
        match through(member.grpc, peers.clone(), config, insecure).await {
            Ok(new) => {
                tracing::warn!(old = %old.id, new = %new.id, "the Raft log had lost entries; this node rejoined under a new ID");
                return Ok(new);
            }
            Err(error) => reasons.push(format!("{}: {}", member.name, chain(&error))),
        }
    }
    Err(failed(reasons.join("; ")))
}

async fn through(
    address: SocketAddr,
    peers: Authenticator,
    config: &Config,
    insecure: bool,
) -> Result<Identity, BootstrapError> {
    let credentials = bootstrap::credentials(config, insecure)?;
    let connector = Connector::new(credentials).with_authenticator(peers).for_joining();
    let mut agent = Channels::new(connector).peer_client(address);
    let request = RejoinRequest { name: config.name.clone() };
    let token = answer(address, request, async |request| agent.rejoin(request).await).await?.token;
    let mut machine = Machine::from(config.clone());
    machine.replaces = true;
    if token.is_empty() {
        bootstrap::join(&machine, address, insecure).await
    } else {
        enrol::join(&mut machine, address, &JoinToken::read(&token)?, insecure).await
    }
}
