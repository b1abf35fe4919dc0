//! Results of the health checks that this node runs as the leader or a holder, for its discovery.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::sync::watch;

/// The real servers that have passed their checks. In the replicated state, they look like those without a result.
#[derive(Clone, Debug, Default)]
pub(crate) struct PassingServers(watch::Sender<Vec<(Arc<str>, SocketAddr)>>);

impl PassingServers {
    /// Replaces the list of pool names and addresses, which must be sorted.
    pub(crate) fn set(&self, servers: Vec<(Arc<str>, SocketAddr)>) {
        self.0.send_replace(servers);
    }

    pub(crate) fn contains(&self, pool: &str, address: SocketAddr) -> bool {
        self.0.borrow().binary_search_by(|it| (&*it.0, it.1).cmp(&(pool, address))).is_ok()
    }
}
