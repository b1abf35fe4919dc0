//! The instance and address tables of `lvsctl snmp`, through Debian's snmpd.

use lvsmesh_tests::document::{LVS_1, LVS_2};
use lvsmesh_tests::snmp::{BACKUP, FAULT, MASTER, Pair, STATE, VERSION};

const MORE_INSTANCES: &str = "
vrrp_instance SECOND {
    state STATE
    interface eth0
    virtual_router_id 52
    priority PRIORITY
    version 3
    advert_int 0.5
    virtual_ipaddress {
        192.168.3.110/24 label eth0:1
    }
}
";

const EXCLUDED: &str = "virtual_ipaddress_excluded {\n192.168.3.111\n}\nauthentication {";

/// `vrrpInstanceState` of the second instance.
const SECOND_STATE: &str = "2.3.1.4.2";

#[test]
fn instances_and_addresses_are_keepaliveds_and_a_dead_agent_is_a_fault() {
    let mut pair = Pair::start(|config| {
        let instance = config.split("virtual_server").next().unwrap();
        let (state, priority) =
            if instance.contains("state MASTER") { ("MASTER", "100") } else { ("BACKUP", "99") };
        instance.replace("authentication {", EXCLUDED)
            + &MORE_INSTANCES.replace("STATE", state).replace("PRIORITY", priority)
    });
    // As on many HAProxy hosts. Each machine must still recognize its own address.
    for (name, _) in [LVS_1, LVS_2] {
        pair.fleet.lab.run_on(name, "echo 1 >/proc/sys/net/ipv4/ip_nonlocal_bind");
    }
    let both = |state| [(VERSION, "Keepalived"), (STATE, state), (SECOND_STATE, state)];
    let [master, backup] = [0, 1].map(|director| pair.start_keepalived(director));
    let before = [pair.wait_for(0, &both(MASTER)), pair.wait_for(1, &both(BACKUP))];
    master.stop();
    let after = pair.wait_for(1, &both(MASTER));
    backup.stop();

    pair.import();
    pair.wait_for_agreement(0, &before[0]);
    pair.wait_for_agreement(1, &before[1]);
    let refusal = pair.snmpd[0].request("snmpset", ".2.3.1.7.1", &["i", "1"]);
    assert!(refusal.contains("notWritable"), "{refusal}");

    // The other agent answers for the dead one, and says that it is the master itself.
    pair.fleet.kill(LVS_1.0);
    pair.wait_for_agreement(1, &after);
    pair.wait_for(0, &[(STATE, FAULT), (VERSION, "the agent of lvs-1 is unreachable")]);
    pair.fleet.kill(LVS_2.0);
    pair.wait_for(1, &[(STATE, FAULT), (VERSION, "cannot reach")]);

    // keepalived takes the subtree back from a running `lvsctl snmp`.
    let keepalived = pair.start_keepalived(1);
    assert!(pair.wait_for(1, &both(MASTER)).keys().eq(after.keys()));
    keepalived.stop();
    pair.fleet.agent_mut(LVS_2.0).start();
    pair.wait_for_agreement(1, &after);
}
