use super::*;
use crate::kernel_diff::action::Action;
use crate::kernel_diff::ipvs_settings::SyncRole;

fn sync_daemon(role: SyncRole) -> SyncDaemon {
    SyncDaemon {
        role,
        interface: "eth0".into(),
        sync_id: 7,
        max_length: 0,
        group: Some([224, 0, 0, 81].into()),
        port: 8848,
        ttl: 1,
    }
}

/// Builds a daemon as the kernel lists it, with the `max_length` that the kernel chose.
fn running_daemon(role: SyncRole) -> SyncDaemon {
    SyncDaemon { max_length: 1472, ..sync_daemon(role) }
}

fn desired_globals(timeouts: &[(Timeout, u32)], daemon: Option<SyncDaemon>) -> WantedGlobals {
    WantedGlobals {
        timeouts: timeouts.iter().copied().collect(),
        daemon,
        ..WantedGlobals::default()
    }
}

fn actions(diff: &GlobalsDiff) -> Vec<GlobalsAction> {
    let ops = diff.timeouts.iter().chain(&diff.stops).chain(&diff.starts);
    let action = |op: &Op| {
        let Action::Globals(action) = &op.action else { panic!("{}", op.action) };
        action.clone()
    };
    ops.map(action).collect()
}

/// Returns the kernel state and ownership record after the operations of `diff`.
fn apply_diff(observed: &Globals, diff: &GlobalsDiff) -> (Globals, Owned) {
    let mut after = observed.clone();
    for action in actions(diff) {
        match action {
            GlobalsAction::SetTimeout { which, seconds } => {
                *after.timeouts.get_mut(which) = seconds;
            }
            GlobalsAction::StopDaemon(role) => after.daemons.retain(|daemon| daemon.role != role),
            GlobalsAction::StartDaemon(daemon) => {
                assert!(after.daemons.is_empty(), "two daemons on one node: {after:?}");
                let max_length = if daemon.max_length == 0 { 1472 } else { daemon.max_length };
                after.daemons.push(SyncDaemon { max_length, ..daemon });
            }
        }
    }
    let owned = Owned {
        timeouts: diff.settled_timeouts.clone(),
        daemons: diff.settled_daemons.clone(),
        ..Owned::default()
    };
    (after, owned)
}

#[test]
fn original_timeout_is_restored_when_no_longer_configured() {
    let kernel =
        Globals { timeouts: Timeouts { tcp: 900, tcp_fin: 120, udp: 300 }, daemons: vec![] };
    let desired = desired_globals(&[(Timeout::Tcp, 3600), (Timeout::Udp, 300)], None);
    let first = diff(Some(&kernel), &desired, &Owned::default(), "revision 1");
    assert_eq!(actions(&first), [GlobalsAction::SetTimeout { which: Timeout::Tcp, seconds: 3600 }]);
    assert_eq!(first.timeouts[0].reason, "is 900 s, revision 1 needs 3600 s");

    let (kernel, owned) = apply_diff(&kernel, &first);
    assert_eq!(actions(&diff(Some(&kernel), &desired, &owned, "revision 1")), []);
    // After a second change, the original value is still the one restored.
    let changed = desired_globals(&[(Timeout::Tcp, 60)], None);
    let (kernel, owned) = apply_diff(&kernel, &diff(Some(&kernel), &changed, &owned, "revision 2"));
    let restore = diff(Some(&kernel), &WantedGlobals::default(), &owned, "revision 3");
    assert_eq!(
        actions(&restore),
        [GlobalsAction::SetTimeout { which: Timeout::Tcp, seconds: 900 }]
    );
    assert_eq!(restore.record_timeouts, owned.timeouts, "ours until it is given back");
    assert!(restore.settled_timeouts.is_empty());

    let mut externally_changed = kernel;
    externally_changed.timeouts.tcp = 77;
    let untouched =
        diff(Some(&externally_changed), &WantedGlobals::default(), &owned, "revision 3");
    assert_eq!(actions(&untouched), [], "somebody wanted it so since");
}

#[test]
fn timeout_for_unsupported_protocol_is_withheld() {
    let kernel = Globals { timeouts: Timeouts { tcp: 900, tcp_fin: 120, udp: 0 }, daemons: vec![] };
    let want = desired_globals(&[(Timeout::Tcp, 900), (Timeout::Udp, 60)], None);
    let diff = diff(Some(&kernel), &want, &Owned::default(), "revision 1");
    assert_eq!(actions(&diff), [], "it would be set again in every round");
    assert_eq!(
        diff.withheld,
        ["the IPVS timeout `udp` is not set: this kernel was built without CONFIG_IP_VS_PROTO_UDP"]
    );
    assert!(diff.settled_timeouts.is_empty());
}

#[test]
fn role_change_stops_old_sync_daemon_before_starting_new() {
    let desired_role = |role| desired_globals(&[], Some(sync_daemon(role)));
    let first = diff(
        Some(&Globals::default()),
        &desired_role(SyncRole::Backup),
        &Owned::default(),
        "revision 1",
    );
    let (kernel, owned) = apply_diff(&Globals::default(), &first);
    assert_eq!(kernel.daemons, [running_daemon(SyncRole::Backup)]);
    assert_eq!(
        actions(&diff(Some(&kernel), &desired_role(SyncRole::Backup), &owned, "revision 1")),
        []
    );

    let role_change = diff(Some(&kernel), &desired_role(SyncRole::Master), &owned, "revision 1");
    assert_eq!(
        actions(&role_change),
        [
            GlobalsAction::StopDaemon(SyncRole::Backup),
            GlobalsAction::StartDaemon(sync_daemon(SyncRole::Master))
        ]
    );
    assert_eq!(role_change.record_daemons.len(), 2, "a crash on the way leaves neither unrecorded");
    let (kernel, owned) = apply_diff(&kernel, &role_change);

    let removal = diff(Some(&kernel), &WantedGlobals::default(), &owned, "revision 2");
    assert_eq!(actions(&removal), [GlobalsAction::StopDaemon(SyncRole::Master)]);
    let (kernel, owned) = apply_diff(&kernel, &removal);
    assert!(kernel.daemons.is_empty() && owned.daemons.is_empty());

    let lost = Owned { daemons: [sync_daemon(SyncRole::Backup)].into(), ..Owned::default() };
    let restart = diff(Some(&kernel), &desired_role(SyncRole::Backup), &lost, "revision 2");
    assert_eq!(restart.starts[0].reason, "created by lvsmesh, but missing from the kernel");
}

#[test]
fn sync_daemon_restarts_on_config_change_but_not_when_kernel_adjusts_max_length() {
    let owned = Owned { daemons: [sync_daemon(SyncRole::Backup)].into(), ..Owned::default() };
    let kernel = Globals { daemons: vec![running_daemon(SyncRole::Backup)], ..Globals::default() };
    let other = SyncDaemon { port: 9000, ..sync_daemon(SyncRole::Backup) };
    let change =
        diff(Some(&kernel), &desired_globals(&[], Some(other.clone())), &owned, "revision 2");
    assert_eq!(
        actions(&change),
        [GlobalsAction::StopDaemon(SyncRole::Backup), GlobalsAction::StartDaemon(other)]
    );

    let long = SyncDaemon { max_length: 9000, ..sync_daemon(SyncRole::Backup) };
    let want = desired_globals(&[], Some(long.clone()));
    let change = diff(Some(&kernel), &want, &owned, "revision 2");
    assert_eq!(actions(&change).last(), Some(&GlobalsAction::StartDaemon(long.clone())));
    let fitted = Owned { daemons: [long].into(), ..Owned::default() };
    assert_eq!(actions(&diff(Some(&kernel), &want, &fitted, "revision 2")), []);
}

#[test]
fn foreign_sync_daemon_is_left_running_and_reported() {
    for role in [SyncRole::Master, SyncRole::Backup] {
        let foreign = SyncDaemon { sync_id: 51, ..running_daemon(role) };
        let kernel = Globals { daemons: vec![foreign], ..Globals::default() };
        let want = desired_globals(&[], Some(sync_daemon(SyncRole::Backup)));
        let change = diff(Some(&kernel), &want, &Owned::default(), "revision 1");
        assert_eq!(actions(&change), []);
        let [line] = &change.withheld[..] else { panic!("{change:?}") };
        assert!(line.contains(&format!("ipvsadm --stop-daemon {role}")), "{line}");
        let none = diff(Some(&kernel), &WantedGlobals::default(), &Owned::default(), "revision 1");
        assert_eq!((actions(&none), none.withheld), (vec![], vec![]));
    }
}

#[test]
fn sync_daemon_stays_owned_and_untouched_when_ipvs_settings_were_not_read() {
    let owned = Owned { daemons: [sync_daemon(SyncRole::Backup)].into(), ..Owned::default() };
    let unobserved = diff(None, &WantedGlobals::default(), &owned, "revision 1");
    assert_eq!((actions(&unobserved), unobserved.settled_daemons), (vec![], owned.daemons));
}
