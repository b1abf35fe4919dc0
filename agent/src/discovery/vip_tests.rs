//! Tests whether newly discovered real servers accept a connection at the VIP.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use lvsmesh_core::change::preview::Syn;
use lvsmesh_core::command::Discovered;
use lvsmesh_core::kernel_target::vip_tests::VipTests;
use lvsmesh_core::state::State;
use lvsmesh_core::verdict::data_path::Reply;
use lvsmesh_kernel::vip_probe::ProbeChannels;
use tokio::time::timeout;

use crate::data_path::send_direct_syn;

/// The result of the source waits for the tests, and direct routing never leaves the segment.
const TIMEOUT: Duration = Duration::from_millis(300);

/// The tests of one pool.
#[derive(Debug)]
pub(super) struct VipTester {
    sockets: Option<Arc<ProbeChannels>>,
    inconclusive_rounds: u32,
}

impl VipTester {
    pub(super) const fn new(sockets: Option<Arc<ProbeChannels>>) -> Self {
        Self { sockets, inconclusive_rounds: 0 }
    }

    /// Returns the real servers of `next` that must wait.
    pub(super) async fn test(&mut self, state: &State, next: &Discovered) -> BTreeSet<SocketAddr> {
        let Some(sockets) = &self.sockets else { return BTreeSet::new() };
        let tests = VipTests::new(state, next);
        let syns: BTreeSet<Syn> =
            tests.candidates.values().chain(&tests.controls).copied().collect();
        let send = |syn: Syn| async move {
            (syn, send_direct_syn(sockets, syn.forwarding(), syn.server, syn.to).await)
        };
        let mut replies: FuturesUnordered<_> = syns.into_iter().map(send).collect();
        let mut accepted = BTreeSet::new();
        let collect = async {
            let mut missing: BTreeSet<Syn> = tests.candidates.values().copied().collect();
            while !missing.is_empty()
                && let Some((syn, reply)) = replies.next().await
            {
                if reply == Some(Reply::Accepted) {
                    missing.remove(&syn);
                    accepted.insert(syn);
                }
            }
        };
        let _elapsed = timeout(TIMEOUT, collect).await;
        tests.waiting(&accepted, &mut self.inconclusive_rounds)
    }
}
