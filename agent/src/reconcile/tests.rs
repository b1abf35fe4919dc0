mod connection_copy;
mod conntrack;
mod crash;
mod dual_role;
mod failover_sets;
mod found;
mod running_loop;
mod scale;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::kernel_diff::{Address, Owned, ServiceKey, ServiceSpec, Sysctl, VirtualService};
use lvsmesh_core::kernel_target::Holdings;
use lvsmesh_core::lease::Input;
use lvsmesh_core::model::{Attach, Document, NodeId, Protocol, Scheduler, SetName};
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::node_fault::sentences;
use lvsmesh_kernel::Errno;
use lvsmesh_kernel::fake::{FakeKernel, FakeState};
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::fixtures::{LVS_1, LVS_2, TestFleet, WEB_1, ip, reference_document, reference_links};
use crate::lease::{LeaseStatus, RealTimeHandle, Tenure, queue};

const HOLDING: Tenure = Tenure::Holding { epoch: 7 };

/// An external change to the kernel state.
type ExternalChange = fn(&mut FakeState);

struct Machine {
    directory: TempDir,
    kernel: FakeKernel,
    fleet: TestFleet,
    node_id: NodeId,
    runner: RoundRunner<FakeKernel>,
}

impl Machine {
    fn new(node_id: NodeId) -> Self {
        Self::with_kernel(node_id, FakeKernel::new(&["eth0"]))
    }

    fn with_kernel(node_id: NodeId, kernel: FakeKernel) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let runner = new_runner(node_id, &kernel, directory.path());
        Self { directory, kernel, fleet: TestFleet::new(), node_id, runner }
    }

    async fn run_round(&mut self, tenure: Tenure) -> NodeReport {
        self.run_round_with_depth(tenure, ReadDepth::PartialTable).await
    }

    async fn run_round_with_depth(&mut self, tenure: Tenure, depth: ReadDepth) -> NodeReport {
        self.runner
            .run_round(&self.fleet.applied(), &holdings(tenure), &reference_links(), depth)
            .await;
        self.runner.report().clone()
    }

    /// Simulates an agent restart on the same machine.
    fn restart(&mut self) {
        self.runner = new_runner(self.node_id, &self.kernel, self.directory.path());
    }

    fn take_executed_actions(&self) -> Vec<String> {
        self.kernel.state().performed.drain(..).map(|action| action.to_string()).collect()
    }

    fn load_ownership_record(&self) -> Owned {
        OwnerRecord::in_data_dir(self.directory.path()).load().unwrap()
    }
}

/// Returns the holdings of a node with this tenure of the default set.
fn holdings(tenure: Tenure) -> Holdings {
    let sets = (tenure != Tenure::None).then_some(SetName::DEFAULT).into_iter().collect();
    Holdings { sets, ..Holdings::default() }
}

fn new_runner(node_id: NodeId, kernel: &FakeKernel, directory: &Path) -> RoundRunner<FakeKernel> {
    RoundRunner::new(node_id, kernel.clone(), OwnerRecord::in_data_dir(directory), None).unwrap()
}

fn web_service_key() -> ServiceKey {
    ServiceKey::Address { protocol: Protocol::Tcp, address: ip(100), port: 80 }
}

fn foreign_service() -> (ServiceKey, VirtualService) {
    let key = ServiceKey::Address { protocol: Protocol::Udp, address: ip(9), port: 53 };
    let spec = ServiceSpec {
        scheduler: "rr".into(),
        flags: 0,
        timeout: 0,
        netmask: u32::MAX,
        engine: None,
    };
    (key, VirtualService { spec, destinations: BTreeMap::new(), resting: [].into() })
}

#[tokio::test]
async fn reordering_readds_real_servers_one_by_one_and_keeps_table() {
    let mut machine = Machine::new(LVS_1);
    machine.run_round(Tenure::None).await;
    let table = machine.kernel.state().table.clone();
    let real_servers: Vec<_> =
        table.as_ref().unwrap()[&web_service_key()].destinations.keys().rev().copied().collect();
    let [second, first] = real_servers.as_slice() else { panic!("{real_servers:?}") };
    machine.take_executed_actions();

    let request = ReorderRequest {
        service: web_service_key(),
        order: vec![],
        real_servers: real_servers.clone(),
    };
    machine.runner.reorder_real_servers(&request).await;
    let performed = machine.take_executed_actions();
    let [_, one, two, three, four, _] = performed.as_slice() else { panic!("{performed:?}") };
    assert!(one.starts_with("remove") && one.contains(&second.to_string()), "{one}");
    assert!(two.starts_with("add") && two.contains(&second.to_string()), "{two}");
    assert!(three.starts_with("remove") && three.contains(&first.to_string()), "{three}");
    assert!(four.starts_with("add") && four.contains(&first.to_string()), "{four}");
    assert_eq!(machine.kernel.state().table, table);
    let report = machine.run_round(Tenure::None).await;
    assert!(report.converged && report.drift_repaired == 0, "{report:?}");
    assert!(machine.take_executed_actions().is_empty());
}

#[tokio::test]
async fn reordering_temporarily_disables_expire_nodest_conn() {
    let mut machine = Machine::new(LVS_1);
    machine.run_round(Tenure::None).await;
    let name = Sysctl("net/ipv4/vs/expire_nodest_conn".to_owned());
    let real_servers = machine.kernel.state().table.as_ref().unwrap()[&web_service_key()]
        .destinations
        .keys()
        .copied()
        .collect();
    machine.take_executed_actions();
    machine
        .runner
        .reorder_real_servers(&ReorderRequest {
            service: web_service_key(),
            order: vec![],
            real_servers,
        })
        .await;
    let performed = machine.take_executed_actions();
    let [first, _, _, _, _, last] = performed.as_slice() else { panic!("{performed:?}") };
    assert!(
        first.contains(&name.0) && first.ends_with('0') && last.contains(&name.0),
        "{performed:?}"
    );
    assert_eq!(machine.kernel.state().sysctls[&name], 1);
}

#[tokio::test]
async fn first_round_converges_and_reports_status() {
    let mut director = Machine::new(LVS_1);
    let report = director.run_round(Tenure::None).await;
    assert!(report.converged, "{report:?}");
    assert_eq!((report.revision, report.operations), (1, 4));
    assert_eq!(report.ineligible, None);
    assert_eq!(report.warnings, []);

    let mut real_server = Machine::new(WEB_1);
    let report = real_server.run_round(Tenure::None).await;
    assert!(report.converged, "{report:?}");
    assert_eq!(report.real_server_fault, None);
    assert_eq!(
        report.ineligible.as_ref().map(|it| it.sentence.as_str()),
        Some("this node is not a director")
    );
    let config =
        lvsmesh_core::kernel_target::plan_node(&real_server.fleet.state, WEB_1, false).real_server;
    assert_eq!(report.digest, config.digest());
    let performed = real_server.take_executed_actions();
    assert_eq!(performed.last().map(String::as_str), Some("add address 192.168.3.100 to lo"));
    assert!(performed.len() > 1 && performed[0].starts_with("set net/ipv4/conf/"), "{performed:?}");
}

/// A service without real servers refuses connections, so `lvsctl apply --wait ready` must wait until the director has
/// added them.
#[tokio::test]
async fn director_is_not_converged_until_newly_ready_real_server_is_added() {
    let mut director = Machine::new(LVS_1);
    director.fleet = TestFleet::without_readiness(reference_document());
    let destinations = |machine: &Machine| {
        machine.kernel.state().table.as_ref().unwrap()[&web_service_key()].destinations.len()
    };
    let report = director.run_round(HOLDING).await;
    assert!(report.converged_on(&director.fleet.state));

    director.fleet.mark_ready(WEB_1);
    assert_eq!((report.revision, destinations(&director)), (director.fleet.state.revision(), 0));
    assert!(!report.converged_on(&director.fleet.state));

    let report = director.run_round(HOLDING).await;
    assert_eq!(destinations(&director), 1);
    assert!(report.converged_on(&director.fleet.state));
}

#[tokio::test]
async fn restart_performs_no_kernel_operations() {
    for node_id in [LVS_1, LVS_2, WEB_1] {
        let mut machine = Machine::new(node_id);
        machine.run_round(Tenure::None).await;
        machine.take_executed_actions();
        machine.restart();
        let report = machine.run_round(Tenure::None).await;
        assert_eq!(machine.take_executed_actions(), [""; 0], "{node_id}");
        assert_eq!((report.operations, report.drift_repaired), (0, 0), "{node_id}");
        assert!(report.converged);
    }
}

#[tokio::test]
async fn external_changes_are_reverted_and_reported_as_drift() {
    #[rustfmt::skip]
    let cases: [(NodeId, ExternalChange, u64, &str); 4] = [
        (LVS_1, |kernel| kernel.table.as_mut().unwrap().clear(), 3, "add real server 192.168.3.102:80 to"),
        (LVS_1, |kernel| kernel.table.as_mut().unwrap().get_mut(&web_service_key()).unwrap().spec.scheduler = "rr".into(), 1, "set service"),
        (WEB_1, |kernel| kernel.addresses.retain(|address| address.address != ip(100)), 1, "add address 192.168.3.100 to lo"),
        (WEB_1, |kernel| { kernel.sysctls.insert(Sysctl("net/ipv4/conf/all/arp_ignore".into()), 0); }, 1, "set net/ipv4/conf/all/arp_ignore to 1"),
    ];
    for (node_id, tamper, changes, line) in cases {
        let mut machine = Machine::new(node_id);
        assert_eq!(machine.run_round(Tenure::None).await.drift_repaired, 0);
        machine.take_executed_actions();
        tamper(&mut machine.kernel.state());
        let report = machine.run_round(Tenure::None).await;
        assert!(report.converged, "{line}");
        assert_eq!(report.drift_repaired, changes, "{line}");
        assert!(report.last_drift.starts_with(line), "{}", report.last_drift);
        assert_eq!(machine.take_executed_actions().len() as u64, changes, "{line}");
        assert_eq!(machine.run_round(Tenure::None).await.drift_repaired, changes, "counted once");
    }
}

#[tokio::test]
async fn plan_change_is_not_counted_as_drift() {
    let mut machine = Machine::new(LVS_1);
    machine.run_round(Tenure::None).await;
    let mut changed = reference_document();
    changed.services[0].scheduler = Scheduler::Rr;
    machine.fleet.apply_document(changed);
    let report = machine.run_round(Tenure::None).await;
    assert_eq!((report.revision, report.operations, report.drift_repaired), (2, 5, 0));
}

#[tokio::test]
async fn foreign_service_is_left_alone_and_reported() {
    let mut machine = Machine::new(LVS_1);
    let (key, service) = foreign_service();
    machine.kernel.state().table.as_mut().unwrap().insert(key, service.clone());
    let report = machine.run_round(Tenure::None).await;
    assert!(report.converged);
    assert_eq!(report.foreign, [key]);
    assert_eq!(machine.kernel.state().table.as_ref().unwrap()[&key], service);
    assert!(!machine.load_ownership_record().services.contains(&key));
}

#[tokio::test]
async fn rejected_service_does_not_block_other_services() {
    let mut two_services = reference_document();
    two_services.services.push(lvsmesh_core::model::Service {
        listen: lvsmesh_core::model::Listen::Port { protocol: Protocol::Sctp, port: 80 },
        ..lvsmesh_core::model::Service::new("other", "web", 80, "web")
    });
    let mut machine = Machine::new(LVS_1);
    machine.fleet = TestFleet::with_document(two_services);
    // The first operation sets `expire_nodest_conn`.
    machine.kernel.fail(2, Errno::ENOENT);
    let report = machine.run_round(Tenure::None).await;
    assert!(!report.converged);
    let warning =
        report.warnings.iter().find(|line| line.sentence.contains("192.168.3.100:80")).unwrap();
    assert!(warning.sentence.contains("add service"), "{warning}");
    assert_eq!(report.refused.len(), 1, "the verdict knows");
    let table = machine.kernel.state().table.clone().unwrap();
    assert_eq!(table.len(), 1, "the other service is there");
    assert_eq!(table.values().next().unwrap().destinations.len(), 2, "with its real servers");

    let report = machine.run_round(Tenure::None).await;
    assert!(report.converged, "the next round tries again");
    assert_eq!(report.drift_repaired, 0, "and does not call that drift");
    assert_eq!(report.warnings, []);
}

#[tokio::test]
async fn vip_is_not_added_to_lo_if_arp_sysctl_write_fails() {
    let mut machine = Machine::new(WEB_1);
    machine.kernel.fail(1, Errno::EROFS);
    let report = machine.run_round(Tenure::None).await;
    let fault = report.real_server_fault.unwrap();
    assert!(fault.contains("arp_"), "{fault}");
    assert!(
        !machine.take_executed_actions().iter().any(|action| action.starts_with("add address"))
    );
    assert_eq!(machine.run_round(Tenure::None).await.real_server_fault, None);
}

#[tokio::test]
async fn ownership_is_persisted_before_first_operation() {
    let mut machine = Machine::new(LVS_2);
    // Without its directory the record cannot be written.
    let missing_dir = machine.directory.path().join("gone");
    machine.runner = new_runner(LVS_2, &machine.kernel, &missing_dir);
    let report = machine.run_round(HOLDING).await;
    assert!(!report.converged);
    assert_eq!(machine.take_executed_actions(), [""; 0], "nothing is touched that is not recorded");
    assert!(report.warnings[0].sentence.contains("owned.json"), "{:?}", report.warnings);

    std::fs::create_dir(&missing_dir).unwrap();
    // Operations fail from here on, which shows that the record was written before them.
    machine.kernel.state().table = None;
    let failing_kernel = machine.kernel.clone();
    failing_kernel.fail(1, Errno::EPERM);
    machine.run_round(HOLDING).await;
    let owned = OwnerRecord::in_data_dir(&missing_dir).load().unwrap();
    assert!(owned.addresses.contains(&("lo".to_owned(), ip(100))), "{owned:?}");
    assert_eq!(owned.sysctls.len(), 5, "with what each sysctl was: {owned:?}");
}

#[tokio::test]
async fn director_is_ineligible_with_modprobe_hint_when_ipvs_is_missing() {
    let mut director = Machine::with_kernel(LVS_1, FakeKernel::new(&["eth0"]).without_ipvs());
    let report = director.run_round(Tenure::None).await;
    assert!(!report.converged);
    let reason = report.ineligible.unwrap();
    assert!(reason.sentence.contains("IPVS") && reason.sentence.contains("modprobe"), "{reason}");

    let mut vips_only = reference_document();
    vips_only.services.clear();
    director.fleet = TestFleet::with_document(vips_only);
    let report = director.run_round(Tenure::None).await;
    assert!(report.converged, "VIPs without services need no IPVS");
    assert_eq!(report.ineligible, None);

    let mut real_server = Machine::with_kernel(WEB_1, FakeKernel::new(&["eth0"]).without_ipvs());
    let report = real_server.run_round(Tenure::None).await;
    assert!(report.converged && report.real_server_fault.is_none(), "a real server needs none");
}

#[tokio::test]
async fn director_is_ineligible_when_vip_interface_is_missing_or_has_no_carrier() {
    let mut machine = Machine::new(LVS_1);
    let applied = machine.fleet.applied();
    let mut current_links = reference_links();
    let eth0 = current_links.get_mut("eth0").unwrap();
    eth0.carrier = false;
    machine
        .runner
        .run_round(&applied, &Holdings::default(), &current_links, ReadDepth::PartialTable)
        .await;
    assert_eq!(
        machine.runner.report().ineligible.as_ref().map(|it| it.sentence.as_str()),
        Some("vips/web: interface eth0 has no carrier")
    );
    let renamed = [("eth1".to_owned(), current_links["eth0"].clone())].into();
    for (links, reason) in [
        (renamed, "vips/web: this machine has no interface eth0"),
        (Links::new(), "the agent has not read the kernel state yet"),
    ] {
        machine
            .runner
            .run_round(&applied, &Holdings::default(), &links, ReadDepth::PartialTable)
            .await;
        assert_eq!(
            machine.runner.report().ineligible.as_ref().map(|it| it.sentence.as_str()),
            Some(reason)
        );
    }
}

#[tokio::test]
async fn one_failed_kernel_read_does_not_make_holder_ineligible() {
    let mut machine = Machine::new(LVS_1);
    machine.run_round(HOLDING).await;
    machine.kernel.state().fail_observation = Some(Errno::ENOBUFS);
    let report = machine.run_round(HOLDING).await;
    assert!(!report.converged);
    assert_eq!(report.ineligible, None);
    assert!(machine.run_round(HOLDING).await.converged);
}

#[tokio::test]
async fn non_member_does_not_change_kernel() {
    let mut machine = Machine::new(LVS_1);
    machine.run_round(Tenure::None).await;
    machine.take_executed_actions();
    machine
        .runner
        .run_round(
            &Applied::default(),
            &Holdings::default(),
            &reference_links(),
            ReadDepth::PartialTable,
        )
        .await;
    let report = machine.runner.report();
    assert!(report.ineligible.is_some() && report.real_server_fault.is_some() && !report.converged);
    assert_eq!(machine.take_executed_actions(), [""; 0]);
}

#[tokio::test]
async fn teardown_removes_all_owned_objects_and_nothing_else() {
    let mut machine = Machine::new(LVS_2);
    let (key, service) = foreign_service();
    let before = {
        let mut kernel = machine.kernel.state();
        kernel.table.as_mut().unwrap().insert(key, service);
        kernel.sysctls.insert(Sysctl("net/ipv4/conf/all/arp_announce".into()), 1);
        kernel.addresses.insert(Address {
            interface: "eth0".into(),
            address: ip(102),
            prefix: 24,
            marked: false,
        });
        (kernel.table.clone(), kernel.addresses.clone(), kernel.sysctls.clone())
    };
    machine.run_round(HOLDING).await;

    let record = OwnerRecord::in_data_dir(machine.directory.path());
    let failures = teardown(&mut machine.kernel, &record).await.unwrap();
    assert_eq!(failures, [""; 0]);
    let kernel = machine.kernel.state();
    assert_eq!((kernel.table.clone(), kernel.addresses.clone(), kernel.sysctls.clone()), before);
    assert_eq!(record.load().unwrap(), Owned::default());
}

#[tokio::test]
async fn failed_teardown_keeps_objects_in_ownership_record() {
    let mut machine = Machine::new(LVS_1);
    machine.run_round(Tenure::None).await;
    let record = OwnerRecord::in_data_dir(machine.directory.path());
    machine.kernel.fail(1, Errno::EPERM);
    let failures = teardown(&mut machine.kernel, &record).await.unwrap();
    assert!(failures[0].contains("remove service"), "{failures:?}");
    assert_eq!(record.load().unwrap().services.len(), 1);
    assert_eq!(teardown(&mut machine.kernel, &record).await.unwrap(), [""; 0]);
    assert_eq!(record.load().unwrap(), Owned::default());
}

#[tokio::test]
async fn vip_expiring_during_teardown_is_not_a_failure() {
    let mut machine = Machine::new(LVS_1);
    let record = OwnerRecord::in_data_dir(machine.directory.path());
    let vip = Address { interface: "eth0".into(), address: ip(100), prefix: 32, marked: true };
    machine.kernel.state().addresses.insert(vip);
    for (errno, failures) in [(Errno::EPERM, 1), (Errno::EADDRNOTAVAIL, 0)] {
        machine.kernel.fail(1, errno);
        assert_eq!(teardown(&mut machine.kernel, &record).await.unwrap().len(), failures);
    }
    assert_eq!(record.load().unwrap(), Owned::default());
}

/// A running reconcile loop whose channels the test controls.
struct LoopFixture {
    _directory: TempDir,
    kernel: FakeKernel,
    lease_commands: std::sync::mpsc::Receiver<LeaseCommand>,
    applied: watch::Sender<Applied>,
    tenure: watch::Sender<Tenure>,
    set_tenures: watch::Sender<BTreeMap<SetName, Tenure>>,
    lease_status: watch::Sender<LeaseStatus>,
    _links: watch::Sender<Links>,
    kernel_events: mpsc::Sender<Event>,
    report: watch::Receiver<NodeReport>,
    shutdown: CancellationToken,
    task: JoinHandle<Result<(), OwnedError>>,
}

impl LoopFixture {
    fn start(node_id: NodeId) -> Self {
        Self::start_with_document(node_id, reference_document())
    }

    fn start_with_document(node_id: NodeId, document: Document) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let kernel = FakeKernel::new(&["eth0"]);
        let (inputs, receiver) = queue().unwrap();
        let (applied, applied_rx) = watch::channel(TestFleet::with_document(document).applied());
        let (tenure, tenure_rx) = watch::channel(Tenure::None);
        let (set_tenures, set_tenures_rx) = watch::channel(BTreeMap::new());
        let (lease_status, lease_status_rx) = watch::channel(LeaseStatus::default());
        let (links, links_rx) = watch::channel(reference_links());
        let (kernel_events, kernel_events_rx) = mpsc::channel(KERNEL_EVENT_CAPACITY);
        let (report, report_rx) = watch::channel(NodeReport::default());
        let shutdown = CancellationToken::new();
        let task_shutdown = shutdown.clone();
        let reconciler = Reconciler {
            routing: watch::channel(routing::Faults::default()).1,
            interfaces: Interfaces::default(),
            own: node_id,
            kernel: kernel.clone(),
            record: OwnerRecord::in_data_dir(directory.path()),
            applied: applied_rx,
            links: links_rx,
            news: kernel_events_rx,
            out_of_order: mpsc::channel(1).1,
            lease: LeaseHandle {
                takeover: watch::channel(None).1,
                inputs,
                tenure: tenure_rx,
                set_tenures: set_tenures_rx,
                status: lease_status_rx,
                counters: Arc::default(),
                favoured: RealTimeHandle::default(),
            },
            guard: None,
            report,
            routed: Default::default(),
            connections: Default::default(),
        };
        Self {
            _directory: directory,
            kernel,
            lease_commands: receiver.queue,
            applied,
            tenure,
            set_tenures,
            lease_status,
            _links: links,
            kernel_events,
            report: report_rx,
            shutdown,
            task: tokio::spawn(run(reconciler, task_shutdown)),
        }
    }

    async fn wait_for_report(
        &mut self,
        description: &str,
        mut predicate: impl FnMut(&NodeReport) -> bool,
    ) {
        timeout(Duration::from_secs(20), self.report.wait_for(|report| predicate(report)))
            .await
            .expect(description)
            .unwrap();
    }

    /// Waits until the lease thread's queue yields a command that matches `predicate`.
    async fn wait_for_lease_command(&self, predicate: impl Fn(&LeaseCommand) -> bool) {
        let wait = async {
            loop {
                match self.lease_commands.try_recv() {
                    Ok(order) if predicate(&order) => return,
                    Ok(_) => {}
                    Err(_) => sleep(Duration::from_millis(5)).await,
                }
            }
        };
        timeout(Duration::from_secs(20), wait).await.expect("the order comes");
    }
}
