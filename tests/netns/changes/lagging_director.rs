//! Previews, guards and edits through a director that has missed a change.

use std::time::Duration;

use lvsmesh_tests::ci_job::run_review_job;
use lvsmesh_tests::ctl::{CtlOutput, Lvsctl};
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, LVS_3, VIP};
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::{Fleet, Lab, disk, eventually};

const DIRECTOR: &[&str] = &["director"];

/// Three directors, of which the first in [`Fleet::ctl`] is behind.
struct Scene {
    fleet: Fleet,
    /// Reaches only the director that is behind.
    lagging: Lvsctl,
    /// Reaches only the directors that have a quorum.
    current: Lvsctl,
}

impl Scene {
    fn start(old: &Document, missed: &Document) -> Self {
        let voters = &[(LVS_1.0, DIRECTOR), (LVS_2.0, DIRECTOR), (LVS_3.0, DIRECTOR)];
        let lab = Lab::new(&[LVS_1, LVS_2, LVS_3, CLIENT]);
        let fleet = Fleet::start_on(lab, &Options { voters, ..Options::default() });
        fleet.apply(old);
        let lagging = fleet.ctl_via(LVS_1.0);
        eventually("the first director has the old document", Duration::from_secs(30), || {
            lagging.status()?.node(LVS_1.0).filter(|node| node.revision == 1).map(drop)
        });
        fleet.lab.cut_control_plane(LVS_1.0, CLIENT.1);
        let current = Lvsctl { endpoints: fleet.ctl.endpoints[1..].to_vec(), ..fleet.ctl.clone() };
        eventually("the others commit a change", Duration::from_secs(60), || {
            (current.apply(&missed.to_yaml(), &[]).code == 0).then_some(())
        });
        Self { fleet, lagging, current }
    }

    fn real_server_count(&self) -> usize {
        self.current.run(&["get", "pools"]).expect_success().matches("address:").count()
    }
}

fn with_real_servers(count: u8) -> Document {
    let servers = (1..=count).map(|host| format!("{{ address: 10.0.0.{host}, port: 80 }}"));
    let servers = Vec::from_iter(servers).join(", ");
    let pools_and_services = format!(
        "pools: [{{ name: web, check: none, real_servers: [{servers}] }}]\n\
         services: [{{ name: web, vip: web, port: 80, pool: web }}]"
    );
    Document { pools_and_services, ..Document::vip_only() }
}

fn plan(ctl: &Lvsctl, document: &Document, format: &str) -> CtlOutput {
    let file = ctl.directory.join("planned.yaml");
    std::fs::write(&file, document.to_yaml()).expect("the lab's directory is writable");
    ctl.run(&["plan", "-f", &file.to_string_lossy(), "-o", format])
}

fn plan_json(ctl: &Lvsctl, document: &Document) -> serde_json::Value {
    let output = plan(ctl, document, "json");
    serde_json::from_str(&output.out).unwrap_or_else(|_| panic!("{output:#?}"))
}

#[test]
fn plan_uses_the_leaders_revision_or_says_that_it_may_be_out_of_date() {
    let old = Document::vip_only();
    let missed = Document { addresses: format!("{VIP}, 192.168.3.110"), ..old.clone() };
    let Scene { mut fleet, lagging, .. } = Scene::start(&old, &missed);

    let planned = plan_json(&fleet.ctl, &old);
    assert!(planned["outages"].to_string().contains("192.168.3.110"), "{planned:#}");
    assert_ne!(planned["stale"], true, "{planned:#}");

    let planned = plan(&lagging, &old, "table");
    assert!(format!("{}{}", planned.out, planned.err).contains("out of date"), "{planned:#?}");
    let review = run_review_job(&lagging, &old.to_yaml());
    assert!(planned.code == 6 && review.code != 0, "{planned:#?} {review:#?}");

    fleet.kill(LVS_3.0);
    let planned = plan_json(&fleet.ctl, &old);
    assert_eq!(planned["stale"], true, "{planned:#}");
}

#[test]
fn review_job_passes_no_outage_through_a_director_whose_disk_is_full() {
    let fleet = Fleet::start();
    let old = Document::vip_only();
    fleet.apply(&old);
    fleet.wait_until_held_by(LVS_1.0);
    let _full = disk::fail_writes(fleet.agent(LVS_2.0), "ENOSPC");
    let missed = Document { addresses: format!("{VIP}, 192.168.3.110"), ..old.clone() };
    let _applied = fleet.ctl_via(LVS_1.0).apply(&missed.to_yaml(), &[]).expect_success();
    let _log = fleet.agent(LVS_2.0).wait_for_log("No space left on device");

    let lagging = fleet.ctl_via(LVS_2.0);
    let harmful = run_review_job(&lagging, &old.to_yaml());
    assert!(harmful.code != 0 && harmful.err.contains("No space left on device"), "{harmful:#?}");
}

#[test]
fn guards_and_edits_use_the_leaders_revision() {
    let scene = Scene::start(&with_real_servers(2), &with_real_servers(20));
    let ctl = &scene.fleet.ctl;
    // Compared with the old document, this one removes nothing.
    let outdated = with_real_servers(3).to_yaml();

    let refused = ctl.apply(&outdated, &["--max-delete", "5"]);
    assert!(refused.code == 1 && refused.err.contains("--max-delete"), "{refused:#?}");
    assert_eq!(scene.real_server_count(), 20);

    let _edited = ctl.run(&["pool", "set", "web", "min_healthy=2"]).expect_success();
    assert_eq!(scene.real_server_count(), 20);

    let drained = ctl.apply(&outdated, &["--drain", "1s", "--dry-run"]);
    assert!(drained.out.contains("17 removed real servers drain"), "{drained:#?}");
}
