//! Corrects the diff of the forwarding sysctls, because the global one overwrites those of the interfaces.

use std::collections::BTreeMap;

use super::addresses_and_sysctls::HostDiff;
use crate::kernel_diff::action::{Action, HostAction, Op};
use crate::kernel_diff::addresses_and_sysctls::{SettingChange, Sysctl, Want};
use crate::kernel_diff::ip_forwarding::Family;
use crate::kernel_diff::observed_kernel_state::{Observed, Owned};

const TURNED_ON: SettingChange = SettingChange { before: 0, ours: 1 };
/// Marks an interface that forwarded before lvsmesh turned on the global sysctl.
const FOUND_ON: SettingChange = SettingChange { before: 1, ours: 1 };

/// Keeps forwarding on for the interfaces that lvsmesh still needs, and for those that the site has turned on.
pub(super) fn correct(
    out: &mut HostDiff,
    family: Family,
    observed: &Observed,
    desired: &BTreeMap<Sysctl, Want>,
    owned: &Owned,
) {
    let global = family.global_sysctl();
    let turns_on = out.raises.iter().any(|op| writes(op, &global));
    let turns_off = out.restores.iter().any(|op| writes(op, &global));
    let stays_on = !turns_off && observed.sysctls.get(&global).is_some_and(|value| *value != 0);

    for (name, &value) in observed.sysctls.iter().filter(|(it, _)| family.is_interface_sysctl(it)) {
        if family == Family::Ipv4 && (turns_on || stays_on) {
            // Restoring the interface would exempt it from the global setting.
            out.restores.retain(|op| !writes(op, name));
        }
        let is_site_setting =
            value != 0 && owned.sysctls.get(name).map_or(turns_on, |change| *change == FOUND_ON);
        let is_rewritten = turns_off && (is_site_setting || desired.contains_key(name));
        if is_rewritten {
            let action = HostAction::SetSysctl { name: name.clone(), value: 1 };
            let reason = format!("must stay 1 when {global} is turned off");
            out.restores.push(Op::new(action, reason));
        }
        if is_rewritten || (is_site_setting && desired.contains_key(&global)) {
            let change = if is_site_setting { FOUND_ON } else { TURNED_ON };
            out.record_sysctls.insert(name.clone(), change);
            if desired.contains_key(name) || !turns_off {
                out.settled_sysctls.insert(name.clone(), change);
            }
        }
    }
    // A deleted interface has taken its setting along.
    let exists =
        |name: &Sysctl| !family.is_interface_sysctl(name) || observed.sysctls.contains_key(name);
    out.record_sysctls.retain(|name, _| exists(name));
    out.settled_sysctls.retain(|name, _| exists(name));
}

fn writes(op: &Op, sysctl: &Sysctl) -> bool {
    matches!(&op.action, Action::Host(HostAction::SetSysctl { name, .. }) if name == sysctl)
}
