//! Leaves out what the document's own rules refuse, and says so.

use std::collections::BTreeSet;
use std::net::IpAddr;

use lvsmesh_core::document::{Fault, faults};
use lvsmesh_core::model::{Document, Pool, PoolSource, Service};

use super::document_builder::BuiltDocument;
use crate::import::report::{Outcome, Report};
use crate::import::statement_results::Outcomes;

/// Leaves out what the document's rules refuse, until what is left keeps them all.
pub(super) fn prune(made: &mut BuiltDocument, outcomes: &mut Outcomes, report: &mut Report) {
    loop {
        made.drop_unused_pools();
        let faults = faults(&made.document);
        let found = faults.iter().rev().filter_map(|fault| Some((target(&fault.path)?, fault)));
        let mut targets: Vec<(Target, &Fault)> = found.collect();
        // Of several faults of one object the last is said.
        targets.sort_by(|(one, _), (other, _)| other.cmp(one));
        targets.dedup_by(|(one, _), (other, _)| one == other);
        let Some((first, _)) = targets.first() else {
            for fault in faults {
                report.remark(format!("the document has an error: {fault}"));
            }
            return;
        };
        // Of one kind at a time, because the others may be sound without them; the last first, so that no place changes before its turn.
        let together = match first {
            Target::Vip(_) | Target::Address(..) | Target::Excluded(..) => 1,
            Target::Pool(_) | Target::RealServer(..) | Target::Service(_) => {
                let kind = std::mem::discriminant(first);
                targets.partition_point(|(it, _)| std::mem::discriminant(it) == kind)
            }
        };
        for (target, fault) in &targets[..together] {
            made.leave_out(target, fault, outcomes, report);
        }
    }
}

/// An object that a fault is about. Ordered by what has to stand for the other: the greatest is left out first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    Vip(usize),
    Address(usize, usize),
    /// One of those that adverts do not name.
    Excluded(usize, usize),
    Pool(usize),
    RealServer(usize, usize),
    Service(usize),
}

pub(super) fn target(path: &str) -> Option<Target> {
    let (list, rest) = path.split_once('[')?;
    let (index, rest) = rest.split_once(']')?;
    let index: usize = index.parse().ok()?;
    let inner = |list: &str| -> Option<usize> {
        let (index, _) = rest.strip_prefix(list)?.split_once(']')?;
        index.parse().ok()
    };
    match list {
        "vips" => {
            let address = inner(".addresses[").map(|at| Target::Address(index, at));
            let excluded = || inner(".excluded[").map(|at| Target::Excluded(index, at));
            address.or_else(excluded).or(Some(Target::Vip(index)))
        }
        "pools" => Some(
            inner(".real_servers[").map_or(Target::Pool(index), |at| Target::RealServer(index, at)),
        ),
        "services" => Some(Target::Service(index)),
        _ => None,
    }
}

impl BuiltDocument {
    fn drop_unused_pools(&mut self) {
        let Self { document: Document { pools, services, .. }, pools: origins, .. } = self;
        let is_empty = |pool: &&Pool| pool.source == PoolSource::Listed(Vec::new());
        let empty: BTreeSet<String> =
            pools.iter().filter(is_empty).map(|pool| pool.name.clone()).collect();
        for pool in pools.iter_mut() {
            if let Some(sorry) = &mut pool.sorry {
                sorry.pool.take_if(|name| empty.contains(name));
            }
        }
        let used: BTreeSet<&str> = services.iter().map(|service| service.pool.as_str()).collect();
        let fronts = pools.iter().filter(|pool| used.contains(pool.name.as_str()));
        let behind: BTreeSet<&str> = fronts.filter_map(Pool::sorry_pool).collect();
        let used = |pool: &Pool| [&used, &behind].iter().any(|it| it.contains(pool.name.as_str()));
        let kept: Vec<bool> = pools.iter().map(used).collect();
        let mut flags = kept.iter();
        pools.retain(|_| flags.next().is_some_and(|kept| *kept));
        let mut flags = kept.iter();
        origins.retain(|_| flags.next().is_some_and(|kept| *kept));
    }

    fn leave_out(
        &mut self,
        target: &Target,
        fault: &Fault,
        outcomes: &mut Outcomes,
        report: &mut Report,
    ) {
        let Fault { message, hint, .. } = fault;
        let why = hint.as_ref().map_or(message.clone(), |hint| format!("{message}; {hint}"));
        let mut say = |origins: &[usize], what: &str| {
            for &origin in origins {
                outcomes.set(origin, Outcome::Unsupported, format!("{what} skipped: {why}"));
            }
        };
        match *target {
            Target::Vip(vip) => {
                let gone = self.document.vips.remove(vip);
                let origin = self.vips.remove(vip);
                say(&[origin.group], "VIP group");
                say(&origin.addresses, "VIP group");
                report.remark(format!("VIP group {} skipped: {why}", gone.name));
                self.leave_services(&why, outcomes, |service| service.vip == gone.name);
            }
            Target::Excluded(vip, at) => {
                let group = &mut self.document.vips[vip];
                let at = group.advertised().len() + at;
                group.excluded -= 1;
                let gone = group.addresses.remove(at);
                let name = group.name.clone();
                say(&[self.vips[vip].addresses.remove(at)], "address");
                self.leave_address(&name, gone, &why, outcomes);
            }
            Target::Address(vip, at) => {
                let group = &mut self.document.vips[vip];
                let gone = group.addresses.remove(at);
                let (name, empty) = (group.name.clone(), group.addresses.is_empty());
                say(&[self.vips[vip].addresses.remove(at)], "address");
                if empty {
                    self.document.vips.remove(vip);
                    self.vips.remove(vip);
                    self.leave_services(&why, outcomes, |service| service.vip == name);
                } else {
                    self.leave_address(&name, gone, &why, outcomes);
                }
            }
            Target::Pool(pool) => {
                let name = self.document.pools[pool].name.clone();
                self.leave_services(&why, outcomes, |service| service.pool == name);
            }
            Target::RealServer(pool, at) => {
                let PoolSource::Listed(listed) = &mut self.document.pools[pool].source else {
                    return;
                };
                if at < listed.len() {
                    listed.remove(at);
                }
                let origins: Vec<usize> = self.pools[pool].remove(at).into_iter().collect();
                say(&origins, "real server");
            }
            Target::Service(service) => {
                self.document.services.remove(service);
                let origins: Vec<usize> = self.services.remove(service).into_iter().collect();
                say(&origins, "service");
            }
        }
    }

    /// Takes an address of that VIP group from the services that name it, and leaves out those that named no other.
    fn leave_address(&mut self, vip: &str, address: IpAddr, why: &str, outcomes: &mut Outcomes) {
        let on_it_alone =
            |service: &Service| service.vip == vip && service.addresses.as_slice() == [address];
        self.leave_services(why, outcomes, on_it_alone);
        for service in self.document.services.iter_mut().filter(|service| service.vip == vip) {
            service.addresses.retain(|other| *other != address);
        }
    }

    fn leave_services(
        &mut self,
        why: &str,
        outcomes: &mut Outcomes,
        which: impl Fn(&Service) -> bool,
    ) {
        let services = std::mem::take(&mut self.document.services);
        let origins = std::mem::take(&mut self.services);
        for (service, origins) in services.into_iter().zip(origins) {
            if which(&service) {
                for origin in origins {
                    outcomes.set(origin, Outcome::Unsupported, format!("service skipped: {why}"));
                }
            } else {
                self.document.services.push(service);
                self.services.push(origins);
            }
        }
    }
}
