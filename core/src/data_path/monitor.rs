//! What a forwarding director remembers of its clients and probes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::diagnosis::{Clients, Diagnosis, Evidence, Probe, Reply, Scheduled, diagnose};
use super::listener::{Listener, Server};
use crate::time::Mono;

/// Between two samples, and two batches of probes.
pub const TICK: Duration = Duration::from_secs(5);
/// The most probes in one batch.
pub const BATCH: usize = 128;
/// Between two probes of one address, if the batches have room.
const INTERVAL: Duration = Duration::from_secs(14);
/// So many consecutive failures make a fault.
const FALL: u32 = 3;
/// Failed connections are forgotten this long after the last one.
const MEMORY: Duration = Duration::from_secs(60);

/// A TCP connection in the IPVS table.
#[derive(Clone, Debug)]
pub struct Entry {
    /// Its real server.
    pub destination: SocketAddr,
    /// As the kernel names it.
    pub state: String,
    /// Seconds. Each packet resets it.
    pub expires: u64,
    /// Its index in the order of the table.
    pub position: usize,
}

impl Entry {
    fn is_half_open(&self) -> bool {
        matches!(self.state.as_str(), "SYN_RECV" | "SYNACK")
    }
}

/// The beginning of the connection table, which is in hash order.
#[derive(Clone, Debug, Default)]
pub struct Sample {
    /// By client and virtual address.
    pub entries: BTreeMap<(SocketAddr, SocketAddr), Entry>,
    /// It is the whole table.
    pub complete: bool,
}

impl Sample {
    /// The position up to which an entry that `earlier` lacks is new. A sample of a shrinking table extends further
    /// than the previous one, to old connections.
    fn overlap(&self, earlier: &Self) -> usize {
        if earlier.complete {
            return usize::MAX;
        }
        let common = self.entries.iter().filter(|(key, _)| earlier.entries.contains_key(key));
        common.map(|(_, entry)| entry.position).max().unwrap_or(0)
    }

    /// Completes a reply with its entry. `None` if the prober, which has those addresses, may be the real server: a
    /// machine drops packets that come from its own address.
    #[must_use]
    pub fn probe(
        &self,
        listener: &Listener,
        source: SocketAddr,
        reply: Reply,
        prober: &[IpAddr],
    ) -> Option<Probe> {
        let is_prober =
            |it: &Server| it.address.ip() == source.ip() || prober.contains(&it.address.ip());
        let scheduled = match self.entries.get(&(source, listener.probe_address()?)) {
            Some(entry) => Scheduled::To(
                listener.server(entry.destination).filter(|it| !is_prober(it))?.address,
            ),
            None if self.complete => Scheduled::No,
            None if listener.servers.iter().any(is_prober) => return None,
            None => Scheduled::Unknown,
        };
        Some(Probe { reply, scheduled })
    }
}

/// What speaks against a service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fault {
    /// Clients are seen to fail. Otherwise it is a suspicion.
    pub clients_fail: bool,
    /// The evidence, the hop and the likely cause, in one line.
    pub message: String,
    /// As in [`Diagnosis`].
    pub fix: String,
}

impl Fault {
    /// The worst of each service.
    pub fn by_service(faults: impl IntoIterator<Item = (String, Self)>) -> BTreeMap<String, Self> {
        let mut faults = Vec::from_iter(faults);
        faults.sort_by_key(|(_, fault)| fault.clients_fail);
        faults.into_iter().collect()
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Connections {
    /// How many have stayed half-open since the last that did not, and when the latest was seen.
    stuck: (u32, Mono),
    served: Option<Mono>,
    answered_probe: bool,
}

#[derive(Clone, Debug, Default)]
struct Path {
    servers: BTreeMap<SocketAddr, Connections>,
    probe: Option<Probe>,
    failures: u32,
    /// Clients were served while the probe failed, so it is filtered.
    outweighed: bool,
    due: Mono,
}

/// The last sample, and what is known about its connections.
#[derive(Clone, Debug, Default)]
struct Previous {
    sample: Sample,
    /// Those that were counted as stuck.
    counted: BTreeSet<(SocketAddr, SocketAddr)>,
    /// Completed connections that it lacks and the sample before it had. Reading a changing table can skip entries.
    missing: BTreeSet<(SocketAddr, SocketAddr)>,
}

/// The state of one director.
#[derive(Clone, Debug, Default)]
pub struct Monitor {
    listeners: Vec<Listener>,
    /// One for each listener.
    paths: Vec<Path>,
    by_address: BTreeMap<(IpAddr, u16), Vec<usize>>,
    previous: Option<Previous>,
}

impl Monitor {
    /// Takes what this director forwards now. Evidence about an unchanged service and real server is kept.
    pub fn configure(&mut self, now: Mono, listeners: Vec<Listener>) {
        let old =
            std::mem::replace(&mut self.listeners, listeners).into_iter().zip(self.paths.drain(..));
        let mut old: BTreeMap<_, _> =
            old.map(|(it, path)| ((it.service.name.clone(), it.vip), (it, path))).collect();
        self.by_address.clear();
        self.previous.take_if(|_| self.listeners.is_empty());
        for (index, new) in self.listeners.iter().enumerate() {
            let kept = old
                .remove(&(new.service.name.clone(), new.vip))
                .filter(|(it, _)| it.service == new.service);
            let mut path = kept.map_or_else(
                || Path { due: now.after(INTERVAL), ..Path::default() },
                |(_, path)| path,
            );
            let servers: BTreeSet<SocketAddr> = new.servers.iter().map(|it| it.address).collect();
            path.servers.retain(|address, _| servers.contains(address));
            if new.probe_address().is_none() {
                (path.probe, path.failures) = (None, 0);
            }
            self.paths.push(path);
            self.by_address.entry((new.vip, new.listen_port())).or_default().push(index);
        }
    }

    /// Other methods take indexes into these.
    #[must_use]
    pub fn listeners(&self) -> &[Listener] {
        &self.listeners
    }

    /// The listeners to probe now, each with its address.
    #[must_use]
    pub fn due(&self, now: Mono) -> Vec<(usize, SocketAddr)> {
        let all = self
            .listeners
            .iter()
            .enumerate()
            .filter(|(index, it)| it.service.probe && self.paths[*index].due <= now);
        let mut due: Vec<_> =
            all.filter_map(|(index, it)| Some((index, it.probe_address()?))).collect();
        due.sort_by_key(|(index, _)| self.paths[*index].due);
        due.truncate(BATCH);
        due
    }

    /// Takes the result of a probe; `None`: it was not sent, or shows nothing. A first failure is confirmed soon.
    pub fn probed(&mut self, now: Mono, index: usize, probe: Option<Probe>) {
        let path = &mut self.paths[index];
        let failed = probe.is_some_and(Probe::has_failed);
        (path.probe, path.failures) =
            (probe, if failed { path.failures.saturating_add(1) } else { 0 });
        path.outweighed &= failed || probe.is_none();
        path.due = if (1..FALL).contains(&path.failures) { Mono(0) } else { now.after(INTERVAL) };
        if let Some(Probe { scheduled: Scheduled::To(server), .. }) = probe {
            path.servers.entry(server).or_default().answered_probe = !failed;
        }
    }

    /// Compares a sample, without the probes' entries, with the last one.
    pub fn observe(&mut self, now: Mono, sample: Sample) {
        let mut stuck = BTreeSet::new();
        let Some(Previous { sample: before, counted, missing }) = self.previous.take() else {
            self.previous = Some(Previous { sample, ..Previous::default() });
            return;
        };
        let (mut answered, mut half_open) = (BTreeSet::new(), Vec::new());
        let overlap = sample.overlap(&before);
        for (key, entry) in &sample.entries {
            let old = before.entries.get(key);
            let Some((index, server)) = self.owner(key.1, entry.destination) else { continue };
            let known = self.paths[index].servers.entry(server).or_default();
            if entry.is_half_open() {
                if old.is_some_and(Entry::is_half_open)
                    && stuck.insert(*key)
                    && !counted.contains(key)
                {
                    let earlier = if now.since(known.stuck.1) < MEMORY { known.stuck.0 } else { 0 };
                    known.stuck = (earlier.saturating_add(1), now);
                }
                half_open.push(((index, server), *key));
                continue;
            }
            let is_new =
                old.map_or(entry.position < overlap && !missing.contains(key), Entry::is_half_open);
            answered.extend(is_new.then_some((index, server)));
            let in_use =
                entry.state == "ESTABLISHED" && old.is_some_and(|it| entry.expires >= it.expires);
            // A reset may be a NAT server's refusal.
            if in_use || (is_new && entry.state != "CLOSE") {
                known.served = Some(now);
                self.paths[index].outweighed |= self.paths[index].failures > 0;
            }
        }
        for (index, server) in &answered {
            self.paths[*index].servers.entry(*server).or_default().stuck.0 = 0;
        }
        // These may be older than the success, so they never count.
        stuck.extend(
            half_open.into_iter().filter(|(owner, _)| answered.contains(owner)).map(|(_, key)| key),
        );
        let completed = before.entries.into_iter().filter(|(_, entry)| !entry.is_half_open());
        let missing =
            completed.map(|(key, _)| key).filter(|key| !sample.entries.contains_key(key)).collect();
        self.previous = Some(Previous { sample, counted: stuck, missing });
    }

    fn owner(&self, at: SocketAddr, destination: SocketAddr) -> Option<(usize, SocketAddr)> {
        let candidates = [at.port(), 0]
            .into_iter()
            .filter_map(|port| self.by_address.get(&(at.ip(), port)))
            .flatten();
        let mut matching = candidates.filter(|index| self.listeners[**index].matches(at.port()));
        matching
            .find_map(|&index| Some((index, self.listeners[index].server(destination)?.address)))
    }

    /// How the new connections to that real server fare.
    #[must_use]
    pub fn clients(&self, now: Mono, index: usize, server: SocketAddr) -> Clients {
        let path = &self.paths[index];
        let Connections { stuck, served, .. } =
            path.servers.get(&server).copied().unwrap_or_default();
        if self.listeners[index].service.passive_check
            && stuck.0 >= FALL
            && now.since(stuck.1) < MEMORY
        {
            Clients::Failing
        } else if served
            .is_some_and(|at| now.since(at) < if path.outweighed { MEMORY } else { 2 * TICK })
        {
            Clients::Served
        } else {
            Clients::Unknown
        }
    }

    /// The worst that speaks against a listener. `no_listener`: that real server's agent finds no listening socket.
    pub fn fault(
        &self,
        now: Mono,
        index: usize,
        no_listener: impl Fn(&Server) -> bool,
    ) -> Option<Fault> {
        let (listener, path) = (&self.listeners[index], &self.paths[index]);
        let fault = |clients_fail: bool, what: &str, Diagnosis { hop, cause, fix }| Fault {
            clients_fail,
            message: format!("{what} at hop {}: {cause}", hop.name()),
            fix,
        };
        if listener.stranded {
            return Some(fault(false, "connections stop", listener.without_servers()?));
        }
        let of_server = |server: &Server| {
            let (clients, known) =
                (self.clients(now, index, server.address), path.servers.get(&server.address));
            let probe = path.probe.filter(
                |it| !matches!(it.scheduled, Scheduled::To(other) if other != server.address),
            );
            // DNAT rules and proxies in the kernel answer without a socket.
            let no_listener = known.is_none_or(|it| it.served.is_none() && !it.answered_probe)
                && no_listener(server);
            let (what, probe) = match () {
                () if clients == Clients::Failing => {
                    ("new connections do not complete, probably", probe)
                }
                () if path.failures >= FALL && !path.outweighed && probe.is_some() => {
                    ("probes fail, probably", probe)
                }
                () if no_listener && listener.service.passive_check => {
                    ("connections probably stop", None)
                }
                () => return None,
            };
            let evidence = Evidence { clients, probe, no_listener, ..Evidence::default() };
            Some(fault(clients == Clients::Failing, what, diagnose(listener, server, evidence)?))
        };
        listener.servers.iter().filter_map(of_server).min_by_key(|it| !it.clients_fail)
    }
}
