//! Why the agent cannot start, or why it ended.

use std::error::Error;
use std::io;

use lvsmesh_core::doctor::ports::{NO_ADDRESS, TAKEN};
use lvsmesh_kernel::KernelError;

use crate::api::ServerError;
use crate::lease::LeaseStartError;
use crate::metrics::endpoint::EndpointError;
use crate::node::identity::IdentityError;
use crate::node::owned_kernel_objects::OwnedError;
use crate::raft::RaftError;
use crate::setup::bootstrap::BootstrapError;
use crate::ui::certificate::CertificateError;

/// Why the agent cannot start, or why it ended.
#[derive(Debug, thiserror::Error)]
pub enum AppError {
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    #[error(transparent)]
    Raft(#[from] RaftError),
    #[error(transparent)]
    Lease(#[from] LeaseStartError),
    #[error(transparent)]
    Server(#[from] ServerError),
    #[error(transparent)]
    Page(#[from] EndpointError),
    #[error(transparent)]
    Front(#[from] crate::ui::ListenError),
    #[error(transparent)]
    Browsers(#[from] CertificateError),
    #[error(transparent)]
    Kernel(#[from] KernelError),
    #[error(transparent)]
    Owned(#[from] OwnedError),
    #[error("cannot {doing}")]
    System {
        doing: String,
        #[source]
        source: io::Error,
    },
    /// A task or thread ended that runs until the agent is asked to stop.
    #[error("{part} stopped unexpectedly")]
    Ended { part: &'static str },
}

impl AppError {
    /// What to do about it.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Identity(error) => error.hint(),
            Self::Bootstrap(error) => error.hint(),
            Self::Raft(error) => error.hint(),
            Self::Kernel(error) => error.hint(),
            Self::Owned(error) => Some(error.hint()),
            Self::Server(_) | Self::Page(_) | Self::Front(_) | Self::Lease(_)
                if self.lacks_address() =>
            {
                Some(NO_ADDRESS.to_owned())
            }
            Self::Server(_) | Self::Page(_) | Self::Front(_) | Self::Lease(_) => {
                Some(TAKEN.to_owned())
            }
            Self::Browsers(_) | Self::System { .. } | Self::Ended { .. } => None,
        }
    }

    /// Whether binding failed because this machine does not have the address.
    fn lacks_address(&self) -> bool {
        let causes = std::iter::successors(self.source(), |&error| error.source());
        let mut causes = causes.filter_map(<dyn Error>::downcast_ref::<io::Error>);
        causes.any(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
    }
}

pub(super) fn system(doing: impl Into<String>) -> impl FnOnce(io::Error) -> AppError {
    let doing = doing.into();
    move |source| AppError::System { doing, source }
}
