//! Cross-checks with ipvsadm, an independent implementation: each side reads the table that the other wrote.

use std::process::Command;

use lvsmesh_core::kernel_diff::{Destination, Method, ServiceKey, ServiceSpec, TableAction};
use lvsmesh_core::model::{Encapsulation, TunnelChecksum};

use crate::ipvs::{
    dr_destination, kinds_of_service, linux_with_ipvs, read_table, service_spec, tcp_service,
};
use crate::{namespace, perform_all, socket_addr};

/// The table of [`reference_actions`], as `ipvsadm -Sn` of ipvsadm 1.31 prints it.
const SAVED_TABLE: &str = "\
-A -t 192.0.2.100:80 -s rr
-a -t 192.0.2.100:80 -r 198.51.100.1:80 -g -w 3
-a -t 192.0.2.100:80 -r 198.51.100.2:8080 -m -w 0
-a -t 192.0.2.100:80 -r 198.51.100.3:80 -i -w 1 --tun-type ipip
-A -t 192.0.2.100:81 -s rr
-A -t 192.0.2.101:0 -s wlc -p 50
-A -t 192.0.2.101:80 -s wlc -p 50
-A -t 192.0.2.101:81 -s wlc -p 50 -M 255.255.255.0
-A -t 192.0.2.103:443 -s mh -b mh-fallback,mh-port
-A -u 192.0.2.100:80 -s rr
-A -u 192.0.2.102:53 -s rr -o
-A -u 192.0.2.104:5060 -s rr -p 60 --pe sip -o
-A --sctp-service 192.0.2.100:80 -s rr
-A -t [2001:db8::100]:80 -s rr
-a -t [2001:db8::100]:80 -r [2001:db8::1]:80 -g -w 2
-A -u [2001:db8::100]:443 -s rr -p 100 -M 64
-A -f 7 -s rr
-a -f 7 -r 198.51.100.1:0 -g -w 2
-A -f 7 -6 -s rr
-A -f 2147483647 -s wlc -p 50
";

#[test]
fn ipvs_table_written_by_lvsmesh_is_read_by_ipvsadm() {
    namespace::run(|| async {
        let mut kernel = linux_with_ipvs().await;
        perform_all(&mut kernel, reference_actions()).await;
        assert_eq!(sorted_lines(&ipvsadm(&["-Sn"])), sorted_lines(SAVED_TABLE));
    });
}

#[test]
fn ipvs_table_written_by_ipvsadm_is_read_by_lvsmesh() {
    namespace::run(|| async {
        let mut kernel = linux_with_ipvs().await;
        perform_all(&mut kernel, reference_actions()).await;
        let written_by_us = read_table(&mut kernel).await;
        ipvsadm(&["-C"]);
        assert!(read_table(&mut kernel).await.is_empty(), "ipvsadm -C is seen");

        for line in SAVED_TABLE.lines() {
            ipvsadm(&line.split(' ').collect::<Vec<_>>());
        }
        assert_eq!(read_table(&mut kernel).await, written_by_us);
    });
}

#[test]
fn ipvs_thresholds_and_weights_are_listed_by_ipvsadm() {
    namespace::run(|| async {
        let mut kernel = linux_with_ipvs().await;
        let key = tcp_service("192.0.2.100:80");
        let limited = Destination { upper: 1000, lower: 800, ..dr_destination(5) };
        perform_all(
            &mut kernel,
            [
                TableAction::AddService(key, service_spec("wlc")),
                TableAction::AddDestination(key, socket_addr("198.51.100.1:80"), limited),
            ],
        )
        .await;
        // `-S` omits thresholds (ipvsadm 1.31), so check the listing instead.
        assert_eq!(
            ipvsadm(&["-Ln", "--thresholds"])
                .lines()
                .skip(3)
                .map(normalize_whitespace)
                .collect::<Vec<_>>(),
            ["TCP 192.0.2.100:80 wlc", "-> 198.51.100.1:80 1000 800 0 0"]
        );
        assert_eq!(
            ipvsadm(&["-Ln"]).lines().skip(3).map(normalize_whitespace).collect::<Vec<_>>(),
            ["TCP 192.0.2.100:80 wlc", "-> 198.51.100.1:80 Route 5 0 0"]
        );
    });
}

#[test]
fn ipvs_gue_and_gre_tunnels_written_by_ipvsadm_are_decoded() {
    namespace::run(|| async {
        ipvsadm(&["-A", "-t", "192.0.2.100:80", "-s", "rr"]);
        for line in [
            "-a -t 192.0.2.100:80 -r 198.51.100.1:80 -i --tun-type gue --tun-port 6080 --tun-remcsum",
            "-a -t 192.0.2.100:80 -r 198.51.100.2:80 -i --tun-type gre --tun-csum",
        ] {
            ipvsadm(&line.split(' ').collect::<Vec<_>>());
        }
        let mut kernel = linux_with_ipvs().await;
        let service = read_table(&mut kernel).await.remove(&tcp_service("192.0.2.100:80")).unwrap();
        let tunnel = |kind| Destination { method: Method::Tunnel(kind), ..dr_destination(1) };
        let gue = Encapsulation::Gue { port: 6080, checksum: TunnelChecksum::Remcsum };
        let gre = Encapsulation::Gre { checksum: TunnelChecksum::Csum };
        let expected = [
            (socket_addr("198.51.100.1:80"), tunnel(gue)),
            (socket_addr("198.51.100.2:80"), tunnel(gre)),
        ];
        assert_eq!(service.destinations, expected.into_iter().collect());
    });
}

/// Returns the actions that build [`SAVED_TABLE`].
fn reference_actions() -> Vec<TableAction> {
    let mut actions: Vec<TableAction> = kinds_of_service()
        .into_iter()
        .map(|(_, key, spec): (_, ServiceKey, ServiceSpec)| TableAction::AddService(key, spec))
        .collect();
    let v4 = tcp_service("192.0.2.100:80");
    let mark = ServiceKey::Mark { ipv6: false, mark: 7 };
    actions.extend([
        TableAction::AddDestination(v4, socket_addr("198.51.100.1:80"), dr_destination(3)),
        TableAction::AddDestination(
            v4,
            socket_addr("198.51.100.2:8080"),
            Destination { method: Method::Masq, ..dr_destination(0) },
        ),
        TableAction::AddDestination(
            v4,
            socket_addr("198.51.100.3:80"),
            Destination { method: Method::Tunnel(Encapsulation::Ipip), ..dr_destination(1) },
        ),
        TableAction::AddDestination(
            tcp_service("[2001:db8::100]:80"),
            socket_addr("[2001:db8::1]:80"),
            dr_destination(2),
        ),
        TableAction::AddDestination(mark, socket_addr("198.51.100.1:0"), dr_destination(2)),
    ]);
    actions
}

/// Runs ipvsadm in this thread's network namespace, which the child process inherits.
#[track_caller]
pub(crate) fn ipvsadm(arguments: &[&str]) -> String {
    let output = Command::new("ipvsadm").args(arguments).output().expect("ipvsadm is installed");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "ipvsadm {arguments:?}: {}: {errors}", output.status);
    String::from_utf8(output.stdout).expect("ipvsadm prints ASCII")
}

/// Returns the lines in sorted order. No information is lost, because each destination line names its service.
fn sorted_lines(text: &str) -> Vec<&str> {
    let mut lines: Vec<&str> = text.lines().map(str::trim_end).collect();
    lines.sort_unstable();
    lines
}

fn normalize_whitespace(line: &str) -> String {
    line.split_whitespace().collect::<Vec<_>>().join(" ")
}
