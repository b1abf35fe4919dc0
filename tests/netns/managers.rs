//! Directors whose interface belongs to systemd-networkd or NetworkManager.

use std::time::Duration;

use lvsmesh_tests::concurrency::Limit;
use lvsmesh_tests::managers::{Addressing, ManagedDirectors, Manager, Setup};
use lvsmesh_tests::{eventually, scaled, timing};

/// Tells a repair that an event triggers from the periodic check, which can take 5 s.
const MAX_DOWNTIME: Duration = Duration::from_millis(2500);

/// Each test boots three machines, and restarts their services.
static SITES: Limit = Limit::new(1);

fn assert_directors_keep_serving(manager: Manager, addressing: Addressing, release: u8) {
    let _permit = SITES.acquire();
    let fleet = ManagedDirectors::start(Setup { manager, addressing, release });
    for operation in manager.operations(addressing) {
        let perform_on = |role: &str, names: &[&str]| {
            let downtime = fleet.measure(names, operation);
            timing::log_line(&format!("{operation:?} on {role}: {downtime:?}"));
            assert!(downtime.after_link < scaled(MAX_DOWNTIME), "{operation:?} on {role}");
        };
        let (holder, standby) = fleet.holder_and_standby();
        perform_on("the holder", &[holder]);
        // The manager has now seen the VIPs. It must neither keep them nor put them back.
        if fleet.holder_and_standby().0 == holder {
            fleet.machine(holder).fail_over_to(standby);
        }
        let (holder, standby) = (standby, holder);
        eventually("the old holder has released everything", Duration::from_secs(20), || {
            fleet.holder_objects(standby).is_empty().then_some(())
        });
        perform_on("the standby", &[standby]);
        assert_eq!(fleet.holder_and_standby(), (holder, standby), "{operation:?}");
        assert_eq!(fleet.holder_objects(standby), "", "{operation:?}");
        assert_eq!(fleet.holder_objects(holder).lines().count(), 5, "{operation:?}");
        // As a configuration management tool does. Neither director can then take over from the other.
        perform_on("both", &[holder, standby]);
    }
    assert!(!fleet.has_dhcp_from_virtual_mac());
}

#[test]
fn debian_12_networkd_with_dhcp() {
    assert_directors_keep_serving(Manager::Networkd, Addressing::Dhcp, 12);
}

#[test]
fn debian_12_network_manager_with_dhcp() {
    assert_directors_keep_serving(Manager::NetworkManager, Addressing::Dhcp, 12);
}

#[test]
fn debian_12_networkd_with_static_addresses() {
    assert_directors_keep_serving(Manager::Networkd, Addressing::Static, 12);
}

#[test]
fn debian_12_network_manager_with_static_addresses() {
    assert_directors_keep_serving(Manager::NetworkManager, Addressing::Static, 12);
}

#[test]
fn debian_13_networkd_with_dhcp() {
    assert_directors_keep_serving(Manager::Networkd, Addressing::Dhcp, 13);
}

#[test]
fn debian_13_network_manager_with_dhcp() {
    assert_directors_keep_serving(Manager::NetworkManager, Addressing::Dhcp, 13);
}
