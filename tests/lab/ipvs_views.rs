//! Every view of lvsctl beside ipvsadm's, of the same kernel: with the services of the fleet, and with all that ipvsadm can make.

use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::document::{LVS_1, RS_1, VIP};
use lvsmesh_tests::pace::poll_until;
use lvsmesh_tests::reference::ReferenceDeployment;
use lvsmesh_tests::{eventually, scaled};

/// What is made beside the fleet's own service: every kind of service, destination and tunnel.
const FOREIGN: [&str; 22] = [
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

/// A view of lvsctl and the command of ipvsadm whose bytes it prints.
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

/// Runs ipvsadm on a node; the words of the command are one blank apart.
#[track_caller]
fn ipvsadm(running: &ReferenceDeployment, node: &str, command: &str) -> String {
    let namespace = &running.fleet.lab.node(node).namespace;
    let output = namespace
        .run_inside(|| Command::new("ipvsadm").args(command.split(' ')).output())
        .expect("ipvsadm is installed");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "ipvsadm {command}: {errors}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Runs `lvsctl ipvs` for the first director.
fn lvsctl(running: &ReferenceDeployment, command: &str) -> String {
    let words: Vec<&str> = ["ipvs"].into_iter().chain(command.split(' ')).collect();
    running.fleet.ctl.run(&[&words[..], &["--node", LVS_1.0]].concat()).expect_success()
}

/// Compares a view with ipvsadm's until they are the same: the estimator, or a connection's end, may come between the two questions.
#[track_caller]
fn same(running: &ReferenceDeployment, ours: &str, theirs: &str) -> String {
    let mut last = None;
    let found = poll_until(Duration::from_secs(20), || {
        let pair = (lvsctl(running, ours), ipvsadm(running, LVS_1.0, theirs));
        if pair.0 == pair.1 {
            return Some(pair.0);
        }
        last = Some(pair);
        None
    });
    found.unwrap_or_else(|| panic!("lvsctl ipvs {ours} and ipvsadm {theirs}: {last:#?}"))
}

#[test]
fn every_view_is_ipvsadms_byte_for_byte_and_a_saved_table_comes_back_whole() {
    let running = ReferenceDeployment::start();
    running.apply_document("50s");
    for command in FOREIGN {
        ipvsadm(&running, LVS_1.0, command);
    }
    ipvsadm(&running, LVS_1.0, "--set 901 121 301");
    ipvsadm(&running, LVS_1.0, "--start-daemon master --mcast-interface eth0 --syncid 5");
    ipvsadm(
        &running,
        LVS_1.0,
        "--start-daemon backup --mcast-interface eth0 --syncid 5 --mcast-group 224.0.0.82 --mcast-port 8849 --mcast-ttl 3 --sync-maxlen 1400",
    );
    let counted = |text: &str| {
        let line = text.lines().find(|line| line.contains(&format!("{VIP}:80 ")))?.to_owned();
        let connections = line.split_whitespace().nth(2)?.parse::<u64>().ok()?;
        (connections > 0).then_some(line)
    };
    // On a machine that is too busy the other director may hold by now: it is moved back, and the requests are made again.
    eventually("the requests are counted", Duration::from_secs(30), || {
        if running.fleet.ctl.status().is_some_and(|status| {
            status.vips.iter().any(|vip| !vip.holder.is_empty() && vip.holder != LVS_1.0)
        }) {
            let moved = running.fleet.ctl.run(&["failover", "--to", LVS_1.0]);
            lvsmesh_tests::pace::log_line(&format!("moved back: {}{}", moved.out, moved.err));
        }
        for _ in 0..6 {
            drop(running.fetch_once());
        }
        counted(&ipvsadm(&running, LVS_1.0, "-Ln --stats"))
    });
    for (ours, theirs) in VIEWS {
        let text = same(&running, ours, theirs);
        assert!(!text.is_empty(), "{ours}");
        if ours.starts_with("stats") {
            assert!(counted(&text).is_some(), "with the requests in it: {text}");
        }
    }

    // Seconds pass between the two questions: all but they are the same.
    let timeless = |text: String| {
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
    for more in ["", " --persistent-conn"] {
        let mut last = None;
        let found = poll_until(Duration::from_secs(30), || {
            let ours = timeless(lvsctl(&running, &format!("conns{more}")));
            let theirs = timeless(ipvsadm(&running, LVS_1.0, &format!("-Lnc{more}")));
            last = Some((ours.clone(), theirs.clone()));
            (ours == theirs).then_some(ours)
        });
        let lines = found.unwrap_or_else(|| panic!("conns{more}: {last:#?}"));
        assert!(lines.len() > 3 && lines.iter().any(|line| line.contains("mm:ss")), "{lines:#?}");
    }
    restored(&running);
    zeroed(&running);
}

/// What is not lvsmesh's is saved, taken away, and put back by lvsctl; and by ipvsadm on another node.
fn restored(running: &ReferenceDeployment) {
    let saved = lvsctl(running, "save --foreign");
    assert!(saved.contains(" -x 1000 -y 800\n") && !saved.contains(&VIP.to_string()), "{saved}");
    let theirs = ipvsadm(running, LVS_1.0, "-Sn");
    let whole = lvsctl(running, "save");
    // ipvsadm's own save lacks these, and has a mark that it does not read back.
    let lost = whole
        .replace(" -x 1000 -y 800", "")
        .replace(" -x 9\n", "\n")
        .replace(" -x 4 -y 3", "")
        .replace("-s wlc -M 255.255.255.0", "-s wlc")
        .replace("-f 4294967295", "-f -1");
    assert_eq!(lost, theirs);

    let file = running.fleet.ctl.directory.join("saved");
    let path = file.to_string_lossy();
    std::fs::write(&file, &whole).expect("the lab's directory is writable");
    let views = ["-Ln --thresholds", "-Ln --tun-info", "-Sn"];
    let settings = || views.map(|view| settled(&ipvsadm(running, LVS_1.0, view)));
    let before = settings();
    for line in saved.lines().filter(|line| line.starts_with("-A")) {
        let words: Vec<_> = line.split(' ').skip(1).take_while(|word| *word != "-s").collect();
        ipvsadm(running, LVS_1.0, &format!("-D {}", words.join(" ")));
    }
    assert_ne!(settings(), before, "they are gone");

    let restore = |more: &[&str]| {
        let words = ["ipvs", "restore", "--node", LVS_1.0, "-f", &path];
        running.fleet.ctl.run(&[&words[..], more].concat())
    };
    let shown = restore(&["--dry-run"]);
    assert_eq!((shown.code, shown.err.as_str()), (3, ""), "{}", shown.out);
    assert_ne!(settings(), before, "a dry run does nothing");
    let done = restore(&[]).expect_success();
    assert!(done.contains("22 added, 3 already present"), "{done}");
    assert_eq!(settings(), before);
    assert!(restore(&[]).expect_success().contains("0 added, 25 already present"));

    // lvsmesh's own service is not for a restore to change.
    let other = whole.replace(&format!("-A -t {VIP}:80 -s wlc"), &format!("-A -t {VIP}:80 -s rr"));
    std::fs::write(&file, other).expect("the lab's directory is writable");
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
    let namespace = &running.fleet.lab.node(RS_1.0).namespace;
    let input = std::fs::File::open(&file).expect("it was just written");
    let taken = namespace
        .run_inside(|| Command::new("ipvsadm").arg("-R").stdin(input).output())
        .expect("ipvsadm is installed");
    assert!(taken.status.success(), "{}", String::from_utf8_lossy(&taken.stderr));
    let there = settled(&ipvsadm(running, RS_1.0, "-Ln --thresholds"));
    let here: Vec<_> = before[0].iter().filter(|line| !line.contains("192.168.3.")).collect();
    assert_eq!(there.iter().collect::<Vec<_>>(), here, "ipvsadm -R takes what lvsctl saves");
    ipvsadm(running, RS_1.0, "-C");
}

/// Lines without the counts of connections.
fn settled(text: &str) -> Vec<String> {
    let line = |line: &str| {
        let words: Vec<_> = line.split_whitespace().collect();
        match words.split_last_chunk::<2>() {
            Some((kept, _)) if words[0] == "->" => kept.join(" "),
            _ => line.trim_end().to_owned(),
        }
    };
    text.lines().map(line).collect()
}

fn zeroed(running: &ReferenceDeployment) {
    let vip = format!("{VIP}:80");
    let counted = || {
        let text = ipvsadm(running, LVS_1.0, "-Ln --stats");
        let line = text.lines().find(|line| line.contains(&format!("{vip} ")))?;
        line.split_whitespace().nth(2)?.parse::<u64>().ok()
    };
    assert!(counted().is_some_and(|connections| connections > 0));
    let said = lvsctl(running, &format!("zero -t {vip}"));
    assert_eq!(said, format!("zeroed the counters of node `{}`\n", LVS_1.0));
    assert_eq!(counted(), Some(0));

    let nowhere = running.fleet.ctl.run(&["ipvs", "zero", "--node", LVS_1.0, "-f", "99"]);
    assert_eq!(nowhere.code, 4, "{}", nowhere.err);
    assert!(nowhere.err.contains("has no IPVS service fwmark 99"), "{}", nowhere.err);

    // Idle for a while: the averages go to zero, and the merged table is the one director's that forwards.
    eventually("the rates are zero", scaled(Duration::from_secs(30)), || {
        let rates = ipvsadm(running, LVS_1.0, "-Ln --rate");
        let idle = |line: &str| line.split_whitespace().rev().take(5).all(|word| word == "0");
        rates.lines().skip(3).all(idle).then_some(())
    });
    same(running, "rate", "-Ln --rate");
    let merged = running.fleet.ctl.run(&["ipvs", "rate", "--all"]).expect_success();
    let alone = lvsctl(running, "rate");
    assert_eq!(
        merged.lines().skip(1).collect::<Vec<_>>(),
        alone.lines().skip(1).collect::<Vec<_>>()
    );
}
