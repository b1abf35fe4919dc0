//! What is wrong with the fleet, for two readers: lines for people, and concerns, each with the command that tells more.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::kernel_planner::RealServerView;
use lvsmesh_proto::v1;

/// How much something matters. The worst come first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Weight {
    /// Clients get no answer.
    Outage,
    /// Somebody should look.
    #[default]
    Trouble,
    /// All is well, but not as one may expect.
    Note,
}

impl Weight {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Outage => "outage",
            Self::Trouble => "trouble",
            Self::Note => "note",
        }
    }
}

/// What was found so far. Each line that is pushed is of the last weight and command that were given.
#[derive(Debug, Default)]
pub(super) struct Warnings {
    lines: Vec<String>,
    /// Lines about real servers: one pool may be behind many services.
    unserved: BTreeSet<String>,
    concerns: Vec<(Weight, v1::Concern)>,
    weight: Weight,
    command: String,
}

impl Warnings {
    /// What follows matters so much, and that command tells more about it.
    pub(super) fn follow(&mut self, weight: Weight, command: impl Into<String>) {
        (self.weight, self.command) = (weight, command.into());
    }

    pub(super) fn push(&mut self, line: String) {
        self.concern(self.weight, line.clone(), self.command.clone());
        self.lines.push(line);
    }

    pub(super) fn extend(&mut self, lines: impl IntoIterator<Item = String>) {
        lines.into_iter().for_each(|line| self.push(line));
    }

    /// Real servers that should get traffic and do not, or do although they should not. Those of a service that have the same fault are one concern.
    pub(super) fn unserved<'a>(
        &mut self,
        service: &str,
        real_servers: impl Iterator<Item = &'a RealServerView>,
    ) {
        let mut alike: BTreeMap<(Verdict, String), Vec<Unserved>> = BTreeMap::new();
        for found in real_servers.filter_map(Unserved::of) {
            let line = found.to_string();
            if self.unserved.insert(line.clone()) {
                self.lines.push(line);
            }
            let key = (found.verdict, found.reason.clone());
            alike.entry(key).or_default().push(found);
        }
        for ((verdict, reason), found) in alike {
            let (what, command) = match found.as_slice() {
                [only] => {
                    (only.to_string(), format!("lvsctl explain {service} {}", only.view.address))
                }
                all => (
                    format!(
                        "{} real servers of service {service} {} {reason}",
                        all.len(),
                        verdict.of_many()
                    ),
                    format!("lvsctl explain {service}"),
                ),
            };
            self.concern(Weight::Trouble, what, command);
        }
    }

    fn concern(&mut self, weight: Weight, what: String, command: String) {
        // A node that says why it cannot hold is not told of twice.
        let said = what.split_once(": ").map_or(what.as_str(), |(_, said)| said);
        let repeats = |other: &v1::Concern| other.command == command && other.what.ends_with(said);
        if !self.concerns.iter().any(|(_, other)| repeats(other)) {
            let concern = v1::Concern { weight: weight.name().to_owned(), what, command };
            self.concerns.push((weight, concern));
        }
    }

    /// The lines in the order in which they were pushed, and the concerns with the worst first.
    pub(super) fn finish(mut self) -> (Vec<String>, Vec<v1::Concern>) {
        self.lines.dedup();
        self.concerns.sort_by_key(|(weight, _)| *weight);
        (self.lines, self.concerns.into_iter().map(|(_, concern)| concern).collect())
    }
}

/// What is odd about a real server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Out,
    Quiet,
    Kept,
}

impl Verdict {
    const fn of_one(self) -> &'static str {
        match self {
            Self::Out => "gets no traffic:",
            Self::Quiet => "gets no new connections:",
            Self::Kept => "gets traffic although",
        }
    }

    const fn of_many(self) -> &'static str {
        match self {
            Self::Out => "get no traffic:",
            Self::Quiet => "get no new connections:",
            Self::Kept => "get traffic although",
        }
    }
}

struct Unserved<'a> {
    view: &'a RealServerView,
    verdict: Verdict,
    /// Without its node's name.
    reason: String,
}

impl<'a> Unserved<'a> {
    fn of(view: &'a RealServerView) -> Option<Self> {
        // Somebody wants it so, or it has just come back: its own line says it.
        if view.meant || (view.serving && !view.failing) {
            return None;
        }
        let reason = view.reason.as_deref()?;
        let prefix = view.node.as_ref().map(|node| format!("{node}: ")).unwrap_or_default();
        let verdict = match (view.serving, view.weight) {
            (true, 0) => Verdict::Quiet,
            (true, _) => Verdict::Kept,
            (false, _) => Verdict::Out,
        };
        let reason = reason.strip_prefix(&prefix).unwrap_or(reason).to_owned();
        Some(Self { view, verdict, reason })
    }
}

impl std::fmt::Display for Unserved<'_> {
    /// `real server 192.168.3.102:80 (lvs-2) gets no traffic: VIP 192.168.3.100 is not on lo`
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { view, verdict, reason } = self;
        let node = view.node.as_ref().map(|node| format!(" ({node})")).unwrap_or_default();
        write!(f, "real server {}{node} {} {reason}", view.address, verdict.of_one())
    }
}
