//! Conformance tests for both `Kernel` implementations: Linux, and the in-memory fake that other tests rely on.
//!
//! Each Linux test runs on its own thread in its own network namespace. A test's prefix states its requirements:
//! `fake_` none, `linux_` root, and `ipvs_` root and a kernel with IPVS. The `ipvs_` tests fail without IPVS, so the
//! runner selects them only where it is available.

mod addresses;
mod arp_ndp_sockets;
mod config;
mod conntrack;
mod egress_filter;
mod events;
mod golden;
mod ipvs;
mod ipvsadm;
mod lease_plane;
mod listing;
mod marks;
mod namespace;
mod plans;
mod routes;

use std::net::SocketAddr;

use lvsmesh_core::kernel_diff::Action;
use lvsmesh_kernel::{Errno, Kernel, KernelError};

#[track_caller]
fn assert_succeeded(action: &Action, outcome: Result<(), KernelError>) {
    if let Err(error) = outcome {
        panic!("{action:?}: {}", lvsmesh_core::error_chain::chain(&error));
    }
}

/// Asserts that an action failed with `errno`.
#[track_caller]
fn assert_fails_with(description: &str, outcome: Result<(), KernelError>, errno: Errno) {
    match outcome {
        Ok(()) => panic!("{description}: the kernel took it; expected {errno}"),
        Err(error) => assert_eq!(error.errno(), Some(errno), "{description}: {error}"),
    }
}

/// Performs the actions in order. Panics if one fails.
async fn perform_all<K: Kernel>(kernel: &mut K, actions: impl IntoIterator<Item: Into<Action>>) {
    for action in actions {
        let action = action.into();
        let outcome = kernel.perform(&action).await;
        assert_succeeded(&action, outcome);
    }
}

fn socket_addr(text: &str) -> SocketAddr {
    text.parse().unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// Whether the kernel stores the protocol of an address, which Linux does from 5.18 on.
fn stores_address_marks() -> bool {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    let mut numbers = release.split(['.', '-']).map(|it| it.parse::<u32>().unwrap());
    (numbers.next().unwrap(), numbers.next().unwrap()) >= (5, 18)
}
