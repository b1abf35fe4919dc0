//! Follows a packet through a machine's filter rules, in their order.
//!
//! A condition that is not understood, or that needs an unknown property of the packet, may or may not match. Both
//! paths are followed, and the result is certain only if they agree.

mod condition;
mod iptables;
mod nft;
mod state_filters;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use crate::kernel_diff::CONNTRACK_TABLE;
use condition::{Condition, Match};
pub(super) use condition::{Host, Packet};
pub(super) use state_filters::StateFilter;

/// From this priority on, a chain may run after IPVS, which takes requests on the input hook and translates replies on
/// the forward hook (`ip_vs_ops4`).
const IPVS_PRIORITY: i32 = 98;
/// Longer sequences of jumps are not followed. nftables permits 16.
const MAX_JUMP_DEPTH: usize = 32;

/// What the rules do to a packet, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fate {
    Accepted,
    Unknown,
    Dropped,
}

impl Fate {
    /// Combines the fates of packets of which one, but it is not known which, is the real one.
    pub(super) fn of_alternatives(fates: impl IntoIterator<Item = Self>) -> Self {
        let agree = |left, right| if left == right { left } else { Self::Unknown };
        fates.into_iter().reduce(agree).unwrap_or(Self::Unknown)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hook {
    Prerouting,
    /// The NAT chains of the prerouting hook. A packet that they translate is lost to IPVS, and counts as dropped.
    DestinationNat,
    Input,
    Forward,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Family {
    Ipv4,
    Ipv6,
    Both,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lister {
    Nft,
    /// `iptables-save` with the nftables backend, whose tables `nft` lists too.
    IptablesNft,
    /// `iptables-save` with the legacy backend, or a version that does not name its backend.
    Iptables,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Action {
    Accept,
    Drop,
    Return,
    Jump(String),
    Goto(String),
    Untrack,
    /// Changes the destination. The new address is `None` for a redirect, or if it is not understood.
    Translate(Option<IpAddr>),
    /// Changes the source to this address, or with `None` masquerades.
    TranslateSource(Option<IpAddr>),
    /// A verdict that the listing does not show, as from a queue or a named map.
    Unknown,
}

#[derive(Debug)]
struct Rule {
    conditions: Vec<Condition>,
    action: Action,
}

impl Rule {
    fn matches(&self, packet: &Packet<'_>) -> Match {
        self.conditions.iter().map(|it| it.matches(packet)).min().unwrap_or(Match::Yes)
    }
}

#[derive(Debug)]
struct BaseChain {
    name: String,
    hook: Hook,
    priority: i32,
    drops_by_default: bool,
}

#[derive(Debug)]
struct Table {
    name: String,
    family: Family,
    lister: Lister,
    base_chains: Vec<BaseChain>,
    chains: BTreeMap<String, Vec<Rule>>,
}

impl Table {
    fn new(name: &str, family: Family, lister: Lister) -> Self {
        let (base_chains, chains) = Default::default();
        Self { name: name.to_owned(), family, lister, base_chains, chains }
    }

    /// Whether `other` may be the same table, listed by the other program.
    fn is_twin_of(&self, other: &Self) -> bool {
        self.name == other.name && self.family == other.family && self.lister != other.lister
    }

    fn fate(&self, hook: Hook, packet: &Packet<'_>) -> Fate {
        let chain_fate = |chain: &BaseChain| {
            let packet = match (chain.priority < IPVS_PRIORITY, hook) {
                (true, _) | (false, Hook::Prerouting | Hook::DestinationNat) => *packet,
                (false, Hook::Input) => return Fate::Accepted,
                (false, Hook::Forward) => {
                    Packet { source: Host::Unknown, source_port: None, state: None, ..*packet }
                }
            };
            let mut walk = Walk { table: self, hook, packet, visited: BTreeMap::new() };
            let exits = walk.exits(&chain.name, 0);
            let policy = if chain.drops_by_default { Fate::Dropped } else { Fate::Accepted };
            let fates = [
                exits.accepts.then_some(Fate::Accepted),
                exits.drops.then_some(Fate::Dropped),
                exits.returns.then_some(policy),
            ];
            Fate::of_alternatives(fates.into_iter().flatten())
        };
        let chains = self.base_chains.iter().filter(|chain| chain.hook == hook);
        chains.map(chain_fate).max().unwrap_or(Fate::Accepted)
    }
}

/// The ways in which a packet may leave a chain.
#[derive(Clone, Copy, Default)]
struct Exits {
    accepts: bool,
    drops: bool,
    returns: bool,
}

impl Exits {
    const ANY: Self = Self { accepts: true, drops: true, returns: true };
}

/// One packet's way through one table.
struct Walk<'a> {
    table: &'a Table,
    hook: Hook,
    packet: Packet<'a>,
    visited: BTreeMap<&'a str, Exits>,
}

impl<'a> Walk<'a> {
    fn exits(&mut self, chain: &'a str, depth: usize) -> Exits {
        if let Some(exits) = self.visited.get(chain) {
            return *exits;
        }
        let rules = self.table.chains.get(chain).filter(|_| depth < MAX_JUMP_DEPTH);
        let exits = rules.map_or(Exits::ANY, |rules| self.follow_rules(rules, depth));
        self.visited.insert(chain, exits);
        exits
    }

    fn follow_rules(&mut self, rules: &'a [Rule], depth: usize) -> Exits {
        let mut exits = Exits::default();
        for rule in rules {
            let matches = rule.matches(&self.packet);
            if matches == Match::No {
                continue;
            }
            let taken = match &rule.action {
                Action::Accept => Exits { accepts: true, ..Exits::default() },
                Action::Drop if self.hook == Hook::DestinationNat => Exits::ANY,
                // Elsewhere the word belongs to a condition, such as an ICMP type.
                Action::Translate(_) if self.hook != Hook::DestinationNat => continue,
                Action::Drop | Action::Translate(_) => Exits { drops: true, ..Exits::default() },
                Action::Return => Exits { returns: true, ..Exits::default() },
                Action::Jump(chain) | Action::Goto(chain) => self.exits(chain, depth + 1),
                Action::Unknown => Exits::ANY,
                Action::Untrack | Action::TranslateSource(_) => continue,
            };
            let resumes = taken.returns && matches!(rule.action, Action::Jump(_));
            exits.accepts |= taken.accepts;
            exits.drops |= taken.drops;
            exits.returns |= taken.returns && !resumes;
            if matches == Match::Yes && !resumes {
                return exits;
            }
        }
        Exits { returns: true, ..exits }
    }
}

/// All tables that filter IP packets.
#[derive(Debug)]
pub(super) struct Ruleset(Vec<Table>);

impl Ruleset {
    /// Reads the output of `nft list ruleset`, `iptables-save` and `ip6tables-save`.
    pub(super) fn parse(listings: &[String]) -> Self {
        let tables = listings.iter().flat_map(|it| [nft::parse(it), iptables::parse(it)]);
        Self(tables.flatten().collect())
    }

    fn tables_for(&self, packet: &Packet<'_>) -> impl Iterator<Item = &Table> {
        let other_family = if packet.is_ipv6 { Family::Ipv4 } else { Family::Ipv6 };
        self.0.iter().filter(move |table| table.family != other_family)
    }

    /// Returns what happens to `packet` at `hook`. It must pass every table.
    pub(super) fn fate(&self, hook: Hook, packet: &Packet<'_>) -> Fate {
        let fates: Vec<(&Table, Fate)> =
            self.tables_for(packet).map(|table| (table, table.fate(hook, packet))).collect();
        // Neither program can print every rule that the other has written. `nft` at least shows that it cannot.
        let is_superseded = |table: &Table, fate: Fate| {
            (fate == Fate::Unknown || table.lister == Lister::IptablesNft)
                && fates.iter().any(|(other, it)| other.is_twin_of(table) && *it != Fate::Unknown)
        };
        let valid = fates.iter().filter(|(table, fate)| !is_superseded(table, *fate));
        valid.map(|(_, fate)| *fate).max().unwrap_or(Fate::Accepted)
    }

    /// Whether a rule of any chain may exempt `packet` from connection tracking.
    pub(super) fn may_untrack(&self, packet: &Packet<'_>) -> bool {
        // lvsmesh's own rule runs after connection tracking, so it changes only invalid packets.
        let applies = |table: &&Table| table.name != CONNTRACK_TABLE || packet.state != Some("new");
        let tables = self.tables_for(packet).filter(applies);
        let mut rules = tables.flat_map(|table| table.chains.values().flatten());
        rules.any(|rule| rule.action == Action::Untrack && rule.matches(packet) != Match::No)
    }

    /// Returns the new destination of each DNAT rule that may match `packet`, in any chain.
    pub(super) fn translation_targets(&self, packet: &Packet<'_>) -> BTreeSet<Option<IpAddr>> {
        let rules = self.tables_for(packet).flat_map(|table| table.chains.values().flatten());
        let targets = rules.filter_map(|rule| {
            let Action::Translate(target) = rule.action else { return None };
            (rule.matches(packet) != Match::No).then_some(target)
        });
        targets.collect()
    }

    /// Returns the new source of each SNAT rule that may match `packet`, in any chain. `None` is `masquerade`.
    pub(super) fn translated_sources(&self, packet: &Packet<'_>) -> BTreeSet<Option<IpAddr>> {
        // lvsmesh's own rule translates only connections to real servers.
        let tables = self.tables_for(packet).filter(|table| table.name != CONNTRACK_TABLE);
        let rules = tables.flat_map(|table| table.chains.values().flatten());
        let sources = rules.filter_map(|rule| {
            let Action::TranslateSource(source) = rule.action else { return None };
            (rule.matches(packet) != Match::No).then_some(source)
        });
        sources.collect()
    }
}

/// Reads the target of a DNAT rule, which is an address with an optional port.
fn parse_translation(target: &str) -> Action {
    let without_port = || Some(target.parse::<SocketAddr>().ok()?.ip());
    Action::Translate(target.parse().ok().or_else(without_port))
}

/// Reads the first IPv4 address of an SNAT rule's target, which may be a range and have ports.
fn parse_source_translation(target: &str) -> Option<Action> {
    let address = target.split(['-', ':']).next()?.parse().ok()?;
    Some(Action::TranslateSource(Some(address)))
}

/// Splits a line at spaces. Each character of `punctuation` is a token, and so is quoted text, with its quotes.
fn tokenize<'a>(line: &'a str, punctuation: &[char]) -> Vec<&'a str> {
    let mut tokens = Vec::new();
    let mut rest = line.trim_start();
    while !rest.is_empty() {
        let length = if let Some(quoted) = rest.strip_prefix('"') {
            let mut quotes = quoted.match_indices('"').map(|(index, _)| index);
            quotes.find(|index| !quoted[..*index].ends_with('\\')).map(|index| index + 2)
        } else if rest.starts_with(punctuation) {
            Some(1)
        } else {
            rest.find(|it: char| it.is_whitespace() || punctuation.contains(&it))
        };
        let (token, after) = rest.split_at(length.unwrap_or(rest.len()));
        tokens.push(token);
        rest = after.trim_start();
    }
    tokens
}
