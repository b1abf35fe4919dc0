//! A site's year: the work on a load balancer and its accidents, one after the other, under the same clients.
//!
//! `lvs-1` and `lvs-2` are the directors. Needs IPVS.

mod clients;
mod fleet;
mod keepalived;
mod protocol;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use self::clients::{Clients, Excuses};
pub use self::clients::{Losses, Share};
pub use self::fleet::FleetSite;
pub use self::keepalived::KeepalivedSite;
use self::protocol::{CLIENT_NETWORK, start_servers};
use crate::cluster::{DIRECTORS, RS_2};
use crate::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};
use crate::lab::Lab;
use crate::timing::{log_line, poll_until};

/// The real server that is added.
const RS_3: (&str, Ipv4Addr) = ("rs-3", Ipv4Addr::new(192, 168, 3, 5));

const REAL_SERVERS: [(&str, Ipv4Addr); 4] = [LVS_2, RS_1, RS_2, RS_3];

/// The real servers' gateway with NAT.
const GATEWAY: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 200);

/// Long enough for connection sync to send its buffer, and for a former holder to remove its table.
const SETTLING_TIME: Duration = Duration::from_secs(4);

/// A crash may lose the connections of this last period.
const CRASH_WINDOW: Duration = Duration::from_secs(3);

/// The weight of each real server, by name.
pub type Pool = BTreeMap<&'static str, u32>;

/// The configuration of the TCP service, and the forwarding method of all services.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Layout {
    /// Direct routing with `wlc` and 50 s of persistence, as in many keepalived tutorials.
    Persistent,
    /// Direct routing with the default scheduler.
    Direct,
    /// NAT with the default scheduler.
    Nat,
}

#[derive(Clone, Copy, Debug)]
pub struct Setup {
    pub layout: Layout,
    /// Whether `lvs-2` is also a real server.
    pub has_dual_role: bool,
    /// Whether the directors use the kernel's multicast sync.
    pub has_sync: bool,
}

impl Setup {
    /// Returns the setup in which `lvs-2` is a real server, unless that would need NAT.
    #[must_use]
    pub fn new(layout: Layout) -> Self {
        Self { layout, has_dual_role: layout != Layout::Nat, has_sync: false }
    }

    fn usual_pool(self) -> Pool {
        let second_director = self.has_dual_role.then_some((LVS_2.0, 6));
        [(RS_1.0, 9), (RS_2.0, 3)].into_iter().chain(second_director).collect()
    }
}

fn create_lab() -> Lab {
    Lab::require_ipvs();
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1, RS_2, RS_3, CLIENT]);
    for (name, _) in REAL_SERVERS {
        start_servers(lab.node(name));
    }
    for (name, _) in REAL_SERVERS.into_iter().chain([LVS_1]) {
        lab.run_on(name, &format!("ip route add {CLIENT_NETWORK}/16 via {}", CLIENT.1));
    }
    let announce_own_address = "echo 2 >/proc/sys/net/ipv4/conf/all/arp_announce";
    lab.run_on(
        CLIENT.0,
        &format!("ip route add local {CLIENT_NETWORK}/16 dev lo; {announce_own_address}"),
    );
    lab
}

/// The software on the directors.
pub trait Site {
    fn lab(&self) -> &Lab;
    fn setup(&self) -> Setup;
    fn holder(&self) -> &'static str;
    /// Waits until the other director holds the VIP.
    fn wait_for_successor(&mut self, former: &str);
    /// Waits until an operator would go on with the next step.
    fn wait_until_ready(&self);
    fn move_vip(&mut self, to: &'static str);
    fn stop(&mut self, name: &str);
    fn kill(&mut self, name: &str);
    fn start(&mut self, name: &'static str);
    fn set_pool(&mut self, pool: Pool);
    fn set_drained(&mut self, name: &'static str, is_drained: bool);
}

/// What happens to the site. Each ends with the other director as the holder, unless it says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Operation {
    Move,
    /// The standby's daemon is stopped and started, and then the holder's.
    RollingReinstall,
    /// The standby reboots and gets the VIP. The same then happens to the first holder.
    RollingReboot,
    HostCrash,
    DaemonCrash,
    /// Each real server in turn is drained, its clients reconnect, and it is undrained.
    MoveAfterDeployment,
    MoveAfterScaleOut,
    /// A real server with a small weight is added.
    MoveAfterCanary,
    MoveAfterDrain,
    MoveAfterFailure,
    /// The VIP does not move.
    RemoveServer,
}

fn other(director: &str) -> &'static str {
    if director == LVS_1.0 { LVS_2.0 } else { LVS_1.0 }
}

/// A site, and clients that stay from one operation to the next.
#[derive(Debug)]
pub struct Year<S> {
    clients: Clients,
    pub site: S,
}

impl<S: Site> Year<S> {
    /// Lets `lvs-1` hold the VIP. There will be `count` long connections.
    pub fn start(mut site: S, count: usize) -> Self {
        site.wait_until_ready();
        site.move_vip(LVS_1.0);
        sleep(SETTLING_TIME);
        Self { clients: Clients::new(site.lab().node(CLIENT.0), count), site }
    }

    /// Delays everything on its way to the client, including the announcements of a new holder.
    pub fn set_delay(&self, delay: Duration) {
        let lab = self.site.lab();
        let (port, delay) = (lab.nodes().len() - 1, delay.as_millis());
        lab.run_on_switch(&format!(
            "tc qdisc replace dev port{port} root netem limit 10000 delay {delay}ms"
        ));
    }

    /// Ends all clients, so that the next operation has only new ones.
    pub fn forget_clients(&self) {
        REAL_SERVERS.iter().for_each(|(_, address)| self.clients.close(*address));
    }

    /// Replaces the clients that were lost earlier, runs the operation, tests the clients, and restores the site.
    pub fn measure(&mut self, operation: Operation) -> Losses {
        self.site.wait_until_ready();
        let holder = self.site.holder();
        log_line(&format!("{operation:?} from {holder}"));
        self.clients.replenish();
        let arrivals = self.clients.start_arrivals();
        sleep(SETTLING_TIME);
        let excuses = self.run(operation, holder);
        sleep(SETTLING_TIME);
        let losses = self.clients.test(arrivals, &excuses);
        self.undo(operation, holder);
        losses
    }

    fn address(&self, name: &str) -> Ipv4Addr {
        self.site.lab().node(name).address
    }

    fn run(&mut self, operation: Operation, holder: &'static str) -> Excuses {
        let (standby, usual_pool) = (other(holder), self.site.setup().usual_pool());
        let with_server = |weight| usual_pool.clone().into_iter().chain([(RS_3.0, weight)]);
        let mut excuses = Excuses::default();
        match operation {
            Operation::Move => {}
            Operation::RollingReinstall => {
                self.site.stop(standby);
                self.site.start(standby);
                self.site.wait_until_ready();
                self.site.stop(holder);
                self.site.wait_for_successor(holder);
                self.site.start(holder);
                return excuses;
            }
            Operation::RollingReboot => {
                for name in [standby, holder] {
                    self.reboot(name);
                    self.site.move_vip(name);
                }
                excuses.stopped_servers.extend(DIRECTORS.map(|name| self.address(name)));
                return excuses;
            }
            Operation::HostCrash | Operation::DaemonCrash => {
                return self.crash(holder, operation == Operation::HostCrash);
            }
            Operation::MoveAfterDeployment => {
                for name in usual_pool.keys() {
                    self.site.set_drained(name, true);
                    self.clients.close(self.address(name));
                    self.clients.replenish();
                    self.site.set_drained(name, false);
                }
            }
            Operation::MoveAfterScaleOut => self.site.set_pool(with_server(6).collect()),
            Operation::MoveAfterCanary => self.site.set_pool(with_server(2).collect()),
            Operation::MoveAfterDrain => self.site.set_drained(RS_2.0, true),
            Operation::MoveAfterFailure => {
                self.site.lab().cut_off(RS_2.0);
                excuses.stopped_servers.push(RS_2.1);
                // Until the health checks have noticed.
                sleep(SETTLING_TIME * 4);
            }
            Operation::RemoveServer => {
                self.site.set_pool(usual_pool.into_iter().filter(|it| it.0 != RS_2.0).collect());
                excuses.removed_server = Some(RS_2.1);
                return excuses;
            }
        }
        self.site.move_vip(standby);
        excuses
    }

    fn reboot(&mut self, standby: &'static str) {
        self.site.set_drained(standby, true);
        // A former holder still forwards for a moment.
        sleep(SETTLING_TIME);
        self.site.stop(standby);
        self.site.lab().unplug(standby);
        sleep(SETTLING_TIME);
        self.boot(standby);
        self.site.set_drained(standby, false);
        self.site.wait_until_ready();
    }

    fn crash(&mut self, holder: &'static str, is_host: bool) -> Excuses {
        let (mut excuses, crashed_at) = (Excuses::default(), Instant::now());
        if is_host {
            self.site.lab().cut_off(holder);
            excuses.stopped_servers.push(self.address(holder));
        }
        self.site.kill(holder);
        self.site.wait_for_successor(holder);
        excuses.crash = crashed_at.checked_sub(CRASH_WINDOW).map(|start| start..Instant::now());
        excuses
    }

    fn undo(&mut self, operation: Operation, holder: &'static str) {
        match operation {
            Operation::Move
            | Operation::RollingReinstall
            | Operation::RollingReboot
            | Operation::MoveAfterDeployment => {}
            Operation::HostCrash => self.boot(holder),
            Operation::DaemonCrash => self.site.start(holder),
            Operation::MoveAfterScaleOut | Operation::MoveAfterCanary | Operation::RemoveServer => {
                self.clients.close(RS_3.1);
                self.site.set_pool(self.site.setup().usual_pool());
            }
            Operation::MoveAfterDrain => self.site.set_drained(RS_2.0, false),
            Operation::MoveAfterFailure => {
                // As after a boot. It has missed the announcement of its gateway.
                self.site.lab().run_on(RS_2.0, "ip neighbour flush all");
                self.site.lab().reconnect(RS_2.0);
            }
        }
    }

    /// Starts a director that is off the network, with no IPVS table and no connections.
    fn boot(&mut self, name: &'static str) {
        let lab = self.site.lab();
        // The kernel forgets the connections of removed real servers only with this sysctl.
        lab.run_on(
            name,
            &format!(
                "for role in master backup; do ipvsadm --stop-daemon $role || true; done
                 cd /proc/sys/net/ipv4/vs; echo 1 >expire_nodest_conn; ipvsadm -C
                 for it in {VIP} {GATEWAY}; do ip address flush dev eth0 to $it/32; done; ip neighbour flush all"
            ),
        );
        let connections = || std::fs::read_to_string("/proc/thread-self/net/ip_vs_conn").ok();
        poll_until(Duration::from_secs(1), || {
            (lab.node(name).namespace.run_inside(connections)?.lines().count() == 1).then_some(())
        });
        let reset = "for it in expire_nodest_conn sloppy_tcp backup_only; do echo 0 >$it; done";
        lab.run_on(name, &format!("cd /proc/sys/net/ipv4/vs; {reset}"));
        lab.plug(name);
        lab.reconnect(name);
        self.site.start(name);
    }
}
