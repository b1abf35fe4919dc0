use std::assert_matches;
use std::collections::BTreeSet;

use lvsmesh_core::pki::join_tokens::JoinTokens;
use prost::Message;
use x509_parser::pem::Pem;

use super::*;
use crate::fixtures::{LVS_1, TestFleet, WEB_1};
use crate::tls::credentials::tests::TestCa as Issuer;

/// A policy, and the state against which it identifies callers.
#[derive(Debug)]
struct Listener {
    authorization: Authorization,
    state: watch::Receiver<Applied>,
}

impl Listener {
    fn with_certificates(fleet: &str, state: watch::Receiver<Applied>) -> Self {
        Self { authorization: Authorization::Certificates { fleet: fleet.into() }, state }
    }

    /// Authorizes a request without identity headers.
    fn authorize_without_identity_headers(
        &self,
        path: &str,
        certificate: Option<&[u8]>,
        forwarded_for: Option<ForwardedCaller>,
    ) -> Result<(Caller, Grant, Rpc), CallError> {
        let mut call = RequestCredentials {
            path,
            certificate,
            forwarded_for,
            claimed_identity: Claim::default(),
            addressed_node: None,
            sender: None,
        };
        let view = KnownMembers {
            state: Arc::clone(&self.state.borrow().state),
            ..KnownMembers::default()
        };
        self.authorization.authorize(&mut call, &view)
    }
}

/// Returns the path of every RPC in lvsmesh's protos and the standard gRPC protos.
fn declared_rpc_paths() -> BTreeSet<String> {
    let protos = [
        lvsmesh_proto::DESCRIPTORS,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
    ];
    let files: Vec<_> = protos
        .iter()
        .flat_map(|set| prost_types::FileDescriptorSet::decode(*set).unwrap().file)
        .collect();
    let services = files
        .iter()
        .flat_map(|file| file.service.iter().map(move |service| (file.package(), service)));
    let paths = services.flat_map(|(package, service)| {
        let path = move |method: &str| format!("/{package}.{}/{method}", service.name());
        service.method.iter().map(move |method| path(method.name()))
    });
    paths.collect()
}

fn issue_der(issuer: &Issuer, uris: &[&str]) -> Vec<u8> {
    let files = issuer.issue("caller", uris, &[]);
    let pem = std::fs::read(files.cert).unwrap();
    Pem::iter_from_buffer(&pem).next().unwrap().unwrap().contents
}

fn forwarded_as(role: OperatorRole) -> Option<ForwardedCaller> {
    Some(ForwardedCaller { author: "operator/ada".into(), role, pools: None })
}

#[test]
fn access_table_lists_exactly_the_declared_rpcs() {
    let listed = RPCS.into_iter().map(|rpc| rpc.path.to_owned()).collect::<BTreeSet<_>>();
    assert!(listed.len() >= 14, "{listed:?}");
    assert_eq!(declared_rpc_paths(), listed);
}

#[test]
fn each_role_can_call_only_its_permitted_rpcs() {
    /// The minimum role for each operator RPC. A new RPC must be added here after considering its role.
    const MIN_ROLES: &str = "
        viewer:   Get Plan Status WatchTraffic Explain History ListEvents WatchEvents Watch Version ListIpvs ListIpvsConnections GetIpvsConfig Examine Describe ListCertificates WhoAmI OpenPage Trace GetUpgrade
        viewer:   ProbeService
        operator: Drain DrainDirector SetOverride Failover ZeroIpvs
        editor:   Apply ApplyOnTrial Confirm RollBackPending RestoreIpvs SyncPool
        admin:    RemoveNode ForceRemoveNode DeclareNodeDown SaveSnapshot CreateToken ListTokens RevokeToken RotateAuthority CreateOperator ListOperators RevokeOperator FinalizeUpgrade
    ";
    let min_role = |path: &str| {
        if path.starts_with("/grpc.") {
            return Some(Viewer);
        }
        let call = path.strip_prefix("/lvsmesh.v1.Control/")?;
        let line = MIN_ROLES.lines().find(|line| line.split(' ').any(|word| word == call));
        let line = line.unwrap_or_else(|| panic!("nobody has said who may call {call}"));
        OperatorRole::named(line.trim().split(':').next().unwrap())
    };
    let (fleet, issuer) = (TestFleet::new(), Issuer::new());
    let (_state, state) = watch::channel(fleet.applied());
    let authorization = Listener::with_certificates("blue", state);
    let ada = "spiffe://blue/operator/ada";
    let node = issue_der(&issuer, &["spiffe://blue/node/lvs-1"]);
    let roleless_cert = issue_der(&issuer, &[ada]);
    for role in OperatorRole::ALL {
        let own = issue_der(&issuer, &[ada, &role_uri(role)]);
        for path in declared_rpc_paths() {
            let allowed = min_role(&path).is_some_and(|min_role| role >= min_role);
            let is_public = path.ends_with("/Enrol") || path.ends_with("/Renew");
            let decision =
                authorization.authorize_without_identity_headers(&path, Some(&own), None);
            assert_eq!(decision.is_ok(), allowed || is_public, "{role} calls {path}");
            if min_role(&path).is_none() {
                continue;
            }
            if let Err(refusal) = decision {
                let min_role = min_role(&path).unwrap();
                let text = format!(
                    "operator/ada has the role {role}, but this operation requires the role {min_role}"
                );
                assert_eq!(refusal.to_string(), text);
            }
            // The leader authorizes a forwarded request again.
            let decision = authorization.authorize_without_identity_headers(
                &path,
                Some(&node),
                forwarded_as(role),
            );
            let own = decision.as_ref().is_ok_and(|(_, grant, _)| grant.only.is_some());
            assert_eq!(decision.is_ok() && !own, allowed, "{role} calls {path} by way of lvs-1");
            assert_eq!(
                authorization
                    .authorize_without_identity_headers(&path, Some(&roleless_cert), None)
                    .is_ok(),
                min_role(&path) == Some(Viewer),
                "it names no role"
            );
        }
    }
    for wrong in ["lvsmesh:role/boss", "lvsmesh:viewer", "LVSMESH:role/admin"] {
        let decision = authorization.authorize_without_identity_headers(
            "/lvsmesh.v1.Control/Get",
            Some(&issue_der(&issuer, &[ada, wrong])),
            None,
        );
        assert_matches!(decision, Err(CallError::NoIdentity(_)), "{wrong}: {decision:?}");
    }
}

#[test]
fn certificate_without_a_role_is_an_admins_only_below_cluster_version_11() {
    let (fleet, issuer, ada) = (TestFleet::new(), Issuer::new(), "spiffe://blue/operator/ada");
    let (sender, state) = watch::channel(fleet.applied());
    let authorization = Listener::with_certificates("blue", state);
    let role_of = |uris: &[&str]| {
        let (path, certificate) = ("/lvsmesh.v1.Control/Get", issue_der(&issuer, uris));
        let decision =
            authorization.authorize_without_identity_headers(path, Some(&certificate), None);
        decision.unwrap().1.role
    };
    for (version, implied) in [(10, Admin), (11, Viewer)] {
        let parts = lvsmesh_core::state::Parts { version, ..fleet.state.parts() };
        sender.send_modify(|applied| applied.state = Arc::new(State::from_parts(parts).unwrap()));
        assert_eq!(role_of(&[ada]), implied);
        assert_eq!(role_of(&[ada, &role_uri(Viewer)]), Viewer);
    }
}

#[test]
fn peer_rpcs_accept_agents_and_reject_operators() {
    let issuer = Issuer::new();
    let der = |uri: &str| issue_der(&issuer, &[uri]);
    let fleet = TestFleet::new();
    let (sender, state) = watch::channel(fleet.applied());
    let authorization = Listener::with_certificates("web", state);
    let (control, peer) = ("/lvsmesh.v1.Control/Apply", "/lvsmesh.internal.v1.Peer/Join");

    let (status_path, report) = ("/lvsmesh.v1.Control/Status", "/lvsmesh.internal.v1.Peer/Report");
    #[rustfmt::skip]
    let cases = [
        // caller                          path                         error
        ("spiffe://web/operator/ada",      control,                     Some(Code::PermissionDenied)),
        ("spiffe://web/operator/ada",      status_path,                        None),
        ("spiffe://web/node/lvs-1",        status_path,                        None),
        ("spiffe://web/node/lvs-1",        control,                     Some(Code::PermissionDenied)),
        ("spiffe://web/node/gone",         status_path,                        Some(Code::PermissionDenied)),
        ("spiffe://web/node/gone",         peer,                        None),
        ("spiffe://web/node/gone",         report,                      Some(Code::PermissionDenied)),
        ("spiffe://web/node/lvs-1",        report,                      None),
        ("spiffe://web/operator/ada",      report,                      Some(Code::PermissionDenied)),
        ("spiffe://web/node/lvs-1",        peer,                        None),
        ("spiffe://web/operator/ada",      peer,                        Some(Code::PermissionDenied)),
        ("spiffe://mail/node/lvs-1",       peer,                        Some(Code::PermissionDenied)),
        ("spiffe://mail/operator/ada",     control,                     Some(Code::PermissionDenied)),
        ("https://example.com/",           control,                     Some(Code::Unauthenticated)),
        ("spiffe://web/node/lvs-1",        "/lvsmesh.v1.Control/Nope",  Some(Code::Unimplemented)),
    ];
    for (uri, path, code) in cases {
        let decision =
            authorization.authorize_without_identity_headers(path, Some(&der(uri)), None);
        let refused = decision.err().map(|refusal| Status::from(refusal).code());
        assert_eq!(refused, code, "{uri} calls {path}");
    }
    // An operator's request that another agent forwards.
    for (uri, refused) in [("spiffe://web/node/lvs-1", false), ("spiffe://web/node/gone", true)] {
        assert_eq!(
            authorization
                .authorize_without_identity_headers(control, Some(&der(uri)), forwarded_as(Admin))
                .is_err(),
            refused,
            "{uri}"
        );
    }
    // A machine that previously had this name has a different key from the one on record.
    let (own, other) = (der("spiffe://web/node/lvs-1"), der("spiffe://web/node/lvs-1"));
    let mut join_tokens = JoinTokens::default();
    join_tokens.record_key(LVS_1, fingerprint_of(&own).unwrap());
    let state_with_key = Arc::new(fleet.state.clone().with_join_tokens(join_tokens));
    sender.send_modify(|applied| applied.state = state_with_key);
    assert!(
        authorization.authorize_without_identity_headers(status_path, Some(&own), None).is_ok()
    );
    assert!(
        authorization
            .authorize_without_identity_headers(control, Some(&own), forwarded_as(Admin))
            .is_ok()
    );
    let server = der("spiffe://web/node/web-1");
    assert!(
        authorization
            .authorize_without_identity_headers(status_path, Some(&server), forwarded_as(Admin))
            .is_ok()
    );
    let decision = authorization.authorize_without_identity_headers(
        control,
        Some(&server),
        forwarded_as(Admin),
    );
    assert_matches!(decision, Err(CallError::NoOperator { .. }));
    let decision =
        authorization.authorize_without_identity_headers(status_path, Some(&other), None);
    assert_matches!(decision, Err(CallError::Stranger { .. }));
    // A real server's certificate allows changes to its own machine and non-secret reads.
    let calls = RPCS.into_iter().filter(|rpc| !rpc.path.starts_with("/lvsmesh.internal."));
    let viewer_rpc_count = calls.clone().filter(|rpc| rpc.access == Role(Viewer)).count();
    for role in OperatorRole::ALL {
        let calls = calls.clone();
        let decide = |rpc: &Rpc| {
            authorization.authorize_without_identity_headers(
                rpc.path,
                Some(&server),
                forwarded_as(role),
            )
        };
        let grants = calls.filter_map(|rpc| decide(&rpc).ok()).map(|(_, grant, _)| grant.only);
        let (own, all): (Vec<_>, Vec<_>) = grants.partition(Option::is_some);
        assert_eq!(
            (all.len(), own.len()),
            (viewer_rpc_count, usize::from(role == Viewer)),
            "{role}"
        );
    }
    let decision = authorization.authorize_without_identity_headers(control, None, None);
    assert_matches!(decision, Err(CallError::NoCertificate));
    // A removed machine can only find out that it was removed, or join again.
    let removed = der("spiffe://web/node/gone");
    let open = RPCS.into_iter().filter(|rpc| {
        authorization.authorize_without_identity_headers(rpc.path, Some(&removed), None).is_ok()
    });
    let open = open.filter_map(|rpc| rpc.path.rsplit('/').next()).collect::<Vec<_>>();
    assert_eq!(open, ["Raft", "Join", "Greet", "Enrol", "Renew"]);
    for rpc in RPCS.into_iter() {
        let is_allowed = authorization
            .authorize_without_identity_headers(rpc.path, None, forwarded_as(Admin))
            .is_ok();
        let is_open_to_anybody = ["Enrol", "Renew"].iter().any(|call| rpc.path.ends_with(call));
        assert_eq!(is_allowed, is_open_to_anybody, "{} without a certificate", rpc.path);
    }
    let insecure = Listener {
        authorization: Authorization::Anybody,
        state: watch::channel(Applied::default()).1,
    };
    let (caller, ..) = insecure.authorize_without_identity_headers(peer, None, None).unwrap();
    assert_eq!(caller, Caller::Unverified);
}

#[test]
fn local_root_is_admin_on_director_and_viewer_on_real_server() {
    let fleet = TestFleet::new();
    let (_state, state) = watch::channel(fleet.applied());
    let local_on = |id, name: &str| Listener {
        authorization: Authorization::Local { id, name: name.into(), state: state.clone() },
        state: state.clone(),
    };
    #[rustfmt::skip]
    let cases = [
        // node                 path                                 error
        (local_on(LVS_1, "lvs-1"),    "/lvsmesh.v1.Control/Apply",         None),
        (local_on(LVS_1, "lvs-1"),    "/lvsmesh.v1.Control/Status",        None),
        (local_on(LVS_1, "lvs-1"),    "/lvsmesh.internal.v1.Peer/Report",  Some(Code::Unimplemented)),
        (local_on(WEB_1, "web-1"),    "/lvsmesh.v1.Control/Apply",         Some(Code::PermissionDenied)),
        (local_on(WEB_1, "web-1"),    "/lvsmesh.v1.Control/Status",        None),
        (local_on(WEB_1, "web-1"),    "/lvsmesh.v1.Control/Drain",         None),
        (local_on(WEB_1, "web-1"),    "/lvsmesh.v1.Control/SaveSnapshot",  Some(Code::PermissionDenied)),
        (local_on(NodeId(9), "gone"), "/lvsmesh.v1.Control/Apply",         Some(Code::FailedPrecondition)),
        (local_on(NodeId(9), "gone"), "/lvsmesh.v1.Control/Status",        None),
    ];
    for (authorization, path, code) in cases {
        // Forwarding headers are ignored on the local socket.
        for forwarded_for in [None, forwarded_as(Admin)] {
            let decision =
                authorization.authorize_without_identity_headers(path, None, forwarded_for);
            let refused = decision.err().map(|refusal| Status::from(refusal).code());
            assert_eq!(refused, code, "{authorization:?} {path}");
        }
    }
}
