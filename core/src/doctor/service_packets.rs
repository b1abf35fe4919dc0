//! Describes a service's packets as a director's filter rules see them.
//!
//! Requests pass the input hook, and the replies of NAT servers the forward hook. Unless the IPVS sysctl `conntrack` is
//! on, IPVS discards the connection tracking entry of each packet, so a reply is never `established`: a SYN-ACK is
//! `invalid`, and other replies are `new`.

use std::net::IpAddr;

use super::ruleset::{Fate, Hook, Host, Packet, Ruleset, StateFilter};
use crate::model::{Document, Forwarding, Listen, Protocol, Service, Vip};
use crate::verdict::data_path::{Listener, Server};

/// The interfaces that a director's packets use. A list has the alternatives, and is empty if they are not known.
pub trait PacketRoutes {
    /// Returns the interfaces on which packets from `server` may arrive.
    fn server_interfaces(&self, server: IpAddr) -> Vec<String>;
    /// Returns the interfaces through which clients may exchange packets with `vip` of `group`.
    fn client_interfaces(&self, group: &Vip, vip: IpAddr) -> Vec<String>;
}

pub(super) struct ServicePackets<'a> {
    ruleset: Ruleset,
    document: &'a Document,
    routes: &'a dyn PacketRoutes,
    vips: Vec<IpAddr>,
}

impl<'a> ServicePackets<'a> {
    pub(super) fn new(
        listings: &[String],
        document: &'a Document,
        routes: &'a dyn PacketRoutes,
    ) -> Self {
        let vips = document.vips.iter().flat_map(Vip::served).collect();
        Self { ruleset: Ruleset::parse(listings), document, routes, vips }
    }

    /// Returns the worst fate of the replies of the listener's NAT servers, with a server that meets it. Returns `None`
    /// if all replies are accepted.
    pub(super) fn obstructed_replies(
        &self,
        listener: &Listener,
        is_tracked: bool,
    ) -> Option<(Fate, IpAddr)> {
        let protocol = listener.service.protocol();
        let any_reply = Packet {
            is_ipv6: listener.vip.is_ipv6(),
            protocol,
            destination: Host::Except(&self.vips),
            ..Packet::default()
        };
        let states: &[Option<&str>] = match protocol {
            _ if is_tracked => &[Some("established")],
            Some(Protocol::Tcp) => &[Some("invalid"), Some("new")],
            Some(Protocol::Udp) => &[Some("new")],
            Some(Protocol::Sctp) | None => &[None],
        };
        // A connection needs its replies in each of the states.
        let worst_fate = |reply: Packet<'_>, inputs: &[String], outputs: &[String]| {
            let replies = states.iter().map(|state| Packet { state: *state, ..reply });
            replies.map(|reply| self.fate(Hook::Forward, reply, inputs, outputs)).max()
        };
        // Most rulesets need no look at single servers and their routes.
        if worst_fate(any_reply, &[], &[]) == Some(Fate::Accepted) {
            return None;
        }
        let (outputs, mut uncertain) = (self.client_interfaces(listener), None);
        for Server { address, .. } in nat_servers(listener) {
            let inputs = self.routes.server_interfaces(address.ip());
            // The replies of a server on the director itself are not forwarded.
            if inputs == ["lo"] {
                continue;
            }
            let source_port = Some(address.port()).filter(|port| *port != 0);
            let reply = Packet { source: Host::At(address.ip()), source_port, ..any_reply };
            match worst_fate(reply, &inputs, &outputs)? {
                Fate::Dropped => return Some((Fate::Dropped, address.ip())),
                Fate::Unknown => uncertain = uncertain.or(Some((Fate::Unknown, address.ip()))),
                Fate::Accepted => {}
            }
        }
        uncertain
    }

    /// Returns the fate of a client's packets after its SYN, if IPVS keeps the connection tracked and the replies
    /// bypass the director.
    pub(super) fn one_way_request_fate(&self, listener: &Listener) -> Fate {
        let bypasses = |server: &Server| {
            server.forwarding != Forwarding::Nat
                && self.routes.server_interfaces(server.address.ip()) != ["lo"]
        };
        if !listener.servers.iter().any(bypasses) {
            return Fate::Unknown;
        }
        let request = Packet {
            destination_port: listener.port(),
            state: Some("invalid"),
            ..self.request(&listener.service, listener.vip)
        };
        self.fate(Hook::Input, request, &self.client_interfaces(listener), &[])
    }

    /// Whether a DNAT rule certainly takes the listener's new connections before IPVS sees them.
    pub(super) fn is_translated(&self, listener: &Listener) -> bool {
        let request =
            Packet { state: Some("new"), ..self.request(&listener.service, listener.vip) };
        match &listener.service.listen {
            Listen::Port { .. } => self.is_request_translated(listener, request),
            Listen::Mark { marking, .. } => {
                marking.iter().flat_map(|it| &it.ports).any(|range| {
                    let request = Packet { destination_port: Some(range.first), ..request };
                    // A firewall mark selects its service at any local destination.
                    self.is_request_translated(listener, request)
                        && self.has_only_remote_targets(&request)
                })
            }
        }
    }

    fn is_request_translated(&self, listener: &Listener, request: Packet<'_>) -> bool {
        // Most rulesets need no look at the routes.
        self.ruleset.fate(Hook::DestinationNat, &request) != Fate::Accepted
            && alternatives(&self.client_interfaces(listener)).all(|input_interface| {
                let request = Packet { input_interface, ..request };
                self.ruleset.fate(Hook::DestinationNat, &request) == Fate::Dropped
                    && !self.ruleset.may_untrack(&request)
            })
    }

    /// Whether every DNAT rule that may match `request` sends it to another host or to a container.
    fn has_only_remote_targets(&self, request: &Packet<'_>) -> bool {
        let is_remote = |target: IpAddr| self.routes.server_interfaces(target) != ["lo"];
        self.ruleset.translation_targets(request).into_iter().all(|it| it.is_some_and(is_remote))
    }

    /// Returns a client's packet to the service's first port.
    pub(super) fn request(&self, service: &Service, vip: IpAddr) -> Packet<'_> {
        Packet {
            is_ipv6: vip.is_ipv6(),
            protocol: service.protocol(),
            source: Host::Except(&self.vips),
            destination: Host::At(vip),
            destination_port: first_port(service),
            is_to_local: true,
            ..Packet::default()
        }
    }

    pub(super) fn state_filters(&self) -> Vec<StateFilter<'_>> {
        self.ruleset.state_filters()
    }

    fn client_interfaces(&self, listener: &Listener) -> Vec<String> {
        let group = self.document.vip(&listener.service.vip);
        group.map_or_default(|group| self.routes.client_interfaces(group, listener.vip))
    }

    /// Returns the fate of `packet`, which is certain only if it is the same for all interfaces.
    fn fate(&self, hook: Hook, packet: Packet<'_>, inputs: &[String], outputs: &[String]) -> Fate {
        let mut fates = Vec::new();
        for input_interface in alternatives(inputs) {
            for output_interface in alternatives(outputs) {
                let packet = Packet { input_interface, output_interface, ..packet };
                fates.push(self.ruleset.fate(hook, &packet));
                if self.ruleset.may_untrack(&packet) {
                    let untracked = Packet { state: Some("untracked"), ..packet };
                    fates.push(self.ruleset.fate(hook, &untracked));
                }
            }
        }
        Fate::of_alternatives(fates)
    }
}

pub(super) fn nat_servers(listener: &Listener) -> impl Iterator<Item = &Server> {
    listener.servers.iter().filter(|server| server.forwarding == Forwarding::Nat)
}

/// Returns each of `interfaces`, or one unknown interface if there is none.
fn alternatives(interfaces: &[String]) -> impl Iterator<Item = Option<&str>> {
    let known = interfaces.iter().map(|name| Some(name.as_str()));
    known.chain(interfaces.is_empty().then_some(None))
}

fn first_port(service: &Service) -> Option<u16> {
    match &service.listen {
        Listen::Port { port, .. } => Some(*port).filter(|port| *port != 0),
        Listen::Mark { marking, .. } => Some(marking.as_ref()?.ports.first()?.first),
    }
}
