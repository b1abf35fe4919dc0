//! Machines that boot: a Debian with its own systemd, packages and files, in a namespace of a lab.
//!
//! *In*: a directory with a Debian, which stays as it is: this machine's own, or a fresh one. *Out*: a shell on the machine. `systemd-nspawn` runs it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::lab::Lab;
use crate::pace::within;
use crate::process::{Process, program};

/// Arguments: the machine's name, where its files are, the Debian below them, and the control groups that are its own.
const BOOT: &str = r#"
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

/// A machine that runs; ends when dropped.
#[derive(Debug)]
pub struct Machine {
    name: String,
    container: Process,
    /// Its first process.
    init: Pid,
    groups: Vec<PathBuf>,
}

impl Machine {
    /// Boots the Debian in `root` in the place of that node of the lab.
    ///
    /// # Panics
    ///
    /// If it does not come up.
    #[must_use]
    pub fn boot(lab: &Lab, name: &str, root: &Path) -> Self {
        let groups = own_groups(name);
        let mut command = Command::new("unshare");
        command.args(["--mount", "--propagation", "private", "bash", "-euc", BOOT, name]);
        command.arg(lab.run_directory(name)).arg(root).args(&groups);
        let log = lab.directory(name).join("console.log");
        let container = Process::start(&lab.node(name).namespace, name, &mut command, &log);
        let container = container.expect("util-linux is there");
        let mut machine = Self { name: name.to_owned(), container, init: Pid::from_raw(0), groups };
        let up = within(Duration::from_secs(60), || {
            // The first child prepares the machine and ends.
            machine.init = machine.child()?;
            let state = machine.run("systemctl is-system-running").stdout;
            ["running", "degraded"].contains(&String::from_utf8_lossy(&state).trim()).then_some(())
        });
        assert!(up.is_some(), "{name} does not come up:\n{}", machine.container.output());
        machine
    }

    /// Shuts it down, as before a reboot. [`Self::boot`] then starts it with what it had on its disk.
    ///
    /// # Panics
    ///
    /// If that takes minutes.
    pub fn shut_down(mut self) {
        self.succeed("systemctl reboot");
        let ended = within(Duration::from_secs(180), || self.container.ended());
        assert!(ended.is_some(), "{} does not end:\n{}", self.name, self.container.output());
    }

    fn child(&self) -> Option<Pid> {
        let children = format!("/proc/{0}/task/{0}/children", self.container.pid());
        let children = fs::read_to_string(children).ok()?;
        children.split_whitespace().next()?.parse().map(Pid::from_raw).ok()
    }

    /// Its first process.
    #[must_use]
    pub const fn init(&self) -> Pid {
        self.init
    }

    /// Where a file of this machine is for the test.
    #[must_use]
    pub fn file(&self, path: &str) -> PathBuf {
        PathBuf::from(format!("/proc/{}/root{path}", self.init))
    }

    /// Runs lines of a shell as root, in `/root`.
    ///
    /// # Panics
    ///
    /// If there is no shell.
    #[must_use]
    pub fn run(&self, lines: &str) -> Output {
        let mut command = Command::new("nsenter");
        command.args(["--mount", "--uts", "--ipc", "--net", "--pid", "--root"]);
        command.args(["--target", &self.init.to_string()]);
        command.args(["bash", "-euc", &format!("cd /root\n{lines}")]);
        command.env_clear().env("HOME", "/root").env("DEBIAN_FRONTEND", "noninteractive");
        command.env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
        command.output().expect("nsenter can be started")
    }

    /// Repeats the lines until they succeed.
    ///
    /// # Panics
    ///
    /// If they do not within a minute (scaled).
    #[track_caller]
    pub fn eventually(&self, lines: &str) {
        if within(Duration::from_secs(60), || self.run(lines).status.success().then_some(()))
            .is_none()
        {
            self.succeed(&format!("lvsctl status || true\n{lines}"));
        }
    }

    /// Expects success and returns what was printed.
    ///
    /// # Panics
    ///
    /// If the last line fails, or another one does.
    #[track_caller]
    pub fn succeed(&self, lines: &str) -> String {
        let Output { status, stdout, stderr } = self.run(lines);
        let (out, err) = (String::from_utf8_lossy(&stdout), String::from_utf8_lossy(&stderr));
        assert!(status.success(), "on {}: {status}\n{lines}\n{out}{err}", self.name);
        out.into_owned()
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.run("journalctl --no-pager --unit lvs-agent | tail -n 100");
            crate::pace::note(&format!("{}: {}", self.name, String::from_utf8_lossy(&log.stdout)));
        }
        // Everything on it dies with its first process.
        if let Some(init) = self.child() {
            let _gone = kill(init, Signal::SIGKILL);
        }
        let _ended = within(Duration::from_secs(5), || self.container.ended());
        for group in &self.groups {
            let _removed = within(Duration::from_secs(2), || remove_group(group).ok());
        }
    }
}

/// Makes a control group for a machine in each hierarchy that systemd uses: two machines in one would end each other's services.
fn own_groups(name: &str) -> Vec<PathBuf> {
    let mounts = fs::read_to_string("/proc/self/mounts").expect("/proc is mounted");
    let hierarchies = mounts.lines().filter_map(|line| {
        let [_, place, kind, options, ..] = line.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        let systemd = options.split(',').any(|option| option == "name=systemd");
        (kind == "cgroup2" || (kind == "cgroup" && systemd)).then_some(place)
    });
    static MADE: AtomicU32 = AtomicU32::new(0);
    let number = MADE.fetch_add(1, Ordering::Relaxed);
    let own = format!("lvsmesh-{}-{number}-{name}", std::process::id());
    let groups: Vec<PathBuf> = hierarchies.map(|place| Path::new(place).join(&own)).collect();
    for group in &groups {
        fs::create_dir_all(group).expect("root may make a control group");
    }
    groups
}

fn remove_group(group: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(group)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            remove_group(&entry.path())?;
        }
    }
    fs::remove_dir(group)
}

/// The package of the programs under test.
///
/// # Panics
///
/// If there is none, or it is older than they are.
#[must_use]
pub fn package() -> PathBuf {
    let agent = program("lvs-agent");
    let test_program = std::env::current_exe().expect("a running program has a file");
    let folder = test_program.ancestors().nth(3).unwrap_or(Path::new("/")).join("debian");
    let changed = |file: &Path| fs::metadata(file).and_then(|file| file.modified()).ok();
    let files = fs::read_dir(&folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let packages = files.filter(|file| file.extension().is_some_and(|kind| kind == "deb"));
    packages
        .filter(|file| changed(file) >= changed(&agent))
        .max_by_key(|file| changed(file))
        .unwrap_or_else(|| {
            panic!(
                "no package of {} is in {}: run `deploy/package --profile dev`",
                agent.display(),
                folder.display()
            )
        })
}
