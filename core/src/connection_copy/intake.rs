//! Turns the holder's records into those that give a standby's kernel the same entries.
//!
//! The kernel does not simply store what it receives (`ip_vs_proc_conn`): a template keeps its real server, an inactive
//! record that names another server is ignored, and nothing is ever deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::{CopiedTable, Record};
use crate::kernel_diff::{Method, ServiceKey};
use crate::time::Mono;

/// The time after which an entry with a timeout of one second is gone.
const EXPIRY_TIME: Duration = Duration::from_millis(1500);

/// Limits the agent's memory. Beyond it, a template that moves to another real server may keep the old one.
const MAX_TEMPLATES: usize = 1 << 20;
const MAX_UNKNOWN_SERVERS: usize = 1 << 14;

/// The receiving end of one holder's stream.
#[derive(Debug)]
pub struct Intake {
    groups: BTreeSet<String>,
    /// This machine's addresses.
    own_addresses: Vec<IpAddr>,
    /// The real server of each template that the kernel may have.
    templates: BTreeMap<u64, SocketAddr>,
    /// The templates that are added once their predecessors have expired.
    delayed: BTreeMap<u64, Record>,
    /// When each of those is due.
    due_times: BTreeSet<(Mono, u64)>,
    /// During a copy of the table: the kernel's entries that the holder has not confirmed.
    unconfirmed: BTreeMap<u64, Record>,
    /// The real servers whose records were dropped, because the table lacked them.
    unknown_servers: BTreeSet<(ServiceKey, SocketAddr)>,
}

impl Intake {
    /// Creates an intake for the connections of these VIP `groups`.
    #[must_use]
    pub const fn new(groups: BTreeSet<String>, own_addresses: Vec<IpAddr>) -> Self {
        Self {
            groups,
            own_addresses,
            templates: BTreeMap::new(),
            delayed: BTreeMap::new(),
            due_times: BTreeSet::new(),
            unconfirmed: BTreeMap::new(),
            unknown_servers: BTreeSet::new(),
        }
    }

    /// Appends to `out` what the kernel must get for one of the holder's records.
    pub fn accept(
        &mut self,
        now: Mono,
        table: &CopiedTable,
        mut record: Record,
        out: &mut Vec<Record>,
    ) {
        let Some(service) = table.service_of(&record, &self.groups) else { return };
        let Some(method) = table.bind(service, &mut record) else {
            // Such an entry would keep its client with a server that is gone.
            if self.unknown_servers.len() < MAX_UNKNOWN_SERVERS {
                self.unknown_servers.insert((service, record.real_server));
            }
            return;
        };
        let key = record.key();
        let replaces = record.is_active() || record.is_udp_flow() || record.is_template();
        if self
            .unconfirmed
            .get(&key)
            .is_some_and(|it| replaces || it.real_server == record.real_server)
        {
            self.unconfirmed.remove(&key);
        }
        if record.is_template() {
            return self.accept_template(now, key, record, out);
        }
        // With such an entry, this machine would translate its own replies before they reach the holder.
        if method == Method::Masq && self.own_addresses.contains(&record.real_server.ip()) {
            return;
        }
        if record.is_udp_flow() {
            out.push(record.activated());
        }
        out.push(record);
    }

    fn accept_template(&mut self, now: Mono, key: u64, record: Record, out: &mut Vec<Record>) {
        let previous = self.templates.get(&key).copied();
        if previous.is_some() || self.templates.len() < MAX_TEMPLATES {
            self.templates.insert(key, record.real_server);
        }
        if let Some(delayed) = self.delayed.get_mut(&key) {
            *delayed = record;
        } else if previous.is_some_and(|server| server != record.real_server) {
            out.push(record.ending());
            self.delayed.insert(key, record);
            self.due_times.insert((now.after(EXPIRY_TIME), key));
        } else {
            out.push(record);
        }
    }

    /// Returns when [`Self::take_due`] next has something.
    #[must_use]
    pub fn next_due(&self) -> Option<Mono> {
        self.due_times.first().map(|(at, _)| *at)
    }

    /// Returns the delayed templates whose predecessors have expired.
    pub fn take_due(&mut self, now: Mono) -> Vec<Record> {
        let due = self.due_times.extract_if(..=(now, u64::MAX), |_| true);
        due.filter_map(|(_, key)| self.delayed.remove(&key)).collect()
    }

    /// Starts a copy of the table. `existing` are the entries of this machine's kernel.
    pub fn begin_copy(&mut self, table: &CopiedTable, existing: Vec<Record>) {
        self.templates.clear();
        self.unconfirmed.clear();
        self.unknown_servers.clear();
        for mut record in existing {
            let Some(service) = table.service_of(&record, &self.groups) else { continue };
            // An entry whose server is gone can be ended without it.
            let _method = table.bind(service, &mut record);
            let key = record.key();
            if record.is_template() {
                self.templates.insert(key, record.real_server);
            }
            self.unconfirmed.insert(key, record);
        }
    }

    /// Ends the copy. Returns the records that end the entries which the holder lacks.
    pub fn end_copy(&mut self) -> Vec<Record> {
        std::mem::take(&mut self.unconfirmed).values().map(Record::ending).collect()
    }

    /// Whether `table` has a real server whose records were dropped. This director was then behind the holder, and
    /// needs another copy. Says so only once.
    pub fn has_missed_records(&mut self, table: &CopiedTable) -> bool {
        let is_known = |(service, server): &(ServiceKey, SocketAddr)| {
            table.find_server(*service, *server).is_some()
        };
        self.unknown_servers.extract_if(.., is_known).count() > 0
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{connection, flow, ip, table, template};
    use super::*;

    const T0: Mono = Mono(0);

    /// The machine is the real server 2.
    fn intake() -> Intake {
        Intake::new(["web".to_owned()].into(), vec![ip(2)])
    }

    fn accept(intake: &mut Intake, record: Record) -> Vec<Record> {
        let mut out = Vec::new();
        intake.accept(T0, &table(&[2, 3, 4]), record, &mut out);
        out
    }

    #[test]
    fn udp_flow_is_first_sent_as_active_so_that_it_can_move() {
        assert_eq!(accept(&mut intake(), connection(9, 3)), [connection(9, 3)]);
        let sent = accept(&mut intake(), flow(9, 3));
        assert_eq!(Vec::from_iter(sent.iter().map(Record::is_active)), [true, false]);
    }

    #[test]
    fn nat_connections_to_the_machine_itself_are_left_out_but_not_their_templates() {
        assert_eq!(accept(&mut intake(), connection(9, 2)), []);
        assert_eq!(accept(&mut intake(), template(2)), [template(2)]);
    }

    #[test]
    fn record_of_an_unknown_server_is_dropped_and_missed_when_the_server_appears() {
        let mut intake = intake();
        assert_eq!(accept(&mut intake, flow(9, 5)), []);
        assert!(!intake.has_missed_records(&table(&[3])));
        assert!(intake.has_missed_records(&table(&[3, 5])));
        assert!(!intake.has_missed_records(&table(&[3, 5])));
    }

    #[test]
    fn template_that_has_moved_is_ended_and_then_added() {
        let mut intake = intake();
        intake.begin_copy(&table(&[3, 4]), vec![template(3)]);
        assert_eq!(accept(&mut intake, template(3)), [template(3)]);
        assert_eq!(accept(&mut intake, template(4)), [template(4).ending()]);
        assert_eq!(accept(&mut intake, template(4)), [], "it would prolong the old one");
        assert_eq!(intake.take_due(T0.after(Duration::from_secs(1))), []);
        assert_eq!(intake.take_due(intake.next_due().unwrap()), [template(4)]);
        assert_eq!(accept(&mut intake, template(4)), [template(4)]);
        assert_eq!(intake.end_copy(), []);
    }

    #[test]
    fn copy_ends_exactly_the_entries_that_the_holder_lacks() {
        let mut foreign = connection(5, 3);
        foreign.virtual_address.set_ip(ip(99));
        let mut existing: Vec<Record> = (1..=4).map(|port| connection(port, 3)).collect();
        existing.push(foreign);
        let mut intake = intake();
        intake.begin_copy(&table(&[3, 4]), existing);
        accept(&mut intake, connection(1, 3));
        accept(&mut intake, connection(2, 4));
        // The kernel ignores this one, because it is inactive and names another server.
        accept(&mut intake, connection(3, 4).ending());
        let mut ended = intake.end_copy();
        ended.sort_by_key(|it| it.client);
        assert_eq!(ended, [connection(3, 3).ending(), connection(4, 3).ending()]);
    }
}
