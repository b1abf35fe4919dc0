//! A trial that lasts through accidents and edits, compared with the same events without lvsmesh.

use lvsmesh_tests::site::Site;

use super::guide::{DIRECTORS, boot, follow, install_and_import};
use super::*;

const CONFIG: &str = "/etc/keepalived/keepalived.conf";

/// An event, and the director that keepalived then makes master.
struct Step {
    name: &'static str,
    run: fn(&mut Site),
    master: Option<&'static str>,
}

/// The last step restores the state from before the first.
const STEPS: [Step; 8] = [
    Step { name: "a switch restart", run: restart_switch, master: Some(LVS_1.0) },
    Step {
        name: "a failover",
        run: |it| keepalived(it, "stop", &[LVS_1.0]),
        master: Some(LVS_2.0),
    },
    Step { name: "a reboot, agent first", run: |it| reboot(it, true), master: Some(LVS_1.0) },
    Step { name: "a reboot, keepalived first", run: |it| reboot(it, false), master: Some(LVS_1.0) },
    Step { name: "an edit of the document", run: edit_document, master: Some(LVS_1.0) },
    Step {
        name: "an edit of keepalived.conf",
        run: |it| move_service(it, 80, 81),
        master: Some(LVS_1.0),
    },
    Step { name: "the stop of both", run: |it| keepalived(it, "stop", &DIRECTORS), master: None },
    Step { name: "their start", run: restore_keepalived, master: Some(LVS_1.0) },
];

fn has_lvsmesh(site: &Site) -> bool {
    site.machine(LVS_1.0).host_path("/root/shop.yaml").exists()
}

fn keepalived(site: &Site, verb: &str, names: &[&str]) {
    for name in names {
        site.machine(name).run_ok(&format!("systemctl {verb} keepalived"));
    }
}

fn restart_switch(site: &mut Site) {
    MEMBERS.iter().for_each(|name| site.lab.unplug(name));
    std::thread::sleep(Duration::from_secs(5));
    MEMBERS.iter().for_each(|name| site.lab.plug(name));
}

fn reboot(site: &mut Site, agent_starts_first: bool) {
    let has_agent = has_lvsmesh(site);
    if has_agent {
        site.machine(LVS_1.0).run_ok("systemctl disable lvs-agent");
    }
    site.reboot(LVS_1.0, |_| ());
    let start_agent = || {
        if has_agent {
            site.machine(LVS_1.0).run_ok("systemctl enable --now lvs-agent");
            site.machine(LVS_1.0).retry_until_ok("lvsctl status || [ $? = 3 ]");
        }
    };
    if agent_starts_first {
        start_agent();
        std::thread::sleep(CLAIM_TIME);
    }
    keepalived(site, "start", &[LVS_1.0]);
    start_agent();
}

/// Adds a service that keepalived lacks, and changes a weight and a setting of the whole table.
fn edit_document(site: &mut Site) {
    if has_lvsmesh(site) {
        let director = site.machine(LVS_1.0);
        director.run_ok(
            "lvsctl realserver set 192.168.3.3 --weight 9
            lvsctl fleet set ipvs.timeouts.tcp=77s
            lvsctl service add dns vip=vi-1 port=80 protocol=udp pool=vi-1-80 --wait ready",
        );
        director.retry_until_ok(
            "lvsctl status | grep 'udp 192.168.3.100:80: a takeover would add the service'",
        );
        director.retry_until_ok("lvsctl status | grep 'weight is 3, should be 9'");
    }
}

/// Moves keepalived's service to another port. The real servers keep theirs, which direct routing ignores.
fn move_service(site: &Site, from: u16, to: u16) {
    for name in DIRECTORS {
        let director = site.machine(name);
        director.run_ok(&format!(
            "sed -i 's/{VIP} {from}/{VIP} {to}/' {CONFIG}; systemctl reload-or-restart keepalived"
        ));
        director.retry_until_ok(&format!("ipvsadm -Sn | grep {VIP}:{to}"));
    }
    // A yielding agent would create the missing service after 15 s.
    if has_lvsmesh(site) && to != 80 {
        std::thread::sleep(Duration::from_secs(15));
    }
}

fn restore_keepalived(site: &mut Site) {
    move_service(site, 81, 80);
}

/// Waits until `master` alone has the VIP, and each running keepalived has both real servers.
fn wait_until_settled(site: &Site, master: Option<&str>) {
    for name in DIRECTORS {
        let count = usize::from(master == Some(name));
        site.machine(name).retry_until_ok(&format!(
            "[ $(ip -o address show dev eth0 | grep -c {VIP}) = {count} ] &&
            {{ ! systemctl is-active keepalived || [ $(ipvsadm -Sn | wc -l) = 3 ]; }}"
        ));
    }
}

#[test]
fn kernels_equal_those_of_a_control_without_lvsmesh_after_every_event() {
    let mut site = boot();
    let control = STEPS.map(|Step { run, master, .. }| {
        run(&mut site);
        wait_until_settled(&site, master);
        std::thread::sleep(Duration::from_secs(2));
        full_kernel_state(&site.lab)
    });

    install_and_import(&site);
    follow(&site, "### Apply and preview");
    for (Step { name, run, master }, expected) in STEPS.into_iter().zip(&control) {
        run(&mut site);
        wait_until_settled(&site, master);
        std::thread::sleep(CLAIM_TIME);
        wait_for_kernel_state(&site.lab, expected, name);
        let director = site.machine(LVS_1.0);
        director.retry_until_ok(&match master {
            Some(master) => {
                format!(
                    "lvsctl status >status || [ $? = 3 ]; grep -E '^(SERVING|DEGRADED)' status \
                     && grep 'on trial (served by {master})' status"
                )
            }
            None => {
                "{ lvsctl status >status; [ $? = 3 ]; } && grep 'nobody answers' status".to_owned()
            }
        });
        // Not even for a moment.
        director.run_ok(r#"[ $(lvsctl status -o json | grep -c '"operations": 0') = 3 ]"#);
    }

    wait_until_served(&site.lab);
    follow(&site, "### Back out");
    wait_for_kernel_state(&site.lab, &control[STEPS.len() - 1], "the removal");
    wait_until_served(&site.lab);
}
