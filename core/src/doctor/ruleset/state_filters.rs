//! Finds the rules that filter incoming packets by their connection state.
//!
//! It ignores the order of rules, so it also finds risks where a packet's fate is not certain.

use std::collections::BTreeSet;

use super::condition::{Condition, Field, Match};
use super::{Action, Hook, Packet, Rule, Ruleset, Table};

/// The rules of one table that matter for connections of which only one direction is seen.
pub(in crate::doctor) struct StateFilter<'a> {
    pub(in crate::doctor) drops_invalid: bool,
    accepting: Vec<&'a Rule>,
    /// Rules that keep invalid packets from being dropped.
    exemptions: Vec<&'a Rule>,
}

impl Ruleset {
    pub(in crate::doctor) fn state_filters(&self) -> Vec<StateFilter<'_>> {
        self.0.iter().map(StateFilter::new).collect()
    }
}

impl<'a> StateFilter<'a> {
    fn new(table: &'a Table) -> Self {
        let mut filter =
            Self { drops_invalid: false, accepting: Vec::new(), exemptions: Vec::new() };
        for rule in incoming_rules(table) {
            match (&rule.action, rule.names_state("invalid")) {
                (Action::Drop, true) => filter.drops_invalid = true,
                (Action::Untrack, _) | (Action::Accept, true) => filter.exemptions.push(rule),
                (Action::Accept, false) => filter.accepting.push(rule),
                _ => {}
            }
        }
        filter
    }

    /// Whether the request's port is open, but only for packets in the state `new`.
    pub(in crate::doctor) fn accepts_only_new(&self, request: &Packet<'_>) -> bool {
        let mut rules = self
            .accepting
            .iter()
            .filter(|rule| rule.names(Field::DestinationPort, request))
            .peekable();
        rules.peek().is_some()
            && rules.all(|rule| rule.names_state("new") && !rule.names_state("untracked"))
    }

    /// Whether an exemption names the request's address or port, even in an expression that is not understood.
    pub(in crate::doctor) fn exempts(&self, request: &Packet<'_>) -> bool {
        self.exemptions.iter().filter(|rule| rule.matches(request) != Match::No).any(|rule| {
            [Field::Destination, Field::DestinationPort].into_iter().any(|field| {
                rule.names(field, request)
                    || rule.conditions.iter().any(|it| it.mentions(field, request))
            })
        })
    }
}

impl Rule {
    /// Whether a condition lists the packet's value of that field.
    fn names(&self, named: Field, packet: &Packet<'_>) -> bool {
        self.conditions.iter().any(|condition| {
            matches!(condition, Condition::OneOf { field, is_negated: false, .. } if *field == named)
                && condition.matches(packet) == Match::Yes
        })
    }

    fn names_state(&self, state: &'static str) -> bool {
        self.names(Field::State, &Packet { state: Some(state), ..Packet::default() })
    }
}

/// Returns the rules of all chains that can be reached from the prerouting and input hooks.
fn incoming_rules(table: &Table) -> Vec<&Rule> {
    let entries =
        table.base_chains.iter().filter(|it| matches!(it.hook, Hook::Prerouting | Hook::Input));
    let mut pending: Vec<&String> = entries.map(|chain| &chain.name).collect();
    let mut visited = BTreeSet::new();
    let mut rules = Vec::new();
    while let Some(chain) = pending.pop() {
        if !visited.insert(chain) {
            continue;
        }
        for rule in table.chains.get(chain).into_iter().flatten() {
            if let Action::Jump(target) | Action::Goto(target) = &rule.action {
                pending.push(target);
            }
            rules.push(rule);
        }
    }
    rules
}
