//! Each apply and each failover is one trace, both at a third-party OTLP receiver and in the agents' own records.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::{Duration, UNIX_EPOCH};

use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Fleet, Options, reference_lab};
use lvsmesh_tests::peers::{Nginx, OtlpReceiver, Span};
use lvsmesh_tests::{Lab, eventually, link, timing};
use nix::sys::signal::Signal;
use serde_json::Value;

/// Returns the name of the node that emitted `span`, from its resource attributes.
fn span_node(span: &Span) -> Option<String> {
    let keys = ["service.instance.id", "host.name", "lvsmesh.node"];
    keys.iter().find_map(|key| span.resource.get(*key)).cloned()
}

#[test]
fn one_apply_is_one_trace_with_spans_from_every_node() {
    let extra_servers =
        [("rs-2", Ipv4Addr::new(192, 168, 3, 4)), ("rs-3", Ipv4Addr::new(192, 168, 3, 5))];
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1, extra_servers[0], extra_servers[1], CLIENT]);
    let receiver = OtlpReceiver::start(&lab, lab.node(CLIENT.0));
    let options = Options {
        otlp_endpoint: Some(receiver.grpc_endpoint.clone()),
        extra_real_servers: &["rs-2", "rs-3"],
        ..Options::default()
    };
    let fleet = Fleet::start_on(lab, &options);
    fleet.wait_until_converged();
    let document = Document::reference("50s");
    let listed =
        extra_servers.map(|(_, address)| format!("      - {{ address: {address}, port: 80 }}\n"));
    let pools_and_services =
        document.pools_and_services.replace("    check:", &(listed.concat() + "    check:"));
    fleet.apply(&Document { pools_and_services, ..document });
    let names: BTreeSet<String> = fleet.node_names().into_iter().collect();

    let nodes_by_trace = |name: &str| -> BTreeMap<String, BTreeSet<String>> {
        let mut nodes: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for span in receiver.spans().into_iter().filter(|span| span.name == name) {
            nodes.entry(span.trace.clone()).or_default().extend(span_node(&span));
        }
        nodes
    };
    let trace = eventually(
        "one trace has an apply and spans of all five nodes",
        Duration::from_secs(30),
        || {
            let applied = nodes_by_trace("raft.apply");
            let performed = nodes_by_trace("kernel.perform");
            nodes_by_trace("api.apply").into_keys().find(|trace| {
                applied.get(trace).is_some_and(|nodes| *nodes == names)
                    && performed.contains_key(trace)
            })
        },
    );

    let trace_spans = || -> Vec<Span> {
        receiver.spans().into_iter().filter(|span| span.trace == trace).collect()
    };
    // Each node exports a span on its own schedule after the span ends, so a parent may arrive after its children.
    let spans = eventually("every span's parent is there", Duration::from_secs(30), || {
        let spans = trace_spans();
        let ids: BTreeSet<&str> = spans.iter().map(|span| span.id.as_str()).collect();
        let is_orphan = |span: &Span| {
            span.name != "api.apply"
                && span.name.contains('.')
                && !span.parent.is_empty()
                && !ids.contains(span.parent.as_str())
        };
        let is_complete = !spans.iter().any(is_orphan);
        is_complete.then_some(spans)
    });
    for expected in ["api.apply", "raft.propose", "raft.apply", "reconcile.round", "kernel.perform"]
    {
        assert!(spans.iter().any(|span| span.name == expected), "no span {expected} in {spans:#?}");
    }
    let successful_apply = [
        ("rpc.system.name", "grpc"),
        ("rpc.method", "lvsmesh.v1.Control/Apply"),
        ("rpc.response.status_code", "OK"),
    ];
    let is_successful_apply = |span: &Span| {
        successful_apply
            .iter()
            .all(|(key, value)| span.attributes.get(*key).is_some_and(|it| it == value))
    };
    assert!(spans.iter().any(is_successful_apply), "{spans:#?}");
    for name in [RS_1.0, "rs-2", "rs-3"] {
        fleet.wait_for_status(
            &format!("the trace has all that {name} did to its kernel"),
            Duration::from_secs(30),
            |status| {
                let is_nodes_operation = |span: &Span| {
                    span.name == "kernel.perform" && span_node(span).as_deref() == Some(name)
                };
                let nodes_by_trace =
                    trace_spans().into_iter().filter(is_nodes_operation).count() as u64;
                nodes_by_trace > 0
                    && status.node(name).is_some_and(|node| node.operations == nodes_by_trace)
            },
        );
    }
}

#[test]
fn all_signals_arrive_over_http() {
    assert_all_signals_arrive(format!("http://{}:4318", CLIENT.1));
}

#[test]
fn all_signals_arrive_over_grpc() {
    assert_all_signals_arrive(format!("http://{}:4317", CLIENT.1));
}

#[test]
fn all_signals_arrive_with_tls_over_http() {
    assert_all_signals_arrive(format!("https://{TLS_PROXY}:4318"));
}

#[test]
fn all_signals_arrive_with_tls_over_grpc() {
    assert_all_signals_arrive(format!("https://{TLS_PROXY}:4317"));
}

/// Address of the nginx that terminates TLS for the receiver, which does not support TLS.
const TLS_PROXY: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 11);

fn start_tls_proxy(fleet: &Fleet) -> Nginx {
    link::add_address(&fleet.client().namespace, "eth0", TLS_PROXY);
    let files = fleet.ca.issue_node(&fleet.lab.directory(CLIENT.0), &TLS_PROXY.to_string());
    let (cert, key, upstream) = (files.cert.display(), files.key.display(), CLIENT.1);
    let servers = [(4317, "grpc_pass grpc"), (4318, "proxy_pass http")].map(|(port, pass)| {
        format!("server {{ listen {TLS_PROXY}:{port} ssl http2; ssl_certificate {cert}; ssl_certificate_key {key}; location / {{ {pass}://{upstream}:{port}; }} }}\n")
    });
    Nginx::start_with_servers(&fleet.lab, fleet.client(), &files, &servers.concat())
}

/// Asserts that traces, metrics, and log records with a trace ID reach the receiver at `endpoint`.
fn assert_all_signals_arrive(endpoint: String) {
    let lab = reference_lab();
    let receiver = OtlpReceiver::start(&lab, lab.node(CLIENT.0));
    let options =
        Options { otlp_endpoint: Some(endpoint), trust_fleet_ca: true, ..Options::default() };
    let mut fleet = Fleet::start_on(lab, &options);
    let _proxy = start_tls_proxy(&fleet);
    eventually("nginx listens", Duration::from_secs(20), || {
        fleet.client().namespace.run_inside(|| std::net::TcpStream::connect((TLS_PROXY, 4318))).ok()
    });
    fleet.apply(&Document::reference("50s"));
    for (line, span) in [("document applied", "api.apply"), ("performed", "kernel.perform")] {
        eventually(&format!("the line `{line}` of a span {span}"), Duration::from_secs(60), || {
            let spans = receiver.spans().into_iter().filter(|it| it.name == span);
            let traces: BTreeSet<String> = spans.map(|span| span.trace).collect();
            let logs = receiver.logs();
            logs.iter().any(|it| it.message == line && traces.contains(&it.trace)).then_some(())
        });
    }
    // Metrics are exported once a minute, and when an agent stops.
    let name = fleet.node_names().remove(0);
    fleet.agent_mut(&name).stop_with(Signal::SIGTERM);
    eventually("metrics", Duration::from_secs(30), || {
        receiver.metric_names().contains("lvsmesh.raft.term").then_some(())
    });
}

#[test]
fn failover_is_one_trace_from_last_heartbeat_to_first_announcement() {
    let lab = reference_lab();
    let receiver = OtlpReceiver::start(&lab, lab.node(CLIENT.0));
    let options = Options {
        otlp_endpoint: Some(receiver.grpc_endpoint.clone()),
        timing_profile: "wan".into(),
        ..Options::default()
    };
    let fleet = Fleet::start_on(lab, &options);
    fleet.apply(&Document::vip_only());
    fleet.wait_until_held_by(LVS_1.0);
    fleet.wait_until_converged();
    let parse_time = |text: &str| Duration::from_nanos(text.parse().expect("nanoseconds"));
    let wait_for_failover_trace = |from: &str, cause: &str| {
        let root = eventually("the failover is traced", Duration::from_secs(30), || {
            let mut spans = receiver.spans().into_iter();
            spans.find(|span| {
                span.name == "failover" && span.attributes.get("from").is_some_and(|it| it == from)
            })
        });
        assert_eq!(
            (root.attributes["cause"].as_str(), span_node(&root).as_ref()),
            (cause, root.attributes.get("to"))
        );
        let spans = receiver.spans();
        let mut reached = parse_time(&root.start);
        let steps = ["detect", "elect", "prepare", "announce"].map(|name| {
            let is_step =
                |span: &&Span| span.parent == root.id && span.name == format!("failover.{name}");
            let step = spans.iter().find(is_step).unwrap_or_else(|| panic!("no step {name}"));
            assert_eq!((parse_time(&step.start), &step.trace), (reached, &root.trace), "{name}");
            reached = parse_time(&step.end);
            reached - parse_time(&step.start)
        });
        assert_eq!(reached, parse_time(&root.end));
        assert!(steps[3] < Duration::from_secs(5), "the last one is due after 5 s: {steps:?}");
        (root, steps[0])
    };

    let _moved = fleet.ctl.run(&["failover", "--to", LVS_2.0]).expect_success();
    let (_, released) = wait_for_failover_trace(LVS_1.0, "released");
    fleet.lab.cut_off(LVS_2.0);
    let cut_at = UNIX_EPOCH.elapsed().expect("it is after 1970");
    let (root, silent) = wait_for_failover_trace(LVS_2.0, "silent");
    assert!(silent > released, "the promise had to run out: {silent:?}, {released:?}");
    assert!(parse_time(&root.start) < cut_at + silent / 2, "it begins with the last beat");

    let metrics = fleet.metrics_with_accept(LVS_1.0, "application/openmetrics-text");
    let claims = metrics.lines().find(|line| line.starts_with("lvsmesh_lease_claims_total "));
    assert!(
        claims.is_some_and(|line| line.contains(&format!("# {{trace_id=\"{}\"}}", root.trace))),
        "{claims:?}"
    );
    assert!(!fleet.metrics(LVS_1.0).contains("trace_id"), "scripts read what they always did");
}

/// Returns the output of `lvsctl trace REVISION -o json`.
fn fetch_trace(fleet: &Fleet, revision: u64) -> Value {
    let run = fleet.ctl.run(&["trace", &revision.to_string(), "-o", "json"]).expect_success();
    serde_json::from_str(&run).expect("the answer is JSON")
}

#[test]
fn lvsctl_trace_shows_each_nodes_steps_without_an_otlp_receiver() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::reference("50s"));
    fleet.apply(&Document::reference("60s"));
    let names: BTreeSet<String> = fleet.node_names().into_iter().collect();
    let nodes_with_step = |trace: &Value, name: &str| -> BTreeSet<String> {
        let steps = trace["steps"].as_array().into_iter().flatten();
        let named = steps.filter(|step| step["name"] == name);
        named.filter_map(|step| step["node"].as_str().map(str::to_owned)).collect()
    };
    let first = eventually("all nodes' steps", Duration::from_secs(30), || {
        let trace = fetch_trace(&fleet, 1);
        let is_complete = nodes_with_step(&trace, "raft.apply") == names
            && nodes_with_step(&trace, "reconcile.round") == names
            && !nodes_with_step(&trace, "kernel.perform").is_empty()
            && !nodes_with_step(&trace, "api.apply").is_empty();
        is_complete.then_some(trace)
    });
    assert_eq!(
        (&first["steps"][0]["name"], &first["steps"][0]["depth"]),
        (&"api.apply".into(), &0.into())
    );
    // Adding the VIP on the real server appears as a kernel operation.
    let has_vip_step = first["steps"].as_array().into_iter().flatten().any(|step| {
        step["node"] == RS_1.0
            && step["what"].as_str().unwrap_or_default().contains(&VIP.to_string())
    });
    assert!(has_vip_step, "{first:#}");
    assert_ne!(first["trace_id"], fetch_trace(&fleet, 2)["trace_id"]);

    let _stopped = fleet.agent_mut(RS_1.0).stop_with(Signal::SIGKILL);
    let run = fleet.ctl.run(&["trace", "1"]).expect_success();
    timing::log_line(&run);
    assert!(run.contains("rs-1 is missing: "), "{run}");
    assert!(run.contains("kernel.perform: "), "{run}");
    let unknown = fleet.ctl.run(&["trace", "9"]);
    assert_eq!(unknown.code, 4, "{}", unknown.err);
}
