//! The document's JSON Schema, checked with an independent validator.

use std::path::{Path, PathBuf};
use std::process::Command;

const VALIDATOR_SCRIPT: &str = "
import json, sys, jsonschema, yaml
schema = json.load(open(sys.argv[1]))
jsonschema.Draft7Validator.check_schema(schema)
for error in jsonschema.Draft7Validator(schema).iter_errors(yaml.safe_load(sys.argv[2])):
    print(jsonschema.exceptions.best_match([error]).message, *(cause.message for cause in error.context))
";

fn repository_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Returns the validator's errors, one per line.
fn schema_errors(document: &str) -> String {
    let schema = repository_root().join("docs/reference/document.schema.json");
    let output = Command::new("/usr/bin/python3")
        .args(["-c", VALIDATOR_SCRIPT])
        .arg(schema)
        .arg(document)
        .output();
    let output = output.expect("Python is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn the_schema_accepts_every_example() {
    let files =
        std::fs::read_dir(repository_root().join("deploy/examples")).expect("there are examples");
    let mut checked = 0;
    for path in files.map(|file| file.expect("it is readable").path()) {
        let document = std::fs::read_to_string(&path).expect("it is text");
        assert_eq!(schema_errors(&document), "", "{}", path.display());
        checked += 1;
    }
    assert!(checked > 5, "only {checked} examples were found");
}

#[test]
fn the_schema_rejects_misspelled_keys_and_invalid_values() {
    let pool_errors = |keys: &str| {
        schema_errors(&format!("{{fleet: {{name: a}}, pools: [{{name: a, {keys}}}]}}"))
    };
    assert_eq!(pool_errors("check: {kind: tcp, fall: 2}, slow_start: 10s"), "");
    for (keys, expected) in [
        ("slow_strat: 10s", "'slow_strat' was unexpected"),
        ("check: [{kind: tcp, intervall: 1s}]", "'intervall' was unexpected"),
        ("check: {port: 80}", "'kind' is a required property"),
        ("on_failure: keep", "'keep' is not one of"),
        ("min_healthy: 65536", "greater than the maximum"),
        ("slow_start: soon", "'soon' does not match"),
    ] {
        let found = pool_errors(keys);
        assert!(found.contains(expected), "{keys}: {found}");
    }
}
