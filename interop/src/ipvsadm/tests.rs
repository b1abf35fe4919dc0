use lvsmesh_proto::v1::ListIpvsResponse;

use super::listing::{Saved, save};
use super::*;

/// Output of `ipvsadm -Sn` (1.31, Linux 6.1), with thresholds and a netmask without persistence added.
const SAVED_RULES: &str = "\
-A -t 10.9.0.100:80 -s wlc -p 300
-a -t 10.9.0.100:80 -r 10.9.0.2:80 -g -w 1
-a -t 10.9.0.100:80 -r 10.9.0.3:80 -g -w 5 -x 1000 -y 800
-a -t 10.9.0.100:80 -r 10.9.0.4:8080 -m -w 0
-a -t 10.9.0.100:80 -r 10.9.0.5:80 -i -w 1 --tun-type ipip
-a -t 10.9.0.100:80 -r 10.9.0.6:80 -i -w 1 --tun-type gue --tun-port 6080 --tun-remcsum -x 9
-a -t 10.9.0.100:80 -r 10.9.0.7:80 -i -w 1 --tun-type gre --tun-csum
-a -t 10.9.0.100:80 -r 10.9.0.8:80 -i -w 1 --tun-type gre --tun-nocsum
-A -t 10.9.0.101:443 -s mh -b mh-fallback,mh-port
-A -t 10.9.0.102:443 -s sh -p 60 -b sh-fallback,sh-port
-A -u 10.9.0.100:53 -s rr -o
-A -u 10.9.0.103:5060 -s rr -p 60 --pe sip -o
-A -u 10.9.0.104:53 -s wlc -M 255.255.255.0
-A --sctp-service 10.9.0.104:5000 -s rr
-A -t [::1.2.3.4]:80 -s rr -b flag-1,flag-3
-A -t [2001:db8::1]:80 -s rr -p 100 -M 64
-a -t [2001:db8::1]:80 -r 10.0.0.1:80 -i -w 1 --tun-type gre --tun-nocsum
-a -t [2001:db8::1]:80 -r [2001:db8::7]:80 -g -w 1
-A -f 7 -s wrr -p 60 -M 255.255.255.0
-a -f 7 -r 10.9.0.8:0 -g -w 1
-A -f 8 -6 -s rr
-a -f 8 -6 -r [2001:db8::7]:0 -g -w 1 -x 4 -y 3
";

fn table_with_services(services: Vec<IpvsService>) -> ListIpvsResponse {
    ListIpvsResponse { services, ..ListIpvsResponse::default() }
}

fn parse_rules(text: &str) -> Vec<IpvsService> {
    read(text).unwrap_or_else(|faults| panic!("{text}: {faults:?}"))
}

#[test]
fn saved_rules_round_trip_through_parse_and_save() {
    let services = parse_rules(SAVED_RULES);
    assert_eq!(services.len(), 11);
    assert_eq!(services[0].destinations[1].upper_threshold, 1000);
    assert_eq!(
        save(&table_with_services(services), false),
        Saved { text: SAVED_RULES.to_owned(), ..Saved::default() }
    );
    // Tested separately, because ipvsadm's order puts marks from 2^31 first.
    let high_mark = "-A -f 4294967295 -s rr\n";
    assert_eq!(save(&table_with_services(parse_rules(high_mark)), false).text, high_mark);
}

#[test]
fn short_and_long_options_are_equivalent_and_defaults_match_ipvsadm() {
    let short = "-A -t 10.0.0.1:80 -s wlc -p 360\n-a -t 10.0.0.1:80 -r 10.0.0.2:80 -g -w 1\n";
    let long = "--add-service --tcp-service=10.0.0.1:80 --persistent\n\n# a remark\n \
                --add-server --tcp-service 10.0.0.1:80 --real-server 10.0.0.2";
    assert_eq!(parse_rules(short), parse_rules(long));
    let script =
        "/sbin/ipvsadm -At 10.0.0.1:http -s wlc -p\nipvsadm -at 10.0.0.1:http -r 10.0.0.2:80\n";
    assert_eq!(parse_rules(short), parse_rules(script));
}

#[test]
fn save_with_only_foreign_omits_owned_services() {
    let mut services = parse_rules(SAVED_RULES);
    services[0].owned = true;
    let text = save(&table_with_services(services), true).text;
    assert!(!text.contains("10.9.0.100:80 ") && text.contains("-u 10.9.0.100:53"), "{text}");
}

#[test]
fn real_servers_that_rules_cannot_express_are_reported() {
    let mut services =
        parse_rules("-A -t 10.0.0.1:80 -s rr\n-a -t 10.0.0.1:80 -r 10.0.0.2:80 -g -w 1");
    services[0].destinations[0].method = 4;
    let saved = save(&table_with_services(services.clone()), false);
    assert_eq!(saved.text, "-A -t 10.0.0.1:80 -s rr\n");
    assert_eq!(
        saved.unsaid,
        ["10.0.0.2:80 of -t 10.0.0.1:80: ipvsadm has no option for its forwarding method"]
    );
    services[0].destinations[0].method = 2;
    services[0].destinations[0].tunnel_type = 3;
    assert_eq!(save(&table_with_services(services), false).unsaid.len(), 1);
}

/// The limits are from `parse_options` and `process_options` in ipvsadm 1.31, which stops at the first rejected line.
#[test]
fn rules_that_ipvsadm_rejects_are_saved_last_and_reported() {
    let text = "\
-A -t 10.0.0.1:0 -s rr
-a -t 10.0.0.1:0 -r 10.0.0.9:0 -g -w 1
-A -t 10.0.0.2:80 -s rr
-a -t 10.0.0.2:80 -r 10.0.0.8:80 -g -w 65536
-a -t 10.0.0.2:80 -r 10.0.0.9:80 -g -w 65535 -x 2147483648
-a -t 10.0.0.2:80 -r 10.0.1.9:80 -g -w 65535
-A -t 10.0.0.3:80 -s rr -p 2678401
-A -t 10.0.0.4:80 -s rr -p 2678400
";
    let saved = save(&table_with_services(parse_rules(text)), false);
    let lines: Vec<&str> = text.lines().collect();
    let order: Vec<usize> =
        saved.text.lines().map(|line| lines.iter().position(|it| *it == line).unwrap()).collect();
    assert_eq!(order, [2, 5, 7, 0, 1, 3, 4, 6]);
    assert_eq!(
        saved.refused,
        [
            "-t 10.0.0.1:0: port 0 (all ports) needs -p",
            "10.0.0.8:80 of -t 10.0.0.2:80: -w 65536 is above 65535",
            "10.0.0.9:80 of -t 10.0.0.2:80: -x 2147483648 is above 2147483647",
            "-t 10.0.0.3:80: -p 2678401 is not between 1 and 2678400",
        ]
    );
    assert_eq!(parse_rules(&saved.text).len(), 4, "and `lvsctl ipvs restore` takes it all");
}

#[test]
fn one_packet_flag_is_saved_only_for_udp_and_fwmark_services() {
    let services =
        parse_rules("-A -t 10.0.0.1:80 -s rr -o\n-A -u 10.0.0.1:80 -s rr -o\n-A -f 1 -s rr -o");
    let expected = "-A -t 10.0.0.1:80 -s rr\n-A -u 10.0.0.1:80 -s rr -o\n-A -f 1 -s rr -o\n";
    assert_eq!(save(&table_with_services(services), false).text, expected);
}

#[test]
fn every_parse_error_is_reported_with_its_line_number() {
    let text = "-A -t 10.0.0.1:80 -s rr\nnonsense\n\n-a -t 10.0.0.9:80 -r 10.0.0.2:80\n";
    assert_eq!(
        read(text).unwrap_err(),
        [
            "line 2: only -A and -a can be restored, not `nonsense`",
            "line 4: its service has not been added"
        ]
    );
}

#[test]
fn invalid_rules_are_rejected_with_specific_errors() {
    let add = "-A -t 10.0.0.1:80 -s rr\n";
    #[rustfmt::skip]
    let cases = [
        ("-D -t 10.0.0.1:80",                                "only -A and -a can be restored, not `-D`"),
        ("-A -s rr",                                         "specify the service with one of -t, -u, --sctp-service and -f"),
        ("-A -t 10.0.0.3:80 -u 10.0.0.3:80",                 "specify the service with one of -t, -u, --sctp-service and -f"),
        ("-A -t 10.0.0.1:80 -s wlc",                         "this service was already added"),
        ("-A -t www:80",                                     "`www:80` is a name, not a number: save the table with `ipvsadm -Sn`"),
        ("-A -t 10.0.0.3:gopher",                            "`10.0.0.3:gopher` is a name, not a number: save the table with `ipvsadm -Sn`"),
        ("ipvsadm -C",                                       "only -A and -a can be restored, not `-C`"),
        ("-A -t 2001:db8::1:80",                             "invalid `2001:db8::1:80`: expected ADDRESS:PORT, such as 192.0.2.1:80 or [2001:db8::1]:80"),
        ("-A -t 10.0.0.3",                                   "`10.0.0.3` has no port"),
        ("-A -t 10.0.0.3:80 -6",                             "-6 is only valid with a firewall mark"),
        ("-A -f 0",                                          "--fwmark-service: `0` is not a number from 1 to 4294967295"),
        ("-A -f -1",                                         "--fwmark-service: `-1` is not a number from 1 to 4294967295"),
        ("-A -t 10.0.0.3:80 -z",                             "unknown option `-z`"),
        ("-A -t 10.0.0.3:80 -s",                             "-s needs a value"),
        ("-A -t 10.0.0.3:80 -o -o",                          "--ops is given twice"),
        ("-A -t 10.0.0.3:80 --ops=1",                        "--ops takes no value"),
        ("-A -t 10.0.0.3:80 -w 1",                           "--weight is not valid in this command"),
        ("-A -t 10.0.0.3:80 -p 0",                           "--persistent: `0` is not a number from 1 to 2147483647"),
        ("-A -t 10.0.0.3:80 -M 64",                          "--netmask: `64` is not a mask such as 255.255.255.0"),
        ("-A -t [2001:db8::1]:80 -M 129",                    "--netmask: `129` is not a number from 1 to 128"),
        ("-A -t 10.0.0.3:80 -s rr -b sh-port",               "--sched-flags: scheduler `rr` has no flag `sh-port`"),
        ("-a -t 10.0.0.1:80",                                "specify the real server with -r"),
        ("-a -t 10.0.0.1:80 -r 10.0.0.2:80 -s rr",           "--scheduler is not valid in this command"),
        ("-a -t 10.0.0.1:80 -r 10.0.0.2:80 -g -m",           "-g, -i and -m are mutually exclusive"),
        ("-a -t 10.0.0.1:80 -r [2001:db8::2]:80 -g",         "only a tunnel (-i) can reach a real server of another address family"),
        ("-a -t 10.0.0.1:80 -r 10.0.0.2:80 -w 2147483648",   "--weight: `2147483648` is not a number from 0 to 2147483647"),
        ("-a -t 10.0.0.1:80 -r 10.0.0.2:80 --tun-type gue",  "the --tun-… options need -i"),
        ("-a -t 10.0.0.1:80 -r 10.0.0.2:80 -i --tun-csum",   "an ipip tunnel has neither port nor checksum"),
        ("-a -t 10.0.0.1:80 -r 10.0.0.2:80 -i --tun-type gue", "a gue tunnel needs --tun-port"),
        ("-a -t 10.0.0.1:80 -r 10.0.0.2:80 -i --tun-type gre --tun-remcsum", "a gre tunnel has neither port nor remote checksum"),
        ("-a -t 10.0.0.1:80 -r 10.0.0.2:80 -i --tun-type x", "invalid --tun-type `x`: expected ipip, gue or gre"),
        ("-a -t 10.0.0.1:80 -r 10.0.0.2:80 -i --tun-csum --tun-nocsum", "the --tun-…csum options are mutually exclusive"),
        ("-a -t 10.0.0.1:80 -r 10.0.0.2:80\n-a -t 10.0.0.1:80 -r 10.0.0.2", "this real server was already added to the service"),
    ];
    for (line, expected) in cases {
        let faults = read(&format!("{add}{line}")).unwrap_err();
        assert_eq!(faults.len(), 1, "{line}: {faults:?}");
        assert_eq!(faults[0].split_once(": ").map(|(_, text)| text), Some(expected), "{line}");
    }
}
