//! Lets an ephemeral node join again when it learns that the fleet has forgotten it.
//!
//! The agent stops, joins with the token that it has kept, and executes itself again under the new identity. If the
//! fleet refuses, the token is deleted, and the new process runs like that of any removed node.

use std::io;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use lvsmesh_core::error_chain::chain;
use lvsmesh_core::model::NodeId;
use tokio::time::sleep;

use crate::config::Config;
use crate::fleet::handle::FleetHandle;
use crate::fleet::membership::removal_detection::NonMemberKind;
use crate::pki::join_token::JoinToken;
use crate::setup::bootstrap::BootstrapError;
use crate::setup::machine_config::Machine;
use crate::setup::{enrol, rejoin_token};

/// A fleet blocks an address after ten failed joins in a minute.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// What the process does when its work has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Exit,
    /// It calls [`restart`], once its log is written.
    Restart,
}

/// What a removed ephemeral node needs to join again.
pub(super) struct Rejoin {
    former_id: NodeId,
    token: JoinToken,
    directors: Vec<SocketAddr>,
}

/// Returns once this node is removed, if it has kept a token. Never returns on other nodes.
pub(super) async fn wait_for_removal(fleet: &FleetHandle, config: &Config) -> Rejoin {
    let mut verdicts = fleet.membership.subscribe();
    let removal =
        verdicts.wait_for(|it| it.as_ref().is_some_and(|it| it.kind == NonMemberKind::Removed));
    let is_removed = removal.await.is_ok();
    let (state, former_id) = (fleet.applied_state(), fleet.identity.id);
    let directors: Vec<SocketAddr> =
        state.members().filter(|it| it.is_director()).map(|it| it.grpc).collect();
    let may_rejoin = is_removed && !state.was_expelled(former_id) && !directors.is_empty();
    match rejoin_token::load(&config.data_dir).filter(|_| may_rejoin) {
        Some(token) => Rejoin { former_id, token, directors },
        None => std::future::pending().await,
    }
}

impl Rejoin {
    /// Asks the directors in turn, until one has admitted this machine or refused its token. The agent must be stopped.
    pub(super) async fn run(self, config: &Config) -> Result<(), BootstrapError> {
        let mut machine = Machine::from(config.clone());
        (machine.replaces, machine.joins_automatically) = (true, true);
        machine.former_id = Some(self.former_id);
        for &director in self.directors.iter().cycle() {
            match enrol::join(&mut machine, director, &self.token, false).await {
                Ok(identity) => {
                    tracing::info!(id = %identity.id, "the fleet had forgotten this node; it has joined again");
                    break;
                }
                // A rotation of the CA revokes all tokens.
                Err(
                    error @ (BootstrapError::Refused { is_final: true, .. }
                    | BootstrapError::OtherFleet { .. }),
                ) => {
                    tracing::error!(
                        error = chain(&error),
                        "this node was removed, and cannot join again"
                    );
                    return rejoin_token::store(&config.data_dir, None);
                }
                Err(error) => {
                    tracing::warn!(%director, error = chain(&error), "cannot join again yet; retrying");
                    sleep(RETRY_DELAY).await;
                }
            }
        }
        Ok(())
    }
}

/// Replaces this process by a new one with the same arguments. Returns only if that fails.
#[must_use]
pub fn restart() -> io::Error {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    // After an upgrade, the running program's own path no longer exists.
    let program = std::env::current_exe().ok().filter(|path| path.exists());
    Command::new(program.unwrap_or_else(|| "/proc/self/exe".into()))
        .arg0(name)
        .args(arguments)
        .exec()
}
