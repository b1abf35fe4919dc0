//! `docs/guides/teams.md`: two teams and an autoscaler share a fleet.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use lvsmesh_tests::cluster::RS_2;
use lvsmesh_tests::ctl::CtlOutput;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::pages::{HttpClient, WebServer, fetch_server_name};
use lvsmesh_tests::peers::Etcd;
use lvsmesh_tests::pki::CertificateAuthority;
use lvsmesh_tests::process::binary_path;
use lvsmesh_tests::reference::http_timeout;
use lvsmesh_tests::shared_fleet::{SharedFleet, terminate};
use lvsmesh_tests::{Lab, eventually};

use crate::markdown::{fenced_blocks, section};

type Machine = (&'static str, Ipv4Addr);

const TIMEOUT: Duration = Duration::from_secs(90);
const SHOP: [Machine; 2] = [RS_1, RS_2];
const SEARCH: [Machine; 2] = [machine("search-a", 11), machine("search-b", 12)];
/// The addresses that the autoscaler reuses.
const SLOTS: [Machine; 2] = [machine("slot-a", 21), machine("slot-b", 22)];

const fn machine(name: &'static str, host: u8) -> Machine {
    (name, Ipv4Addr::new(192, 168, 3, host))
}

fn guide_blocks(heading: &str, language: &str) -> Vec<String> {
    let text = section(include_str!("../../docs/guides/teams.md"), heading).expect(heading);
    fenced_blocks(text, Some(language))
}

/// Returns a shell that finds `lvsctl`, and whose `ssh` prints the server and waits for a line.
fn shell(home: &Path, script: &str) -> Command {
    let programs = binary_path("lvsctl").parent().unwrap().display().to_string();
    let ssh = r#"ssh() { echo "restart $1"; read -r; }"#;
    let mut shell = Command::new("timeout");
    shell.args(["900", "bash", "-ec", &format!("PATH={programs}:$PATH; {ssh}\n{script}")]);
    shell.env("HOME", home).env_remove("XDG_CONFIG_HOME").current_dir(home);
    shell
}

struct Site {
    etcd: Etcd,
    fleet: SharedFleet,
}

impl Site {
    /// Does the platform team's part of the guide.
    fn start() -> Self {
        Lab::require_ipvs();
        let lab = Lab::new(&[&[LVS_1, LVS_2, CLIENT][..], &SHOP, &SEARCH, &SLOTS].concat());
        for (name, _) in [RS_2, SEARCH[0], SEARCH[1]] {
            let arp = "cd /proc/sys/net/ipv4/conf/all; echo 1 >arp_ignore; echo 2 >arp_announce";
            lab.run_on(name, &format!("{arp}; ip address add {VIP}/32 dev lo"));
        }
        let certificate =
            CertificateAuthority::new("etcd").issue_node(&lab.directory(CLIENT.0), "etcd");
        let etcd = Etcd::start_without_auth(&lab, lab.node(CLIENT.0), &certificate);
        let site = Self { etcd, fleet: SharedFleet::start(lab) };
        SEARCH.into_iter().for_each(|it| site.register(it));
        let _created = site.as_root(&guide_blocks("## A team's login", "sh")[0]).expect_success();
        site
    }

    fn apply_document(&self) {
        let pools_and_services = guide_blocks("## The document", "yaml")
            .remove(0)
            .replace("192.168.3.9", &CLIENT.1.to_string())
            .replace("192.168.3.4", &RS_2.1.to_string());
        let document = Document { pools_and_services, ..Document::vip_only() };
        let _applied = self.fleet.root.apply(&document.to_yaml(), &[]).expect_success();
        self.fleet.wait_for_status("all servers are ready", |status| {
            status.services.len() == 2 && status.services.iter().all(|it| it.ready == 2)
        });
    }

    fn as_root(&self, script: &str) -> CtlOutput {
        let root = &self.fleet.root;
        let mut shell = shell(&root.directory, script);
        shell.env("LVSCTL_ENDPOINTS", &root.endpoints[0]);
        root.namespace.run_inside(|| shell.output()).unwrap().into()
    }

    fn team_shell(&self, team: &str, script: &str) -> Command {
        let login = self.fleet.root.directory.join(format!("{team}.login"));
        let mut shell = shell(&self.fleet.lab.directory(team), script);
        shell.env("LVS_LOGIN", std::fs::read_to_string(login).unwrap());
        shell
    }

    fn as_team(&self, team: &str, script: &str) -> CtlOutput {
        let mut shell = self.team_shell(team, script);
        self.fleet.lab.node(CLIENT.0).namespace.run_inside(|| shell.output()).unwrap().into()
    }

    fn register(&self, (name, address): Machine) {
        let value = format!(r#"{{"targets": ["{address}:8080"]}}"#);
        self.etcd.etcdctl(&["put", &format!("/search/{name}"), &value]);
    }

    fn deregister(&self, (name, address): Machine) {
        self.etcd.etcdctl(&["del", &format!("/search/{name}")]);
        eventually("the pool no longer has the machine", TIMEOUT, || {
            let pool = self.as_team("search", "lvsctl pool list search-web");
            (pool.code == 0 && !pool.out.contains(&format!(" {address}:"))).then_some(())
        });
    }

    fn start_application(&self, (name, _): Machine, port: u16) -> WebServer {
        WebServer::start(self.fleet.lab.node(name), port)
    }

    fn start_load(&self, port: u16) -> HttpClient {
        let (client, service) = (self.fleet.lab.node(CLIENT.0), SocketAddr::from((VIP, port)));
        eventually("the first page", TIMEOUT, || {
            client.namespace.run_inside(|| fetch_server_name(service, http_timeout())).ok()
        });
        HttpClient::start(client, service, Duration::from_millis(150), http_timeout())
    }

    /// Runs a team's deployment job, and restarts its `applications` when it says so. Returns whether it succeeded.
    fn deploy(&self, team: &str, port: u16, applications: &mut Vec<(Machine, WebServer)>) -> bool {
        let servers: Vec<String> = applications.iter().map(|(it, _)| it.1.to_string()).collect();
        let mut job = self.team_shell(team, &guide_blocks("## A deployment job", "sh")[0]);
        job.env("SERVERS", servers.join(" ")).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut job = self.fleet.lab.node(CLIENT.0).namespace.run_inside(|| job.spawn()).unwrap();
        for line in BufReader::new(job.stdout.take().unwrap()).lines().map(Result::unwrap) {
            let Some(address) = line.strip_prefix("restart ") else { continue };
            let (machine, application) = applications.remove(0);
            assert_eq!(machine.1.to_string(), address);
            drop(application);
            applications.push((machine, self.start_application(machine, port)));
            writeln!(job.stdin.as_ref().unwrap()).unwrap();
        }
        job.wait().unwrap().success()
    }

    /// Starts and terminates ten machines. Returns the periods in which one that had no notice was still listed.
    fn autoscale(&self, load: &HttpClient) -> Vec<(Instant, Instant)> {
        let token = self.fleet.root.directory.join("join-token");
        let command = guide_blocks("## An autoscaler", "sh").remove(0);
        let _created =
            self.as_root(&format!("umask 077; {} >join-token", command.trim())).expect_success();
        let image = guide_blocks("## An autoscaler", "toml")[0]
            .replace("/etc/lvsmesh/join-token", token.to_str().unwrap());
        let mut accidents = Vec::new();
        for number in 0..10 {
            let slot = SLOTS[number % 2];
            // The application is listed before the machine has the VIP.
            let application = self.start_application(slot, 8080);
            self.register(slot);
            if number == 0 {
                eventually("explain says what the server waits for", TIMEOUT, || {
                    let text = self.as_team("search", "lvsctl explain search").out;
                    text.contains("accepts a connection at the VIP").then_some(())
                });
            }
            let mut agent = self.fleet.new_real_server(slot.0, &format!("auto-{number}"));
            agent.append_config(&image);
            let known = load.requests().len();
            agent.start();
            eventually(&format!("a page from auto-{number}"), TIMEOUT, || {
                load.requests()[known..]
                    .iter()
                    .any(|it| it.result.as_deref() == Ok(slot.0))
                    .then_some(())
            });
            let has_notice = number % 3 != 2;
            if has_notice {
                self.deregister(slot);
            }
            let terminated_at = Instant::now();
            drop(application);
            terminate(&self.fleet.lab, &mut agent);
            if !has_notice {
                self.deregister(slot);
                accidents.push((terminated_at, Instant::now()));
            }
        }
        accidents
    }
}

#[test]
fn two_teams_deploy_beside_an_autoscaler_without_failed_requests() {
    let site = Site::start();
    let mut shop = Vec::from(SHOP.map(|it| (it, site.start_application(it, 80))));
    let mut search = Vec::from(SEARCH.map(|it| (it, site.start_application(it, 8080))));
    site.apply_document();
    let _logged_in =
        site.as_team("search", "printenv LVS_LOGIN | lvsctl login - --as deploy").expect_success();
    let (shop_load, search_load) = (site.start_load(80), site.start_load(8080));

    let accidents = std::thread::scope(|scope| {
        scope.spawn(|| assert!(site.deploy("shop", 80, &mut shop)));
        scope.spawn(|| assert!(site.deploy("search", 8080, &mut search)));
        site.autoscale(&search_load)
    });
    site.fleet.wait_until_healthy_with(&[]);
    for (load, excused) in [(shop_load, &[][..]), (search_load, &accidents)] {
        let mut failed = load.requests();
        failed.retain(|it| {
            it.result.is_err() && !excused.iter().any(|(from, to)| it.overlaps(*from, *to))
        });
        assert!(failed.is_empty(), "{failed:?}\n{}", site.fleet.lvsctl("events").out);
    }

    let events =
        site.as_team("search", &guide_blocks("## A deployment job", "sh")[1]).expect_success();
    for change in ["added", "removed"] {
        assert_eq!(events.matches(&format!("{change} {}:8080", SLOTS[0].1)).count(), 5, "{events}");
    }
    assert!(events.contains("operator/search") && !events.contains("operator/shop"), "{events}");
}

#[test]
fn nobody_undoes_the_work_of_another_author_by_accident() {
    let site = Site::start();
    let mut shop = Vec::from(SHOP.map(|it| (it, site.start_application(it, 80))));
    let _search = SEARCH.map(|it| site.start_application(it, 8080));
    site.apply_document();
    let assert_fails = |output: CtlOutput, code: i32, text: &str| {
        assert!(output.code == code && output.err.contains(text), "{output:?}");
    };

    // The job stops at a server that an operator has drained.
    let _drained = site.as_root("lvsctl drain rs-1 -m 'corrupt disk'").expect_success();
    assert!(!site.deploy("shop", 80, &mut shop));
    let status = site.fleet.lvsctl("status").out;
    assert!(status.contains("corrupt disk") && !status.contains("operator/shop"), "{status}");
    assert_fails(site.as_team("shop", "lvsctl undrain rs-1 --yes"), 9, "corrupt disk");
    let _returned = site.as_root("lvsctl undrain rs-1 --wait").expect_success();
    let _drained = site.as_team("shop", "lvsctl drain rs-1 -m mine").expect_success();
    assert_fails(site.as_root("lvsctl undrain rs-1"), 1, "operator/shop: mine");
    let _returned = site.as_root("lvsctl undrain rs-1 --yes --wait").expect_success();
    assert_fails(site.as_team("shop", &format!("lvsctl drain {}", SEARCH[0].1)), 9, "shop-*");
    assert!(
        site.as_team("shop", "lvsctl auth can-i drain").out.contains("only in the pools shop-*")
    );

    assert_fails(site.as_root("lvsctl service set shop pool=search-web"), 1, "lacks 2 of the 2");
    let file = "{pools: [{name: shop-web, check: none, real_servers: [{address: 192.168.3.3}]}], \
                services: [{name: blog, vip: web, port: 81, pool: shop-web}]}";
    let command = format!("echo '{file}' | lvsctl service set -f - --max-delete 5");
    assert_fails(site.as_root(&command), 1, "service shop uses pool shop-web");

    let _created = site.as_root("lvsctl operator create ci --role editor").expect_success();
    let change = "lvsctl service set search scheduler=rr --confirm-within 10m";
    let _pending =
        site.as_root("lvsctl service set shop scheduler=rr --confirm-within 10m").expect_success();
    let command = format!("printenv LVS_LOGIN | lvsctl login -; {change} --timeout 8s");
    assert_fails(site.as_team("ci", &command), 5, "revision 2 by local/lvs-1 awaits confirmation");
    let _joined = site.as_team("ci", &format!("{change} --yes")).expect_success();
    assert_fails(site.as_root("lvsctl rollback --pending 2"), 5, "revision 2 is still in force");
}
