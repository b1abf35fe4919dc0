//! A VIP group on trial beside a keepalived pair, and the ways to end the trial.

use std::net::Ipv4Addr;
use std::time::Duration;

use lvsmesh_tests::ctl::CtlOutput;
use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::peers::Keepalived;
use lvsmesh_tests::probe::{Echo, Prober, probe_once};
use lvsmesh_tests::{Lab, eventually, timing};

const TIMEOUT: Duration = Duration::from_secs(30);
const DIRECTORS: [&str; 2] = [LVS_1.0, LVS_2.0];
/// Longer than any timer after which a yielding group is claimed.
const CLAIM_TIME: Duration = Duration::from_secs(6);

struct Pair {
    keepalived: Vec<Keepalived>,
    _echoes: [Echo; 2],
    fleet: Fleet,
    /// The result of `import keepalived --trial`.
    imported: String,
}

impl Pair {
    /// Starts keepalived with these further instance `settings`, and a fleet without a document.
    fn start(settings: &str) -> Self {
        let lab = Lab::new(&[LVS_1, LVS_2, RS_1, CLIENT]);
        let echoes = DIRECTORS.map(|name| Echo::start(lab.node(name)));
        let start = |(name, priority): (&str, u8)| {
            let config = format!(
                "vrrp_instance web {{\n interface eth0\n virtual_router_id 51\n priority {priority}\n {settings}\n \
                 virtual_ipaddress {{\n {VIP}\n }}\n}}\n"
            );
            Keepalived::start_with_config(&lab, lab.node(name), &config)
        };
        let keepalived = [(LVS_1.0, 150), (LVS_2.0, 100)].map(start).into();
        let fleet =
            Fleet::start_on(lab, &Options { dedicated_directors: true, ..Options::default() });
        let [master, backup] = DIRECTORS.map(|name| {
            format!("--node={name}={}/keepalived.conf", fleet.lab.directory(name).display())
        });
        let import =
            ["import", "keepalived", "--no-strict", "--fleet=lab", "--trial", &master, &backup];
        let imported = fleet.ctl.run(&import).expect_success();
        let pair = Self { keepalived, _echoes: echoes, fleet, imported };
        pair.wait_until_answered_by(Some(LVS_1.0));
        pair
    }

    fn on_trial(settings: &str) -> Self {
        let pair = Self::start(settings);
        let _ready = pair.fleet.ctl.apply(&pair.imported, &["--wait", "ready"]).expect_success();
        pair
    }

    fn without_key(&self) -> String {
        self.imported.replace("trial: true", "trial: false")
    }

    fn run(&self, command: &str) -> CtlOutput {
        self.fleet.ctl.run(&Vec::from_iter(command.split(' ')))
    }

    fn wait_until_answered_by(&self, name: Option<&str>) {
        eventually(&format!("{name:?} answers"), TIMEOUT, || {
            (probe_once(self.fleet.client(), VIP).as_deref() == name).then_some(())
        });
    }

    fn wait_for_headline(&self, exit_code: i32, headline: &str) {
        let mut last = None;
        let found = timing::poll_until(TIMEOUT, || {
            let status = last.insert(self.run("status"));
            let first_line = status.out.lines().next().unwrap_or_default();
            (status.code == exit_code && first_line.contains(headline)).then_some(())
        });
        assert!(found.is_some(), "{last:?}");
    }

    /// Takes the VIP over on `lvs-2`, while keepalived keeps running on `lvs-1`.
    fn take(&mut self) {
        self.keepalived.remove(1).stop();
        let _taken = self.run("vip take web").expect_success();
        self.wait_until_answered_by(Some(LVS_2.0));
    }

    fn wait_for_event(&self, text: &str) {
        eventually(text, TIMEOUT, || self.run("events").out.contains(text).then_some(()));
    }

    fn assert_on_trial(&self, revision: u64) {
        assert!(self.run("get").expect_success().contains("trial: true"));
        assert_eq!(self.fleet.ctl.status().expect("an agent answers").revision, revision);
    }
}

#[track_caller]
fn assert_fails_with(output: &CtlOutput, text: &str) {
    assert!(output.code != 0 && output.err.contains(text), "{output:?}");
}

#[test]
fn status_follows_keepalived_and_the_fleet_claims_nothing_until_the_trial_ends() {
    let mut pair = Pair::on_trial("");
    let status = pair.run("status").expect_success();
    assert!(
        status.starts_with("SERVING") && status.contains("on trial (served by lvs-1)"),
        "{status}"
    );
    assert!(pair.run("node can-stop lvs-1").expect_success().contains("can be stopped"));
    assert_fails_with(&pair.run("failover --vip web"), "on trial");
    assert!(!pair.run("doctor --all").out.contains("keepalived"));

    pair.wait_for_event("lvs-1 serves VIP group web");
    pair.keepalived.remove(0).stop();
    pair.wait_for_headline(0, "on trial: another program on lvs-2 serves web");
    pair.wait_for_event("which is on trial, moved from lvs-1 to lvs-2");
    pair.keepalived.remove(0).stop();
    pair.wait_for_headline(3, "on trial: nobody answers for web");
    timing::assert_no_fault_for("nobody answers", CLAIM_TIME, || {
        probe_once(pair.fleet.client(), VIP)
    });
    for name in DIRECTORS {
        pair.fleet
            .lab
            .run_on(name, &format!("! {{ ip address; tc qdisc; }} | grep -e {VIP} -e clsact"));
    }

    let _ended = pair.run("vip set web trial=false --wait ready").expect_success();
    assert!(probe_once(pair.fleet.client(), VIP).is_some());
}

#[test]
fn status_leads_from_the_end_of_the_trial_to_the_takeover() {
    let mut pair = Pair::on_trial("");
    let _ended = pair.run("vip set web trial=false --wait ready").expect_success();
    let status = eventually("the holder receives keepalived's adverts", TIMEOUT, || {
        Some(pair.run("status").out).filter(|status| status.contains("yielding to it"))
    });
    assert!(!status.contains("sends no VRRP adverts"), "{status}");
    assert!(!status.contains("lvsctl rollback"), "a rollback would be refused: {status}");
    let first_step = status.lines().find(|line| line.contains("next:")).unwrap_or_default();
    assert!(first_step.contains("lvsctl vip take web"), "{status}");

    pair.take();
    pair.wait_for_headline(0, "lvs-2 serves web");
    assert!(!pair.run("status").out.contains("vip take"));
}

#[test]
fn end_of_the_trial_records_no_move_although_the_leader_has_changed() {
    let mut pair = Pair::on_trial("");
    pair.fleet.kill(LVS_1.0);
    pair.fleet.wait_for_status("lvs-2 leads", TIMEOUT, |it| it.quorum && it.leader == LVS_2.0);
    // The leader records the holder before it reports a node as unreachable.
    pair.wait_for_event("node lvs-1 is unreachable");
    let _ended = pair.run("vip set web trial=false").expect_success();
    pair.fleet.agent_mut(LVS_1.0).start();
    pair.wait_for_event("node lvs-1 is reachable again");
    let events = pair.run("events").expect_success();
    assert!(!events.contains("moved from"), "{events}");
}

#[test]
fn served_group_cannot_return_to_its_trial() {
    let mut pair = Pair::on_trial("");
    let ctl = pair.fleet.ctl.clone();
    let ended = pair.without_key();
    let plan = ctl.apply(&ended, &["--dry-run"]);
    assert!(format!("{plan:?}").contains("vips/web: this change ends the trial"), "{plan:?}");
    assert_fails_with(&ctl.apply(&ended, &["--confirm-within", "1h"]), "without --confirm-within");
    // Neither change ends a trial by itself, but a rollback would undo both.
    let _moved = ctl
        .apply(&pair.imported.replace(".100", ".200"), &["--confirm-within", "1h"])
        .expect_success();
    let returned = ended.replace("name: web", "name: other");
    assert_fails_with(
        &ctl.apply(&returned, &["--confirm-within", "1h"]),
        "without --confirm-within",
    );
    let _restored = ctl.apply(&pair.imported, &[]).expect_success();

    pair.take();
    assert_fails_with(&ctl.apply(&pair.imported, &[]), "remove `trial: true` from the file");
    for command in ["vip set web trial=true", "rollback 1"] {
        assert_fails_with(&pair.run(command), "a trial cannot start again");
    }
    assert_eq!(probe_once(pair.fleet.client(), VIP).as_deref(), Some(LVS_2.0));
}

#[test]
fn imported_file_fails_no_request_after_the_migration() {
    let mut pair = Pair::on_trial("nopreempt");
    pair.take();
    pair.keepalived.remove(0).stop();
    let prober = Prober::start_with_interval(Duration::from_millis(20), pair.fleet.client(), VIP);
    assert_ne!(pair.fleet.ctl.apply(&pair.imported, &[]).code, 0);
    let _applied = pair.fleet.ctl.apply(&pair.without_key(), &["--wait", "ready"]).expect_success();
    // A client that must ask for the MAC address again.
    let newcomer = pair.fleet.lab.node(RS_1.0);
    assert_eq!(probe_once(newcomer, VIP).as_deref(), Some(LVS_2.0));
    std::thread::sleep(Duration::from_secs(2));
    let (sent, lost) = prober.finish();
    assert!(sent > 0 && lost == 0, "{lost} of {sent} requests were lost");
}

#[test]
fn refused_take_leaves_the_group_on_trial() {
    let pair = Pair::on_trial("");
    assert_fails_with(&pair.run("vip take web --priority 120"), "which has 150");
    pair.fleet.set_mandatory_item(LVS_2.0, false);
    pair.fleet.wait_for_status("the item fails", TIMEOUT, |it| {
        it.all_warnings().contains("after its trial")
    });
    assert_fails_with(&pair.run("vip take web"), "no director can hold it");
    pair.assert_on_trial(1);

    let _added = pair
        .run("vip add anycast 198.51.100.1 attach=routed trial=true --wait ready")
        .expect_success();
    assert_fails_with(&pair.run("vip take anycast"), "vip set anycast trial=false");
    pair.assert_on_trial(2);
    pair.fleet.set_mandatory_item(LVS_2.0, true);
    eventually("the fleet is healthy", TIMEOUT, || (pair.run("status").code == 0).then_some(()));
}

#[test]
fn backup_with_ah_goes_first_after_the_trial_has_ended() {
    let mut pair = Pair::on_trial("authentication {\n auth_type AH\n auth_pass 1111\n }");
    let _ended = pair.run("vip set web trial=false --wait ready").expect_success();
    pair.fleet.wait_for_status("lvs-2 has the lease", TIMEOUT, |it| it.vips[0].holder == LVS_2.0);
    pair.keepalived.remove(0).stop();
    pair.keepalived[0].wait_for_state("MASTER", TIMEOUT);
    std::thread::sleep(CLAIM_TIME);
    let status = pair.run("status -o json").out;
    assert!(status.contains(r#""silent": true"#), "{status}");
    assert_eq!(pair.fleet.nodes_with_vip(), [LVS_2.0]);
}

#[test]
fn excluded_director_blocks_the_vip_after_a_restart_beside_an_unrelated_keepalived() {
    let mut pair = Pair::start("");
    let own = Ipv4Addr::new(192, 168, 3, 200);
    let document = format!(
        "fleet: {{ name: lab }}\nvips: [{{ name: db, addresses: [{own}], interface: eth0, attach: responder, vrrp: {{ vrid: 52 }} }}]"
    );
    let _ready = pair.fleet.ctl.apply(&document, &["--wait", "ready"]).expect_success();
    pair.fleet.lab.pin_neighbour(CLIENT.0, own, LVS_1.0);
    assert!(probe_once(pair.fleet.client(), own).is_some());
    DIRECTORS.iter().for_each(|name| pair.fleet.set_mandatory_item(name, false));
    for restarts in [false, true] {
        if restarts {
            pair.fleet.agent_mut(LVS_1.0).restart();
        }
        let blocks = "timeout 30 sh -c 'until nft list tables | grep -q lvsmesh_exclusion; do sleep 0.1; done'";
        pair.fleet.lab.run_on(LVS_1.0, blocks);
        assert_eq!(probe_once(pair.fleet.client(), own), None);
    }
}

#[test]
fn served_group_sends_nothing_from_the_vip_of_a_trial() {
    let pair = Pair::on_trial("");
    let _added = pair
        .run("vip add db 192.168.3.200 vrrp.vrid=52 arbiters=[192.168.3.3] --wait ready")
        .expect_success();
    // keepalived's VIP is nearer to this arbiter than the directors' own addresses are.
    pair.fleet.lab.run_on(RS_1.0, "ip address add 192.168.3.99/24 dev eth0");
    let _changed = pair.run("vip set db arbiters=[192.168.3.99] --wait ready").expect_success();
    pair.fleet.lab.run_on(RS_1.0, "ip neighbour flush dev eth0");
    std::thread::sleep(Duration::from_secs(3));
    pair.fleet.lab.run_on(RS_1.0, &format!("! ip neighbour | grep '{VIP} '"));
}
