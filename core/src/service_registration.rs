//! What others find of a fleet's services in a registry: Consul, DNS or etcd.
//!
//! *In*: the state, what one item of `fleet.publish` asks for, and what the fleet has in that registry. *Out*: by service, what is put there and what goes.
//! Each [`Entry`] says in the same words to whom it belongs, wherever it is, so that a new leader finds what the last one has left and touches
//! nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use crate::kernel_planner::{ServiceView, explain};
use crate::model::{Listen, Marking, Protocol, Publication, Registry, Service};
use crate::service_health::{Facts, Level, Reason, Verdict};
use crate::state::State;

/// A service on one of its addresses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// The fleet that it belongs to.
    pub fleet: String,
    /// Name of the service.
    pub service: String,
    /// Of the VIP.
    pub address: IpAddr,
    /// Where clients knock; `None`: at several ports or any.
    pub port: Option<(Protocol, u16)>,
}

impl fmt::Display for Entry {
    /// The owner's mark: `lvsmesh/shop/web/192.0.2.1/tcp/80`, `lvsmesh/shop/ftp/192.0.2.1`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { fleet, service, address, port } = self;
        write!(f, "lvsmesh/{fleet}/{service}/{address}")?;
        match port {
            Some((protocol, port)) => write!(f, "/{}/{port}", protocol.name()),
            None => Ok(()),
        }
    }
}

/// A text that is no entry's mark.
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
                let protocol = Protocol::ALL.into_iter().find(|it| it.name() == *protocol);
                let port = protocol.zip(port.parse().ok()).ok_or(Foreign)?;
                (fleet, service, address, Some(port))
            }
            _ => return Err(Foreign),
        };
        let address = address.parse().map_err(|_| Foreign)?;
        Ok(Self { fleet: (*fleet).to_owned(), service: (*service).to_owned(), address, port })
    }
}

/// How clients of a service fare.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Health {
    /// Well.
    Passing,
    /// They are answered, but not as they should be, in one line.
    Warning(String),
    /// Nobody answers them.
    Critical,
}

/// What the registry should have.
#[must_use]
pub fn wanted(state: &State, facts: &Facts, publication: &Publication) -> BTreeMap<Entry, Health> {
    let document = state.document();
    let chosen: BTreeSet<&str> = publication.services.iter().map(String::as_str).collect();
    let views = explain(state);
    let views: BTreeMap<&str, &ServiceView> =
        views.iter().map(|view| (view.name.as_str(), view)).collect();
    let mut wanted = BTreeMap::new();
    for service in &document.services {
        if !chosen.is_empty() && !chosen.contains(service.name.as_str()) {
            continue;
        }
        let vip = document.vip(&service.vip);
        let Some((vip, view)) = vip.zip(views.get(service.name.as_str())) else { continue };
        let health = match (&publication.registry, health(&facts.verdict(view))) {
            (Registry::Etcd(_), Health::Critical) => continue,
            (Registry::Etcd(_) | Registry::Dns(_), Health::Warning(_)) => Health::Passing,
            (Registry::Consul(_) | Registry::Dns(_) | Registry::Etcd(_), health) => health,
        };
        wanted.extend(service.served(vip).map(|address| {
            let (fleet, name) = (document.fleet.name.clone(), service.name.clone());
            (Entry { fleet, service: name, address, port: port(service) }, health.clone())
        }));
    }
    wanted
}

fn port(service: &Service) -> Option<(Protocol, u16)> {
    match &service.listen {
        Listen::Port { protocol, port } => Some((*protocol, *port)).filter(|(_, port)| *port > 0),
        Listen::Mark { marking: Some(Marking { protocol, ports }), .. } => match ports.as_slice() {
            [only] if only.first == only.last => Some((*protocol, only.first)),
            _ => None,
        },
        Listen::Mark { marking: None, .. } => None,
    }
}

fn health(verdict: &Verdict) -> Health {
    if verdict.is_outage() {
        return Health::Critical;
    }
    // Consul's clients may avoid a service that warns, which these do not justify.
    let minor =
        |it: &Reason| it.level() == Level::Degraded && !matches!(it, Reason::BelowQuorum(_));
    verdict
        .0
        .iter()
        .find(|it| !minor(it) && !matches!(it, Reason::Path(_)))
        .map_or(Health::Passing, |it| Health::Warning(it.to_string()))
}

/// What the fleet has in a registry, as far as its leader knows.
#[derive(Clone, Debug, Default)]
pub struct Ledger(BTreeMap<Entry, Option<Health>>);

/// What becomes of one service in a registry. It is changed as a whole: its entries may share what others find.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Change {
    /// All that it should have there.
    pub put: Vec<(Entry, Health)>,
    /// What it has there and should not.
    pub gone: Vec<Entry>,
}

impl Ledger {
    /// Takes note of what is there. Whatever this leader has not put there itself, it puts there again.
    pub fn found(&mut self, there: BTreeSet<Entry>) {
        self.0.retain(|entry, _| there.contains(entry));
        for entry in there {
            self.0.entry(entry).or_default();
        }
    }

    /// What is there.
    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.0.keys()
    }

    /// What makes the registry so, by service.
    #[must_use]
    pub fn changes(&self, wanted: &BTreeMap<Entry, Health>) -> BTreeMap<String, Change> {
        let mut changes: BTreeMap<String, Change> = BTreeMap::new();
        for gone in self.0.keys().filter(|entry| !wanted.contains_key(entry)) {
            changes.entry(gone.service.clone()).or_default().gone.push(gone.clone());
        }
        let news = |(entry, health): &(&Entry, &Health)| {
            self.0.get(entry).and_then(Option::as_ref) != Some(health)
        };
        for (entry, _) in wanted.iter().filter(news) {
            changes.entry(entry.service.clone()).or_default();
        }
        for (entry, health) in wanted {
            if let Some(change) = changes.get_mut(&entry.service) {
                change.put.push((entry.clone(), health.clone()));
            }
        }
        changes
    }

    /// Takes note that a change was made.
    pub fn changed(&mut self, change: Change) {
        for gone in change.gone {
            self.0.remove(&gone);
        }
        self.0.extend(change.put.into_iter().map(|(entry, health)| (entry, Some(health))));
    }
}

#[cfg(test)]
mod tests;
