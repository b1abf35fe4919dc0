//! VIP groups on trial.

use proptest::prelude::*;

use super::*;
use crate::document::tests::arbitrary;
use crate::kernel_target::{blocked_vips, plan_node_holding};
use crate::service_registration::desired_entries;
use crate::verdict::service_health::Facts;

const NODES: [NodeId; 3] = [LVS_1, LVS_2, WEB_1];

fn on_trial(mut document: Document) -> Document {
    document.vips.iter_mut().for_each(|vip| vip.trial = true);
    document
}

/// Adds the groups, pools and services of `tried` to `document`, on trial and with names and addresses of their own.
/// Every other service uses a pool of `document`.
fn with_trial(document: &Document, tried: Document) -> Document {
    let mut tried = on_trial(tried);
    let rename = |name: &mut String| name.insert_str(0, "tried-");
    let relocate = |address: &mut IpAddr| match address {
        IpAddr::V4(it) => *it = (it.to_bits() ^ (1 << 16)).into(),
        IpAddr::V6(it) => *it = (it.to_bits() ^ (1 << 64)).into(),
    };
    for vip in &mut tried.vips {
        rename(&mut vip.name);
        vip.addresses.iter_mut().for_each(relocate);
    }
    for pool in &mut tried.pools {
        rename(&mut pool.name);
        pool.sorry = None;
    }
    for (index, service) in tried.services.iter_mut().enumerate() {
        [&mut service.name, &mut service.vip, &mut service.pool].into_iter().for_each(rename);
        service.addresses.iter_mut().for_each(relocate);
        if let Some(shared) = document.pools.get(index).filter(|_| index % 2 == 0) {
            service.pool.clone_from(&shared.name);
        }
    }
    // The groups come first, because the order of groups decides the directors' ranks.
    Document {
        fleet: document.fleet.clone(),
        vips: [tried.vips, document.vips.clone()].concat(),
        pools: [tried.pools, document.pools.clone()].concat(),
        services: [tried.services, document.services.clone()].concat(),
    }
}

/// Puts the fleet's own real servers into every listed pool, and gives the document settings for the whole table.
fn for_test_fleet(mut document: Document) -> Document {
    document.fleet.name = reference_document().fleet.name;
    document.fleet.ipvs.timeouts.tcp = Some(Duration::from_secs(77));
    for pool in &mut document.pools {
        if let PoolSource::Listed(servers) = &mut pool.source {
            for (server, last_octet) in servers.iter_mut().zip([3, 102]) {
                server.address = ip(last_octet);
            }
        }
    }
    with_sync(document)
}

proptest! {
    #[test]
    fn adding_a_group_on_trial_changes_no_plan_claim_or_announcement(
        document in arbitrary::document().prop_map(for_test_fleet),
        tried in arbitrary::document().prop_map(for_test_fleet),
    ) {
        let do_settings_wait = !tried.vips.is_empty() && document.services.is_empty();
        let combined = with_trial(&document, tried);
        let holdings = [Holdings::default(), Holdings::all_sets(&document)];
        let control = TestFleet::with_ready_nodes(document).state;
        let state = TestFleet::with_ready_nodes(combined).state;

        for node in NODES {
            for holdings in &holdings {
                // A plan also has the groups that the node claims and advertises, and the routes that it announces.
                let mut expected = plan_node_holding(&control, node, holdings);
                if do_settings_wait {
                    expected.director.globals = Default::default();
                    expected.director.sysctls.retain(|name, _| !name.0.starts_with("net/ipv4/vs/"));
                }
                prop_assert_eq!(plan_node_holding(&state, node, holdings), expected);
            }
            prop_assert_eq!(election_rank(&state, node), election_rank(&control, node));
            let blocked = |state| blocked_vips(state, node, &SetName::DEFAULT);
            prop_assert_eq!(blocked(&state), blocked(&control));
        }
        // The inputs of the VIP engine, of notify scripts and of publishing.
        prop_assert_eq!(&state.document().vips, &control.document().vips);
        prop_assert_eq!(quorums(&state), quorums(&control));
        prop_assert_eq!(real_server_availability(&state), real_server_availability(&control));
        for publication in &control.document().fleet.publish {
            let publication = Publication { services: Vec::new(), ..publication.clone() };
            let entries = |state| desired_entries(state, &Facts::held(true), &publication);
            prop_assert_eq!(entries(&state), entries(&control));
        }
    }
}

#[test]
fn fleet_with_only_groups_on_trial_plans_nothing() {
    let fleet = TestFleet::with_ready_nodes(with_sync(on_trial(reference_document())));
    for node in NODES {
        assert_eq!(
            plan_node(&fleet.state, node, true),
            NodePlan { revision: 1, ..NodePlan::default() }
        );
    }
}

#[test]
fn ending_a_trial_gives_the_plan_of_a_document_that_never_had_one() {
    let document = with_sync(reference_document());
    let control = TestFleet::with_ready_nodes(document.clone());
    let mut fleet = TestFleet::with_ready_nodes(on_trial(document.clone()));
    let holdings = Holdings::all_sets(&document);
    let mut planners = NODES.map(IncrementalPlanner::new);
    let mut update = |state: &State| {
        let state = std::sync::Arc::new(state.clone());
        planners.each_mut().map(|planner| {
            planner.update_holding(&state, &holdings);
            NodePlan { revision: 1, ..(*planner.plan()).clone() }
        })
    };
    update(&fleet.state);
    fleet.apply_document(document);
    [LVS_2, WEB_1].into_iter().for_each(|node| fleet.report_readiness(node, None));
    assert_eq!(
        update(&fleet.state),
        NODES.map(|node| plan_node_holding(&control.state, node, &holdings))
    );
}
