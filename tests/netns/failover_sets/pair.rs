//! A pair with `no_quorum: auto` serves both VIPs to new clients whenever each has a director that could serve it.

use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, DIRECTORS, NewClients, SECOND_VIP, Topology};
use lvsmesh_tests::document::{CLIENT, Document, VIP};
use lvsmesh_tests::lab::PortState;
use lvsmesh_tests::timing;

use super::{A, B};

/// `web` on `eth0` is in the default set and prefers `lvs-1`.
/// `second` on `eth2` is in the set `db` and prefers `lvs-2`.
struct Pair {
    clients: [NewClients; 2],
    cluster: Cluster,
}

impl Pair {
    fn start(failback: &str) -> Self {
        let cluster = Cluster::start_fleet("auto", Topology::Pair);
        let document = Document {
            extra_fleet_keys: format!(", no_quorum: auto, failback: {failback}"),
            extra_vip_groups: format!(
                "  - {{ name: second, addresses: [{SECOND_VIP}], interface: eth2, vrrp: {{ vrid: 52 }}, \
                 failover_set: db, preference: [{B}, {A}] }}\n"
            ),
            ..cluster.document()
        };
        let _applied = cluster.ctl(A).apply(&document.to_yaml(), &[]).expect_success();
        let clients = [VIP, SECOND_VIP].map(|it| NewClients::start(cluster.lab.node(CLIENT.0), it));
        let pair = Self { clients, cluster };
        pair.assert_served_by("at the start", [A, B]);
        pair.wait_until_redundant();
        pair
    }

    fn responders(&self) -> [String; 2] {
        self.clients.each_ref().map(|it| it.last_responder().unwrap_or_default())
    }

    /// Waits until the `holders` serve both VIPs and `status` says so, and asserts that the VIPs stay there.
    #[track_caller]
    fn assert_served_by(&self, step: &str, holders: [&str; 2]) {
        let ctl = self.cluster.ctl(holders[0]);
        let is_served = || {
            self.responders() == holders
                && self.clients.iter().all(NewClients::recent_clients_served)
                && ctl.status().is_some_and(|status| {
                    let holder_of = |name: &str| {
                        status.vips.iter().find(|it| it.name == name).map(|it| it.holder.as_str())
                    };
                    ["web", "second"].map(holder_of) == holders.map(Some)
                })
        };
        assert!(
            timing::poll_until(Duration::from_secs(30), || is_served().then_some(())).is_some(),
            "{step}: {:?} serve, not {holders:?}\n{}",
            self.responders(),
            ctl.run(&["status"]).out
        );
        timing::assert_no_fault_for(step, Duration::from_secs(3), || {
            let mut pairs = self.responders().into_iter().zip(holders);
            let (other, holder) = pairs.find(|(by, holder)| !by.is_empty() && by != holder)?;
            Some(format!("a VIP moved from {holder} to {other}"))
        });
    }

    #[track_caller]
    fn wait_until_redundant(&self) {
        self.cluster.wait_for_output(A, "status", 0, "");
        for name in DIRECTORS {
            self.cluster.wait_for_output(A, &format!("node can-stop {name}"), 0, "");
        }
    }

    /// Makes the tracked item of one set pass or fail on a director.
    fn set_item(&self, director: &str, set: &str, passes: bool) {
        let file = self.cluster.lab.directory(director).join(set);
        let draft = file.with_extension("new");
        std::fs::write(&draft, if passes { "0" } else { "1" })
            .and_then(|()| std::fs::rename(&draft, &file))
            .expect("the lab's directory is writable");
    }

    fn track_one_item_for_each_set(&self) {
        for name in DIRECTORS {
            let agent = &self.cluster.agents[name];
            for set in ["default", "db"] {
                self.set_item(name, set, true);
                let path = self.cluster.lab.directory(name).join(set);
                agent.append_config(&format!(
                    "[track.file.{set}]\npath = {path:?}\ninterval = '200ms'\nsets = ['{set}']\n"
                ));
            }
            agent.run_subcommand_ok(&["reload"]);
        }
    }

    /// Connects or disconnects the network of `web` on `lvs-2`, and that of `second` on `lvs-1`.
    fn set_links(&self, are_up: bool) {
        let lab = &self.cluster.lab;
        lab.set_port_state(B, PortState { has_carrier: are_up, forwards_frames: true });
        lab.run_on_switch(&format!("ip link set eth2-{A} {}", if are_up { "up" } else { "down" }));
    }
}

#[test]
fn both_vips_are_served_when_each_director_fails_another_item_or_lacks_another_network() {
    let pair = Pair::start("never");
    let _capture = pair.cluster.lab.start_capture();
    pair.track_one_item_for_each_set();
    pair.set_item(A, "default", false);
    pair.set_item(B, "db", false);
    pair.assert_served_by("each holder's item fails", [B, A]);
    for name in DIRECTORS {
        pair.cluster.wait_for_output(A, &format!("node can-stop {name}"), 3, "");
    }
    pair.set_item(A, "default", true);
    pair.set_item(B, "db", true);
    pair.wait_until_redundant();

    pair.set_links(false);
    pair.assert_served_by("each holder lacks its VIP's network", [A, B]);
    pair.set_links(true);
    pair.wait_until_redundant();
    pair.assert_served_by("the links are back", [A, B]);
}

#[test]
fn survivor_serves_both_vips_and_each_fails_back_when_its_director_returns() {
    let mut pair = Pair::start("immediate");
    let _capture = pair.cluster.lab.start_capture();
    for (victim, survivor) in [(B, A), (A, B)] {
        pair.cluster.power_off(victim);
        pair.assert_served_by(&format!("{victim} is dead"), [survivor; 2]);
        pair.cluster.power_on(victim);
        pair.cluster.start(victim);
        pair.assert_served_by(&format!("{victim} has returned"), [A, B]);
        pair.wait_until_redundant();
    }
}

#[test]
fn removing_a_set_is_refused_while_its_mandatory_item_would_take_the_other_set_down() {
    let mut pair = Pair::start("never");
    for name in DIRECTORS {
        let (config, item) =
            (pair.cluster.agents[name].config_path(), pair.cluster.lab.directory(name).join("db"));
        std::fs::write(&item, "1").unwrap();
        let text = std::fs::read_to_string(&config).unwrap();
        std::fs::write(
            &config,
            format!(
                "{text}[track.file.mysqld]\npath = {item:?}\nmandatory = true\nsets = [\"db\"]\n"
            ),
        )
        .unwrap();
        pair.cluster.stop(name);
        pair.cluster.start(name);
        pair.cluster.wait_for_status(name, "the item fails", |status| {
            status.node(name).is_some_and(|node| {
                node.warnings.concat().contains("a mandatory tracked file fails")
            })
        });
    }
    let without_db = Document { extra_vip_groups: String::new(), ..pair.cluster.document() };
    let refused = pair.cluster.ctl(A).apply(&without_db.to_yaml(), &[]);
    assert!(
        refused.err.contains("would take VIP group web down") && refused.err.contains("mysqld"),
        "{refused:?}"
    );
}
