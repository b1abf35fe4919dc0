//! Tests for the defaults that move clients off a real server that no longer serves.

use std::assert_matches;
use std::sync::Arc;

use super::*;
use crate::kernel_target::connection_expiry_warnings;

const EXPIRE: &str = "expire_nodest_conn";
const TEMPLATES: &str = "expire_quiescent_template";

fn with_sysctls(
    mut document: Document,
    profile: SysctlProfile,
    values: &[(&'static str, i64)],
) -> Document {
    document.fleet.ipvs.sysctls = Sysctls { profile, values: values.iter().copied().collect() };
    document
}

/// Builds a document with a persistent service on .100 and a plain one on .110, which share a discovered pool.
fn discovered_document() -> Document {
    let mut document = reference_document();
    document.pools[0].source = PoolSource::Discovery(Discovery::Push);
    document.vips.push(vip("plain", &[110], &[]));
    document.services.push(Service::new("plain", "plain", 80, "web"));
    document
}

impl TestFleet {
    /// Reports .9 with weight 1, and .10 and .11 with weight 0.
    fn report_unlisted(&mut self, last_octets: &[u8]) {
        self.run_command(Command::Discovered(Discovered {
            pool: "web".into(),
            status: SourceStatus::Synced,
            real_servers: vec![real_server_at(9, 1), real_server_at(10, 0), real_server_at(11, 0)],
            unhealthy: [].into(),
            unlisted: last_octets.iter().map(|it| real_server_at(*it, 0).socket_addr()).collect(),
            inherited: [].into(),
            awaiting_vip: BTreeSet::new(),
        }));
    }

    fn planned_ipvs_sysctls(&self) -> Vec<(String, i64)> {
        let sysctls = plan_node(&self.state, LVS_1, false).director.sysctls;
        let ipvs_sysctls = sysctls.iter().filter_map(|(name, want)| {
            Some((name.0.strip_prefix("net/ipv4/vs/")?.to_owned(), want.value()))
        });
        ipvs_sysctls.collect()
    }
}

#[test]
fn only_expire_nodest_conn_is_set_unless_the_document_decides() {
    let assert_planned = |document: Document, expected: &[(&str, i64)]| {
        let sysctls = document.fleet.ipvs.sysctls.clone();
        let expected: Vec<_> =
            expected.iter().map(|&(name, value)| (name.to_owned(), value)).collect();
        assert_eq!(TestFleet::new(document).planned_ipvs_sysctls(), expected, "{sysctls:?}");
    };
    let (unset, kernel) = (SysctlProfile::Unset, SysctlProfile::Kernel);
    let other = ("drop_entry", 1);
    assert_planned(reference_document(), &[(EXPIRE, 1)]);
    assert_planned(with_sysctls(reference_document(), unset, &[other]), &[other, (EXPIRE, 1)]);
    assert_planned(with_sysctls(reference_document(), unset, &[(EXPIRE, 0)]), &[(EXPIRE, 0)]);
    assert_planned(with_sysctls(reference_document(), kernel, &[]), &[]);
    assert_planned(with_sysctls(reference_document(), kernel, &[other]), &[other]);
    assert_planned(Document { services: Vec::new(), ..reference_document() }, &[]);

    let mut udp = with_sysctls(reference_document(), kernel, &[]);
    udp.services[0].listen = Listen::Port { protocol: Protocol::Udp, port: 80 };
    assert_planned(udp, &[(EXPIRE, 1)]);
}

#[test]
fn dropping_the_profile_announces_the_default_sysctl() {
    let current = with_sysctls(discovered_document(), SysctlProfile::Kernel, &[("drop_entry", 1)]);
    assert_eq!(connection_expiry_warnings(&current, &current), [""; 0]);
    let warnings = connection_expiry_warnings(&current, &reference_document());
    assert_matches!(&warnings[..], [warning] if warning.contains(EXPIRE), "{warnings:?}");
}

#[test]
fn dropping_the_profile_announces_the_removal_of_unlisted_servers() {
    let values = [("drop_entry", 1)];
    let fleet = TestFleet::new(with_sysctls(discovered_document(), SysctlProfile::Kernel, &values));
    let mut document = with_sysctls(discovered_document(), SysctlProfile::Unset, &values);
    let is_announced = |document: &Document| {
        let warnings = connection_expiry_warnings(fleet.state.document(), document);
        warnings.iter().any(|warning| warning.contains("discovery source"))
    };
    assert!(is_announced(&document));
    document.services[0].name = "new".into();
    assert!(!is_announced(&document), "a new service has no clients yet");
}

#[test]
fn only_persistent_services_remove_a_server_that_left_its_source() {
    let mut fleet = TestFleet::new(discovered_document());
    let mut planner = IncrementalPlanner::new(LVS_1);
    fleet.report_unlisted(&[]);
    planner.update_holding(&Arc::new(fleet.state.clone()), &Holdings::default());
    fleet.report_unlisted(&[10]);
    assert_eq!(
        fleet.table(),
        [(100, vec![(9, 1), (11, 0)]), (110, vec![(9, 1), (10, 0), (11, 0)])],
        "the source lists .11 with weight 0, which is a drain"
    );
    planner.update_holding(&Arc::new(fleet.state.clone()), &Holdings::default());
    assert_eq!(*planner.plan(), plan_node(&fleet.state, LVS_1, false));
}

#[test]
fn persistent_service_drains_an_unlisted_server_if_the_document_decides_on_the_sysctls() {
    let mut drains_on_failure = discovered_document();
    drains_on_failure.pools[0].on_failure = OnFailure::Drain;
    let documents = [
        drains_on_failure,
        with_sysctls(discovered_document(), SysctlProfile::Kernel, &[]),
        with_sysctls(discovered_document(), SysctlProfile::Recommended, &[]),
        with_sysctls(discovered_document(), SysctlProfile::Unset, &[(EXPIRE, 0)]),
        with_sysctls(discovered_document(), SysctlProfile::Unset, &[(TEMPLATES, 0)]),
        with_sysctls(discovered_document(), SysctlProfile::Unset, &[(TEMPLATES, 1)]),
    ];
    for (index, document) in documents.into_iter().enumerate() {
        let mut fleet = TestFleet::new(document);
        fleet.report_unlisted(&[10]);
        assert_eq!(fleet.table()[0], (100, vec![(9, 1), (10, 0), (11, 0)]), "document {index}");
    }
}

#[test]
fn draining_the_last_sorry_server_keeps_its_connections() {
    let mut document = reference_document();
    document.pools = vec![
        Pool { sorry: Some(Sorry::new("spare")), ..pool("web", &[real_server_at(9, 1)]) },
        pool("spare", &[real_server_at(20, 1)]),
    ];
    let mut fleet = TestFleet::new(document);
    fleet.report_health(9, Some("refused"));
    fleet.drain(20);
    assert_eq!(fleet.table(), [(100, vec![(20, 0)])]);
    fleet.report_health(9, None);
    assert_eq!(fleet.table(), [(100, vec![(9, 1)])]);
}
