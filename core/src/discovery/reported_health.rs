//! The health that a source has reported for real servers that may no longer be in its results.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use crate::command::Discovered;
use crate::model::RealServer;

/// Returns the servers that were unhealthy when the source last listed them. `listed` and `reported` are from its
/// current result, and empty if it failed.
#[must_use]
pub fn last_reported_unhealthy(
    listed: &[RealServer],
    reported: &BTreeSet<SocketAddr>,
    last: Option<&Discovered>,
) -> BTreeSet<SocketAddr> {
    let mut unhealthy = last.map_or_default(|last| last.unhealthy.clone());
    for server in listed {
        unhealthy.remove(&server.socket_addr());
    }
    unhealthy.extend(reported);
    unhealthy
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discovery::merge_discovery_result;

    #[test]
    fn listed_servers_follow_the_result_and_others_keep_their_health() {
        let [omitted, recovered, new] =
            [1, 2, 3].map(|it| RealServer::new([192, 0, 2, it].into(), 80, 1));
        let mut last = merge_discovery_result("web", Ok(vec![omitted, recovered]), None);
        last.unhealthy = [omitted.socket_addr(), recovered.socket_addr()].into();
        assert_eq!(
            last_reported_unhealthy(&[recovered, new], &[new.socket_addr()].into(), Some(&last)),
            [omitted.socket_addr(), new.socket_addr()].into()
        );
    }
}
