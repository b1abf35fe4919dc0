//! Compares every `lvsctl ipvs` view with ipvsadm on the same kernel, with both the fleet's services and every kind
//! that ipvsadm can create.

use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::document::{LVS_1, RS_1, VIP};
use lvsmesh_tests::reference::ReferenceDeployment;
use lvsmesh_tests::timing::poll_until;
use lvsmesh_tests::{eventually, scaled};

/// ipvsadm commands that create every kind of service, destination and tunnel, in addition to the fleet's service.
const FOREIGN_SERVICE_COMMANDS: [&str; 22] = [
    "-A -t 10.9.0.100:80 -s wlc -p 300",
    "-A -u 10.9.0.100:53 -s rr -o",
    "-A -t 10.9.0.101:443 -s mh -b mh-fallback,mh-port",
    "-A -t 10.9.0.102:443 -s sh -b sh-fallback,sh-port",
    "-A -u 10.9.0.103:5060 -s rr -p 60 --pe sip -o",
    "-A -f 7 -s wrr -p 60 -M 255.255.255.0",
    "-A -f 8 -6 -s rr",
    "-A -f 4294967295 -s rr",
    "-A -t [2001:db8::1]:80 -s rr -p 100 -M 64",
    "-A --sctp-service 10.9.0.104:5000 -s rr",
    "-A -u 172.16.0.1:53 -s wlc -M 255.255.255.0",
    "-a -t 10.9.0.100:80 -r 10.9.0.3:80 -g -w 5 -x 1000 -y 800",
    "-a -t 10.9.0.100:80 -r 10.9.0.2:80 -g -w 1",
    "-a -t 10.9.0.100:80 -r 10.9.0.4:8080 -m -w 0",
    "-a -t 10.9.0.100:80 -r 10.9.0.5 -i",
    "-a -t 10.9.0.100:80 -r 10.9.0.6 -i --tun-type gue --tun-port 6080 --tun-remcsum -x 9",
    "-a -t 10.9.0.100:80 -r 10.9.0.7 -i --tun-type gre --tun-csum",
    "-a -t 10.9.0.100:80 -r 10.9.0.8 -i --tun-type gue --tun-port 65535 --tun-csum",
    "-a -t 10.9.0.100:80 -r 10.9.0.9 -i --tun-type gre --tun-nocsum",
    "-a -f 7 -r 10.9.0.8 -g",
    "-a -t [2001:db8::1]:80 -r [2001:db8::7]:80 -g",
    "-a -f 8 -6 -r [2001:db8::7]:0 -g -x 4 -y 3",
];

/// Pairs of an `lvsctl ipvs` view and the ipvsadm arguments that must give identical output.
const VIEWS: [(&str, &str); 10] = [
    ("list", "-Ln"),
    ("list --thresholds", "-Ln --thresholds"),
    ("list --persistent-conn", "-Ln --persistent-conn"),
    ("list --tun-info", "-Ln --tun-info"),
    ("stats", "-Ln --stats"),
    ("stats --exact", "-Ln --stats --exact"),
    ("rate", "-Ln --rate"),
    ("rate --exact", "-Ln --rate --exact"),
    ("timeouts", "-Ln --timeout"),
    ("daemon", "-Ln --daemon"),
];

/// Runs ipvsadm on a node with the space-separated arguments in `command`.
#[track_caller]
fn ipvsadm(deployment: &ReferenceDeployment, node: &str, command: &str) -> String {
    let namespace = &deployment.fleet.lab.node(node).namespace;
    let output = namespace
        .run_inside(|| Command::new("ipvsadm").args(command.split(' ')).output())
        .expect("ipvsadm is installed");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "ipvsadm {command}: {errors}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Runs `lvsctl ipvs` for the first director.
fn lvsctl(deployment: &ReferenceDeployment, command: &str) -> String {
    let arguments: Vec<&str> = ["ipvs"].into_iter().chain(command.split(' ')).collect();
    deployment.fleet.ctl.run(&[&arguments[..], &["--node", LVS_1.0]].concat()).expect_success()
}

/// Retries until an lvsctl view matches ipvsadm's output, and returns it. The estimator can run or a connection can end
/// between the two commands.
#[track_caller]
fn wait_for_matching_output(
    deployment: &ReferenceDeployment,
    lvsctl_view: &str,
    ipvsadm_arguments: &str,
) -> String {
    let mut last_mismatch = None;
    let found = poll_until(Duration::from_secs(20), || {
        let pair =
            (lvsctl(deployment, lvsctl_view), ipvsadm(deployment, LVS_1.0, ipvsadm_arguments));
        if pair.0 == pair.1 {
            return Some(pair.0);
        }
        last_mismatch = Some(pair);
        None
    });
    found.unwrap_or_else(|| {
        panic!("lvsctl ipvs {lvsctl_view} and ipvsadm {ipvsadm_arguments}: {last_mismatch:#?}")
    })
}

#[test]
fn all_views_match_ipvsadm_and_saved_table_is_restored_completely() {
    let deployment = ReferenceDeployment::start();
    // The standby's probes would keep the byte rate above zero.
    deployment.apply_document("50s, probe: false");
    // The copy has sync daemons of its own.
    let _output = deployment
        .fleet
        .ctl
        .run(&["fleet", "set", "ipvs.connections=drop", "--yes"])
        .expect_success();
    deployment.fleet.wait_until_converged();
    for command in FOREIGN_SERVICE_COMMANDS {
        ipvsadm(&deployment, LVS_1.0, command);
    }
    ipvsadm(&deployment, LVS_1.0, "--set 901 121 301");
    ipvsadm(&deployment, LVS_1.0, "--start-daemon master --mcast-interface eth0 --syncid 5");
    ipvsadm(
        &deployment,
        LVS_1.0,
        "--start-daemon backup --mcast-interface eth0 --syncid 5 --mcast-group 224.0.0.82 --mcast-port 8849 --mcast-ttl 3 --sync-maxlen 1400",
    );
    let line_with_connections = |text: &str| {
        let line = text.lines().find(|line| line.contains(&format!("{VIP}:80 ")))?.to_owned();
        let connections = line.split_whitespace().nth(2)?.parse::<u64>().ok()?;
        (connections > 0).then_some(line)
    };
    // On an overloaded machine the other director may hold by now. If so, fail back and repeat the requests.
    eventually("the requests are counted", Duration::from_secs(30), || {
        if deployment.fleet.ctl.status().is_some_and(|status| {
            status.vips.iter().any(|vip| !vip.holder.is_empty() && vip.holder != LVS_1.0)
        }) {
            let moved = deployment.fleet.ctl.run(&["failover", "--to", LVS_1.0]);
            lvsmesh_tests::timing::log_line(&format!("moved back: {}{}", moved.out, moved.err));
        }
        for _ in 0..6 {
            drop(deployment.fetch_once());
        }
        line_with_connections(&ipvsadm(&deployment, LVS_1.0, "-Ln --stats"))
    });
    for (lvsctl_side, ipvsadm_side) in VIEWS {
        let text = wait_for_matching_output(&deployment, lvsctl_side, ipvsadm_side);
        assert!(!text.is_empty(), "{lvsctl_side}");
        if lvsctl_side.starts_with("stats") {
            assert!(line_with_connections(&text).is_some(), "with the requests in it: {text}");
        }
    }

    // Mask the expiry times, which change between the two commands.
    let mask_expiry = |text: String| {
        text.lines()
            .map(|line| {
                let words: Vec<_> = line.split_whitespace().collect();
                match words.get(1).filter(|word| word.len() == 5 && word.contains(':')) {
                    Some(expire) => line.replacen(expire, "mm:ss", 1),
                    None => line.to_owned(),
                }
            })
            .collect::<Vec<_>>()
    };
    for option in ["", " --persistent-conn"] {
        let mut last_outputs = None;
        let found = poll_until(Duration::from_secs(30), || {
            let lvsctl_side = mask_expiry(lvsctl(&deployment, &format!("conns{option}")));
            let ipvsadm_side = mask_expiry(ipvsadm(&deployment, LVS_1.0, &format!("-Lnc{option}")));
            last_outputs = Some((lvsctl_side.clone(), ipvsadm_side.clone()));
            (lvsctl_side == ipvsadm_side).then_some(lvsctl_side)
        });
        let lines = found.unwrap_or_else(|| panic!("conns{option}: {last_outputs:#?}"));
        assert!(lines.len() > 3 && lines.iter().any(|line| line.contains("mm:ss")), "{lines:#?}");
    }
    assert_save_and_restore(&deployment);
    assert_counters_are_zeroed(&deployment);
}

/// Saves and deletes the foreign services, then restores them with lvsctl, and with ipvsadm on another node.
fn assert_save_and_restore(deployment: &ReferenceDeployment) {
    let saved = lvsctl(deployment, "save --foreign");
    assert!(saved.contains(" -x 1000 -y 800\n") && !saved.contains(&VIP.to_string()), "{saved}");
    let ipvsadm_saved = ipvsadm(deployment, LVS_1.0, "-Sn");
    let full_save = lvsctl(deployment, "save");
    // `ipvsadm -S` omits these options, and prints one fwmark in a form that it cannot read back.
    let reduced = full_save
        .replace(" -x 1000 -y 800", "")
        .replace(" -x 9\n", "\n")
        .replace(" -x 4 -y 3", "")
        .replace("-s wlc -M 255.255.255.0", "-s wlc")
        .replace("-f 4294967295", "-f -1");
    assert_eq!(reduced, ipvsadm_saved);

    let file = deployment.fleet.ctl.directory.join("saved");
    let path = file.to_string_lossy();
    std::fs::write(&file, &full_save).expect("the lab's directory is writable");
    let views = ["-Ln --thresholds", "-Ln --tun-info", "-Sn"];
    let settings =
        || views.map(|view| without_connection_counts(&ipvsadm(deployment, LVS_1.0, view)));
    let before = settings();
    for line in saved.lines().filter(|line| line.starts_with("-A")) {
        let words: Vec<_> = line.split(' ').skip(1).take_while(|word| *word != "-s").collect();
        ipvsadm(deployment, LVS_1.0, &format!("-D {}", words.join(" ")));
    }
    assert_ne!(settings(), before, "they are gone");

    let restore = |extra_arguments: &[&str]| {
        let words = ["ipvs", "restore", "--node", LVS_1.0, "-f", &path];
        deployment.fleet.ctl.run(&[&words[..], extra_arguments].concat())
    };
    let dry_run = restore(&["--dry-run"]);
    assert_eq!((dry_run.code, dry_run.err.as_str()), (3, ""), "{}", dry_run.out);
    assert_ne!(settings(), before, "a dry run does nothing");
    let output = restore(&[]).expect_success();
    assert!(output.contains("22 added, 3 already present"), "{output}");
    assert_eq!(settings(), before);
    assert!(restore(&[]).expect_success().contains("0 added, 25 already present"));

    // A restore must not change a service that lvsmesh manages.
    let modified =
        full_save.replace(&format!("-A -t {VIP}:80 -s wlc"), &format!("-A -t {VIP}:80 -s rr"));
    std::fs::write(&file, modified).expect("the lab's directory is writable");
    let refused = restore(&[]);
    assert_eq!(refused.code, 1, "{}", refused.out);
    assert!(
        refused.err.contains(&format!(
            "tcp {VIP}:80: managed by lvsmesh, so it follows the document and was not restored"
        )),
        "{}",
        refused.err
    );
    assert_eq!(settings(), before);

    std::fs::write(&file, &saved).expect("the lab's directory is writable");
    let namespace = &deployment.fleet.lab.node(RS_1.0).namespace;
    let input = std::fs::File::open(&file).expect("it was just written");
    let ipvsadm_restore = namespace
        .run_inside(|| Command::new("ipvsadm").arg("-R").stdin(input).output())
        .expect("ipvsadm is installed");
    assert!(
        ipvsadm_restore.status.success(),
        "{}",
        String::from_utf8_lossy(&ipvsadm_restore.stderr)
    );
    let restored_listing =
        without_connection_counts(&ipvsadm(deployment, RS_1.0, "-Ln --thresholds"));
    let original_listing: Vec<_> =
        before[0].iter().filter(|line| !line.contains("192.168.3.")).collect();
    assert_eq!(
        restored_listing.iter().collect::<Vec<_>>(),
        original_listing,
        "ipvsadm -R takes what lvsctl saves"
    );
    ipvsadm(deployment, RS_1.0, "-C");
}

/// Returns the lines of a listing without the connection counts.
fn without_connection_counts(text: &str) -> Vec<String> {
    let line = |line: &str| {
        let words: Vec<_> = line.split_whitespace().collect();
        match words.split_last_chunk::<2>() {
            Some((kept, _)) if words[0] == "->" => kept.join(" "),
            _ => line.trim_end().to_owned(),
        }
    };
    text.lines().map(line).collect()
}

/// Waits until the counters include all traffic so far. The kernel updates them every 2 s, so the last requests would
/// otherwise appear after the counters have been zeroed, with a rate of their own.
fn wait_for_stable_counters(deployment: &ReferenceDeployment) {
    let counters = || ipvsadm(deployment, LVS_1.0, "-Ln --stats --exact");
    eventually("the counters stop changing", Duration::from_secs(30), || {
        let before = counters();
        std::thread::sleep(Duration::from_secs(3));
        (counters() == before).then_some(())
    });
}

fn assert_counters_are_zeroed(deployment: &ReferenceDeployment) {
    let vip = format!("{VIP}:80");
    let connection_count = || {
        let text = ipvsadm(deployment, LVS_1.0, "-Ln --stats");
        let line = text.lines().find(|line| line.contains(&format!("{vip} ")))?;
        line.split_whitespace().nth(2)?.parse::<u64>().ok()
    };
    wait_for_stable_counters(deployment);
    assert!(connection_count().is_some_and(|connections| connections > 0));
    let output = lvsctl(deployment, &format!("zero -t {vip}"));
    assert_eq!(output, format!("zeroed the counters of node `{}`\n", LVS_1.0));
    assert_eq!(connection_count(), Some(0));

    let unknown_service =
        deployment.fleet.ctl.run(&["ipvs", "zero", "--node", LVS_1.0, "-f", "99"]);
    assert_eq!(unknown_service.code, 4, "{}", unknown_service.err);
    assert!(
        unknown_service.err.contains("has no IPVS service fwmark 99"),
        "{}",
        unknown_service.err
    );

    // After an idle period the rates reach zero, and the merged table equals that of the only forwarding director.
    eventually("the rates are zero", scaled(Duration::from_secs(30)), || {
        let rates = ipvsadm(deployment, LVS_1.0, "-Ln --rate");
        let idle = |line: &str| line.split_whitespace().rev().take(5).all(|word| word == "0");
        rates.lines().skip(3).all(idle).then_some(())
    });
    wait_for_matching_output(deployment, "rate", "-Ln --rate");
    let merged = deployment.fleet.ctl.run(&["ipvs", "rate", "--all"]).expect_success();
    let single_node = lvsctl(deployment, "rate");
    assert_eq!(
        merged.lines().skip(1).collect::<Vec<_>>(),
        single_node.lines().skip(1).collect::<Vec<_>>()
    );
}
