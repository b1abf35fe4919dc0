//! What `lvsctl` and a fleet take over a large document and over one weight in it: two directors and a witness in network namespaces.
//!
//! ```text
//! cargo build --workspace --bins --features bench && target/debug/change        # root
//! ```
//!
//! Each command is timed as a person waits for it, from its start to its end. *Written*: by the first director's agent meanwhile. *Seen*: how often a watcher of the status
//! was told of another revision.
#![expect(clippy::print_stdout, reason = "a benchmark reports")]

use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader};
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::Parser;
use lvsmesh_tests::document::{Document, LVS_1};
use lvsmesh_tests::fleet::{Options, machines};
use lvsmesh_tests::{Fleet, eventually};

#[derive(Parser)]
#[command(about = "What a large document and one weight in it cost")]
struct Arguments {
    #[arg(long, default_value_t = 1000)]
    services: u16,
    /// Of each service.
    #[arg(long, default_value_t = 10)]
    real_servers: u16,
    /// How often one weight is changed.
    #[arg(long, default_value_t = 5)]
    rounds: u32,
}

fn main() {
    let arguments = Arguments::parse();
    let options = Options { profile: "wan".to_owned(), ..Options::default() };
    let fleet = Fleet::start_on(machines(), &options);
    fleet.apply(&Document::vip_alone());
    let watcher = Watcher::start(&fleet);
    println!("{:32} {:>9} {:>12} {:>5}", "command", "took", "written", "seen");
    let run = |what: &str, words: &[&str]| {
        let (seen, written) = (watcher.seen(), written(&fleet));
        let began = Instant::now();
        let run = fleet.ctl.run(words);
        let took = began.elapsed();
        assert!(matches!(run.code, 0 | 3), "{what}: {}{}", run.out, run.err);
        // The watcher is told at most half a second later, but it has to read that, too.
        let told = |least: u64| (watcher.seen() >= seen + least).then_some(());
        if words[0] == "apply" || words[0] == "realserver" {
            eventually("the watcher is told", Duration::from_secs(60), || told(1));
        }
        std::thread::sleep(Duration::from_secs(2));
        let bytes = self::written(&fleet).saturating_sub(written);
        println!(
            "{what:32} {:7.2} s {:8} KiB {:5}",
            took.as_secs_f64(),
            bytes / 1024,
            watcher.seen() - seen
        );
    };
    let file = |name: &str, weight: u32| {
        let path = fleet.ctl.directory.join(name);
        std::fs::write(&path, document(&arguments, weight)).expect("the lab is writable");
        path.to_string_lossy().into_owned()
    };
    let whole = file("whole.yaml", 1);
    run("lint", &["lint", "-f", &whole]);
    run("plan: all is new", &["plan", "-f", &whole]);
    run("apply: all is new", &["apply", "-f", &whole]);
    for round in 0..arguments.rounds {
        let next = file("next.yaml", round + 2);
        run("plan: one weight", &["plan", "-f", &next]);
        run("apply: one weight", &["apply", "-f", &next]);
    }
    run("realserver set", &["realserver", "set", &format!("{}:1000", address(0)), "--weight", "9"]);
    run("get", &["get"]);
    run("status", &["status"]);
    run("history", &["history"]);
    run("explain", &["explain", "s0"]);
}

fn address(number: u16) -> IpAddr {
    Ipv4Addr::from_bits(Ipv4Addr::new(10, 0, 0, 1).to_bits() + u32::from(number)).into()
}

/// Each service has a pool of its own. `weight`: of one real server.
fn document(arguments: &Arguments, weight: u32) -> String {
    let (mut pools, mut services) = (String::new(), String::new());
    for at in 0..arguments.services {
        let port = 1000 + at;
        // Writing to a String cannot fail.
        let _ = write!(pools, "- name: s{at}\n  real_servers:\n");
        for number in 0..arguments.real_servers {
            let weight = if (at, number) == (arguments.services / 2, 3) { weight } else { 1 };
            let address = address(number);
            let _ = writeln!(pools, "  - {{ address: {address}, port: {port}, weight: {weight} }}");
        }
        let _ = writeln!(
            services,
            "- {{ name: s{at}, vip: web, port: {port}, protocol: tcp, pool: s{at} }}"
        );
    }
    let rest = format!("pools:\n{pools}services:\n{services}");
    Document { rest, ..Document::vip_alone() }.yaml()
}

/// Bytes that the first director's agent has written to its disk.
fn written(fleet: &Fleet) -> u64 {
    let io = format!("/proc/{}/io", fleet.agent(LVS_1.0).process().pid());
    let io = std::fs::read_to_string(Path::new(&io)).unwrap_or_default();
    let bytes = io.lines().find_map(|line| line.strip_prefix("write_bytes: "));
    bytes.and_then(|bytes| bytes.parse().ok()).unwrap_or_default()
}

/// Counts the revisions that `lvsctl status --watch` tells of.
struct Watcher {
    child: Child,
    seen: Arc<AtomicU64>,
}

impl Watcher {
    fn start(fleet: &Fleet) -> Self {
        let mut command = fleet.ctl.command(&["status", "--watch", "-o", "json"]);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = fleet.ctl.namespace.start(&mut command).expect("lvsctl can be started");
        let output = BufReader::new(child.stdout.take().expect("it is piped"));
        let seen = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&seen);
        let _reader = std::thread::spawn(move || {
            let mut last = String::new();
            // Of the fleet, which stands further out than that of a node.
            for line in output.lines().map_while(Result::ok) {
                if line.starts_with("  \"revision\"") && line != last {
                    last = line;
                    count.fetch_add(1, Ordering::Relaxed);
                }
            }
        });
        Self { child, seen }
    }

    fn seen(&self) -> u64 {
        self.seen.load(Ordering::Relaxed)
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        // It may have ended by itself.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
