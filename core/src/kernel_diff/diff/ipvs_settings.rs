//! Diffs the IPVS timeouts and sync daemons.

use std::collections::{BTreeMap, BTreeSet};

use crate::kernel_diff::action::{GlobalsAction, Op};
use crate::kernel_diff::addresses_and_sysctls::SettingChange;
use crate::kernel_diff::ipvs_settings::{Globals, SyncDaemon, Timeout, Timeouts, WantedGlobals};
use crate::kernel_diff::observed_kernel_state::Owned;

/// Operations and ownership changes for the global IPVS settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct GlobalsDiff {
    /// Operations that set or restore timeouts.
    pub timeouts: Vec<Op>,
    /// Operations that stop sync daemons. They run before `starts`.
    pub stops: Vec<Op>,
    /// Operations that start sync daemons.
    pub starts: Vec<Op>,
    /// Timeouts to record as owned before the first operation.
    pub record_timeouts: BTreeMap<Timeout, SettingChange>,
    /// Timeouts owned after the last operation.
    pub settled_timeouts: BTreeMap<Timeout, SettingChange>,
    /// Daemons to record as owned before the first operation.
    pub record_daemons: BTreeSet<SyncDaemon>,
    /// Daemons owned after the last operation.
    pub settled_daemons: BTreeSet<SyncDaemon>,
    /// Desired changes that cannot be made, each with the reason.
    pub withheld: Vec<String>,
}

/// Lists the operations that apply the desired timeouts and sync daemons, and undo settings that are no longer needed.
///
/// Never stops a daemon that another program started, because it may be keepalived's. If `observed` is `None`, returns
/// no operations and keeps the ownership record.
#[must_use]
pub(crate) fn diff(
    observed: Option<&Globals>,
    desired: &WantedGlobals,
    owned: &Owned,
    source: &str,
) -> GlobalsDiff {
    let Some(observed) = observed else {
        return GlobalsDiff {
            record_timeouts: owned.timeouts.clone(),
            settled_timeouts: owned.timeouts.clone(),
            record_daemons: owned.daemons.clone(),
            settled_daemons: owned.daemons.clone(),
            ..GlobalsDiff::default()
        };
    };
    let mut out = GlobalsDiff::default();
    diff_timeouts(&mut out, &observed.timeouts, &desired.timeouts, owned, source);
    diff_daemons(&mut out, &observed.daemons, &desired.daemons(), owned, source);
    out
}

fn diff_timeouts(
    out: &mut GlobalsDiff,
    observed: &Timeouts,
    desired: &BTreeMap<Timeout, u32>,
    owned: &Owned,
    source: &str,
) {
    for (&which, &seconds) in desired {
        let current = observed.get(which);
        if current == 0 {
            out.withheld.push(unsupported_timeout_warning(which));
            continue;
        }
        let recorded = owned.timeouts.get(&which).copied();
        let record = if current == seconds {
            recorded
        } else {
            let reason = format!("is {current} s, {source} needs {seconds} s");
            out.timeouts.push(Op::new(GlobalsAction::SetTimeout { which, seconds }, reason));
            let before = recorded.map_or(i64::from(current), |change| change.before);
            Some(SettingChange { before, ours: seconds.into() })
        };
        if let Some(record) = record {
            out.record_timeouts.insert(which, record);
            out.settled_timeouts.insert(which, record);
        }
    }
    for (&which, &change) in owned.timeouts.iter().filter(|(which, _)| !desired.contains_key(which))
    {
        let original = u32::try_from(change.before).unwrap_or_default();
        // Leave a value that another program has changed since. 0 cannot be restored, because the kernel treats it as
        // "unchanged".
        if i64::from(observed.get(which)) == change.ours
            && change.before != change.ours
            && original > 0
        {
            out.record_timeouts.insert(which, change);
            let action = GlobalsAction::SetTimeout { which, seconds: original };
            let reason = format!(
                "restoring the previous value of {original} s, because {source} does not set this timeout"
            );
            out.timeouts.push(Op::new(action, reason));
        }
    }
}

/// Returns the warning for a timeout that reads as 0. The kernel then lacks the protocol, and setting the timeout has
/// no effect.
fn unsupported_timeout_warning(timeout: Timeout) -> String {
    let option = match timeout {
        Timeout::Tcp | Timeout::TcpFin => "CONFIG_IP_VS_PROTO_TCP",
        Timeout::Udp => "CONFIG_IP_VS_PROTO_UDP",
    };
    format!(
        "the IPVS timeout `{}` is not set: this kernel was built without {option}",
        timeout.name()
    )
}

fn diff_daemons(
    out: &mut GlobalsDiff,
    running: &[SyncDaemon],
    desired: &[SyncDaemon],
    owned: &Owned,
    source: &str,
) {
    let mut foreign = None;
    let mut satisfied_roles = BTreeSet::new();
    for daemon in running {
        let matches_desired = desired.iter().any(|desired| {
            let length_matches = desired.max_length == 0
                || desired.max_length == daemon.max_length
                || owned.daemons.contains(desired);
            length_matches && desired.matches_running(daemon)
        });
        if matches_desired {
            satisfied_roles.insert(daemon.role);
        } else if owned.includes_daemon(daemon) {
            out.record_daemons.extend(
                owned.daemons.iter().filter(|recorded| recorded.matches_running(daemon)).cloned(),
            );
            let reason = match desired.iter().find(|it| it.role == daemon.role).or(desired.first())
            {
                Some(desired) => format!("it is {daemon}; {source} needs {desired}"),
                None => format!("{source} has no sync daemon"),
            };
            out.stops.push(Op::new(GlobalsAction::StopDaemon(daemon.role), reason));
        } else {
            foreign = Some(daemon);
        }
    }
    for desired in desired {
        let is_running = satisfied_roles.contains(&desired.role);
        if is_running || foreign.is_none() {
            out.record_daemons.insert(desired.clone());
            out.settled_daemons.insert(desired.clone());
        }
        if foreign.is_some() && desired.is_for_copy() {
            // The next plan leaves the copy out, and the status says why.
        } else if let Some(foreign) = foreign {
            out.withheld.push(format!(
                "cannot start the sync daemon ({desired}): one that lvsmesh did not start is running ({foreign}); stop it with `ipvsadm --stop-daemon {}`",
                foreign.role
            ));
        } else if !is_running {
            let reason = if owned.daemons.contains(desired) {
                "created by lvsmesh, but missing from the kernel".into()
            } else {
                format!("{source} needs it")
            };
            out.starts.push(Op::new(GlobalsAction::StartDaemon(desired.clone()), reason));
        }
    }
}

#[cfg(test)]
mod tests;
