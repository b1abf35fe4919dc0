//! Drops and reports the objects that fail document validation.

use std::collections::BTreeSet;
use std::net::IpAddr;

use lvsmesh_core::document::{Fault, faults};
use lvsmesh_core::model::{Document, Pool, PoolSource, Service};

use super::document_builder::BuiltDocument;
use crate::import::report::Report;
use crate::import::statement_results::Outcomes;

/// Drops invalid objects until the document is valid. Validation faults that this cannot fix are added to the report.
pub(super) fn drop_invalid_objects(
    built: &mut BuiltDocument,
    outcomes: &mut Outcomes,
    report: &mut Report,
) {
    loop {
        built.drop_unused_pools();
        let faults = faults(&built.document);
        let located_faults =
            faults.iter().rev().filter_map(|fault| Some((parse_fault_target(&fault.path)?, fault)));
        let mut targets: Vec<(FaultTarget, &Fault)> = located_faults.collect();
        // If an object has several faults, report the last.
        targets.sort_by(|(left, _), (right, _)| right.cmp(left));
        targets.dedup_by(|(left, _), (right, _)| left == right);
        let Some((first, _)) = targets.first() else {
            for fault in faults {
                report.remark(format!("the document has an error: {fault}"));
            }
            return;
        };
        // Drop one kind of object per pass, because that may make the others valid. Drop the highest index first, so
        // that the remaining indexes stay valid.
        let batch_len = match first {
            FaultTarget::Vip(_) | FaultTarget::Address(..) | FaultTarget::Excluded(..) => 1,
            FaultTarget::Pool(_) | FaultTarget::RealServer(..) | FaultTarget::Service(_) => {
                let kind = std::mem::discriminant(first);
                targets.partition_point(|(it, _)| std::mem::discriminant(it) == kind)
            }
        };
        for (target, fault) in &targets[..batch_len] {
            built.drop_object(target, fault, outcomes, report);
        }
    }
}

/// The object that a validation fault refers to, by index. Later variants are dropped first, in dependency order.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FaultTarget {
    Vip(usize),
    Address(usize, usize),
    /// An address in the VIP group's `excluded` list, which adverts omit.
    Excluded(usize, usize),
    Pool(usize),
    RealServer(usize, usize),
    Service(usize),
}

pub(super) fn parse_fault_target(path: &str) -> Option<FaultTarget> {
    let (list, rest) = path.split_once('[')?;
    let (index, rest) = rest.split_once(']')?;
    let index: usize = index.parse().ok()?;
    let nested_index = |list: &str| -> Option<usize> {
        let (index, _) = rest.strip_prefix(list)?.split_once(']')?;
        index.parse().ok()
    };
    match list {
        "vips" if let Some(at) = nested_index(".addresses[") => {
            Some(FaultTarget::Address(index, at))
        }
        "vips" if let Some(at) = nested_index(".excluded[") => {
            Some(FaultTarget::Excluded(index, at))
        }
        "vips" => Some(FaultTarget::Vip(index)),
        "pools" if let Some(at) = nested_index(".real_servers[") => {
            Some(FaultTarget::RealServer(index, at))
        }
        "pools" => Some(FaultTarget::Pool(index)),
        "services" => Some(FaultTarget::Service(index)),
        _ => None,
    }
}

impl BuiltDocument {
    fn drop_unused_pools(&mut self) {
        let Self {
            document: Document { pools, services, .. },
            real_server_statement_ids: origins,
            ..
        } = self;
        let is_empty = |pool: &&Pool| pool.source == PoolSource::Listed(Vec::new());
        let empty: BTreeSet<String> =
            pools.iter().filter(is_empty).map(|pool| pool.name.clone()).collect();
        for pool in pools.iter_mut() {
            if let Some(sorry) = &mut pool.sorry {
                sorry.pool.take_if(|name| empty.contains(name));
            }
        }
        let used: BTreeSet<&str> = services.iter().map(|service| service.pool.as_str()).collect();
        let primary_pools = pools.iter().filter(|pool| used.contains(pool.name.as_str()));
        let sorry_pools: BTreeSet<&str> = primary_pools.filter_map(Pool::sorry_pool).collect();
        let used =
            |pool: &Pool| [&used, &sorry_pools].iter().any(|it| it.contains(pool.name.as_str()));
        let kept: Vec<bool> = pools.iter().map(used).collect();
        let mut flags = kept.iter();
        pools.retain(|_| flags.next().is_some_and(|kept| *kept));
        let mut flags = kept.iter();
        origins.retain(|_| flags.next().is_some_and(|kept| *kept));
    }

    fn drop_object(
        &mut self,
        target: &FaultTarget,
        fault: &Fault,
        outcomes: &mut Outcomes,
        report: &mut Report,
    ) {
        let Fault { message, hint, .. } = fault;
        let reason = hint.as_ref().map_or(message.clone(), |hint| format!("{message}; {hint}"));
        let mut report_skipped = |origins: &[usize], kind: &str| {
            for &origin in origins {
                outcomes.mark_unsupported(origin, format!("{kind} skipped: {reason}"));
            }
        };
        match *target {
            FaultTarget::Vip(vip) => {
                let removed = self.document.vips.remove(vip);
                let origin = self.vip_statement_ids.remove(vip);
                report_skipped(&[origin.group_statement_id], "VIP group");
                report_skipped(&origin.address_statement_ids, "VIP group");
                report.remark(format!("VIP group {} skipped: {reason}", removed.name));
                self.drop_services(&reason, outcomes, |service| service.vip == removed.name);
            }
            FaultTarget::Excluded(vip, index) => {
                let group = &mut self.document.vips[vip];
                let index = group.advertised().len() + index;
                group.excluded -= 1;
                let removed = group.addresses.remove(index);
                let name = group.name.clone();
                let origin = self.vip_statement_ids[vip].address_statement_ids.remove(index);
                report_skipped(&[origin], "address");
                self.remove_address_from_services(&name, removed, &reason, outcomes);
            }
            FaultTarget::Address(vip, index) => {
                let group = &mut self.document.vips[vip];
                let removed = group.addresses.remove(index);
                let (name, is_now_empty) = (group.name.clone(), group.addresses.is_empty());
                let origin = self.vip_statement_ids[vip].address_statement_ids.remove(index);
                report_skipped(&[origin], "address");
                if is_now_empty {
                    self.document.vips.remove(vip);
                    let origin = self.vip_statement_ids.remove(vip);
                    report_skipped(&[origin.group_statement_id], "VIP group");
                    self.drop_services(&reason, outcomes, |service| service.vip == name);
                } else {
                    self.remove_address_from_services(&name, removed, &reason, outcomes);
                }
            }
            FaultTarget::Pool(pool) => {
                let name = self.document.pools[pool].name.clone();
                self.drop_services(&reason, outcomes, |service| service.pool == name);
            }
            FaultTarget::RealServer(pool, index) => {
                let PoolSource::Listed(real_servers) = &mut self.document.pools[pool].source else {
                    return;
                };
                if index < real_servers.len() {
                    real_servers.remove(index);
                }
                let origins: Vec<usize> =
                    self.real_server_statement_ids[pool].remove(index).into_iter().collect();
                report_skipped(&origins, "real server");
            }
            FaultTarget::Service(service) => {
                self.document.services.remove(service);
                let origins: Vec<usize> =
                    self.service_statement_ids.remove(service).into_iter().collect();
                report_skipped(&origins, "service");
            }
        }
    }

    /// Removes `address` from the services of VIP group `vip`, and drops the services that had no other address.
    fn remove_address_from_services(
        &mut self,
        vip: &str,
        address: IpAddr,
        reason: &str,
        outcomes: &mut Outcomes,
    ) {
        let has_only_this_address =
            |service: &Service| service.vip == vip && service.addresses.as_slice() == [address];
        self.drop_services(reason, outcomes, has_only_this_address);
        for service in self.document.services.iter_mut().filter(|service| service.vip == vip) {
            service.addresses.retain(|other| *other != address);
        }
    }

    fn drop_services(
        &mut self,
        reason: &str,
        outcomes: &mut Outcomes,
        should_drop: impl Fn(&Service) -> bool,
    ) {
        let services = std::mem::take(&mut self.document.services);
        let origins = std::mem::take(&mut self.service_statement_ids);
        for (service, origins) in services.into_iter().zip(origins) {
            if should_drop(&service) {
                for origin in origins {
                    outcomes.mark_unsupported(origin, format!("service skipped: {reason}"));
                }
            } else {
                self.document.services.push(service);
                self.service_statement_ids.push(origins);
            }
        }
    }
}
