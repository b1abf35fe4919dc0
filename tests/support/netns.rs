//! Anonymous network namespaces. Each lives as long as its descriptor, so a crashed test leaves nothing behind.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::process::{Child, Command};
use std::sync::Arc;
use std::thread::JoinHandle;

use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// A network namespace.
#[derive(Clone, Debug)]
pub struct Namespace {
    file: Arc<File>,
    inode: u64,
}

impl Namespace {
    /// Creates a namespace that has only `lo`, which is down. Needs CAP_SYS_ADMIN.
    pub fn new() -> io::Result<Self> {
        // unshare moves only the calling thread. That thread exits here, and the descriptor keeps the namespace alive.
        let file = std::thread::spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET)?;
            File::open("/proc/thread-self/ns/net")
        })
        .join()
        .map_err(|_| io::Error::other("the thread that makes a namespace panicked"))??;
        let inode = file.metadata()?.ino();
        Ok(Self { file: Arc::new(file), inode })
    }

    fn enter(&self) {
        setns(&*self.file, CloneFlags::CLONE_NEWNET)
            .expect("root may enter a network namespace that it made");
    }

    /// Calls `work` with the namespace's file descriptor, for requests that identify a namespace by descriptor.
    pub fn with_descriptor<T>(&self, work: impl FnOnce(&File) -> T) -> T {
        work(&self.file)
    }

    /// Runs `work` on a thread in this namespace and returns its result. A panic propagates to the caller.
    pub fn run_inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let result = std::thread::scope(|scope| {
            scope
                .spawn(|| {
                    self.enter();
                    work()
                })
                .join()
        });
        result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Spawns a thread in this namespace.
    pub fn spawn_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<T> {
        let namespace = self.clone();
        std::thread::spawn(move || {
            namespace.enter();
            work()
        })
    }

    /// Spawns a process in this namespace.
    pub fn spawn_process(&self, command: &mut Command) -> io::Result<Child> {
        // A child starts in the namespace of the thread that forks it.
        self.run_inside(|| command.spawn())
    }

    /// Returns the processes in this namespace, excluding the test process itself.
    #[must_use]
    pub fn processes(&self) -> Vec<Pid> {
        let Ok(entries) = std::fs::read_dir("/proc") else { return Vec::new() };
        entries
            .filter_map(Result::ok)
            .filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok())
            .filter(|pid| {
                std::fs::metadata(format!("/proc/{pid}/ns/net"))
                    .is_ok_and(|file| file.ino() == self.inode)
            })
            .map(Pid::from_raw)
            .filter(|pid| *pid != nix::unistd::getpid())
            .collect()
    }

    /// Kills all processes in this namespace, and repeats until none is left.
    pub fn kill_processes(&self) {
        for _ in 0..50 {
            let pids = self.processes();
            if pids.is_empty() {
                return;
            }
            for pid in pids {
                // The process may have exited since it was listed.
                let _gone = kill(pid, Signal::SIGKILL);
            }
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
    }
}

/// Whether the process runs as root, which is required to create namespaces.
#[must_use]
pub fn is_root() -> bool {
    nix::unistd::geteuid().is_root()
}
