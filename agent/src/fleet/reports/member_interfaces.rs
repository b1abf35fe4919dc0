//! Compares a document with the interfaces that the members have reported.

use std::collections::BTreeMap;

use lvsmesh_core::doctor::{Finding, MisplacedVip, OwnInterface, UnmanagedServers, interface_of};
use lvsmesh_core::model::{AllowedDirectors, Member, Vip};
use lvsmesh_core::state::State;

use super::node_status::{NodeResponses, successful_responses};

/// The members that have reported their interfaces.
#[derive(Debug)]
pub(crate) struct MemberInterfaces<'a>(Vec<(&'a Member, Vec<OwnInterface>)>);

/// A warning about a VIP on the wrong interface.
#[derive(Debug)]
pub(crate) struct Misplacement {
    pub(crate) line: String,
    /// The repair if all directors agree on it, otherwise the command that explains it.
    pub(crate) command: String,
}

impl<'a> MemberInterfaces<'a> {
    pub(crate) fn new(state: &'a State, responses: &NodeResponses) -> Self {
        let reported =
            successful_responses(responses).filter(|(_, it)| !it.own_interfaces.is_empty());
        let members = reported.filter_map(|(id, it)| {
            Some((state.member(id)?, it.own_interfaces.iter().map(Into::into).collect()))
        });
        Self(members.collect())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&'a Member, &[OwnInterface])> {
        self.0.iter().map(|(member, interfaces)| (*member, &interfaces[..]))
    }

    fn directors_of(
        &self,
        allowed: &AllowedDirectors<'_>,
        vip: &Vip,
    ) -> Vec<(&'a str, &[OwnInterface])> {
        let directors = self.iter().filter(|(it, _)| allowed.may_hold(&vip.failover_set, it));
        directors.map(|(member, interfaces)| (member.name.as_str(), interfaces)).collect()
    }

    pub(crate) fn misplacements(
        &self,
        allowed: &AllowedDirectors<'_>,
        vip: &Vip,
    ) -> Vec<Misplacement> {
        let directors = self.directors_of(allowed, vip);
        let mut found = BTreeMap::<MisplacedVip<'_>, Vec<&str>>::new();
        for (name, interfaces) in &directors {
            if let Some(misplaced) = MisplacedVip::find(vip, interfaces) {
                found.entry(misplaced).or_default().push(name);
            }
        }
        let describe = |(misplaced, names): (MisplacedVip<'_>, Vec<&str>)| {
            let diagnosis = format!("lvsctl doctor {}", names[0]);
            if names.len() == directors.len() {
                let command = misplaced.command().unwrap_or(diagnosis);
                return Misplacement { line: misplaced.to_string(), command };
            }
            let line = format!("on {}, {misplaced}", names.join(", "));
            Misplacement { line, command: diagnosis }
        };
        found.into_iter().map(describe).collect()
    }

    /// Returns the directors on which the group's interface has no MAC address.
    pub(crate) fn directors_without_mac(
        &self,
        allowed: &AllowedDirectors<'_>,
        vip: &Vip,
    ) -> Vec<&'a str> {
        let directors = self.directors_of(allowed, vip).into_iter();
        let lacking =
            directors.filter(|(_, all)| interface_of(vip, all).is_some_and(|it| !it.has_mac));
        lacking.map(|(name, _)| name).collect()
    }

    /// Returns a finding for each of `servers` that is on a member's machine, with that member's name.
    pub(crate) fn unregistered_servers(
        &self,
        servers: &UnmanagedServers<'_>,
    ) -> Vec<(&'a str, Finding)> {
        let mut found = Vec::new();
        for (member, interfaces) in self.iter() {
            let findings = servers.findings(member, interfaces);
            found.extend(findings.into_iter().map(|it| (member.name.as_str(), it)));
        }
        found
    }
}
