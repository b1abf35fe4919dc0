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
use crate::members::{all_vote, term};
use crate::{PATIENCE, own, roles};

/// Who is accepted, and for which methods. Nodes claim to forward an admin's call, except when they join or renew.
const TABLE: &str = "
    director witness server: Raft Greet Self Report StatusReports Foresee Recall Resign Ping Rejoin HashState
    director witness server: FetchLeaseKey
    director: WatchSelf Announce Probe SecondOpinion SyncLog Compare Order Merge ReportRoutes Entrust Consent SendSyns
    director witness server: ProbeService
    director: ReportRevert
    director witness server removed replaced unassigned other-fleet: Join Enrol Renew
    director witness server: Get Plan Status WatchTraffic Explain History ListEvents WatchEvents Watch Version Trace
    director witness server: ListIpvs ListIpvsConnections GetIpvsConfig Examine Describe ListCertificates WhoAmI
    director witness server: OpenPage GetUpgrade
    director: Drain DrainDirector SetOverride Failover ZeroIpvs Apply ApplyOnTrial Confirm RestoreIpvs SyncPool
    director: RemoveNode ForceRemoveNode SaveSnapshot CreateToken ListTokens RevokeToken RotateAuthority
    director: CreateOperator ListOperators RevokeOperator FinalizeUpgrade";

/// Sends a message that cannot be decoded, so that an authorized call has no effect.
struct Undecodable;

impl Codec for Undecodable {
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

impl Encoder for Undecodable {
    type Item = ();
    type Error = Status;

    fn encode(&mut self, (): (), buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_u8(0xff);
        Ok(())
    }
}

impl Decoder for Undecodable {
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
        }
        Request::from_parts(metadata, tonic::Extensions::new(), message)
    }

    async fn raft(&self, messages: Vec<Vec<u8>>) -> Result<(), Status> {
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
            "Raft" => self.raft(Vec::new()).await.map(|()| true),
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
                    .unary(request, format!("/{service}/{method}").parse().unwrap(), Undecodable)
                    .await
                    .map(|_| true)
            }
        };
        result.unwrap_or_else(|status| {
            let refused = status.code() == Code::PermissionDenied
                || crate::reason(&status) == Some("no-member");
            assert!(refused || status.message().contains("decode"), "{method}: {status}");
            !refused
        })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_kind_of_caller_can_make_only_its_calls() {
    let fleet = Fleet::of_its_own("720h").await;
    let (one, [director_token, token]) = own::first(&fleet).await;
    let (operator, _) = roles::operator_for(&one, "ada", "admin", 20_000).await;
    let operator = channel(&one, Some(&operator));
    let mut stream = ControlClient::new(operator.clone())
        .watch(StatusRequest::default())
        .await
        .unwrap()
        .into_inner();
    let director = own::joined(&fleet, "n2", "director", &one, &director_token).await;
    let witness = own::joined(&fleet, "n3", "realserver", &one, &token).await;
    one.until("three voters", |status| all_vote(status, 3)).await;
    let (removed, server) =
        (fleet.agent("n4", &["realserver"]), fleet.agent("n5", &["realserver"]));
    let join = ["join", &one.address().to_string(), "--token", &token, "--replace"];
    removed.succeed(&join[..4]).await;
    server.succeed(&join[..4]).await;
    let replaced = server.as_client();
    server.succeed(&join).await;
    one.local().remove_node(RemoveNodeRequest { name: "n4".into() }).await.unwrap();
    let ended = async { while stream.message().await.unwrap().is_some() {} };
    tokio::time::timeout(PATIENCE, ended).await.expect("the stream outlives the certificate");

    let (metadata, before) = (one.fleet_metadata().await, term(&one).await);
    let node = |client, id: u64| Caller {
        channel: channel(&one, Some(&client)),
        id,
        metadata: metadata.clone(),
    };
    let mut other_fleet = node(director.as_client(), 2);
    other_fleet.metadata.insert("lvsmesh-fleet-id", 2_u64.into());
    let callers = BTreeMap::from([
        ("director", node(director.as_client(), 2)),
        ("witness", node(witness.as_client(), 3)),
        ("removed", node(removed.as_client(), 4)),
        ("server", node(server.as_client(), 6)),
        ("replaced", node(replaced, 6)),
        ("unassigned", node(removed.as_client(), 99)),
        ("other-fleet", other_fleet),
        ("expired", Caller { channel: operator, id: 2, metadata: metadata.clone() }),
    ]);
    for file in prost_types::FileDescriptorSet::decode(lvsmesh_proto::DESCRIPTORS).unwrap().file {
        for (service, method) in
            file.service.iter().flat_map(|it| it.method.iter().map(move |m| (it, m.name())))
        {
            let mut rows = TABLE.lines().filter_map(|line| line.split_once(':'));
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

    // A real server speaks only for itself, and cannot lead without a vote.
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
        server.raft(vec![append.encode_to_vec()]).await.unwrap_err().code(),
        Code::PermissionDenied
    );
    assert_eq!(term(&one).await, before);
}
