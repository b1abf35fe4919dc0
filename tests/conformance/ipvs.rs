//! The IPVS table.

use std::assert_matches;
use std::collections::BTreeMap;
use std::net::SocketAddr;

use lvsmesh_core::kernel_diff::{Destination, Method, ServiceKey, ServiceSpec, Table, TableAction};
use lvsmesh_core::model::{Encapsulation, Protocol, Scheduler};
use lvsmesh_kernel::fake::FakeKernel;
use lvsmesh_kernel::{Errno, Kernel, KernelError, Linux, Scope};

use crate::{assert_fails_with, namespace, perform_all, socket_addr};

const SCOPE: fn() -> Scope = || Scope { ipvs: true, ..Scope::default() };

/// Defines two tests for each generic check: one on the fake kernel and one on Linux.
macro_rules! on_both_kernels {
    ($($claim:ident: $fake:ident, $linux:ident;)*) => {
        $(
            #[tokio::test]
            async fn $fake() {
                $claim(&mut FakeKernel::new(&[])).await;
            }

            #[test]
            fn $linux() {
                namespace::run(|| async { $claim(&mut linux_with_ipvs().await).await });
            }
        )*
    };
}

on_both_kernels! {
    every_scheduler_is_accepted_and_read_back: fake_every_scheduler_is_accepted, ipvs_every_scheduler_is_accepted;
    every_kind_of_service_is_read_back_as_it_was_written: fake_every_kind_of_service_round_trips, ipvs_every_kind_of_service_round_trips;
    editing_a_service_replaces_all_settings: fake_editing_a_service_replaces_all_settings, ipvs_editing_a_service_replaces_all_settings;
    destinations_are_added_edited_and_removed: fake_destinations_are_added_edited_and_removed, ipvs_destinations_are_added_edited_and_removed;
    invalid_service_operations_fail_with_linux_errno: fake_invalid_service_operations_fail, ipvs_invalid_service_operations_fail;
    invalid_destination_operations_fail_with_linux_errno: fake_invalid_destination_operations_fail, ipvs_invalid_destination_operations_fail;
    removing_a_service_removes_its_destinations: fake_removing_a_service_removes_its_destinations, ipvs_removing_a_service_removes_its_destinations;
}

/// Opens the Linux kernel. Panics if it has no IPVS.
pub(crate) async fn linux_with_ipvs() -> Linux {
    let mut kernel = Linux::open().unwrap();
    if let Err(error) = kernel.ipvs().await {
        let hint = error.hint().unwrap_or_default();
        panic!("{}; {hint}", lvsmesh_core::error_chain::chain(&error));
    }
    kernel
}

async fn every_scheduler_is_accepted_and_read_back<K: Kernel>(kernel: &mut K) {
    for (port, scheduler) in (1..).zip(Scheduler::ALL) {
        let key = tcp_service(&format!("192.0.2.100:{port}"));
        let spec = service_spec(scheduler.name());
        perform_all(kernel, [TableAction::AddService(key, spec.clone())]).await;
        assert_eq!(read_table(kernel).await[&key].spec, spec, "{}", scheduler.name());
    }
    assert_eq!(read_table(kernel).await.len(), Scheduler::ALL.len());
}

async fn every_kind_of_service_is_read_back_as_it_was_written<K: Kernel>(kernel: &mut K) {
    let services = kinds_of_service();
    for (description, key, spec) in &services {
        perform_all(kernel, [TableAction::AddService(*key, spec.clone())]).await;
        assert_eq!(read_table(kernel).await[key].spec, *spec, "{description}");
    }
    assert_eq!(read_table(kernel).await.len(), services.len(), "each is a service of its own");
}

/// Returns one service of each kind, with a description.
pub(crate) fn kinds_of_service() -> Vec<(&'static str, ServiceKey, ServiceSpec)> {
    let plain = service_spec("rr");
    let persistent =
        ServiceSpec { flags: ServiceSpec::PERSISTENT, timeout: 50, ..service_spec("wlc") };
    let v6 = ServiceSpec { netmask: 128, ..service_spec("rr") };
    vec![
        ("TCP", tcp_service("192.0.2.100:80"), plain.clone()),
        ("UDP on the same address and port", udp_service("192.0.2.100:80"), plain.clone()),
        ("SCTP", service_key(Protocol::Sctp, "192.0.2.100:80"), plain.clone()),
        ("another port", tcp_service("192.0.2.100:81"), plain.clone()),
        ("persistence", tcp_service("192.0.2.101:80"), persistent.clone()),
        (
            "persistence by network",
            tcp_service("192.0.2.101:81"),
            ServiceSpec { netmask: 0xffff_ff00, ..persistent.clone() },
        ),
        ("every port", tcp_service("192.0.2.101:0"), persistent.clone()),
        (
            "one-packet scheduling",
            udp_service("192.0.2.102:53"),
            ServiceSpec { flags: ServiceSpec::ONE_PACKET, ..plain.clone() },
        ),
        (
            "scheduler flags",
            tcp_service("192.0.2.103:443"),
            ServiceSpec { flags: 0x8 | 0x10, ..service_spec("mh") },
        ),
        (
            "a persistence engine",
            udp_service("192.0.2.104:5060"),
            ServiceSpec {
                flags: ServiceSpec::PERSISTENT | ServiceSpec::ONE_PACKET,
                timeout: 60,
                engine: Some("sip".into()),
                ..plain.clone()
            },
        ),
        ("a mark", ServiceKey::Mark { ipv6: false, mark: 7 }, plain),
        ("the same mark for IPv6", ServiceKey::Mark { ipv6: true, mark: 7 }, v6.clone()),
        (
            // The largest mark that ipvsadm 1.31 prints correctly. It prints larger ones as negative numbers.
            "a great mark",
            ServiceKey::Mark { ipv6: false, mark: i32::MAX.unsigned_abs() },
            persistent.clone(),
        ),
        ("IPv6", tcp_service("[2001:db8::100]:80"), v6.clone()),
        (
            "IPv6, persistence by network",
            udp_service("[2001:db8::100]:443"),
            ServiceSpec { netmask: 64, flags: ServiceSpec::PERSISTENT, timeout: 100, ..v6 },
        ),
    ]
}

async fn editing_a_service_replaces_all_settings<K: Kernel>(kernel: &mut K) {
    let key = tcp_service("192.0.2.100:80");
    let before = ServiceSpec {
        flags: ServiceSpec::PERSISTENT | 0x8,
        timeout: 300,
        netmask: 0xffff_ff00,
        ..service_spec("sh")
    };
    let real = socket_addr("198.51.100.1:80");
    perform_all(
        kernel,
        [
            TableAction::AddService(key, before),
            TableAction::AddDestination(key, real, dr_destination(3)),
        ],
    )
    .await;

    // An edit must clear the old flags as well as set new ones.
    let after = service_spec("wlc");
    perform_all(kernel, [TableAction::SetService(key, after.clone())]).await;
    let service = &read_table(kernel).await[&key];
    assert_eq!(service.spec, after);
    assert_eq!(
        service.destinations,
        BTreeMap::from([(real, dr_destination(3))]),
        "destinations stay"
    );
}

async fn destinations_are_added_edited_and_removed<K: Kernel>(kernel: &mut K) {
    let v4 = tcp_service("192.0.2.100:80");
    let v6 = tcp_service("[2001:db8::100]:80");
    let mark = ServiceKey::Mark { ipv6: false, mark: 7 };
    perform_all(
        kernel,
        [
            TableAction::AddService(v4, service_spec("wlc")),
            TableAction::AddService(v6, ServiceSpec { netmask: 128, ..service_spec("rr") }),
            TableAction::AddService(mark, service_spec("rr")),
        ],
    )
    .await;

    #[rustfmt::skip]
    let cases = [
        ("direct routing",        v4,   "198.51.100.1:80",    dr_destination(1)),
        ("weight 0: a drain",     v4,   "198.51.100.2:80",    dr_destination(0)),
        ("greatest weight",       v4,   "198.51.100.3:80",    dr_destination(i32::MAX.unsigned_abs())),
        ("thresholds",            v4,   "198.51.100.4:80",    Destination { upper: 1000, lower: 800, ..dr_destination(5) }),
        ("translation, port",     v4,   "198.51.100.5:8080",  Destination { method: Method::Masq, ..dr_destination(1) }),
        ("tunnel",                v4,   "198.51.100.6:80",    Destination { method: Method::Tunnel(Encapsulation::Ipip), ..dr_destination(1) }),
        ("tunnel of other family",v4,   "[2001:db8::6]:80",   Destination { method: Method::Tunnel(Encapsulation::Ipip), ..dr_destination(1) }),
        ("IPv6",                  v6,   "[2001:db8::1]:80",   dr_destination(2)),
        ("a mark's, port 0",      mark, "198.51.100.1:0",     dr_destination(2)),
    ];
    for (description, key, real, settings) in cases {
        perform_all(kernel, [TableAction::AddDestination(key, socket_addr(real), settings)]).await;
        assert_eq!(
            read_destinations(kernel, key).await[&socket_addr(real)],
            settings,
            "{description}"
        );
    }
    for (key, count) in [(v4, 7), (v6, 1), (mark, 1)] {
        assert_eq!(read_destinations(kernel, key).await.len(), count, "{key:?}");
    }

    let real = socket_addr("198.51.100.4:80");
    let edited = Destination { upper: 0, lower: 0, ..dr_destination(9) };
    perform_all(kernel, [TableAction::SetDestination(v4, real, edited)]).await;
    assert_eq!(read_destinations(kernel, v4).await[&real], edited, "edited whole");

    perform_all(kernel, [TableAction::RemoveDestination(v4, real)]).await;
    let remaining = read_destinations(kernel, v4).await;
    assert_eq!((remaining.len(), remaining.contains_key(&real)), (6, false));
}

async fn invalid_service_operations_fail_with_linux_errno<K: Kernel>(kernel: &mut K) {
    let key = tcp_service("192.0.2.100:80");
    let other = tcp_service("192.0.2.200:80");
    let v6 = tcp_service("[2001:db8::100]:80");
    perform_all(kernel, [TableAction::AddService(key, service_spec("rr"))]).await;
    let before = read_table(kernel).await;

    let engine = ServiceSpec { engine: Some("nosuch".into()), ..service_spec("rr") };
    let prefix = ServiceSpec { netmask: 129, ..service_spec("rr") };
    #[rustfmt::skip]
    let cases = [
        ("added twice",             TableAction::AddService(key, service_spec("wlc")),      Errno::EEXIST),
        ("edited, not there",       TableAction::SetService(other, service_spec("rr")),     Errno::ESRCH),
        ("removed, not there",      TableAction::RemoveService(other),              Errno::ESRCH),
        ("no such scheduler",       TableAction::AddService(other, service_spec("nosuch")), Errno::ENOENT),
        ("edited to no scheduler",  TableAction::SetService(key, service_spec("nosuch")),   Errno::ENOENT),
        ("no such engine",          TableAction::AddService(other, engine),         Errno::ENOENT),
        ("IPv6 prefix too long",    TableAction::AddService(v6, prefix.clone()),    Errno::EINVAL),
        ("IPv6 prefix of 0",        TableAction::AddService(v6, ServiceSpec { netmask: 0, ..prefix }), Errno::EINVAL),
    ];
    for (description, action, errno) in cases {
        assert_fails_with(description, kernel.perform(&action.into()).await, errno);
        assert_eq!(read_table(kernel).await, before, "{description}: a refusal changes nothing");
    }
}

async fn invalid_destination_operations_fail_with_linux_errno<K: Kernel>(kernel: &mut K) {
    let key = tcp_service("192.0.2.100:80");
    let unknown_service = tcp_service("192.0.2.200:80");
    let real = socket_addr("198.51.100.1:80");
    let other = socket_addr("198.51.100.2:80");
    let v6 = socket_addr("[2001:db8::1]:80");
    perform_all(
        kernel,
        [
            TableAction::AddService(key, service_spec("rr")),
            TableAction::AddDestination(key, real, dr_destination(1)),
        ],
    )
    .await;
    let before = read_table(kernel).await;

    let inverted_thresholds = Destination { upper: 5, lower: 10, ..dr_destination(1) };
    let excessive_weight = dr_destination(i32::MAX.unsigned_abs() + 1);
    #[rustfmt::skip]
    let cases = [
        ("added twice",                 TableAction::AddDestination(key, real, dr_destination(2)),      Errno::EEXIST),
        ("edited, not there",           TableAction::SetDestination(key, other, dr_destination(1)),     Errno::ENOENT),
        ("removed, not there",          TableAction::RemoveDestination(key, other),             Errno::ENOENT),
        ("added to no service",         TableAction::AddDestination(unknown_service, real, dr_destination(1)),  Errno::ESRCH),
        ("edited in no service",        TableAction::SetDestination(unknown_service, real, dr_destination(1)),  Errno::ESRCH),
        ("removed from no service",     TableAction::RemoveDestination(unknown_service, real),          Errno::ESRCH),
        ("thresholds the wrong way",    TableAction::AddDestination(key, other, inverted_thresholds),       Errno::ERANGE),
        ("edited to such thresholds",   TableAction::SetDestination(key, real, inverted_thresholds),        Errno::ERANGE),
        ("too heavy",                   TableAction::AddDestination(key, other, excessive_weight),         Errno::ERANGE),
        ("other family, not a tunnel",  TableAction::AddDestination(key, v6, dr_destination(1)),        Errno::EINVAL),
    ];
    for (description, action, errno) in cases {
        assert_fails_with(description, kernel.perform(&action.into()).await, errno);
        assert_eq!(read_table(kernel).await, before, "{description}: a refusal changes nothing");
    }
}

async fn removing_a_service_removes_its_destinations<K: Kernel>(kernel: &mut K) {
    let [key, other] = ["192.0.2.100:80", "192.0.2.100:81"].map(tcp_service);
    let real = socket_addr("198.51.100.1:80");
    for key in [key, other] {
        perform_all(
            kernel,
            [
                TableAction::AddService(key, service_spec("rr")),
                TableAction::AddDestination(key, real, dr_destination(1)),
            ],
        )
        .await;
    }
    perform_all(
        kernel,
        [TableAction::RemoveService(key), TableAction::AddService(key, service_spec("rr"))],
    )
    .await;
    assert_eq!(read_destinations(kernel, key).await, BTreeMap::new(), "nothing is left of before");
    assert_eq!(read_destinations(kernel, other).await.len(), 1, "another service keeps its own");
}

#[tokio::test]
async fn fake_kernel_without_ipvs_has_no_table_and_rejects_table_actions() {
    let mut kernel = FakeKernel::new(&[]).without_ipvs();
    assert_eq!(kernel.observe(&SCOPE()).await.unwrap().table, None);
    let error = kernel
        .perform(&TableAction::RemoveService(tcp_service("192.0.2.1:80")).into())
        .await
        .unwrap_err();
    assert_matches!(error, KernelError::IpvsMissing, "{error}");
}

/// Passes on any kernel: with IPVS there is a table, and without it the error is `IpvsMissing`.
#[test]
fn linux_table_is_absent_only_without_the_ip_vs_module() {
    namespace::run(|| async {
        let mut kernel = Linux::open().unwrap();
        let table = kernel.observe(&SCOPE()).await.unwrap().table;
        let operation =
            kernel.perform(&TableAction::RemoveService(tcp_service("192.0.2.1:80")).into()).await;
        match (table, operation) {
            (None, Err(KernelError::IpvsMissing)) => {}
            (Some(table), Err(error)) => {
                assert!(table.is_empty(), "a new namespace has no services");
                assert_eq!(error.errno(), Some(Errno::ESRCH), "{error}");
            }
            (table, operation) => panic!("{table:?} and {operation:?} contradict each other"),
        }
    });
}

#[tokio::test]
async fn fake_table_is_not_read_when_observation_scope_excludes_ipvs() {
    let observed = FakeKernel::new(&[]).observe(&Scope::default()).await.unwrap();
    assert_eq!(observed.table, None);
}

#[test]
fn ipvs_table_is_not_read_when_observation_scope_excludes_ipvs() {
    namespace::run(|| async {
        let observed = linux_with_ipvs().await.observe(&Scope::default()).await.unwrap();
        assert_eq!(observed.table, None);
    });
}

pub(crate) async fn read_table<K: Kernel>(kernel: &mut K) -> Table {
    kernel.observe(&SCOPE()).await.unwrap().table.expect("the table was asked for")
}

async fn read_destinations<K: Kernel>(
    kernel: &mut K,
    key: ServiceKey,
) -> BTreeMap<SocketAddr, Destination> {
    read_table(kernel).await.remove(&key).expect("the service is there").destinations
}

pub(crate) fn tcp_service(text: &str) -> ServiceKey {
    service_key(Protocol::Tcp, text)
}

fn udp_service(text: &str) -> ServiceKey {
    service_key(Protocol::Udp, text)
}

fn service_key(protocol: Protocol, text: &str) -> ServiceKey {
    let endpoint = socket_addr(text);
    ServiceKey::Address { protocol, address: endpoint.ip(), port: endpoint.port() }
}

/// Returns the settings of an IPv4 service without persistence.
pub(crate) fn service_spec(scheduler: &str) -> ServiceSpec {
    ServiceSpec {
        scheduler: scheduler.into(),
        flags: 0,
        timeout: 0,
        netmask: u32::MAX,
        engine: None,
    }
}

/// Returns a direct routing destination without thresholds.
pub(crate) fn dr_destination(weight: u32) -> Destination {
    Destination { weight, method: Method::Route, upper: 0, lower: 0 }
}
