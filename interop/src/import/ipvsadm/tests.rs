use std::assert_matches;

use lvsmesh_core::document::faults;
use proptest::prelude::*;

use super::*;
use crate::export::ipvsadm;

/// Rules in the order in which `ipvsadm -Sn` prints them.
const RULES: &str = "\
-A -t 192.168.3.100:80 -s wlc -p 50
-a -t 192.168.3.100:80 -r 192.168.3.3:80 -g -w 3
-a -t 192.168.3.100:80 -r 192.168.3.102:80 -g -w 0 -x 100 -y 50
-A -t 192.168.3.101:0 -s mh -p 60 -M 255.255.255.0 -b mh-port
-a -t 192.168.3.101:0 -r 192.168.3.3:0 -i -w 1 --tun-type ipip
-A -u 192.168.3.100:5060 -s rr -p 30 --pe sip -o
-a -u 192.168.3.100:5060 -r 192.168.3.3:5070 -m -w 1
-a -u 192.168.3.100:5060 -r 192.168.3.4:5060 -i -w 1 --tun-type gue --tun-port 6080 --tun-csum
-A --sctp-service 192.168.3.100:36412 -s sh -b sh-fallback,sh-port
-a --sctp-service 192.168.3.100:36412 -r 192.168.3.3:36412 -i -w 2 --tun-type gre --tun-nocsum
-A -f 7 -s wrr
-a -f 7 -r 192.168.3.3:0 -g -w 1
";

fn sample_settings() -> ImportSettings {
    ImportSettings {
        fleet: "f".into(),
        interface: Some("eth0".into()),
        vrid: Some(51),
        ..Default::default()
    }
}

#[test]
fn imported_rules_are_exported_unchanged_except_for_the_fallback_of_mh() {
    let imported = import("rules", RULES, &sample_settings());
    assert!(!imported.report.has_loss(), "{}", imported.report.text());
    assert_eq!(faults(&imported.document), []);
    // A fleet that keeps its connections always gives `mh` this flag.
    let expected = RULES.replace("-b mh-port", "-b mh-fallback,mh-port");
    assert_eq!(ipvsadm::export(&imported.document).text, expected);
}

#[test]
fn invalid_rules_are_reported_and_the_rest_imported() {
    let text = "# saved\n-A -t 192.0.2.1:80 -s wlc\n-A -t www:http\n-a -t 192.0.2.1:80 -r 192.0.2.2:80\n\
                -a -t 192.0.2.9:80 -r 192.0.2.2:80\n-A -t 192.0.2.1:81 -s warp\n-a -t 192.0.2.1:80 -r 192.0.2.3:80\n";
    let imported = import("r", text, &sample_settings());
    assert_eq!(
        ipvsadm::export(&imported.document).text,
        "-A -t 192.0.2.1:80 -s wlc\n-a -t 192.0.2.1:80 -r 192.0.2.2:80 -g -w 1\n-a -t 192.0.2.1:80 -r 192.0.2.3:80 -g -w 1\n"
    );
    let outcomes: Vec<_> =
        imported.report.lines.iter().map(|line| (line.place.line, line.fate)).collect();
    assert_eq!(
        outcomes,
        [
            (2, Outcome::Taken),
            (3, Outcome::Wrong),
            (4, Outcome::Taken),
            (5, Outcome::Wrong),
            (6, Outcome::Unsupported),
            (7, Outcome::Taken),
        ],
        "{}",
        imported.report.text()
    );
}

proptest! {
    #[test]
    fn arbitrary_rules_import_as_a_valid_document(text in "(-[AatrugmiwpxMsbo] |192\\.0\\.2\\.[1-3]:?[0-9]{0,3} |[a-z0-9:=.-]{0,9} |\n){0,60}") {
        let imported = import("r", &text, &sample_settings());
        prop_assert_eq!(faults(&imported.document), []);
    }
}

#[test]
fn shell_script_is_imported_as_the_table_it_builds() {
    let script = "#!/bin/sh\n/sbin/ipvsadm --clear\n/sbin/ipvsadm -At 198.51.100.9:imaps -s sed\n\
                  /sbin/ipvsadm -at 198.51.100.9:imaps -r 198.51.100.20:imaps -m -w 2\n";
    let imported = import("r", script, &sample_settings());
    assert!(!imported.report.has_loss(), "{}", imported.report.text());
    assert_eq!(
        ipvsadm::export(&imported.document).text,
        "-A -t 198.51.100.9:993 -s sed\n-a -t 198.51.100.9:993 -r 198.51.100.20:993 -m -w 2\n"
    );
    let with_host_name = import("r", "-A -t shop.example:80\n", &sample_settings());
    assert!(
        with_host_name.report.text().contains("`ipvsadm -Sn`"),
        "{}",
        with_host_name.report.text()
    );
}

#[test]
fn fwmark_service_without_vip_of_its_family_is_reported_as_lost() {
    let imported = import("r", "-A -f 8 -6 -s rr\n-A -u 192.0.2.1:53 -s rr\n", &sample_settings());
    assert!(
        imported.report.has_loss() && imported.report.text().contains("none has an IPv6 address")
    );
}

#[test]
fn lost_service_is_an_error_but_other_lost_lines_are_not() {
    let text = "-A -t 192.0.2.1:80 -s rr\n-A -t 192.0.2.1:80 -s rr\niptables -A INPUT -j ACCEPT\n\
                ipvsadm -A -t 192.0.2.1:81 -s warp\n";
    let errors = import("r", text, &sample_settings()).report.errors;
    assert_matches!(&errors[..], [error] if error.starts_with("r:4: "), "{errors:?}");
}

#[test]
fn dump_with_only_marks_is_imported_with_an_address_from_the_settings() {
    let text = "-A -f 7 -s wrr\n-a -f 7 -r 192.0.2.21:0 -g -w 1\n";
    let import_with = |addresses: &[&str]| {
        let addresses =
            addresses.iter().map(|it| it.parse::<std::net::IpAddr>().unwrap()).collect();
        import("r", text, &ImportSettings { addresses, ..sample_settings() })
    };
    let errors = import_with(&[]).report.errors;
    assert!(errors[0].contains("--vip-address"), "{errors:?}");

    let Import { document, report, .. } = import_with(&["192.0.2.100"]);
    assert!(!report.has_loss() && report.errors.is_empty(), "{}", report.text());
    assert_eq!(ipvsadm::export(&document).text, text);

    let errors = import_with(&["192.0.2.100", "127.0.0.1"]).report.errors;
    assert_matches!(&errors[..], [error] if error.contains("127.0.0.1 is a loopback"),
        "{errors:?}");
}

#[test]
fn simple_variables_and_loops_are_expanded_and_other_syntax_gets_a_hint() {
    let names = ImportSettings {
        fleet: "a".into(),
        interface: Some("eth0".into()),
        vrid: None,
        ..Default::default()
    };
    let import_script = |list: &str| {
        let text = format!(
            "#!/bin/sh\nLB=/sbin/ipvsadm\nVIP=192.0.2.100 # front\nRIPS=\"192.0.2.11 192.0.2.12\"\ncase $1 in\nstart)\n$LB -A -t $VIP:80 -s rr\n\
             for RIP in {list}\ndo\n$LB -a -t ${{VIP}}:80 -r \"$RIP\":80 -g\ndone\n;;\nesac"
        );
        import("lvsdr", &text, &names)
    };
    let imported = import_script("$RIPS");
    assert!(!imported.report.has_loss(), "{}", imported.report.text());
    assert_eq!(
        ipvsadm::export(&imported.document)
            .text
            .matches("-a -t 192.0.2.100:80 -r 192.0.2.1")
            .count(),
        2
    );
    let report = import_script("`echo $RIPS | sed -e 's/,/ /g'`").report.text();
    assert!(
        report.contains("write it out, or run the script, and import the output of `ipvsadm -Sn`"),
        "{report}"
    );
}

#[test]
fn held_group_gets_the_note_on_standbys() {
    let rules = "-A -t 192.0.2.1:80 -s mh\n-a -t 192.0.2.1:80 -r 192.0.2.3:80 -g\n";
    for routed in [false, true] {
        let settings = ImportSettings { routed, ..sample_settings() };
        let report = import("r", rules, &settings).report.text();
        assert_eq!(report.contains("standby's own connections"), !routed, "{report}");
    }
}

#[test]
fn line_that_leaves_the_table_unchanged_is_no_loss() {
    let has_loss = |line: &str| {
        let script = format!("IPVS=/sbin/ipvsadm\nipvsadm -A -t 192.0.2.1:80\n{line}\n");
        import("s.sh", &script, &sample_settings()).report.has_loss()
    };
    for line in [
        "ipvsadm -L",
        "sudo $IPVS -ln --stats | grep -c Route",
        "ipvsadm --save -n >/etc/sysconfig/ipvsadm",
        "ipvsadm-save -n",
        "ipvsadm -Z",
        "service ipvsadm save",
    ] {
        assert!(!has_loss(line), "{line}");
    }
    for line in ["ipvsadm -L && ipvsadm -D -t 192.0.2.1:80", "ipvsadm -S | $IPVS -R", "ipvsadm -R"]
    {
        assert!(has_loss(line), "{line}");
    }
}

#[test]
fn line_may_start_with_sudo() {
    let settings = ImportSettings {
        fleet: "web".into(),
        interface: Some("eth0".into()),
        ..Default::default()
    };
    for program in ["sudo ipvsadm", "/usr/bin/sudo -n -u root /sbin/ipvsadm", "$IPVS"] {
        let text = format!(
            "IPVS='sudo ipvsadm'\n{program} -C\n{program} -A -t 10.0.0.1:80\n{program} -a -t 10.0.0.1:80 -r 10.0.0.3"
        );
        let Import { document, report, .. } = import("rules", &text, &settings);
        assert!(document.services.len() == 1 && !report.has_loss(), "{}", report.text());
    }
}

#[test]
fn set_becomes_the_fleets_timeouts() {
    let settings =
        ImportSettings { fleet: "f".into(), interface: Some("eth0".into()), ..Default::default() };
    let import_script = |line: &str| {
        import(
            "script",
            &format!("ipvsadm --set 30 120 300\n{line}\nipvsadm -A -t 192.0.2.1:80"),
            &settings,
        )
    };
    let imported = import_script("ipvsadm --set 0 60 0");
    assert!(!imported.report.has_loss(), "{}", imported.report.text());
    let Timeouts { tcp, tcp_fin, udp } = imported.document.fleet.ipvs.timeouts;
    assert_eq!([tcp, tcp_fin, udp], [30, 60, 300].map(|it| Some(Duration::from_secs(it))));
    for invalid in ["--set 1 2", "--set 1 2 x", "--set 1 2 99999999999"] {
        assert!(
            import_script(invalid).report.text().contains("expected three timeouts"),
            "{invalid}"
        );
    }
}
