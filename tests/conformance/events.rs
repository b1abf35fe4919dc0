//! Netlink events for links and addresses, and the socket with which the lease thread changes addresses.

use std::future::Future;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use lvsmesh_core::kernel_diff::{Address, HostAction};
use lvsmesh_kernel::address::{Addresses, Event, Events};
use lvsmesh_kernel::offload::{LRO, devices_with_feature};
use lvsmesh_kernel::vip_netlink_socket::{PreparedAddress, RouteSocket};
use lvsmesh_kernel::{Errno, Kernel, Linux, Scope};
use rtnetlink::LinkVeth;

use crate::{namespace, perform_all};

const LO_INDEX: u32 = 1;
const VIP: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 100);
const VIP_V6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 0x100);
const LIFETIME: Duration = Duration::from_secs(2);

#[test]
fn linux_claimed_address_is_marked_and_global_until_released() {
    namespace::run(|| async {
        let mut kernel = Linux::open().unwrap();
        let mut socket = RouteSocket::open().unwrap();
        for (address, prefix) in [(IpAddr::from(VIP), 32), (IpAddr::from(VIP_V6), 128)] {
            let mut vip = PreparedAddress::new(LO_INDEX, address, LIFETIME);
            let marked = crate::stores_address_marks();
            let expected = Address { interface: "lo".into(), address, prefix, marked };

            for claim in ["first", "renewed"] {
                assert_eq!(socket.claim(&mut vip), Ok(()), "{address}, {claim}");
                assert!(
                    observed_addresses(&mut kernel).await.contains(&expected),
                    "{address}, {claim}"
                );
            }
            for release in ["first", "again"] {
                assert_eq!(socket.release(&mut vip), Ok(()), "{address}, {release}");
                assert!(
                    !observed_addresses(&mut kernel).await.contains(&expected),
                    "{address}, {release}"
                );
            }
        }
    });
}

#[test]
fn linux_claimed_address_expires_without_renewal() {
    namespace::run(|| async {
        for address in [IpAddr::from(VIP), IpAddr::from(VIP_V6)] {
            let mut events = Events::subscribe().unwrap();
            let mut vip = PreparedAddress::new(LO_INDEX, address, Duration::from_millis(1));
            RouteSocket::open().unwrap().claim(&mut vip).unwrap();

            let interface = "lo".to_owned();
            let added = Event::Address { interface: interface.clone(), address };
            assert_eq!(with_timeout(events.next()).await.unwrap(), added);
            let gone = Event::AddressGone { interface, address };
            assert_eq!(with_timeout(events.next()).await.unwrap(), gone);
        }
    });
}

#[test]
fn linux_claim_on_missing_interface_fails_but_release_succeeds() {
    namespace::run(|| async {
        let mut socket = RouteSocket::open().unwrap();
        let mut vip = PreparedAddress::new(9999, VIP, LIFETIME);
        assert_eq!(socket.claim(&mut vip), Err(Errno::ENODEV));
        assert_eq!(socket.release(&mut vip), Ok(()));
    });
}

#[test]
fn linux_address_and_link_events_carry_the_interface_name() {
    namespace::run(|| async {
        let mut events = Events::subscribe().unwrap();
        let mut kernel = Linux::open().unwrap();
        let address: IpAddr = "2001:db8::100".parse().unwrap();
        let interface = "lo".to_owned();
        let add = HostAction::AddAddress { interface: interface.clone(), address };
        let remove = HostAction::RemoveAddress { interface: interface.clone(), address };
        // Wait for each event in turn. The kernel reports a new IPv6 address from a work queue (`addrconf_dad_work`),
        // and never reports one that was removed before the work ran.
        perform_all(&mut kernel, [add]).await;
        let received = with_timeout(events.next()).await.unwrap();
        assert_eq!(received, Event::Address { interface: interface.clone(), address });
        perform_all(&mut kernel, [remove]).await;
        let received = with_timeout(events.next()).await.unwrap();
        assert_eq!(received, Event::AddressGone { interface, address });

        let (connection, handle, _) = rtnetlink::new_connection().unwrap();
        let connection = tokio::spawn(connection);
        handle.link().add(LinkVeth::new("near", "far").build()).execute().await.unwrap();
        let links = Addresses::open().unwrap().links().await.unwrap();
        let near = links["near"].clone();
        assert!(!near.up && !near.usable() && near.mac.is_some(), "{near:?}");
        wait_for_event(&mut events, |event| *event == Event::Link(near.clone())).await;

        for name in ["near", "far"] {
            let up = rtnetlink::LinkUnspec::new_with_ifindex(links[name].index).up().build();
            handle.link().set(up).execute().await.unwrap();
        }
        wait_for_event(
            &mut events,
            |event| matches!(event, Event::Link(link) if link.name == "near" && link.usable()),
        )
        .await;
        let links = Addresses::open().unwrap().links().await.unwrap();
        assert!(links["near"].usable() && links["lo"].usable(), "{links:?}");

        handle.link().del_ifindex(near.index).execute().await.unwrap();
        let gone = Event::LinkGone { interface: "near".into() };
        wait_for_event(&mut events, |event| *event == gone).await;
        connection.abort();
    });
}

#[test]
fn linux_event_overflow_is_reported_as_resync() {
    namespace::run(|| async {
        let mut events = Events::subscribe().unwrap();
        let mut socket = RouteSocket::open().unwrap();
        let mut vip = PreparedAddress::new(LO_INDEX, VIP, LIFETIME);
        // Overflow the unread socket: its buffer is 2 MiB in the kernel's accounting, where a message counts as at
        // least 512 bytes.
        for _ in 0..4_000 {
            socket.claim(&mut vip).unwrap();
            socket.release(&mut vip).unwrap();
        }
        wait_for_event(&mut events, |event| *event == Event::Resync).await;

        // Events are still delivered after the overflow.
        let last: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 200);
        socket.claim(&mut PreparedAddress::new(LO_INDEX, last, LIFETIME)).unwrap();
        let expected = Event::Address { interface: "lo".into(), address: last.into() };
        wait_for_event(&mut events, |event| *event == expected).await;
    });
}

/// Reads events until one satisfies `predicate`.
async fn wait_for_event(events: &mut Events, predicate: impl Fn(&Event) -> bool) {
    with_timeout(async {
        loop {
            if predicate(&events.next().await.unwrap()) {
                return;
            }
        }
    })
    .await;
}

async fn with_timeout<T>(future: impl Future<Output = T>) -> T {
    let timeout = Duration::from_secs(60);
    tokio::time::timeout(timeout, future).await.expect("the kernel tells within a minute")
}

async fn observed_addresses(kernel: &mut Linux) -> std::collections::BTreeSet<Address> {
    kernel.observe(&Scope::default()).await.unwrap().addresses
}

#[test]
fn linux_offload_features_are_read_from_the_device_below_an_interface() {
    namespace::run(|| async {
        let script =
            "ip link add near type veth peer name far; ip link add upper link near type macvlan";
        assert!(std::process::Command::new("sh").args(["-ec", script]).status().unwrap().success());
        let interfaces = ["upper".to_owned()].into();
        let with_checksums = devices_with_feature(&interfaces, "rx-checksum").await.unwrap();
        assert_eq!(with_checksums, ["near".to_owned()].into());
        assert_eq!(devices_with_feature(&interfaces, LRO).await.unwrap().len(), 0);
    });
}
