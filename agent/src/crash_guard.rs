//! The guard: a separate process that cleans up after a crashed agent, kills a hung one, and cancels the voters'
//! promises so that a successor can be elected.
//!
//! The agent registers kernel state with the guard over a pipe *before* creating it. Values that change with every HOLD
//! are in shared memory.
//!
//! If a holder's lease thread has not looped for one lease duration, its lease has expired, and the guard kills the
//! agent: immediately if the kernel would keep answering for a VIP, otherwise after a second. The guard waits without a
//! timeout until the agent's last thread has ended. It then removes the VIPs, sends priority-0 adverts and RELINQUISH,
//! removes the VIPs' IPVS services on a node with both roles, and exits.
//!
//! No message from the guard can make a node the holder (`docs/adr/0006-fences.md`). The guard never restarts the
//! agent.

mod agent_process;
mod liveness_lock;
mod process;
mod protocol;
mod services;
mod shared_memory;

pub use process::main;
pub use protocol::{Credentials, Vip};
pub(crate) use protocol::{Goodbye, Line};
pub(crate) use shared_memory::SharedMemory;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lvsmesh_core::kernel_diff::ServiceKey;
use lvsmesh_core::kernel_target::HandedOverServices;

/// The agent's handle to its guard process: the pipe, and a copy of everything registered over it.
///
/// Cheap to clone. Writes are a few bytes and never block: a full pipe counts as a dead guard.
#[derive(Clone, Debug)]
pub struct Guard {
    state: Arc<Mutex<GuardState>>,
    shared_memory: SharedMemory,
}

#[derive(Debug)]
struct GuardState {
    run_dir: PathBuf,
    executable: PathBuf,
    process: Option<(Child, ChildStdin)>,
    credentials: Option<Credentials>,
    voter_addresses: BTreeSet<SocketAddr>,
    hang_detection_started: bool,
    may_have_vip_routing: bool,
    priority_zero_adverts: BTreeMap<String, Vec<Goodbye>>,
    vips: BTreeSet<Vip>,
    /// The line that has registered each service.
    services: BTreeMap<ServiceKey, Line>,
    filtered_interfaces: BTreeSet<u32>,
    /// Holds the liveness lock; see [`liveness_lock::acquire_liveness_lock`].
    _liveness_lock: File,
}

impl Guard {
    /// Starts a guard process, which takes its lock in `run_dir` and monitors this process.
    ///
    /// `executable` is run with the arguments `guard RUN_DIR`; the agent passes its own executable.
    ///
    /// # Errors
    ///
    /// If the shared memory cannot be created, the liveness lock cannot be taken, or the process cannot be started.
    pub fn start(executable: PathBuf, run_dir: PathBuf) -> io::Result<Self> {
        let shared_memory = SharedMemory::create(&run_dir)?;
        let liveness_file = liveness_lock::acquire_liveness_lock(&run_dir)?;
        let mut state = GuardState {
            _liveness_lock: liveness_file,
            run_dir,
            executable,
            process: None,
            credentials: None,
            voter_addresses: BTreeSet::new(),
            hang_detection_started: false,
            may_have_vip_routing: false,
            priority_zero_adverts: BTreeMap::new(),
            vips: BTreeSet::new(),
            services: BTreeMap::new(),
            filtered_interfaces: BTreeSet::new(),
        };
        state.spawn_process()?;
        Ok(Self { state: Arc::new(Mutex::new(state)), shared_memory })
    }

    /// Returns the memory page that is shared with the guard.
    #[must_use]
    pub fn page(&self) -> SharedMemory {
        self.shared_memory
    }

    /// Gives the guard the credentials that it needs to send RELINQUISH for this node.
    pub(crate) fn set_credentials(&self, credentials: Credentials) {
        let mut state = self.lock_state();
        state.send_line(Line::Lease(credentials.clone()));
        state.credentials = Some(credentials);
    }

    /// Sets the addresses of the voters' lease sockets, to which the guard sends RELINQUISH if the agent dies.
    pub(crate) fn set_voter_addresses(&self, peers: BTreeSet<SocketAddr>) {
        let mut state = self.lock_state();
        for removed in state.voter_addresses.difference(&peers).copied().collect::<Vec<_>>() {
            state.send_line(Line::Unpeer(removed));
        }
        for added in peers.difference(&state.voter_addresses).copied().collect::<Vec<_>>() {
            state.send_line(Line::Peer(added));
        }
        state.voter_addresses = peers;
    }

    /// Makes the guard start checking whether the lease thread hangs. Call it after [`SharedMemory::set_holding`].
    pub(crate) fn start_hang_detection(&self) {
        let mut state = self.lock_state();
        state.hang_detection_started = true;
        state.send_line(Line::Watch);
    }

    /// Registers that VIP groups may have routes, rules or devices, which the guard removes if the agent dies.
    pub(crate) fn register_vip_routing(&self) {
        let mut state = self.lock_state();
        if !std::mem::replace(&mut state.may_have_vip_routing, true) {
            state.send_line(Line::Routing);
        }
    }

    /// Sets the priority-0 adverts that the guard sends for a claimed group if the agent dies.
    pub(crate) fn register_priority_zero_adverts(&self, group: &str, adverts: Vec<Goodbye>) {
        self.unregister_priority_zero_adverts(group);
        let mut state = self.lock_state();
        for advert in &adverts {
            state.send_line(Line::Goodbye(advert.clone()));
        }
        state.priority_zero_adverts.insert(group.to_owned(), adverts);
    }

    /// Unregisters the priority-0 adverts of a group that is no longer advertised.
    pub(crate) fn unregister_priority_zero_adverts(&self, group: &str) {
        let mut state = self.lock_state();
        if state.priority_zero_adverts.remove(group).is_some() {
            state.send_line(Line::Quiet(group.to_owned()));
        }
    }

    /// Registers VIPs that the guard removes from their interfaces if the agent dies.
    pub(crate) fn register_vips(&self, vips: impl IntoIterator<Item = Vip>) {
        let mut state = self.lock_state();
        for vip in vips {
            if state.vips.insert(vip) {
                state.send_line(Line::Hold(vip));
            }
        }
    }

    /// Unregisters VIPs that the agent has removed from their interfaces.
    pub(crate) fn unregister_vips(&self, vips: impl IntoIterator<Item = Vip>) {
        let mut state = self.lock_state();
        for vip in vips {
            if state.vips.remove(&vip) {
                state.send_line(Line::Drop(vip));
            }
        }
    }

    /// Registers that the egress filter protects this interface.
    pub(crate) fn register_filtered_interface(&self, ifindex: u32) {
        let mut state = self.lock_state();
        if state.filtered_interfaces.insert(ifindex) {
            state.send_line(Line::Gate(ifindex));
        }
    }

    /// Registers that the egress filter no longer protects this interface.
    pub(crate) fn unregister_filtered_interface(&self, ifindex: u32) {
        let mut state = self.lock_state();
        if state.filtered_interfaces.remove(&ifindex) {
            state.send_line(Line::Ungate(ifindex));
        }
    }

    /// Sets the IPVS services to remove if the agent dies: those of held VIPs on a director that is also a real server.
    /// Those that are also in `handed_over` are removed only after the successor has had time to take over.
    pub(crate) fn set_services_to_remove(
        &self,
        services: &BTreeSet<ServiceKey>,
        handed_over: &HandedOverServices,
    ) {
        let mut state = self.lock_state();
        let mut previous = std::mem::take(&mut state.services);
        for &key in services {
            let line = if handed_over.unchanged.contains(&key) {
                Line::HandOver(key)
            } else if handed_over.for_known_connections.contains(&key) {
                Line::HandOverKnown(key)
            } else {
                Line::Serve(key)
            };
            if previous.remove(&key).as_ref() != Some(&line) {
                state.send_line(line.clone());
            }
            state.services.insert(key, line);
        }
        for key in previous.into_keys() {
            state.send_line(Line::Unserve(key));
        }
    }

    /// Restarts the guard if it has died, and sends it the complete state.
    ///
    /// # Errors
    ///
    /// If the process cannot be started; the next call tries again.
    pub(crate) fn restart_if_dead(&self) -> io::Result<()> {
        let mut state = self.lock_state();
        if let Some((child, _)) = &mut state.process {
            let Some(status) = child.try_wait()? else { return Ok(()) };
            tracing::warn!(%status, "the guard process died; restarting it");
        }
        state.spawn_process()
    }

    /// Makes the guard exit without cleaning up, and waits for it. The agent must have released everything.
    pub fn shut_down(&self) {
        let mut state = self.lock_state();
        state.send_line(Line::Done);
        if let Some((mut child, pipe)) = state.process.take() {
            drop(pipe);
            if let Err(error) = child.wait() {
                tracing::warn!(%error, "cannot wait for the guard process");
            }
        }
    }

    fn lock_state(&self) -> MutexGuard<'_, GuardState> {
        // Poisoning is safe to ignore: a panic can at worst cause a repeated line, which is harmless.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl GuardState {
    fn spawn_process(&mut self) -> io::Result<()> {
        self.process = None;
        let mut child = Command::new(&self.executable)
            .arg("guard")
            .arg(&self.run_dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            // Use a separate process group, so that ^C or a signal to the agent's group does not reach the guard.
            .process_group(0)
            .spawn()?;
        let pipe = child.stdin.take().expect("it was asked for");
        set_nonblocking(&pipe)?;
        enlarge_pipe(&pipe);
        self.process = Some((child, pipe));
        self.send_line(Line::Agent(std::process::id()));
        if let Some(credentials) = self.credentials.clone() {
            self.send_line(Line::Lease(credentials));
        }
        for peer in self.voter_addresses.clone() {
            self.send_line(Line::Peer(peer));
        }
        for ifindex in self.filtered_interfaces.clone() {
            self.send_line(Line::Gate(ifindex));
        }
        for vip in self.vips.clone() {
            self.send_line(Line::Hold(vip));
        }
        for advert in self.priority_zero_adverts.clone().into_values().flatten() {
            self.send_line(Line::Goodbye(advert));
        }
        if self.may_have_vip_routing {
            self.send_line(Line::Routing);
        }
        if self.hang_detection_started {
            self.send_line(Line::Watch);
        }
        for line in self.services.clone().into_values() {
            self.send_line(line);
        }
        Ok(())
    }

    /// Writes one line to the guard. The write is atomic (pipe(7)), because even the longest line, an advert of 89 IPv6
    /// addresses in hexadecimal, is below `PIPE_BUF`.
    fn send_line(&mut self, line: Line) {
        let Some((child, pipe)) = &mut self.process else { return };
        if let Err(error) = pipe.write_all(format!("{line}\n").as_bytes()) {
            tracing::warn!(%error, "the guard process is unresponsive; replacing it");
            // A guard that stops reading has stale state. `restart_if_dead` starts a new one.
            if let Err(error) = child.kill() {
                tracing::debug!(%error, "cannot kill the guard process");
            }
        }
    }
}

fn set_nonblocking(pipe: &ChildStdin) -> io::Result<()> {
    use nix::fcntl::{FcntlArg, OFlag, fcntl};

    let flags = OFlag::from_bits_retain(fcntl(pipe, FcntlArg::F_GETFL)?);
    fcntl(pipe, FcntlArg::F_SETFL(flags | OFlag::O_NONBLOCK))?;
    Ok(())
}

/// Enlarges the pipe to fit all services of a large IPVS table (about 30 bytes each), because a full pipe counts as a
/// dead guard. Any process may request 1 MiB (`/proc/sys/fs/pipe-max-size`, pipe(7)).
fn enlarge_pipe(pipe: &ChildStdin) {
    use nix::fcntl::{FcntlArg, fcntl};

    const PIPE_CAPACITY: i32 = 1 << 20;
    if let Err(error) = fcntl(pipe, FcntlArg::F_SETPIPE_SZ(PIPE_CAPACITY)) {
        tracing::debug!(%error, "cannot enlarge the pipe to the guard process");
    }
}

/// Blocks until the guard of a previous agent can no longer change kernel state.
///
/// # Errors
///
/// If the lock file cannot be opened, or the old guard still holds the lock after `timeout` (kind `TimedOut`).
pub(crate) fn wait_for_previous_guard(run_dir: &Path, timeout: Duration) -> io::Result<()> {
    liveness_lock::acquire_guard_lock(run_dir, timeout).map(drop)
}
