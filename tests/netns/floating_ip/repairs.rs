//! The manual's steps that repair, renumber, rename, grow and dissolve the guide's pair, with the package and systemd.

mod lost_quorum;

use std::net::Ipv4Addr;
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::pages::{HttpClient, WebServer};
use lvsmesh_tests::site::Site;
use lvsmesh_tests::{eventually, timing};

use super::{A, B, guide_code_blocks, untracked_pair_commands};
use crate::releases::readme::markdown::{fenced_blocks, section};

const LVS_3: (&str, Ipv4Addr) = ("lvs-3", Ipv4Addr::new(192, 168, 3, 103));

fn recovery_steps(heading: &str) -> String {
    let text = section(include_str!("../../../docs/recovery.md"), heading);
    fenced_blocks(text.expect("the page has the section"), Some("sh")).remove(0)
}

fn maintenance_steps(heading: &str) -> String {
    let text = section(include_str!("../../../docs/guides/maintenance.md"), heading);
    fenced_blocks(text.expect("the page has the section"), Some("sh")).remove(0)
}

/// The guide's pair, and a client that polls its VIP.
struct Pair {
    client: HttpClient,
    _servers: Vec<WebServer>,
    site: Site,
}

impl Pair {
    fn start(machines: &[(&'static str, Ipv4Addr)]) -> Self {
        let site = Site::boot_nodes(machines);
        let servers =
            machines.iter().map(|(name, _)| WebServer::start(site.lab.node(name), 81)).collect();
        site.run_commands(&untracked_pair_commands().concat());
        let (interval, timeout) = (Duration::from_millis(20), Duration::from_secs(3));
        let client =
            HttpClient::start(site.lab.node(CLIENT.0), (VIP, 81).into(), interval, timeout);
        let pair = Self { client, _servers: servers, site };
        pair.wait_until_served_by(A);
        pair
    }

    fn wait_until_served_by(&self, name: &str) {
        let before = self.client.requests().len();
        eventually(name, Duration::from_secs(30), || {
            self.client.requests().split_off(before).pop()?.result.ok().filter(|it| it == name)
        });
    }

    /// Asserts that the fleet is healthy, and that `name` can take the VIP.
    fn move_vip_to(&self, name: &str) {
        self.site.machine(A).fail_over_to(name);
        self.wait_until_served_by(name);
        self.site.machine(A).retry_until_ok("lvsctl status | grep ^SERVING");
    }

    fn renumber(&self, name: &str, [old, new]: [u8; 2]) {
        let commands = format!(
            "ip address del 192.168.3.{old}/24 dev eth0; ip address add 192.168.3.{new}/24 dev eth0"
        );
        self.site.lab.run_on(name, &commands);
    }
}

#[test]
fn one_node_and_then_both_are_renumbered_and_keep_the_history() {
    let pair = Pair::start(&[LVS_1, LVS_2]);
    let (site, first) = (&pair.site, pair.site.machine(A));
    let history = first.run_ok("lvsctl history");
    site.machine(B).run_ok("systemctl stop lvs-agent");
    pair.renumber(B, [102, 112]);
    site.machine(B).run_ok(
        "lvsctl doctor --local | grep 'address 192.168.3.102, which this machine does not have'",
    );
    site.machine(B).run_ok("systemctl start lvs-agent");
    // The advice consists of the manual's commands.
    site.machine(B).retry_until_ok("lvsctl status | grep 'next: restore the address'");
    let status = String::from_utf8_lossy(&site.machine(B).run("lvsctl status").stdout).into_owned();
    let steps = recovery_steps("### One node");
    let advice = status
        .lines()
        .find(|it| it.contains("next: restore the address"))
        .expect("it was just there");
    for command in advice.split('`').skip(1).step_by(2) {
        assert!(steps.contains(&command.replace("NEW", "192.168.3.112")), "{command}");
    }
    // The step that the manual adds for a pair.
    site.machine(B).run_ok("systemctl stop lvs-agent");
    first.run_ok("lvsctl node remove lvs-2 --force --yes");
    site.run_commands(&steps);
    pair.move_vip_to(B);

    site.run_commands("systemctl stop lvs-agent # on lvs-1 and lvs-2");
    pair.renumber(A, [101, 121]);
    pair.renumber(B, [112, 122]);
    site.run_commands(&recovery_steps("### All nodes"));
    pair.wait_until_served_by(A);
    pair.move_vip_to(B);
    let later_history = first.run_ok("lvsctl history");
    assert!(later_history.ends_with(&history), "{later_history}");
}

#[test]
fn clone_joins_under_its_own_name_and_address() {
    let pair = Pair::start(&[LVS_1, LVS_2, LVS_3]);
    let (original, clone) = (pair.site.machine(B), pair.site.machine(LVS_3.0));
    clone.run_ok("apt install ./lvsmesh_*.deb");
    original.run_ok("systemctl stop lvs-agent; tar cf disk.tar -C / etc/lvsmesh var/lib/lvsmesh; systemctl start lvs-agent");
    std::fs::copy(original.host_path("/root/disk.tar"), clone.host_path("/root/disk.tar")).unwrap();
    pair.move_vip_to(B);
    clone.run_ok("tar xf disk.tar -C /; systemctl start lvs-agent");
    clone.retry_until_ok("lvsctl status | grep 'not a fleet member'");
    pair.site.run_commands(&recovery_steps("## Repair a clone"));
    pair.move_vip_to(LVS_3.0);
    pair.move_vip_to(B);
}

#[test]
fn node_is_renamed_and_the_dissolved_fleet_leaves_nothing_behind() {
    let pair = Pair::start(&[LVS_1, LVS_2]);
    let (site, first) = (&pair.site, pair.site.machine(A));
    site.run_commands(&maintenance_steps("## Rename a node"));
    first.fail_over_to("lvs-b");
    // The web server responds with its machine's name.
    pair.wait_until_served_by(B);
    pair.move_vip_to(A);
    let nodes = first.run_ok("lvsctl node list");
    assert!(!nodes.contains(B), "{nodes}");

    site.run_commands(&maintenance_steps("## Dissolve a fleet"));
    for name in [A, B] {
        let machine = site.machine(name);
        assert!(!machine.run("lvs-agent in-fleet").status.success(), "{name}");
        let state = machine.run_ok("ip address; tc filter show dev eth0 egress");
        assert!(!state.contains(&VIP.to_string()) && !state.contains("lvsmesh"), "{state}");
    }
    site.run_commands(
        "lvs-agent init --fleet web --start # on lvs-1\nlvsctl apply -f fleet.yaml --wait ready # on lvs-1",
    );
    pair.wait_until_served_by(A);
}

#[test]
fn pair_survives_repeated_steps_and_the_loss_of_its_standby_and_grows_to_three_voters() {
    let pair = Pair::start(&[LVS_1, LVS_2, RS_1]);
    let (site, first) = (&pair.site, pair.site.machine(A));
    let first_request = pair.client.requests().len();
    let files =
        || [A, B].map(|it| site.machine(it).run_ok("cat /etc/lvsmesh/agent.toml; lvsctl get"));
    let before = files();
    let token = first.run_ok("lvsctl token create --roles director");
    let token = token.split_whitespace().nth(4).expect("a token");
    for (line, name) in guide_code_blocks("## Set up", "sh")[1].lines().zip([A, B, A]) {
        let output = site.machine(name).run(&line.replace("TOKEN", token));
        assert!(String::from_utf8_lossy(&output.stderr).contains("already"), "{line}: {output:?}");
    }
    assert_eq!(files(), before);

    site.lab.unplug(B);
    first.retry_until_ok("lvsctl status | grep 'without a majority'");
    site.lab.plug(B);
    first.retry_until_ok("lvsctl node can-stop lvs-1");
    timing::log_line(&first.run_ok("lvsctl events"));
    let results = pair.client.requests().split_off(first_request).into_iter().map(|it| it.result);
    let errors: Vec<String> = results.filter_map(Result::err).collect();
    assert!(errors.is_empty(), "{errors:?}");

    site.run_commands(&guide_code_blocks("## Add a third voter", "sh")[0]);
    pair.move_vip_to(A);
    first
        .retry_until_ok("lvsctl node can-stop lvs-1; ! lvsctl status | grep -i 'note\\|no_quorum'");
    site.lab.unplug(A);
    pair.wait_until_served_by(B);
    site.machine(B).retry_until_ok("lvsctl vip set www vrrp.priority=150");
}

#[test]
fn start_names_a_closed_port_and_the_node_catches_up_when_it_is_opened() {
    let site = Site::boot_nodes(&[LVS_1, LVS_2]);
    let [install, setup] = &untracked_pair_commands()[..] else { panic!("two blocks") };
    site.run_commands(install);
    let init =
        format!("lvs-agent init --fleet web --pair --profile {} --start 2>&1", timing::profile());
    let printed = site.machine(A).run_ok(&init);
    let join = printed.lines().find(|it| it.starts_with("lvs-agent join")).expect("a command");
    let chain = "chain input { type filter hook input priority 0; tcp dport 7400 drop; }";
    site.lab.run_on(B, &format!("echo 'table inet lab {{ {chain}; }}' | nft -f -"));
    let output = site.machine(B).run(join);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && error.contains("has not reached it at TCP 192.168.3.102:7400"),
        "{error}"
    );

    site.lab.run_on(B, "nft delete table inet lab");
    site.machine(B).retry_until_ok("lvsctl status");
    let vip_add = setup.lines().last().and_then(|it| it.split(" #").next()).expect("a command");
    let printed = printed + &site.machine(A).run_ok(&format!("{vip_add} 2>&1"));
    assert!(!printed.to_lowercase().contains("warn"), "{printed}");
    site.machine(A).retry_until_ok("lvsctl node can-stop lvs-1");
}
