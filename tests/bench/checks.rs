//! What a TCP check costs: a director's agent and keepalived's checkers take turns with the same real servers.
//!
//! ```text
//! cargo build --release -p lvsmesh-agent -p lvsmesh-ctl -p lvsmesh-tests --bins --features bench
//! tests/vm/boot --limit 1800 target/release/checks             # a kernel with IPVS, root, and Debian's keepalived
//! target/release/checks --interval 100                         # without IPVS: the agent alone, 10,000 checks a second
//! ```
//!
//! Both run without checks first, and that processor time does not count. A check is a connection that the real servers' machine has taken. Ends with 1 if a check
//! of the agent's costs more than one of keepalived's.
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
use lvsmesh_tests::pki::Authority;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, SysconfVar, sysconf};

const FLEET: &str = "checks";
const DIRECTOR: (&str, Ipv4Addr) = ("lvs-1", Ipv4Addr::new(192, 168, 3, 1));
/// Has the addresses of all real servers.
const SERVERS: (&str, Ipv4Addr) = ("servers", Ipv4Addr::new(192, 168, 3, 2));

#[derive(Parser)]
#[command(about = "What a TCP check costs, beside keepalived")]
struct Options {
    #[arg(long, default_value_t = 1000)]
    real_servers: u16,
    /// Milliseconds between two checks of one real server.
    #[arg(long, default_value_t = 1000)]
    interval: u32,
    /// Seconds, of each turn.
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    #[arg(long, default_value_t = 3)]
    rounds: usize,
}

/// What one program did in a turn.
#[derive(Clone, Copy)]
struct Turn {
    checks: u64,
    /// Microseconds of processor time for each.
    cost: f64,
}

struct Site {
    lab: Lab,
    taken: Arc<AtomicU64>,
    span: Duration,
}

fn main() -> ExitCode {
    let options = Options::parse();
    let site = Site::new(Duration::from_secs(options.seconds));
    let beside = Lab::has_ipvs();
    let (mut keepalived, mut lvsmesh) = (Vec::new(), Vec::new());
    for round in 1..=options.rounds {
        if beside {
            keepalived.push(site.keepalived(&options));
        }
        lvsmesh.push(site.lvsmesh(&options));
        let told = |turns: &[Turn]| {
            turns.last().map_or("not run".to_owned(), |turn| {
                let rate = turn.checks as f64 / site.span.as_secs_f64();
                format!("{:.1} us a check, {rate:.0} checks a second", turn.cost)
            })
        };
        println!("round {round}: keepalived {}; lvsmesh {}", told(&keepalived), told(&lvsmesh));
    }
    let ours = median(&lvsmesh);
    println!("medians: lvsmesh {ours:.1} us of processor time a check");
    if !beside {
        return ExitCode::SUCCESS;
    }
    let theirs = median(&keepalived);
    println!("         keepalived {theirs:.1} us; ratio {:.2} (at most 1)", ours / theirs);
    if ours <= theirs { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn median(turns: &[Turn]) -> f64 {
    let mut costs: Vec<f64> = turns.iter().map(|turn| turn.cost).collect();
    costs.sort_by(f64::total_cmp);
    costs[costs.len() / 2]
}

fn real_server(number: u16) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(10, 2, 0, 1).to_bits() + u32::from(number))
}

impl Site {
    fn new(span: Duration) -> Self {
        let lab = Lab::new(&[DIRECTOR, SERVERS]);
        let gateway = SERVERS.1.to_string();
        route(lab.node(DIRECTOR.0), &["add", "10.2.0.0/16", "via", &gateway]);
        route(lab.node(SERVERS.0), &["add", "local", "10.2.0.0/16", "dev", "lo"]);
        let listen = || TcpListener::bind((Ipv4Addr::UNSPECIFIED, 80));
        let listener = lab.node(SERVERS.0).namespace.inside(listen).expect("the port is free");
        let taken = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&taken);
        // Ends with the program.
        std::thread::spawn(move || {
            for connection in listener.incoming() {
                count.fetch_add(u64::from(connection.is_ok()), Ordering::Relaxed);
            }
        });
        Self { lab, taken, span }
    }

    /// Processor time of whatever runs on the director's machine, and checks meanwhile, after a while to settle.
    fn measure(&self) -> (Duration, u64) {
        let director = &self.lab.node(DIRECTOR.0).namespace;
        std::thread::sleep(Duration::from_secs(10));
        let (spent, taken) = (spent(director), self.taken.load(Ordering::Relaxed));
        std::thread::sleep(self.span);
        (self::spent(director) - spent, self.taken.load(Ordering::Relaxed) - taken)
    }

    /// What checks cost beside the rest, which `idle` is.
    fn turn(&self, (idle, none): (Duration, u64)) -> Turn {
        assert_eq!(none, 0, "nobody checks yet");
        let (spent, checks) = self.measure();
        assert!(checks > 0, "real servers are checked");
        let cost = spent.saturating_sub(idle).as_secs_f64() * 1e6 / checks as f64;
        Turn { checks, cost }
    }

    fn keepalived(&self, options: &Options) -> Turn {
        let idle = self.checkers(options, false, Self::measure);
        self.checkers(options, true, |site| site.turn(idle))
    }

    /// Runs keepalived's checkers for as long as `work` takes.
    fn checkers<T>(&self, options: &Options, checks: bool, work: impl FnOnce(&Self) -> T) -> T {
        let directory = self.lab.directory(DIRECTOR.0);
        let mut text = format!(
            "global_defs {{\n}}\nvirtual_server 192.168.3.100 80 {{\n delay_loop {}\n lb_algo wlc\n lb_kind DR\n protocol TCP\n",
            f64::from(options.interval) / 1000.0
        );
        for number in 0..options.real_servers {
            let check = if checks { "TCP_CHECK {\n connect_timeout 3\n }" } else { "" };
            let real_server = real_server(number);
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
        let started = self.lab.node(DIRECTOR.0).namespace.start(&mut command);
        let mut child = started.expect("keepalived is installed");
        let result = work(self);
        let pid = Pid::from_raw(i32::try_from(child.id()).expect("a process's number"));
        kill(pid, Signal::SIGTERM).expect("it runs");
        let _ended = child.wait();
        result
    }

    fn lvsmesh(&self, options: &Options) -> Turn {
        let authority = Authority::new(FLEET);
        let node = self.lab.node(DIRECTOR.0);
        let directory = self.lab.directory("operator");
        let settings = Settings {
            roles: vec!["director"],
            tls: Some(authority.node(&self.lab.directory(DIRECTOR.0), DIRECTOR.0)),
            profile: "default".to_owned(),
            realtime: false,
            gate: false,
            otlp: None,
        };
        let mut agent = Agent::new(&self.lab, node, &settings);
        agent.init(FLEET);
        agent.start();
        let ctl = Lvsctl {
            namespace: node.namespace.clone(),
            endpoints: vec![format!("{}:7400", node.address)],
            identity: Some(authority.operator(&directory, "ops")),
            directory,
            otlp: None,
            release: None,
        };
        let apply = |checks| {
            let began = Instant::now();
            while ctl.apply(&document(options, checks), &["--yes"]).code != 0 {
                assert!(began.elapsed() < Duration::from_secs(60), "the document is taken");
                std::thread::sleep(Duration::from_millis(200));
            }
        };
        apply(false);
        let idle = self.measure();
        apply(true);
        let turn = self.turn(idle);
        agent.end(Signal::SIGTERM);
        agent.lose_disk();
        turn
    }
}

fn document(options: &Options, checks: bool) -> String {
    let real_servers: String = (0..options.real_servers)
        .map(|number| format!("      - {{ address: {}, port: 80 }}\n", real_server(number)))
        .collect();
    let check = match checks {
        true => format!("    check: {{ kind: tcp, interval: {}ms }}\n", options.interval),
        false => String::new(),
    };
    format!(
        "fleet: {{ name: {FLEET} }}
vips:
  - {{ name: web, addresses: [192.168.3.100], interface: eth0, vrrp: {{ vrid: 51 }} }}
pools:
  - name: web
    real_servers:
{real_servers}{check}services:
  - {{ name: web, vip: web, port: 80, protocol: tcp, forwarding: dr, pool: web }}
"
    )
}

fn route(node: &Node, words: &[&str]) {
    let mut command = Command::new("ip");
    command.arg("route").args(words);
    let ended = node.namespace.start(&mut command).and_then(|mut child| child.wait());
    assert!(ended.is_ok_and(|status| status.success()), "ip route {words:?}");
}

/// Processor time of all processes of a machine that are there now: utime and stime, the fourteenth and fifteenth field of proc_pid_stat(5).
fn spent(machine: &Namespace) -> Duration {
    let ticks = sysconf(SysconfVar::CLK_TCK).ok().flatten().unwrap_or(100);
    let tick = Duration::from_secs(1) / u32::try_from(ticks).unwrap_or(100);
    let of = |pid: Pid| -> u32 {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
        let spent = fields.split_whitespace().skip(11).take(2);
        spent.filter_map(|field| field.parse::<u32>().ok()).sum()
    };
    tick * machine.processes().into_iter().map(of).sum::<u32>()
}
