//! Plans between random pairs of IPVS tables: thousands on the fake kernel, dozens on Linux.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use lvsmesh_core::kernel_diff::{
    Action, Destination, Method, NodePlan, Observed, Op, Owned, ServiceKey, ServiceSpec, Table,
    TableAction, VirtualService, batches, diff,
};
use lvsmesh_core::model::{Encapsulation, Protocol};
use lvsmesh_kernel::fake::FakeKernel;
use lvsmesh_kernel::{Errno, Kernel};
use proptest::collection::btree_map;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

use crate::ipvs::{dr_destination, linux_with_ipvs, read_table, service_spec, tcp_service};
use crate::{assert_succeeded, namespace, perform_all, socket_addr};

#[tokio::test]
async fn fake_plan_converges_from_any_table_and_keeps_foreign_services() {
    assert_plans_converge(&mut FakeKernel::new(&[]), 3000).await;
}

#[test]
fn ipvs_plan_converges_from_any_table_and_keeps_foreign_services() {
    namespace::run(|| async { assert_plans_converge(&mut linux_with_ipvs().await, 36).await });
}

#[tokio::test]
async fn fake_failed_operation_does_not_abort_its_batch() {
    assert_batch_survives_failures(&mut FakeKernel::new(&[])).await;
}

#[test]
fn ipvs_failed_operation_does_not_abort_its_batch() {
    namespace::run(|| async { assert_batch_survives_failures(&mut linux_with_ipvs().await).await });
}

/// Checks plans between `pair_count` random pairs of tables. The seed is fixed, so a failing pair is reproducible.
async fn assert_plans_converge<K: Kernel>(kernel: &mut K, pair_count: u32) {
    let mut runner = TestRunner::deterministic();
    let mut operations = 0;
    for pair in 0..pair_count {
        let tables = (owned_table_strategy(), owned_table_strategy(), foreign_table_strategy())
            .new_tree(&mut runner)
            .unwrap()
            .current();
        let (first, second, foreign) = tables;
        let mut setup: Vec<TableAction> =
            read_table(kernel).await.keys().copied().map(TableAction::RemoveService).collect();
        setup.extend(creation_actions(&first));
        setup.extend(creation_actions(&foreign));
        perform_all(kernel, setup).await;

        // The ownership record may list services that the kernel lacks, but never omits an owned one.
        let recorded = first.keys().chain(second.keys().take(1)).copied().collect();
        let owned = Owned { services: recorded, ..Owned::default() };
        let plan = NodePlan { table: second.clone(), ..NodePlan::default() };
        let work = diff(&observe_table(kernel).await, &plan, &owned);
        for batch in batches(&work.ops) {
            perform_batch(kernel, batch, &foreign, pair).await;
            operations += batch.len();
        }

        let mut expected = second;
        expected.extend(foreign.clone());
        assert_eq!(read_table(kernel).await, expected, "pair {pair}");
        let second_diff = diff(&observe_table(kernel).await, &plan, &work.settled);
        assert_eq!(second_diff.ops, [], "pair {pair}: a second plan has nothing to do");
        assert_eq!(second_diff.foreign, foreign.keys().copied().collect(), "pair {pair}");
    }
    assert!(
        operations > pair_count as usize,
        "{operations} operations for {pair_count} pairs show little"
    );
}

async fn perform_batch<K: Kernel>(kernel: &mut K, batch: &[Op], foreign: &Table, pair: u32) {
    let actions: Vec<&Action> = batch.iter().map(|op| &op.action).collect();
    let outcomes = kernel.perform_all(&actions).await;
    assert_eq!(outcomes.len(), actions.len());
    for (action, outcome) in actions.into_iter().zip(outcomes) {
        let service = action.service();
        let service =
            service.unwrap_or_else(|| panic!("pair {pair}: {action} is not about the table"));
        assert!(!foreign.contains_key(service), "pair {pair}: {action} is about a foreign service");
        assert_succeeded(action, outcome);
    }
}

/// Sends more operations than fit in one datagram, and makes every seventh fail. The others must succeed, and each
/// error must be attributed to the right operation.
async fn assert_batch_survives_failures<K: Kernel>(kernel: &mut K) {
    let key = tcp_service("192.0.2.100:80");
    let unknown_service = tcp_service("192.0.2.200:80");
    perform_all(kernel, [TableAction::AddService(key, service_spec("rr"))]).await;
    let should_fail = |index: usize| index % 7 == 3;
    let real = |index: usize| {
        SocketAddr::new(Ipv4Addr::from_bits(0x0a00_0000 + u32::try_from(index).unwrap()).into(), 80)
    };
    let actions: Vec<Action> = (0..300)
        .map(|index| {
            let service = if should_fail(index) { unknown_service } else { key };
            Action::from(TableAction::AddDestination(service, real(index), dr_destination(1)))
        })
        .collect();
    let outcomes = kernel.perform_all(&actions.iter().collect::<Vec<_>>()).await;
    assert_eq!(outcomes.len(), actions.len());
    for (index, outcome) in outcomes.iter().enumerate() {
        let errno = outcome.as_ref().err().and_then(lvsmesh_kernel::KernelError::errno);
        assert_eq!(errno, should_fail(index).then_some(Errno::ESRCH), "operation {index}");
    }
    let present: BTreeSet<SocketAddr> =
        read_table(kernel).await[&key].destinations.keys().copied().collect();
    assert_eq!(present, (0..300).filter(|&index| !should_fail(index)).map(real).collect());

    // Partial reads agree with the full table.
    let keys = BTreeSet::from([key, unknown_service]);
    let read = kernel.read_services(&keys).await.unwrap().unwrap();
    assert_eq!(read, read_table(kernel).await, "the one that there is, whole");
    let services = kernel.services().await.unwrap().unwrap();
    assert_eq!(services, BTreeMap::from([(key, service_spec("rr"))]));
}

async fn observe_table<K: Kernel>(kernel: &mut K) -> Observed {
    Observed { table: Some(read_table(kernel).await), ..Observed::default() }
}

/// Returns the actions that create `table` in an empty kernel.
fn creation_actions(table: &Table) -> Vec<TableAction> {
    let services = table.iter().flat_map(|(&key, service)| {
        let destinations = service.destinations.iter();
        std::iter::once(TableAction::AddService(key, service.spec.clone())).chain(
            destinations
                .map(move |(&real, &settings)| TableAction::AddDestination(key, real, settings)),
        )
    });
    services.collect()
}

fn owned_table_strategy() -> impl Strategy<Value = Table> {
    table_strategy((0u16..6).prop_map(numbered_service_key), 6)
}

fn foreign_table_strategy() -> impl Strategy<Value = Table> {
    table_strategy((100u16..104).prop_map(numbered_service_key), 3)
}

fn numbered_service_key(number: u16) -> ServiceKey {
    let address = |text: &str| text.parse::<IpAddr>().unwrap();
    match number % 6 {
        0 => ServiceKey::Mark { ipv6: false, mark: u32::from(number) + 1 },
        1 => ServiceKey::Mark { ipv6: true, mark: u32::from(number) + 1 },
        2 => ServiceKey::Address {
            protocol: Protocol::Udp,
            address: address("192.0.2.100"),
            port: 1000 + number,
        },
        3 => ServiceKey::Address {
            protocol: Protocol::Tcp,
            address: address("2001:db8::100"),
            port: 1000 + number,
        },
        _ => ServiceKey::Address {
            protocol: Protocol::Tcp,
            address: address("192.0.2.100"),
            port: 1000 + number,
        },
    }
}

fn is_ipv6(key: ServiceKey) -> bool {
    match key {
        ServiceKey::Address { address, .. } => address.is_ipv6(),
        ServiceKey::Mark { ipv6, .. } => ipv6,
    }
}

fn table_strategy(
    keys: impl Strategy<Value = ServiceKey>,
    service_limit: usize,
) -> impl Strategy<Value = Table> {
    let methods = prop_oneof![
        Just(Method::Route),
        Just(Method::Masq),
        Just(Method::Tunnel(Encapsulation::Ipip))
    ];
    let destination = (0u32..4, methods, prop_oneof![Just((0, 0)), Just((10, 5)), Just((7, 0))])
        .prop_map(|(weight, method, (upper, lower))| Destination { weight, method, upper, lower });
    let destinations = btree_map(1u16..9, destination, 0..6);
    let settings = (
        prop_oneof![Just("rr"), Just("wlc"), Just("sh")],
        prop_oneof![Just(0u32), Just(50), Just(300)],
        prop_oneof![Just(0u32), Just(0x8)],
    );
    btree_map(keys, (settings, destinations), 0..service_limit).prop_map(|services| {
        let services =
            services.into_iter().map(|(key, ((scheduler, timeout, flags), destinations))| {
                let persistent = if timeout > 0 { ServiceSpec::PERSISTENT } else { 0 };
                let spec = ServiceSpec {
                    flags: flags | persistent,
                    timeout,
                    netmask: if is_ipv6(key) { 128 } else { u32::MAX },
                    ..service_spec(scheduler)
                };
                let real = |host: u16| match is_ipv6(key) {
                    true => socket_addr(&format!("[2001:db8::{host}]:80")),
                    false => socket_addr(&format!("198.51.100.{host}:80")),
                };
                let destinations = destinations
                    .into_iter()
                    .map(|(host, settings)| (real(host), settings))
                    .collect();
                (key, VirtualService { spec, destinations, resting: [].into() })
            });
        services.collect()
    })
}
