//! The message of a director that sees neither a leader nor a holder.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, Topology};
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1};
use lvsmesh_tests::peers::MailServer;
use lvsmesh_tests::{eventually, timing};
use serde_json::Value;

const FORMATS: [&str; 5] = ["json", "slack", "teams", "dingtalk", "alertmanager"];
const TIMEOUT: Duration = Duration::from_secs(90);

/// Longer than a director waits before it reports.
const QUIET_PERIOD: Duration = Duration::from_secs(25);

/// Records the request line and the body of each webhook.
struct Webhooks(Arc<Mutex<Vec<(String, String)>>>);

impl Webhooks {
    /// Listens on the client's machine, and applies `document` with a webhook of each format, and with mail.
    fn start(cluster: &Cluster, mut document: Document) -> Self {
        let client = &cluster.lab.node(CLIENT.0).namespace;
        let listener = client.run_inside(|| TcpListener::bind((CLIENT.1, 9000))).unwrap();
        let requests = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&requests);
        std::thread::spawn(move || {
            for mut connection in listener.incoming().flatten() {
                let mut reader = BufReader::new(&connection);
                let lines = reader.by_ref().lines().map_while(Result::ok);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let length = head.iter().find_map(|line| {
                    line.to_lowercase().strip_prefix("content-length: ")?.parse().ok()
                });
                let mut body = String::new();
                if let Some(length) = length
                    && reader.take(length).read_to_string(&mut body).is_ok()
                {
                    recorded.lock().unwrap().push((head[0].clone(), body));
                    let response =
                        "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
                    let _sent = connection.write_all(response.as_bytes());
                }
            }
        });
        let address = CLIENT.1;
        let hook = |format| {
            format!("{{ url: 'http://{address}:9000/{format}/api/v2/alerts', format: {format} }}")
        };
        let mail = format!("{{ to: [ops@lab.test], from: lvs@lab.test, server: '{address}:25' }}");
        let hooks = FORMATS.map(hook).join(", ");
        document.extra_fleet_keys +=
            &format!(", notifications: {{ mail: {mail}, webhooks: [{hooks}] }}");
        let _applied = cluster.ctl(LVS_1.0).apply(&document.to_yaml(), &[]).expect_success();
        cluster.converge_on_first_director();
        Self(requests)
    }

    /// Returns the bodies in `format` that contain `text`.
    fn bodies(&self, format: &str, text: &str) -> Vec<String> {
        let requests = self.0.lock().unwrap().clone();
        let is_wanted =
            |(line, body): &(String, String)| line.contains(format) && body.contains(text);
        requests.into_iter().filter(is_wanted).map(|(_, body)| body).collect()
    }

    fn wait_for(&self, format: &str, text: &str, count: usize) -> Vec<String> {
        eventually(&format!("{count} of `{text}` as {format}"), TIMEOUT, || {
            Some(self.bodies(format, text)).filter(|bodies| bodies.len() >= count)
        })
    }

    fn assert_no_report(&self, description: &str) {
        timing::assert_no_fault_for(description, QUIET_PERIOD, || {
            self.bodies("json", "holder-missing").pop()
        });
    }
}

#[test]
fn sole_survivor_reports_the_outage_and_its_end_once_to_every_target() {
    let mut cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    let mail_server = MailServer::start(&cluster.lab, cluster.lab.node(CLIENT.0), None);
    let webhooks = Webhooks::start(&cluster, cluster.document());
    cluster.power_off(RS_1.0);
    cluster.power_off(LVS_1.0);

    let start = "lvs-2 sees no leader, and no holder of VIP group web, second";
    let alerts = webhooks.wait_for("alertmanager", start, 2);
    let first_alert = |body: &str| serde_json::from_str::<Value>(body).unwrap()[0].clone();
    let firing = first_alert(&alerts[1]);
    assert_eq!(firing["labels"]["alertname"], "holder-missing");
    assert_eq!(firing["labels"]["severity"], "critical");
    assert!(firing["endsAt"].as_str() > first_alert(&alerts[0])["endsAt"].as_str());
    assert!(alerts[0].contains("it cannot reach lvs-1, rs-1"), "{}", alerts[0]);

    cluster.power_on(RS_1.0);
    cluster.start(RS_1.0);
    let end = "VIP group web, second: lvs-2 sees a";
    let resolved = first_alert(&webhooks.wait_for("alertmanager", end, 1)[0]);
    assert_eq!(resolved["labels"], firing["labels"]);
    assert!(resolved.get("startsAt").is_none(), "{resolved}");
    let mails = |text: &str| mail_server.mails().iter().filter(|it| it.text.contains(text)).count();
    eventually("the mail about the end", TIMEOUT, || (mails(end) > 0).then_some(()));
    assert_eq!([mails(start), mails(end)], [1, 1]);
    for format in FORMATS.into_iter().filter(|it| *it != "alertmanager") {
        assert_eq!(
            [start, end].map(|text| webhooks.bodies(format, text).len()),
            [1, 1],
            "{format}"
        );
    }
}

#[test]
fn failover_and_the_start_of_a_lone_agent_are_not_reported() {
    let mut cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    let webhooks = Webhooks::start(&cluster, cluster.document());
    cluster.power_off(LVS_1.0);
    webhooks.wait_for("json", "vips-moved", 1);
    webhooks.assert_no_report("a failover");

    cluster.kill(LVS_2.0);
    cluster.kill(RS_1.0);
    cluster.start(LVS_2.0);
    webhooks.assert_no_report("the other machines may be booting");
    webhooks.wait_for("json", "holder-missing", 1);
}

#[test]
fn survivor_of_a_pair_reports_only_the_set_that_it_may_not_hold() {
    let mut cluster = Cluster::start_fleet("auto", Topology::Pair);
    let mut document = cluster.document();
    document.extra_vip_groups += "  - { name: db, addresses: [192.168.3.120], interface: eth0, failover_set: db, \
                                  directors: [lvs-1], vrrp: { vrid: 60 } }\n";
    let webhooks = Webhooks::start(&cluster, document);
    cluster.wait_for_output(LVS_2.0, "events", 0, "lvs-1 holds failover set db");
    cluster.power_off(LVS_1.0);

    let report = webhooks.wait_for("json", "holder-missing", 1).remove(0);
    let report: Value = serde_json::from_str(&report).unwrap();
    assert_eq!(report["subject"], "lab: lvs-2 sees NO HOLDER of db");
    assert_eq!(report["events"][0]["failover_set"], "db");
    timing::assert_no_fault_for("the default set has a holder", QUIET_PERIOD, || {
        webhooks.bodies("json", "holder-missing").get(1).cloned()
    });
}
