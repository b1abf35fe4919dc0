//! Tests the `no_quorum` policies after a lease expires without renewal.

use super::*;

pub(super) fn policy_command(policy: Policy) -> LeaseCommand {
    LeaseCommand::WithoutQuorum(WithoutQuorum { policy, rank: 0, directors: [NodeId(2)].into() })
}

/// Starts a holder and adds an unreachable voter, so that the lease cannot be renewed.
fn holder_without_quorum(neighbour: &Neighbour, policy: Policy) -> Holder {
    let holder = Holder::start();
    holder.handle.inputs.send_command(policy_command(policy));
    holder.elect();
    neighbour.wait_for(Observed::Advert { priority: 200 });
    holder.handle.inputs.send(Input::Voters([OWN_ID, NodeId(2)].into()));
    holder
}

fn unleased_policy(holder: &Holder) -> Option<Unleased> {
    holder.handle.status.borrow().unleased
}

#[test]
fn vrrp_fallback_holds_the_vip_without_quorum_unless_a_higher_priority_advertises() {
    let neighbour = Neighbour::new();
    let holder = holder_without_quorum(&neighbour, Policy::Vrrp);
    neighbour.wait_for(Observed::Advert { priority: 199 });
    assert!(vip_is_on_interface());
    holder.wait_for_tenure(Tenure::Holding { epoch: 1 });
    wait_until("it is said", || unleased_policy(&holder) == Some(Unleased::Sticky));
    // The priority in elections follows this.
    let unleased_priority = || holder.handle.status.borrow().unleased_priority;
    wait_until("the status has the advert priority", || unleased_priority() == Some(199));

    neighbour.commands.send(NeighbourCommand::SendAdvert(200)).unwrap();
    holder.wait_for_tenure(Tenure::None);
    assert!(!vip_is_on_interface());
    assert_eq!((unleased_policy(&holder), unleased_priority()), (None, None));

    // The takeover follows ten promises of the relaxed profile, the advert timeout, and unanswered probes.
    neighbour.wait_for(Observed::Question);
    holder.wait_for_tenure(Tenure::Preparing { epoch: 1 });
    assert!(!vip_is_on_interface(), "it only asks");
    holder.handle.inputs.send(Input::TableReady { epoch: 1 });
    neighbour.wait_for(Observed::Advert { priority: 199 });
    holder.wait_for_tenure(Tenure::Holding { epoch: 1 });
    wait_until("the VIP is there", vip_is_on_interface);
    wait_until("it is said", || unleased_policy(&holder) == Some(Unleased::Vrrp));

    holder.stop();
    neighbour.wait_for(Observed::Advert { priority: 0 });
    assert!(!vip_is_on_interface());
}

#[test]
fn sticky_holder_releases_vips_before_granting_a_new_leader_the_lease() {
    let neighbour = Neighbour::new();
    let holder = holder_without_quorum(&neighbour, Policy::Sticky);
    neighbour.wait_for(Observed::Advert { priority: 199 });
    let hold = Message::Hold {
        group: 0,
        epoch: 2,
        term: 2,
        seq: 1,
        stamp: Mono(1),
        promise: Duration::from_millis(600),
        hint: None,
    };
    holder.handle.inputs.send(Input::Datagram { from: NodeId(2), message: hold });
    holder.wait_for_tenure(Tenure::None);
    assert!(!vip_is_on_interface());
    neighbour.assert_silence();
    holder.stop();
}

#[test]
fn switching_to_strict_releases_vips_held_without_a_lease() {
    let neighbour = Neighbour::new();
    let holder = holder_without_quorum(&neighbour, Policy::Sticky);
    neighbour.wait_for(Observed::Advert { priority: 199 });
    holder.handle.inputs.send_command(policy_command(Policy::Strict));
    holder.wait_for_tenure(Tenure::None);
    assert!(!vip_is_on_interface());
    neighbour.assert_silence();
    holder.stop();
}

#[test]
fn strict_holder_releases_when_quorum_is_lost() {
    let neighbour = Neighbour::new();
    let holder = holder_without_quorum(&neighbour, Policy::Strict);
    holder.wait_for_tenure(Tenure::None);
    assert!(!vip_is_on_interface());
    neighbour.assert_silence();
    holder.stop();
}
