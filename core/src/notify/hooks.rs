//! Computes the notify calls for VIP group state changes, with keepalived's arguments.
//!
//! Each change is reported once and in order. If the state changes repeatedly while a script runs, only the latest
//! state is reported.

pub(super) mod down_at_stop;
mod group;
mod quorum;
mod real_server;

use std::collections::BTreeMap;

pub use group::{Action, GroupScripts, Observation, Trigger};
pub use quorum::NotifiedQuorums;
pub use real_server::NotifiedRealServers;

use crate::model::{Vip, keyword_enum};

keyword_enum!(
    /// This node's state for a VIP group, as reported to notify hooks. The names are keepalived's.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum NotifyState {
        /// The node holds the VIPs.
        Master = "MASTER",
        /// The node is eligible to hold the VIPs.
        Backup = "BACKUP",
        /// The node is not eligible to hold the VIPs.
        Fault = "FAULT",
        /// The agent is stopping.
        Stop = "STOP",
        /// The group was removed from the document.
        Deleted = "DELETED",
    }
);

/// A notification that a VIP group changed state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// Name of the VIP group.
    pub group: String,
    /// This node's new state for the group.
    pub part: NotifyState,
    /// The group's VRRP priority.
    pub priority: u8,
}

impl Notice {
    /// Returns the arguments that keepalived passes to a `notify` script.
    #[must_use]
    pub fn arguments(&self) -> [String; 4] {
        let Self { group, part, priority } = self;
        ["INSTANCE".to_owned(), group.clone(), part.name().to_owned(), priority.to_string()]
    }
}

/// Whether this node has a VIP group's addresses and routes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Claim {
    /// The node has neither the addresses nor the routes.
    #[default]
    Released,
    /// The node is probing for the addresses, or the routes do not match the claim yet.
    Pending,
    /// The node has the addresses and routes. The claim number changes if another node may have been master in between.
    Held(u64),
}

impl Claim {
    /// Returns the state to report to scripts and the claim number, or `None` while the claim is pending.
    #[must_use]
    pub const fn state(self, is_eligible: bool) -> Option<(NotifyState, u64)> {
        match self {
            Self::Pending => None,
            Self::Held(number) => Some((NotifyState::Master, number)),
            Self::Released => {
                Some((if is_eligible { NotifyState::Backup } else { NotifyState::Fault }, 0))
            }
        }
    }
}

/// The last notification for each VIP group: its state, priority and, for MASTER, claim number.
#[derive(Clone, Debug, Default)]
pub struct NotifiedGroups(BTreeMap<String, (NotifyState, u8, u64)>);

impl NotifiedGroups {
    /// Returns the next notice. `claim` returns a group's claim and whether this node is eligible to serve the group.
    pub fn next_for_claims(
        &mut self,
        vips: &[Vip],
        claim: impl Fn(&Vip) -> (Claim, bool),
    ) -> Option<Notice> {
        self.next_notice(vips, |vip| {
            let (claim, is_eligible) = claim(vip);
            claim.state(is_eligible)
        })
    }

    /// Returns the next notice and marks it as sent. MASTER comes last, so that this node first stops whatever another
    /// node is about to start.
    pub fn next(&mut self, vips: &[Vip], part: impl Fn(&Vip) -> NotifyState) -> Option<Notice> {
        self.next_notice(vips, |vip| Some((part(vip), 0)))
    }

    fn next_notice(
        &mut self,
        vips: &[Vip],
        state: impl Fn(&Vip) -> Option<(NotifyState, u64)>,
    ) -> Option<Notice> {
        let deleted = self.0.iter().find(|(group, _)| vips.iter().all(|vip| vip.name != **group));
        if let Some((group, (_, priority, _))) = deleted {
            let notice =
                Notice { group: group.clone(), part: NotifyState::Deleted, priority: *priority };
            self.0.remove(&notice.group);
            return Some(notice);
        }
        let notified = |vip: &Vip| self.0.get(&vip.name).map(|&(part, _, number)| (part, number));
        let changes = vips
            .iter()
            .filter_map(|vip| Some((vip, state(vip)?)))
            .filter(|(vip, new)| notified(vip) != Some(*new));
        let (vip, (part, number)) =
            changes.min_by_key(|(_, (part, _))| *part == NotifyState::Master)?;
        self.0.insert(vip.name.clone(), (part, vip.vrrp.priority, number));
        Some(Notice { group: vip.name.clone(), part, priority: vip.vrrp.priority })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The groups, this node's state for each, and the expected notifications.
    type Step<'a> = (&'a [Vip], fn(&Vip) -> NotifyState, &'a [&'a str]);

    fn drain_notices(
        notified: &mut NotifiedGroups,
        vips: &[Vip],
        part: impl Fn(&Vip) -> NotifyState,
    ) -> Vec<String> {
        let mut lines = Vec::new();
        while let Some(notice) = notified.next(vips, &part) {
            lines.push(notice.arguments().join(" "));
        }
        lines
    }

    #[test]
    fn each_state_change_is_notified_once_with_master_last() {
        let vip = |name| Vip::new(name, "eth0", 51, vec![]);
        let (mut notified, both) = (NotifiedGroups::default(), [vip("web"), vip("mail")]);
        let steps: [Step<'_>; 7] = [
            (
                &both,
                |_| NotifyState::Backup,
                &["INSTANCE web BACKUP 200", "INSTANCE mail BACKUP 200"],
            ),
            (&both, |_| NotifyState::Backup, &[]),
            (
                &both,
                |vip| if vip.name == "web" { NotifyState::Master } else { NotifyState::Fault },
                &["INSTANCE mail FAULT 200", "INSTANCE web MASTER 200"],
            ),
            (&both[..1], |_| NotifyState::Master, &["INSTANCE mail DELETED 200"]),
            (&both, |_| NotifyState::Master, &["INSTANCE mail MASTER 200"]),
            (&both, |_| NotifyState::Stop, &["INSTANCE web STOP 200", "INSTANCE mail STOP 200"]),
            (
                &[],
                |_| NotifyState::Stop,
                &["INSTANCE mail DELETED 200", "INSTANCE web DELETED 200"],
            ),
        ];
        for (number, (vips, part, expected)) in steps.into_iter().enumerate() {
            assert_eq!(drain_notices(&mut notified, vips, part), expected, "step {number}");
        }
    }

    #[test]
    fn master_notice_is_repeated_only_when_claim_number_changes() {
        use Claim::{Held, Pending, Released};
        let (mut notified, vips) =
            (NotifiedGroups::default(), [Vip::new("web", "eth0", 51, vec![])]);
        let states = [Pending, Released, Pending, Held(0), Pending, Held(0), Held(1), Released]
            .map(|claim| {
                notified.next_for_claims(&vips, |_| (claim, true)).map_or("", |it| it.part.name())
            });
        assert_eq!(states, ["", "BACKUP", "", "MASTER", "", "", "MASTER", "BACKUP"]);
    }
}
