//! Compares listings with the output of ipvsadm 1.31 on Linux 6.1 (Debian 12) for the same table.

use super::*;

const GOLDEN_TABLE: &str = include_str!("ipvsadm-Ln.txt");
const GOLDEN_STATISTICS: &str = include_str!("ipvsadm-Ln-stats.txt");
const GOLDEN_RATES: &str = include_str!("ipvsadm-Ln-rate.txt");
const GOLDEN_THRESHOLDS: &str = include_str!("ipvsadm-Ln-thresholds.txt");
const GOLDEN_PERSISTENT: &str = include_str!("ipvsadm-Ln-persistent-conn.txt");
const GOLDEN_TUNNELS: &str = include_str!("ipvsadm-Ln-tun-info.txt");
const GOLDEN_SAVED: &str = include_str!("ipvsadm-Sn.txt");

fn sample_service(protocol: u32, address: &str, port: u32, scheduler: &str) -> IpvsService {
    IpvsService {
        protocol,
        address: address.into(),
        port,
        ipv6: address.contains(':'),
        scheduler: scheduler.into(),
        netmask: if address.contains(':') { 128 } else { u32::MAX },
        ..IpvsService::default()
    }
}

fn sample_destination(address: &str, port: u32, method: u32, weight: u32) -> IpvsDestination {
    IpvsDestination { address: address.into(), port, method, weight, ..IpvsDestination::default() }
}

fn with_persistence(service: IpvsService, timeout: u32) -> IpvsService {
    let flags = service.flags | ServiceSpec::PERSISTENT;
    IpvsService { timeout, flags, ..service }
}

fn table_with_services(services: Vec<IpvsService>) -> ListIpvsResponse {
    ListIpvsResponse {
        node: "lvs-1".into(),
        version: "1.2.1".into(),
        connection_table_size: 4096,
        services,
        ..ListIpvsResponse::default()
    }
}

/// Returns the table of the golden files. Its services are in creation order, not in listing order.
fn golden_table() -> ListIpvsResponse {
    let ops = ServiceSpec::ONE_PACKET;
    let web = IpvsService {
        destinations: vec![
            IpvsDestination {
                upper_threshold: 1000,
                lower_threshold: 800,
                ..sample_destination("10.9.0.3", 80, 3, 5)
            },
            sample_destination("10.9.0.2", 80, 3, 1),
            sample_destination("10.9.0.4", 8080, 0, 0),
            sample_destination("10.9.0.5", 80, 2, 1),
            IpvsDestination {
                tunnel_type: 1,
                tunnel_port: 6080,
                tunnel_flags: 2,
                ..sample_destination("10.9.0.6", 80, 2, 1)
            },
            IpvsDestination {
                tunnel_type: 2,
                tunnel_flags: 1,
                ..sample_destination("10.9.0.7", 80, 2, 1)
            },
        ],
        ..with_persistence(sample_service(6, "10.9.0.100", 80, "wlc"), 300)
    };
    let sip = IpvsService {
        engine: "sip".into(),
        flags: ops,
        ..sample_service(17, "10.9.0.103", 5060, "rr")
    };
    let mark = IpvsService {
        mark: 7,
        netmask: 0xffff_ff00,
        destinations: vec![sample_destination("10.9.0.8", 0, 3, 1)],
        ..sample_service(0, "", 0, "wrr")
    };
    let ipv6_service = IpvsService {
        netmask: 64,
        destinations: vec![sample_destination("2001:db8::7", 80, 3, 1)],
        ..sample_service(6, "2001:db8::1", 80, "rr")
    };
    table_with_services(vec![
        web,
        IpvsService { flags: ops, ..sample_service(17, "10.9.0.100", 53, "rr") },
        IpvsService { flags: 0x18, ..sample_service(6, "10.9.0.101", 443, "mh") },
        IpvsService { flags: 0x18, ..sample_service(6, "10.9.0.102", 443, "sh") },
        with_persistence(sip, 60),
        with_persistence(mark, 60),
        IpvsService { mark: 8, ipv6: true, netmask: 128, ..sample_service(0, "", 0, "rr") },
        with_persistence(ipv6_service, 100),
        sample_service(132, "10.9.0.104", 5000, "rr"),
    ])
}

#[test]
fn every_view_matches_ipvsadm_byte_for_byte() {
    let views = [
        (View::Table, GOLDEN_TABLE),
        (View::Thresholds, GOLDEN_THRESHOLDS),
        (View::PersistentConnections, GOLDEN_PERSISTENT),
        (View::Tunnels, GOLDEN_TUNNELS),
        (View::Statistics { exact: false }, GOLDEN_STATISTICS),
        (View::Statistics { exact: true }, GOLDEN_STATISTICS),
        (View::Rates { exact: false }, GOLDEN_RATES),
        (View::Rates { exact: true }, GOLDEN_RATES),
    ];
    for (view, expected) in views {
        assert_eq!(listing(&golden_table(), view), expected, "{view:?}");
    }
}

#[test]
fn saved_rules_match_ipvsadm_except_that_they_include_thresholds() {
    let Saved { text, unsaid, refused } = save(&golden_table(), false);
    assert_eq!([unsaid, refused].concat(), [""; 0]);
    let with_thresholds = "-r 10.9.0.3:80 -g -w 5 -x 1000 -y 800\n";
    assert_eq!(text, GOLDEN_SAVED.replacen("-r 10.9.0.3:80 -g -w 5\n", with_thresholds, 1));
    assert_ne!(text, GOLDEN_SAVED);
}

#[test]
fn empty_table_lists_only_headings() {
    for (view, full_listing) in
        [(View::Table, GOLDEN_TABLE), (View::Rates { exact: true }, GOLDEN_RATES)]
    {
        let headings: String = full_listing.split_inclusive('\n').take(3).collect();
        assert_eq!(listing(&table_with_services(vec![]), view), headings);
    }
}

#[test]
fn rounded_and_exact_counters_are_aligned_in_columns() {
    let statistics = Some(IpvsStatistics {
        connections: 99_999_999,
        packets_in: 100_000_000,
        packets_out: 999_999_999,
        bytes_in: 1_000_000_000,
        bytes_out: 99_999_999_999,
        connections_per_second: 1,
        packets_in_per_second: 22,
        packets_out_per_second: 333,
        bytes_in_per_second: 4444,
        bytes_out_per_second: 55_555,
    });
    let web = IpvsService { statistics, ..sample_service(6, "10.9.0.100", 80, "wlc") };
    let real_server = IpvsDestination { statistics, ..sample_destination("10.9.1.1", 80, 2, 1) };
    #[rustfmt::skip]
    let cases = [
        (View::Statistics { exact: false }, "10.9.0.100:80                99999999  100000K  999999K    1000M   99999M\n"),
        (View::Statistics { exact: true },  "10.9.0.100:80                99999999 100000000 999999999 1000000000 99999999999\n"),
        (View::Rates { exact: false },      "10.9.0.100:80                       1       22      333     4444    55555\n"),
    ];
    for (view, line) in cases {
        assert_eq!(format_service_line(&web, view), format!("TCP  {line}"));
        let line = line.replacen("10.9.0.100:80 ", "10.9.1.1:80   ", 1);
        assert_eq!(format_destination_line(&real_server, view), format!("  -> {line}"));
    }
}

/// The expected output is from ipvsadm 1.31 (Debian 12).
#[test]
fn high_fwmarks_ipv6_addresses_and_tunnels_are_formatted_like_ipvsadm() {
    let line = |service: &IpvsService| format_service_line(service, View::Table);
    let mark = |mark| IpvsService { mark, ..sample_service(0, "", 0, "rr") };
    assert_eq!(line(&mark(u32::MAX)), "FWM  -1 rr\n");
    assert_eq!(line(&mark(1 << 31)), "FWM  -2147483648 rr\n");
    #[rustfmt::skip]
    let addresses = [
        ("::102:304",       "[::1.2.3.4]:80"),
        ("::ffff:102:304",  "[::ffff:1.2.3.4]:80"),
        ("::1",             "[::1]:80"),
        ("1::2:0:0:3:4",    "[1::2:0:0:3:4]:80"),
        ("1:0:2:3:4:5:6:7", "[1:0:2:3:4:5:6:7]:80"),
    ];
    for (address, expected) in addresses {
        assert_eq!(format_endpoint(address, 80), expected);
    }
    #[rustfmt::skip]
    let tunnels = [
        ((1, 6080, 0),   "gue:6080:-c"),
        ((1, 6080, 1),   "gue:6080:+c"),
        ((1, 65_535, 2), "gue:65535:r+c"),
        ((2, 0, 0),      "gre:-c"),
        ((0, 0, 0),      "ipip"),
    ];
    for ((tunnel_type, tunnel_port, tunnel_flags), expected) in tunnels {
        let real_server = IpvsDestination {
            tunnel_type,
            tunnel_port,
            tunnel_flags,
            ..sample_destination("10.9.0.7", 80, 2, 1)
        };
        assert_eq!(format_tunnel_info(&real_server), expected);
    }
}

#[test]
fn overlong_value_shifts_the_following_columns() {
    let wide = IpvsDestination {
        active: 1_312,
        inactive: 4_000_000_000,
        ..sample_destination("2001:db8:1111:2222:3333:4444:5555:6666", 65_535, 3, 65_535)
    };
    assert_eq!(
        format_destination_line(&wide, View::Table),
        "  -> [2001:db8:1111:2222:3333:4444:5555:6666]:65535 Route   65535  1312       4000000000\n"
    );
    assert_eq!(
        format_destination_line(&wide, View::Rates { exact: false }),
        "  -> [2001:db8:1111:2222:3333:4444:5555:6666]:65535        0        0        0        0        0\n"
    );
}

/// Follows `print_sched_flags` and `print_service_entry` in ipvsadm 1.31.
#[test]
fn scheduler_flags_are_numbered_unless_the_scheduler_names_them() {
    let ops = ServiceSpec::ONE_PACKET;
    #[rustfmt::skip]
    let cases = [
        ("wlc", 0x38,      "wlc (flag-1,flag-2,flag-3)", "-s wlc -b flag-1,flag-2,flag-3"),
        ("sh",  0x28,      "sh (sh-fallback)",           "-s sh -b sh-fallback,flag-3"),
        ("mh",  0x20,      "mh ()",                      "-s mh -b flag-3"),
        ("mh",  0x10 | ops, "mh (mh-port) ops",          "-s mh -o -b mh-port"),
    ];
    for (scheduler, flags, listed, saved) in cases {
        let flagged = IpvsService { flags, ..sample_service(17, "192.0.2.1", 80, scheduler) };
        assert_eq!(
            format_service_line(&flagged, View::Table),
            format!("UDP  192.0.2.1:80 {listed}\n")
        );
        let text = save(&table_with_services(vec![flagged]), false).text;
        assert_eq!(text, format!("-A -u 192.0.2.1:80 {saved}\n"));
    }
}

#[test]
fn persistence_engine_is_listed_only_for_persistent_services() {
    let sip = IpvsService { engine: "sip".into(), ..sample_service(17, "192.0.2.1", 5060, "rr") };
    assert_eq!(format_service_line(&sip, View::Table), "UDP  192.0.2.1:5060 rr\n");
    let line = format_service_line(&with_persistence(sip, 60), View::Table);
    assert_eq!(line, "UDP  192.0.2.1:5060 rr persistent 60 pe sip\n");
}

#[test]
fn only_byte_rates_are_rounded_for_real_servers() {
    let rate = 123_456_789;
    let statistics = Some(IpvsStatistics {
        connections_per_second: rate,
        packets_in_per_second: rate,
        packets_out_per_second: rate,
        bytes_in_per_second: rate,
        bytes_out_per_second: rate,
        ..IpvsStatistics::default()
    });
    let real_server = IpvsDestination { statistics, ..sample_destination("10.9.1.1", 80, 2, 1) };
    let line = format_destination_line(&real_server, View::Rates { exact: false });
    assert!(line.ends_with("  123456789 123456789 123456789  123456K  123456K\n"), "{line}");
    let web = IpvsService { statistics, ..sample_service(6, "10.9.0.100", 80, "wlc") };
    let line = format_service_line(&web, View::Rates { exact: false });
    assert!(line.ends_with("  123456K  123456K  123456K  123456K  123456K\n"), "{line}");
}

#[test]
fn distant_addresses_sort_by_ipvsadms_wrapping_comparison() {
    let sorted_addresses = |services: Vec<IpvsService>| -> Vec<String> {
        merge_sort(&services, compare_services)
            .iter()
            .map(|service| service.address.clone())
            .collect()
    };
    let tcp = |address: &str| sample_service(6, address, 80, "rr");
    assert_eq!(
        sorted_addresses(vec![tcp("10.0.0.1"), tcp("192.168.0.1"), tcp("10.0.0.2")]),
        ["192.168.0.1", "10.0.0.1", "10.0.0.2"]
    );
    // The order is cyclic (0.0.0.1 < 100.0.0.1 < 200.0.0.1 < 0.0.0.1), but sorting must not panic.
    let cyclic: Vec<IpvsService> =
        (0..60).map(|last| tcp(&format!("{}.0.0.{last}", last % 3 * 100))).collect();
    assert_eq!(sorted_addresses(cyclic).len(), 60);
}
