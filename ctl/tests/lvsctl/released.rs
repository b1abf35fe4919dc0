//! Checks that the commands, options and JSON fields of the released `lvsctl` still work.
//!
//! With `LVSMESH_RECORD=1`, each JSON command in `tests/upgrade/commands` gains the fields that
//! `target/previous/lvsctl` prints and that are not yet recorded for that command.

use std::path::Path;

use lvsmesh_proto::v1;
use serde_json::Value;

use crate::agent::{Behaviour, start_agent};
use crate::{DOCUMENT, run_command, run_lvsctl};

/// Returns a status with its nested messages and lists populated.
pub(crate) fn populated_status() -> v1::StatusResponse {
    let route = v1::DirectorRoute { sessions: vec![Default::default()], ..Default::default() };
    let vip = v1::VipStatus {
        routed: Some(v1::RoutedStatus { directors: vec![route], ..Default::default() }),
        name: "web".into(),
        holder: "lvs-2".into(),
        addresses: vec!["192.0.2.1".into()],
        failback: Some(v1::FailbackStatus::default()),
        ..Default::default()
    };
    let service = v1::ServiceStatus {
        reasons: vec![v1::Reason::default()],
        real_servers: vec![v1::RealServerStatus::default()],
        ..Default::default()
    };
    let node = v1::NodeStatus {
        name: "lvs-1".into(),
        roles: vec!["director".into()],
        reachable: true,
        stop_outage: Some(String::new()),
        ..Default::default()
    };
    v1::StatusResponse {
        quorum: true,
        revision: 4,
        vips: vec![vip],
        services: vec![service],
        nodes: vec![node],
        pools: vec![v1::PoolStatus { servers: vec![Default::default()], ..Default::default() }],
        drains: vec![Default::default()],
        overrides: vec![Default::default()],
        trial: Some(v1::Trial::default()),
        ..Default::default()
    }
}

/// Returns an IPVS table with one service and one real server.
pub(crate) fn populated_ipvs_table(node: &str) -> v1::ListIpvsResponse {
    let statistics = Some(v1::IpvsStatistics::default());
    let destination = v1::IpvsDestination {
        address: "192.0.2.3".into(),
        port: 80,
        statistics,
        ..Default::default()
    };
    let service = v1::IpvsService {
        protocol: 6,
        address: "192.0.2.1".into(),
        port: 80,
        scheduler: "wlc".into(),
        destinations: vec![destination],
        statistics,
        ..Default::default()
    };
    v1::ListIpvsResponse { node: node.into(), services: vec![service], ..Default::default() }
}

/// Whether `value` has a field at `path`, such as `vips[].name`. `[]` selects a list's first item.
fn has_path(value: &Value, path: &str) -> bool {
    let (step, rest) = path.split_once('.').unwrap_or((path, ""));
    let (name, is_list) = step.strip_suffix("[]").map_or((step, false), |name| (name, true));
    let found = if name.is_empty() { Some(value) } else { value.get(name) };
    let found = if is_list { found.and_then(|list| list.get(0)) } else { found };
    found.is_some_and(|found| rest.is_empty() || has_path(found, rest))
}

/// Returns the paths of all fields in `value`, in the syntax of [`has_path`].
fn field_paths(value: &Value, prefix: &str) -> Vec<String> {
    match value {
        Value::Object(map) if !map.is_empty() => {
            let dot = if prefix.is_empty() { "" } else { "." };
            map.iter()
                .flat_map(|(key, value)| field_paths(value, &format!("{prefix}{dot}{key}")))
                .collect()
        }
        Value::Array(list) if list.first().is_some_and(Value::is_object) => {
            field_paths(&list[0], &format!("{prefix}[]"))
        }
        Value::Null
        | Value::Bool(_)
        | Value::Number(_)
        | Value::String(_)
        | Value::Array(_)
        | Value::Object(_) => {
            vec![prefix.to_owned()]
        }
    }
}

/// Runs the previous lvsctl release with `arguments`. JSON fields in its output that the file `list` lacks are inserted
/// there below the command `line`.
async fn record_new_fields(list: &Path, line: &str, arguments: &[&str]) {
    let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/previous/lvsctl");
    let mut command = tokio::process::Command::new(program);
    command.args(arguments).env_clear();
    let Ok(json) = serde_json::from_str(&run_command(command).await.stdout) else { return };
    let text = std::fs::read_to_string(list).unwrap();
    let command = |line: &str| line.split(" -").next().map(str::to_owned);
    let (mut new, mut same_command) = (field_paths(&json, ""), false);
    for recorded in text.lines() {
        if !recorded.starts_with(' ') {
            same_command = command(recorded) == command(line);
        } else if same_command {
            new.retain(|path| recorded.split(' ').all(|known| known != path));
        }
    }
    let fields: String = new.chunks(3).map(|chunk| format!("  {}\n", chunk.join(" "))).collect();
    let line = format!("\n{line}\n");
    std::fs::write(list, text.replacen(&line, &format!("{line}{fields}"), 1)).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn released_commands_are_accepted_and_keep_their_json_fields() {
    let (agent, _) = start_agent(Behaviour::AllFields).await;
    let directory = tempfile::tempdir().unwrap();
    // `vip yield --priority 1` is valid only under a policy without a fallback.
    let document = DOCUMENT.replacen("name: blue", "name: blue, no_quorum: strict", 1);
    assert_ne!(document, DOCUMENT);
    let files = [
        ("DOCUMENT", document.as_str()),
        ("TABLE", "-A -t 192.0.2.1:80 -s wlc\n-a -t 192.0.2.1:80 -r 192.0.2.3:80 -g -w 1\n"),
        (
            "CONF",
            "vrrp_instance web {\n interface eth0\n virtual_router_id 51\n virtual_ipaddress {\n 192.0.2.1\n }\n}\n",
        ),
        ("REPORT", ""),
        ("SNAPSHOT", ""),
    ];
    let path_of = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    for (name, text) in files {
        std::fs::write(path_of(name), text).unwrap();
    }
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/upgrade/commands");
    let list = std::fs::read_to_string(&file).unwrap();
    let mut lines =
        list.lines().filter(|line| !line.starts_with('#') && !line.is_empty()).peekable();
    let (mut commands, mut fields, mut problems) = (0, 0, Vec::new());
    while let Some(line) = lines.next() {
        if let Some(line) = line.strip_prefix("? ") {
            commands += 1;
            let arguments = ["lvsctl"].into_iter().chain(line.split(' '));
            let parsed = lvsmesh_ctl::usage().try_get_matches_from(arguments);
            problems.extend(parsed.err().map(|error| format!("{line}\n{error}")));
            continue;
        }
        let listed = line;
        let files = files.iter().filter(|(name, _)| line.contains(name));
        let line =
            files.fold(line.to_owned(), |line, (name, _)| line.replace(name, &path_of(name)));
        let connection = ["--insecure", "--endpoint", &agent, "--timeout", "5s"];
        let arguments: Vec<&str> = connection.into_iter().chain(line.split(' ')).collect();
        if line.ends_with(" json") && std::env::var_os("LVSMESH_RECORD").is_some() {
            record_new_fields(&file, listed, &arguments).await;
        }
        let output = run_lvsctl(&arguments).await;
        commands += 1;
        if output.code == 2 {
            problems.push(format!("{line}\n{}", output.stderr));
        }
        let mut json = None;
        while let Some(expected) = lines.next_if(|line| line.starts_with(' ')) {
            let json = json.get_or_insert_with(|| {
                serde_json::from_str::<Value>(&output.stdout).unwrap_or_else(|error| {
                    panic!("{line}: {error}\n{}{}", output.stdout, output.stderr)
                })
            });
            let expected: Vec<&str> = expected.split_whitespace().collect();
            fields += expected.len();
            let missing: Vec<&str> =
                expected.into_iter().filter(|path| !has_path(json, path)).collect();
            if !missing.is_empty() {
                problems.push(format!("{line}: the JSON has no {}", missing.join(", ")));
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
    assert!(commands > 150 && fields > 300, "the list is not whole: {commands}, {fields}");
}
