//! A real server whose interface belongs to systemd-networkd or NetworkManager.

use std::time::Duration;

use lvsmesh_tests::managers::{Addressing, ManagedRealServer, Manager, Operation, Setup};
use lvsmesh_tests::timing;

/// In an emulated machine, this is virtual time.
const MAX_DOWNTIME: Duration = Duration::from_millis(2500);

/// Prints whatever lvsmesh has set up on a real server.
const LIST_OBJECTS: &str = "ip -o address show to 192.168.3.100; ip rule show priority 7400; \
    ip route show table all proto 76; ip -o link | grep lvs- || true";

fn assert_real_server_keeps_serving(manager: Manager) {
    let fleet =
        ManagedRealServer::start(Setup { manager, addressing: Addressing::Dhcp, release: 12 });
    for operation in manager.operations(Addressing::Dhcp) {
        let downtime = fleet.measure(operation);
        timing::log_line(&format!("{operation:?}: {downtime:?}"));
        assert!(downtime.after_link < MAX_DOWNTIME, "{operation:?}");
    }

    assert_ne!(fleet.machine().run_ok(LIST_OBJECTS), "");
    fleet.remove_services();
    fleet.machine().retry_until_ok(&format!(r#"test -z "$({LIST_OBJECTS})""#));
    // Without the agent, nothing would remove what the manager puts back.
    fleet.machine().run_ok("systemctl stop lvs-agent");
    for operation in manager.operations(Addressing::Dhcp) {
        let Operation::Run(script) = operation else { continue };
        fleet.machine().run_ok(script);
        fleet.machine().retry_until_ok("ip route | grep default");
        assert_eq!(fleet.machine().run_ok(LIST_OBJECTS), "", "{script}");
    }
}

#[test]
fn networkd_interrupts_a_real_server_only_briefly() {
    assert_real_server_keeps_serving(Manager::Networkd);
}

#[test]
fn network_manager_interrupts_a_real_server_only_briefly() {
    assert_real_server_keeps_serving(Manager::NetworkManager);
}
