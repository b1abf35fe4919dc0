//! Maps the document's interface names to a machine's local names.

use std::collections::BTreeMap;

use crate::kernel_diff::{DirectorSettings, NodePlan, Sysctl};
use crate::model::Vip;

/// Maps interface names in the document to names on this machine. Unlisted names map to themselves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Interfaces(pub BTreeMap<String, String>);

impl Interfaces {
    /// Returns the local name of an interface that the document names.
    #[must_use]
    pub fn local<'a>(&'a self, name: &'a str) -> &'a str {
        self.0.get(name).map_or(name, String::as_str)
    }

    /// Returns the local form of an address label: `eth0:1` becomes `ens5:1`. The label stays as it is if the result
    /// would be too long for the kernel.
    #[must_use]
    pub fn local_label(&self, label: &str) -> String {
        let local =
            label.split_once(':').map(|(name, suffix)| format!("{}:{suffix}", self.local(name)));
        local.filter(|local| local.len() <= Vip::MAX_LABEL_LEN).unwrap_or_else(|| label.to_owned())
    }

    /// Returns copies of the VIP groups with local interface names.
    #[must_use]
    pub fn vips(&self, vips: &[Vip]) -> Vec<Vip> {
        let localize = |vip: &Vip| {
            let mut vip = vip.clone();
            let routes = vip.routes.iter_mut().flat_map(|route| &mut route.interface);
            let rules = vip.rules.iter_mut().flat_map(|rule| &mut rule.interface);
            for name in
                routes.chain(rules).chain([&mut vip.interface]).chain(&mut vip.vrrp.interface)
            {
                *name = self.local(name).to_owned();
            }
            for (_, label) in &mut vip.labels {
                *label = self.local_label(label);
            }
            vip
        };
        vips.iter().map(localize).collect()
    }

    /// Returns the plan with local interface names.
    #[must_use]
    pub fn plan(&self, plan: NodePlan) -> NodePlan {
        NodePlan {
            vips: self.vips(&plan.vips),
            director: self.localize_director(plan.director),
            ..plan
        }
    }

    pub(super) fn localize_director(&self, mut settings: DirectorSettings) -> DirectorSettings {
        if let Some(daemon) = &mut settings.globals.daemon {
            daemon.interface = self.local(&daemon.interface).to_owned();
        }
        let sysctls = settings.sysctls.into_iter();
        settings.sysctls = sysctls.map(|(name, want)| (self.localize_sysctl(name), want)).collect();
        let replies = &mut settings.nat_replies;
        let gateways = replies.gateways.iter();
        replies.gateways =
            gateways.map(|(family, name)| (*family, self.local(name).to_owned())).collect();
        replies.outer_interfaces =
            replies.outer_interfaces.iter().map(|name| self.local(name).to_owned()).collect();
        for name in replies.holder_routes.iter_mut().flat_map(|route| &mut route.interface) {
            *name = self.local(name).to_owned();
        }
        settings
    }

    fn localize_sysctl(&self, name: Sysctl) -> Sysctl {
        match name.0.split('/').collect::<Vec<_>>()[..] {
            ["net", family, "conf", interface, key] => {
                Sysctl(format!("net/{family}/conf/{}/{key}", self.local(interface)))
            }
            _ => name,
        }
    }
}
