//! The reference deployment with web servers and clients. Needs IPVS.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::ctl::{NodeStatus, Status};
use crate::document::{Document, LVS_2, RS_1, VIP};
use crate::lab::Lab;
use crate::pages::{HttpClient, Request, WebServer, fetch_server_name};
use crate::probe::{Echo, Outage, Prober};
use crate::{Fleet, eventually, scaled, timing};

/// Address of the virtual HTTP service.
pub const HTTP_SERVICE: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(VIP), 80);

#[must_use]
pub fn http_timeout() -> Duration {
    timing::request_timeout(Duration::from_millis(500))
}

/// A fleet whose real servers run web servers.
#[derive(Debug)]
pub struct ReferenceDeployment {
    /// Web servers by node name. Removing one makes its port refuse connections.
    pub web_servers: BTreeMap<String, WebServer>,
    _echo_servers: Vec<Echo>,
    pub fleet: Fleet,
}

/// The period in which a failover may lose requests.
#[derive(Clone, Debug)]
pub struct FailoverWindow {
    pub fault_at: Instant,
    /// When the new holder first answered a probe or, if later, when the director that is also a real server removed
    /// its IPVS table after losing the VIP. Until then, it reschedules the packets that it receives as a real server.
    /// The connections that it redirected are reset when the table is removed.
    pub recovered_at: Instant,
    /// The longest gap between replies to UDP probes.
    pub outage: Outage,
}

impl ReferenceDeployment {
    /// Starts the fleet and the web servers without applying a document. Panics on a kernel without IPVS.
    #[must_use]
    pub fn start() -> Self {
        Lab::require_ipvs();
        Self::with_fleet(Fleet::start())
    }

    /// Starts the web servers for a running fleet that has the reference deployment's machines.
    #[must_use]
    pub fn with_fleet(fleet: Fleet) -> Self {
        let serve = |name: &str| (name.to_owned(), WebServer::start(fleet.lab.node(name), 80));
        let web_servers = [LVS_2.0, RS_1.0].into_iter().map(serve).collect();
        let echoes =
            fleet.node_names().iter().map(|name| Echo::start(fleet.lab.node(name))).collect();
        Self { web_servers, _echo_servers: echoes, fleet }
    }

    /// Applies the reference document, waits until both real servers get traffic, and returns the status.
    pub fn apply_document(&self, persistence: &str) -> Status {
        self.fleet.apply(&Document::reference(persistence));
        self.wait_until_ready()
    }

    /// Like [`Self::apply_document`], with `attach: responder`, so that the holder's agent answers ARP for the VIP.
    pub fn apply_responder_document(&self, persistence: &str) -> Status {
        self.fleet.apply(&Document { attach: "responder", ..Document::reference(persistence) });
        self.wait_until_serving()
    }

    /// Waits until both real servers get traffic and exactly one node has the VIP on its interface.
    pub fn wait_until_ready(&self) -> Status {
        let status = self.wait_until_serving();
        self.fleet.wait_for_holder();
        status
    }

    /// Waits until both real servers get traffic and the status reports exactly one holder, with its egress filter
    /// active. The holder must also have converged, because the status shows the replicated state and the holder's IPVS
    /// table may still be empty.
    pub fn wait_until_serving(&self) -> Status {
        self.fleet.wait_for_status("both servers get traffic", Duration::from_secs(60), |status| {
            let serving =
                status.services.iter().all(|service| service.ready == 2 && service.total == 2);
            let converged = |node: &NodeStatus| node.converged && node.revision == status.revision;
            let held = status.vips.iter().all(|vip| {
                status.node(&vip.holder).is_some_and(converged)
                    && vip.also_on.is_empty()
                    && vip.gated
            });
            !status.services.is_empty() && serving && held
        })
    }

    /// Sends one request from the client, and returns the name of the real server. Fails after [`http_timeout`].
    pub fn fetch_once(&self) -> std::io::Result<String> {
        self.fleet.client().namespace.run_inside(|| fetch_server_name(HTTP_SERVICE, http_timeout()))
    }

    /// Sends `count` requests in sequence, and returns the name of the real server for each. Panics if any fails.
    #[must_use]
    pub fn fetch_many(&self, count: usize) -> Vec<String> {
        let fetch_all = || {
            (0..count).map(|_| fetch_server_name(HTTP_SERVICE, http_timeout())).collect::<Vec<_>>()
        };
        let responses = self.fleet.client().namespace.run_inside(fetch_all).into_iter().enumerate();
        responses
            .map(|(number, response)| {
                response.unwrap_or_else(|error| panic!("request {number} of {count}: {error}"))
            })
            .collect()
    }

    /// Starts a client that sends HTTP requests continuously.
    #[must_use]
    pub fn start_client(&self) -> HttpClient {
        HttpClient::start(
            self.fleet.client(),
            HTTP_SERVICE,
            scaled(Duration::from_millis(20)),
            http_timeout(),
        )
    }

    /// Starts sending UDP probes to the VIP, one per millisecond (scaled), and waits for a reply.
    #[must_use]
    pub fn start_prober(&self) -> Prober {
        // In an emulated machine a datagram a millisecond would starve the agents.
        let prober =
            Prober::start_with_interval(scaled(Duration::from_millis(1)), self.fleet.client(), VIP);
        eventually("the holder answers datagrams", Duration::from_secs(10), || {
            prober.current_responder(Duration::from_millis(200))
        });
        prober
    }

    /// Waits until `new_holder` answers probes after a fault at `fault_at`, and measures the outage. Panics after 30 s
    /// (scaled).
    #[must_use]
    pub fn measure_failover(
        &self,
        prober: &Prober,
        fault_at: Instant,
        new_holder: &str,
    ) -> FailoverWindow {
        let first_reply =
            eventually(&format!("{new_holder} answers datagrams"), Duration::from_secs(30), || {
                prober
                    .replies()
                    .into_iter()
                    .rev()
                    .take_while(|reply| reply.at >= fault_at)
                    .filter(|reply| reply.by == new_holder)
                    .last()
            });
        let mut recovered_at = first_reply.at;
        if new_holder != LVS_2.0 && self.forwards(LVS_2.0) {
            eventually("the dual-role node no longer forwards", Duration::from_secs(20), || {
                (!self.forwards(LVS_2.0)).then_some(())
            });
            recovered_at = Instant::now();
        }
        let outage =
            prober.longest_outage(fault_at).expect("there were answers before and after the fault");
        FailoverWindow { fault_at, recovered_at, outage }
    }

    /// Whether the node has IPVS services, and its kernel does not ignore them.
    #[must_use]
    pub fn forwards(&self, node: &str) -> bool {
        let read = || std::fs::read_to_string("/proc/sys/net/ipv4/vs/backup_only");
        let backup_only = self.fleet.lab.node(node).namespace.run_inside(read);
        self.has_ipvs_services(node) && !backup_only.is_ok_and(|it| it.trim() == "1")
    }

    #[must_use]
    pub fn has_ipvs_services(&self, node: &str) -> bool {
        let read = || std::fs::read_to_string("/proc/thread-self/net/ip_vs");
        let table = self.fleet.lab.node(node).namespace.run_inside(read);
        let is_service =
            |line: &str| ["TCP ", "UDP ", "FWM "].iter().any(|kind| line.starts_with(kind));
        table.expect("the kernel has IPVS").lines().any(is_service)
    }
}

/// Returns a line for each failed request outside all failover windows, with the error and the time relative to each
/// window.
#[must_use]
pub fn failures_outside_windows(requests: &[Request], windows: &[FailoverWindow]) -> Vec<String> {
    let is_in_window = |request: &Request| {
        windows.iter().any(|window| request.overlaps(window.fault_at, window.recovered_at))
    };
    let describe_offset = |request: &Request, window: &FailoverWindow| {
        let seconds_after = |time: Instant| {
            let (late, early) = (
                request.started_at.saturating_duration_since(time),
                time.saturating_duration_since(request.started_at),
            );
            late.as_secs_f64() - early.as_secs_f64()
        };
        let (fault, end) = (seconds_after(window.fault_at), seconds_after(window.recovered_at));
        format!(
            "{fault:+.3} s from the fault and {end:+.3} s from the end of {} to {}",
            window.outage.responder_before, window.outage.responder_after
        )
    };
    let describe_failure = |request: &Request| {
        let error = request.result.as_ref().err()?;
        let offsets: Vec<_> =
            windows.iter().map(|window| describe_offset(request, window)).collect();
        Some(format!(
            "{error} after {:?}, begun {}",
            request.finished_at - request.started_at,
            offsets.join("; ")
        ))
    };
    requests.iter().filter(|request| !is_in_window(request)).filter_map(describe_failure).collect()
}
