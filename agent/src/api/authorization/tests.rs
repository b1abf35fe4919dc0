use std::collections::BTreeSet;

use lvsmesh_core::pki::join_tokens::JoinTokens;
use prost::Message;
use x509_parser::pem::Pem;

use super::*;
use crate::fixtures::{LVS_1, TestFleet, WEB_1};
use crate::tls::credentials::tests::Authority as Issuer;

impl Authorization {
    /// For a call of an agent before 0.3.0, which has no identity headers.
    fn decide(
        &self,
        path: &str,
        certificate: Option<&[u8]>,
        behalf: Option<ForwardedCaller>,
    ) -> Result<(Caller, Grant, Rpc), CallError> {
        let mut call =
            Call { path, certificate, behalf, claim: Claim::default(), callee: None, sender: None };
        self.authorize(&mut call, &self.layer(()).peers.view())
    }
}

/// The path of every RPC in the protos, ours and gRPC's own.
fn declared() -> BTreeSet<String> {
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

fn der(issuer: &Issuer, uris: &[&str]) -> Vec<u8> {
    let files = issuer.issue("caller", uris, &[]);
    let pem = std::fs::read(files.cert).unwrap();
    Pem::iter_from_buffer(&pem).next().unwrap().unwrap().contents
}

fn passed_on(role: OperatorRole) -> Option<ForwardedCaller> {
    Some(ForwardedCaller { author: "operator/ada".into(), role })
}

#[test]
fn every_rpc_of_the_protocol_has_a_role_and_no_other_does() {
    let listed = RPCS.iter().map(|rpc| rpc.path.to_owned()).collect::<BTreeSet<_>>();
    assert!(listed.len() >= 14, "{listed:?}");
    assert_eq!(declared(), listed);
}

#[test]
fn each_role_calls_what_it_says_and_nothing_else() {
    /// The least role for each call that operators have. A new call needs a line here, and thought.
    const LEAST: &str = "
        viewer:   Get Plan Status WatchTraffic Explain History ListEvents WatchEvents Watch Version ListIpvs ListIpvsConnections GetIpvsConfig Examine Describe ListCertificates WhoAmI OpenPage Trace GetUpgrade
        viewer:   ProbeService
        operator: Drain DrainDirector SetOverride Failover ZeroIpvs
        editor:   Apply ApplyOnTrial Confirm RestoreIpvs SyncPool
        admin:    RemoveNode ForceRemoveNode SaveSnapshot CreateToken ListTokens RevokeToken RotateAuthority CreateOperator ListOperators RevokeOperator FinalizeUpgrade
    ";
    let least = |path: &str| {
        if path.starts_with("/grpc.") {
            return Some(Viewer);
        }
        let call = path.strip_prefix("/lvsmesh.v1.Control/")?;
        let line = LEAST.lines().find(|line| line.split(' ').any(|word| word == call));
        let line = line.unwrap_or_else(|| panic!("nobody has said who may call {call}"));
        OperatorRole::named(line.trim().split(':').next().unwrap())
    };
    let (fleet, issuer) = (TestFleet::new(), Issuer::new());
    let (_state, state) = watch::channel(fleet.applied());
    let authority = Authorization::Certificates { fleet: "blue".into(), state };
    let ada = "spiffe://blue/operator/ada";
    let node = der(&issuer, &["spiffe://blue/node/lvs-1"]);
    let whole = der(&issuer, &[ada]);
    for role in OperatorRole::ALL {
        let own = der(&issuer, &[ada, &role_uri(role)]);
        for path in declared() {
            let allowed = least(&path).is_some_and(|least| role >= least);
            let doors = path.ends_with("/Enrol") || path.ends_with("/Renew");
            let decision = authority.decide(&path, Some(&own), None);
            assert_eq!(decision.is_ok(), allowed || doors, "{role} calls {path}");
            if least(&path).is_none() {
                continue;
            }
            if let Err(refusal) = decision {
                let least = least(&path).unwrap();
                let text = format!(
                    "operator/ada has the role {role}, but this operation requires the role {least}"
                );
                assert_eq!(refusal.to_string(), text);
            }
            // The leader judges again what another agent has let through.
            let decision = authority.decide(&path, Some(&node), passed_on(role));
            let own = decision.as_ref().is_ok_and(|(_, grant, _)| grant.only.is_some());
            assert_eq!(decision.is_ok() && !own, allowed, "{role} calls {path} by way of lvs-1");
            assert!(authority.decide(&path, Some(&whole), None).is_ok(), "it names no role");
        }
    }
    for wrong in ["lvsmesh:role/boss", "lvsmesh:viewer", "LVSMESH:role/admin"] {
        let decision =
            authority.decide("/lvsmesh.v1.Control/Get", Some(&der(&issuer, &[ada, wrong])), None);
        assert!(matches!(decision, Err(CallError::Nobody(_))), "{wrong}: {decision:?}");
    }
}

#[test]
fn peers_call_what_is_between_agents_and_operators_do_not() {
    let issuer = Issuer::new();
    let der = |uri: &str| der(&issuer, &[uri]);
    let fleet = TestFleet::new();
    let (sender, state) = watch::channel(fleet.applied());
    let authority = Authorization::Certificates { fleet: "web".into(), state };
    let (control, peer) = ("/lvsmesh.v1.Control/Apply", "/lvsmesh.internal.v1.Peer/Join");

    let (look, report) = ("/lvsmesh.v1.Control/Status", "/lvsmesh.internal.v1.Peer/Report");
    #[rustfmt::skip]
    let cases = [
        // who                             calls                        gets
        ("spiffe://web/operator/ada",      control,                     None),
        ("spiffe://web/operator/ada",      look,                        None),
        ("spiffe://web/node/lvs-1",        look,                        None),
        ("spiffe://web/node/lvs-1",        control,                     Some(tonic::Code::PermissionDenied)),
        ("spiffe://web/node/gone",         look,                        Some(tonic::Code::PermissionDenied)),
        ("spiffe://web/node/gone",         peer,                        None),
        ("spiffe://web/node/gone",         report,                      Some(tonic::Code::PermissionDenied)),
        ("spiffe://web/node/lvs-1",        report,                      None),
        ("spiffe://web/operator/ada",      report,                      Some(tonic::Code::PermissionDenied)),
        ("spiffe://web/node/lvs-1",        peer,                        None),
        ("spiffe://web/operator/ada",      peer,                        Some(tonic::Code::PermissionDenied)),
        ("spiffe://mail/node/lvs-1",       peer,                        Some(tonic::Code::PermissionDenied)),
        ("spiffe://mail/operator/ada",     control,                     Some(tonic::Code::PermissionDenied)),
        ("https://example.com/",           control,                     Some(tonic::Code::Unauthenticated)),
        ("spiffe://web/node/lvs-1",        "/lvsmesh.v1.Control/Nope",  Some(tonic::Code::Unimplemented)),
    ];
    for (uri, path, code) in cases {
        let decision = authority.decide(path, Some(&der(uri)), None);
        let refused = decision.err().map(|refusal| Status::from(refusal).code());
        assert_eq!(refused, code, "{uri} calls {path}");
    }
    // What an operator asked another agent for.
    for (uri, refused) in [("spiffe://web/node/lvs-1", false), ("spiffe://web/node/gone", true)] {
        assert_eq!(
            authority.decide(control, Some(&der(uri)), passed_on(Admin)).is_err(),
            refused,
            "{uri}"
        );
    }
    // The machine that had the name before has another key than the one on record.
    let (own, other) = (der("spiffe://web/node/lvs-1"), der("spiffe://web/node/lvs-1"));
    let mut doors = JoinTokens::default();
    doors.keep(LVS_1, fingerprint_of(&own).unwrap());
    let known = Arc::new(fleet.state.clone().with_join_tokens(doors));
    sender.send_modify(|applied| applied.state = known);
    assert!(authority.decide(look, Some(&own), None).is_ok());
    assert!(authority.decide(control, Some(&own), passed_on(Admin)).is_ok());
    let server = der("spiffe://web/node/web-1");
    assert!(authority.decide(look, Some(&server), passed_on(Admin)).is_ok());
    let decision = authority.decide(control, Some(&server), passed_on(Admin));
    assert!(matches!(decision, Err(CallError::NoOperator { .. })), "{decision:?}");
    let decision = authority.decide(look, Some(&other), None);
    assert!(matches!(decision, Err(CallError::Stranger { .. })), "{decision:?}");
    // A real server's certificate is good for its own machine, and to look at what is no secret.
    let calls = RPCS.iter().filter(|rpc| !rpc.path.starts_with("/lvsmesh.internal."));
    let lookers = calls.clone().filter(|rpc| rpc.access == Role(Viewer)).count();
    for role in OperatorRole::ALL {
        let calls = calls.clone();
        let decide = |rpc: &Rpc| authority.decide(rpc.path, Some(&server), passed_on(role));
        let grants = calls.filter_map(|rpc| decide(rpc).ok()).map(|(_, grant, _)| grant.only);
        let (own, all): (Vec<_>, Vec<_>) = grants.partition(Option::is_some);
        assert_eq!((all.len(), own.len()), (lookers, usize::from(role == Viewer)), "{role}");
    }
    let decision = authority.decide(control, None, None);
    assert!(matches!(decision, Err(CallError::NoCertificate)), "{decision:?}");
    // A machine that was removed learns that, or joins again. Nothing else is open to it.
    let gone = der("spiffe://web/node/gone");
    let open = RPCS.iter().filter(|rpc| authority.decide(rpc.path, Some(&gone), None).is_ok());
    let open = open.filter_map(|rpc| rpc.path.rsplit('/').next()).collect::<Vec<_>>();
    assert_eq!(open, ["Raft", "Join", "Greet", "Enrol", "Renew"]);
    for rpc in RPCS {
        let let_in = authority.decide(rpc.path, None, passed_on(Admin)).is_ok();
        let doors = ["Enrol", "Renew"].iter().any(|call| rpc.path.ends_with(call));
        assert_eq!(let_in, doors, "{} without a certificate", rpc.path);
    }
    let (caller, ..) = Authorization::Anybody.decide(peer, None, None).unwrap();
    assert_eq!(caller, Caller::Unverified);
}

#[test]
fn root_rules_the_fleet_from_a_director_and_looks_at_it_from_a_real_server() {
    let fleet = TestFleet::new();
    let (_state, state) = watch::channel(fleet.applied());
    let on = |id, name: &str| Authorization::Local { id, name: name.into(), state: state.clone() };
    #[rustfmt::skip]
    let cases = [
        // where                calls                                gets
        (on(LVS_1, "lvs-1"),    "/lvsmesh.v1.Control/Apply",         None),
        (on(LVS_1, "lvs-1"),    "/lvsmesh.v1.Control/Status",        None),
        (on(LVS_1, "lvs-1"),    "/lvsmesh.internal.v1.Peer/Report",  Some(tonic::Code::Unimplemented)),
        (on(WEB_1, "web-1"),    "/lvsmesh.v1.Control/Apply",         Some(tonic::Code::PermissionDenied)),
        (on(WEB_1, "web-1"),    "/lvsmesh.v1.Control/Status",        None),
        (on(WEB_1, "web-1"),    "/lvsmesh.v1.Control/Drain",         None),
        (on(WEB_1, "web-1"),    "/lvsmesh.v1.Control/SaveSnapshot",  Some(tonic::Code::PermissionDenied)),
        (on(NodeId(9), "gone"), "/lvsmesh.v1.Control/Apply",         Some(tonic::Code::FailedPrecondition)),
        (on(NodeId(9), "gone"), "/lvsmesh.v1.Control/Status",        None),
    ];
    for (authority, path, code) in cases {
        // What a caller says of itself counts for nothing here.
        for behalf in [None, passed_on(Admin)] {
            let decision = authority.decide(path, None, behalf);
            let refused = decision.err().map(|refusal| Status::from(refusal).code());
            assert_eq!(refused, code, "{authority:?} {path}");
        }
    }
}
