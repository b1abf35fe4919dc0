//! What the directors do at one time, as facts that can be compared.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::configuration::Configuration;
use super::network::DIRECTORS;
use super::{frames, kernel};
use crate::lab::Lab;

/// What a fact is about, on one director.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    /// The prefix length, device and label of a VIP.
    Address(IpAddr),
    /// The MAC address with which a link answers ARP or NDP for a VIP.
    Answer { vip: IpAddr, link: String },
    /// The gateway and link for a destination.
    NextHop(IpAddr),
    /// The source address that the kernel picks for a destination.
    Source(IpAddr),
    /// The source address of a packet to a destination, after `masquerade`.
    Masquerade(IpAddr),
    /// The contents of a virtual router's adverts on a link, apart from the priority.
    Advert { vrid: u8, link: String },
    /// The source and destination addresses of those adverts.
    AdvertPath { vrid: u8, link: String },
}

/// The values that one director has for each subject.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Facts(BTreeMap<Subject, BTreeSet<String>>);

impl Facts {
    pub(super) fn add(&mut self, subject: Subject, value: String) {
        self.0.entry(subject).or_default().insert(value);
    }

    fn value(&self, subject: &Subject) -> String {
        Vec::from_iter(self.0.get(subject).into_iter().flatten().map(String::as_str)).join("; ")
    }
}

/// A subject's value under both programs. An empty one means that there is none.
#[derive(Debug)]
pub(super) struct Difference {
    director: &'static str,
    pub(super) subject: Subject,
    pub(super) keepalived: String,
    pub(super) lvsmesh: String,
}

impl std::fmt::Display for Difference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { director, subject, keepalived, lvsmesh } = self;
        write!(f, "{director}, {subject:?}: keepalived has `{keepalived}`, lvsmesh `{lvsmesh}`")
    }
}

/// The facts of each director.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Observation([Facts; 2]);

impl Observation {
    pub(super) fn take(lab: &Lab, configuration: &Configuration) -> Self {
        let nodes = DIRECTORS.map(|(name, _)| lab.node(name));
        let links = nodes.map(kernel::list_links);
        let mut facts = frames::observe(lab, configuration, &links);
        for ((node, links), facts) in nodes.into_iter().zip(&links).zip(&mut facts) {
            kernel::observe(node, links, configuration, facts);
        }
        Self(facts)
    }

    pub(super) fn fact_count(&self) -> usize {
        self.0.iter().map(|facts| facts.0.len()).sum()
    }

    /// Compares this observation of keepalived with one of lvsmesh.
    pub(super) fn differences(&self, lvsmesh: &Self) -> Vec<Difference> {
        let mut differences = Vec::new();
        for (((director, _), expected), found) in DIRECTORS.into_iter().zip(&self.0).zip(&lvsmesh.0)
        {
            for subject in BTreeSet::from_iter(expected.0.keys().chain(found.0.keys())) {
                let (keepalived, lvsmesh) = (expected.value(subject), found.value(subject));
                if keepalived != lvsmesh {
                    let subject = subject.clone();
                    differences.push(Difference { director, subject, keepalived, lvsmesh });
                }
            }
        }
        differences
    }
}
