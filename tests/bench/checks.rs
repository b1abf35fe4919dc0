//! Compares the CPU cost of a TCP health check in lvsmesh and keepalived, using the same real servers.
//!
//! ```text
//! cargo build --release -p lvsmesh-agent -p lvsmesh-ctl -p lvsmesh-tests --bins --features bench
//! tests/vm/boot --limit 1800 target/release/checks             # a kernel with IPVS, root, and Debian's keepalived
//! target/release/checks --interval 100                         # without IPVS: the agent alone, 10,000 checks a second
//! ```
//!
//! Each program first runs without checks, and that CPU time is subtracted. Every connection that the real servers'
//! host accepts counts as one check. Exits with 1 if a check costs more in lvsmesh than in keepalived.
#![expect(clippy::print_stdout, reason = "a benchmark reports")]

use std::fmt::Write as _;
use std::net::{Ipv4Addr, TcpListener};
use std::process::{Command, ExitCode, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::Parser;
use lvsmesh_tests::Lab;
use lvsmesh_tests::agent::{Agent, Settings};
use lvsmesh_tests::ctl::Lvsctl;
use lvsmesh_tests::lab::Node;
use lvsmesh_tests::netns::Namespace;
use lvsmesh_tests::pki::CertificateAuthority;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, SysconfVar, sysconf};

const FLEET: &str = "checks";
const DIRECTOR: (&str, Ipv4Addr) = ("lvs-1", Ipv4Addr::new(192, 168, 3, 1));
/// The host that owns the addresses of all real servers.
const REAL_SERVER_HOST: (&str, Ipv4Addr) = ("servers", Ipv4Addr::new(192, 168, 3, 2));

#[derive(Parser)]
#[command(about = "What a TCP check costs, beside keepalived")]
struct Options {
    #[arg(long, default_value_t = 1000)]
    real_servers: u16,
    /// Milliseconds between two checks of one real server.
    #[arg(long, default_value_t = 1000)]
    interval: u32,
    /// Duration of each run, in seconds.
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    #[arg(long, default_value_t = 3)]
    rounds: usize,
}

/// Result of one run of one program.
#[derive(Clone, Copy)]
struct Measurement {
    check_count: u64,
    /// CPU time per check, in microseconds.
    cpu_us_per_check: f64,
}

struct Testbed {
    lab: Lab,
    accepted_connections: Arc<AtomicU64>,
    measurement_time: Duration,
}

fn main() -> ExitCode {
    let options = Options::parse();
    let testbed = Testbed::new(Duration::from_secs(options.seconds));
    let has_ipvs = Lab::has_ipvs();
    let (mut keepalived, mut lvsmesh) = (Vec::new(), Vec::new());
    for round in 1..=options.rounds {
        if has_ipvs {
            keepalived.push(testbed.benchmark_keepalived(&options));
        }
        lvsmesh.push(testbed.benchmark_lvsmesh(&options));
        let format_last = |runs: &[Measurement]| {
            runs.last().map_or("not run".to_owned(), |run| {
                let rate = run.check_count as f64 / testbed.measurement_time.as_secs_f64();
                format!("{:.1} us a check, {rate:.0} checks a second", run.cpu_us_per_check)
            })
        };
        println!(
            "round {round}: keepalived {}; lvsmesh {}",
            format_last(&keepalived),
            format_last(&lvsmesh)
        );
    }
    let lvsmesh_cost = median_cpu_us_per_check(&lvsmesh);
    println!("medians: lvsmesh {lvsmesh_cost:.1} us of processor time a check");
    if !has_ipvs {
        return ExitCode::SUCCESS;
    }
    let keepalived_cost = median_cpu_us_per_check(&keepalived);
    println!(
        "         keepalived {keepalived_cost:.1} us; ratio {:.2} (at most 1)",
        lvsmesh_cost / keepalived_cost
    );
    if lvsmesh_cost <= keepalived_cost { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn median_cpu_us_per_check(runs: &[Measurement]) -> f64 {
    let mut costs: Vec<f64> = runs.iter().map(|run| run.cpu_us_per_check).collect();
    costs.sort_by(f64::total_cmp);
    costs[costs.len() / 2]
}

fn real_server_address(number: u16) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(10, 2, 0, 1).to_bits() + u32::from(number))
}

impl Testbed {
    fn new(measurement_time: Duration) -> Self {
        let lab = Lab::new(&[DIRECTOR, REAL_SERVER_HOST]);
        let gateway = REAL_SERVER_HOST.1.to_string();
        run_ip_route(lab.node(DIRECTOR.0), &["add", "10.2.0.0/16", "via", &gateway]);
        run_ip_route(lab.node(REAL_SERVER_HOST.0), &["add", "local", "10.2.0.0/16", "dev", "lo"]);
        let listen = || TcpListener::bind((Ipv4Addr::UNSPECIFIED, 80));
        let listener =
            lab.node(REAL_SERVER_HOST.0).namespace.run_inside(listen).expect("the port is free");
        let accepted_connections = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&accepted_connections);
        // The thread runs until the program exits.
        std::thread::spawn(move || {
            for connection in listener.incoming() {
                count.fetch_add(u64::from(connection.is_ok()), Ordering::Relaxed);
            }
        });
        Self { lab, accepted_connections, measurement_time }
    }

    /// After a warm-up, measures the CPU time of all processes on the director and the number of checks.
    fn measure_cpu_and_checks(&self) -> (Duration, u64) {
        let director = &self.lab.node(DIRECTOR.0).namespace;
        std::thread::sleep(Duration::from_secs(10));
        let (cpu_time, accepted_before) =
            (cpu_time(director), self.accepted_connections.load(Ordering::Relaxed));
        std::thread::sleep(self.measurement_time);
        (
            self::cpu_time(director) - cpu_time,
            self.accepted_connections.load(Ordering::Relaxed) - accepted_before,
        )
    }

    /// Measures the cost per check. `idle` is the baseline CPU time without checks.
    fn measure_check_cost(&self, (idle, idle_checks): (Duration, u64)) -> Measurement {
        assert_eq!(idle_checks, 0, "nobody checks yet");
        let (busy, check_count) = self.measure_cpu_and_checks();
        assert!(check_count > 0, "real servers are checked");
        let cpu_us_per_check = busy.saturating_sub(idle).as_secs_f64() * 1e6 / check_count as f64;
        Measurement { check_count, cpu_us_per_check }
    }

    fn benchmark_keepalived(&self, options: &Options) -> Measurement {
        let idle = self.with_keepalived(options, false, Self::measure_cpu_and_checks);
        self.with_keepalived(options, true, |testbed| testbed.measure_check_cost(idle))
    }

    /// Runs `work` while keepalived's checker process is running.
    fn with_keepalived<T>(
        &self,
        options: &Options,
        with_checks: bool,
        work: impl FnOnce(&Self) -> T,
    ) -> T {
        let directory = self.lab.directory(DIRECTOR.0);
        let mut text = format!(
            "global_defs {{\n}}\nvirtual_server 192.168.3.100 80 {{\n delay_loop {}\n lb_algo wlc\n lb_kind DR\n protocol TCP\n",
            f64::from(options.interval) / 1000.0
        );
        for number in 0..options.real_servers {
            let check = if with_checks { "TCP_CHECK {\n connect_timeout 3\n }" } else { "" };
            let real_server = real_server_address(number);
            write!(text, " real_server {real_server} 80 {{\n weight 1\n {check}\n }}\n")
                .expect("a string takes everything");
        }
        text.push_str("}\n");
        let config = directory.join("keepalived.conf");
        std::fs::write(&config, text).expect("the directory is writable");
        let mut command = Command::new("keepalived");
        command.args(["-C", "-n", "-f"]).arg(&config);
        command.arg("-p").arg(directory.join("pid")).arg("-c").arg(directory.join("checkers"));
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let started = self.lab.node(DIRECTOR.0).namespace.spawn_process(&mut command);
        let mut child = started.expect("keepalived is installed");
        let result = work(self);
        let pid = Pid::from_raw(i32::try_from(child.id()).expect("a process's number"));
        kill(pid, Signal::SIGTERM).expect("it runs");
        let _ended = child.wait();
        result
    }

    fn benchmark_lvsmesh(&self, options: &Options) -> Measurement {
        let authority = CertificateAuthority::new(FLEET);
        let node = self.lab.node(DIRECTOR.0);
        let directory = self.lab.directory("operator");
        let settings = Settings {
            roles: vec!["director"],
            tls: Some(authority.issue_node(&self.lab.directory(DIRECTOR.0), DIRECTOR.0)),
            timing_profile: "default".to_owned(),
            realtime: false,
            egress_filter: false,
            otlp_endpoint: None,
        };
        let mut agent = Agent::new(&self.lab, node, &settings);
        agent.init(FLEET);
        agent.start();
        let ctl = Lvsctl {
            namespace: node.namespace.clone(),
            endpoints: vec![format!("{}:7400", node.address)],
            identity: Some(authority.issue_operator(&directory, "ops")),
            directory,
            otlp_endpoint: None,
            release_directory: None,
        };
        let apply = |with_checks| {
            let started_at = Instant::now();
            while ctl.apply(&benchmark_document(options, with_checks), &[]).code != 0 {
                assert!(started_at.elapsed() < Duration::from_secs(60), "the document is taken");
                std::thread::sleep(Duration::from_millis(200));
            }
        };
        apply(false);
        let idle = self.measure_cpu_and_checks();
        apply(true);
        let measurement = self.measure_check_cost(idle);
        agent.stop_with(Signal::SIGTERM);
        agent.wipe_disk();
        measurement
    }
}

fn benchmark_document(options: &Options, with_checks: bool) -> String {
    let real_servers: String = (0..options.real_servers)
        .map(|number| format!("      - {{ address: {}, port: 80 }}\n", real_server_address(number)))
        .collect();
    let check = match with_checks {
        true => format!("    check: {{ kind: tcp, interval: {}ms }}\n", options.interval),
        false => "    check: none\n".to_owned(),
    };
    format!(
        "fleet: {{ name: {FLEET} }}
vips:
  - {{ name: web, addresses: [192.168.3.100], interface: eth0, vrrp: {{ vrid: 51 }} }}
pools:
  - name: web
    real_servers:
{real_servers}{check}services:
  - {{ name: web, vip: web, port: 80, protocol: tcp, scheduler: wlc, forwarding: dr, pool: web }}
"
    )
}

fn run_ip_route(node: &Node, args: &[&str]) {
    let mut command = Command::new("ip");
    command.arg("route").args(args);
    let exit_status = node.namespace.spawn_process(&mut command).and_then(|mut child| child.wait());
    assert!(exit_status.is_ok_and(|status| status.success()), "ip route {args:?}");
}

/// Total CPU time of the processes now in the namespace: utime and stime, fields 14 and 15 in proc_pid_stat(5).
fn cpu_time(machine: &Namespace) -> Duration {
    let ticks = sysconf(SysconfVar::CLK_TCK).ok().flatten().unwrap_or(100);
    let tick = Duration::from_secs(1) / u32::try_from(ticks).unwrap_or(100);
    let process_ticks = |pid: Pid| -> u32 {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
        let tick_fields = fields.split_whitespace().skip(11).take(2);
        tick_fields.filter_map(|field| field.parse::<u32>().ok()).sum()
    };
    tick * machine.processes().into_iter().map(process_ticks).sum::<u32>()
}
