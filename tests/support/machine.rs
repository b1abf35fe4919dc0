//! Bootable machines: a Debian container with its own systemd, packages and files, in a lab's network namespace.
//!
//! `systemd-nspawn` boots an overlay of a Debian root directory, which is not modified. That directory is the host's
//! root or a fresh installation. Tests run shell commands on the machine.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::lab::Lab;
use crate::process::{Process, binary_path};
use crate::timing::poll_until;

/// Shell script that boots a container. Its arguments are the machine's name, the directory for its files, the Debian
/// root (the overlay's lower layer), and its cgroups.
const BOOT_SCRIPT: &str = r#"
name=$0 own=$1 lower=$2; shift 2
for group; do echo $$ >"$group/cgroup.procs"; done
# Machines of other tests may have the same name.
mkdir -p /run/systemd/nspawn
mount -t tmpfs tmpfs /run/systemd/nspawn
# After a reboot it has what was on its disk.
[ ! -d "$own/upper" ] && new=yes || new=
mkdir -p "$own"/{upper,work,root}
mount -t overlay overlay -o "lowerdir=$lower,upperdir=$own/upper,workdir=$own/work" "$own/root"
cd "$own/root"
if [ "$new" ]; then
# Nothing that somebody has set up on the machine below is started, mounted or forbidden on this one.
rm -rf etc/systemd/system etc/rc?.d etc/fstab usr/sbin/policy-rc.d etc/dpkg/dpkg.cfg.d/docker etc/lvsmesh var/lib/lvsmesh
# The index of all manual pages takes longer than everything else that a package brings.
rm -f var/lib/man-db/auto-update
# These machines reach no mirror, and apt would read its lists for seconds each time.
rm -rf var/lib/apt/lists/* var/cache/apt/*.bin
mkdir -p etc/systemd/system
echo "$name" >etc/hostname
fi
export SYSTEMD_NSPAWN_API_VFS_WRITABLE=network
# As Debian boots, also on a host with both kinds of hierarchy. runc needs it.
! grep -q ' cgroup2 ' /proc/self/mounts || export SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1
exec systemd-nspawn --quiet --register=no --keep-unit --link-journal=no --resolv-conf=off --timezone=off --machine="$name" --directory="$own/root" \
  --network-namespace-path=/proc/self/ns/net --capability=all --system-call-filter='bpf @resources' --boot
"#;

/// A running container, which is killed on drop.
#[derive(Debug)]
pub struct Machine {
    name: String,
    container: Process,
    init_pid: Pid,
    cgroups: Vec<PathBuf>,
}

impl Machine {
    /// Boots the Debian in `root` on the lab node `name`. Panics if it does not come up.
    #[must_use]
    pub fn boot(lab: &Lab, name: &str, root: &Path) -> Self {
        let cgroups = create_cgroups(name);
        let mut command = Command::new("unshare");
        command.args(["--mount", "--propagation", "private", "bash", "-euc", BOOT_SCRIPT, name]);
        command.arg(lab.run_directory(name)).arg(root).args(&cgroups);
        let log = lab.directory(name).join("console.log");
        let container = Process::start(&lab.node(name).namespace, name, &mut command, &log);
        let container = container.expect("util-linux is there");
        let mut machine =
            Self { name: name.to_owned(), container, init_pid: Pid::from_raw(0), cgroups };
        let up = poll_until(Duration::from_secs(60), || {
            // The first child only prepares the container and exits.
            machine.init_pid = machine.first_child_pid()?;
            let state = machine.run("systemctl is-system-running").stdout;
            ["running", "degraded"].contains(&String::from_utf8_lossy(&state).trim()).then_some(())
        });
        assert!(up.is_some(), "{name} does not come up:\n{}", machine.container.output());
        machine
    }

    /// Shuts the machine down. [`Self::boot`] can then start it again with the same disk. Panics if the shutdown takes
    /// more than three minutes (scaled).
    pub fn shut_down(mut self) {
        self.run_ok("systemctl reboot");
        let exit_status = poll_until(Duration::from_secs(180), || self.container.try_wait());
        assert!(exit_status.is_some(), "{} does not end:\n{}", self.name, self.container.output());
    }

    fn first_child_pid(&self) -> Option<Pid> {
        let children = format!("/proc/{0}/task/{0}/children", self.container.pid());
        let children = fs::read_to_string(children).ok()?;
        children.split_whitespace().next()?.parse().map(Pid::from_raw).ok()
    }

    #[must_use]
    pub const fn init_pid(&self) -> Pid {
        self.init_pid
    }

    /// Translates a path on this machine into a path that the test can open.
    #[must_use]
    pub fn host_path(&self, path: &str) -> PathBuf {
        PathBuf::from(format!("/proc/{}/root{path}", self.init_pid))
    }

    /// Runs a shell script as root, in `/root`.
    #[must_use]
    pub fn run(&self, script: &str) -> Output {
        let mut command = Command::new("nsenter");
        command.args(["--mount", "--uts", "--ipc", "--net", "--pid", "--root"]);
        command.args(["--target", &self.init_pid.to_string()]);
        command.args(["bash", "-euc", &format!("cd /root\n{script}")]);
        command.env_clear().env("HOME", "/root").env("DEBIAN_FRONTEND", "noninteractive");
        command.env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
        command.output().expect("nsenter can be started")
    }

    /// Repeats a shell script until it succeeds. Panics after a minute (scaled).
    #[track_caller]
    pub fn retry_until_ok(&self, script: &str) {
        if poll_until(Duration::from_secs(60), || self.run(script).status.success().then_some(()))
            .is_none()
        {
            self.run_ok(&format!("lvsctl status || true\n{script}"));
        }
    }

    /// Runs a shell script and returns its standard output. Panics if any command fails.
    #[track_caller]
    pub fn run_ok(&self, script: &str) -> String {
        let Output { status, stdout, stderr } = self.run(script);
        let (out, err) = (String::from_utf8_lossy(&stdout), String::from_utf8_lossy(&stderr));
        assert!(status.success(), "on {}: {status}\n{script}\n{out}{err}", self.name);
        out.into_owned()
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.run("journalctl --no-pager --unit lvs-agent | tail -n 100");
            crate::timing::log_line(&format!(
                "{}: {}",
                self.name,
                String::from_utf8_lossy(&log.stdout)
            ));
        }
        // Killing init kills all processes in the container.
        if let Some(init) = self.first_child_pid() {
            let _gone = kill(init, Signal::SIGKILL);
        }
        let _ended = poll_until(Duration::from_secs(5), || self.container.try_wait());
        for cgroup in &self.cgroups {
            let _removed = poll_until(Duration::from_secs(2), || remove_cgroup(cgroup).ok());
        }
    }
}

/// Creates a cgroup for a machine in each hierarchy that systemd uses. Two machines in one cgroup would stop each
/// other's services.
fn create_cgroups(name: &str) -> Vec<PathBuf> {
    let mounts = fs::read_to_string("/proc/self/mounts").expect("/proc is mounted");
    let hierarchies = mounts.lines().filter_map(|line| {
        let [_, mount_point, kind, options, ..] = line.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        let systemd = options.split(',').any(|option| option == "name=systemd");
        (kind == "cgroup2" || (kind == "cgroup" && systemd)).then_some(mount_point)
    });
    static NEXT_ID: AtomicU32 = AtomicU32::new(0);
    let number = NEXT_ID.fetch_add(1, Ordering::Relaxed);
    let cgroup_name = format!("lvsmesh-{}-{number}-{name}", std::process::id());
    let cgroups: Vec<PathBuf> =
        hierarchies.map(|mount_point| Path::new(mount_point).join(&cgroup_name)).collect();
    for cgroup in &cgroups {
        fs::create_dir_all(cgroup).expect("root may make a control group");
    }
    cgroups
}

fn remove_cgroup(cgroup: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(cgroup)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            remove_cgroup(&entry.path())?;
        }
    }
    fs::remove_dir(cgroup)
}

/// Returns the path of the Debian package under test. Panics if there is none, or if it is older than `lvs-agent`.
#[must_use]
pub fn package_path() -> PathBuf {
    let agent = binary_path("lvs-agent");
    let folder = crate::process::profile_directory().with_file_name("debian");
    let modified_at = |file: &Path| fs::metadata(file).and_then(|file| file.modified()).ok();
    let files = fs::read_dir(&folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let packages = files.filter(|file| file.extension().is_some_and(|kind| kind == "deb"));
    packages
        .filter(|file| modified_at(file) >= modified_at(&agent))
        .max_by_key(|file| modified_at(file))
        .unwrap_or_else(|| {
            panic!(
                "no package of {} is in {}: run `deploy/package --profile dev`",
                agent.display(),
                folder.display()
            )
        })
}
