//! The cases for discovery. A web server stands in for each registry, and sends one answer in the registry's format.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::process::{Command, Stdio};

use data_encoding::BASE64;
use lvsmesh_tests::document::CLIENT;

use crate::documents::with_vip;
use crate::meter::Meter;
use crate::{fill, server_address};

/// Returns `count` real servers in the `file_sd` format.
pub(crate) fn target_list(count: usize) -> String {
    let targets: Vec<String> = (0..count).map(|it| format!("{}:80", server_address(it))).collect();
    serde_json::json!([{ "targets": targets }]).to_string()
}

/// Returns a target group with one real server, and labels that bring it to about `bytes`.
fn labelled_group(number: usize, bytes: usize) -> String {
    let address = server_address(number);
    let note = "x".repeat(bytes - 110);
    let labels =
        format!(r#"{{"weight":"1","site":"fra1","rack":"r1","role":"web","note":"{note}"}}"#);
    format!(r#"{{"targets":["{address}:80"],"labels":{labels}}}"#)
}

pub(crate) fn wait_for_servers(meter: &mut Meter, count: usize) {
    meter.fleet().wait_for_status(&format!("the pools have {count} real servers"), |status| {
        status.pools.iter().map(|pool| pool.real_servers as usize).sum::<usize>() == count
    });
}

fn apply_source(meter: &mut Meter, source: &str) {
    meter.start();
    meter.apply(&with_vip(format!("pools: [{{ name: web, discovery: {{ {source} }} }}]")));
}

fn discover_file(meter: &mut Meter, name: &str, (text, count): (String, usize)) {
    let path = meter.write(name, text);
    meter.start_fleet();
    apply_source(meter, &format!("file: {{ path: {path}, interval: 1h }}"));
    wait_for_servers(meter, count);
}

/// Answers the first request with `body`, and leaves later ones unanswered, as a registry does while nothing changes.
fn answer_once(listener: &TcpListener, body: &str) -> io::Result<()> {
    let (mut connection, _) = listener.accept()?;
    let head = BufReader::new(&connection).lines().map_while(Result::ok);
    head.take_while(|line| !line.is_empty()).for_each(drop);
    write!(connection, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len())?;
    io::copy(&mut connection, &mut io::sink()).map(drop)
}

/// Lets a pool read `body` from its `source`, in which `URL` stands for the server. Returns the server's socket.
fn serve(meter: &mut Meter, source: &str, body: String) -> TcpListener {
    meter.start_fleet();
    let client = &meter.fleet().lab.node(CLIENT.0).namespace;
    let listener = client.run_inside(|| TcpListener::bind((CLIENT.1, 80))).expect("it is free");
    let server = listener.try_clone().expect("there are file descriptors");
    std::thread::spawn(move || answer_once(&server, &body));
    apply_source(meter, &source.replace("URL", &format!("'http://{}'", CLIENT.1)));
    listener
}

fn discover(meter: &mut Meter, source: &str, (body, count): (String, usize)) {
    let _server = serve(meter, source, body);
    wait_for_servers(meter, count);
}

pub(crate) fn file(meter: &mut Meter, count: usize) {
    discover_file(meter, "targets.json", (target_list(count), count));
}

pub(crate) fn yaml_file(meter: &mut Meter, count: usize) {
    let targets: String = (0..count).map(|it| format!("  - {}:80\n", server_address(it))).collect();
    discover_file(meter, "targets.yaml", (format!("- targets:\n{targets}"), count));
}

/// At the limit, the file has almost 500,000 groups.
pub(crate) fn labelled_file(meter: &mut Meter, bytes: usize) {
    discover_file(meter, "targets.json", fill(bytes, "[@]", ",", |it| labelled_group(it, 280)));
}

/// At the limit, the answer has almost 500,000 groups.
pub(crate) fn http(meter: &mut Meter, bytes: usize) {
    let answer = fill(bytes, "[@]", ",", |it| labelled_group(it, 142));
    discover(meter, "http: { url: URL, interval: 1h }", answer);
}

/// An inventory instead of target groups, until the source has failed.
pub(crate) fn wrong_url(meter: &mut Meter, bytes: usize) {
    let machine = |number| {
        let address = server_address(number);
        format!(
            r#"{{"status":"active","site":"fra1","rack":9,"ip":"{address}","vcpus":4,"disk":80}}"#
        )
    };
    let (inventory, _) = fill(bytes, "[@]", ",", machine);
    let _server = serve(meter, "http: { url: URL, interval: 1h }", inventory);
    meter.fleet().wait_for_status("the answer is refused", |status| {
        status.pools.iter().any(|pool| pool.reason.contains("targets"))
    });
}

pub(crate) fn consul(meter: &mut Meter, bytes: usize) {
    let instance = |number| {
        let address = server_address(number);
        let service =
            format!(r#"{{"ID":"{address}","Port":80,"Weights":{{"Passing":1,"Warning":1}}}}"#);
        format!(
            r#"{{"Node":{{"Address":"{address}"}},"Service":{service},"Checks":[{{"Status":"passing"}}]}}"#
        )
    };
    discover(meter, "consul: { url: URL, service: web }", fill(bytes, "[@]", ",", instance));
}

pub(crate) fn etcd(meter: &mut Meter, bytes: usize) {
    let pair = |number| {
        let address = server_address(number);
        let key = BASE64.encode(format!("/web/{address}").as_bytes());
        let value = BASE64.encode(format!(r#"{{"targets":["{address}:80"]}}"#).as_bytes());
        format!(
            r#"{{"key":"{key}","create_revision":"1","mod_revision":"1","version":"1","value":"{value}"}}"#
        )
    };
    let answer = fill(bytes, r#"{"header":{"revision":"1"},"kvs":[@]}"#, ",", pair);
    discover(meter, "etcd: { endpoints: [URL], prefix: /web/ }", answer);
}

pub(crate) fn nacos(meter: &mut Meter, bytes: usize) {
    let instance = |number| {
        let address = server_address(number);
        let state = r#""weight":1.0,"healthy":true,"enabled":true,"ephemeral":true"#;
        format!(
            r#"{{"ip":"{address}","port":80,{state},"clusterName":"DEFAULT","serviceName":"web"}}"#
        )
    };
    let answer = fill(bytes, r#"{"hosts":[@]}"#, ",", instance);
    discover(meter, "nacos: { url: URL, service: web, interval: 1h }", answer);
}

/// At the limit, the list has almost 500,000 endpoints.
pub(crate) fn kubernetes(meter: &mut Meter, bytes: usize) {
    const SLICE_LEN: usize = 100;
    let pod = "x".repeat(470);
    let endpoint = |number| {
        let address = server_address(number);
        format!(
            r#"{{"addresses":["{address}"],"conditions":{{"ready":true}},"targetRef":{{"name":"{pod}"}}}}"#
        )
    };
    let slice = |number: usize| {
        let numbers = SLICE_LEN * number..SLICE_LEN * (number + 1);
        let endpoints = numbers.map(endpoint).collect::<Vec<_>>().join(",");
        let metadata = format!(r#"{{"name":"web-{number:05}","resourceVersion":"1"}}"#);
        format!(
            r#"{{"metadata":{metadata},"addressType":"IPv4","ports":[{{"port":80}}],"endpoints":[{endpoints}]}}"#
        )
    };
    let frame = r#"{"metadata":{"resourceVersion":"1"},"items":[@]}"#;
    let (list, slice_count) = fill(bytes, frame, ",", slice);
    let source = "kubernetes: { url: URL, service: web, namespace: shop }";
    discover(meter, source, (list, SLICE_LEN * slice_count));
}

/// One `SyncPool` message, which curl sends.
pub(crate) fn push(meter: &mut Meter, bytes: usize) {
    // In protobuf: the pool's name, and real servers with an address of 14 bytes and port 80.
    let mut message = b"\x0a\x03web".to_vec();
    let server = |it| [b"\x12\x12\x0a\x0e", server_address(it).as_bytes(), b"\x10\x50"].concat();
    let count = (bytes - message.len()) / server(0).len();
    message.extend((0..count).flat_map(server));
    let length = u32::try_from(message.len()).expect("it has a few MiB").to_be_bytes();
    meter.start_fleet();
    apply_source(meter, "push: {}");
    let socket = meter.fleet().ctl.endpoints[0].replace("unix:", "");
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--http2-prior-knowledge", "--noproxy", "*", "--unix-socket", &socket]);
    curl.args(["-H", "content-type: application/grpc", "-X", "POST", "-T", "."]);
    curl.arg("http://localhost/lvsmesh.v1.Control/SyncPool").stderr(Stdio::null());
    let mut curl =
        curl.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().expect("it is installed");
    let mut stream = curl.stdin.take().expect("it is piped");
    stream.write_all(&[&[0], &length[..], &message].concat()).expect("curl runs");
    wait_for_servers(meter, count);
    drop(stream);
    curl.wait().expect("it was started");
}
