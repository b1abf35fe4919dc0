//! What imports what: a room imports only rooms below it.
//!
//! A room is a file at the top of a crate's `src`, with the folder of the same name.

mod source;

use source::{Files, Imports, imports};

/// The rooms of each crate, from the top down. A new one stands below all that import it, and above all that it imports.
#[rustfmt::skip]
const ROOMS: [(&str, &[&str]); 6] = [
    ("core", &[
        "lib", "doctor", "notify", "change_trace", "auto_rollback", "change_preview", "service_registration",
        "service_health", "data_path",
        "fault_tolerance", "failover", "routed_vips", "kernel_planner", "plan", "discovery",
        "director_ranking", "health_probes", "failback", "peer_identity", "sole_voter", "state", "membership",
        "command", "fleet_id", "events", "pki", "document", "health", "lease", "vrrp", "packet", "model",
        "time", "version",
    ]),
    ("common", &["lib", "otlp", "text", "tree"]),
    ("proto", &["lib", "backup", "convert", "json", "version"]),
    ("agent", &[
        "lib", "arguments", "app", "setup", "metrics", "api", "ui", "status", "data_path",
        "routed_vips", "controllers", "doctor", "notify", "service_registration", "discovery", "health", "pki",
        "fleet", "reconcile", "lease", "crash_guard", "raft", "node", "external_clients", "transport", "tls", "scripts", "telemetry", "config",
    ]),
    ("interop", &["lib", "fuzzing", "export", "import", "agent_config", "ipvsadm"]),
    ("ctl", &[
        "lib", "completion", "args", "command", "options", "client", "config", "manifest", "output", "telemetry", "tls", "private_file", "error",
        "render", "completion_argument_kinds", "completion_shells",
    ]),
];

/// Rooms that import one above them: who, and whom. To be put right, and taken off this list.
const EXCUSED_ROOMS: &[(&str, &str)] = &[];

#[test]
fn a_room_imports_only_rooms_below_it() {
    let mut faults = String::new();
    for (name, rooms) in ROOMS {
        let imports = crate_imports(name);
        for (from, to, names) in upward(&imports, name, rooms) {
            if !EXCUSED_ROOMS.contains(&(from.as_str(), to.as_str())) {
                faults += &names;
            }
        }
    }
    assert!(
        faults.is_empty(),
        "\nA room imports one that stands above it, or is missing, in the table ROOMS of tests/tidy/rooms.rs.\n{faults}"
    );
}

/// Who imports whom in a crate, by paths from the root of the repository.
fn crate_imports(name: &str) -> Imports {
    let src = super::root().join(name).join("src");
    let files: Files = super::files("rs")
        .into_iter()
        .filter_map(|(path, text)| {
            Some((path.strip_prefix(&src).ok()?.display().to_string(), text))
        })
        .collect();
    let path = |file: String| format!("{name}/src/{file}");
    imports(&files).into_iter().map(|((from, to), names)| ((path(from), path(to)), names)).collect()
}

fn line(imports: &Imports, from: &str, to: &str) -> String {
    let names = imports.get(&(from.to_owned(), to.to_owned())).into_iter().flatten();
    let names: Vec<&str> = names.map(String::as_str).collect();
    format!("  {from} takes from {to}: {}\n", names.join(", "))
}

/// Every import of a room that does not stand below the importing one: the two rooms, and what to say.
fn upward(imports: &Imports, name: &str, rooms: &[&str]) -> Vec<(String, String, String)> {
    let room = |file: &str| {
        let below = file.trim_start_matches(&format!("{name}/src/"));
        below.split('/').next().unwrap_or_default().trim_end_matches(".rs").to_owned()
    };
    let place = |file: &str| rooms.iter().position(|known| *known == room(file));
    imports
        .keys()
        .filter(|(from, to)| room(from) != room(to))
        .filter(|(from, to)| match (place(from), place(to)) {
            (Some(from), Some(to)) => from > to,
            (None, _) | (_, None) => true,
        })
        .map(|(from, to)| {
            let path = |file| format!("{name}/src/{}", room(file));
            (path(from), path(to), line(imports, from, to))
        })
        .collect()
}

mod tests;
