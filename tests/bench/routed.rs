//! Compares how many open connections lvsmesh and keepalived lose behind a BGP router. Both use three directors with
//! BIRD, the `mh` scheduler and the same sysctls.
//!
//! ```text
//! tests/vm/boot --limit 1800 target/debug/routed      # as root; directly on a kernel with IPVS
//! ```
//!
//! 300 connections exchange data every two seconds while a real server is added, another is drained, and a director
//! fails and returns with an empty kernel. A keepalived director announces its route as soon as its IPVS table is
//! programmed. The figures are cumulative.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use lvsmesh_tests::peers::Keepalived;
use lvsmesh_tests::routed::{Daemon, Network, RoutedFleet, VIP, director, document, real_server};
use lvsmesh_tests::{Lab, eventually};

const CONNECTION_COUNT: usize = 300;

/// Maps each real server's number to its weight.
type Pool = BTreeMap<u8, u32>;

trait Directors {
    fn network(&self) -> &Network;
    /// Configures this pool on the running directors.
    fn configure(&mut self, pool: &Pool);
    /// Stops new connections to a real server.
    fn drain(&mut self, number: u8);
    /// Powers off the third director.
    fn power_off(&mut self);
    /// Boots the third director again.
    fn power_on(&mut self);
}

fn main() {
    Lab::require_ipvs();
    println!(
        "| | sync | a real server is added | one is drained | a director dies | it returns |\n|---|---|---|---|---|---|"
    );
    for connection_sync in [true, false] {
        let network = || Network::start(&[Daemon::Bird; 3], 7);
        run_scenario(
            "keepalived",
            connection_sync,
            &mut KeepalivedDirectors {
                instances: BTreeMap::new(),
                pool: Pool::new(),
                connection_sync,
                network: network(),
            },
        );
        run_scenario(
            "lvsmesh",
            connection_sync,
            &mut LvsmeshDirectors { fleet: RoutedFleet::start(network(), ""), connection_sync },
        );
    }
}

fn run_scenario(name: &str, sync: bool, directors: &mut dyn Directors) {
    let pool =
        |count: u8| (1..=count).map(|number| (number, 10 + u32::from(number) * 7 % 31)).collect();
    directors.configure(&pool(6));
    directors.network().wait_for_next_hops(&[1, 2, 3]);
    let mut connections = directors.network().open_connections(CONNECTION_COUNT);
    let servers = connections.probe_servers();
    let mut count_lost = |network: &Network, hops: usize| {
        let mut converged_at = None;
        loop {
            let survivors = connections.count_survivors(&servers);
            if network.next_hops(VIP).len() == hops
                && converged_at.get_or_insert_with(Instant::now).elapsed() >= Duration::from_secs(4)
            {
                return CONNECTION_COUNT - survivors;
            }
            std::thread::sleep(Duration::from_secs(2));
        }
    };
    directors.configure(&pool(7));
    let added = count_lost(directors.network(), 3);
    directors.drain(2);
    let drained = count_lost(directors.network(), 3);
    directors.power_off();
    directors.network().wait_for_next_hops(&[1, 2]);
    let dead = count_lost(directors.network(), 2);
    directors.power_on();
    let back = count_lost(directors.network(), 3);
    println!(
        "| {name} | {} | {added} | {drained} | {dead} | {back} |",
        if sync { "yes" } else { "no" }
    );
}

struct LvsmeshDirectors {
    fleet: RoutedFleet,
    connection_sync: bool,
}

impl Directors for LvsmeshDirectors {
    fn network(&self) -> &Network {
        &self.fleet.network
    }

    fn configure(&mut self, pool: &Pool) {
        let settings =
            if self.connection_sync { ", ipvs: { sync: { interface: eth0, id: 7 } }" } else { "" };
        self.fleet.apply(&document(settings, "", "", pool.clone()));
        self.fleet.wait_until_ready();
    }

    fn drain(&mut self, number: u8) {
        let _printed =
            self.fleet.ctl.run(&["drain", &real_server(number).1.to_string()]).expect_success();
    }

    fn power_off(&mut self) {
        self.fleet.power_off(3);
    }

    fn power_on(&mut self) {
        self.fleet.power_on(3);
    }
}

/// keepalived directors, with the setup script that a keepalived user would write.
struct KeepalivedDirectors {
    instances: BTreeMap<String, Keepalived>,
    pool: Pool,
    connection_sync: bool,
    network: Network,
}

impl KeepalivedDirectors {
    fn config(&self) -> String {
        let real_server_block = |(number, weight): (&u8, &u32)| {
            format!("  real_server {} 80 {{\n    weight {weight}\n  }}\n", real_server(*number).1)
        };
        let servers: String = self.pool.iter().map(real_server_block).collect();
        format!(
            "virtual_server {VIP} 80 {{\n  lvs_sched mh\n  mh-port\n  mh-fallback\n  lvs_method DR\n  protocol TCP\n{servers}}}\n"
        )
    }

    fn wait_for_ipvs_table(&self, name: &str) {
        eventually("keepalived has its table", Duration::from_secs(20), || {
            let table = self.network.shell_output(name, "ipvsadm -Sn");
            self.pool
                .iter()
                .all(|(number, weight)| {
                    table.contains(&format!("{}:80 -g -w {weight}\n", real_server(*number).1))
                })
                .then_some(())
        });
    }

    fn boot(&mut self, name: &str) {
        let lab = &self.network.lab;
        lab.run_on(name, "cd /proc/sys/net/ipv4; echo 1 >conf/all/arp_ignore; echo 2 >conf/all/arp_announce; echo 1 >vs/sloppy_tcp; echo 1 >vs/schedule_icmp");
        if self.connection_sync {
            lab.run_on(name, "cd /proc/sys/net/ipv4/vs; echo 0 0 >sync_threshold; echo 10 >sync_refresh_period
                          for role in master backup; do ipvsadm --start-daemon $role --mcast-interface eth0 --syncid 7; done");
        }
        self.instances.insert(
            name.to_owned(),
            Keepalived::start_with_config(lab, lab.node(name), &self.config()),
        );
        self.wait_for_ipvs_table(name);
        lab.run_on(
            name,
            &format!("ip link add lvs-ready up type dummy; ip address add {VIP} dev lvs-ready"),
        );
    }
}

impl Directors for KeepalivedDirectors {
    fn network(&self) -> &Network {
        &self.network
    }

    fn configure(&mut self, pool: &Pool) {
        self.pool.clone_from(pool);
        for name in self.network.director_names() {
            match self.instances.get(&name) {
                Some(keepalived) => keepalived.reload(&self.config()),
                None => self.boot(&name),
            }
            self.wait_for_ipvs_table(&name);
        }
    }

    fn drain(&mut self, number: u8) {
        self.configure(&self.pool.clone().into_iter().chain([(number, 0)]).collect());
    }

    fn power_off(&mut self) {
        let (name, _) = director(3);
        self.network.power_off(&name);
        self.network.lab.node(&name).namespace.kill_processes();
        self.instances.remove(&name);
    }

    fn power_on(&mut self) {
        self.network.power_on(&director(3).0);
        self.boot(&director(3).0);
    }
}
