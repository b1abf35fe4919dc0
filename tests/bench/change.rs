//! Measures how long `lvsctl` commands take with a large document, and with a change of one weight in it. Runs two
//! directors and a witness in network namespaces.
//!
//! ```text
//! cargo build --workspace --bins --features bench && target/debug/change        # root
//! ```
//!
//! Each command is timed from start to exit. *Written* is what the first director's agent wrote to disk in that time.
//! *Seen* is the number of new revisions that `status --watch` reported.
use std::assert_matches;
use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader};
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::Parser;
use lvsmesh_tests::document::{Document, LVS_1};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::{Fleet, eventually};

#[derive(Parser)]
#[command(about = "What a large document and one weight in it cost")]
struct Arguments {
    #[arg(long, default_value_t = 1000)]
    services: u16,
    /// Real servers per service.
    #[arg(long, default_value_t = 10)]
    real_servers: u16,
    /// Number of weight changes.
    #[arg(long, default_value_t = 5)]
    rounds: u32,
    /// Measure the `lvs-agent` and `lvsctl` in this directory, such as those of an earlier release.
    #[arg(long)]
    release: Option<PathBuf>,
}

fn main() {
    let arguments = Arguments::parse();
    let options = Options {
        timing_profile: "wan".to_owned(),
        release_directory: arguments.release.clone(),
        ..Options::default()
    };
    let mut fleet = Fleet::start_on(reference_lab(), &options);
    fleet.ctl.release_directory.clone_from(&arguments.release);
    fleet.apply(&Document::vip_only());
    let watcher = RevisionWatcher::start(&fleet);
    println!("{:32} {:>9} {:>12} {:>5}", "command", "took", "written", "seen");
    let run = |label: &str, args: &[&str]| {
        let (revisions_before, bytes_written) =
            (watcher.revision_count(), fleet.agent(LVS_1.0).bytes_written());
        let started_at = Instant::now();
        let run = fleet.ctl.run(args);
        let elapsed = started_at.elapsed();
        assert_matches!(run.code, 0 | 3, "{label}: {}{}", run.out, run.err);
        // The watcher gets the update within half a second, but also needs time to read it.
        let has_new_revisions = |min_count: u64| {
            (watcher.revision_count() >= revisions_before + min_count).then_some(())
        };
        if args[0] == "apply" || args[0] == "realserver" {
            eventually("the watcher is told", Duration::from_secs(60), || has_new_revisions(1));
        }
        std::thread::sleep(Duration::from_secs(2));
        let bytes = fleet.agent(LVS_1.0).bytes_written().saturating_sub(bytes_written);
        println!(
            "{label:32} {:7.3} s {:8} KiB {:5}",
            elapsed.as_secs_f64(),
            bytes / 1024,
            watcher.revision_count() - revisions_before
        );
    };
    let write_document = |name: &str, weight: u32| {
        let path = fleet.ctl.directory.join(name);
        std::fs::write(&path, document_with_weight(&arguments, weight))
            .expect("the lab is writable");
        path.to_string_lossy().into_owned()
    };
    // Without IPVS, a VIP with services is never ready.
    for (round, waits) in (1..=arguments.rounds * 2).zip([false, true].into_iter().cycle()) {
        let priority = format!("vrrp.priority={}", 100 + round % 100);
        let (label, wait): (_, &[&str]) =
            if waits { ("vip set --wait ready", &["--wait", "ready"]) } else { ("vip set", &[]) };
        run(label, &[&["vip", "set", "web", &priority, "--yes"], wait].concat());
    }
    let initial = write_document("whole.yaml", 1);
    run("lint", &["lint", "-f", &initial]);
    run("plan: all is new", &["plan", "-f", &initial]);
    run("apply: all is new", &["apply", "-f", &initial]);
    for round in 0..arguments.rounds {
        let next = write_document("next.yaml", round + 2);
        run("plan: one weight", &["plan", "-f", &next]);
        run("apply: one weight", &["apply", "-f", &next]);
    }
    run(
        "realserver set",
        &["realserver", "set", &format!("{}:1000", real_server_address(0)), "--weight", "9"],
    );
    run("get", &["get"]);
    run("status", &["status"]);
    run("history", &["history"]);
    run("explain", &["explain", "s0"]);
}

fn real_server_address(number: u16) -> IpAddr {
    Ipv4Addr::from_bits(Ipv4Addr::new(10, 0, 0, 1).to_bits() + u32::from(number)).into()
}

/// Builds a document with one pool per service. `weight` applies to a single real server.
fn document_with_weight(arguments: &Arguments, weight: u32) -> String {
    let (mut pools, mut services) = (String::new(), String::new());
    for service_index in 0..arguments.services {
        let port = 1000 + service_index;
        // Writing to a String cannot fail. The previous release reads `[]`, but not `none`.
        let _ = write!(pools, "- name: s{service_index}\n  check: []\n  real_servers:\n");
        for number in 0..arguments.real_servers {
            let weight =
                if (service_index, number) == (arguments.services / 2, 3) { weight } else { 1 };
            let address = real_server_address(number);
            let _ = writeln!(pools, "  - {{ address: {address}, port: {port}, weight: {weight} }}");
        }
        let _ = writeln!(
            services,
            "- {{ name: s{service_index}, vip: web, port: {port}, protocol: tcp, scheduler: wlc, pool: s{service_index} }}"
        );
    }
    let pools_and_services = format!("pools:\n{pools}services:\n{services}");
    Document { pools_and_services, ..Document::vip_only() }.to_yaml()
}

/// Counts the revisions that `lvsctl status --watch` reports.
struct RevisionWatcher {
    child: Child,
    revision_count: Arc<AtomicU64>,
}

impl RevisionWatcher {
    fn start(fleet: &Fleet) -> Self {
        let mut command = fleet.ctl.command(&["status", "--watch", "-o", "json"]);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child =
            fleet.ctl.namespace.spawn_process(&mut command).expect("lvsctl can be started");
        let output = BufReader::new(child.stdout.take().expect("it is piped"));
        let revision_count = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&revision_count);
        let _reader = std::thread::spawn(move || {
            let mut last = String::new();
            // Match the fleet's revision only. A node's revision is indented further.
            for line in output.lines().map_while(Result::ok) {
                if line.starts_with("  \"revision\"") && line != last {
                    last = line;
                    count.fetch_add(1, Ordering::Relaxed);
                }
            }
        });
        Self { child, revision_count }
    }

    fn revision_count(&self) -> u64 {
        self.revision_count.load(Ordering::Relaxed)
    }
}

impl Drop for RevisionWatcher {
    fn drop(&mut self) {
        // The process may have exited already.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
