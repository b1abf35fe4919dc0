//! What a machine's script is told of the VIP groups: keepalived's words, each change once and in order.
//!
//! *In*: the groups, and what this machine is for each of them now. *Out*: the next thing that the script does not know yet. While it runs, things may
//! change again; it is then told how they are, not how they were in between.

mod group;
mod quorum;
mod real_server;

use std::collections::BTreeMap;

pub use crate::kernel_planner::{Quorum, RealServerAvailability};
pub use group::{Action, GroupScripts, Observation, ScriptState, Trigger};
pub use quorum::NotifiedQuorums;
pub use real_server::NotifiedRealServers;

// Names of earlier releases.
#[doc(hidden)]
pub use {
    NotifiedGroups as Told, NotifiedQuorums as ToldQuorums, NotifiedRealServers as ToldStandings,
};

use crate::model::Vip;

/// What a machine is for a VIP group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// It holds the VIPs.
    Master,
    /// It could hold them.
    Backup,
    /// It could not.
    Fault,
    /// Its agent stops.
    Stop,
    /// The group is in the document no more.
    Deleted,
}

impl Part {
    /// All of them.
    pub const ALL: [Self; 5] = [Self::Master, Self::Backup, Self::Fault, Self::Stop, Self::Deleted];

    /// keepalived's word.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Master => "MASTER",
            Self::Backup => "BACKUP",
            Self::Fault => "FAULT",
            Self::Stop => "STOP",
            Self::Deleted => "DELETED",
        }
    }
}

/// One thing to tell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// Name of the VIP group.
    pub group: String,
    /// What the machine is for it now.
    pub part: Part,
    /// The group's VRRP priority.
    pub priority: u8,
}

impl Notice {
    /// As keepalived calls a `notify` script.
    #[must_use]
    pub fn arguments(&self) -> [String; 4] {
        let Self { group, part, priority } = self;
        ["INSTANCE".to_owned(), group.clone(), part.name().to_owned(), priority.to_string()]
    }
}

/// Whether this machine has a group's addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// It has neither them nor the group's routes.
    Released,
    /// It is probing for them, or the routes have not followed yet.
    Pending,
    /// It has both. The number changes when another machine may have been master meanwhile.
    Held(u64),
}

impl Claim {
    /// The state for scripts, with the number of a claim; `None` while it is changing.
    #[must_use]
    pub const fn state(self, fit: bool) -> Option<(Part, u64)> {
        match self {
            Self::Pending => None,
            Self::Held(number) => Some((Part::Master, number)),
            Self::Released => Some((if fit { Part::Backup } else { Part::Fault }, 0)),
        }
    }
}

/// What the script knows, by group: the state, the priority, and the claim behind a MASTER.
#[derive(Clone, Debug, Default)]
pub struct NotifiedGroups(BTreeMap<String, (Part, u8, u64)>);

impl NotifiedGroups {
    /// The next notice, given each group's claim and whether this machine is fit to serve it.
    pub fn next_for_claims(
        &mut self,
        vips: &[Vip],
        claim: impl Fn(&Vip) -> (Claim, bool),
    ) -> Option<Notice> {
        self.advance(vips, |vip| {
            let (claim, fit) = claim(vip);
            claim.state(fit)
        })
    }

    /// The next thing to tell, which from then on counts as told. Losses come first, so that one machine stops what another is about to start.
    pub fn next(&mut self, vips: &[Vip], part: impl Fn(&Vip) -> Part) -> Option<Notice> {
        self.advance(vips, |vip| Some((part(vip), 0)))
    }

    fn advance(
        &mut self,
        vips: &[Vip],
        state: impl Fn(&Vip) -> Option<(Part, u64)>,
    ) -> Option<Notice> {
        let gone = self.0.iter().find(|(group, _)| vips.iter().all(|vip| vip.name != **group));
        if let Some((group, (_, priority, _))) = gone {
            let notice = Notice { group: group.clone(), part: Part::Deleted, priority: *priority };
            self.0.remove(&notice.group);
            return Some(notice);
        }
        let known = |vip: &Vip| self.0.get(&vip.name).map(|&(part, _, number)| (part, number));
        let news = vips
            .iter()
            .filter_map(|vip| Some((vip, state(vip)?)))
            .filter(|(vip, new)| known(vip) != Some(*new));
        let (vip, (part, number)) = news.min_by_key(|(_, (part, _))| *part == Part::Master)?;
        self.0.insert(vip.name.clone(), (part, vip.vrrp.priority, number));
        Some(Notice { group: vip.name.clone(), part, priority: vip.vrrp.priority })
    }
}

#[doc(hidden)]
pub use RealServerAvailability as Standing;

#[cfg(test)]
mod tests {
    use super::*;

    /// The groups, what the machine is for each, and what is told of it.
    type Step<'a> = (&'a [Vip], fn(&Vip) -> Part, &'a [&'a str]);

    fn said(told: &mut NotifiedGroups, vips: &[Vip], part: impl Fn(&Vip) -> Part) -> Vec<String> {
        let mut lines = Vec::new();
        while let Some(notice) = told.next(vips, &part) {
            lines.push(notice.arguments().join(" "));
        }
        lines
    }

    #[test]
    fn each_change_is_told_once_and_losses_first() {
        let vip = |name| Vip::new(name, "eth0", 51, vec![]);
        let (mut told, both) = (NotifiedGroups::default(), [vip("web"), vip("mail")]);
        let steps: [Step<'_>; 7] = [
            (&both, |_| Part::Backup, &["INSTANCE web BACKUP 200", "INSTANCE mail BACKUP 200"]),
            (&both, |_| Part::Backup, &[]),
            (
                &both,
                |vip| if vip.name == "web" { Part::Master } else { Part::Fault },
                &["INSTANCE mail FAULT 200", "INSTANCE web MASTER 200"],
            ),
            (&both[..1], |_| Part::Master, &["INSTANCE mail DELETED 200"]),
            (&both, |_| Part::Master, &["INSTANCE mail MASTER 200"]),
            (&both, |_| Part::Stop, &["INSTANCE web STOP 200", "INSTANCE mail STOP 200"]),
            (&[], |_| Part::Stop, &["INSTANCE mail DELETED 200", "INSTANCE web DELETED 200"]),
        ];
        for (number, (vips, part, expected)) in steps.into_iter().enumerate() {
            assert_eq!(said(&mut told, vips, part), expected, "step {number}");
        }
    }

    #[test]
    fn master_follows_the_claim_and_is_repeated_only_after_another_master() {
        use Claim::{Held, Pending, Released};
        let (mut told, vips) = (NotifiedGroups::default(), [Vip::new("web", "eth0", 51, vec![])]);
        let parts = [Pending, Released, Pending, Held(0), Pending, Held(0), Held(1), Released].map(
            |claim| told.next_for_claims(&vips, |_| (claim, true)).map_or("", |it| it.part.name()),
        );
        assert_eq!(parts, ["", "BACKUP", "", "MASTER", "", "", "MASTER", "BACKUP"]);
    }
}
