//! Files that describe the same setup with other names or in another order.

use super::*;

fn second_mapping(imported: &Import) -> String {
    let pairs =
        imported.agents[1].1.interfaces.iter().map(|(name, local)| format!("{name}={local}"));
    Vec::from_iter(pairs).join(" ")
}

#[test]
fn instances_are_matched_by_vrid_and_addresses() {
    let renamed = INSTANCE_CONF.replace(" V ", " W ").replace("eth0", "eth1");
    let elsewhere = |text: &str| text.replace("10.0.0", "10.0.1");
    for (first, second, expected) in [
        (INSTANCE_CONF.to_owned(), renamed.clone(), "eth0=eth1"),
        (
            elsewhere(&renamed) + INSTANCE_CONF,
            elsewhere(INSTANCE_CONF) + &renamed,
            "eth0=eth1 eth1=eth0",
        ),
    ] {
        let imported = import_two(&first, &second);
        assert!(passes_strict(&imported), "{}", imported.report.text());
        assert!(imported.document.vips.iter().all(|vip| vip.directors.is_empty()));
        assert_eq!(second_mapping(&imported), expected);
    }
}

#[test]
fn every_interface_name_is_mapped() {
    let routing =
        "virtual_routes {\n 10.9.0.0/16 dev eth2\n }\n virtual_rules {\n iif eth3 table 9\n }";
    let text = "global_defs {\n lvs_sync_daemon eth4 V\n}\n".to_owned()
        + &instance_with(routing).replace("10.0.0.2", "10.0.0.2 dev eth1");
    let imported = import_two(&text, &text.replace("eth", "ens"));
    assert_eq!(second_mapping(&imported), "eth0=ens0 eth1=ens1 eth2=ens2 eth3=ens3 eth4=ens4");
    assert!(!imported.report.text().contains("differ from"), "{}", imported.report.text());
}

#[test]
fn name_that_cannot_be_mapped_is_a_difference() {
    let split = INSTANCE_CONF.replace("10.0.0.2", "10.0.0.2 dev eth1");
    let with_virtual_mac = split.replace("nopreempt", "use_vmac");
    for (first, second, expected) in [
        (INSTANCE_CONF, split.as_str(), "it is eth0 elsewhere"),
        (&with_virtual_mac, INSTANCE_CONF, "the same VRID"),
        (&split, &split.replace("eth1", "eth1:0"), "does not accept"),
    ] {
        let imported = import_two(first, second);
        assert!(imported.report.text().contains(expected), "{}", imported.report.text());
        assert_eq!(second_mapping(&imported), "");
    }
}

#[test]
fn server_order_matters_only_to_schedulers_that_depend_on_it() {
    for (scheduler, weight, differs) in
        [("wlc", 1, false), ("sh", 2, true), ("fo", 1, true), ("fo", 2, false)]
    {
        let one = format!("real_server 10.0.0.4 25 {{\n weight {weight}\n TCP_CHECK {{\n }}\n}}\n");
        let other = "real_server 10.0.0.5 25 {\n PING_CHECK {\n }\n}\n";
        let conf = |first: &str, second: &str| {
            instance_with("") + &service_conf(&format!("lb_algo {scheduler}\n{first}{second}"), "")
        };
        let imported = import_two(&conf(&one, other), &conf(other, &one));
        assert_eq!(passes_strict(&imported), !differs, "{}", imported.report.text());
    }
}
