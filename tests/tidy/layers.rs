//! Checks module layering: a top-level module may import only modules below it in [`MODULE_LAYERS`].
//!
//! A top-level module is a file directly in a crate's `src`, together with the directory of the same name.

mod source;

use source::{Files, Imports, find_imports};

/// Each crate's top-level modules, highest layer first. List a new module below all that import it and above all that
/// it imports.
#[rustfmt::skip]
const MODULE_LAYERS: [(&str, &[&str]); 7] = [
    ("core", &[
        "lib", "notify", "change", "doctor", "service_registration", "verdict", "vip_engine", "failover", "probes",
        "routed_vips", "connection_copy", "kernel_target", "kernel_diff", "discovery", "fleet", "state", "stored_text",
        "membership",
        "command", "fleet_id", "events", "pki", "document", "health", "lease", "vrrp", "packet", "node_fault", "model",
        "time", "version", "error_chain", "script_output", "body_pattern",
    ]),
    ("common", &["lib", "scripts", "shell", "otlp", "tls", "text", "tree"]),
    ("proto", &["lib", "internal", "backup", "convert", "json", "version"]),
    ("kernel", &[
        "fake", "netlink_backend", "lib", "egress_filter", "vip_netlink_socket", "vip_probe", "socket_priority",
        "tunnels_and_routes", "routing", "raw", "neighbour", "gateway", "offload", "dummy_devices", "interface",
        "macvlan", "address", "ipvs", "fou", "genl", "nft", "conntrack", "nfnetlink", "icmp_echo",
        "datagram_error_queue", "socket_listing", "sysctl", "modules", "runtime_state_file", "poll", "clock",
        "error", "constants",
    ]),
    ("agent", &[
        "lib", "arguments", "app", "setup", "metrics", "api", "ui", "status",
        "routed_vips", "controllers", "doctor", "notify", "service_registration", "discovery", "health", "data_path", "pki",
        "fleet", "reconcile", "connection_copy", "lease", "crash_guard", "raft", "node", "external_clients", "transport", "tls", "scripts", "telemetry", "config",
        "blocking", "exhaustion", "watch_channel",
    ]),
    ("interop", &["lib", "fuzzing", "export", "import", "agent_config", "ipvsadm", "snmp"]),
    ("ctl", &[
        "lib", "completion", "args", "command", "quorum_refusal", "options", "client", "config", "manifest",
        "telemetry", "output", "tls", "private_file", "error",
        "render", "completion_argument_kinds", "completion_shells",
    ]),
];

/// The imports that go upwards, as (importer, imported).
const CYCLES: [(&str, &str); 1] = [
    // `address` owns the netlink connection on which `interface` sends its requests, and uses the results to name the
    // link and the prefix of an address.
    ("kernel/src/address", "kernel/src/interface"),
];

#[test]
fn modules_import_only_from_lower_layers() {
    let mut violations = String::new();
    for (name, layers) in MODULE_LAYERS {
        let imports = crate_imports(name);
        for (from, to, message) in upward_imports(&imports, name, layers) {
            if !CYCLES.contains(&(from.as_str(), to.as_str())) {
                violations += &message;
            }
        }
    }
    assert!(
        violations.is_empty(),
        "\nA module imports one that is above it, or is missing, in MODULE_LAYERS.\n{violations}"
    );
}

/// Returns the imports between a crate's files, with paths relative to the repository root.
fn crate_imports(name: &str) -> Imports {
    let src = super::workspace_root().join(name).join("src");
    let files: Files = super::read_files("rs")
        .into_iter()
        .filter_map(|(path, text)| {
            Some((path.strip_prefix(&src).ok()?.display().to_string(), text))
        })
        .collect();
    let path = |file: String| format!("{name}/src/{file}");
    find_imports(&files)
        .into_iter()
        .map(|((from, to), names)| ((path(from), path(to)), names))
        .collect()
}

fn describe_import(imports: &Imports, from: &str, to: &str) -> String {
    let names = imports.get(&(from.to_owned(), to.to_owned())).into_iter().flatten();
    let names: Vec<&str> = names.map(String::as_str).collect();
    format!("  {from} takes from {to}: {}\n", names.join(", "))
}

/// Returns every import from a module that is not below the importer, as (importer, imported, message).
fn upward_imports(imports: &Imports, name: &str, layers: &[&str]) -> Vec<(String, String, String)> {
    let top_module = |file: &str| {
        let relative = file.trim_start_matches(&format!("{name}/src/"));
        relative.split(['/', '.']).next().unwrap_or_default().to_owned()
    };
    let layer_index = |file: &str| layers.iter().position(|known| *known == top_module(file));
    imports
        .keys()
        .filter(|(from, to)| top_module(from) != top_module(to))
        .filter(|(from, to)| match (layer_index(from), layer_index(to)) {
            (Some(from), Some(to)) => from > to,
            (None, _) | (_, None) => true,
        })
        .map(|(from, to)| {
            let path = |file| format!("{name}/src/{}", top_module(file));
            (path(from), path(to), describe_import(imports, from, to))
        })
        .collect()
}

mod tests;
