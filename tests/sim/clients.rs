//! Programs that change the document and read it. Each gives its change a name and asks again under it, at whoever leads by then, until an answer arrives.
//!
//! What they see is written down. [`Clients::explained`] looks for one order of all operations that explains it: clients need not know that there is a log.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::command::{Amend, Apply, AuditRecord, Command, Outcome, TentativeChange};
use lvsmesh_core::model::DocumentDelta;
use lvsmesh_core::state::State;

use crate::fleet;
use crate::rng::Rng;
use crate::world::{MS, Time, Violation};

const CLIENTS: usize = 3;

/// After so long without an answer a client asks again.
const PATIENCE: Time = 120 * MS;

#[derive(Debug)]
pub(crate) struct Clients {
    rng: Rng,
    waiting: [Option<Waiting>; CLIENTS],
    /// Only one of them changes anything, always on trial, and then waits: any further change would confirm it.
    pub(crate) alone: bool,
    /// Every repetition gets a name of its own, against the rule.
    renames: bool,
    /// What clients were told, in the order in which they were.
    seen: Vec<Seen>,
    /// Of every revision, whose change it is.
    made: BTreeMap<u64, String>,
    changes: u32,
    /// Requests that were asked for again.
    pub(crate) repeated: u64,
}

/// A change that is not answered yet.
#[derive(Clone, Debug)]
struct Waiting {
    name: String,
    command: Command,
    began: Time,
    asked: Time,
    /// Numbers under which it was put into logs.
    requests: BTreeSet<u64>,
}

/// An operation that is over.
#[derive(Clone, Debug)]
struct Seen {
    began: Time,
    ended: Time,
    /// The one that it made, or that it read.
    revision: u64,
    /// Of a change; empty: it read.
    name: String,
}

impl Clients {
    pub(crate) fn new(seed: u64, renames: bool) -> Self {
        Self {
            rng: Rng::new(!seed),
            waiting: [const { None }; CLIENTS],
            alone: seed.is_multiple_of(4),
            renames,
            seen: Vec::new(),
            made: BTreeMap::new(),
            changes: 0,
            repeated: 0,
        }
    }

    /// One of so many leaders, which may be one that does not know yet that it was replaced.
    pub(crate) fn pick(&mut self, leaders: usize) -> usize {
        self.rng.index(leaders)
    }

    /// When somebody asks for something again.
    pub(crate) fn pause(&mut self) -> Time {
        let longest = if self.alone { 800 * MS } else { 150 * MS };
        self.rng.of(50 * MS..longest)
    }

    /// What a client asks of a leader now, if anything; `request` is its number there. The client that has nothing to wait for begins a change, unless it is late.
    pub(crate) fn ask(
        &mut self,
        now: Time,
        state: &State,
        request: u64,
        late: bool,
    ) -> Option<Command> {
        let client = if self.alone { 0 } else { self.rng.index(CLIENTS) };
        let repeated = self.waiting[client].is_some();
        if !repeated && !late {
            self.changes += 1;
            let name = format!("change-{}", self.changes);
            let command = self.change(&name, state);
            let (began, asked, requests) = (now, 0, BTreeSet::new());
            self.waiting[client] = Some(Waiting { name, command, began, asked, requests });
        }
        let waiting = self.waiting[client].as_mut()?;
        if repeated && now < waiting.asked + PATIENCE {
            return None;
        }
        self.repeated += u64::from(repeated);
        waiting.asked = now;
        waiting.requests.insert(request);
        let request = match self.renames {
            true => format!("{}-{request}", waiting.name),
            false => waiting.name.clone(),
        };
        let (author, from, what) = (format!("operator/{client}"), String::new(), String::new());
        let act = AuditRecord { author, from, unix_ms: 0, what, request };
        Some(Command::Asked { act, command: Some(Box::new(waiting.command.clone())) })
    }

    /// A change of which the document tells whose it is. Some are on trial.
    fn change(&mut self, name: &str, state: &State) -> Command {
        let document = fleet::marked(&mut self.rng, self.changes);
        let (author, message) = ("operator/sim".to_owned(), name.to_owned());
        if !self.alone && !self.rng.permille(200) {
            let expected_revision = None;
            return Command::Apply(Apply {
                document,
                expected_revision,
                author,
                message,
                unix_ms: 0,
            });
        }
        let amendment = DocumentDelta::between(state.document(), &document);
        let amend = Amend { base: state.revision(), amendment, author, message, unix_ms: 0 };
        Command::Try(TentativeChange { amend, within_ms: self.rng.of(100..800), well: Vec::new() })
    }

    /// A node has applied an entry. If a client asked for it there, it is told, as often as not.
    pub(crate) fn applied(
        &mut self,
        now: Time,
        request: Option<u64>,
        outcome: &Outcome,
        state: &State,
    ) -> Result<(), Violation> {
        if let Some(last) = state.history().summaries().next_back() {
            self.made.entry(last.revision).or_insert_with(|| last.message.clone());
        }
        let Some(request) = request else { return Ok(()) };
        let asked = |it: &&mut Option<Waiting>| {
            (**it).as_ref().is_some_and(|waiting| waiting.requests.contains(&request))
        };
        let Some(client) = self.waiting.iter_mut().find(asked) else { return Ok(()) };
        if self.rng.permille(500) {
            return Ok(());
        }
        let Some(Waiting { name, began, .. }) = client.take() else { return Ok(()) };
        match outcome {
            Outcome::Applied { revision } => {
                self.seen.push(Seen { began, ended: now, revision: *revision, name });
                Ok(())
            }
            // It was made for another revision.
            Outcome::Rejected(_) => Ok(()),
            other @ (Outcome::Unchanged { .. }
            | Outcome::Admitted { .. }
            | Outcome::Removed { .. }
            | Outcome::Noted) => Err(Violation::new(format!("{name} came to {other:?}"))),
        }
    }

    /// Somebody reads the revision in force, and its document's author.
    pub(crate) fn read(&mut self, now: Time, state: &State) {
        let (revision, name) = (state.revision(), String::new());
        self.seen.push(Seen { began: now, ended: now, revision, name });
    }

    /// Whether one order of all changes and reads explains what clients were told: each operation took effect at a moment between its beginning and its end
    /// (Herlihy and Wing). The revisions are that order, so it is enough that none of them goes back in time, and that each change is there once.
    pub(crate) fn explained(&self) -> Result<(), Violation> {
        let mut once: BTreeMap<&str, u64> = BTreeMap::new();
        for (revision, name) in self.made.iter().filter(|(_, name)| name.starts_with("change-")) {
            if let Some(before) = once.insert(name, *revision) {
                let what = format!("{name} was made twice: revisions {before} and {revision}");
                return Err(Violation::new(what));
            }
        }
        let mut newest = 0;
        let mut over = self.seen.iter().peekable();
        let mut by_beginning: Vec<&Seen> = self.seen.iter().collect();
        by_beginning.sort_by_key(|seen| seen.began);
        for Seen { began, revision, name, .. } in by_beginning {
            while let Some(before) = over.next_if(|before| before.ended < *began) {
                newest = newest.max(before.revision);
            }
            let writes = !name.is_empty();
            if *revision < newest || writes && *revision == newest {
                let what = if writes { name.as_str() } else { "a read" };
                return Err(Violation::new(format!(
                    "{what} came to revision {revision}, and began after revision {newest} had been seen"
                )));
            }
            if writes && self.made.get(revision) != Some(name) {
                return Err(Violation::new(format!("revision {revision} is not {name}")));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_that_no_order_explains_are_found() {
        let explained = |made: &[&str], seen: &[(Time, Time, u64, &str)]| {
            let mut clients = Clients::new(0, false);
            clients.made = (1..).zip(made.iter().map(|&name| name.to_owned())).collect();
            let seen = seen.iter().map(|&(began, ended, revision, name)| {
                let name = name.to_owned();
                Seen { began, ended, revision, name }
            });
            clients.seen = seen.collect();
            clients.explained().map_err(|violation| violation.to_string()).err().unwrap_or_default()
        };
        let made = ["change-1", "change-2"];
        let together = [(1, 4, 2, "change-2"), (2, 5, 1, "change-1"), (6, 6, 2, "")];
        assert_eq!(explained(&made, &together), "");
        #[rustfmt::skip]
        let wrong = [
            // A read of what was replaced; one order for two changes and another for their clients; the same change twice; another's revision.
            (&made,                      [(1, 2, 2, "change-2"), (3, 3, 1, "")],         "a read came to revision 1"),
            (&made,                      [(1, 2, 2, "change-2"), (3, 4, 1, "change-1")], "change-1 came to revision 1"),
            (&["change-1", "change-1"],  [(1, 2, 1, "change-1"), (3, 3, 2, "")],         "change-1 was made twice"),
            (&made,                      [(1, 2, 1, "change-2"), (3, 3, 2, "")],         "revision 1 is not change-2"),
        ];
        for (made, seen, expected) in wrong {
            let told = explained(made, &seen);
            assert!(told.starts_with(expected), "{told}");
        }
    }
}
