//! Tracks client connections and probe results on a forwarding director.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::diagnosis::{Clients, Diagnosis, Evidence, Hop, Probe, Scheduled, diagnose};
use super::listener::{Listener, Server};
use super::sample::{Entry, Sample, TICK};
use crate::time::Mono;

/// Maximum number of probes in one batch.
pub const BATCH: usize = 128;
/// Minimum interval between routine probes of one address.
const PROBE_INTERVAL: Duration = Duration::from_secs(14);
/// Number of consecutive failures that cause a fault.
const FAILURE_THRESHOLD: u32 = 3;
/// Time after the last failed connection at which the failure count expires.
const EVIDENCE_TTL: Duration = Duration::from_mins(1);
/// Number of client addresses with stuck connections that outweighs a successful probe.
const STUCK_CLIENT_THRESHOLD: usize = 3;
/// Number of consecutive probes without a result after which earlier results no longer count. If none of them was sent,
/// the listener counts as not probed.
const MAX_PROBES_WITHOUT_RESULT: u32 = 6;

/// A problem on a service's data path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fault {
    /// Whether client connections were seen to fail. Otherwise the fault is only suspected.
    pub clients_fail: bool,
    /// The evidence, the hop and the likely cause, in one line.
    pub message: String,
    /// The suggested fix, as in [`Diagnosis`].
    pub fix: String,
    /// Whether a harmless cause is likely. A warning is shown in the verdict, but causes no event or alert.
    pub is_warning: bool,
}

impl Fault {
    /// Returns the worst fault of each service.
    pub fn by_service(faults: impl IntoIterator<Item = (String, Self)>) -> BTreeMap<String, Self> {
        let mut faults = Vec::from_iter(faults);
        faults.sort_by_key(|(_, fault)| (fault.clients_fail, !fault.is_warning));
        faults.into_iter().collect()
    }
}

/// The connections to one real server that stayed half-open since the last completed one.
#[derive(Clone, Debug, Default)]
struct StuckConnections {
    count: u32,
    /// The latest [`STUCK_CLIENT_THRESHOLD`] client addresses, each with the time of its last stuck connection.
    clients: Vec<(IpAddr, Mono)>,
}

impl StuckConnections {
    fn record(&mut self, now: Mono, client: IpAddr) {
        let previous_count = if self.recent_clients(now).is_empty() { 0 } else { self.count };
        self.count = previous_count.saturating_add(1);
        self.clients.retain(|(address, _)| *address != client);
        self.clients.insert(0, (client, now));
        self.clients.truncate(STUCK_CLIENT_THRESHOLD);
    }

    fn recent_clients(&self, now: Mono) -> BTreeSet<IpAddr> {
        let recent = self.clients.iter().filter(|(_, at)| now.since(*at) < EVIDENCE_TTL);
        recent.map(|(address, _)| *address).collect()
    }

    fn format_clients(&self, now: Mono) -> String {
        Vec::from_iter(self.recent_clients(now).iter().map(IpAddr::to_string)).join(", ")
    }
}

#[derive(Clone, Debug, Default)]
struct ServerStats {
    stuck: StuckConnections,
    last_client_served_at: Option<Mono>,
    /// `None` if no probe was scheduled to this server yet.
    passed_last_probe: Option<bool>,
}

#[derive(Clone, Debug, Default)]
struct ListenerState {
    servers: BTreeMap<SocketAddr, ServerStats>,
    last_probe: Option<Probe>,
    /// Like `last_probe`, but ignores probes without a result.
    last_probe_result: Option<Probe>,
    probes_without_result: u32,
    consecutive_unsent_probes: u32,
    consecutive_probe_failures: u32,
    /// Whether clients were served while probes failed, which shows that probes are filtered.
    is_probe_filtered: bool,
    next_probe_at: Mono,
}

impl ListenerState {
    /// Whether probes are sent and show no fault. Each probe reaches only one server, so a server that got none is
    /// judged by the others.
    fn probes_show_no_fault(&self, server: &ServerStats) -> bool {
        let failure = self.last_probe_result.filter(|it| it.has_failed());
        self.consecutive_unsent_probes < MAX_PROBES_WITHOUT_RESULT
            && failure.is_none_or(|it| matches!(it.scheduled, Scheduled::To(_)))
            && server.passed_last_probe.unwrap_or(failure.is_none())
    }
}

/// The previous sample, and the state derived from its connections.
#[derive(Clone, Debug, Default)]
struct PreviousSample {
    sample: Sample,
    /// Half-open connections that must not be counted as stuck again.
    counted_half_open: BTreeSet<(SocketAddr, SocketAddr)>,
    /// Completed connections that `sample` lacks but its predecessor had. Reading a changing table can skip entries.
    vanished_connections: BTreeSet<(SocketAddr, SocketAddr)>,
}

/// The data path evidence that one director has collected.
#[derive(Clone, Debug, Default)]
pub struct Monitor {
    listeners: Vec<Listener>,
    /// One entry per listener, in the same order.
    listener_states: Vec<ListenerState>,
    listener_indexes_by_address: BTreeMap<(IpAddr, u16), Vec<usize>>,
    previous_sample: Option<PreviousSample>,
}

impl Monitor {
    /// Sets the listeners that this director forwards. Keeps the evidence about unchanged services and real servers.
    pub fn configure(&mut self, now: Mono, listeners: Vec<Listener>) {
        let old = std::mem::replace(&mut self.listeners, listeners)
            .into_iter()
            .zip(self.listener_states.drain(..));
        let mut old: BTreeMap<_, _> =
            old.map(|(it, state)| ((it.service.name.clone(), it.vip), (it, state))).collect();
        self.listener_indexes_by_address.clear();
        self.previous_sample.take_if(|_| self.listeners.is_empty());
        for (index, listener) in self.listeners.iter().enumerate() {
            let kept = old
                .remove(&(listener.service.name.clone(), listener.vip))
                .filter(|(it, _)| it.service == listener.service);
            let next_probe_at = now.after(PROBE_INTERVAL);
            let new_state = || ListenerState { next_probe_at, ..ListenerState::default() };
            let mut state = kept.map_or_else(new_state, |(_, state)| state);
            let servers: BTreeSet<SocketAddr> =
                listener.servers.iter().map(|it| it.address).collect();
            state.servers.retain(|address, _| servers.contains(address));
            if listener.probe_address().is_none() {
                (state.last_probe, state.consecutive_probe_failures) = (None, 0);
            }
            self.listener_states.push(state);
            let address = (listener.vip, listener.service.port());
            self.listener_indexes_by_address.entry(address).or_default().push(index);
        }
    }

    /// Returns the listeners. The `index` parameters of other methods refer to this slice.
    #[must_use]
    pub fn listeners(&self) -> &[Listener] {
        &self.listeners
    }

    /// Returns the index and address of at most [`BATCH`] listeners that are due for a probe, longest overdue first.
    #[must_use]
    pub fn due(&self, now: Mono) -> Vec<(usize, SocketAddr)> {
        let overdue = self.listeners.iter().enumerate().filter(|(index, it)| {
            it.service.probe && self.listener_states[*index].next_probe_at <= now
        });
        let mut due: Vec<_> =
            overdue.filter_map(|(index, it)| Some((index, it.probe_address()?))).collect();
        due.sort_by_key(|(index, _)| self.listener_states[*index].next_probe_at);
        due.truncate(BATCH);
        due
    }

    /// Records a probe result. `None` stands for a probe that was not sent. A failure is retried in the next batch
    /// until it is confirmed, and so is a missing result while connections are stuck.
    pub fn record_probe(&mut self, now: Mono, index: usize, probe: Option<Probe>) {
        let state = &mut self.listener_states[index];
        let failed = probe.is_some_and(Probe::has_failed);
        (state.last_probe, state.consecutive_probe_failures) =
            (probe, if failed { state.consecutive_probe_failures.saturating_add(1) } else { 0 });
        state.is_probe_filtered &= failed || probe.is_none();
        state.last_probe_result = probe.or(state.last_probe_result);
        state.probes_without_result =
            if probe.is_some() { 0 } else { state.probes_without_result.saturating_add(1) };
        state.consecutive_unsent_probes =
            if probe.is_some() { 0 } else { state.consecutive_unsent_probes.saturating_add(1) };
        let is_retried = (1..FAILURE_THRESHOLD).contains(&state.consecutive_probe_failures)
            || ((1..MAX_PROBES_WITHOUT_RESULT).contains(&state.probes_without_result)
                && state.servers.values().any(|it| !it.stuck.recent_clients(now).is_empty()));
        state.next_probe_at = if is_retried { Mono(0) } else { now.after(PROBE_INTERVAL) };
        if let Some(Probe { scheduled: Scheduled::To(server), .. }) = probe {
            state.servers.entry(server).or_default().passed_last_probe = Some(!failed);
        }
    }

    /// Records a probe that was sent, but for which [`Sample::probe`] has no result. With persistence, IPVS can give
    /// every probe to the prober's own real server, so an earlier failure must expire without a success.
    pub fn record_inconclusive_probe(&mut self, now: Mono, index: usize) {
        self.record_probe(now, index, None);
        let state = &mut self.listener_states[index];
        state.consecutive_unsent_probes = 0;
        if state.probes_without_result >= MAX_PROBES_WITHOUT_RESULT {
            state.last_probe_result = None;
            for server in state.servers.values_mut() {
                server.passed_last_probe.take_if(|passed| !*passed);
            }
        }
    }

    /// Updates the evidence by comparing `sample` with the previous one. The sample must not contain entries of probes.
    pub fn observe(&mut self, now: Mono, sample: Sample) {
        let mut stuck = BTreeSet::new();
        let comparable =
            self.previous_sample.take().and_then(|it| Some((sample.overlap_end(&it.sample)?, it)));
        let Some((overlap, previous)) = comparable else {
            self.previous_sample = Some(PreviousSample { sample, ..PreviousSample::default() });
            return;
        };
        let PreviousSample { sample: previous, counted_half_open, vanished_connections } = previous;
        let (mut answered, mut half_open) = (BTreeSet::new(), Vec::new());
        for (key, entry) in &sample.entries {
            let old = previous.entries.get(key);
            let Some((index, server)) = self.find_listener_and_server(key.1, entry.destination)
            else {
                continue;
            };
            let stats = self.listener_states[index].servers.entry(server).or_default();
            if entry.is_half_open() {
                if old.is_some_and(Entry::is_half_open)
                    && stuck.insert(*key)
                    && !counted_half_open.contains(key)
                {
                    stats.stuck.record(now, key.0.ip());
                }
                half_open.push(((index, server), *key));
                continue;
            }
            let is_new = old.map_or(
                entry.position < overlap && !vanished_connections.contains(key),
                Entry::is_half_open,
            );
            answered.extend(is_new.then_some((index, server)));
            let in_use =
                entry.state == "ESTABLISHED" && old.is_some_and(|it| entry.expires >= it.expires);
            // A reset may be a NAT server's refusal.
            if in_use || (is_new && entry.state != "CLOSE") {
                stats.last_client_served_at = Some(now);
                self.listener_states[index].is_probe_filtered |=
                    self.listener_states[index].consecutive_probe_failures > 0;
            }
        }
        for (index, server) in &answered {
            self.listener_states[*index].servers.entry(*server).or_default().stuck =
                StuckConnections::default();
        }
        // These half-open connections may predate the success, so they never count as stuck.
        stuck.extend(
            half_open.into_iter().filter(|(owner, _)| answered.contains(owner)).map(|(_, key)| key),
        );
        let completed = previous.entries.into_iter().filter(|(_, entry)| !entry.is_half_open());
        let vanished_connections =
            completed.map(|(key, _)| key).filter(|key| !sample.entries.contains_key(key)).collect();
        self.previous_sample =
            Some(PreviousSample { sample, counted_half_open: stuck, vanished_connections });
    }

    fn find_listener_and_server(
        &self,
        virtual_address: SocketAddr,
        destination: SocketAddr,
    ) -> Option<(usize, SocketAddr)> {
        let candidates = [virtual_address.port(), 0]
            .into_iter()
            .filter_map(|port| self.listener_indexes_by_address.get(&(virtual_address.ip(), port)))
            .flatten();
        let mut matching = candidates
            .filter(|index| self.listeners[**index].matches_tcp_port(virtual_address.port()));
        matching
            .find_map(|&index| Some((index, self.listeners[index].server(destination)?.address)))
    }

    /// Returns whether new client connections to `server` complete.
    #[must_use]
    pub fn clients(&self, now: Mono, index: usize, server: SocketAddr) -> Clients {
        let (listener, state) = (&self.listeners[index], &self.listener_states[index]);
        let Some(stats) = state.servers.get(&server) else { return Clients::Unknown };
        let stuck_clients = stats.stuck.recent_clients(now).len();
        let interval = self.previous_sample.as_ref().map_or(TICK, |it| it.sample.interval());
        let served_ttl = if state.is_probe_filtered { EVIDENCE_TTL } else { interval + TICK };
        let is_stuck = stats.stuck.count >= FAILURE_THRESHOLD && stuck_clients > 0;
        if listener.service.passive_check && is_stuck {
            let is_probed = listener.service.probe && listener.probe_address().is_some();
            let may_be_harmless = stuck_clients < STUCK_CLIENT_THRESHOLD
                && is_probed
                && state.probes_show_no_fault(stats);
            if may_be_harmless { Clients::Suspect } else { Clients::Failing }
        } else if stats.last_client_served_at.is_some_and(|at| now.since(at) < served_ttl) {
            Clients::Served
        } else {
            Clients::Unknown
        }
    }

    /// Returns a warning that names the clients, if those of `server` are [`Clients::Suspect`].
    #[must_use]
    pub fn half_open_warning(
        &self,
        now: Mono,
        index: usize,
        server: SocketAddr,
    ) -> Option<Diagnosis> {
        if self.clients(now, index, server) != Clients::Suspect {
            return None;
        }
        let clients = self.listener_states[index].servers.get(&server)?.stuck.format_clients(now);
        let host = server.ip();
        Some(Diagnosis {
            hop: Hop::Reply,
            cause: format!(
                "connections from {clients} to {host} stay half-open, but probes show no fault: a health check or port \
                 scan, or the replies do not reach those clients"
            ),
            fix: format!(
                "let the health check complete its handshake (HAProxy: `option tcp-check` and `tcp-check connect \
                 linger`), or check the firewall on {host} and its route to {clients}"
            ),
        })
    }

    /// Returns the worst fault of a listener. `no_listener` returns whether a real server's agent finds no listening
    /// socket.
    pub fn fault(
        &self,
        now: Mono,
        index: usize,
        no_listener: impl Fn(&Server) -> bool,
    ) -> Option<Fault> {
        let (listener, state) = (&self.listeners[index], &self.listener_states[index]);
        let fault = |clients_fail: bool, symptom: &str, Diagnosis { hop, cause, fix }| Fault {
            clients_fail,
            message: format!("{symptom} at hop {}: {cause}", hop.name()),
            fix,
            is_warning: false,
        };
        if listener.stranded {
            return Some(fault(false, "connections stop", listener.without_servers()?));
        }
        let server_fault = |server: &Server| {
            let (clients, stats) =
                (self.clients(now, index, server.address), state.servers.get(&server.address));
            let probe = state.last_probe.filter(
                |it| !matches!(it.scheduled, Scheduled::To(other) if other != server.address),
            );
            // DNAT rules and proxies in the kernel answer without a socket.
            let no_listener = stats.is_none_or(|it| {
                it.last_client_served_at.is_none() && it.passed_last_probe != Some(true)
            }) && no_listener(server);
            let probes_fail =
                state.consecutive_probe_failures >= FAILURE_THRESHOLD && !state.is_probe_filtered;
            let (symptom, probe) = if clients == Clients::Failing {
                ("new connections do not complete, probably", probe)
            } else if probes_fail && probe.is_some() {
                ("probes fail, probably", probe)
            } else if no_listener && listener.service.passive_check {
                ("connections probably stop", None)
            } else {
                return None;
            };
            let evidence = Evidence { clients, probe, no_listener, ..Evidence::default() };
            let mut diagnosis = diagnose(listener, server, evidence)?;
            if let Some(stats) = stats.filter(|_| clients == Clients::Failing) {
                diagnosis.cause +=
                    &format!(" (latest clients: {})", stats.stuck.format_clients(now));
            }
            Some(fault(clients == Clients::Failing, symptom, diagnosis))
        };
        let warning = |server: &Server| {
            let Diagnosis { cause, fix, .. } =
                self.half_open_warning(now, index, server.address)?;
            Some(Fault { clients_fail: false, message: cause, fix, is_warning: true })
        };
        let worst =
            listener.servers.iter().filter_map(server_fault).min_by_key(|it| !it.clients_fail);
        worst.or_else(|| listener.servers.iter().find_map(warning))
    }
}
