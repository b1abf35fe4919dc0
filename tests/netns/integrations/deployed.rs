//! Discovery sources and notification receivers in realistic deployments: with client certificates, proxies and their
//! own formats.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, Topology};
use lvsmesh_tests::document::{CLIENT, Document, LVS_1};
use lvsmesh_tests::eventually;
use lvsmesh_tests::fleet::Fleet;
use lvsmesh_tests::lab::Node;
use lvsmesh_tests::process::Process;

const TIMEOUT: Duration = Duration::from_secs(60);

fn start_process(node: &Node, directory: &Path, command_line: &str) -> Process {
    let mut words = command_line.split(' ');
    let program = words.next().expect("a line has a word");
    let mut command = Command::new(program);
    command.args(words).current_dir(directory);
    Process::start(
        &node.namespace,
        program,
        &mut command,
        &directory.join(format!("{program}.log")),
    )
    .expect("it is installed")
}

/// Runs a shell script on `node`, and returns its stdout if it succeeds.
fn run_script(node: &Node, directory: &Path, script: &str) -> Option<String> {
    let mut command = Command::new("sh");
    command.args(["-ec", script]).current_dir(directory);
    let output = node.namespace.run_inside(|| command.output()).ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

fn wait_for_event(fleet: &Fleet, text: &str) {
    eventually(text, TIMEOUT, || {
        fleet.ctl.run(&["events", "-n", "0"]).out.contains(text).then_some(())
    });
}

#[test]
fn pool_is_discovered_from_etcd_that_requires_client_certificates() {
    let fleet = Fleet::start();
    let (node, files, address) = (fleet.client(), fleet.lab.directory("secrets"), CLIENT.1);
    let new_certificate =
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1";
    let leaf = "-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:false";
    let certificates = format!(
        "{new_certificate} -subj /CN=ca -keyout ca.key -out ca.pem
         {new_certificate} {leaf} -subj /O=etcd -addext subjectAltName=IP:{address} -keyout etcd.key -out etcd.pem
         # X.509 version 1.
         openssl req -newkey rsa:2048 -nodes -subj /O=lvsmesh -keyout own.key |
           openssl x509 -req -CA ca.pem -CAkey ca.key -out own.pem"
    );
    run_script(node, &files, &certificates).expect("openssl is installed");
    let url = format!("https://{address}:2379");
    let tls =
        "--cert-file etcd.pem --key-file etcd.key --trusted-ca-file ca.pem --client-cert-auth";
    let _etcd = start_process(
        node,
        &files,
        &format!("etcd --listen-client-urls {url} --advertise-client-urls {url} {tls}"),
    );
    let put = format!(
        r#"ETCDCTL_API=3 etcdctl --endpoints {url} --cacert ca.pem --cert own.pem --key own.key put /web/a '{{"targets": ["10.9.0.1:80"]}}'"#
    );
    eventually("etcd answers", TIMEOUT, || run_script(node, &files, &put));

    let files = files.display();
    let apply = |keys: &str| {
        let source = format!(
            "etcd: {{ prefix: /web/, endpoints: ['{url}'], ca_file: {files}/ca.pem{keys} }}"
        );
        let pools_and_services = format!("pools: [{{ name: web, discovery: {{ {source} }} }}]\n");
        fleet.apply(&Document { pools_and_services, ..Document::vip_only() });
    };
    apply("");
    wait_for_event(&fleet, "discovery for pool web is failing");
    apply(&format!(", cert_file: {files}/own.pem, key_file: {files}/own.key"));
    fleet
        .wait_for_status("the pool is filled", TIMEOUT, |status| status.pools[0].real_servers == 1);
    wait_for_event(&fleet, "discovery for pool web has recovered");
}

#[test]
fn removed_webhook_and_discovery_source_are_not_reported_as_recovered() {
    let fleet = Fleet::start();
    let url = format!("http://{}:9093", CLIENT.1);
    let source = format!("etcd: {{ prefix: /web/, endpoints: ['{url}'] }}");
    fleet.apply(&Document {
        extra_fleet_keys: format!(", notifications: {{ webhooks: [{{ url: '{url}/hook' }}] }}"),
        pools_and_services: format!("pools: [{{ name: web, discovery: {{ {source} }} }}]\n"),
        ..Document::vip_only()
    });
    wait_for_event(&fleet, "discovery for pool web is failing");
    wait_for_event(&fleet, &format!("notifications to {url} are failing"));
    fleet.apply(&Document::vip_only());
    wait_for_event(&fleet, "discovery for pool web was removed");
    wait_for_event(&fleet, &format!("notifications to {url} was removed"));
}

#[test]
fn active_alerts_are_resent_after_alertmanager_restarts() {
    let mut fleet = Fleet::start();
    let (node, directory, address) =
        (&fleet.client().clone(), fleet.lab.directory(CLIENT.0), CLIENT.1);
    let url = format!("http://{address}:9093/api/v2/alerts");
    fleet.apply(&Document {
        extra_fleet_keys: format!(", notifications: {{ webhooks: [{{ url: '{url}', format: alertmanager }}] }}"),
        pools_and_services: "pools: [{ name: web, real_servers: [{ address: 10.9.0.1, port: 80 }, { address: 10.9.0.2, port: 80 }] }]\n".into(),
        ..Document::vip_only()
    });
    let _drained = fleet.ctl.run(&["drain", "10.9.0.1"]).expect_success();
    wait_for_event(&fleet, &format!("notifications to http://{address}:9093 are failing"));

    std::fs::write(
        directory.join("alerts.yml"),
        "route: { receiver: none }\nreceivers: [{ name: none }]\n",
    )
    .expect("the lab's directory is writable");
    let command_line = "prometheus-alertmanager --config.file=alerts.yml --storage.path=. --cluster.listen-address=";
    let alertmanager = start_process(node, &directory, command_line);
    let wait_for_alert = |labels: &str, is_firing: bool| {
        eventually(&format!("{labels} fires: {is_firing}"), TIMEOUT, || {
            let alerts = run_script(node, &directory, &format!("curl -sf --noproxy '*' {url}"))?;
            (alerts.contains(labels) == is_firing).then_some(())
        });
    };
    let drained = r#""alertname":"drained","fleet":"lab","real_server":"10.9.0.1"#;
    wait_for_alert(drained, true);
    fleet.kill("rs-1");
    wait_for_alert("node-lost", true);
    wait_for_event(&fleet, ":9093 have recovered");
    drop(alertmanager);
    let _restarted = start_process(node, &directory, command_line);
    wait_for_alert(drained, true);
    wait_for_alert("node-lost", true);
    let _removed = fleet.ctl.run(&["node", "remove", "rs-1", "--force", "--yes"]).expect_success();
    let _undrained = fleet.ctl.run(&["undrain", "10.9.0.1"]).expect_success();
    wait_for_alert(drained, false);
    wait_for_alert("node-lost", false);
}

#[test]
fn discovery_reports_tls_errors_and_trusts_a_new_system_ca_after_reload() {
    let mut cluster = Cluster::start_fleet("auto", Topology::Pair);
    let (node, files, address) =
        (cluster.lab.node(CLIENT.0).clone(), cluster.lab.directory(CLIENT.0), CLIENT.1);
    let new_certificate = format!(
        "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=sd -addext subjectAltName=IP:{address}"
    );
    let certificates = format!(
        "{new_certificate} -keyout 1.key -out 1.pem; {new_certificate} -addext basicConstraints=CA:FALSE -keyout 2.key -out 2.pem
         cp 1.pem system.pem; echo '[{{\"targets\": [\"10.9.0.1:80\"]}}]' >web
         printf 'HTTP/1.0 200 OK\\r\\nContent-Length: %s\\r\\n\\r\\n' $(wc -c <web) | cat - web >sd"
    );
    run_script(&node, &files, &certificates).expect("openssl is installed");
    let _servers = [1, 2].map(|n| {
        start_process(
            &node,
            &files,
            &format!("openssl s_server -HTTP -port 844{n} -cert {n}.pem -key {n}.key"),
        )
    });
    cluster.restart_with_prelude(
        LVS_1.0,
        &format!("export SSL_CERT_FILE={}/system.pem", files.display()),
    );
    cluster.converge_on_first_director();
    for (n, error) in [(1, "basicConstraints=CA:FALSE"), (2, "not signed by a trusted CA")] {
        let add = format!(
            "pool add p{n} check=none discovery.http.url=https://{address}:844{n}/sd discovery.http.interval=1s"
        );
        cluster.wait_for_output(LVS_1.0, &add, 0, "");
        cluster.wait_for_status(LVS_1.0, error, |status| format!("{status:?}").contains(error));
    }
    run_script(&node, &files, "cat 2.pem >>system.pem").unwrap();
    cluster.agents[LVS_1.0].run_subcommand_ok(&["reload"]);
    cluster
        .wait_for_status(LVS_1.0, "the pool is filled", |status| status.pools[1].real_servers == 1);
}

#[test]
fn http_discovery_uses_the_proxy_from_the_environment() {
    let mut cluster = Cluster::start_fleet("strict", Topology::Pair);
    let proxy = cluster
        .lab
        .node(CLIENT.0)
        .namespace
        .run_inside(|| TcpListener::bind((CLIENT.1, 3128)))
        .expect("the port is free");
    std::thread::spawn(move || {
        for mut connection in proxy.incoming().flatten().take(1000) {
            let head: Vec<String> = BufReader::new(&connection)
                .lines()
                .map_while(Result::ok)
                .take_while(|line| !line.is_empty())
                .collect();
            if head.first().is_some_and(|line| line.starts_with("GET http://sd.lab.test/web ")) {
                let body = r#"[{"targets": ["10.9.0.1:80", "web-2.lab.test:80"]}]"#;
                let _sent = write!(
                    connection,
                    "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}",
                    body.len()
                );
            }
        }
    });
    let rest = "pools: [{ name: web, discovery: { http: { url: 'http://sd.lab.test/web', interval: 500ms } } }]\n";
    for name in cluster.agents.keys().cloned().collect::<Vec<_>>() {
        cluster.restart_with_prelude(&name, &format!("export HTTP_PROXY=http://{}:3128", CLIENT.1));
        cluster.converge_on_first_director();
    }
    let _applied = cluster
        .ctl(LVS_1.0)
        .apply(&Document { pools_and_services: rest.into(), ..cluster.document() }.to_yaml(), &[])
        .expect_success();
    cluster.wait_for_status(LVS_1.0, "the address is taken and the name passed over", |status| {
        status.pools.first().is_some_and(|pool| pool.real_servers == 1)
            && status.all_warnings().contains("is a host name")
    });
}
