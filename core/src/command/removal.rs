//! Real servers that a change has removed from a pool's list, and that drain before they leave the pool.

use std::net::SocketAddr;
use std::time::Duration;

use crate::model::{Guard, Scheduler, Service};

/// What happens to the connections of the real servers that a change removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemovalDrain {
    /// They are cut at once.
    Cut,
    /// They have as long as those of a discovered server have by default, in the services whose clients leave a server
    /// of weight 0 by themselves.
    Default,
    /// Like `Default`, and also in persistent TCP services if the real server has a health check. Persistent clients
    /// keep returning to a server of weight 0, and only a check notices when it is switched off.
    DefaultAndPersistent,
    /// They have this long, which is not zero, also in UDP and persistent services.
    For(Duration),
}

impl RemovalDrain {
    /// Returns the drain that a real server without a health check gets instead.
    pub(crate) const fn without_check(self) -> Self {
        match self {
            Self::DefaultAndPersistent => Self::Default,
            Self::Cut | Self::Default | Self::For(_) => self,
        }
    }

    /// Returns the longest time for which a real server drains.
    #[must_use]
    pub fn limit(self) -> Duration {
        match self {
            Self::Cut => Duration::ZERO,
            Self::Default | Self::DefaultAndPersistent => Guard::default().drain,
            Self::For(time) => time,
        }
    }

    /// Whether `service` keeps the real server with weight 0. `dh` never does, because it would refuse the clients that
    /// hash to that server.
    pub(crate) fn applies_to(self, service: &Service) -> bool {
        service.scheduler != Scheduler::Dh
            && match self {
                Self::Cut => false,
                Self::Default => !service.is_udp() && service.persistence.timeout.is_zero(),
                Self::DefaultAndPersistent => service.is_tcp() || Self::Default.applies_to(service),
                Self::For(_) => true,
            }
    }
}

/// Identifies the drain of one removed real server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RemovalId {
    pub pool: String,
    pub real_server: SocketAddr,
    /// The revision that removed the real server, which may have been added and removed again since.
    pub revision: u64,
}
