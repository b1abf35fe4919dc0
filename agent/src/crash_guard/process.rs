//! The guard process: reads the pipe and the shared memory until the agent dies, then cleans up and sends RELINQUISH.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read};
use std::mem::ManuallyDrop;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lvsmesh_core::error_chain::chain;
use lvsmesh_core::kernel_diff::ServiceKey;
use lvsmesh_core::lease::Message;
use lvsmesh_core::lease::wire::{MAX_LEN, RelinquishSender};
use lvsmesh_core::time::{Mono, nanos};
use lvsmesh_kernel::Errno;
use lvsmesh_kernel::bind_with_priority;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_kernel::egress_filter::Program;
use lvsmesh_kernel::poll::{self, PollFd, PollFlags};
use lvsmesh_kernel::raw::{
    AnyVrrpSocket, lock_memory, set_highest_nice_priority, set_real_time_priority,
};
use lvsmesh_kernel::vip_netlink_socket::{PreparedAddress, RouteSocket};
use nix::sys::signal::{SigSet, Signal};

use super::agent_process::AgentProcess;
use super::liveness_lock::{LOCK, acquire_guard_lock, wait_for_liveness_lock};
use super::protocol::{Credentials, Goodbye};
use super::services::{self, Removal};
use super::shared_memory::{CHECKS_UNTIL_HUNG, HangDetector, SharedMemory};
use super::{Line, Vip};
use crate::transport::lease_hmac::Authenticator;

/// How long a new guard waits for its predecessor to finish cleaning up.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// Number of times that RELINQUISH is sent, because datagrams may be lost.
const RELINQUISH_SEND_COUNT: usize = 3;

const RELINQUISH_INTERVAL: Duration = Duration::from_millis(2);

/// An error that makes the guard process fail.
#[derive(Debug, thiserror::Error)]
pub enum GuardFault {
    #[error("cannot lock {LOCK}")]
    Lock(#[source] io::Error),
    #[error("cannot open the pipe from the agent")]
    Pipe(#[source] io::Error),
    #[error("cannot open the memory shared with the agent")]
    Page(#[source] io::Error),
    /// The netlink socket for removing addresses cannot be opened.
    #[error("cannot open a netlink socket")]
    Socket(#[source] Errno),
    #[error("cannot wait for the agent")]
    Wait(#[source] Errno),
    /// This number of kernel objects could not be removed.
    #[error("cannot remove {0} kernel objects (such as VIPs or routes) left by the crashed agent")]
    Left(usize),
}

/// Runs the guard until the agent has exited. Call it before starting any thread, because the signal mask is per
/// thread.
///
/// # Errors
///
/// If the guard cannot start, or cannot remove all of the agent's kernel state.
pub fn main(run_dir: &Path) -> Result<(), GuardFault> {
    let mut blocked_signals = SigSet::empty();
    // systemd's watchdog sends SIGABRT to the agent's whole control group, and that is when the guard is needed.
    for signal in [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP, Signal::SIGABRT] {
        blocked_signals.add(signal);
    }
    if let Err(error) = blocked_signals.thread_block() {
        tracing::warn!(%error, "the guard cannot block signals");
    }
    // Keep the OOM killer from killing the guard before the agent.
    if let Err(error) = fs::write("/proc/self/oom_score_adj", "-1000") {
        tracing::debug!(%error, "the guard cannot protect itself from the OOM killer");
    }
    // The guard must run promptly when the agent dies.
    if let Err(error) = set_highest_nice_priority() {
        tracing::debug!(%error, "cannot raise the CPU priority of the guard process");
    }
    // Hold the lock until the process exits, not only until this function returns, because the next agent waits for it.
    let _lock =
        ManuallyDrop::new(acquire_guard_lock(run_dir, LOCK_TIMEOUT).map_err(GuardFault::Lock)?);
    let page = SharedMemory::open(run_dir).map_err(GuardFault::Page)?;
    let mut routes = RouteSocket::open().map_err(GuardFault::Socket)?;

    let mut watcher = AgentWatcher { run_dir: Some(run_dir.to_owned()), ..AgentWatcher::default() };
    // Read unbuffered, so that no line waits in a buffer while the pipe polls as empty.
    let pipe = io::stdin().as_fd().try_clone_to_owned().map_err(GuardFault::Pipe)?;
    if watcher.wait_for_agent_exit(&mut File::from(pipe), &page, &mut routes)? == AgentExit::Clean {
        return Ok(());
    }
    let AgentWatcher { registered, agent_process, .. } = watcher;
    tracing::warn!(
        vips = registered.vips.len(),
        services = registered.services.len(),
        "the agent died; removing its VIPs"
    );
    let mut not_removed = remove_vips(&registered, &mut routes);
    send_priority_zero_adverts(&registered);
    // Send no RELINQUISH while a VIP remains, because the kernel still answers for it.
    if not_removed == 0 {
        send_relinquish(&registered, &page);
    }
    not_removed += services::begin_removal(&registered.services);
    if registered.may_have_vip_routing {
        not_removed += remove_vip_routing();
    }
    not_removed += services::finish_removal(&registered.services);
    if not_removed == 0 {
        remove_egress_filters(&registered, &mut routes);
    }
    if let Some(agent) = agent_process {
        // The agent's sockets may still be closing. Wait for its exit, so that the next agent, which waits for this
        // guard, finds the ports free.
        agent.wait_for_exit().map_err(GuardFault::Wait)?;
    }
    if not_removed == 0 { Ok(()) } else { Err(GuardFault::Left(not_removed)) }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AgentExit {
    /// The agent shut down on purpose and cleaned up.
    Clean,
    Died,
}

/// The state that the agent has registered with the guard.
#[derive(Debug, Default, PartialEq, Eq)]
struct RegisteredState {
    credentials: Option<Credentials>,
    voter_addresses: BTreeSet<SocketAddr>,
    vips: BTreeSet<Vip>,
    /// Keyed by VIP group name and unicast destination (`None` for multicast).
    priority_zero_adverts: BTreeMap<(String, Option<IpAddr>), Goodbye>,
    services: BTreeMap<ServiceKey, Removal>,
    filtered_interfaces: BTreeSet<u32>,
    may_have_vip_routing: bool,
}

impl RegisteredState {
    /// Whether a VIP's interface has no egress filter, so that the kernel would answer for it without the agent.
    fn has_unfiltered_vip(&self) -> bool {
        self.vips.iter().any(|vip| !self.filtered_interfaces.contains(&vip.ifindex))
    }
}

#[derive(Debug, Default)]
struct AgentWatcher {
    registered: RegisteredState,
    agent_process: Option<AgentProcess>,
    has_killed_agent: bool,
    hang_detector: HangDetector,
    /// The start of a line whose newline has not been read yet.
    partial_line: Vec<u8>,
    /// The directory of the agent's liveness lock.
    run_dir: Option<PathBuf>,
    /// Becomes readable when the agent's liveness lock is released, which happens before its process has fully exited.
    liveness_stream: Option<UnixStream>,
}

impl AgentWatcher {
    /// Waits until the agent dies or reports a clean shutdown, and kills it if it hangs.
    ///
    /// EOF on the pipe does not prove a crash, because a live agent also closes the pipe when it replaces its guard. So
    /// this waits for the process to exit or to lose its liveness lock. There is no timeout: an unkillable agent that
    /// is blocked on a device may still act in the kernel, so the voters must not be told that it has stopped.
    fn wait_for_agent_exit(
        &mut self,
        pipe: &mut (impl Read + AsFd),
        page: &SharedMemory,
        routes: &mut RouteSocket,
    ) -> Result<AgentExit, GuardFault> {
        let mut pipe_closed = false;
        let mut next_check_at: Option<Mono> = None;
        loop {
            let checks_for_hang =
                page.is_holding() && self.agent_process.is_some() && !self.has_killed_agent;
            let interval = page
                .lease_duration()
                .filter(|_| checks_for_hang)
                .map(|lease| self.hang_timeout(lease) / CHECKS_UNTIL_HUNG);
            // A shortened interval takes effect immediately.
            next_check_at = interval.map(|interval| {
                let next = raw_now().after(interval);
                next_check_at.map_or(next, |at| at.min(next))
            });
            let (mut readable, mut agent_died) = (false, false);
            {
                let mut fds = Vec::with_capacity(3);
                if !pipe_closed {
                    fds.push(PollFd::new(pipe.as_fd(), PollFlags::POLLIN));
                }
                fds.extend(self.death_fds().map(|fd| PollFd::new(fd, PollFlags::POLLIN)));
                poll::until(&mut fds, next_check_at).map_err(GuardFault::Wait)?;
                let ready = |fd: Option<&PollFd<'_>>| fd.is_some_and(|fd| fd.any() == Some(true));
                let mut fds = fds.iter();
                if !pipe_closed {
                    readable = ready(fds.next());
                }
                agent_died |= fds.any(|fd| ready(Some(fd)));
            }
            if readable {
                match self.read_lines(pipe) {
                    Some(AgentExit::Clean) => return Ok(AgentExit::Clean),
                    Some(AgentExit::Died) => pipe_closed = true,
                    None => {}
                }
            }
            if agent_died {
                // Drain the agent's last lines. Do not wait for EOF, which may come much later.
                while !pipe_closed && is_readable(pipe)? {
                    match self.read_lines(pipe) {
                        Some(AgentExit::Clean) => return Ok(AgentExit::Clean),
                        Some(AgentExit::Died) => pipe_closed = true,
                        None => {}
                    }
                }
                return Ok(AgentExit::Died);
            }
            if pipe_closed && self.agent_process.as_ref().and_then(AgentProcess::exit_fd).is_none()
            {
                // Without a pidfd, this may be the only sign, because waiting for the liveness lock can fail.
                return Ok(AgentExit::Died);
            }
            if next_check_at.is_some_and(|at| at <= raw_now()) {
                next_check_at = None;
                if self.hang_detector.check_for_hang(page) {
                    self.kill_hung_agent(routes);
                }
            }
        }
    }

    /// Returns the file descriptors that become readable when the agent dies.
    fn death_fds(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        let exit_fd = self.agent_process.as_ref().and_then(AgentProcess::exit_fd);
        exit_fd.into_iter().chain(self.liveness_stream.as_ref().map(AsFd::as_fd))
    }

    /// Returns how long the lease thread may stall before the agent is killed. If a VIP has no egress filter, the
    /// kernel keeps answering ARP for it, so the limit is `lease`. Otherwise a stalled agent emits nothing after its
    /// lease expires, and the limit is at least one second, to distinguish a hang from CPU starvation.
    fn hang_timeout(&self, lease: Duration) -> Duration {
        /// Hang timeout if the egress filter protects all VIPs. It exceeds scheduling delays at nice -20.
        const MIN_FENCED_HANG_TIMEOUT: Duration = Duration::from_secs(1);
        if self.registered.has_unfiltered_vip() {
            lease
        } else {
            lease.max(MIN_FENCED_HANG_TIMEOUT)
        }
    }

    /// Kills a hung agent and removes its addresses immediately, before the voters' promises expire. They are removed
    /// again after it has exited, because a pending system call may still add them.
    fn kill_hung_agent(&mut self, routes: &mut RouteSocket) {
        let Some(agent) = &self.agent_process else { return };
        tracing::error!(
            answers_without_it = self.registered.has_unfiltered_vip(),
            "the agent holds the VIPs and its lease thread is stalled; killing the agent"
        );
        if let Err(error) = agent.kill() {
            tracing::error!(%error, "cannot kill the agent");
        }
        self.has_killed_agent = true;
        remove_vips(&self.registered, routes);
    }

    /// Reads the pipe and applies all complete lines. Returns `Died` at EOF or on an error, `Clean` after `Done`.
    fn read_lines(&mut self, pipe: &mut impl Read) -> Option<AgentExit> {
        let mut buffer = [0; 4096];
        let length = match pipe.read(&mut buffer) {
            Ok(0) => return Some(AgentExit::Died),
            Ok(length) => length,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return None,
            Err(error) => {
                tracing::warn!(%error, "cannot read from the agent");
                return Some(AgentExit::Died);
            }
        };
        self.partial_line.extend_from_slice(&buffer[..length]);
        while let Some(end) = self.partial_line.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = self.partial_line.drain(..=end).collect();
            let text = std::str::from_utf8(&line[..end]).unwrap_or_default();
            match text.parse() {
                Ok(Line::Done) => return Some(AgentExit::Clean),
                Ok(line) => self.apply_line(line),
                Err(_) => {
                    tracing::warn!("the guard process received an invalid message");
                }
            }
        }
        None
    }

    fn apply_line(&mut self, line: Line) {
        let registered = &mut self.registered;
        match line {
            Line::Agent(pid) => self.agent_process = AgentProcess::open(pid),
            Line::Lease(credentials) => {
                if credentials.realtime {
                    request_realtime_priority();
                }
                if let (None, Some(run_dir)) = (&self.liveness_stream, &self.run_dir) {
                    self.liveness_stream =
                        spawn_liveness_watcher(run_dir.clone(), credentials.realtime);
                }
                registered.credentials = Some(credentials);
            }
            Line::Peer(address) => {
                registered.voter_addresses.insert(address);
            }
            Line::Unpeer(address) => {
                registered.voter_addresses.remove(&address);
            }
            Line::Hold(vip) => {
                registered.vips.insert(vip);
            }
            Line::Drop(vip) => {
                registered.vips.remove(&vip);
            }
            Line::Gate(ifindex) => {
                registered.filtered_interfaces.insert(ifindex);
            }
            Line::Ungate(ifindex) => {
                registered.filtered_interfaces.remove(&ifindex);
            }
            Line::Goodbye(advert) => {
                registered.priority_zero_adverts.insert((advert.group.clone(), advert.to), advert);
            }
            Line::Quiet(group) => {
                registered.priority_zero_adverts.retain(|(name, _), _| *name != group);
            }
            Line::Serve(key) => {
                registered.services.insert(key, Removal::AtOnce);
            }
            Line::HandOver(key) => {
                registered.services.insert(key, Removal::AfterHandover);
            }
            Line::HandOverKnown(key) => {
                registered.services.insert(key, Removal::AfterKnownConnections);
            }
            Line::Unserve(key) => {
                registered.services.remove(&key);
            }
            Line::Routing => registered.may_have_vip_routing = true,
            // `Watch` only needs to wake the loop, and the caller handles `Done`.
            Line::Watch | Line::Done => {}
        }
    }
}

fn is_readable(pipe: &impl AsFd) -> Result<bool, GuardFault> {
    let mut fds = [PollFd::new(pipe.as_fd(), PollFlags::POLLIN)];
    poll::until(&mut fds, Some(raw_now())).map(|ready| ready > 0).map_err(GuardFault::Wait)
}

/// Starts a thread that waits for the agent's liveness lock, and returns a stream that reaches EOF when the agent dies.
/// On failure, the guard relies on the pidfd alone.
fn spawn_liveness_watcher(run_dir: PathBuf, realtime: bool) -> Option<UnixStream> {
    let (reader, writer) = UnixStream::pair()
        .map_err(|error| tracing::warn!(%error, "the guard process cannot watch the agent's lock file; it detects a crash only once the agent process has fully exited"))
        .ok()?;
    let wait = move || {
        if realtime {
            request_realtime_priority();
        }
        match wait_for_liveness_lock(&run_dir) {
            // Keep the lock until this process exits.
            Ok(lock_file) => std::mem::forget(lock_file),
            Err(error) => {
                tracing::warn!(%error, "the guard process cannot watch the agent's lock file; it detects a crash only once the agent process has fully exited");
                // Leak the writer, because closing it would signal that the agent has died.
                std::mem::forget(writer);
                return;
            }
        }
        drop(writer);
    };
    match std::thread::Builder::new().name("life".to_owned()).spawn(wait) {
        Ok(_) => Some(reader),
        Err(error) => {
            tracing::warn!(%error, "the guard process cannot watch the agent's lock file; it detects a crash only once the agent process has fully exited");
            None
        }
    }
}

/// Requests the lease thread's real-time priority, so that the guard can detect a hang under CPU load.
fn request_realtime_priority() {
    const REALTIME_PRIORITY: i32 = 10;
    /// Higher than the lease thread's limit, because removing a large IPVS table takes more CPU time.
    const CPU_LIMIT: Duration = Duration::from_secs(5);

    if let Err(error) = set_real_time_priority(REALTIME_PRIORITY, CPU_LIMIT, CPU_LIMIT) {
        tracing::warn!(%error, "cannot set real-time priority for the guard process");
    }
    if let Err(error) = lock_memory() {
        tracing::warn!(%error, "cannot lock the guard process's memory; it may be swapped out");
    }
}

/// Removes the registered VIPs, because they attract traffic. Returns how many could not be removed.
fn remove_vips(registered: &RegisteredState, routes: &mut RouteSocket) -> usize {
    let mut not_removed = 0;
    for &Vip { ifindex, address } in &registered.vips {
        let mut prepared = PreparedAddress::new(ifindex, address, Duration::from_secs(1));
        if let Err(error) = routes.release(&mut prepared) {
            not_removed += 1;
            tracing::error!(%address, ifindex, %error, "the guard could not remove a VIP");
        }
    }
    let ipv4 = registered.vips.iter().filter(|vip| vip.address.is_ipv4());
    for ifindex in ipv4.map(|vip| vip.ifindex).collect::<BTreeSet<_>>() {
        let is_registered = |address| registered.vips.contains(&Vip { ifindex, address });
        if let Err(error) = routes.release_prefixed(ifindex, is_registered) {
            not_removed += 1;
            tracing::error!(ifindex, %error, "the guard could not remove the VIPs that have a prefix");
        }
    }
    not_removed
}

/// Removes the egress filters once there is nothing left to fence, so that a VIP that an operator adds manually works.
fn remove_egress_filters(registered: &RegisteredState, routes: &mut RouteSocket) {
    for &ifindex in &registered.filtered_interfaces {
        if let Err(error) = Program::detach(routes, ifindex) {
            tracing::error!(ifindex, %error, "the guard could not remove an eBPF filter");
        }
    }
}

/// Sends priority-0 adverts, so that VRRP backups outside the fleet can take over immediately.
fn send_priority_zero_adverts(registered: &RegisteredState) {
    for Goodbye { group, interface, ifindex, source, to, advert } in
        registered.priority_zero_adverts.values()
    {
        let socket = AnyVrrpSocket::open(interface, *ifindex, *source);
        match socket.map(|socket| socket.send(advert, *to)) {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::debug!(vip = group, %error, "cannot send the priority-0 VRRP advert");
            }
            Err(error) => {
                tracing::debug!(vip = group, error = %chain(&error), "cannot send the priority-0 VRRP advert");
            }
        }
    }
}

/// Sends RELINQUISH to the voters, which cancels their promises to the dead agent. It cannot affect a tenure that has
/// ended, or one of a restarted agent, which always leads a later term.
fn send_relinquish(registered: &RegisteredState, page: &SharedMemory) {
    let (Some(credentials), Some((term, last_seq))) = (&registered.credentials, page.tenure())
    else {
        return;
    };
    let Credentials { own, fleet, key, .. } = credentials;
    // The incarnation is informational, for reading packet captures.
    let incarnation = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, nanos);
    let authenticator = Authenticator::new(fleet, *own, incarnation, std::slice::from_ref(key));
    let message = Message::Relinquish {
        group: 0,
        epoch: term,
        term,
        last_seq,
        successor: None,
        by: RelinquishSender::Guard,
    };
    let mut buffer = [0; MAX_LEN];
    let Some(length) = authenticator.write_lease_message(&message, &mut buffer) else { return };
    let v4 = bind_with_priority((Ipv4Addr::UNSPECIFIED, 0).into());
    let v6 = bind_with_priority((Ipv6Addr::UNSPECIFIED, 0).into());
    for attempt in 0..RELINQUISH_SEND_COUNT {
        if attempt > 0 {
            std::thread::sleep(RELINQUISH_INTERVAL);
        }
        for peer in &registered.voter_addresses {
            let socket = if peer.is_ipv4() { &v4 } else { &v6 };
            let sent = match socket {
                Ok(socket) => socket.send_to(&buffer[..length], peer).map(drop),
                Err(error) => Err(error.kind().into()),
            };
            if let Err(error) = sent {
                tracing::debug!(%peer, %error, "cannot notify a voter that the lease is released");
            }
        }
    }
    tracing::warn!(
        term,
        last_seq,
        voters = registered.voter_addresses.len(),
        "released the lease of the crashed agent"
    );
}

/// Removes the VIP groups' routes, rules and devices. Returns how many could not be removed.
fn remove_vip_routing() -> usize {
    let errors = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(lvsmesh_kernel::routing::withdraw()),
        Err(error) => vec![error.to_string()],
    };
    for error in &errors {
        tracing::error!(error, "the guard could not remove a route, rule or device");
    }
    errors.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vip_with_last_octet(last: u8) -> Vip {
        Vip { ifindex: 3, address: IpAddr::from([192, 0, 2, last]) }
    }

    /// Feeds `text` to a watcher in pieces of five bytes. Returns the registered state and the agent's exit.
    fn read_in_pieces(text: &str) -> (RegisteredState, Option<AgentExit>) {
        struct Pieces<'a>(&'a [u8]);
        impl Read for Pieces<'_> {
            fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
                let length = buffer.len().min(5);
                self.0.read(&mut buffer[..length])
            }
        }
        let mut watcher = AgentWatcher::default();
        let mut pipe = Pieces(text.as_bytes());
        let outcome = loop {
            if let Some(outcome) = watcher.read_lines(&mut pipe) {
                break outcome;
            }
        };
        (watcher.registered, Some(outcome))
    }

    #[test]
    fn hang_timeout_is_at_least_one_second_unless_a_vip_has_no_egress_filter() {
        let (lease, longer) = (Duration::from_millis(44), Duration::from_millis(1790));
        let mut watcher = AgentWatcher::default();
        assert_eq!(watcher.hang_timeout(lease), Duration::from_secs(1));
        assert_eq!(watcher.hang_timeout(longer), longer);
        watcher.registered.vips.insert(vip_with_last_octet(1));
        assert_eq!(watcher.hang_timeout(lease), lease);
        watcher.apply_line(Line::Gate(3));
        assert_eq!(watcher.hang_timeout(lease), Duration::from_secs(1), "the gate is silent");
        watcher.registered.vips.insert(Vip { ifindex: 4, ..vip_with_last_octet(2) });
        assert_eq!(watcher.hang_timeout(lease), lease, "on the other interface it answers");
        watcher.apply_line(Line::Gate(4));
        watcher.apply_line(Line::Ungate(3));
        assert_eq!(watcher.hang_timeout(lease), lease);
    }

    #[test]
    fn registered_state_reflects_all_additions_and_removals() {
        let (registered, outcome) = read_in_pieces(
            "hold 3 192.0.2.1\nhold 3 192.0.2.2\nserve mark 4 7\ndrop 3 192.0.2.1\nserve mark 4 8\nunserve mark 4 7\n\
             peer 192.0.2.9:7401\npeer 192.0.2.8:7401\nunpeer 192.0.2.9:7401\n\
             goodbye a eth0 3 192.0.2.3 all 21\ngoodbye b eth0 3 192.0.2.3 all 22\n\
             goodbye a eth0 3 192.0.2.3 192.0.2.4 23\nquiet a\n\
             goodbye c eth0 3 192.0.2.3 192.0.2.4 24\ngoodbye c eth0 3 192.0.2.3 192.0.2.5 25\nwatch\n",
        );
        assert_eq!(outcome, Some(AgentExit::Died));
        assert_eq!(registered.vips, BTreeSet::from([vip_with_last_octet(2)]));
        assert_eq!(
            registered.services,
            BTreeMap::from([(ServiceKey::Mark { ipv6: false, mark: 8 }, Removal::AtOnce)])
        );
        assert_eq!(registered.voter_addresses, BTreeSet::from(["192.0.2.8:7401".parse().unwrap()]));
        let adverts: Vec<_> =
            registered.priority_zero_adverts.values().map(|goodbye| &goodbye.advert[..]).collect();
        assert_eq!(adverts, [[0x22], [0x24], [0x25]], "one group each, or to each router");
    }

    #[test]
    fn end_of_the_pipe_is_a_death_without_a_pidfd_although_the_liveness_lock_is_silent() {
        let (sender, receiver) = std::sync::mpsc::channel();
        // A watcher that misses the death waits for ever.
        std::thread::spawn(move || {
            let run_dir = tempfile::tempdir().unwrap();
            let page = SharedMemory::create(run_dir.path()).unwrap();
            let (liveness_stream, _lock_watcher) = UnixStream::pair().unwrap();
            let mut watcher = AgentWatcher {
                agent_process: Some(AgentProcess::parent_without_pidfd()),
                liveness_stream: Some(liveness_stream),
                ..AgentWatcher::default()
            };
            let (mut pipe, agent_end) = io::pipe().unwrap();
            drop(agent_end);
            let mut routes = RouteSocket::open().unwrap();
            sender.send(watcher.wait_for_agent_exit(&mut pipe, &page, &mut routes).unwrap())
        });
        assert_eq!(receiver.recv_timeout(Duration::from_secs(30)), Ok(AgentExit::Died));
    }

    #[test]
    fn done_message_from_agent_counts_as_clean_exit() {
        assert_eq!(read_in_pieces("hold 3 192.0.2.1\ndone\n").1, Some(AgentExit::Clean));
    }

    #[test]
    fn guard_skips_invalid_and_incomplete_protocol_lines() {
        let (registered, _) =
            read_in_pieces("hold 3 192.0.2.1\nfly\n\nhold 3 192.0.2.2\nhold 3 192.0");
        assert_eq!(
            registered.vips,
            BTreeSet::from([vip_with_last_octet(1), vip_with_last_octet(2)])
        );
    }
}
