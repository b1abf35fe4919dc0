//! Timeouts and the synchronisation daemon, as they are and as they should be, give operations.

use std::collections::{BTreeMap, BTreeSet};

use crate::plan::action::{GlobalsAction, Op};
use crate::plan::addresses_and_sysctls::Raised;
use crate::plan::ipvs_settings::{Globals, SyncDaemon, Timeout, Timeouts, WantedGlobals};
use crate::plan::observed_kernel_state::Owned;

/// What has to be done about IPVS as a whole.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct GlobalsDiff {
    /// Timeouts set or given back.
    pub timeouts: Vec<Op>,
    /// Daemons stopped; only then others are started.
    pub stops: Vec<Op>,
    pub starts: Vec<Op>,
    /// Timeouts that are ours before the first operation.
    pub record_timeouts: BTreeMap<Timeout, Raised>,
    /// Timeouts that are ours after the last one.
    pub settled_timeouts: BTreeMap<Timeout, Raised>,
    /// Daemons that are ours before the first operation.
    pub record_daemons: BTreeSet<SyncDaemon>,
    /// Daemons that are ours after the last one.
    pub settled_daemons: BTreeSet<SyncDaemon>,
    /// What is wanted and cannot be done, each with the reason.
    pub withheld: Vec<String>,
}

/// Lists what makes timeouts and daemon as wanted, and gives back what is no longer wanted.
///
/// A daemon that somebody else started is never stopped: it may be keepalived's. Without an observation nothing is done, and what is recorded
/// stays so.
#[must_use]
#[doc(hidden)]
pub fn diff(
    observed: Option<&Globals>,
    wanted: &WantedGlobals,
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
    timeouts(&mut out, &observed.timeouts, &wanted.timeouts, owned, source);
    daemons(&mut out, &observed.daemons, &wanted.daemons(), owned, source);
    out
}

fn timeouts(
    out: &mut GlobalsDiff,
    observed: &Timeouts,
    wanted: &BTreeMap<Timeout, u32>,
    owned: &Owned,
    source: &str,
) {
    for (&which, &seconds) in wanted {
        let have = observed.get(which);
        if have == 0 {
            out.withheld.push(absent(which));
            continue;
        }
        let recorded = owned.timeouts.get(&which).copied();
        let record = if have == seconds {
            recorded
        } else {
            out.timeouts.push(Op {
                action: GlobalsAction::SetTimeout { which, seconds }.into(),
                reason: format!("is {have} s, {source} needs {seconds} s"),
            });
            let before = recorded.map_or(i64::from(have), |raised| raised.before);
            Some(Raised { before, ours: seconds.into() })
        };
        if let Some(record) = record {
            out.record_timeouts.insert(which, record);
            out.settled_timeouts.insert(which, record);
        }
    }
    for (&which, &raised) in owned.timeouts.iter().filter(|(which, _)| !wanted.contains_key(which))
    {
        let back = u32::try_from(raised.before).unwrap_or_default();
        // If it is another by now, somebody chose it since. 0 leaves it as it is, and cannot be set.
        if i64::from(observed.get(which)) == raised.ours && raised.before != raised.ours && back > 0
        {
            out.record_timeouts.insert(which, raised);
            out.timeouts.push(Op {
                action: GlobalsAction::SetTimeout { which, seconds: back }.into(),
                reason: format!("restoring the previous value of {back} s, because {source} does not set this timeout"),
            });
        }
    }
}

/// A timeout is 0 only where the kernel has none. Setting it would change nothing.
fn absent(which: Timeout) -> String {
    let option = match which {
        Timeout::Tcp | Timeout::TcpFin => "CONFIG_IP_VS_PROTO_TCP",
        Timeout::Udp => "CONFIG_IP_VS_PROTO_UDP",
    };
    format!(
        "the IPVS timeout `{}` is not set: this kernel was built without {option}",
        which.name()
    )
}

fn daemons(
    out: &mut GlobalsDiff,
    running: &[SyncDaemon],
    wanted: &[SyncDaemon],
    owned: &Owned,
    source: &str,
) {
    let ours = |daemon: &SyncDaemon| owned.daemons.iter().any(|our| our.is_served_by(daemon));
    let mut foreign = None;
    let mut standing = BTreeSet::new();
    for daemon in running {
        let fits = wanted.iter().any(|wanted| {
            let length = wanted.max_length == 0
                || wanted.max_length == daemon.max_length
                || owned.daemons.contains(wanted);
            length && wanted.is_served_by(daemon)
        });
        if fits {
            standing.insert(daemon.role);
        } else if ours(daemon) {
            out.record_daemons
                .extend(owned.daemons.iter().filter(|our| our.is_served_by(daemon)).cloned());
            out.stops.push(Op {
                action: GlobalsAction::StopDaemon(daemon.role).into(),
                reason: match wanted.iter().find(|it| it.role == daemon.role).or(wanted.first()) {
                    Some(wanted) => format!("it is {daemon}; {source} needs {wanted}"),
                    None => format!("{source} has no sync daemon"),
                },
            });
        } else {
            foreign = Some(daemon);
        }
    }
    for wanted in wanted {
        let stands = standing.contains(&wanted.role);
        if stands || foreign.is_none() {
            out.record_daemons.insert(wanted.clone());
            out.settled_daemons.insert(wanted.clone());
        }
        if let Some(foreign) = foreign {
            out.withheld.push(format!(
                "cannot start the sync daemon ({wanted}): one that lvsmesh did not start is running ({foreign}); stop it with `ipvsadm --stop-daemon {}`",
                foreign.role
            ));
        } else if !stands {
            out.starts.push(Op {
                action: GlobalsAction::StartDaemon(wanted.clone()).into(),
                reason: if owned.daemons.contains(wanted) {
                    "created by lvsmesh, but missing from the kernel".into()
                } else {
                    format!("{source} needs it")
                },
            });
        }
    }
}

#[cfg(test)]
mod tests;
