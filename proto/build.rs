//! Compiles the `.proto` files, and finds out which commit is being built.

use std::path::{Path, PathBuf};
use std::process::Command;

use protox::prost::Message as _;

/// The messages that `lvsctl` prints as JSON and YAML. Those with passwords or private keys are not among them.
const SERIALIZED: &str = "\
    Act ApplyResponse Authority Awaited BgpSession Concern CreateTokenResponse DirectorRoute DirectorTraffic DrainStatus Event ExamineResponse ExplainResponse \
    ExplainedLink ExplainedPool ExplainedRealServer FailbackStatus FailoverResponse FinalizeUpgradeResponse Finding GetUpgradeResponse \
    IpvsConnection IpvsConnectionTimeouts IpvsDaemon IpvsDestination IpvsService IpvsStatistics KernelWeight ListCertificatesResponse \
    ListIpvsConnectionsResponse ListIpvsResponse NodeCertificate NodeStatus NodeVersion OpenPageResponse Operator OverrideStatus \
    PlanResponse PlannedNode PlannedOperation PoolStatus RealServerStatus RealServerTraffic Reason RemoveNodeResponse \
    RestoreIpvsResponse Revision RotateAuthorityResponse Rotation RoutedStatus ServiceStatus ServiceTraffic SetOverrideResponse SorryStatus \
    StatusResponse Token TraceResponse TraceStep TracedNode Traffic Trial VipStatus WhoAmIResponse";

/// Where that output differs from the message.
const FIELDS: [(&str, &str); 5] = [
    (
        "skip",
        "\
        ApplyResponse.confirms FailoverResponse.only_leadership PlannedNode.routed_connections_cut RotateAuthorityResponse.renewed SetOverrideResponse.warnings \
        StatusResponse.revisions WhoAmIResponse.permissions",
    ),
    (
        r#"skip_serializing_if = "String::is_empty""#,
        "Event.node Event.from Event.pool Event.real_server Event.service Event.reason Event.author Event.message Event.target Revision.from",
    ),
    (
        r#"skip_serializing_if = "Option::is_none""#,
        "StatusResponse.trial VipStatus.routed ExplainResponse.routed PlanResponse.connections_cut",
    ),
    (r#"skip_serializing_if = "Vec::is_empty""#, "RemoveNodeResponse.still_announced"),
    (
        r#"serialize_with = "crate::or_default""#,
        "NodeStatus.stop_outage DirectorTraffic.traffic RealServerTraffic.traffic ServiceTraffic.traffic",
    ),
];

fn main() -> std::io::Result<()> {
    println!("cargo::rustc-env=LVSMESH_COMMIT={}", commit());
    println!("cargo::rerun-if-changed=lvsmesh");
    let files = [
        "lvsmesh/v1/desired.proto",
        "lvsmesh/v1/control.proto",
        "lvsmesh/internal/v1/log.proto",
        "lvsmesh/internal/v1/peer.proto",
    ];
    let descriptors =
        PathBuf::from(std::env::var_os("OUT_DIR").unwrap_or_default()).join("descriptors.bin");
    let compiled = protox::compile(files, ["."]).map_err(std::io::Error::other)?;
    std::fs::write(descriptors, compiled.encode_to_vec())?;
    let mut builder = tonic_prost_build::configure();
    for message in SERIALIZED.split(' ') {
        builder = builder
            .message_attribute(format!(".lvsmesh.v1.{message}"), "#[derive(serde::Serialize)]");
    }
    for (attribute, fields) in FIELDS {
        for field in fields.split(' ') {
            builder = builder
                .field_attribute(format!(".lvsmesh.v1.{field}"), format!("#[serde({attribute})]"));
        }
    }
    builder.compile_fds(compiled)
}

/// `LVSMESH_COMMIT` if it is set, as for a build from a source archive; else that of the checkout; else `unknown`.
fn commit() -> String {
    println!("cargo::rerun-if-env-changed=LVSMESH_COMMIT");
    let given = std::env::var("LVSMESH_COMMIT").ok().filter(|commit| !commit.is_empty());
    given.or_else(checked_out).unwrap_or_else(|| "unknown".to_owned())
}

fn checked_out() -> Option<String> {
    // An archive may have been unpacked inside another repository.
    if !Path::new("../.git").exists() {
        return None;
    }
    for file in ["HEAD", "logs/HEAD"] {
        let path = git(&["rev-parse", "--git-path", file])?;
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--short=7", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
