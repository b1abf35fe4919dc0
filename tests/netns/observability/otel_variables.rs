//! The `OTEL_*` variables of the monitoring guide, against a third-party OTLP receiver.

use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, LVS_1};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::peers::{Nginx, OtlpReceiver};
use lvsmesh_tests::{Lab, eventually};
use nix::sys::signal::Signal;

const TIMEOUT: Duration = Duration::from_secs(60);
const ALL: [bool; 3] = [true; 3];
const NO_TRACES: [bool; 3] = [false, true, true];

struct Bench {
    receiver: OtlpReceiver,
    fleet: Fleet,
}

impl Bench {
    fn start() -> Self {
        let lab = Lab::new(&[LVS_1, CLIENT]);
        let receiver = OtlpReceiver::start(&lab, lab.node(CLIENT.0));
        let options = Options { voters: &[(LVS_1.0, &["director"])], ..Options::default() };
        Self { receiver, fleet: Fleet::start_on(lab, &options) }
    }

    /// Restarts the agent with the service name `name`. In `variables`, `~` stands for `OTEL_EXPORTER_OTLP_`, and `@`
    /// for the receiver's address.
    fn restart(&mut self, name: &str, variables: &str) {
        let variables = format!("~ENDPOINT=http://@:4317 OTEL_SERVICE_NAME={name} {variables}")
            .replace('~', "OTEL_EXPORTER_OTLP_")
            .replace('@', &CLIENT.1.to_string());
        let agent = self.fleet.agent_mut(LVS_1.0);
        agent.set_environment(&variables);
        agent.stop_with(Signal::SIGTERM);
        agent.start();
        eventually("a traced call", TIMEOUT, || self.fleet.ctl.status());
    }

    fn signals(&self, name: &str) -> [bool; 3] {
        self.receiver.count_batches(name).map(|count| count > 0)
    }

    /// Checks which of traces, metrics and logs each case exports by the time that its agent has stopped.
    fn assert_signals(&mut self, cases: &[(&str, [bool; 3])]) {
        for (number, (variables, _)) in cases.iter().enumerate() {
            self.restart(&format!("case-{number}"), variables);
        }
        self.restart("last", "OTEL_METRIC_EXPORT_INTERVAL=200 OTEL_BSP_SCHEDULE_DELAY=200");
        eventually("the last run", TIMEOUT, || (self.signals("last") == ALL).then_some(()));
        for (number, (variables, expected)) in cases.iter().enumerate() {
            assert_eq!(self.signals(&format!("case-{number}")), *expected, "{variables}");
        }
    }

    fn count_in_log(&self, text: &str) -> usize {
        self.fleet.agent(LVS_1.0).read_log().matches(text).count()
    }

    fn dropped(&self, signal: &str) -> f64 {
        let metrics = self.fleet.metrics(LVS_1.0);
        let prefix = format!("lvsmesh_telemetry_dropped_total{{signal=\"{signal}\"}} ");
        let value = metrics.lines().find_map(|line| line.strip_prefix(&prefix)?.parse().ok());
        value.expect("the counter exists")
    }

    /// Starts nginx with `servers`, one of which listens on port 5317.
    fn start_proxy(&self, servers: &str) -> Nginx {
        let (fleet, address) = (&self.fleet, CLIENT.1.to_string());
        let files = fleet.ca.issue_node(&fleet.lab.directory("proxy"), &address);
        let tls = format!(
            "ssl_certificate {}; ssl_certificate_key {}; ssl_client_certificate {}; ssl_verify_client on;",
            files.cert.display(),
            files.key.display(),
            files.ca.display()
        );
        let servers = servers.replace('@', &address).replace("TLS;", &tls);
        let proxy = Nginx::start_with_servers(&fleet.lab, fleet.client(), &files, &servers);
        eventually("nginx listens", TIMEOUT, || {
            fleet
                .client()
                .namespace
                .run_inside(|| std::net::TcpStream::connect((CLIENT.1, 5317)))
                .ok()
        });
        proxy
    }
}

#[test]
fn variables_select_the_signals() {
    let mut bench = Bench::start();
    bench.assert_signals(&[
        ("OTEL_SDK_DISABLED=true", [false; 3]),
        ("OTEL_TRACES_EXPORTER=none", NO_TRACES),
        ("OTEL_METRICS_EXPORTER=none OTEL_LOGS_EXPORTER=none", [true, false, false]),
        ("OTEL_TRACES_SAMPLER=always_off", NO_TRACES),
        ("OTEL_TRACES_SAMPLER=parentbased_traceidratio OTEL_TRACES_SAMPLER_ARG=0", NO_TRACES),
        ("OTEL_TRACES_SAMPLER=traceidratio OTEL_TRACES_SAMPLER_ARG=1", ALL),
        ("OTEL_TRACES_SAMPLER=xray ~COMPRESSION=zstd ~TIMEOUT=soon", ALL),
        ("~PROTOCOL=http/json ~LOGS_PROTOCOL=grpc", [false, false, true]),
        ("~ENDPOINT=http://@:1 ~LOGS_ENDPOINT=http://@:4318/v1/logs", [false, false, true]),
        ("OTEL_RESOURCE_ATTRIBUTES=service.name=other,service.instance.id=rack%207", ALL),
    ]);
    for value in ["SAMPLER=xray", "COMPRESSION=zstd", "TIMEOUT=soon", "PROTOCOL=http/json"] {
        assert_eq!(bench.count_in_log(value), 1, "{value}");
    }
    assert!(bench.receiver.logs().iter().any(|it| it.node == "rack 7"));
}

#[test]
fn headers_compression_and_client_certificates_reach_the_receiver() {
    let mut bench = Bench::start();
    let _proxy = bench.start_proxy(
        "server { listen 5317 ssl http2; TLS; if ($http_x_token != 'a b') { return 401; }
           if ($http_grpc_encoding != gzip) { return 400; } location / { grpc_pass grpc://@:4317; } }
         server { listen 5318 ssl; TLS; if ($http_x_token != 'a b') { return 401; }
           if ($http_content_encoding != gzip) { return 400; } location / { proxy_pass http://@:4318; } }\n",
    );
    let files = bench.fleet.ca.issue_operator(&bench.fleet.lab.directory("exporter"), "exporter");
    let (ca, cert, key) = (files.ca.display(), files.cert.display(), files.key.display());
    let anonymous = format!(
        "~ENDPOINT=https://@:5317 ~CERTIFICATE={ca} ~HEADERS=x-token=a%20b ~COMPRESSION=gzip"
    );
    let grpc = format!("{anonymous} ~CLIENT_CERTIFICATE={cert} ~CLIENT_KEY={key}");
    let http = format!("{grpc} ~ENDPOINT=https://@:5318 ~PROTOCOL=http/protobuf");
    let overridden = format!("{http} ~TRACES_HEADERS=x-token=c ~LOGS_COMPRESSION=none");
    bench.assert_signals(&[
        (&anonymous, [false; 3]),
        (&grpc, ALL),
        (&http, ALL),
        (&overridden, [false, true, false]),
    ]);
}

#[test]
fn timeout_ends_an_attempt_and_losses_are_counted() {
    let mut bench = Bench::start();
    bench.receiver.signal(Signal::SIGSTOP);
    bench.restart("slow", "~TIMEOUT=1234 OTEL_METRIC_EXPORT_INTERVAL=200");
    let agent = bench.fleet.agent(LVS_1.0);
    agent.wait_for_log("cannot export logs, retrying: no response within 1234 ms");
    agent.wait_for_log("cannot export metrics, dropping some");
    bench.receiver.signal(Signal::SIGCONT);
    eventually("all signals arrive", TIMEOUT, || (bench.signals("slow") == ALL).then_some(()));
    assert!(bench.dropped("metrics") > 0.0 && bench.dropped("logs") < 1.0);

    let _proxy =
        bench.start_proxy("server { listen 5317; return 200 '\n\x0e\x08\x01\x12\nover quota'; }\n");
    bench.restart(
        "partial",
        "~METRICS_ENDPOINT=http://@:5317 ~METRICS_PROTOCOL=http/protobuf OTEL_METRIC_EXPORT_INTERVAL=200",
    );
    eventually("three batches", TIMEOUT, || (bench.dropped("metrics") >= 3.0).then_some(()));
    bench.fleet.agent(LVS_1.0).wait_for_log("partial success for metrics: 1 rejected: over quota");
    assert_eq!(bench.count_in_log("over quota"), 1);
}

#[test]
fn unsampled_parent_is_not_exported_and_lvsctl_trace_still_works() {
    let mut bench = Bench::start();
    bench.restart("agent", "OTEL_BSP_SCHEDULE_DELAY=200");
    bench.fleet.ctl.otlp_endpoint = Some(bench.receiver.grpc_endpoint.clone());
    let (ctl, receiver) = (&bench.fleet.ctl, &bench.receiver);
    let [unsampled, sampled] = [("a", "00"), ("b", "01")].map(|(digit, flags)| {
        let trace = digit.repeat(32);
        let address = format!("192.168.3.2{flags}");
        let vrid = format!("vrrp.vrid=1{flags}");
        let mut command = ctl.command(&["vip", "add", digit, &address, &vrid]);
        command.env("TRACEPARENT", format!("00-{trace}-{}-{flags}", digit.repeat(16)));
        let output = ctl.namespace.run_inside(|| command.output()).expect("lvsctl starts");
        assert!(output.status.success(), "{output:?}");
        let shown = ctl.run(&["trace", "-o", "json"]).expect_success();
        assert!(shown.contains(&trace) && shown.contains("raft.apply"), "{shown}");
        trace
    });
    for service in ["lvsctl", "agent"] {
        eventually(&format!("a sampled span of {service}"), TIMEOUT, || {
            let mut spans = receiver.spans().into_iter();
            spans.find(|it| it.trace == sampled && it.resource["service.name"] == service)
        });
    }
    assert!(receiver.spans().iter().all(|it| it.trace != unsampled));
}
