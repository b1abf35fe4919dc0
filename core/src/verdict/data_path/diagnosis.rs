//! Determines the first hop that fails, the likely cause and the fix.

use std::net::{IpAddr, SocketAddr};

use super::listener::{Listener, Server};
use crate::model::{Forwarding, keyword_enum};

keyword_enum!(
    /// A stage on a connection's path, in packet order. The names appear in output, and are stable.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Hop {
        /// The director accepts the SYN.
        Director = "director",
        /// IPVS schedules the SYN.
        Ipvs = "ipvs",
        /// The real server accepts the SYN.
        RealServer = "real-server",
        /// The reply reaches the client, from the VIP.
        Reply = "reply",
    }
);

/// The reply to a SYN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reply {
    /// SYN+ACK from the address that the SYN was sent to.
    Accepted,
    /// SYN+ACK from another address, because the reply bypassed NAT.
    Untranslated,
    Reset,
    Timeout,
}

/// Whether IPVS scheduled a probe, according to the connection table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheduled {
    /// The table has no entry for the probe.
    No,
    /// The sample has no entry, but covers only part of the table.
    Unknown,
    /// IPVS sent the probe to this real server.
    To(SocketAddr),
}

/// The result of a SYN that another director sent through this director's IPVS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Probe {
    pub reply: Reply,
    pub scheduled: Scheduled,
}

impl Probe {
    /// Whether the SYN was reset or timed out. An untranslated reply is normal if the prober is in a NAT server's
    /// subnet.
    #[must_use]
    pub const fn has_failed(self) -> bool {
        matches!(self.reply, Reply::Reset | Reply::Timeout)
    }
}

/// Whether new client connections to a real server complete.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Clients {
    /// There were too few recent connections to decide.
    #[default]
    Unknown,
    /// Connections complete.
    Served,
    /// No connection completes.
    Failing,
    /// No connection completes, but only one or two addresses try, and probes show no fault. Health checks and port
    /// scans that reset the handshake look like this, because IPVS ignores their reset.
    Suspect,
}

/// The test results for the path to one real server. A field is `None` if its test did not run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Evidence {
    /// The outcome of client connections, from the connection table.
    pub clients: Clients,
    /// The result of a probe through IPVS, if IPVS scheduled it to this server or to no server.
    pub probe: Option<Probe>,
    /// The reply to a SYN from the director itself, forwarded as IPVS would forward it.
    pub direct: Option<Reply>,
    /// Whether the server answers a tunnelled SYN for its own address.
    pub decapsulates: Option<bool>,
    /// The router through which the director reaches the server.
    pub gateway: Option<IpAddr>,
    /// Whether the server's agent finds no listening socket.
    pub no_listener: bool,
}

/// The hop at which packets stop, with the likely cause and the fix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnosis {
    pub hop: Hop,
    pub cause: String,
    /// The commands that fix the problem, and the machine to run them on.
    pub fix: String,
}

impl Diagnosis {
    fn new(hop: Hop, cause: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { hop, cause: cause.into(), fix: fix.into() }
    }
}

impl Listener {
    /// Returns a diagnosis if IPVS has no real server to schedule to.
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

/// Diagnoses the path to `server`. Returns `None` if no evidence shows a fault. Served clients outweigh all other
/// evidence.
#[must_use]
pub fn diagnose(listener: &Listener, server: &Server, evidence: Evidence) -> Option<Diagnosis> {
    let Evidence { clients, probe, direct, gateway, no_listener, .. } = evidence;
    let (name, vip, host) = (&listener.service.name, listener.vip, server.address.ip());
    let clients_fail = clients == Clients::Failing;
    if clients == Clients::Served || (!clients_fail && probe.is_some_and(|it| !it.has_failed())) {
        return None;
    }
    // Clients with table entries have passed the director, even if it drops probes.
    let failed_probe =
        probe.filter(|it| it.has_failed() && !(clients_fail && it.scheduled == Scheduled::No));
    if let Some(Probe { scheduled: Scheduled::No, reply }) = failed_probe {
        return Some(diagnose_unscheduled_syn(vip, reply));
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
    let reset = direct.or(failed_probe.map(|it| it.reply)) == Some(Reply::Reset);
    if reset || (no_listener && direct != Some(Reply::Accepted)) {
        let own_port = listener.service.destination(server.address).port();
        let address = listener.arrival(server, listener.port().unwrap_or(own_port));
        let fix =
            format!("on {host}, bind the server to {address} or to all addresses; see `ss -lntu`");
        let cause = format!("nothing on {host} listens on {address}");
        return Some(Diagnosis::new(Hop::RealServer, cause, fix));
    }
    let mut diagnosis = (clients_fail || failed_probe.is_some() || direct == Some(Reply::Timeout))
        .then(|| diagnose_no_reply(listener, server, evidence))?;
    if !clients_fail
        && direct != Some(Reply::Timeout)
        && failed_probe.is_some_and(|it| it.scheduled == Scheduled::Unknown)
    {
        diagnosis.cause += ", or the director drops the probe";
    }
    Some(diagnosis)
}

const LOOSEN_RP_FILTER: &str = "sysctl -w net.ipv4.conf.all.rp_filter=2";

fn iptables_accept_command(address: IpAddr) -> String {
    let program = if address.is_ipv6() { "ip6tables" } else { "iptables" };
    format!("{program} -I INPUT -d {address} -j ACCEPT")
}

fn diagnose_unscheduled_syn(vip: IpAddr, reply: Reply) -> Diagnosis {
    if reply == Reply::Reset {
        let cause = "IPVS does not match the packet: its service or firewall mark is missing, or a rule rejects it";
        let fix = "on the director, see `lvsctl doctor` and `nft list ruleset`";
        return Diagnosis::new(Hop::Ipvs, cause, fix);
    }
    let fix =
        format!("on the director, `{}` or `{LOOSEN_RP_FILTER}`", iptables_accept_command(vip));
    let cause = format!("the director's firewall or `rp_filter` drops packets for {vip}");
    Diagnosis::new(Hop::Director, cause, fix)
}

/// Diagnoses a SYN that was forwarded but got no valid reply.
fn diagnose_no_reply(listener: &Listener, server: &Server, evidence: Evidence) -> Diagnosis {
    let (vip, host, reply) = (listener.vip, server.address.ip(), evidence.probe.map(|it| it.reply));
    let accepts_probes = evidence.direct.or(reply) == Some(Reply::Accepted);
    let (hop, cause, fix) = match server.forwarding {
        Forwarding::Nat if evidence.direct == Some(Reply::Timeout) => {
            (Hop::RealServer, "is down, or its firewall drops the packets".to_owned(), format!("`{}`", iptables_accept_command(host)))
        }
        Forwarding::Nat if listener.service.source_nat => {
            return Diagnosis::new(
                Hop::Reply,
                format!("replies from {host} do not pass the director: its firewall drops them, or its source NAT \
                         rules are missing"),
                "on the director, see `lvsctl doctor` and `nft list ruleset`",
            );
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
        Forwarding::Dr | Forwarding::Tunnel(_) if accepts_probes => (
            Hop::RealServer,
            "answers directors but not other networks: its firewall, `rp_filter` or route to clients".to_owned(),
            format!("`{}` or `{LOOSEN_RP_FILTER}`; see `ip route get CLIENT from {vip}`", iptables_accept_command(vip)),
        ),
        Forwarding::Tunnel(_) if evidence.decapsulates != Some(true) => (
            Hop::RealServer,
            "has no tunnel device, or `rp_filter` or a firewall drops the packets".to_owned(),
            format!("set up the tunnel (`modprobe ipip; ip address add {vip} dev tunl0; ip link set tunl0 up` for \
                     IPIP), and `{LOOSEN_RP_FILTER}`"),
        ),
        Forwarding::Tunnel(_) if evidence.gateway.is_some() => (
            Hop::Reply,
            format!("gets tunnelled packets, but a router drops its replies from {vip}"),
            format!("check `ip address show to {vip}`; on its router, allow that source: `{LOOSEN_RP_FILTER}`"),
        ),
        Forwarding::Dr | Forwarding::Tunnel(_) => (
            Hop::RealServer,
            format!("does not have {vip} on `lo`, or its firewall or `rp_filter` drops the packets"),
            format!("`sysctl -w net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2; \
                     ip address add {vip} dev lo`, `{}` or `{LOOSEN_RP_FILTER}`", iptables_accept_command(vip)),
        ),
    };
    Diagnosis::new(hop, format!("{host} {cause}"), format!("on {host}, {fix}"))
}
