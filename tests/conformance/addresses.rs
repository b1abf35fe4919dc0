//! Addresses and sysctls.

use std::assert_matches;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::kernel_diff::{Action, Address, HostAction, Sysctl};
use lvsmesh_kernel::address::Addresses;
use lvsmesh_kernel::fake::FakeKernel;
use lvsmesh_kernel::vip_netlink_socket::{PreparedAddress, RouteSocket};
use lvsmesh_kernel::{Errno, Kernel, KernelError, Linux, Scope, sysctl};

use crate::{assert_fails_with, namespace, perform_all};

#[tokio::test]
async fn fake_addresses_are_added_listed_and_removed() {
    addresses_are_added_listed_and_removed(&mut FakeKernel::new(&[]), true).await;
}

#[test]
fn linux_addresses_are_added_listed_and_removed() {
    namespace::run(|| async {
        addresses_are_added_listed_and_removed(
            &mut Linux::open().unwrap(),
            crate::stores_address_marks(),
        )
        .await;
    });
}

/// The kernel refuses a new dump with `EBUSY` until the interrupted one has been read to its end.
#[test]
fn linux_interrupted_dump_of_addresses_is_repeated() {
    const COUNT: u32 = 2_000;
    let on_loopback = |number: u32| {
        let address = Ipv4Addr::from_bits(Ipv4Addr::new(198, 18, 0, 0).to_bits() + number);
        PreparedAddress::new(1, address, Duration::from_hours(1))
    };
    namespace::run(move || async move {
        let mut socket = RouteSocket::open().unwrap();
        (1..=COUNT).for_each(|number| socket.claim(&mut on_loopback(number)).unwrap());
        let addresses = Arc::new(Addresses::open().unwrap());
        let permanent = addresses.addresses().await.unwrap();
        assert!(permanent.len() > COUNT as usize);

        // As in the agent, the caller is a task, which can run before the connection has read the whole dump.
        let (caller, expected) = (Arc::clone(&addresses), permanent.clone());
        let listing = tokio::spawn(async move {
            for _ in 0..3 {
                match caller.addresses().await {
                    Ok(listed) => assert!(listed.is_superset(&expected)),
                    Err(error) => {
                        assert_matches!(error, KernelError::Unsteady { .. });
                    }
                }
            }
        });
        let listing_state = listing.abort_handle();
        let interrupter = tokio::task::spawn_blocking(move || {
            let mut address = on_loopback(COUNT + 1);
            while !listing_state.is_finished() {
                socket.claim(&mut address).unwrap();
                socket.release(&mut address).unwrap();
            }
        });
        listing.await.unwrap();
        interrupter.await.unwrap();
        assert_eq!(addresses.addresses().await.unwrap(), permanent);
    });
}

async fn addresses_are_added_listed_and_removed<K: Kernel>(kernel: &mut K, marked: bool) {
    for (text, prefix) in [("192.0.2.100", 32), ("2001:db8::100", 128)] {
        let address: IpAddr = text.parse().unwrap();
        let expected = Address { interface: "lo".into(), address, prefix, marked };
        let before = observed_addresses(kernel).await;

        perform_all(kernel, [add_address("lo", address)]).await;
        let with_address: BTreeSet<_> = before.iter().cloned().chain([expected]).collect();
        assert_eq!(
            observed_addresses(kernel).await,
            with_address,
            "{text}: added, with our mark, and nothing else"
        );

        assert_fails_with(
            "added twice",
            kernel.perform(&add_address("lo", address)).await,
            Errno::EEXIST,
        );
        assert_eq!(
            observed_addresses(kernel).await,
            with_address,
            "{text}: a refusal changes nothing"
        );

        perform_all(kernel, [remove_address("lo", address)]).await;
        assert_eq!(observed_addresses(kernel).await, before, "{text}: removed, and nothing else");

        let again = kernel.perform(&remove_address("lo", address)).await;
        assert_fails_with("removed twice", again, Errno::EADDRNOTAVAIL);
    }
}

#[test]
fn linux_addresses_have_the_current_name_of_their_interface() {
    namespace::run(|| async {
        let mut kernel = Linux::open().unwrap();
        let mut name_after = async |commands: &str| {
            let status = std::process::Command::new("sh").args(["-ec", commands]).status();
            assert!(status.unwrap().success(), "{commands}");
            let mut addresses = observed_addresses(&mut kernel).await.into_iter();
            addresses.find(|it| it.address == IpAddr::from([192, 0, 2, 7])).map(|it| it.interface)
        };
        let labelled =
            "ip link add one index 70 type bridge; ip address add 192.0.2.7/24 dev one label one:x";
        assert_eq!(name_after(labelled).await.unwrap(), "one");
        assert_eq!(name_after("ip link set one name two").await.unwrap(), "two");
        let latin_1 = r"ip address flush dev two; name=$(printf 'caf\351'); ip link set two name $name; ip address add 2001:db8::7/64 dev $name";
        assert_eq!(name_after(latin_1).await, None);
        assert!(
            observed_addresses(&mut kernel).await.iter().any(|it| it.interface == "(index 70)")
        );
    });
}

#[tokio::test]
async fn fake_missing_interface_is_named_in_the_error() {
    missing_interface_is_named_in_the_error(&mut FakeKernel::new(&[])).await;
}

#[test]
fn linux_missing_interface_is_named_in_the_error() {
    namespace::run(|| async {
        missing_interface_is_named_in_the_error(&mut Linux::open().unwrap()).await;
    });
}

async fn missing_interface_is_named_in_the_error<K: Kernel>(kernel: &mut K) {
    let address = "192.0.2.100".parse().unwrap();
    for action in [add_address("nosuch0", address), remove_address("nosuch0", address)] {
        let error = kernel.perform(&action).await.unwrap_err();
        assert_eq!(error.errno(), Some(Errno::ENODEV), "{action:?}");
        assert!(error.to_string().ends_with("address 192.0.2.100 on nosuch0"), "{error}");
    }
}

#[tokio::test]
async fn fake_sysctls_are_set_and_read_back() {
    sysctls_are_set_and_read_back(&mut FakeKernel::new(&[])).await;
}

#[test]
fn linux_sysctls_are_set_and_read_back() {
    namespace::run(|| async {
        sysctls_are_set_and_read_back(&mut Linux::open().unwrap()).await;
    });
}

async fn sysctls_are_set_and_read_back<K: Kernel>(kernel: &mut K) {
    let ignore = sysctl::interface("lo", "arp_ignore").unwrap();
    let announce = sysctl::interface("all", "arp_announce").unwrap();
    let missing = sysctl::interface("nosuch0", "arp_ignore").unwrap();
    let scope = Scope {
        sysctls: [&ignore, &announce, &missing].into_iter().cloned().collect(),
        ..Scope::default()
    };

    perform_all(kernel, [set_sysctl(&ignore, 0), set_sysctl(&announce, 0)]).await;
    perform_all(kernel, [set_sysctl(&ignore, 1), set_sysctl(&announce, 2)]).await;
    let values = kernel.observe(&scope).await.unwrap().sysctls;
    let expected = [(ignore.clone(), 1), (announce, 2)].into_iter().collect();
    assert_eq!(values, expected, "the one that does not exist is absent");

    assert_fails_with(
        "no such interface",
        kernel.perform(&set_sysctl(&missing, 1)).await,
        Errno::ENOENT,
    );

    let narrow_scope =
        Scope { sysctls: [ignore.clone()].into_iter().collect(), ..Scope::default() };
    let values = kernel.observe(&narrow_scope).await.unwrap().sysctls;
    assert_eq!(values, [(ignore, 1)].into_iter().collect(), "nothing that was not asked for");
}

#[tokio::test]
async fn fake_injected_fault_fails_only_the_selected_operation() {
    let kernel = FakeKernel::new(&[]);
    let mut agent = kernel.clone();
    let [first, second] =
        ["192.0.2.1", "192.0.2.2"].map(|text| add_address("lo", text.parse().unwrap()));

    kernel.fail(2, Errno::EPERM);
    perform_all(&mut agent, [first.clone()]).await;
    assert_fails_with("the second", agent.perform(&second).await, Errno::EPERM);
    assert_eq!(kernel.state().performed, [first], "a failed operation changed nothing");
    perform_all(&mut agent, [second]).await;
}

async fn observed_addresses<K: Kernel>(kernel: &mut K) -> BTreeSet<Address> {
    kernel.observe(&Scope::default()).await.unwrap().addresses
}

fn add_address(interface: &str, address: IpAddr) -> Action {
    HostAction::AddAddress { interface: interface.into(), address }.into()
}

fn remove_address(interface: &str, address: IpAddr) -> Action {
    HostAction::RemoveAddress { interface: interface.into(), address }.into()
}

fn set_sysctl(name: &Sysctl, value: i64) -> Action {
    HostAction::SetSysctl { name: name.clone(), value }.into()
}
