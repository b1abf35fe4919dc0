//! What a machine's script is told of the VIP groups: keepalived's words, each change once and in order.
//!
//! *In*: the groups, and what this machine is for each of them now. *Out*: the next thing that the script does not know yet. While it runs, things may
//! change again; it is then told how they are, not how they were in between.

mod quorum;
mod real_server;

use std::collections::BTreeMap;

pub use crate::kernel_planner::{Quorum, Standing};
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

/// What the script knows, by group.
#[derive(Clone, Debug, Default)]
pub struct NotifiedGroups(BTreeMap<String, (Part, u8)>);

impl NotifiedGroups {
    /// The next thing to tell, which from then on counts as told. Losses come first, so that one machine stops what another is about to start.
    pub fn next(&mut self, vips: &[Vip], part: impl Fn(&Vip) -> Part) -> Option<Notice> {
        let gone = self.0.iter().find(|(group, _)| vips.iter().all(|vip| vip.name != **group));
        if let Some((group, (_, priority))) = gone {
            let notice = Notice { group: group.clone(), part: Part::Deleted, priority: *priority };
            self.0.remove(&notice.group);
            return Some(notice);
        }
        let news = vips.iter().map(|vip| Notice {
            group: vip.name.clone(),
            part: part(vip),
            priority: vip.vrrp.priority,
        });
        let news = news.filter(|new| self.0.get(&new.group).map(|told| told.0) != Some(new.part));
        let next = news.min_by_key(|new| new.part == Part::Master)?;
        self.0.insert(next.group.clone(), (next.part, next.priority));
        Some(next)
    }
}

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
}
