use super::*;

const HOLDER: NodeId = NodeId(1);
const STANDBY: NodeId = NodeId(2);
const WITNESS: NodeId = NodeId(3);

fn fleet_with_voters(voters: u64) -> Fleet {
    let node =
        |id| (NodeId(id), Node { unserved: (id < 3).then(BTreeSet::new), log_failed: false });
    Fleet {
        nodes: (1..=voters).map(node).collect(),
        voters: (1..=voters).map(NodeId).collect(),
        holder: Some(HOLDER),
        ..Fleet::default()
    }
}

/// Returns the voters whose loss would cause an outage.
fn critical_nodes(fleet: &Fleet, loss: Loss) -> Vec<NodeId> {
    fleet.voters.iter().copied().filter(|id| fleet.outage(*id, loss).is_some()).collect()
}

#[test]
fn three_healthy_voters_survive_any_one_loss() {
    assert_eq!(critical_nodes(&fleet_with_voters(3), Loss::Crash), []);
}

#[test]
fn pair_survives_a_stop_but_crash_tolerance_depends_on_policy() {
    let critical_under =
        |policy, loss| critical_nodes(&Fleet { policy, ..fleet_with_voters(2) }, loss);
    assert_eq!(critical_under(Policy::Strict, Loss::Stop), []);
    assert_eq!(critical_under(Policy::Strict, Loss::Crash), [HOLDER, STANDBY]);
    assert_eq!(critical_under(Policy::Sticky, Loss::Crash), [HOLDER]);
    assert_eq!(critical_under(Policy::Vrrp, Loss::Crash), []);
}

#[test]
fn dead_or_partitioned_witness_makes_both_directors_critical() {
    let mut dead = fleet_with_voters(3);
    dead.nodes.remove(&WITNESS);
    let partitioned =
        Fleet { no_lease: [(WITNESS, HOLDER), (WITNESS, STANDBY)].into(), ..fleet_with_voters(3) };
    for fleet in [dead, partitioned] {
        assert_eq!(critical_nodes(&fleet, Loss::Stop), [HOLDER, STANDBY]);
    }
}

#[test]
fn fault_that_blocks_only_elections_makes_the_holder_critical() {
    let mut full_disk = fleet_with_voters(3);
    full_disk.nodes.insert(WITNESS, Node { unserved: None, log_failed: true });
    for fleet in
        [full_disk, Fleet { no_calls: [(STANDBY, WITNESS)].into(), ..fleet_with_voters(3) }]
    {
        assert_eq!(critical_nodes(&fleet, Loss::Crash), [HOLDER]);
    }
}

#[test]
fn standby_must_serve_every_group_that_the_holder_serves() {
    let mut fleet = fleet_with_voters(3);
    let without_web = Node { unserved: Some(["web".to_owned()].into()), log_failed: false };
    fleet.nodes.insert(STANDBY, without_web.clone());
    assert_eq!(fleet.outage(HOLDER, Loss::Stop), Some(Outage::Unserved("web".into())));
    fleet.nodes.insert(HOLDER, without_web);
    assert_eq!(fleet.outage(HOLDER, Loss::Stop), None);
    fleet.nodes.insert(STANDBY, Node::default());
    assert_eq!(fleet.outage(HOLDER, Loss::Stop), Some(Outage::NoSuccessor));
}
