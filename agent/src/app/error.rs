//! Errors that prevent the agent from starting or make it exit.

use std::error::Error;
use std::io;

use lvsmesh_core::doctor::ports::{NO_ADDRESS, TAKEN};
use lvsmesh_core::version::OLDEST_RELEASE;
use lvsmesh_kernel::KernelError;

use crate::api::ServerError;
use crate::lease::LeaseStartError;
use crate::node::owned_kernel_objects::OwnedError;
use crate::raft::RaftError;
use crate::setup::bootstrap::BootstrapError;
use crate::ui::certificate::CertificateError;

/// Why the agent cannot start, or why it exited.
#[derive(Debug, thiserror::Error)]
pub enum AppError {
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    #[error(transparent)]
    Raft(#[from] RaftError),
    #[error(transparent)]
    Lease(#[from] LeaseStartError),
    #[error(transparent)]
    Server(#[from] ServerError),
    /// The web UI's certificate is unusable.
    #[error(transparent)]
    Browsers(#[from] CertificateError),
    #[error(transparent)]
    Kernel(#[from] KernelError),
    /// The owner record of kernel objects cannot be read or written.
    #[error(transparent)]
    Owned(#[from] OwnedError),
    #[error(
        "cannot run beside voter `{node}`: its version {version} is older than {OLDEST_RELEASE}; nothing was changed"
    )]
    OlderVoter { node: String, version: String },
    #[error("cannot {doing}")]
    System { doing: String, source: io::Error },
    /// A task or thread exited before the agent was stopped.
    #[error("{part} stopped unexpectedly")]
    Ended { part: &'static str },
}

impl AppError {
    /// Returns a suggested remedy for the operator, if there is one.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Bootstrap(error) => error.hint(),
            Self::Raft(error) => error.hint(),
            Self::Kernel(error) => error.hint(),
            Self::Owned(error) => Some(error.hint()),
            Self::Server(_) | Self::Lease(_) if self.is_address_unavailable() => {
                Some(NO_ADDRESS.to_owned())
            }
            Self::Server(_) | Self::Lease(_) => Some(TAKEN.to_owned()),
            Self::OlderVoter { .. } => Some(format!(
                "upgrade every node to {OLDEST_RELEASE} first, starting with this one; or stop all agents, and then \
                 install this version on all of them"
            )),
            Self::Browsers(_) | Self::System { .. } | Self::Ended { .. } => None,
        }
    }

    /// Whether binding failed because this machine does not have the address.
    fn is_address_unavailable(&self) -> bool {
        let causes = std::iter::successors(self.source(), |&error| error.source());
        let mut causes = causes.filter_map(<dyn Error>::downcast_ref::<io::Error>);
        causes.any(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
    }
}

pub(super) fn system_error(operation: impl Into<String>) -> impl FnOnce(io::Error) -> AppError {
    let operation = operation.into();
    move |source| AppError::System { doing: operation, source }
}
