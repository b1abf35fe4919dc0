//! Runs every `lvsctl` command on a live fleet, with valid and with bad input. The expected output is in
//! `commands/said`; `LVSMESH_RECORD=1` rewrites that file.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::LazyLock;

use lvsmesh_tests::Fleet;
use lvsmesh_tests::document::{Document, LVS_1, RS_1};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::process::binary_path;
use lvsmesh_tests::timing::log_line;

/// Command lines, run in order. `!` marks bad input, which changes nothing. `~` compares only the first line of output,
/// because the rest varies.
const COMMAND_LINES: &str = "
    lint -f next.yaml
    ! lint -f wrong.yaml
    simulate -f next.yaml --kill lvs-1
    ! simulate -f next.yaml --kill nobody
    plan -f next.yaml
    ! plan -f wrong.yaml
    apply -f next.yaml -m other --wait
    ! apply -f wrong.yaml
    diff 1
    ! diff 99
    get pools web
    ! get pools wbe
    pool list web
    ! pool list wbe
    rollback 1 --confirm-within 30m --wait
    ! rollback 99
    ~ confirm
    ! confirm
    edit
    ! edit --wait never
    service add dns vip=web port=80 protocol=udp pool=web --dry-run
    ! service add dns vip=web port=80 protocol=udp pool=wbe
    ! service set dns scheduler=rr
    ! service remove dns
    fleet set no_quorum=sticky --dry-run
    ! fleet set no_quorum=never
    pool add api check.kind=tcp --dry-run
    ! pool add web check.kind=tcp
    pool set web min_healthy=1 --dry-run
    ! pool set api min_healthy=1
    ! pool remove api
    vip add mail addresses=[192.168.3.110] interface=eth0 vrrp.vrid=52 --wait
    ! vip add more addresses=[192.168.3.110] interface=eth0 vrrp.vrid=53
    vip set mail vrrp.vrid=53 --wait
    ! vip set mail vrrp.vrid=256
    vip remove mail --wait --yes
    ! vip remove mail
    realserver add 192.168.3.10:80 --pool web --weight 0
    ! realserver add 192.168.3.10:80 --pool web
    realserver set 192.168.3.10 --weight 2
    ! realserver set 192.168.3.99 --weight 2
    realserver remove 192.168.3.10 --wait
    ! realserver remove 192.168.3.10
    ~ override rs-1 --weight 5 --for 2h -m trial
    ! override nobody --up
    override rs-1 --clear
    drain rs-1 -m disk
    ! drain nobody
    undrain rs-1
    ! undrain nobody
    ! explain wbe
    ! probe wbe
    status
    ! status -o xml
    ~ top --once
    ! top -n few
    ! ipvs list --node nobody
    ! ipvs stats --node nobody
    ! ipvs rate --node nobody
    ! ipvs conns --node nobody
    ! ipvs timeouts --node nobody
    ! ipvs daemon --node nobody
    ! ipvs zero -t 192.168.3.100
    ! ipvs save --node nobody
    ! ipvs restore --node lvs-1 -f wrong.yaml
    node list
    ~ upgrade status
    ! upgrade status all
    upgrade finalize
    ! upgrade finalize 4
    ! node list all
    ~ node describe lvs-1
    ! node describe rs-9
    node can-stop rs-1
    ! node can-stop rs-9
    ! node remove nobody -y
    ! node down nobody -y
    ~ vip status
    ! vip status mail
    ! vip take mail
    ! vip yield mail --priority 255
    import keepalived keepalived.conf
    ! import keepalived missing.conf
    import ipvsadm table --vip-interface eth0
    ! import ipvsadm wrong.yaml
    ! import kernel --node nobody
    export keepalived
    ! export keepalived --node nobody
    export ipvsadm
    ! export ipvsadm -f wrong.yaml
    ~ snapshot save state
    ! snapshot save missing/state
    ~ snapshot inspect state
    ! snapshot inspect next.yaml
    snapshot restore state --dry-run
    ! snapshot restore next.yaml
    ~ history -n 2
    ! history -n all
    ~ trace
    ! trace 99
    ~ events -n 1
    ! events -n all
    ~ doctor lvs-1
    ! doctor nobody
    ~ debug bundle -f bundle.tar.gz
    ! debug bundle -f missing/bundle.tar.gz
    auth whoami
    ! auth whoami me
    auth can-i apply
    ! auth can-i fly
    ! open --node nobody
    ! login next.yaml
    context list
    ! context list all
    ! context use nobody
    ! context remove nobody
    ! snmp walk
    ~ completion bash
    ! completion csh
    version
    ! version 2
    ! token create --roles king
    ! token list all
    ! token revoke none
    ! ca status now
    ! ca rotate
    ! operator create ann --role king
    ! operator list all
    ! operator revoke ann
    ! failover --to nobody
    node remove rs-1 -y
";

/// Commands that succeed only in other tests, because they need IPVS (`ipvs_views::`, `ipvs_explain::`,
/// `ipvs_import::`), a fleet with its own CA (`certificates::`, `web_ui::`), another VRRP master (`migration::`), time
/// (`holder::`), a pair (`node_down::`), snmpd (`snmp::`), or a service (`lvsmesh-ctl`).
const TESTED_ELSEWHERE: [&str; 32] = [
    "ca rotate",
    "ca status",
    "context remove",
    "context use",
    "explain",
    "probe",
    "failover",
    "import kernel",
    "ipvs conns",
    "ipvs daemon",
    "ipvs list",
    "ipvs rate",
    "ipvs restore",
    "ipvs save",
    "ipvs stats",
    "ipvs timeouts",
    "ipvs zero",
    "login",
    "node down",
    "open",
    "operator create",
    "operator list",
    "operator revoke",
    "service remove",
    "pool remove",
    "service set",
    "snmp",
    "token create",
    "token list",
    "token revoke",
    "vip take",
    "vip yield",
];

struct Shell<'a>(&'a Fleet);

impl Shell<'_> {
    /// Runs an `lvsctl` command line and returns its exit code and output.
    fn run(&self, line: &str) -> (i32, String) {
        let ctl = &self.0.ctl;
        let arguments: Vec<&str> = line.split_whitespace().collect();
        let mut command = ctl.command(&arguments);
        command.current_dir(&ctl.directory).env("EDITOR", "true").env("COLUMNS", "150");
        let output = ctl.namespace.run_inside(|| command.output()).expect("lvsctl can be started");
        let Output { status, stdout, stderr } = output;
        let [out, err] = [stdout, stderr].map(|text| String::from_utf8_lossy(&text).into_owned());
        // Drop progress lines, because their number depends on timing.
        let err = err.split_inclusive('\n').filter(|line| !line.contains(" applied on "));
        // Drop the notes about stalls, because they depend on the machine's load.
        let out = out.split_inclusive('\n').filter(|line| !line.contains(": longest stall "));
        (status.code().unwrap_or(-1), out.chain(err).collect())
    }

    /// Adds to `found` every leaf command that the help lists under `parent`.
    fn collect_commands(&self, parent: &str, found: &mut BTreeSet<String>) {
        let (_, help) = self.run(&format!("{parent} --help"));
        // The lists follow `Commands:`, or headings such as `Everyday commands:`.
        let lists = help.split("ommands:\n").skip(1);
        let names = lists.flat_map(|list| list.lines().take_while(|line| !line.is_empty()));
        let names = names.filter(|line| line.starts_with("  ") && !line.starts_with("   "));
        let names: Vec<&str> = names.filter_map(|line| line.split_whitespace().next()).collect();
        if names.is_empty() {
            found.insert(parent.to_owned());
        }
        for name in names.into_iter().filter(|name| *name != "help") {
            self.collect_commands(format!("{parent} {name}").trim(), found);
        }
    }
}

/// Masks the parts of `text` that vary between runs: column widths, and numbers outside addresses and node names.
fn normalize_output(text: &str) -> String {
    let word = |word: &str| {
        let known = ["192.168.3.", "lvs-", "rs-", "[192.168.3."];
        if known.iter().any(|known| word.starts_with(known)) {
            return word.to_owned();
        }
        if word.len() == 32 && word.chars().all(|c| c.is_ascii_hexdigit()) {
            return "ID".to_owned();
        }
        let mut masked = String::new();
        for c in word.chars() {
            let in_number = masked.ends_with('N');
            match c {
                '0'..='9' if in_number => {}
                '0'..='9' => masked.push('N'),
                c => masked.push(c),
            }
        }
        masked.replace("N.N", "N")
    };
    let line = |line: &str| {
        let indent = line.len() - line.trim_start().len();
        let words: Vec<String> = line.split_whitespace().map(word).collect();
        format!("{}{}\n", " ".repeat(indent.min(8)), words.join(" "))
    };
    text.replace(&format!("({}", *COMMIT), "(COMMIT").lines().map(line).collect()
}

/// The commit in `lvsctl --version`.
static COMMIT: LazyLock<String> = LazyLock::new(|| {
    let output =
        Command::new(binary_path("lvsctl")).arg("--version").output().expect("lvsctl starts");
    let version = String::from_utf8_lossy(&output.stdout);
    version.split(['(', ')']).nth(1).expect("the version has a commit").to_owned()
});

#[test]
fn every_command_matches_recorded_output_and_rejects_bad_input() {
    let fleet = Fleet::start_on(reference_lab(), &Options::default());
    // No service, so that it works on any kernel.
    let pools_and_services = format!(
        "pools:\n  - {{ name: web, real_servers: [{{ address: {}, port: 80 }}] }}\n",
        RS_1.1
    );
    let document = Document { pools_and_services, ..Document::vip_only() };
    fleet.apply(&document);
    fleet.wait_until_held_by(LVS_1.0);
    let _revision = fleet.wait_until_converged();
    let directory = &fleet.ctl.directory;
    let document = document.to_yaml();
    let files = [
        ("next.yaml", document.replace("port: 80", "port: 80, weight: 3")),
        ("wrong.yaml", document.replace("port: 80", "prot: 80")),
        ("table", "-A -t 192.168.3.120:80 -s rr\n-a -t 192.168.3.120:80 -r 192.168.3.3:80 -g -w 1\n".to_owned()),
        (
            "keepalived.conf",
            "vrrp_instance web {\n  interface eth0\n  virtual_router_id 51\n  virtual_ipaddress {\n    192.168.3.100\n  }\n}\n".to_owned(),
        ),
    ];
    for (name, text) in files {
        std::fs::write(directory.join(name), text).expect("the lab's directory is writable");
    }

    let shell = Shell(&fleet);
    let mut commands = BTreeSet::new();
    shell.collect_commands("", &mut commands);
    let (mut transcript, mut failures) = (String::new(), Vec::new());
    let mut covered: [BTreeSet<&str>; 2] = Default::default();
    for line in COMMAND_LINES.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (bad, first_line_only) = (line.starts_with('!'), line.starts_with('~'));
        let line = line.trim_start_matches(['!', '~', ' ']);
        let (code, text) = shell.run(line);
        let lines = if first_line_only { 1 } else { usize::MAX };
        let text: String = normalize_output(&text).split_inclusive('\n').take(lines).collect();
        write!(transcript, "$ lvsctl {line}\n{text}[{code}]\n\n").expect("a string takes all");
        let is = |command: &&String| {
            line == command.as_str() || line.starts_with(&format!("{command} "))
        };
        match commands.iter().find(is) {
            Some(command) => {
                covered[usize::from(bad)].insert(command);
            }
            None => failures.push(format!("{line}: there is no such command")),
        }
        // Exit code 3 reports a difference or an unhealthy fleet, not bad input.
        if bad == matches!(code, 0 | 3) {
            failures.push(format!("{line}: ended with {code}\n{text}"));
        }
    }
    let [good, bad] = covered;
    let all: BTreeSet<&str> = commands.iter().map(String::as_str).collect();
    let uncovered = all.difference(&good).filter(|command| !TESTED_ELSEWHERE.contains(command));
    failures.extend(uncovered.map(|command| format!("{command}: nobody has tried it")));
    failures.extend(all.difference(&bad).map(|command| format!("{command}: no bad input")));

    let recording = Path::new(env!("CARGO_MANIFEST_DIR")).join("netns/clients/commands/said");
    if std::env::var_os("LVSMESH_RECORD").is_some() {
        std::fs::write(&recording, &transcript).expect("the tree is writable");
    }
    let recording = std::fs::read_to_string(recording).unwrap_or_default();
    if transcript != recording {
        log_line(&format!("--- said\n{transcript}--- end"));
        let first_difference =
            transcript.lines().zip(recording.lines()).find(|(is, was)| is != was);
        failures
            .push(format!("lvsctl says something else than it did; first {first_difference:?}"));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
