//! Every gRPC method, called by every kind of caller.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_proto::internal::v1::peer_client::PeerClient;
use lvsmesh_proto::internal::v1::{GreetRequest, RaftBatch, Readiness, ReportRequest, Verdict};
use lvsmesh_proto::v1::control_client::ControlClient;
use lvsmesh_proto::v1::{RemoveNodeRequest, StatusRequest};
use prost::Message as _;
use prost::bytes::BufMut as _;
use raft::eraftpb::{Message, MessageType};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use crate::agent::{Fleet, channel};
use crate::members::{are_all_voters, raft_term_metric};
use crate::{WAIT_TIMEOUT, builtin_ca, roles};

/// Each row lists caller types and the methods that accept them. Nodes mark their calls as forwarded for an admin,
/// except to join or renew.
const ACCESS_TABLE: &str = "
    director witness server: Raft Greet Self Report StatusReports Foresee Recall Resign Ping Rejoin HashState
    director witness server: FetchLeaseKey LastChecks PreviewDetails SyncLog
    director: WatchSelf Announce Probe SecondOpinion Compare Order Merge ReportRoutes Entrust Consent SendSyns
    director witness server: ProbeService
    director: ReportRevert TryChange CopyConnections
    director witness server removed replaced unassigned other-fleet: Join Enrol Renew
    director witness server: Get Plan Status WatchTraffic Explain History ListEvents WatchEvents Watch Version Trace
    director witness server: ListIpvs ListIpvsConnections GetIpvsConfig Examine Describe ListCertificates WhoAmI
    director witness server: OpenPage GetUpgrade
    director: Drain DrainDirector SetOverride Failover ZeroIpvs Apply ApplyOnTrial Confirm RestoreIpvs SyncPool
    director: RollBackPending
    director: RemoveNode ForceRemoveNode DeclareNodeDown SaveSnapshot CreateToken ListTokens RevokeToken RotateAuthority
    director: CreateOperator ListOperators RevokeOperator FinalizeUpgrade";

/// Sends a message that cannot be decoded, so that an authorized call has no effect.
struct UndecodableCodec;

impl Codec for UndecodableCodec {
    type Encode = ();
    type Decode = ();
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for UndecodableCodec {
    type Item = ();
    type Error = Status;

    fn encode(&mut self, (): (), buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_u8(0xff);
        Ok(())
    }
}

impl Decoder for UndecodableCodec {
    type Item = ();
    type Error = Status;

    fn decode(&mut self, _: &mut DecodeBuf<'_>) -> Result<Option<()>, Status> {
        Ok(Some(()))
    }
}

struct Caller {
    channel: Channel,
    id: u64,
    metadata: MetadataMap,
}

impl Caller {
    fn request<T>(&self, message: T, forwarded: bool) -> Request<T> {
        let mut metadata = self.metadata.clone();
        metadata.insert("lvsmesh-node", self.id.into());
        if forwarded {
            metadata.insert("lvsmesh-forwarded", 1_u64.into());
            metadata.insert("lvsmesh-role", "admin".parse().unwrap());
        }
        Request::from_parts(metadata, tonic::Extensions::new(), message)
    }

    async fn send_raft_messages(&self, messages: Vec<Vec<u8>>) -> Result<(), Status> {
        let batch = RaftBatch {
            fleet: "web".into(),
            from: self.id,
            to: 1,
            messages,
            ..RaftBatch::default()
        };
        PeerClient::new(self.channel.clone())
            .raft(self.request(tokio_stream::once(batch), false))
            .await
            .map(drop)
    }

    async fn is_accepted(&self, service: &str, method: &str) -> bool {
        let result = match method {
            "Raft" => self.send_raft_messages(Vec::new()).await.map(|()| true),
            "Greet" => {
                let request = self.request(
                    GreetRequest { fleet: "web".into(), id: self.id, ..Default::default() },
                    false,
                );
                let response = PeerClient::new(self.channel.clone()).greet(request).await;
                response.map(|response| response.get_ref().verdict() == Verdict::Member)
            }
            _ => {
                let mut client = tonic::client::Grpc::new(self.channel.clone());
                client.ready().await.unwrap();
                let request = self.request((), !["Join", "Enrol", "Renew"].contains(&method));
                client
                    .unary(
                        request,
                        format!("/{service}/{method}").parse().unwrap(),
                        UndecodableCodec,
                    )
                    .await
                    .map(|_| true)
            }
        };
        result.unwrap_or_else(|status| {
            let refused = status.code() == Code::PermissionDenied
                || crate::error_reason(&status) == Some("no-member");
            assert!(refused || status.message().contains("decode"), "{method}: {status}");
            !refused
        })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_caller_type_is_authorized_only_for_its_methods() {
    let fleet = Fleet::with_builtin_ca("720h").await;
    let (n1, [director_token, token]) = builtin_ca::init_fleet_with_tokens(&fleet).await;
    let (operator, _) = roles::create_operator_with_lifetime(&n1, "ada", "admin", 20_000).await;
    let operator = channel(&n1, Some(&operator));
    let mut stream = ControlClient::new(operator.clone())
        .watch(StatusRequest::default())
        .await
        .unwrap()
        .into_inner();
    let director =
        builtin_ca::join_with_token(&fleet, "n2", "director", &n1, &director_token).await;
    let witness = builtin_ca::join_with_token(&fleet, "n3", "realserver", &n1, &token).await;
    n1.wait_for_status("three voters", |status| are_all_voters(status, 3)).await;
    let (removed, server) =
        (fleet.create_agent("n4", &["realserver"]), fleet.create_agent("n5", &["realserver"]));
    let join = ["join", &n1.address().to_string(), "--token", &token, "--replace"];
    removed.run_command_ok(&join[..4]).await;
    server.run_command_ok(&join[..4]).await;
    let replaced = server.node_credentials();
    server.run_command_ok(&join).await;
    n1.local_control().remove_node(RemoveNodeRequest { name: "n4".into() }).await.unwrap();
    let ended = async { while stream.message().await.unwrap().is_some() {} };
    tokio::time::timeout(WAIT_TIMEOUT, ended).await.expect("the stream outlives the certificate");

    let (metadata, term_before) = (n1.fleet_metadata().await, raft_term_metric(&n1).await);
    let node = |client, id: u64| Caller {
        channel: channel(&n1, Some(&client)),
        id,
        metadata: metadata.clone(),
    };
    let mut other_fleet = node(director.node_credentials(), 2);
    other_fleet.metadata.insert("lvsmesh-fleet-id", 2_u64.into());
    let callers = BTreeMap::from([
        ("director", node(director.node_credentials(), 2)),
        ("witness", node(witness.node_credentials(), 3)),
        ("removed", node(removed.node_credentials(), 4)),
        ("server", node(server.node_credentials(), 6)),
        ("replaced", node(replaced, 6)),
        ("unassigned", node(removed.node_credentials(), 99)),
        ("other-fleet", other_fleet),
        ("expired", Caller { channel: operator, id: 2, metadata: metadata.clone() }),
    ]);
    for file in prost_types::FileDescriptorSet::decode(lvsmesh_proto::DESCRIPTORS).unwrap().file {
        for (service, method) in
            file.service.iter().flat_map(|it| it.method.iter().map(move |m| (it, m.name())))
        {
            let mut rows = ACCESS_TABLE.lines().filter_map(|line| line.split_once(':'));
            let row = rows.find(|(_, methods)| methods.split(' ').any(|it| it == method));
            let (expected, _) = row.unwrap_or_else(|| panic!("{method} has no row"));
            let mut accepted = BTreeSet::new();
            for (kind, caller) in &callers {
                let service = format!("{}.{}", file.package(), service.name());
                accepted.extend(caller.is_accepted(&service, method).await.then_some(*kind));
            }
            assert_eq!(accepted, expected.split_whitespace().collect(), "{method}");
        }
    }

    // A real server may report only about itself, and cannot act as leader because it is not a voter.
    let server = &callers["server"];
    let report = ReportRequest {
        readiness: Some(Readiness { node: 3, ..Default::default() }),
        ..Default::default()
    };
    let refused = PeerClient::new(server.channel.clone())
        .report(server.request(report, true))
        .await
        .unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    let append = Message {
        msg_type: MessageType::MsgAppend.into(),
        from: 6,
        to: 1,
        term: 99,
        ..Message::default()
    };
    assert_eq!(
        server.send_raft_messages(vec![append.encode_to_vec()]).await.unwrap_err().code(),
        Code::PermissionDenied
    );
    assert_eq!(raft_term_metric(&n1).await, term_before);
}
