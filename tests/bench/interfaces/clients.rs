//! One client for each interface. Each returns its CPU time in milliseconds, or why it failed.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::process::{Command, Stdio};
use std::time::Duration;

use lvsmesh_tests::ctl::CtlOutput;
use lvsmesh_tests::process::Process;
use lvsmesh_tests::timing::poll_until;

use crate::fleet::{SizedFleet, TIMEOUT, machine_address};
use crate::meter::Meter;

pub(crate) type Cost = Result<f64, String>;

/// The exit code of a command that worked, and found changes, faults or an inexact result.
const EXIT_FINDINGS: i32 = 3;

pub(crate) struct Clients<'a> {
    pub(crate) fleet: &'a SizedFleet,
    pub(crate) meter: Meter,
}

impl Clients<'_> {
    fn lvsctl(&self, arguments: &[&str]) -> Command {
        let mut command = self.fleet.ctl.command(&[&["--timeout=60s"], arguments].concat());
        command.current_dir(&self.fleet.ctl.directory).env("VISUAL", "true");
        command
    }

    /// Runs one of [`crate::commands::SEQUENCES`].
    pub(crate) fn run_sequence(&self, lines: &[&str]) -> Vec<Cost> {
        let ctl = &self.fleet.ctl;
        let _absent = std::fs::remove_file(ctl.directory.join("scratch"));
        let mut last_word = String::new();
        let run = |line: &&str| {
            let line = line.replace("SERVER", &self.fleet.server_address(0));
            let line = line.replace("LAST", &last_word);
            let (line, file) = line.split_once(" > ").unwrap_or((&line, "output"));
            let mut command = self.lvsctl(&line.split(' ').collect::<Vec<_>>());
            let (cost, output) =
                self.meter.measure(|| ctl.namespace.run_inside(|| command.output()));
            let CtlOutput { code, out, err } = output.expect("lvsctl can be started").into();
            out.split_whitespace().next_back().unwrap_or_default().clone_into(&mut last_word);
            std::fs::write(ctl.directory.join(file), out).expect("the directory is writable");
            match code {
                0 | EXIT_FINDINGS => Ok(cost),
                _ => Err(format!("exit code {code}: {}", err.lines().next().unwrap_or_default())),
            }
        };
        lines.iter().map(run).collect()
    }

    pub(crate) fn scrape_metrics(&self) -> Cost {
        let scrape = || {
            let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, 7402))?;
            stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
            io::read_to_string(stream)
        };
        let (cost, text) = self.meter.measure(|| self.fleet.ctl.namespace.run_inside(scrape));
        let has_metrics = text.map_err(|error| error.to_string())?.contains("lvsmesh_raft_term");
        has_metrics.then_some(cost).ok_or_else(|| "the response has no metrics".to_owned())
    }

    /// Starts `lvsctl snmp`, and asks it for the version until it has built its tables.
    pub(crate) fn sample_snmp(&self) -> Cost {
        let mut command = self.lvsctl(&["snmp"]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let (cost, has_tables) = self.meter.measure(|| {
            let mut child =
                self.fleet.ctl.namespace.spawn_process(&mut command).expect("lvsctl starts");
            let mut input = child.stdin.take().expect("it is piped");
            let mut output = BufReader::new(child.stdout.take().expect("it is piped")).lines();
            let has_tables = poll_until(TIMEOUT, || {
                input.write_all(b"get\n.1.3.6.1.4.1.9586.100.5.1.1.0\n").ok()?;
                // The value is in hexadecimal. Without tables, a reason follows the version in parentheses.
                (!output.nth(2)?.ok()?.contains("28")).then_some(())
            });
            drop(input);
            child.wait().expect("it was started");
            has_tables
        });
        has_tables.map(|()| cost).ok_or_else(|| "it has no tables".to_owned())
    }

    /// Keeps the web UI's stream open, and returns the agents' CPU time for each second after the first update.
    pub(crate) fn watch_web_ui(&self, period: Duration) -> Cost {
        let ctl = &self.fleet.ctl;
        let CtlOutput { out, err, .. } = ctl.run(&["open", "--node", "m-1"]);
        let mut words = out.split_whitespace().chain(err.split_whitespace());
        let link = words.find(|word| word.starts_with("https://"));
        let token = link.and_then(|it| it.rsplit(['#', '=']).next()).ok_or_else(|| err.clone())?;
        let curl = |arguments: &[&str], path: &str| {
            let mut command = Command::new("curl");
            command.args(["--silent", "--insecure", "--fail", "--noproxy", "*"]).args(arguments);
            command.arg(format!("https://{}:7403{path}", machine_address(1)));
            command.current_dir(&ctl.directory);
            command
        };
        let mut login = curl(&["--cookie-jar", "cookies", "--data-binary", token], "/login");
        let login = ctl
            .namespace
            .run_inside(|| login.output())
            .map_err(|error| format!("cannot run curl: {error}"))?;
        if !login.status.success() {
            return Err("the login failed".to_owned());
        }
        let file = ctl.directory.join("stream");
        let _absent = std::fs::remove_file(&file);
        let page = ctl
            .namespace
            .run_inside(|| curl(&[], "/").output())
            .map_err(|error| format!("cannot run curl: {error}"))?;
        let page = String::from_utf8_lossy(&page.stdout);
        // The baseline may be 0.10.0 or older, whose stream has a fixed path.
        let path = lvsmesh_tests::browser::stream_path(&page).unwrap_or("/stream");
        let mut stream = curl(&["--no-buffer", "--cookie", "cookies"], path);
        let _browser = Process::start(&ctl.namespace, "curl", &mut stream, &file)
            .map_err(|error| format!("cannot run curl: {error}"))?;
        let has_update = || std::fs::read_to_string(&file).ok().filter(|it| it.contains("data:"));
        let (_, update) = self.meter.measure(|| poll_until(TIMEOUT, has_update));
        update.ok_or("the stream has no update")?;
        Ok(self.meter.rate_during(period))
    }
}
