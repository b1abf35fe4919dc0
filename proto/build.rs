//! Compiles the `.proto` files.

#[path = "build/to_value.rs"]
mod to_value;

use std::path::PathBuf;

use protox::prost::Message as _;
use protox::prost_reflect::DescriptorPool;

/// Messages that `lvsctl` prints as JSON and YAML. Messages with passwords or private keys are excluded.
const SERIALIZED_MESSAGES: &str = "\
    Act ApplyResponse Authority Awaited BgpSession Cause Concern CreateTokenResponse DirectorRoute DirectorTraffic \
    DrainStatus Event ExamineResponse ExplainResponse ExplainedLink ExplainedPool ExplainedRealServer FailbackStatus \
    FailoverResponse FinalizeUpgradeResponse Finding GetUpgradeResponse IpvsConnection IpvsConnectionTimeouts \
    IpvsDaemon IpvsDestination IpvsService IpvsStatistics KernelWeight ListCertificatesResponse \
    ListIpvsConnectionsResponse ListIpvsResponse NodeCertificate NodeStatus NodeVersion OpenPageResponse Operator \
    OverrideStatus PlanResponse PlannedNode PlannedOperation PoolStatus RealServerStatus RealServerTraffic Reason \
    TryReport RemovedServers \
    RemoveNodeResponse ProbeServiceResponse ProbedHop ProbedPath RestoreIpvsResponse Revision RotateAuthorityResponse \
    Rotation RoutedStatus ServiceStatus ServiceTraffic SetOverrideResponse SorryStatus Stall StatusResponse Summary \
    Token TraceResponse TraceStep TracedNode TrackedItem Traffic Trial VipStatus WhoAmIResponse PoolServer \
    FoundService VipTrial RollBackPendingResponse DeclareNodeDownResponse ConnectionCopy";

/// Serde attributes, each with the fields that it applies to.
const FIELD_ATTRIBUTES: [(&str, &str); 6] = [
    (
        "skip",
        "\
        ApplyResponse.confirms FailoverResponse.only_leadership PlannedNode.routed_connections_cut RotateAuthorityResponse.renewed SetOverrideResponse.warnings \
        ListIpvsConnectionsResponse.other_sets ListIpvsResponse.groups ListIpvsResponse.other_sets \
        PlannedNode.held_connections_cut PlanResponse.simulation StatusResponse.revisions WhoAmIResponse.permissions \
        ServiceStatus.vip StatusResponse.subnets \
        ListIpvsConnectionsResponse.filtered ListIpvsResponse.count FailoverResponse.connections_copied \
        ListIpvsResponse.copied_services",
    ),
    (
        r#"skip_serializing_if = "String::is_empty""#,
        "Event.node Event.from Event.pool Event.real_server Event.service Event.reason Event.author Event.message \
        Event.target FailoverResponse.failover_set Revision.from NodeStatus.sign_of_life \
        NodeStatus.unready NodeStatus.web_ui VipStatus.verdict \
        Event.failover_set VipStatus.failover_set Operator.pools WhoAmIResponse.pools DrainStatus.pool \
        OverrideStatus.pool",
    ),
    (
        r#"skip_serializing_if = "Option::is_none""#,
        "StatusResponse.trial VipStatus.routed ExplainResponse.routed PlanResponse.connections_cut Reason.fix \
        PlanResponse.tried NodeStatus.connections \
        NodeStatus.stall ExamineResponse.stall StatusResponse.summary PoolStatus.draining VipStatus.takeover_risk",
    ),
    (
        r#"skip_serializing_if = "Vec::is_empty""#,
        "FailoverResponse.unmoved_vips GetUpgradeResponse.warnings RemoveNodeResponse.still_announced \
        VipStatus.unserved_addresses ApplyResponse.draining ApplyResponse.cut PlanResponse.draining \
        VipStatus.reasons PlannedNode.held_sets PoolStatus.servers ExamineResponse.notes NodeStatus.found \
        PlanResponse.pool_switches",
    ),
    (
        r#"skip_serializing_if = "std::ops::Not::not""#,
        "NodeStatus.may_declare_down NodeStatus.has_notify_scripts Event.uncommitted ExplainResponse.source_nat \
        DrainStatus.closed ListIpvsConnectionsResponse.incomplete NodeStatus.ephemeral Token.ephemeral",
    ),
    (
        r#"serialize_with = "crate::or_default""#,
        "NodeStatus.stop_outage DirectorTraffic.traffic RealServerTraffic.traffic ServiceTraffic.traffic",
    ),
];

fn main() -> std::io::Result<()> {
    println!("cargo::rerun-if-changed=lvsmesh");
    let files = [
        "lvsmesh/v1/desired.proto",
        "lvsmesh/v1/control.proto",
        "lvsmesh/internal/v1/log.proto",
        "lvsmesh/internal/v1/peer.proto",
    ];
    let descriptors_path =
        PathBuf::from(std::env::var_os("OUT_DIR").unwrap_or_default()).join("descriptors.bin");
    let compiled = protox::compile(files, ["."]).map_err(std::io::Error::other)?;
    let pool = DescriptorPool::from_file_descriptor_set(compiled.clone())
        .map_err(std::io::Error::other)?;
    let desired = pool.get_file_by_name(files[0]).ok_or(std::io::ErrorKind::NotFound)?;
    std::fs::write(descriptors_path.with_file_name("to_value.rs"), to_value::generate(&desired))?;
    std::fs::write(descriptors_path, compiled.encode_to_vec())?;
    let mut builder = tonic_prost_build::configure();
    for message in SERIALIZED_MESSAGES.split(' ') {
        builder = builder
            .message_attribute(format!(".lvsmesh.v1.{message}"), "#[derive(serde::Serialize)]");
    }
    for (attribute, fields) in FIELD_ATTRIBUTES {
        for field in fields.split(' ') {
            builder = builder
                .field_attribute(format!(".lvsmesh.v1.{field}"), format!("#[serde({attribute})]"));
        }
    }
    builder.compile_fds(compiled)
}
