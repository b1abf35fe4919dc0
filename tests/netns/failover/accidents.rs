//! After each fault that keepalived survives, new clients are served, and no request is answered twice.

use std::time::Duration;

use lvsmesh_tests::accidents::ACCIDENTS;
use lvsmesh_tests::cluster::{Cluster, Software};
use lvsmesh_tests::timing;

fn assert_survives(name: &str) {
    let accident = ACCIDENTS.iter().find(|accident| accident.name == name).expect("it is listed");
    let policy = if accident.keeps_quorum { "strict" } else { "vrrp-fallback" };
    let mut cluster = Cluster::new(Software::Lvsmesh(policy), timing::profile());
    let _capture = cluster.lab.start_capture();
    let clients = accident.set_up(&mut cluster);
    (accident.inject_fault)(&mut cluster);
    clients.wait_until_served_by(accident.expected_holder);
    // Longer than a lease, and longer than a move to a higher-ranked director takes.
    timing::assert_no_fault_for("the VIP stays", Duration::from_secs(4), || {
        clients.last_responder().filter(|by| by != accident.expected_holder)
    });
    clients.wait_until_served_by(accident.expected_holder);
    assert_eq!(accident.status_mismatch(&cluster, &clients), None);
    if cluster.agents.len() > 2 {
        // A member's adverts come from an address that no configuration lists.
        let logged = cluster.agents[accident.expected_holder].read_log();
        assert!(!logged.contains("VRRP advert from outside the fleet"), "{logged}");
    }
}

macro_rules! accidents {
    ($($name:ident),+ $(,)?) => {
        $(#[test] fn $name() { assert_survives(stringify!($name)); })+

        #[test]
        fn each_accident_has_a_test() {
            let all: Vec<&str> = ACCIDENTS.iter().map(|accident| accident.name).collect();
            assert_eq!(all, [$(stringify!($name)),+]);
        }
    };
}

accidents![
    the_holder_dies,
    the_holder_is_cut_off_behind_a_live_carrier,
    the_holder_can_receive_but_not_send,
    the_standby_is_cut_off,
    the_gateway_dies,
    the_other_network_is_down_everywhere,
    the_holder_dies_and_the_standby_lacks_the_other_network,
    the_holder_loses_its_address_on_one_network,
    the_holder_dies_and_all_disks_are_full,
    the_holder_dies_and_the_other_disks_are_slow,
    the_holder_is_cut_off_and_its_disk_is_frozen,
    the_holder_dies_and_the_standbys_clock_was_a_year_ahead,
    the_holder_dies_and_the_standbys_clock_is_years_behind,
    the_holder_dies_and_the_standbys_log_is_blocked,
    the_holder_dies_and_the_standbys_interface_has_another_name_and_a_label,
    the_holder_dies_some_time_after_the_witness,
    the_management_switch_fails,
    the_management_switch_fails_and_then_the_holder_dies,
    the_holder_of_a_pair_dies,
    the_holder_of_a_pair_loses_two_networks_and_then_dies,
    the_last_director_of_a_pair_loses_a_link_for_three_seconds,
    the_last_director_of_a_pair_crashes_right_after_a_change,
    the_holder_of_a_pair_loses_one_network_and_its_disk_is_frozen,
    the_holder_of_a_pair_is_stopped,
    the_standby_of_a_pair_is_stopped,
];
