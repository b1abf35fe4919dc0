use super::*;

const HOLDER: NodeId = NodeId(1);
const STANDBY: NodeId = NodeId(2);
const WITNESS: NodeId = NodeId(3);

fn fleet(voters: u64) -> Fleet {
    let node =
        |id| (NodeId(id), Node { unserved: (id < 3).then(BTreeSet::new), log_failed: false });
    Fleet {
        nodes: (1..=voters).map(node).collect(),
        voters: (1..=voters).map(NodeId).collect(),
        holder: Some(HOLDER),
        ..Fleet::default()
    }
}

/// The nodes whose loss is an outage.
fn fatal(fleet: &Fleet, loss: Loss) -> Vec<NodeId> {
    fleet.voters.iter().copied().filter(|id| fleet.outage(*id, loss).is_some()).collect()
}

#[test]
fn three_healthy_voters_survive_any_one_loss() {
    assert_eq!(fatal(&fleet(3), Loss::Crash), []);
}

#[test]
fn a_pair_survives_a_stop_and_a_crash_only_by_its_policy() {
    let under = |policy, loss| fatal(&Fleet { policy, ..fleet(2) }, loss);
    assert_eq!(under(Policy::Strict, Loss::Stop), []);
    assert_eq!(under(Policy::Strict, Loss::Crash), [HOLDER, STANDBY]);
    assert_eq!(under(Policy::Sticky, Loss::Crash), [HOLDER]);
    assert_eq!(under(Policy::Vrrp, Loss::Crash), []);
}

#[test]
fn a_witness_that_is_dead_or_deaf_is_no_reserve() {
    let mut dead = fleet(3);
    dead.nodes.remove(&WITNESS);
    let deaf = Fleet { no_lease: [(WITNESS, HOLDER), (WITNESS, STANDBY)].into(), ..fleet(3) };
    for fleet in [dead, deaf] {
        assert_eq!(fatal(&fleet, Loss::Stop), [HOLDER, STANDBY]);
    }
}

#[test]
fn what_only_an_election_needs_makes_the_holder_indispensable() {
    let mut full = fleet(3);
    full.nodes.insert(WITNESS, Node { unserved: None, log_failed: true });
    for fleet in [full, Fleet { no_calls: [(STANDBY, WITNESS)].into(), ..fleet(3) }] {
        assert_eq!(fatal(&fleet, Loss::Crash), [HOLDER]);
    }
}

#[test]
fn a_standby_must_serve_what_the_holder_serves() {
    let mut fleet = fleet(3);
    let without_web = Node { unserved: Some(["web".to_owned()].into()), log_failed: false };
    fleet.nodes.insert(STANDBY, without_web.clone());
    assert_eq!(fleet.outage(HOLDER, Loss::Stop), Some(Outage::Unserved("web".into())));
    fleet.nodes.insert(HOLDER, without_web);
    assert_eq!(fleet.outage(HOLDER, Loss::Stop), None);
    fleet.nodes.insert(STANDBY, Node::default());
    assert_eq!(fleet.outage(HOLDER, Loss::Stop), Some(Outage::NoSuccessor));
}
