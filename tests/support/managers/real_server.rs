//! A director and a real server that serves through direct routing, NAT and a tunnel. Needs IPVS.

use std::time::Duration;

use super::{Downtime, ManagedSite, Operation, REQUEST_INTERVAL, Setup};
use crate::document::{CLIENT, Document, FORWARDED_PORTS, LVS_1, RS_1, VIP};
use crate::lab::Lab;
use crate::machine::Machine;
use crate::pages::{HttpClient, WebServer};

/// Short, so that a lost SYN does not count as a second of downtime.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub struct ManagedRealServer {
    _web_servers: [WebServer; 3],
    managed: ManagedSite,
}

impl ManagedRealServer {
    #[must_use]
    pub fn start(setup: Setup) -> Self {
        Lab::require_ipvs();
        let managed = ManagedSite::start(setup, &[LVS_1, RS_1]);
        let node = managed.site.lab.node(RS_1.0);
        let web_servers = FORWARDED_PORTS.map(|(_, port)| WebServer::start(node, port));
        managed.apply(&for_one_director(&Document::every_forwarding(&[RS_1.1])));
        Self { _web_servers: web_servers, managed }
    }

    #[must_use]
    pub fn machine(&self) -> &Machine {
        self.managed.site.machine(RS_1.0)
    }

    /// Performs `operation` on the real server. Panics if any service stays down.
    #[must_use]
    pub fn measure(&self, operation: Operation) -> Downtime {
        let client = self.managed.site.lab.node(CLIENT.0);
        let services = FORWARDED_PORTS.map(|(_, port)| (VIP, port));
        let targets = [(RS_1.1, services[0].1)].into_iter().chain(services);
        let clients: Vec<HttpClient> = targets
            .map(|it| HttpClient::start(client, it.into(), REQUEST_INTERVAL, REQUEST_TIMEOUT))
            .collect();
        self.managed.measure(&[RS_1.0], operation, || {
            let reply_times = |client: &HttpClient| {
                let served = client.requests().into_iter().filter(|it| it.result.is_ok());
                served.map(|it| it.finished_at).collect()
            };
            clients.iter().map(reply_times).collect()
        })
    }

    /// Removes all services, so that the real server no longer needs the VIP.
    pub fn remove_services(&self) {
        let document = Document { pools_and_services: String::new(), ..Document::vip_only() };
        self.managed.apply(&for_one_director(&document));
    }
}

fn for_one_director(document: &Document) -> String {
    document.to_yaml().replace("[lvs-1, lvs-2]", "[lvs-1]")
}
