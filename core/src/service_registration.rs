//! Computes the entries that a fleet publishes in a service registry (Consul, DNS or etcd), and the changes per
//! service.
//!
//! Each [`Entry`] has the same ownership marker in every registry type, so that a new leader finds its predecessor's
//! entries and touches no others.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use crate::kernel_target::{ServiceView, explain};
use crate::model::{Listen, Marking, Protocol, Publication, Registry, Service, VipIndex};
use crate::script_output::without_script_output;
use crate::state::State;
use crate::verdict::service_health::{Facts, Level, Reason, Verdict};

/// A registry entry: one service on one of its addresses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// Name of the fleet that owns the entry.
    pub fleet: String,
    pub service: String,
    /// The VIP.
    pub address: IpAddr,
    /// The service's protocol and port, or `None` if it listens on several ports or on all.
    pub port: Option<(Protocol, u16)>,
}

impl fmt::Display for Entry {
    /// Formats the ownership marker: `lvsmesh/shop/web/192.0.2.1/tcp/80` or `lvsmesh/shop/ftp/192.0.2.1`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { fleet, service, address, port } = self;
        write!(f, "lvsmesh/{fleet}/{service}/{address}")?;
        match port {
            Some((protocol, port)) => write!(f, "/{}/{port}", protocol.name()),
            None => Ok(()),
        }
    }
}

/// Error from parsing text that is not an lvsmesh ownership marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not an entry published by lvsmesh")]
pub struct Foreign;

impl FromStr for Entry {
    type Err = Foreign;

    fn from_str(text: &str) -> Result<Self, Foreign> {
        let parts: Vec<&str> = text.split('/').collect();
        let (fleet, service, address, port) = match parts.as_slice() {
            ["lvsmesh", fleet, service, address] => (fleet, service, address, None),
            ["lvsmesh", fleet, service, address, protocol, port] => {
                let protocol = Protocol::named(protocol);
                let port = protocol.zip(port.parse().ok()).ok_or(Foreign)?;
                (fleet, service, address, Some(port))
            }
            _ => return Err(Foreign),
        };
        let address = address.parse().map_err(|_| Foreign)?;
        Ok(Self { fleet: (*fleet).to_owned(), service: (*service).to_owned(), address, port })
    }
}

/// A service's health as published in a registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Health {
    /// Clients are served normally.
    Passing,
    /// Clients are served, but with the problem described in one line.
    Warning(String),
    /// Clients are not served.
    Critical,
}

/// Returns the entries that the registry of `publication` should have, with their health.
#[must_use]
pub fn desired_entries(
    state: &State,
    facts: &Facts,
    publication: &Publication,
) -> BTreeMap<Entry, Health> {
    let document = state.document();
    let chosen: BTreeSet<&str> = publication.services.iter().map(String::as_str).collect();
    let views = explain(state);
    let views: BTreeMap<&str, &ServiceView> =
        views.iter().map(|view| (view.name.as_str(), view)).collect();
    let groups = VipIndex::new(document);
    let mut desired = BTreeMap::new();
    for service in &document.services {
        if !chosen.is_empty() && !chosen.contains(service.name.as_str()) {
            continue;
        }
        let vip = groups.get(&service.vip);
        let Some((vip, view)) = vip.zip(views.get(service.name.as_str())) else { continue };
        let health = match (&publication.registry, health_from_verdict(&facts.verdict(view))) {
            (Registry::Etcd(_), Health::Critical) => continue,
            (Registry::Etcd(_) | Registry::Dns(_), Health::Warning(_)) => Health::Passing,
            (Registry::Consul(_) | Registry::Dns(_) | Registry::Etcd(_), health) => health,
        };
        desired.extend(service.served(vip).map(|address| {
            let (fleet, name) = (document.fleet.name.clone(), service.name.clone());
            (Entry { fleet, service: name, address, port: single_port(service) }, health.clone())
        }));
    }
    desired
}

fn single_port(service: &Service) -> Option<(Protocol, u16)> {
    match &service.listen {
        Listen::Port { protocol, port } => Some((*protocol, *port)).filter(|(_, port)| *port > 0),
        Listen::Mark { marking: Some(Marking { protocol, ports }), .. } => match ports.as_slice() {
            [only] if only.first == only.last => Some((*protocol, only.first)),
            _ => None,
        },
        Listen::Mark { marking: None, .. } => None,
    }
}

fn health_from_verdict(verdict: &Verdict) -> Health {
    if verdict.is_outage() {
        return Health::Critical;
    }
    // Consul clients may avoid a service with a warning, which minor degradations do not justify.
    let is_minor =
        |it: &Reason| it.level() == Level::Degraded && !matches!(it, Reason::BelowQuorum(_));
    verdict
        .0
        .iter()
        .find(|it| {
            !is_minor(it) && !matches!(it, Reason::Path(_) | Reason::RealServersSuspect { .. })
        })
        .map_or(Health::Passing, |it| Health::Warning(without_script_output(&it.to_string())))
}

/// The leader's record of the fleet's entries in one registry, with each entry's published health. The health is `None`
/// until this leader has published the entry.
#[derive(Clone, Debug, Default)]
pub struct Ledger(BTreeMap<Entry, Option<Health>>);

/// The changes to one service in a registry. They are applied together, because the service's entries may share
/// records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Change {
    /// All desired entries of the service.
    pub put: Vec<(Entry, Health)>,
    /// Published entries to delete.
    pub gone: Vec<Entry>,
}

impl Ledger {
    /// Records the entries found in the registry. Entries that this leader has not published itself will be
    /// republished.
    pub fn record_observed(&mut self, observed: BTreeSet<Entry>) {
        self.0.retain(|entry, _| observed.contains(entry));
        for entry in observed {
            self.0.entry(entry).or_default();
        }
    }

    /// Returns the entries known to be in the registry.
    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.0.keys()
    }

    /// Returns the changes, by service name, that bring the registry to `desired`.
    #[must_use]
    pub fn changes(&self, desired: &BTreeMap<Entry, Health>) -> BTreeMap<String, Change> {
        let mut changes: BTreeMap<String, Change> = BTreeMap::new();
        for obsolete in self.0.keys().filter(|entry| !desired.contains_key(entry)) {
            changes.entry(obsolete.service.clone()).or_default().gone.push(obsolete.clone());
        }
        let is_outdated = |(entry, health): &(&Entry, &Health)| {
            self.0.get(entry).and_then(Option::as_ref) != Some(health)
        };
        for (entry, _) in desired.iter().filter(is_outdated) {
            changes.entry(entry.service.clone()).or_default();
        }
        for (entry, health) in desired {
            if let Some(change) = changes.get_mut(&entry.service) {
                change.put.push((entry.clone(), health.clone()));
            }
        }
        changes
    }

    /// Records that `change` was applied to the registry.
    pub fn record_applied(&mut self, change: Change) {
        for deleted in change.gone {
            self.0.remove(&deleted);
        }
        self.0.extend(change.put.into_iter().map(|(entry, health)| (entry, Some(health))));
    }
}

#[cfg(test)]
mod tests;
