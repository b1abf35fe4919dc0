//! Reads a machine's filter rules from the output of `nft list ruleset` or `iptables-save`.
//!
//! It finds the chains that a packet can reach, and does not evaluate conditions or the order of rules.

use std::collections::BTreeMap;

use crate::model::PortRange;

const STATES: [&str; 5] = ["new", "established", "related", "invalid", "untracked"];

/// The words of one rule, in lower case and without quoted text or the punctuation of lists.
pub(super) struct Rule(Vec<String>);

impl Rule {
    fn parse(line: &str) -> Self {
        let unquoted = line.split('"').step_by(2);
        let words = unquoted.flat_map(|part| part.split([' ', '\t', ',', '{', '}', ';']));
        Self(words.filter(|word| !word.is_empty()).map(str::to_lowercase).collect())
    }

    fn has(&self, word: &str) -> bool {
        self.0.iter().any(|it| it == word)
    }

    /// Returns the words after the first of `keywords`, unless iptables negates it.
    fn words_after(&self, keywords: &[&str]) -> impl Iterator<Item = &str> {
        let position = self.0.iter().position(|word| keywords.contains(&word.as_str()));
        let position = position.filter(|index| *index == 0 || self.0[*index - 1] != "!");
        let start = position.map_or(self.0.len(), |index| index + 1);
        self.0[start..].iter().map(String::as_str)
    }

    /// Whether the rule has a condition that lists this connection tracking state.
    pub(super) fn names_state(&self, state: &str) -> bool {
        let words = self.words_after(&["state", "--state", "--ctstate"]);
        // `-m state` precedes `--state`.
        let words = words.filter(|word| *word != "--state");
        words.take_while(|word| STATES.contains(word)).any(|word| word == state)
    }

    /// Whether the rule has a condition that lists this destination port.
    pub(super) fn names_port(&self, port: u16) -> bool {
        let parse = |word: &str| {
            let (first, last) = word.split_once(['-', ':']).unwrap_or((word, word));
            Some(PortRange { first: first.parse().ok()?, last: last.parse().ok()? })
        };
        let mut ranges = self.words_after(&["dport", "--dport", "--dports"]).map_while(parse);
        ranges.any(|range| (range.first..=range.last).contains(&port))
    }

    pub(super) fn names_address(&self, address: &str) -> bool {
        self.0.iter().any(|word| word.split('/').next() == Some(address))
    }

    pub(super) fn accepts(&self) -> bool {
        self.has("accept")
    }

    pub(super) fn drops_invalid(&self) -> bool {
        let in_verdict_map = self.0.windows(3).any(|words| words == ["invalid", ":", "drop"]);
        in_verdict_map || (self.names_state("invalid") && (self.has("drop") || self.has("reject")))
    }

    pub(super) fn untracks(&self) -> bool {
        self.has("notrack") || self.has("--notrack")
    }

    fn jump_targets(&self) -> impl Iterator<Item = &String> {
        let is_jump = |pair: &&[String]| ["jump", "goto", "-j", "-g"].contains(&pair[0].as_str());
        self.0.windows(2).filter(is_jump).map(|pair| &pair[1])
    }
}

/// Returns the rules of the chains that can be reached from `hooks`, which are named as in nftables.
pub(super) fn reachable_rules(listing: &str, hooks: &[&str]) -> Vec<Rule> {
    let mut chains: BTreeMap<(&str, String), Vec<Rule>> = BTreeMap::new();
    let mut pending = Vec::new();
    let is_entry_point = |name: &str| hooks.contains(&name);
    let (mut table, mut chain) = ("", String::new());
    for line in listing.lines().map(str::trim) {
        let rule = Rule::parse(line);
        match rule.0.as_slice() {
            [first, ..] if first == "table" || first.starts_with('*') => table = line,
            [first, name, ..] if first == "chain" => chain.clone_from(name),
            [first, _, _, hook, ..] if first == "type" => {
                pending.extend(is_entry_point(hook).then(|| (table, chain.clone())));
            }
            [first, name, ..] if first == "-a" => {
                let key = (table, name.clone());
                pending.extend(is_entry_point(name).then(|| key.clone()));
                chains.entry(key).or_default().push(rule);
            }
            _ => chains.entry((table, chain.clone())).or_default().push(rule),
        }
    }
    let mut reached = Vec::new();
    while let Some(key) = pending.pop() {
        for rule in chains.remove(&key).unwrap_or_default() {
            pending.extend(rule.jump_targets().map(|target| (key.0, target.clone())));
            reached.push(rule);
        }
    }
    reached
}
