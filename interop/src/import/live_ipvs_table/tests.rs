use lvsmesh_core::document::faults;

use super::*;
use crate::export::ipvsadm;

fn sample_destination(address: &str, method: u32, weight: u32) -> v1::IpvsDestination {
    v1::IpvsDestination { address: address.into(), port: 80, method, weight, ..Default::default() }
}

fn sample_service(protocol: u32, destinations: Vec<v1::IpvsDestination>) -> v1::IpvsService {
    v1::IpvsService {
        protocol,
        address: "192.168.3.100".into(),
        port: 80,
        scheduler: "wlc".into(),
        flags: ServiceSpec::PERSISTENT,
        timeout: 50,
        netmask: u32::MAX,
        destinations,
        ..Default::default()
    }
}

fn sample_settings() -> ImportSettings {
    ImportSettings {
        fleet: "f".into(),
        interface: Some("eth0".into()),
        vrid: Some(51),
        ..Default::default()
    }
}

#[test]
fn imported_live_table_is_exported_as_the_same_rules() {
    let tunnelled = v1::IpvsDestination {
        tunnel_type: 1,
        tunnel_port: 6080,
        tunnel_flags: 1,
        upper_threshold: 9,
        ..sample_destination("192.168.3.3", 2, 1)
    };
    let table = v1::ListIpvsResponse {
        node: "lvs-1".into(),
        services: vec![
            sample_service(
                6,
                vec![
                    sample_destination("192.168.3.3", 3, 3),
                    sample_destination("192.168.3.102", 3, 0),
                ],
            ),
            sample_service(17, vec![tunnelled]),
        ],
        ..Default::default()
    };
    let imported = import(&table, &sample_settings());
    assert_eq!(faults(&imported.document), []);
    assert_eq!(
        ipvsadm::export(&imported.document).text,
        "-A -t 192.168.3.100:80 -s wlc -p 50\n-a -t 192.168.3.100:80 -r 192.168.3.3:80 -g -w 3\n\
         -a -t 192.168.3.100:80 -r 192.168.3.102:80 -g -w 0\n-A -u 192.168.3.100:80 -s wlc -p 50\n\
         -a -u 192.168.3.100:80 -r 192.168.3.3:80 -i -w 1 --tun-type gue --tun-port 6080 --tun-csum -x 9\n"
    );
    let text = imported.report.text();
    assert!(text.contains("lvs-1:5  taken          -a -u 192.168.3.100:80"), "{text}");
    assert!(text.contains("standby's own connections"), "{text}");
    assert_eq!(imported.document.vips[0].vrrp.vrid, 51);
}

#[test]
fn unknown_protocol_and_forwarding_method_are_reported() {
    let mut unknown_protocol = sample_service(47, vec![]);
    unknown_protocol.scheduler = "rr".into();
    let local = sample_service(
        6,
        vec![sample_destination("192.168.3.3", 1, 1), sample_destination("192.168.3.4", 3, 1)],
    );
    let table = v1::ListIpvsResponse {
        node: "lvs-1".into(),
        services: vec![unknown_protocol, local],
        ..Default::default()
    };
    let report = import(&table, &sample_settings()).report;
    assert_eq!(report.errors.len(), 1, "only one service is lost: {:?}", report.errors);
    let text = report.text();
    assert!(text.contains("unknown protocol 47"), "{text}");
    assert!(text.contains("unknown forwarding method local"), "{text}");
}
