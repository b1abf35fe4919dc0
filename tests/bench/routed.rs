//! Open connections that are lost behind a BGP router, with lvsmesh and with keepalived: three directors with BIRD, `mh`, and the same sysctls.
//!
//! ```text
//! tests/vm/boot --limit 1800 target/debug/routed      # as root; directly on a kernel with IPVS
//! ```
//!
//! 300 connections talk every two seconds while a real server is added, another is drained, a director dies, and it returns with an empty kernel. A
//! keepalived director announces as soon as its table is there. Each figure counts all connections lost so far.

#![expect(clippy::print_stdout, reason = "a benchmark reports")]

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use lvsmesh_tests::peers::Keepalived;
use lvsmesh_tests::routed::{Daemon, Network, RoutedFleet, VIP, director, document, real_server};
use lvsmesh_tests::{Lab, eventually};

const CONNECTIONS: usize = 300;

/// Real servers by number, with their weights.
type Pool = BTreeMap<u8, u32>;

trait Directors {
    fn network(&self) -> &Network;
    /// Gives the running directors this pool.
    fn configure(&mut self, pool: &Pool);
    /// Gives a real server no new connections.
    fn drain(&mut self, number: u8);
    /// The third director dies.
    fn power_off(&mut self);
    /// It boots.
    fn power_on(&mut self);
}

fn main() {
    Lab::require_ipvs();
    println!(
        "| | sync | a real server is added | one is drained | a director dies | it returns |\n|---|---|---|---|---|---|"
    );
    for sync in [true, false] {
        let network = || Network::start(&[Daemon::Bird; 3], 7);
        run(
            "keepalived",
            sync,
            &mut Scripted { running: BTreeMap::new(), pool: Pool::new(), sync, network: network() },
        );
        run("lvsmesh", sync, &mut Mesh { fleet: RoutedFleet::start(network(), ""), sync });
    }
}

fn run(name: &str, sync: bool, directors: &mut dyn Directors) {
    let pool =
        |count: u8| (1..=count).map(|number| (number, 10 + u32::from(number) * 7 % 31)).collect();
    directors.configure(&pool(6));
    directors.network().routes_to(&[1, 2, 3]);
    let mut connections = directors.network().connect(CONNECTIONS);
    let servers = connections.ask();
    let mut lost = |network: &Network, hops: usize| {
        let mut settled = None;
        loop {
            let survivors = connections.survivors(&servers);
            if network.next_hops(VIP).len() == hops
                && settled.get_or_insert_with(Instant::now).elapsed() >= Duration::from_secs(4)
            {
                return CONNECTIONS - survivors;
            }
            std::thread::sleep(Duration::from_secs(2));
        }
    };
    directors.configure(&pool(7));
    let added = lost(directors.network(), 3);
    directors.drain(2);
    let drained = lost(directors.network(), 3);
    directors.power_off();
    directors.network().routes_to(&[1, 2]);
    let dead = lost(directors.network(), 2);
    directors.power_on();
    let back = lost(directors.network(), 3);
    println!(
        "| {name} | {} | {added} | {drained} | {dead} | {back} |",
        if sync { "yes" } else { "no" }
    );
}

struct Mesh {
    fleet: RoutedFleet,
    sync: bool,
}

impl Directors for Mesh {
    fn network(&self) -> &Network {
        &self.fleet.network
    }

    fn configure(&mut self, pool: &Pool) {
        let settings = if self.sync { ", ipvs: { sync: { interface: eth0, id: 7 } }" } else { "" };
        self.fleet.apply(&document(settings, "", "", pool.clone()));
        self.fleet.all_ready();
    }

    fn drain(&mut self, number: u8) {
        let _printed =
            self.fleet.ctl.run(&["drain", &real_server(number).1.to_string()]).succeeded();
    }

    fn power_off(&mut self) {
        self.fleet.power_off(3);
    }

    fn power_on(&mut self) {
        self.fleet.power_on(3);
    }
}

/// keepalived, and the script that its users write around it.
struct Scripted {
    running: BTreeMap<String, Keepalived>,
    pool: Pool,
    sync: bool,
    network: Network,
}

impl Scripted {
    fn config(&self) -> String {
        let real = |(number, weight): (&u8, &u32)| {
            format!("  real_server {} 80 {{\n    weight {weight}\n  }}\n", real_server(*number).1)
        };
        let servers: String = self.pool.iter().map(real).collect();
        format!(
            "virtual_server {VIP} 80 {{\n  lvs_sched mh\n  mh-port\n  mh-fallback\n  lvs_method DR\n  protocol TCP\n{servers}}}\n"
        )
    }

    fn has_table(&self, name: &str) {
        eventually("keepalived has its table", Duration::from_secs(20), || {
            let table = self.network.output(name, "ipvsadm -Sn");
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
        lab.on(name, "cd /proc/sys/net/ipv4; echo 1 >conf/all/arp_ignore; echo 2 >conf/all/arp_announce; echo 1 >vs/sloppy_tcp; echo 1 >vs/schedule_icmp");
        if self.sync {
            lab.on(name, "cd /proc/sys/net/ipv4/vs; echo 0 0 >sync_threshold; echo 10 >sync_refresh_period
                          for role in master backup; do ipvsadm --start-daemon $role --mcast-interface eth0 --syncid 7; done");
        }
        self.running
            .insert(name.to_owned(), Keepalived::with_config(lab, lab.node(name), &self.config()));
        self.has_table(name);
        lab.on(
            name,
            &format!("ip link add lvs-ready up type dummy; ip address add {VIP} dev lvs-ready"),
        );
    }
}

impl Directors for Scripted {
    fn network(&self) -> &Network {
        &self.network
    }

    fn configure(&mut self, pool: &Pool) {
        self.pool.clone_from(pool);
        for name in self.network.directors() {
            match self.running.get(&name) {
                Some(keepalived) => keepalived.reload(&self.config()),
                None => self.boot(&name),
            }
            self.has_table(&name);
        }
    }

    fn drain(&mut self, number: u8) {
        self.configure(&self.pool.clone().into_iter().chain([(number, 0)]).collect());
    }

    fn power_off(&mut self) {
        let (name, _) = director(3);
        self.network.power_off(&name);
        self.network.lab.node(&name).namespace.clear();
        self.running.remove(&name);
    }

    fn power_on(&mut self) {
        self.network.power_on(&director(3).0);
        self.boot(&director(3).0);
    }
}
