//! Drains in the test fleet, and tests for closing them.

use super::*;

impl TestFleet {
    pub(super) fn drain(&mut self, last_octet: u8) {
        self.set_drained(last_octet, None, true);
    }

    pub(super) fn undrain(&mut self, last_octet: u8) {
        self.set_drained(last_octet, None, false);
    }

    pub(super) fn drain_for_service(&mut self, last_octet: u8, service: &str) {
        self.set_drained(last_octet, Some(service), true);
    }

    pub(super) fn undrain_for_service(&mut self, last_octet: u8, service: &str) {
        self.set_drained(last_octet, Some(service), false);
    }

    pub(super) fn set_drained(&mut self, last_octet: u8, service: Option<&str>, drained: bool) {
        let service = service.map(ToOwned::to_owned);
        let places = vec![Place { service, ..Place::all_ports(ip(last_octet)) }];
        let message = "new kernel".to_owned();
        let author = "operator/ann".to_owned();
        let drain = drained.then_some(Drain {
            author,
            unix_ms: 0,
            message,
            for_reboot: false,
            closed: false,
        });
        self.run_command(Command::Drain { places, drain });
    }
}

fn close(fleet: &mut TestFleet, service: Option<&str>, for_reboot: bool) {
    let places = vec![Place { service: service.map(Into::into), ..Place::all_ports(ip(3)) }];
    let (author, message) = ("operator/ann".to_owned(), String::new());
    let drain = Drain { author, unix_ms: 0, message, for_reboot, closed: true };
    fleet.run_command(Command::Drain { places, drain: Some(drain) });
}

#[test]
fn closed_drain_keeps_the_server_out_of_the_table_until_it_ends() {
    let mut document = reference_document();
    document.pools[0].on_failure = OnFailure::Drain;
    document.services.push(Service::new("mail", "web", 80, "web"));
    document.services[1].listen = Listen::Port { protocol: Protocol::Udp, port: 80 };
    let mut fleet = TestFleet::with_ready_nodes(document);
    let weights = |fleet: &TestFleet| {
        weight_explanations::assert_explanations_match_plan(&fleet.state, false);
        let table = plan_node(&fleet.state, LVS_1, true).table;
        [Protocol::Tcp, Protocol::Udp].map(|protocol| {
            let destinations =
                &table[&ServiceKey::Address { protocol, address: ip(100), port: 80 }].destinations;
            destinations.get(&SocketAddr::new(ip(3), 80)).map(|it| it.weight)
        })
    };
    fleet.drain_for_service(3, "web");
    close(&mut fleet, Some("web"), false);
    assert_eq!(weights(&fleet), [None, Some(3)]);
    let reason = explain(&fleet.state).remove(0).real_servers.remove(0).reason;
    assert_eq!(reason.as_deref(), Some("drained and closed by operator/ann"));
    fleet.undrain_for_service(3, "web");
    assert_eq!(weights(&fleet), [Some(3), Some(3)]);

    fleet.drain(3);
    close(&mut fleet, None, true);
    fleet.drain_for_service(3, "mail");
    assert_eq!(weights(&fleet), [None, None], "a narrower drain does not reopen it");
    fleet.report_health(3, Some("refused"));
    assert_eq!(weights(&fleet), [None, None], "nor does `on_failure: drain`");
    fleet.report_health(3, None);
    fleet.undrain(3);
    assert_eq!(weights(&fleet), [Some(3), Some(3)]);
}
