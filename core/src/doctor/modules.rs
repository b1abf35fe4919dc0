//! Doctor checks for the kernel modules that a machine needs.

use std::collections::{BTreeMap, BTreeSet};

use super::finding::{Check, Finding};
use super::node_roles::Purpose;
use crate::kernel_diff::forwarding::TunnelKind;

/// The name of the IPVS module.
pub const IPVS: &str = "ip_vs";
/// The modules that the eBPF egress filter needs.
pub const GATE: [&str; 2] = ["sch_ingress", "cls_bpf"];

/// Whether this kernel has a module.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Presence {
    /// The module is loaded or built in.
    There,
    /// The module is installed, and the kernel loads it on first use.
    Loadable,
    /// The module is not installed.
    Missing,
}

/// Returns the module that implements a kind of tunnel.
#[must_use]
pub const fn of_tunnel(kind: TunnelKind) -> &'static str {
    match kind {
        TunnelKind::Ipip => "ipip",
        TunnelKind::Sit => "sit",
        TunnelKind::Gre => "ip_gre",
        TunnelKind::Ip6tnl => "ip6_tunnel",
        TunnelKind::Ip6gre => "ip6_gre",
    }
}

/// Returns the kernel configuration option that builds `module`.
fn kconfig_option(module: &str) -> String {
    let name = match module {
        "ip_vs_pe_sip" => "IP_VS_PE_SIP",
        "ipip" => "NET_IPIP",
        "sit" => "IPV6_SIT",
        "ip_gre" => "NET_IPGRE",
        "ip6_tunnel" => "IPV6_TUNNEL",
        "ip6_gre" => "IPV6_GRE",
        "fou" => "NET_FOU",
        "sch_ingress" => "NET_SCH_INGRESS",
        "cls_bpf" => "NET_CLS_BPF",
        // `ip_vs`, its schedulers and `nf_tables`.
        other => return format!("CONFIG_{}", other.to_uppercase()),
    };
    format!("CONFIG_{name}")
}

/// Returns instructions for making `module` available.
#[must_use]
pub fn remedy(module: &str) -> String {
    format!(
        "load it with `modprobe {module}`; a kernel without it needs {} (Debian: install linux-image-amd64 and boot it), and a container needs it loaded on its host",
        kconfig_option(module)
    )
}

/// Returns the modules that a machine needs for its roles.
#[must_use]
pub fn needed(purpose: &Purpose) -> BTreeSet<String> {
    let mut needed = BTreeSet::new();
    let Some(plan) = &purpose.plan else {
        needed.extend(purpose.is_director().then(|| IPVS.to_owned()));
        return needed;
    };
    for service in plan.table.values() {
        needed.insert(IPVS.to_owned());
        needed.insert(format!("{IPVS}_{}", service.spec.scheduler));
        needed.extend(service.spec.engine.iter().map(|engine| format!("{IPVS}_pe_{engine}")));
    }
    if !plan.director.marks.is_empty() || !plan.director.conntrack.source_nat.is_empty() {
        needed.insert("nf_tables".to_owned());
    }
    let paths = &plan.real_server.paths;
    needed.extend(paths.tunnels.values().map(|tunnel| of_tunnel(tunnel.kind).to_owned()));
    if !paths.ports.is_empty() {
        needed.insert("fou".to_owned());
    }
    needed
}

pub(super) fn check_modules(
    modules: &BTreeMap<String, Presence>,
    purpose: &Purpose,
) -> Vec<Finding> {
    let missing = modules.iter().filter(|(_, presence)| **presence == Presence::Missing);
    let finding = |(module, _): (&String, &Presence)| {
        let problem = format!("this kernel has no module {module}");
        let mut remedy = remedy(module);
        if GATE.contains(&module.as_str()) {
            let problem = format!(
                "{problem}, so the kernel cannot block VIP announcements from a hung holder whose lease has expired"
            );
            return Finding::warning(Check::Gate, problem, remedy);
        }
        if module == IPVS && purpose.plan.is_none() {
            remedy += "; a floating IP works without it";
        }
        Finding::fault(Check::Module, problem, remedy)
    };
    missing.map(finding).collect()
}
