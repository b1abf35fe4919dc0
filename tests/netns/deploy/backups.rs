//! `docs/guides/backups.md`, with the package and systemd.

use lvsmesh_tests::site::Site;

use super::{A, B, MACHINES, Traffic, guide_code_block};
use crate::floating_ip::untracked_pair_commands;
use crate::releases::readme::markdown::{fenced_blocks, section};

const GUIDE: &str = include_str!("../../../docs/guides/backups.md");
const INSTALL: &str = "apt install ./lvsmesh_*.deb # on lvs-1 and lvs-2";

fn commands(heading: &str) -> Vec<String> {
    fenced_blocks(section(GUIDE, heading).expect(heading), Some("sh"))
}

fn start_pair() -> Site {
    let site = Site::boot_nodes(&MACHINES[..2]);
    site.run_commands(&untracked_pair_commands().concat());
    site
}

fn set_up_the_timer(site: &Site, name: &str) {
    let machine = site.machine(name);
    let [script, start] = &commands("## Back up every day")[..] else { panic!("not two blocks") };
    for (path, text) in [
        ("/usr/local/sbin/lvs-backup", script),
        ("/etc/systemd/system/lvs-backup.service", &guide_code_block("backups", "ini", 0)),
        ("/etc/systemd/system/lvs-backup.timer", &guide_code_block("backups", "ini", 1)),
    ] {
        assert!(GUIDE.contains(path), "{path}");
        std::fs::write(machine.host_path(path), text).expect("there is room");
    }
    machine.run_ok(start);
}

/// Replaces both disks, and installs the package. Each machine gets back only its `/var/backups/lvsmesh/*/*`.
fn lose_both_disks(site: &mut Site) {
    let archives = [A, B].map(|name| {
        let archive = site.machine(name).run("tar -C /var/backups/lvsmesh/* -c .");
        assert!(archive.status.success(), "{archive:?}");
        (name, archive.stdout)
    });
    for (name, archive) in archives {
        site.reimage(name);
        std::fs::write(site.machine(name).host_path("/root/backup.tar"), archive)
            .expect("there is room");
        site.machine(name).run_ok("tar -xf backup.tar");
    }
    site.run_commands(INSTALL);
}

/// Asserts that a new client gets a page from `name` through the VIP.
fn assert_served_by(site: &Site, name: &str) {
    Traffic::start(site).wait_until_served_by(name);
}

#[test]
fn the_timer_makes_backups_from_which_a_document_and_a_fleet_are_restored() {
    let mut site = start_pair();
    let first = site.machine(A);
    first.run_ok(&commands("## Save a snapshot")[0]);
    first.run_ok("lvsctl vip remove www --yes --wait");
    first.run_ok(&commands("## Restore the document")[0].replace(" # ", " --yes # "));
    assert_served_by(&site, A);

    first.run_ok("install -D -m 600 /etc/hostname /etc/lvsmesh/secrets/token");
    for name in [A, B] {
        set_up_the_timer(&site, name);
    }
    // A machine that was off at midnight catches up, also without a quorum, and deletes only old backups.
    site.machine(B).run_ok("systemctl stop lvs-agent");
    first.run_ok(
        "systemctl stop lvs-backup.timer
        cd /var/backups/lvsmesh
        rm -r *
        mkdir old recent
        touch -d '32 days ago' old
        touch -d '29 days ago' recent /var/lib/systemd/timers/stamp-lvs-backup.timer
        systemctl start lvs-backup.timer",
    );
    first.retry_until_ok("[ ! -e /var/backups/lvsmesh/old ]");
    first.run_ok("rmdir /var/backups/lvsmesh/recent");
    assert_eq!(first.run_ok("find /var/backups/lvsmesh/* -perm /077"), "");
    let document = first.run_ok("lvsctl get | grep -v '^#'");

    lose_both_disks(&mut site);
    site.run_commands(&commands("## Rebuild a fleet from a snapshot")[0]);
    assert_served_by(&site, A);
    let first = site.machine(A);
    assert_eq!(first.run_ok("lvsctl get | grep -v '^#'"), document);
    first.run_ok("[ -s /etc/lvsmesh/secrets/token ]");
    first.fail_over_to(B);
    assert_served_by(&site, B);
}

#[test]
fn a_data_directory_brings_back_the_fleet_with_its_logins() {
    let mut site = start_pair();
    let login = site.machine(A).run_ok("lvsctl operator create ada --role editor --file -");
    for name in [A, B] {
        set_up_the_timer(&site, name);
    }
    site.run_commands(&commands("## Back up the CA")[0]);
    site.machine(B).run_ok("mv data.tar.gz /var/backups/lvsmesh/*/");

    lose_both_disks(&mut site);
    site.run_commands(&commands("## Recover a fleet from a data directory")[0]);
    assert_served_by(&site, B);
    std::fs::write(site.machine(A).host_path("/root/ada.login"), login).unwrap();
    site.machine(A).run_ok("lvsctl login ada.login; lvsctl vip set www vrrp.vrid=52");
}
