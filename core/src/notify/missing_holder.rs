//! Decides when a director reports that it sees neither a leader nor a holder, and composes that message.
//!
//! Ordinary events need a leader or a holder to record and send them, so the worst outage would send nothing. A director
//! that is only cut off sees the same as a sole survivor, so the message claims no more than what its sender sees.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::mail_text::MailText;
use crate::events::{Event, Kind};
use crate::model::text::{self, summarize};
use crate::model::{Document, SetName};
use crate::time::Mono;

/// Time without a leader and a holder before the report. A failover in the slowest timing profile is shorter.
const REPORT_DELAY: Duration = Duration::from_secs(15);

/// The same for an agent that has seen neither since its start, because the other machines may still be booting.
const STARTUP_DELAY: Duration = Duration::from_mins(1);

/// What one director sees at one time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Observation {
    /// A leader has a quorum, and so reports any outage itself.
    Leader,
    /// This machine no longer belongs to the fleet.
    NotMember,
    /// No leader is known to have a quorum.
    Holders {
        /// The groups that no machine is known to serve, by failover set. No list is empty.
        unheld: BTreeMap<SetName, Vec<String>>,
        /// The names of the directors and voters that do not respond.
        unreachable: Vec<String>,
    },
}

/// The signs that a director has of other machines that serve VIP groups.
#[derive(Clone, Debug, Default)]
pub struct HolderSigns {
    /// The failover sets that this director holds, or that another one reports holding.
    pub held_sets: BTreeSet<SetName>,
    /// The groups for which another director's VRRP adverts arrive.
    pub advertised_groups: BTreeSet<String>,
    /// The groups that another VRRP router, or another program on this machine, serves.
    pub foreign_groups: BTreeSet<String>,
}

impl HolderSigns {
    /// Returns the groups of `document` that nobody seems to serve, by set. Routed groups and groups on trial have no
    /// holder, and are left out.
    #[must_use]
    pub fn unheld_groups(&self, document: &Document) -> BTreeMap<SetName, Vec<String>> {
        let mut held: BTreeSet<&SetName> = self.held_sets.iter().collect();
        let advertised = document.held().filter(|vip| self.advertised_groups.contains(&vip.name));
        held.extend(advertised.map(|vip| &vip.failover_set));
        let mut unheld: BTreeMap<SetName, Vec<String>> = BTreeMap::new();
        for vip in document.held().filter(|vip| !vip.trial) {
            if !held.contains(&vip.failover_set) && !self.foreign_groups.contains(&vip.name) {
                unheld.entry(vip.failover_set.clone()).or_default().push(vip.name.clone());
            }
        }
        unheld
    }
}

/// The latest [`Kind::HolderMissing`] or [`Kind::HolderMissingEnded`] event of each failover set.
pub type Reports = BTreeMap<SetName, Event>;

/// Turns one director's observations into [`Reports`].
#[derive(Debug)]
pub struct HolderMonitor {
    node: String,
    /// When each unheld set was first seen so, on the monotonic clock and in Unix milliseconds.
    unheld_since: BTreeMap<SetName, (Mono, u64)>,
    /// The sets for which this agent has not seen a leader or a holder yet. `None` before the first observation.
    never_held: Option<BTreeSet<SetName>>,
    reports: Reports,
}

impl HolderMonitor {
    #[must_use]
    pub const fn new(node: String) -> Self {
        Self { node, unheld_since: BTreeMap::new(), never_held: None, reports: BTreeMap::new() }
    }

    #[must_use]
    pub const fn reports(&self) -> &Reports {
        &self.reports
    }

    /// Updates the reports. `names_sets` is whether the fleet has named failover sets.
    pub fn observe(&mut self, now: Mono, unix_ms: u64, names_sets: bool, seen: Observation) {
        let (unheld, unreachable, ending) = match seen {
            Observation::Leader => (BTreeMap::new(), Vec::new(), "sees a leader again"),
            Observation::NotMember => (BTreeMap::new(), Vec::new(), "is no longer a member"),
            Observation::Holders { unheld, unreachable } => {
                (unheld, unreachable, "sees a holder again")
            }
        };
        let never_held = self.never_held.get_or_insert_with(|| unheld.keys().cloned().collect());
        never_held.retain(|set| unheld.contains_key(set));
        self.unheld_since.retain(|set, _| unheld.contains_key(set));
        for (set, report) in &mut self.reports {
            if report.kind == Kind::HolderMissing && !unheld.contains_key(set) {
                report.kind = Kind::HolderMissingEnded;
                report.unix_ms = unix_ms;
                ending.clone_into(&mut report.reason);
            }
        }

        let mut unreported = Vec::new();
        let mut is_due = false;
        for (set, groups) in unheld {
            let (since, since_ms) = *self.unheld_since.entry(set.clone()).or_insert((now, unix_ms));
            if self.reports.get(&set).is_some_and(|it| it.kind == Kind::HolderMissing) {
                continue;
            }
            let delay = if never_held.contains(&set) { STARTUP_DELAY } else { REPORT_DELAY };
            is_due |= now.since(since) >= delay;
            let event = Event {
                unix_ms,
                node: self.node.clone(),
                target: summarize(groups),
                failover_set: if names_sets { set.to_string() } else { String::new() },
                reason: describe_start(since_ms, &unreachable),
                ..Event::new(Kind::HolderMissing)
            };
            unreported.push((set, event));
        }
        // Sets that have lost their holders a few seconds apart share one message.
        if is_due {
            self.reports.extend(unreported);
        }
    }
}

fn describe_start(since_ms: u64, unreachable: &[String]) -> String {
    let since = format!("since {}", text::time(since_ms));
    match unreachable {
        [] => since,
        names => format!("{since}; it cannot reach {}", summarize(names)),
    }
}

/// The failover sets that one notification target has been sent a [`Kind::HolderMissing`] for, and no end.
#[derive(Debug, Default)]
pub struct NotifiedSets(BTreeSet<SetName>);

impl NotifiedSets {
    /// Returns the events that the target lacks. An outage that has ended before it could be delivered is dropped: the
    /// director was probably cut off, and otherwise the leader reports it.
    #[must_use]
    pub fn pending<'a>(&self, reports: &'a Reports) -> Vec<&'a Event> {
        let is_pending = |(set, event): &(&SetName, &Event)| {
            (event.kind == Kind::HolderMissing) != self.0.contains(*set)
        };
        reports.iter().filter(is_pending).map(|(_, event)| event).collect()
    }

    /// Records that the pending events of `reports` were delivered.
    pub fn mark_notified(&mut self, reports: &Reports) {
        let ongoing = reports.iter().filter(|(_, event)| event.kind == Kind::HolderMissing);
        self.0 = ongoing.map(|(set, _)| set.clone()).collect();
    }
}

/// Returns an event's item in the subject of a message.
pub(super) fn headline(event: &Event) -> String {
    let Event { node, target, reason, .. } = event;
    match event.kind == Kind::HolderMissing {
        true => format!("{node} sees NO HOLDER of {target}"),
        false => format!("{node} {reason}"),
    }
}

/// Composes the message of the director `node` for its `events`. Unlike an ordinary message it has no status of the
/// services, which the director does not know.
#[must_use]
pub fn compose_mail(fleet: &str, node: &str, events: &[&Event]) -> MailText {
    let headlines: BTreeSet<String> = events.iter().map(|event| headline(event)).collect();
    let mut lines: Vec<String> = events.iter().map(ToString::to_string).collect();
    lines.push(String::new());
    if events.iter().any(|event| event.kind == Kind::HolderMissing) {
        lines.push(format!(
            "Either nobody serves these VIPs, or {node} is cut off from their holder."
        ));
    }
    lines.push(format!("Run `lvsctl status` on {node} for details.\n"));
    MailText { subject: format!("{fleet}: {}", summarize(headlines)), text: lines.join("\n") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Attach, Fleet, Vip};

    fn without_holder(sets: &[&str]) -> Observation {
        let unheld = sets.iter().map(|set| (SetName::new(set), vec![format!("{set}-vip")]));
        Observation::Holders { unheld: unheld.collect(), unreachable: vec!["lvs-1".into()] }
    }

    /// Observes 200 seconds, and returns each message with its second. The target is unreachable until `online_at`.
    fn messages(online_at: u64, seen_at: fn(u64) -> Observation) -> Vec<(u64, MailText)> {
        let mut monitor = HolderMonitor::new("lvs-2".into());
        let mut notified = NotifiedSets::default();
        let mut messages = Vec::new();
        for second in 0..200 {
            let now = Mono(0).after(Duration::from_secs(second));
            monitor.observe(now, second * 1000, false, seen_at(second));
            let events = notified.pending(monitor.reports());
            if second >= online_at && !events.is_empty() {
                messages.push((second, compose_mail("lab", "lvs-2", &events)));
                notified.mark_notified(monitor.reports());
            }
        }
        messages
    }

    fn subjects(online_at: u64, seen_at: fn(u64) -> Observation) -> Vec<String> {
        let messages = messages(online_at, seen_at).into_iter();
        messages.map(|(second, mail)| format!("{second} {}", mail.subject)).collect()
    }

    fn outage_from_10_to_100(second: u64) -> Observation {
        without_holder(if (10..100).contains(&second) { &["default"] } else { &[] })
    }

    #[test]
    fn outage_has_one_message_after_15_seconds_and_one_at_its_end() {
        assert_eq!(
            subjects(0, outage_from_10_to_100),
            ["25 lab: lvs-2 sees NO HOLDER of default-vip", "100 lab: lvs-2 sees a holder again"]
        );
        assert_eq!(
            messages(0, outage_from_10_to_100)[0].1.text,
            "lvs-2 sees no leader, and no holder of VIP group default-vip: since 1970-01-01T00:00:10Z; it cannot \
             reach lvs-1\n\nEither nobody serves these VIPs, or lvs-2 is cut off from their holder.\n\
             Run `lvsctl status` on lvs-2 for details.\n"
        );
    }

    #[test]
    fn outage_is_delivered_late_only_while_it_lasts() {
        assert_eq!(subjects(90, outage_from_10_to_100).len(), 2);
        assert_eq!(subjects(100, outage_from_10_to_100), [""; 0]);
    }

    #[test]
    fn short_outages_and_a_slow_start_have_no_message() {
        let repeated = |at| if at % 15 == 0 { Observation::Leader } else { without_holder(&["a"]) };
        assert_eq!(subjects(0, repeated), [""; 0]);
        let slow_start = |at| if at < 59 { without_holder(&["a"]) } else { Observation::Leader };
        assert_eq!(subjects(0, slow_start), [""; 0]);
        assert_eq!(
            subjects(0, |_| without_holder(&["a"])),
            ["60 lab: lvs-2 sees NO HOLDER of a-vip"]
        );
    }

    #[test]
    fn each_failover_set_has_its_own_start_and_end() {
        let seen_at = |second| match second {
            10..12 | 80..90 => without_holder(&["a"]),
            12..50 => without_holder(&["a", "b"]),
            50..80 => without_holder(&["a", "b", "c"]),
            _ => Observation::Leader,
        };
        let expected = [
            "25 lab: lvs-2 sees NO HOLDER of a-vip, lvs-2 sees NO HOLDER of b-vip",
            "65 lab: lvs-2 sees NO HOLDER of c-vip",
            "80 lab: lvs-2 sees a holder again",
            "90 lab: lvs-2 sees a leader again",
        ];
        assert_eq!(subjects(0, seen_at), expected);
    }

    #[test]
    fn group_is_unheld_only_without_any_sign_of_a_master() {
        let vip = |name: &str, set: &str| Vip {
            failover_set: SetName::new(set),
            ..Vip::new(name, "eth0", 51, Vec::new())
        };
        let routed = Vip { attach: Attach::Routed, ..vip("anycast", "default") };
        let trial = Vip { trial: true, ..vip("old", "default") };
        let vips =
            vec![vip("web", "default"), vip("mail", "default"), vip("db", "db"), routed, trial];
        let document =
            Document { fleet: Fleet::default(), vips, pools: Vec::new(), services: Vec::new() };
        let unheld = |signs: HolderSigns| {
            signs.unheld_groups(&document).into_values().flatten().collect::<Vec<_>>().join(" ")
        };
        let none = HolderSigns::default;
        assert_eq!(unheld(none()), "web mail db");
        assert_eq!(
            unheld(HolderSigns { held_sets: [SetName::new("db")].into(), ..none() }),
            "web mail"
        );
        assert_eq!(
            unheld(HolderSigns { advertised_groups: ["web".into()].into(), ..none() }),
            "db"
        );
        assert_eq!(
            unheld(HolderSigns { foreign_groups: ["web".into()].into(), ..none() }),
            "mail db"
        );
    }
}
