use std::net::SocketAddr;

use super::Mismatch::{Certificate, LaterEpoch, OtherFleet, Removed, Superseded, Unassigned};
use super::PeerRole::{Director, RealServer, Unapplied, Witness};
use super::*;
use crate::command::{Candidate, Command};
use crate::model::Role;
use crate::pki::join_tokens::JoinTokens;

/// Director 1, witness 2, real server 3, and the removed node 4. Each key consists of its node's ID.
fn sample_view(up_to_date: bool) -> KnownMembers {
    let candidate = |id: u8, role: Role| {
        let address = SocketAddr::from(([192, 0, 2, id], 7400));
        Candidate {
            name: format!("n{id}"),
            roles: [role].into(),
            addresses: vec![address.ip()],
            grpc: address,
            lease: address,
        }
    };
    let mut keys = JoinTokens::default();
    (1..=4).for_each(|id: u8| keys.record_key(NodeId(id.into()), [id; 32]));
    let mut state = State::init("lab", candidate(1, Role::Director)).with_join_tokens(keys);
    for id in 2..=4 {
        state.apply(id.into(), Command::Admit(candidate(id, Role::RealServer)));
    }
    state.apply(5, Command::Remove { name: "n4".into(), vacates: true });
    let voters = [NodeId(1), NodeId(2)].into();
    KnownMembers { epoch: 1, state: Arc::new(state), voters, up_to_date, ..KnownMembers::default() }
}

#[test]
fn peer_is_identified_by_membership_certificate_and_epoch() {
    #[rustfmt::skip]
    let cases = [
        // ID, name, key, certified ID, epoch; result when up to date, and when lagging.
        (1, "n1", 1, Some(1), 1, Ok(Director),                Ok(Director)),
        (2, "n2", 2, None,    1, Ok(Witness),                 Ok(Witness)),
        (3, "n3", 3, None,    1, Ok(RealServer),              Ok(RealServer)),
        (3, "n3", 3, None,    2, Err(LaterEpoch(2)),          Err(LaterEpoch(2))),
        (4, "n4", 4, None,    2, Err(Removed(NodeId(4))),     Err(Removed(NodeId(4)))),
        (4, "n4", 4, None,    0, Err(Superseded(0)),          Err(Superseded(0))),
        (1, "n1", 9, None,    1, Err(Certificate(NodeId(1))), Err(Certificate(NodeId(1)))),
        (1, "n3", 3, None,    1, Err(Certificate(NodeId(1))), Err(Certificate(NodeId(1)))),
        (9, "n3", 3, None,    1, Err(Unassigned),             Err(Certificate(NodeId(9)))),
        (9, "n4", 4, Some(4), 1, Err(Certificate(NodeId(9))), Err(Certificate(NodeId(9)))),
        // The director was replaced while this node was away.
        (9, "n1", 9, None,    1, Err(Unassigned),             Ok(Unapplied)),
        (9, "n1", 9, Some(9), 1, Ok(Unapplied),               Ok(Unapplied)),
    ];
    for (id, name, key, certified, epoch, current, lagging) in cases {
        let certificate =
            NodeCertificate { name: name.into(), key: [key; 32], node: certified.map(NodeId) };
        let claim = Claim {
            fleet_id: None,
            node: Some(NodeId(id)),
            epoch: Some(epoch),
            certificate: Some(certificate),
        };
        let role =
            |up_to_date: bool| sample_view(up_to_date).identify(&claim).map(|peer| peer.role);
        assert_eq!((role(true), role(false)), (current, lagging), "{claim:?}");
    }
}

#[test]
fn peer_without_fleet_id_is_accepted_by_upgraded_fleet_but_not_by_new_one() {
    let (new, upgraded) = (Some(FleetId::for_new_fleet(7)), Some(FleetId::for_upgraded_fleet(8)));
    let other = Some(FleetId::for_upgraded_fleet(20));
    for (first, second, is_compatible) in [
        (None, None, true),
        (None, upgraded, true),
        (new, new, true),
        (None, new, false),
        (new, upgraded, false),
        (upgraded, other, false),
    ] {
        for (own, fleet_id) in [(first, second), (second, first)] {
            let mut view = sample_view(true);
            view.state = Arc::new(State::clone(&view.state).with_fleet_id(own));
            let claim = Claim { fleet_id, node: Some(NodeId(1)), ..Claim::default() };
            assert_eq!(
                view.identify(&claim).err(),
                (!is_compatible).then_some(OtherFleet),
                "{own:?}, {fleet_id:?}"
            );
        }
    }
}
