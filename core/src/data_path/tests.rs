use std::net::SocketAddr;

use super::*;
use crate::model::{Forwarding, Service};
use crate::time::Mono;

const DROPPED: Option<Probe> = Some(Probe { reply: Reply::Timeout, scheduled: Scheduled::No });

fn at(last: u8, port: u16) -> SocketAddr {
    ([192, 0, 2, last], port).into()
}

fn listener(port: u16) -> Listener {
    let server =
        |last: u8| Server { address: at(last, port), forwarding: Forwarding::Dr, node: None };
    let service = Service::new(&format!("s{port}"), "web", port, "web");
    Listener {
        service,
        vip: at(100, 0).ip(),
        servers: [1, 2].map(server).into(),
        stranded: false,
        draining: false,
    }
}

#[derive(Default)]
struct Director {
    monitor: Monitor,
    table: Sample,
    now: Mono,
}

impl Director {
    fn new(listener: Listener) -> Self {
        let mut director = Self::default();
        director.table.complete = true;
        director.monitor.configure(director.now, vec![listener]);
        director.tick(&[], None);
        director
    }

    /// With new connections, each with its server and state. Returns whether there is a fault, and clients fail.
    fn tick(&mut self, new: &[(u8, &str)], probe: Option<Probe>) -> Option<bool> {
        self.now = self.now.after(TICK);
        self.table.entries.values_mut().for_each(|entry| entry.expires -= 5);
        for &(server, state) in new {
            let position = self.table.entries.len();
            let client = at(200, position.try_into().ok()?);
            let entry =
                Entry { destination: at(server, 80), state: state.into(), expires: 900, position };
            self.table.entries.insert((client, at(100, 80)), entry);
        }
        self.monitor.observe(self.now, self.table.clone());
        self.monitor.probed(self.now, 0, probe);
        self.monitor.fault(self.now, 0, |_| false).map(|fault| fault.clients_fail)
    }
}

const STUCK: [(u8, &str); 4] = [(1, "SYN_RECV"), (1, "SYN_RECV"), (1, "SYN_RECV"), (2, "FIN_WAIT")];

#[test]
fn one_failing_server_is_found_beside_old_connections_and_recovers_with_one_success() {
    let mut director = Director::new(listener(80));
    director.tick(&[(1, "ESTABLISHED")], None);
    assert_eq!([&STUCK[..], &[]].map(|new| director.tick(new, None)), [None, Some(true)]);
    let repaired = [&STUCK[..], &[(1, "FIN_WAIT")]].concat();
    assert_eq!([&repaired[..], &[], &[]].map(|new| director.tick(new, None)), [None; 3]);
}

#[test]
fn failures_expire_and_a_single_one_or_a_disabled_check_is_no_fault() {
    for (count, passive_check, ticks) in [(3, true, 12), (1, true, 0), (3, false, 0)] {
        let mut listener = listener(80);
        listener.service.passive_check = passive_check;
        let mut director = Director::new(listener);
        director.tick(&STUCK[..count], None);
        assert_eq!((0..30).filter_map(|_| director.tick(&[], None)).count(), ticks);
    }
}

#[test]
fn only_clients_that_are_served_after_a_probe_has_failed_outweigh_it() {
    let mut director = Director::new(listener(80));
    assert_eq!(
        [&STUCK[3..], &[], &[]].map(|new| director.tick(new, DROPPED)),
        [None, None, Some(false)]
    );
    assert_eq!(director.tick(&STUCK[3..], DROPPED), None);
    assert_eq!(
        (0..30).find_map(|_| director.tick(&[], DROPPED)),
        None,
        "it is known to be filtered"
    );
    director.tick(&[], Some(Probe { reply: Reply::Accepted, scheduled: Scheduled::To(at(1, 80)) }));
    assert_eq!([DROPPED; 3].map(|probe| director.tick(&[], probe)), [None, None, Some(false)]);
}

#[test]
fn old_connections_that_enter_the_sample_of_a_large_table_hide_no_fault() {
    for (first, probe, clients_fail) in [(&STUCK[3..], DROPPED, false), (&STUCK[..], None, true)] {
        let mut director = Director::new(listener(80));
        director.table.complete = false;
        director.tick(first, probe);
        let faults = [(); 3].map(|()| director.tick(&[(1, "FIN_WAIT")], probe));
        assert_eq!(faults[1..], [Some(clients_fail); 2]);

        // An entry before known ones is a new connection.
        director.table.entries.values_mut().for_each(|entry| entry.position += 100);
        assert_eq!(director.tick(&[(1, "FIN_WAIT")], probe), None);
    }
}

#[test]
fn an_old_connection_that_one_sample_skips_hides_no_fault() {
    for (new, probe, clients_fail) in [(&[][..], DROPPED, false), (&STUCK[..3], None, true)] {
        let mut director = Director::new(listener(80));
        director.tick(&[(1, "ESTABLISHED")], None);
        director.tick(new, probe);
        director.tick(&[], probe);

        let mut partial = director.table.clone();
        partial.entries.retain(|_, entry| entry.state != "ESTABLISHED");
        director.monitor.observe(director.now, partial);
        assert_eq!([(); 3].map(|()| director.tick(&[], probe)), [Some(clients_fail); 3]);
    }
}

#[test]
fn batches_are_bounded_and_reach_every_service_but_disabled_and_draining_ones() {
    let mut all: Vec<Listener> = (1..=1000).map(listener).collect();
    all[0].service.probe = false;
    (all[1].service.persistence.timeout, all[1].draining) = (TICK, true);
    let (mut monitor, mut probed) = (Monitor::default(), std::collections::BTreeSet::new());
    monitor.configure(Mono(0), all);
    for now in (3..11).map(|tick| Mono(0).after(TICK * tick)) {
        assert_eq!(monitor.due(now).len(), BATCH);
        for (index, _) in monitor.due(now) {
            monitor.probed(now, index, None);
            probed.insert(index);
        }
    }
    assert!(probed.into_iter().eq(2..1000));
}

#[test]
fn a_probe_that_ipvs_sends_back_to_the_prober_shows_nothing() {
    let mut director = Director::new(listener(80));
    director.tick(&[(1, "CLOSE")], None);
    director.table.complete = false;
    let probe = |port: u16, prober: u8| {
        let probe = director.table.probe(
            &listener(80),
            at(200, port),
            Reply::Timeout,
            &[at(prober, 0).ip()],
        );
        probe.map(|it| it.scheduled)
    };
    assert_eq!([probe(0, 1), probe(0, 2)], [None, Some(Scheduled::To(at(1, 80)))]);
    assert_eq!([probe(9, 2), probe(9, 3)], [None, Some(Scheduled::Unknown)]);
}
