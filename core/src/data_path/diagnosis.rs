//! Names the first hop that fails, its likely cause, and the repair.

use std::net::{IpAddr, SocketAddr};

use super::listener::{Listener, Server};
use crate::model::Forwarding;

/// A step of a connection's way, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hop {
    /// The director accepts the SYN.
    Director,
    /// IPVS schedules it.
    Ipvs,
    /// The real server accepts it.
    RealServer,
    /// The reply reaches the client, from the VIP.
    Reply,
}

impl Hop {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::Director, Self::Ipvs, Self::RealServer, Self::Reply];

    /// Its stable name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Director => "director",
            Self::Ipvs => "ipvs",
            Self::RealServer => "real-server",
            Self::Reply => "reply",
        }
    }
}

/// The reply to a SYN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reply {
    /// SYN+ACK from the address that it was sent to.
    Accepted,
    /// SYN+ACK from another address.
    Untranslated,
    /// A reset.
    Reset,
    /// None in time.
    Timeout,
}

/// What the connection table shows of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheduled {
    /// It has no entry.
    No,
    /// The table is too large to tell.
    Unknown,
    /// It went to this real server.
    To(SocketAddr),
}

/// A SYN from another director through this one's IPVS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Probe {
    /// What came back.
    pub reply: Reply,
    /// How far it came.
    pub scheduled: Scheduled,
}

impl Probe {
    /// An untranslated reply is normal if the prober is in the subnet of a NAT server.
    #[must_use]
    pub const fn has_failed(self) -> bool {
        matches!(self.reply, Reply::Reset | Reply::Timeout)
    }
}

/// How a real server's new connections fare.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Clients {
    /// There were too few lately.
    #[default]
    Unknown,
    /// They complete.
    Served,
    /// None completes.
    Failing,
}

/// What is known about the way to one real server. `None`: not tested.
#[derive(Clone, Copy, Debug, Default)]
pub struct Evidence {
    /// From the connection table.
    pub clients: Clients,
    /// One that went to this server, or to none.
    pub probe: Option<Probe>,
    /// To a SYN from the director itself, forwarded as IPVS would.
    pub direct: Option<Reply>,
    /// Whether it answers a SYN for its own address through the tunnel.
    pub decapsulates: Option<bool>,
    /// The director reaches it through this router.
    pub gateway: Option<IpAddr>,
    /// Its agent finds no listening socket.
    pub no_listener: bool,
}

/// Where packets stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnosis {
    /// The first hop that fails.
    pub hop: Hop,
    /// The likely cause.
    pub cause: String,
    /// What to run, and where.
    pub fix: String,
}

impl Diagnosis {
    fn new(hop: Hop, cause: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { hop, cause: cause.into(), fix: fix.into() }
    }
}

impl Listener {
    /// Why IPVS has nothing to schedule to, if it has not.
    #[must_use]
    pub fn without_servers(&self) -> Option<Diagnosis> {
        let (name, vip) = (&self.service.name, self.vip);
        self.servers.is_empty().then(|| match self.stranded {
            true => Diagnosis::new(
                Hop::Ipvs,
                format!("{vip} has no real server of its address family, and only tunnels without `sync` mix families"),
                format!("add such real servers, or leave it out with `lvsctl service set {name} addresses=…`"),
            ),
            false => Diagnosis::new(Hop::Ipvs, "no real server gets traffic", format!("see `lvsctl explain {name}`")),
        })
    }
}

/// `None` if nothing speaks against that path. Served clients outweigh all other evidence.
#[must_use]
pub fn diagnose(listener: &Listener, server: &Server, evidence: Evidence) -> Option<Diagnosis> {
    let Evidence { clients, probe, direct, gateway, no_listener, .. } = evidence;
    let (name, vip, host) = (&listener.service.name, listener.vip, server.address.ip());
    let failing = clients == Clients::Failing;
    if clients == Clients::Served || (!failing && probe.is_some_and(|it| !it.has_failed())) {
        return None;
    }
    // Clients that have entries have passed the director, whatever it does to probes.
    let failed = probe.filter(|it| it.has_failed() && !(failing && it.scheduled == Scheduled::No));
    if let Some(Probe { scheduled: Scheduled::No, reply }) = failed {
        return Some(at_director(vip, reply));
    }
    if let Some(gateway) = gateway.filter(|_| server.forwarding == Forwarding::Dr) {
        return Some(Diagnosis::new(
            Hop::RealServer,
            format!(
                "{host} is behind the gateway {gateway}, but direct routing needs a common segment"
            ),
            format!("move it, or run `lvsctl service set {name} forwarding=tunnel`"),
        ));
    }
    let reset = direct.or(failed.map(|it| it.reply)) == Some(Reply::Reset);
    if reset || (no_listener && direct != Some(Reply::Accepted)) {
        let at = listener.arrival(server, listener.port().unwrap_or(server.address.port()));
        let fix = format!("on {host}, bind the server to {at} or to all addresses; see `ss -lntu`");
        return Some(Diagnosis::new(
            Hop::RealServer,
            format!("nothing on {host} listens on {at}"),
            fix,
        ));
    }
    let mut found = (failing || failed.is_some() || direct == Some(Reply::Timeout))
        .then(|| silence(listener, server, evidence))?;
    if !failing
        && direct != Some(Reply::Timeout)
        && failed.is_some_and(|it| it.scheduled == Scheduled::Unknown)
    {
        found.cause += ", or the director drops the probe";
    }
    Some(found)
}

const LOOSEN: &str = "sysctl -w net.ipv4.conf.all.rp_filter=2";

fn accept(address: IpAddr) -> String {
    format!(
        "{} -I INPUT -d {address} -j ACCEPT",
        if address.is_ipv6() { "ip6tables" } else { "iptables" }
    )
}

fn at_director(vip: IpAddr, reply: Reply) -> Diagnosis {
    if reply == Reply::Reset {
        let cause = "IPVS does not match the packet: its service or firewall mark is missing, or a rule rejects it";
        return Diagnosis::new(
            Hop::Ipvs,
            cause,
            "on the director, see `lvsctl doctor` and `nft list ruleset`",
        );
    }
    let fix = format!("on the director, `{}` or `{LOOSEN}`", accept(vip));
    Diagnosis::new(
        Hop::Director,
        format!("the director's firewall or `rp_filter` drops packets for {vip}"),
        fix,
    )
}

/// The SYN was forwarded, and no valid reply came.
fn silence(listener: &Listener, server: &Server, evidence: Evidence) -> Diagnosis {
    let (vip, host, reply) = (listener.vip, server.address.ip(), evidence.probe.map(|it| it.reply));
    let answers = evidence.direct.or(reply) == Some(Reply::Accepted);
    let (hop, cause, fix) = match server.forwarding {
        Forwarding::Nat if evidence.direct == Some(Reply::Timeout) => {
            (Hop::RealServer, "is down, or its firewall drops the packets".to_owned(), format!("`{}`", accept(host)))
        }
        Forwarding::Nat if matches!(reply, Some(Reply::Untranslated | Reply::Accepted)) => (
            Hop::Reply,
            "replies past the director: the clients are in its subnet, or its gateway is wrong".to_owned(),
            "`ip route replace CLIENTS via DIRECTOR_VIP`".to_owned(),
        ),
        Forwarding::Nat => (
            Hop::Reply,
            "does not route its replies through the director".to_owned(),
            "`ip route replace default via DIRECTOR_VIP`".to_owned(),
        ),
        Forwarding::Dr | Forwarding::Tunnel(_) if answers => (
            Hop::RealServer,
            "answers directors but not other networks: its firewall, `rp_filter` or route to clients".to_owned(),
            format!("`{}` or `{LOOSEN}`; see `ip route get CLIENT from {vip}`", accept(vip)),
        ),
        Forwarding::Tunnel(_) if evidence.decapsulates != Some(true) => (
            Hop::RealServer,
            "has no tunnel device, or `rp_filter` or a firewall drops the packets".to_owned(),
            format!("set up the tunnel (`modprobe ipip; ip address add {vip} dev tunl0; ip link set tunl0 up` for \
                     IPIP), and `{LOOSEN}`"),
        ),
        Forwarding::Tunnel(_) if evidence.gateway.is_some() => (
            Hop::Reply,
            format!("gets tunnelled packets, but a router drops its replies from {vip}"),
            format!("check `ip address show to {vip}`; on its router, allow that source: `{LOOSEN}`"),
        ),
        Forwarding::Dr | Forwarding::Tunnel(_) => (
            Hop::RealServer,
            format!("does not have {vip} on `lo`, or its firewall or `rp_filter` drops the packets"),
            format!("`sysctl -w net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2; \
                     ip address add {vip} dev lo`, `{}` or `{LOOSEN}`", accept(vip)),
        ),
    };
    Diagnosis::new(hop, format!("{host} {cause}"), format!("on {host}, {fix}"))
}
