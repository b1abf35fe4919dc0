//! Firewall marks: one IPVS service handles all ports that the director marks.

use lvsmesh_core::kernel_diff::ServiceKey;
use lvsmesh_core::model::Scheduler;
use lvsmesh_tests::Lab;

use super::site::{ForwardingVariant, Site};
use super::{Connections, IpVersion};

const PORTS: [u16; 4] = [80, 8080, 80, 8080];

fn assert_one_service_handles_all_ports(version: IpVersion) {
    Lab::require_ipvs();
    let mut site = Site::new(ForwardingVariant::new("dr", version, version));
    let before = site.observe_all();
    site.use_firewall_mark();
    site.deploy_service(Scheduler::Rr, [1, 1]);
    let director = site.observe_all().remove(0);
    let keys: Vec<_> = director.table.expect("it is a director").into_keys().collect();
    assert_eq!(keys, [ServiceKey::Mark { ipv6: version.is_v6(), mark: 7 }]);
    // Round robin continues across ports. With a service for each port, it would restart for each.
    let answers =
        site.connect_to_ports(&PORTS, Connections::Close).unwrap_or_else(|error| panic!("{error}"));
    assert!(answers.windows(2).all(|pair| pair[0] != pair[1]), "{answers:?}");
    site.tear_down();
    assert_eq!(site.observe_all(), before, "the machines are as they were");
}

#[test]
fn v4_ports_with_one_fwmark_share_one_ipvs_service() {
    assert_one_service_handles_all_ports(IpVersion::V4);
}

#[test]
fn v6_ports_with_one_fwmark_share_one_ipvs_service() {
    assert_one_service_handles_all_ports(IpVersion::V6);
}
