//! Removes the IPVS services of a dead agent whose machine is also a real server.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;

use lvsmesh_core::error_chain::chain;
use lvsmesh_core::kernel_diff::{Action, Destination, ServiceKey, TableAction};
use lvsmesh_core::kernel_target::HANDOVER_TIME;
use lvsmesh_kernel::ipvs::Ipvs;
use lvsmesh_kernel::{Errno, Kernel as _, Linux, machine_addresses};

use crate::node::sysctl_pause::SysctlPause;

/// When a service is removed. Without it, the machine's own TCP resets the clients whose packets still arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Removal {
    AtOnce,
    AfterHandover,
    /// After the handover, in which the other machines have weight 0. What the successor sends then stays here.
    AfterKnownConnections,
}

/// The number of changes that have failed, or why none could be tried.
type Failures = Result<usize, Box<dyn Error>>;

fn select(
    services: &BTreeMap<ServiceKey, Removal>,
    is_selected: impl Fn(Removal) -> bool,
) -> BTreeSet<ServiceKey> {
    services.iter().filter(|(_, removal)| is_selected(**removal)).map(|(key, _)| *key).collect()
}

/// Does what must precede the successor's first packets. Returns how many services could not be removed.
pub(super) fn begin_removal(services: &BTreeMap<ServiceKey, Removal>) -> usize {
    let restricted = select(services, |it| it == Removal::AfterKnownConnections);
    // These services are removed later in any case.
    let _failures = change(&restricted, quiesce_other_machines);
    change(&select(services, |it| it == Removal::AtOnce), remove)
}

/// Waits for the handover, and removes the remaining services. Returns how many could not be removed.
pub(super) fn finish_removal(services: &BTreeMap<ServiceKey, Removal>) -> usize {
    let remaining = select(services, |it| it != Removal::AtOnce);
    if !remaining.is_empty() {
        std::thread::sleep(HANDOVER_TIME);
    }
    change(&remaining, remove)
}

/// Runs `work` unless there are no `services`. Both return the number of failures.
fn change(
    services: &BTreeSet<ServiceKey>,
    work: impl AsyncFnOnce(&BTreeSet<ServiceKey>) -> Failures,
) -> usize {
    if services.is_empty() {
        return 0;
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = runtime.map_err(Box::from).and_then(|it| it.block_on(work(services)));
    result.unwrap_or_else(|error| {
        tracing::error!(error = %chain(&*error), "the guard could not reach IPVS");
        services.len()
    })
}

async fn quiesce_other_machines(services: &BTreeSet<ServiceKey>) -> Failures {
    let own: BTreeSet<_> = machine_addresses()?.iter().map(|(_, network)| network.addr()).collect();
    let mut actions: Vec<Action> = Vec::new();
    for (key, service) in Ipvs::open().await?.read(services).await?.iter() {
        for (address, destination) in
            service.destinations.iter().filter(|(it, _)| !own.contains(&it.ip()))
        {
            let quiesced = Destination { weight: 0, ..*destination };
            actions.push(TableAction::SetDestination(*key, *address, quiesced).into());
        }
    }
    Ok(perform(&mut Linux::open()?, &actions).await)
}

async fn remove(services: &BTreeSet<ServiceKey>) -> Failures {
    let mut kernel = Linux::open()?;
    let removals: Vec<Action> =
        services.iter().map(|key| TableAction::RemoveService(*key).into()).collect();
    let pause = SysctlPause::of_expiry(&mut kernel).await.unwrap_or_default();
    let failures = perform(&mut kernel, &removals).await;
    pause.end(&mut kernel).await;
    Ok(failures)
}

/// Returns the number of failures.
async fn perform(kernel: &mut Linux, actions: &[Action]) -> usize {
    let outcomes = kernel.perform_all(&Vec::from_iter(actions)).await;
    let mut failures = 0;
    // ESRCH is a success: the service does not exist.
    for error in
        outcomes.into_iter().filter_map(Result::err).filter(|it| it.errno() != Some(Errno::ESRCH))
    {
        failures += 1;
        tracing::error!(error = %chain(&error), "the guard process could not change an IPVS service");
    }
    failures
}
