//! IPVS timeouts, sync daemons and counter resets, compared with ipvsadm on Linux.

use std::sync::atomic::{AtomicBool, Ordering};

use lvsmesh_core::kernel_diff::{Destination, GlobalsAction, Method, TableAction, Timeout};
use lvsmesh_core::model::Encapsulation;
use lvsmesh_kernel::ipvs::{Ipvs, SyncDaemon, SyncRole, Timeouts};
use lvsmesh_kernel::{Errno, KernelError};

use crate::ipvs::{dr_destination, service_spec, tcp_service};
use crate::ipvsadm::ipvsadm;
use crate::{assert_fails_with, namespace, socket_addr};

async fn open_ipvs() -> Ipvs {
    Ipvs::open().await.unwrap()
}

pub(crate) async fn start_daemon(ipvs: &mut Ipvs, daemon: &SyncDaemon) -> Result<(), KernelError> {
    ipvs.perform(&GlobalsAction::StartDaemon(daemon.clone()).into()).await
}

async fn stop_daemon(ipvs: &mut Ipvs, role: SyncRole) -> Result<(), KernelError> {
    ipvs.perform(&GlobalsAction::StopDaemon(role).into()).await
}

pub(crate) async fn set_timeout(
    ipvs: &mut Ipvs,
    which: Timeout,
    seconds: u32,
) -> Result<(), KernelError> {
    ipvs.perform(&GlobalsAction::SetTimeout { which, seconds }.into()).await
}

fn sample_daemon(role: SyncRole) -> SyncDaemon {
    SyncDaemon {
        role,
        interface: "lo".into(),
        sync_id: 5,
        max_length: 0,
        group: None,
        port: 0,
        ttl: 0,
    }
}

#[test]
fn ipvs_timeouts_are_set_one_at_a_time() {
    namespace::run(|| async {
        let mut ipvs = open_ipvs().await;
        let defaults = Timeouts { tcp: 900, tcp_fin: 120, udp: 300 };
        assert_eq!(ipvs.timeouts().await.unwrap(), defaults, "what a new namespace starts with");

        set_timeout(&mut ipvs, Timeout::Tcp, 1000).await.unwrap();
        set_timeout(&mut ipvs, Timeout::Udp, 77).await.unwrap();
        let updated = Timeouts { tcp: 1000, tcp_fin: 120, udp: 77 };
        assert_eq!(ipvs.timeouts().await.unwrap(), updated);
        assert_eq!(ipvsadm(&["-Ln", "--timeout"]), "Timeout (tcp tcpfin udp): 1000 120 77\n");

        ipvsadm(&["--set", "900", "60", "0"]);
        let edited = Timeouts { tcp: 900, tcp_fin: 60, udp: 77 };
        assert_eq!(ipvs.timeouts().await.unwrap(), edited, "what ipvsadm sets is read");

        assert_fails_with(
            "beyond the kernel's clock",
            set_timeout(&mut ipvs, Timeout::Tcp, u32::MAX).await,
            Errno::EINVAL,
        );
        assert_eq!(ipvs.timeouts().await.unwrap(), edited, "and then it is not set");
    });
}

#[test]
fn ipvs_daemons_are_started_listed_and_stopped() {
    namespace::run(|| async {
        let mut ipvs = open_ipvs().await;
        assert_eq!(ipvs.daemons().await.unwrap(), []);

        let backup = SyncDaemon {
            max_length: 1400,
            group: Some([224, 0, 0, 82].into()),
            port: 8849,
            ttl: 3,
            ..sample_daemon(SyncRole::Backup)
        };
        start_daemon(&mut ipvs, &backup).await.unwrap();
        start_daemon(&mut ipvs, &sample_daemon(SyncRole::Master)).await.unwrap();
        let master_with_defaults = SyncDaemon {
            max_length: 1472,
            group: Some([224, 0, 0, 81].into()),
            port: 8848,
            ttl: 1,
            ..sample_daemon(SyncRole::Master)
        };
        assert_eq!(ipvs.daemons().await.unwrap(), [master_with_defaults, backup.clone()]);
        assert_eq!(
            ipvsadm(&["-Ln", "--daemon"]),
            "master sync daemon (mcast=lo, syncid=5, maxlen=1472, group=224.0.0.81, port=8848, ttl=1)\n\
             backup sync daemon (mcast=lo, syncid=5, maxlen=1400, group=224.0.0.82, port=8849, ttl=3)\n"
        );

        stop_daemon(&mut ipvs, SyncRole::Master).await.unwrap();
        assert_eq!(ipvs.daemons().await.unwrap(), [backup], "the other one goes on");
        stop_daemon(&mut ipvs, SyncRole::Backup).await.unwrap();
        assert_eq!(ipvs.daemons().await.unwrap(), []);

        ipvsadm(&["--start-daemon", "master", "--mcast-interface", "lo", "--syncid", "5"]);
        assert_eq!(ipvs.daemons().await.unwrap().len(), 1, "what ipvsadm starts is listed");
        stop_daemon(&mut ipvs, SyncRole::Master).await.unwrap();
    });
}

#[test]
fn ipvs_invalid_sync_daemon_requests_fail_with_the_expected_errno() {
    namespace::run(|| async {
        let mut ipvs = open_ipvs().await;
        let master = sample_daemon(SyncRole::Master);
        assert_fails_with(
            "none runs",
            stop_daemon(&mut ipvs, SyncRole::Master).await,
            Errno::ESRCH,
        );
        let unknown_interface = SyncDaemon { interface: "nosuch".into(), ..master.clone() };
        assert_fails_with(
            "no such interface",
            start_daemon(&mut ipvs, &unknown_interface).await,
            Errno::ENODEV,
        );
        let unicast_group = SyncDaemon { group: Some([10, 0, 0, 1].into()), ..master.clone() };
        assert_fails_with(
            "no multicast address",
            start_daemon(&mut ipvs, &unicast_group).await,
            Errno::EINVAL,
        );
        let long_name = SyncDaemon { interface: "sixteen-letters-".into(), ..master.clone() };
        assert_fails_with(
            "a name too long",
            start_daemon(&mut ipvs, &long_name).await,
            Errno::EINVAL,
        );

        start_daemon(&mut ipvs, &master).await.unwrap();
        let error = start_daemon(&mut ipvs, &master).await.unwrap_err();
        assert_eq!(error.errno(), Some(Errno::EEXIST));
        assert_eq!(error.to_string(), format!("cannot start sync daemon {master}"));
        stop_daemon(&mut ipvs, SyncRole::Master).await.unwrap();

        let key = tcp_service("192.0.2.100:80");
        ipvs.add_service(key, &service_spec("rr")).await.unwrap();
        let tunnel =
            Destination { method: Method::Tunnel(Encapsulation::Ipip), ..dr_destination(1) };
        let mixed = TableAction::AddDestination(key, socket_addr("[2001:db8::1]:80"), tunnel);
        ipvs.perform(&mixed.into()).await.unwrap();
        assert_fails_with("mixed families", start_daemon(&mut ipvs, &master).await, Errno::EINVAL);
    });
}

#[test]
fn ipvs_sync_daemon_can_be_stopped_before_its_thread_has_run() {
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        // Busy threads keep the daemon's kernel thread from being scheduled.
        for _ in 0..2 * std::thread::available_parallelism().unwrap().get() {
            scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        let result = std::panic::catch_unwind(|| {
            namespace::run(|| async {
                let mut ipvs = open_ipvs().await;
                for _ in 0..50 {
                    start_daemon(&mut ipvs, &sample_daemon(SyncRole::Master)).await.unwrap();
                    stop_daemon(&mut ipvs, SyncRole::Master).await.unwrap();
                    assert_eq!(ipvs.daemons().await.unwrap(), []);
                }
            });
        });
        done.store(true, Ordering::Relaxed);
        result.unwrap();
    });
}

#[test]
fn ipvs_zeroing_counters_of_an_unknown_service_fails() {
    namespace::run(|| async {
        let mut ipvs = open_ipvs().await;
        ipvs.zero(None).await.unwrap();
        let key = tcp_service("192.0.2.100:80");
        assert_fails_with("no such service", ipvs.zero(Some(key)).await, Errno::ESRCH);
        ipvs.add_service(key, &service_spec("rr")).await.unwrap();
        ipvs.zero(Some(key)).await.unwrap();
    });
}
