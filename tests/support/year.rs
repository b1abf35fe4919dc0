//! A site's year: the work on a load balancer and its accidents, each under connections that were just opened.
//!
//! `lvs-1` is a director, and `lvs-2` a director and a real server. Needs IPVS.

mod fleet;
mod keepalived;
mod traffic;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::thread::sleep;
use std::time::Duration;

pub use self::fleet::FleetSite;
pub use self::keepalived::KeepalivedSite;
pub use self::traffic::Losses;
use self::traffic::{Clients, start_server};
use crate::cluster::RS_2;
use crate::document::{CLIENT, LVS_1, LVS_2, RS_1};
use crate::lab::Lab;
use crate::timing::poll_until;

/// The real server that is added.
const RS_3: (&str, Ipv4Addr) = ("rs-3", Ipv4Addr::new(192, 168, 3, 5));

const REAL_SERVERS: [(&str, Ipv4Addr); 4] = [LVS_2, RS_1, RS_2, RS_3];

/// Long enough for connection sync to send its buffer, and for a former holder to remove its table.
const SETTLING_TIME: Duration = Duration::from_secs(4);

/// The weight of each real server, by name.
pub type Pool = BTreeMap<&'static str, u32>;

#[must_use]
pub fn usual_pool() -> Pool {
    [(LVS_2.0, 2), (RS_1.0, 3), (RS_2.0, 1)].into()
}

fn create_lab() -> Lab {
    Lab::require_ipvs();
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1, RS_2, RS_3, CLIENT]);
    for (name, _) in REAL_SERVERS {
        start_server(lab.node(name));
    }
    lab
}

/// The software on the directors.
pub trait Site {
    fn lab(&self) -> &Lab;
    /// Waits until a director other than `former` holds the VIP.
    fn wait_for_successor(&self, former: &str);
    /// Waits until an operator would go on with the next step.
    fn wait_until_ready(&self);
    fn move_vip(&mut self, to: &'static str);
    fn stop(&mut self, name: &str);
    fn kill(&mut self, name: &str);
    fn start(&mut self, name: &'static str);
    fn set_pool(&mut self, pool: Pool);
    fn set_drained(&mut self, name: &'static str, is_drained: bool);
}

/// What happens to the site. The director is the holder at the start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Move(&'static str),
    /// The standby's daemon is stopped and started, and then the holder's.
    RollingReinstall(&'static str),
    /// The VIP is moved away, and back after the reboot. A real server is drained in between.
    Reboot(&'static str),
    HostCrash(&'static str),
    DaemonCrash(&'static str),
    AddServer,
    RemoveServer,
    MoveAfterDrain,
    MoveAfterFailure,
    MoveAfterNewWeight,
}

fn other(director: &str) -> &'static str {
    if director == LVS_1.0 { LVS_2.0 } else { LVS_1.0 }
}

impl Operation {
    fn holder(self) -> &'static str {
        match self {
            Self::Move(name)
            | Self::RollingReinstall(name)
            | Self::Reboot(name)
            | Self::HostCrash(name)
            | Self::DaemonCrash(name) => name,
            Self::AddServer
            | Self::RemoveServer
            | Self::MoveAfterDrain
            | Self::MoveAfterFailure
            | Self::MoveAfterNewWeight => LVS_1.0,
        }
    }

    /// Opens `count` connections, runs the operation, and restores the site.
    pub fn measure(self, site: &mut dyn Site, count: usize) -> Losses {
        site.wait_until_ready();
        site.move_vip(self.holder());
        sleep(SETTLING_TIME);
        let clients = Clients::open(site.lab().node(CLIENT.0), count);
        sleep(SETTLING_TIME);
        self.run(site);
        sleep(SETTLING_TIME);
        let goes_down = if let Self::Reboot(name) | Self::HostCrash(name) = self {
            Some(name)
        } else {
            (self == Self::MoveAfterFailure).then_some(RS_2.0)
        };
        let losses = clients.finish(goes_down.map(|name| site.lab().node(name).address));
        self.undo(site);
        losses
    }

    fn run(self, site: &mut dyn Site) {
        let (holder, standby) = (self.holder(), other(self.holder()));
        let with_weight = |name, weight| usual_pool().into_iter().chain([(name, weight)]).collect();
        match self {
            Self::Move(_) => site.move_vip(standby),
            Self::RollingReinstall(_) => {
                for name in [standby, holder] {
                    site.stop(name);
                    site.start(name);
                    site.wait_until_ready();
                }
            }
            Self::Reboot(_) => {
                site.move_vip(standby);
                site.set_drained(holder, true);
                site.stop(holder);
                site.lab().unplug(holder);
                sleep(SETTLING_TIME * 3);
                boot(site, holder);
                site.set_drained(holder, false);
                site.wait_until_ready();
                site.move_vip(holder);
            }
            Self::HostCrash(_) => {
                site.lab().cut_off(holder);
                site.kill(holder);
                site.wait_for_successor(holder);
                // Until the health checks have noticed.
                sleep(SETTLING_TIME * 3);
            }
            Self::DaemonCrash(_) => {
                site.kill(holder);
                site.wait_for_successor(holder);
            }
            Self::AddServer => site.set_pool(with_weight(RS_3.0, 2)),
            Self::RemoveServer => {
                site.set_pool(usual_pool().into_iter().filter(|it| it.0 != RS_2.0).collect());
            }
            Self::MoveAfterDrain => site.set_drained(RS_2.0, true),
            Self::MoveAfterFailure => {
                site.lab().cut_off(RS_2.0);
                sleep(SETTLING_TIME * 4);
            }
            Self::MoveAfterNewWeight => site.set_pool(with_weight(RS_2.0, 2)),
        }
        if matches!(self, Self::MoveAfterDrain | Self::MoveAfterFailure | Self::MoveAfterNewWeight)
        {
            site.move_vip(standby);
        }
    }

    fn undo(self, site: &mut dyn Site) {
        match self {
            Self::Move(_) | Self::RollingReinstall(_) | Self::Reboot(_) => {}
            Self::HostCrash(name) => boot(site, name),
            Self::DaemonCrash(name) => site.start(name),
            Self::AddServer | Self::RemoveServer | Self::MoveAfterNewWeight => {
                site.set_pool(usual_pool());
            }
            Self::MoveAfterDrain => site.set_drained(RS_2.0, false),
            Self::MoveAfterFailure => site.lab().reconnect(RS_2.0),
        }
    }
}

/// Starts a director that is off the network, with no IPVS table and no connections.
fn boot(site: &mut dyn Site, name: &'static str) {
    let lab = site.lab();
    // The kernel forgets the connections of removed real servers only with this sysctl.
    lab.run_on(
        name,
        "for role in master backup; do ipvsadm --stop-daemon $role || true; done
         cd /proc/sys/net/ipv4/vs; echo 1 >expire_nodest_conn; ipvsadm -C
         ip address flush dev eth0 to 192.168.3.100/32; ip neighbour flush all",
    );
    let connections = || std::fs::read_to_string("/proc/thread-self/net/ip_vs_conn").ok();
    poll_until(Duration::from_secs(1), || {
        (lab.node(name).namespace.run_inside(connections)?.lines().count() == 1).then_some(())
    });
    lab.run_on(name, "cd /proc/sys/net/ipv4/vs; echo 0 >expire_nodest_conn; echo 0 >sloppy_tcp");
    lab.plug(name);
    lab.reconnect(name);
    site.start(name);
}
