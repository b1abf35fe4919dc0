//! A network namespace for one test.

use std::future::Future;

use nix::sched::{CloneFlags, unshare};
use rtnetlink::LinkUnspec;
use tokio::runtime;

/// Runs `test` on a new thread with its own runtime, in a new network namespace that ends with the thread.
///
/// `lo` is up in the namespace. The test cannot see the host's network, because sockets and `/proc/sys/net` belong to
/// the namespace of the opening thread, and the runtime's worker and blocking threads inherit that namespace.
#[track_caller]
pub(crate) fn run<F: Future<Output = ()>>(test: impl FnOnce() -> F + Send + 'static) {
    let thread = std::thread::spawn(move || {
        unshare(CloneFlags::CLONE_NEWNET)
            .expect("this test makes a network namespace: run it as root");
        runtime::Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(
            async {
                set_loopback_up().await;
                test().await;
            },
        );
    });
    if let Err(panic) = thread.join() {
        std::panic::resume_unwind(panic);
    }
}

async fn set_loopback_up() {
    const LO_INDEX: u32 = 1; // the first interface of every namespace

    let (connection, handle, _) = rtnetlink::new_connection().expect("a netlink socket");
    let connection = tokio::spawn(connection);
    let up = LinkUnspec::new_with_ifindex(LO_INDEX).up().build();
    handle.link().set(up).execute().await.expect("lo comes up");
    connection.abort();
}
