//! Shorter trials beside other kinds of keepalived setups.

use std::net::{IpAddr, TcpListener};

use lvsmesh_tests::Fleet;
use lvsmesh_tests::connections::start_tcp_echo;
use lvsmesh_tests::document::VIP_V6;
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::lab::ipv6_address;
use lvsmesh_tests::peers::Keepalived;

use super::setups::withdraw;
use super::*;

const DIRECTORS: [&str; 2] = [LVS_1.0, LVS_2.0];

fn instance(name: &str, vip: IpAddr, vrid: u8, is_master: bool, settings: &str) -> String {
    let priority = if is_master { 150 } else { 100 };
    format!(
        "vrrp_instance {name} {{\n interface eth0\n virtual_router_id {vrid}\n priority {priority}\n {settings}\n \
         virtual_ipaddress {{\n {vip}\n }}\n}}\n"
    )
}

fn virtual_server(vip: IpAddr) -> String {
    let server = if vip.is_ipv4() { IpAddr::from(RS_1.1) } else { ipv6_address(RS_1.1).into() };
    format!(
        "virtual_server {vip} 80 {{\n delay_loop 2\n lb_algo wrr\n lb_kind DR\n protocol TCP\n \
         real_server {server} 80 {{\n weight 3\n TCP_CHECK {{\n connect_timeout 5\n }}\n }}\n}}\n"
    )
}

/// The echo server listens only on IPv4.
fn answer_ipv6_health_checks(lab: &Lab) {
    let bind = || TcpListener::bind((ipv6_address(RS_1.1), 80));
    let listener = lab.node(RS_1.0).namespace.run_inside(bind).expect("the port is free");
    std::thread::spawn(move || listener.incoming().for_each(drop));
}

struct Trial {
    keepalived: Vec<Keepalived>,
    fleet: Fleet,
    /// The kernels before any agent has run.
    control: BTreeSet<String>,
    imported: String,
}

impl Trial {
    /// Starts keepalived with the configuration that `config` returns for the first and the second director. Each of
    /// `vips` must then be on one of them.
    fn start(config: impl Fn(bool) -> String, vips: &[IpAddr], import_options: &[&str]) -> Self {
        Lab::require_ipvs();
        let lab = Lab::dual_stack(&[&[LVS_1, LVS_2, RS_1], &CLIENTS[..]].concat());
        start_tcp_echo(lab.node(RS_1.0), 80);
        answer_ipv6_health_checks(&lab);
        add_hidden_vip(&lab, RS_1.0, "lo");
        if !config(true).contains("vrrp_instance") {
            lab.run_on(LVS_1.0, &format!("ip address add {VIP}/32 dev eth0"));
        }
        let start =
            |name| Keepalived::start_with_config(&lab, lab.node(name), &config(name == LVS_1.0));
        let keepalived = DIRECTORS.map(start).into();
        eventually("keepalived has its VIPs and tables", TIMEOUT, || {
            let addresses = DIRECTORS.map(|name| output_of(&lab, name, "ip address")).concat();
            let has_vips = vips.iter().all(|vip| addresses.contains(&format!("{vip}/")));
            (has_vips && DIRECTORS.iter().all(|name| table(&lab, name).contains("-w 3")))
                .then_some(())
        });
        std::thread::sleep(Duration::from_secs(2));
        let control = full_kernel_state(&lab);

        let fleet = Fleet::start_on(lab, &Options::default());
        let [first, second] = DIRECTORS.map(|name| {
            format!("--node={name}={}/keepalived.conf", fleet.lab.directory(name).display())
        });
        let import =
            ["import", "keepalived", "--no-strict", "--fleet=lab", "--trial", &first, &second];
        let imported = fleet.ctl.run(&[&import, import_options].concat()).expect_success();
        // The weight differs, so that a table shows who has written it.
        let imported = imported.replace("weight: 3", "weight: 7");
        let _ready = fleet.ctl.apply(&imported, &["--wait", "ready"]).expect_success();
        Self { keepalived, fleet, control, imported }
    }

    fn wait_for_preview(&self, text: &str) {
        self.fleet.wait_for_status(text, TIMEOUT, |status| status.all_warnings().contains(text));
    }

    /// Stops the keepalived of each director in turn, and removes lvsmesh.
    fn assert_changes_nothing(mut self) {
        let fleet = &self.fleet;
        self.wait_for_preview("weight is 3, should be 7");
        assert_is_served(&fleet.ctl.run(&["status"]).out);
        for name in DIRECTORS {
            let config = std::fs::read_to_string(fleet.lab.directory(name).join("keepalived.conf"));
            self.keepalived.remove(0).stop();
            std::thread::sleep(CLAIM_TIME);
            assert_eq!(table(&fleet.lab, name), "");
            assert_is_served(&fleet.ctl.run(&["status"]).out);
            let restarted = Keepalived::start_with_config(
                &fleet.lab,
                fleet.lab.node(name),
                &config.expect("keepalived has a file"),
            );
            self.keepalived.push(restarted);
            wait_for_kernel_state(&fleet.lab, &self.control, name);
        }
        let status = fleet.ctl.run(&["status", "-o", "json"]).out;
        assert_eq!(status.matches(r#""operations": 0"#).count(), MEMBERS.len(), "{status}");
        MEMBERS.iter().rev().for_each(|name| withdraw(fleet, name));
        wait_for_kernel_state(&fleet.lab, &self.control, "the removal");
    }
}

fn pair_with(vip: IpAddr, settings: &str) -> Trial {
    Trial::start(
        |is_first| instance("web", vip, 51, is_first, settings) + &virtual_server(vip),
        &[vip],
        &[],
    )
}

/// A preview of changes makes the status `DEGRADED`.
#[track_caller]
fn assert_is_served(status: &str) {
    assert!(["SERVING", "DEGRADED"].iter().any(|it| status.starts_with(it)), "{status}");
}

#[test]
fn pair_with_ah() {
    pair_with(VIP.into(), "authentication {\n auth_type AH\n auth_pass 1111\n }")
        .assert_changes_nothing();
}

#[test]
fn pair_with_ipv6() {
    pair_with(VIP_V6.into(), "").assert_changes_nothing();
}

#[test]
fn active_active_pair() {
    let vips @ [web, db] = [VIP.into(), IpAddr::from([192, 168, 3, 200])];
    let config = |is_first: bool| {
        let instances =
            instance("web", web, 51, is_first, "") + &instance("db", db, 52, !is_first, "");
        instances + &virtual_server(web) + &virtual_server(db)
    };
    Trial::start(config, &vips, &[]).assert_changes_nothing();
}

#[test]
fn keepalived_without_vrrp() {
    for placement in ["--vip-interface=eth0", "--vip-routed"] {
        Trial::start(|_| virtual_server(VIP.into()), &[VIP.into()], &[placement])
            .assert_changes_nothing();
    }
}

#[test]
fn take_refuses_a_group_on_trial_that_would_lose_a_service() {
    let mut trial = pair_with(VIP.into(), "");
    trial.keepalived.remove(1).stop();
    let (ctl, imported) = (&trial.fleet.ctl, &trial.imported);
    let without_services = imported.split("pools:").next().unwrap();
    let failing = imported.replace("kind: tcp", "kind: tcp\n    port: 81");
    for (document, cause) in
        [(without_services, "has no such service"), (&failing, "no healthy real server")]
    {
        let _applied = ctl.apply(document, &["--wait", "ready"]).expect_success();
        let take = ctl.run(&["vip", "take", "web"]);
        assert!(
            take.code == 1 && take.err.contains(cause) && take.err.contains("nothing was changed"),
            "{take:?}"
        );
        assert!(ctl.run(&["get"]).expect_success().contains("trial: true"));
        assert_is_served(&ctl.run(&["status"]).out);
        wait_until_served(&trial.fleet.lab);
    }

    let _applied = ctl.apply(imported, &["--wait", "ready"]).expect_success();
    trial.wait_for_preview("weight is 3, should be 7");
    let _taken = ctl.run(&["vip", "take", "web"]).expect_success();
    assert!(table(&trial.fleet.lab, LVS_2.0).contains("-w 7"));
    wait_until_served(&trial.fleet.lab);
}
