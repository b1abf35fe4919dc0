use std::net::SocketAddr;

use super::*;
use crate::model::{Forwarding, Service};
use crate::time::Mono;

const DROPPED: Option<Probe> = Some(Probe { reply: Reply::Timeout, scheduled: Scheduled::No });

fn probe_to(server: u8, reply: Reply) -> Option<Probe> {
    Some(Probe { reply, scheduled: Scheduled::To(socket_addr(server, 80)) })
}

fn socket_addr(last: u8, port: u16) -> SocketAddr {
    ([192, 0, 2, last], port).into()
}

fn listener_on_port(port: u16) -> Listener {
    let server = |last: u8| Server {
        address: socket_addr(last, port),
        forwarding: Forwarding::Dr,
        node: None,
    };
    let service = Service::new(&format!("s{port}"), "web", port, "web");
    Listener {
        service,
        vip: socket_addr(100, 0).ip(),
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
    /// The last bytes of the addresses that new connections come from in turn.
    clients: Vec<u8>,
}

impl Director {
    fn new(listener: Listener) -> Self {
        let mut director = Self { clients: vec![200, 201, 202], ..Self::default() };
        director.table.complete = true;
        director.monitor.configure(director.now, vec![listener]);
        director.tick(&[], None);
        director
    }

    /// Advances one tick with the given new connections (server, TCP state). If there is a fault, returns its
    /// `clients_fail`.
    fn tick(&mut self, new_connections: &[(u8, &str)], probe: Option<Probe>) -> Option<bool> {
        self.now = self.now.after(TICK);
        self.table.entries.values_mut().for_each(|entry| entry.expires -= 5);
        for &(server, state) in new_connections {
            let position = self.table.entries.len();
            let address = self.clients[position % self.clients.len()];
            let client = socket_addr(address, position.try_into().ok()?);
            let entry = Entry {
                destination: socket_addr(server, 80),
                state: state.into(),
                expires: 900,
                position,
            };
            self.table.entries.insert((client, socket_addr(100, 80)), entry);
        }
        self.monitor.observe(self.now, self.table.clone());
        self.monitor.record_probe(self.now, 0, probe);
        self.monitor.fault(self.now, 0, |_| false).map(|fault| fault.clients_fail)
    }
}

const STUCK: [(u8, &str); 4] = [(1, "SYN_RECV"), (1, "SYN_RECV"), (1, "SYN_RECV"), (2, "FIN_WAIT")];

#[test]
fn stuck_connections_cause_fault_and_one_success_clears_it() {
    let mut director = Director::new(listener_on_port(80));
    director.tick(&[(1, "ESTABLISHED")], None);
    assert_eq!([&STUCK[..], &[]].map(|new| director.tick(new, None)), [None, Some(true)]);
    let repaired = [&STUCK[..], &[(1, "FIN_WAIT")]].concat();
    assert_eq!([&repaired[..], &[], &[]].map(|new| director.tick(new, None)), [None; 3]);
}

#[test]
fn passive_check_raises_temporary_fault_after_three_stuck_connections() {
    for (count, passive_check, ticks) in [(3, true, 12), (1, true, 0), (3, false, 0)] {
        let mut listener = listener_on_port(80);
        listener.service.passive_check = passive_check;
        let mut director = Director::new(listener);
        director.tick(&STUCK[..count], None);
        assert_eq!((0..30).filter_map(|_| director.tick(&[], None)).count(), ticks);
    }
}

/// Returns a director on which `clients` have three stuck connections to server 1, and probes to server 2 succeed.
fn director_with_stuck_clients(listener: Listener, clients: &[u8]) -> Director {
    let mut director = Director::new(listener);
    director.clients = clients.into();
    for new in [&STUCK[..3], &[]] {
        director.tick(new, probe_to(2, Reply::Accepted));
    }
    director
}

#[test]
fn stuck_connections_from_one_or_two_addresses_only_warn_while_probes_succeed() {
    for (clients, probe, clients_fail, text) in [
        (&[200][..], true, false, "from 192.0.2.200 to 192.0.2.1 stay half-open"),
        (&[200, 201][..], true, false, "from 192.0.2.200, 192.0.2.201 to"),
        (&[200, 201, 202][..], true, true, "clients: 192.0.2.200, 192.0.2.201, 192.0.2.202"),
        (&[200][..], false, true, "clients: 192.0.2.200)"),
    ] {
        let mut listener = listener_on_port(80);
        listener.service.probe = probe;
        let director = director_with_stuck_clients(listener, clients);
        let fault = director.monitor.fault(director.now, 0, |_| false).unwrap();
        assert!(fault.clients_fail == clients_fail && fault.message.contains(text), "{fault:?}");
        assert_eq!(fault.is_warning, !clients_fail, "{fault:?}");
    }
}

#[test]
fn warning_does_not_hide_another_fault_of_its_service() {
    let warning = Fault { is_warning: true, ..Fault::default() };
    let failure = Fault { clients_fail: true, ..Fault::default() };
    for fault in [Fault::default(), failure] {
        for faults in [[&warning, &fault], [&fault, &warning]] {
            let worst = Fault::by_service(faults.map(|it| ("web".to_owned(), it.clone())));
            assert_eq!(worst["web"], fault);
        }
    }
}

#[test]
fn one_stuck_client_is_a_failure_until_the_probe_of_its_server_succeeds() {
    let mut director = director_with_stuck_clients(listener_on_port(80), &[200]);
    for (probe, clients_fail) in [
        (probe_to(1, Reply::Timeout), true),
        (probe_to(2, Reply::Accepted), true),
        (probe_to(1, Reply::Accepted), false),
        (probe_to(2, Reply::Timeout), false),
        (DROPPED, true),
        (None, true),
        (probe_to(1, Reply::Untranslated), false),
    ] {
        assert_eq!(director.tick(&STUCK[..1], probe), Some(clients_fail), "{probe:?}");
    }
}

#[test]
fn one_stuck_client_is_a_failure_after_retried_probes_are_not_sent() {
    let mut director = director_with_stuck_clients(listener_on_port(80), &[200]);
    for _ in 0..5 {
        assert_eq!(director.tick(&STUCK[..1], None), Some(false));
        assert_eq!(director.monitor.due(director.now).len(), 1);
    }
    assert_eq!(director.tick(&STUCK[..1], None), Some(true));
    assert!(director.monitor.due(director.now).is_empty());
}

#[test]
fn one_stuck_client_only_warns_while_every_probe_goes_to_the_prober() {
    for (earlier_probe, failing_rounds) in
        [(probe_to(2, Reply::Accepted), 0), (probe_to(1, Reply::Timeout), 5), (DROPPED, 5)]
    {
        let mut director = director_with_stuck_clients(listener_on_port(80), &[200]);
        director.tick(&STUCK[..1], earlier_probe);
        for round in 0..20 {
            director.monitor.record_inconclusive_probe(director.now, 0);
            let fault = director.monitor.fault(director.now, 0, |_| false).unwrap();
            assert_eq!(fault.is_warning, round >= failing_rounds, "{earlier_probe:?}, {round}");
        }
    }
}

#[test]
fn occasional_port_scans_beside_a_health_check_do_not_add_up() {
    let mut director = director_with_stuck_clients(listener_on_port(80), &[200]);
    for tick in 0..60 {
        director.clients = vec![if tick % 15 == 0 { 100 + tick } else { 200 }];
        assert_eq!(director.tick(&STUCK[..1], probe_to(1, Reply::Accepted)), Some(false), "{tick}");
    }
}

#[test]
fn probe_fault_is_suppressed_when_clients_are_served_after_probe_failure() {
    let mut director = Director::new(listener_on_port(80));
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
    director.tick(
        &[],
        Some(Probe { reply: Reply::Accepted, scheduled: Scheduled::To(socket_addr(1, 80)) }),
    );
    assert_eq!([DROPPED; 3].map(|probe| director.tick(&[], probe)), [None, None, Some(false)]);
}

#[test]
fn old_connections_entering_partial_sample_do_not_hide_fault() {
    for (first, probe, clients_fail) in [(&STUCK[3..], DROPPED, false), (&STUCK[..], None, true)] {
        let mut director = Director::new(listener_on_port(80));
        director.table.complete = false;
        director.tick(first, probe);
        let faults = [(); 3].map(|()| director.tick(&[(1, "FIN_WAIT")], probe));
        assert_eq!(faults[1..], [Some(clients_fail); 2]);

        // An entry that precedes known entries is a new connection.
        director.table.entries.values_mut().for_each(|entry| entry.position += 100);
        assert_eq!(director.tick(&[(1, "FIN_WAIT")], probe), None);
    }
}

#[test]
fn old_connections_in_a_resized_table_do_not_hide_fault() {
    let sample = |ports: Vec<u16>| {
        let entry = |(position, port): (usize, u16)| {
            let (destination, state) = (socket_addr(1, 80), "FIN_WAIT".into());
            let key = (socket_addr(200, port), socket_addr(100, 80));
            (key, Entry { destination, state, expires: 100, position })
        };
        Sample { entries: ports.into_iter().enumerate().map(entry).collect(), ..Sample::default() }
    };
    // The first table is not resized, and has a new connection.
    for (ports, expected) in [
        (Vec::from_iter(0..100), None),
        (Vec::from_iter((0..100).map(|it: u16| 1 + it * 77 % 200)), Some(false)),
        (Vec::from_iter((1000..1098).chain([7, 50])), Some(false)),
    ] {
        let mut monitor = Monitor::default();
        monitor.configure(Mono(0), vec![listener_on_port(80)]);
        monitor.observe(Mono(0), sample((1..=100).collect()));
        (0..3).for_each(|_| monitor.record_probe(Mono(0), 0, DROPPED));
        monitor.observe(Mono(0), sample(ports));
        assert_eq!(monitor.fault(Mono(0), 0, |_| false).map(|it| it.clients_fail), expected);
    }
}

#[test]
fn served_clients_are_remembered_until_a_delayed_sample() {
    let mut director = Director::new(listener_on_port(80));
    director.table.cost = Sample::MAX_COST;
    director.tick(&[(1, "ESTABLISHED")], None);
    let clients = |ticks: u32| {
        director.monitor.clients(director.now.after(TICK * ticks), 0, socket_addr(1, 80))
    };
    assert_eq!([5, 6].map(clients), [Clients::Served, Clients::Unknown]);
}

#[test]
fn old_connection_skipped_by_one_sample_does_not_hide_fault() {
    for (new, probe, clients_fail) in [(&[][..], DROPPED, false), (&STUCK[..3], None, true)] {
        let mut director = Director::new(listener_on_port(80));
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
fn bounded_probe_batch_omits_disabled_and_draining_services() {
    let mut all: Vec<Listener> = (1..=1000).map(listener_on_port).collect();
    all[0].service.probe = false;
    (all[1].service.persistence.timeout, all[1].draining) = (TICK, true);
    let (mut monitor, mut probed) = (Monitor::default(), std::collections::BTreeSet::new());
    monitor.configure(Mono(0), all);
    for now in (3..11).map(|tick| Mono(0).after(TICK * tick)) {
        assert_eq!(monitor.due(now).len(), BATCH);
        for (index, _) in monitor.due(now) {
            monitor.record_probe(now, index, None);
            probed.insert(index);
        }
    }
    assert!(probed.into_iter().eq(2..1000));
}

#[test]
fn probe_scheduled_to_the_prober_is_inconclusive() {
    let mut director = Director::new(listener_on_port(80));
    director.tick(&[(1, "CLOSE")], None);
    director.table.complete = false;
    let probe = |port: u16, prober: u8| {
        let probe = director.table.probe(
            &listener_on_port(80),
            socket_addr(200, port),
            Reply::Timeout,
            &[socket_addr(prober, 0).ip()],
        );
        probe.map(|it| it.scheduled)
    };
    assert_eq!([probe(0, 1), probe(0, 2)], [None, Some(Scheduled::To(socket_addr(1, 80)))]);
    assert_eq!([probe(9, 2), probe(9, 3)], [None, Some(Scheduled::Unknown)]);
}
