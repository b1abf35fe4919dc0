//! A Python gRPC client that uses server reflection instead of proto files.

use std::process::{Command, Output};

use serde_json::Value;

use super::venv_with_package;
use crate::lab::Node;
use crate::pki::CertificateFiles;

/// Calls a method of `lvsmesh.v1.Control`. Returns JSON with the response in `answer`, or with the error's `code`,
/// `message`, `reason` and `fields`. Panics if Python or gRPC is missing, or the client itself fails.
#[must_use]
pub fn call_with_python(
    node: &Node,
    operator: &CertificateFiles,
    agent: &str,
    method: &str,
    message: &Value,
) -> Value {
    let mut command = Command::new(venv_with_package("grpc_reflection").join("bin/python"));
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/support/peers/reflecting_client.py"));
    command.arg(agent).args([&operator.ca, &operator.cert, &operator.key]);
    command.args([method, &message.to_string()]);
    let Output { stdout, stderr, .. } =
        node.namespace.run_inside(|| command.output()).expect("Python can be started");
    serde_json::from_slice(&stdout)
        .unwrap_or_else(|error| panic!("{error}: {}", String::from_utf8_lossy(&stderr)))
}
