//! Which real servers of a pool get traffic, and why the others do not.

use std::net::IpAddr;

use super::forwarding_setup;
use super::lookup_cache::{Lookup, Reported};
use crate::command::{Drain, Override, Place, Verdict};
use crate::document::routing_loop;
use crate::health::Unhealthy;
use crate::model::address_families::{allows_mixed_families, can_serve_vip};
use crate::model::{Forwarding, Listen, Member, OnFailure, Pool, RealServer, Scheduler, Service};
use crate::plan::RealServerSide;

/// Why a real server gets no traffic once its node was removed.
const LEFT: &str =
    "its node was removed from the fleet; rejoin the node, or remove the real server from the pool";

/// What is decided about one real server, for one VIP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Assessment<'a> {
    pub(super) real_server: RealServer,
    /// The node that it is; `None`: unmanaged.
    pub(super) node: Option<&'a Member>,
    /// In the forwarding table, if its pool serves.
    pub(super) serving: bool,
    /// Although its check fails, by `min_healthy`.
    pub(super) kept: bool,
    /// Why not, why in spite of what its check says, or why without new connections.
    pub(super) reason: Option<String>,
    /// An operator has said what the reason names, so that there is nothing to warn of.
    pub(super) meant: bool,
    /// What that was decided by.
    pub(super) grounds: Grounds<'a>,
}

/// What was found about a real server, whether or not it made a difference.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Grounds<'a> {
    /// The weight that the document or a source gives it.
    pub(super) listed: u32,
    pub(super) drain: Option<(&'a Place, &'a Drain)>,
    /// What an operator says in place of the weight or the check.
    pub(super) said: Option<&'a Override>,
    /// Why its check holds it for down.
    pub(super) fault: Option<&'a Unhealthy>,
    /// Why packets would not be answered there.
    pub(super) obstacle: Option<Obstacle>,
}

impl Assessment<'_> {
    /// Whether it could answer, as far as checks, operators and its agent say; whatever its weight.
    pub(super) fn is_up(&self) -> bool {
        let Grounds { said, fault, obstacle, .. } = &self.grounds;
        let up = match said.map(|said| said.verdict) {
            Some(Verdict::Up) => true,
            Some(Verdict::Down) => false,
            Some(Verdict::Weight(_)) | None => fault.is_none(),
        };
        up && obstacle.is_none()
    }
}

/// Why a real server could not answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Obstacle {
    /// In one line.
    pub(super) what: String,
    pub(super) cure: Remedy,
}

/// Where an obstacle is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Remedy {
    /// In the document, or as the obstacle's own line says.
    Document,
    /// On the machine.
    Machine,
    /// It should go away by itself.
    Time,
}

impl Remedy {
    const fn of(self, what: String) -> Obstacle {
        Obstacle { what, cure: self }
    }
}

/// Decides about every real server of a pool that can be behind that address, in the pool's order. One of the other IP version can through a
/// tunnel only, and is if the pool has none of the address's own.
///
/// A real server whose node has not confirmed its side is never in the table. One that fails its check is not either, or has weight 0 there if the pool
/// drains such, except that `min_healthy` keeps as many of those as are missing, in the pool's order. Real servers of weight 0 count for nothing there: they
/// get no new connections. One that was never probed is up. What an operator says of weight or health counts in place of document and check.
pub(super) fn assess<'a>(
    lookup: &mut Lookup<'a>,
    service: &Service,
    pool: &'a Pool,
    vip: IpAddr,
) -> Vec<Assessment<'a>> {
    let mut failed: Vec<usize> = Vec::new();
    let mut held: Vec<usize> = Vec::new();
    let mut healthy = 0;
    let mut assessments = Vec::new();
    let state = lookup.state;
    let all = state.real_servers(pool);
    let mixed = allows_mixed_families(state.document(), all, vip);
    let routed = lookup.names.group(service).filter(|group| group.is_routed());
    for listed in all {
        let listed = state.dynamic_weights().apply_to(&pool.name, listed);
        let name = Some(service.name.as_str());
        let drained = state.drained(&listed, name);
        let said = state.overridden(&listed);
        let real_server = RealServer { weight: state.weight_of(&listed, name), ..listed };
        let forwarding = service.forwarding_to(&real_server);
        if !can_serve_vip(service, &real_server, vip, mixed) {
            continue;
        }
        let index = assessments.len();
        let node = lookup.manager(real_server.address);
        let unroutable = routed.and_then(|group| {
            let director =
                lookup.director(real_server.address).filter(|it| group.routed.includes(it));
            let nat = (forwarding == Forwarding::Nat)
                .then(|| "`nat` cannot be used with a routed VIP group".to_owned());
            director.map(|director| routing_loop(director, group)).or(nat)
        });
        let unfit = unroutable
            .or_else(|| unfit(service, forwarding, &real_server))
            .map(|what| Remedy::Document.of(what));
        let obstacle = unfit.or_else(|| match node {
            Some(node) => unready(lookup, service, &real_server, node, vip),
            None => {
                let left = state.has_left(real_server.address);
                left.then(|| Remedy::Document.of(LEFT.to_owned()))
            }
        });
        let at = real_server.socket_addr();
        let fault =
            state.fault(&pool.name, at).or_else(|| routed.and(state.local_failure(&pool.name, at)));
        let verdict = said.map(|said| said.verdict);
        let counts = fault.filter(|_| verdict != Some(Verdict::Up));
        let down = said.filter(|_| verdict == Some(Verdict::Down));
        let mut meant = false;
        let reason = match (&obstacle, down, counts) {
            (Some(obstacle), ..) => Some(obstacle.what.clone()),
            (None, Some(down), _) => {
                held.push(index);
                meant = true;
                Some(down.to_string())
            }
            (None, None, Some(fault)) => {
                failed.push(index);
                Some(fault.reason())
            }
            (None, None, None) => {
                healthy += u32::from(real_server.weight > 0);
                None
            }
        };
        let serving = reason.is_none();
        meant |= serving;
        let drain = drained.map(|(_, drain)| drain.to_string());
        let wanted = || drain.or_else(|| said.map(ToString::to_string));
        let reason = reason.or_else(wanted);
        let grounds = Grounds { listed: listed.weight, drain: drained, said, fault, obstacle };
        let kept = false;
        assessments.push(Assessment { real_server, node, serving, kept, reason, meant, grounds });
    }

    let mut missing = pool.min_healthy.saturating_sub(healthy);
    for index in failed {
        let assessment = &mut assessments[index];
        // Removing it would change the order that the other directors hash by.
        let keeps_place = routed.is_some()
            && !service.is_udp()
            && state.is_checked_locally(&pool.name, assessment.real_server.socket_addr());
        if missing > 0 && assessment.real_server.weight > 0 {
            (assessment.serving, assessment.kept) = (true, true);
            missing -= 1;
        } else if drains(pool, service) || keeps_place {
            (assessment.serving, assessment.real_server.weight) = (true, 0);
        }
    }
    if drains(pool, service) {
        for index in held {
            (assessments[index].serving, assessments[index].real_server.weight) = (true, 0);
        }
    }
    assessments
}

/// Whether real servers that fail their check stay for their open connections. The table of `dh` has weight 0 as well, and refuses the clients that fall on
/// it. A UDP flow never ends, so it would stay with the dead server.
pub(super) fn drains(pool: &Pool, service: &Service) -> bool {
    pool.on_failure == OnFailure::Drain && service.scheduler != Scheduler::Dh && !service.is_udp()
}

/// Why a real server that was found cannot be behind the service; of listed ones that is checked when the document is.
fn unfit(service: &Service, forwarding: Forwarding, real_server: &RealServer) -> Option<String> {
    if let Some(reason) = forwarding_setup::unreceivable(forwarding, real_server) {
        return Some(reason);
    }
    let Listen::Port { port, .. } = service.listen else { return None };
    (forwarding.keeps_ports() && real_server.port != port).then(|| {
        let method = forwarding.name();
        format!(
            "port {} differs from the service's port {port}, and {method} does not translate ports",
            real_server.port
        )
    })
}

/// Why the node is not ready to answer for the VIP as that real server; `None`: it is.
///
/// Only the items that this service needs count. A report without items that is about an earlier revision still vouches for what this revision asks for as well: what was in place stays in place.
/// Without this, adding a VIP would empty every pool until each node has reported again.
fn unready(
    lookup: &mut Lookup<'_>,
    service: &Service,
    real_server: &RealServer,
    node: &Member,
    vip: IpAddr,
) -> Option<Obstacle> {
    let name = &node.name;
    let share = forwarding_setup::share(lookup.state.document(), service, vip, real_server, node);
    if let Some(reason) = impossible(lookup, service, real_server, node, &share) {
        return Some(Remedy::Document.of(reason));
    }
    let Some(report) = lookup.state.readiness(node.id) else {
        return Some(Remedy::Time.of(format!("{name}: no readiness report yet")));
    };
    let (fault, vouched) = match &report.items {
        Some(items) => {
            let needed: Vec<_> = share.items().iter().map(|(key, _)| items.get(key)).collect();
            (
                needed.iter().flatten().find_map(|fault| fault.as_ref()),
                needed.iter().all(Option::is_some),
            )
        }
        None if report.is_adopted() => (None, true),
        None => (
            report.fault.as_ref(),
            report.fault.is_none()
                && match lookup.reported(node, report.digest) {
                    Reported::Current => true,
                    Reported::Earlier(side) => side.covers(&share),
                    Reported::Unknown => false,
                },
        ),
    };
    if let Some(fault) = fault {
        return Some(Remedy::Machine.of(format!("{name}: {fault}")));
    }
    let revision = lookup.state.revision();
    (!vouched).then(|| Remedy::Time.of(format!("{name}: revision {revision} not confirmed yet")))
}

/// Why a node cannot be that real server, whatever it sets up; `None`: it can.
fn impossible(
    lookup: &mut Lookup<'_>,
    service: &Service,
    real_server: &RealServer,
    node: &Member,
    share: &RealServerSide,
) -> Option<String> {
    let name = &node.name;
    if service.forwarding_to(real_server) == Forwarding::Nat
        && service.gateway.is_none()
        && node.is_director()
    {
        return Some(format!(
            "{name} is also a director, so its NAT replies would bypass the VIP holder: set `gateway` in service `{}`",
            service.name
        ));
    }
    // Only GRE can be asked for in two ways at once.
    let mut tunnels = share.paths.tunnels.iter().filter(|(_, tunnel)| tunnel.is_gre()).peekable();
    tunnels.peek()?;
    let side = lookup.side(node);
    tunnels.find_map(|(device, want)| {
        let have = side.paths.tunnels.get(device)?;
        (have.checksum != want.checksum).then(|| {
            let with = |checksum| if checksum { "with" } else { "without" };
            format!(
                "{name}: another service sends it GRE {} checksums and this service {} them, but the kernel allows only one checksum setting for {}",
                with(have.checksum),
                with(want.checksum),
                want.local
            )
        })
    })
}
