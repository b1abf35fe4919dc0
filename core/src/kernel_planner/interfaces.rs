//! One machine's own names for the interfaces that the document names.

use std::collections::BTreeMap;

use crate::model::Vip;
use crate::plan::{DirectorSide, NodePlan, Sysctl};

/// By the name in the document, the name on this machine. Other names are the same.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Interfaces(pub BTreeMap<String, String>);

impl Interfaces {
    /// This machine's name for an interface of the document.
    #[must_use]
    pub fn local<'a>(&'a self, name: &'a str) -> &'a str {
        self.0.get(name).map_or(name, String::as_str)
    }

    /// The VIP groups with this machine's names.
    #[must_use]
    pub fn vips(&self, vips: &[Vip]) -> Vec<Vip> {
        let localised = |vip: &Vip| {
            let mut vip = vip.clone();
            let routes = vip.routes.iter_mut().flat_map(|route| &mut route.interface);
            let rules = vip.rules.iter_mut().flat_map(|rule| &mut rule.interface);
            for name in routes.chain(rules).chain([&mut vip.interface]) {
                *name = self.local(name).to_owned();
            }
            vip
        };
        vips.iter().map(localised).collect()
    }

    /// A plan with this machine's names.
    #[must_use]
    pub fn plan(&self, plan: NodePlan) -> NodePlan {
        NodePlan { vips: self.vips(&plan.vips), director: self.director(plan.director), ..plan }
    }

    pub(super) fn director(&self, mut side: DirectorSide) -> DirectorSide {
        if let Some(daemon) = &mut side.globals.daemon {
            daemon.interface = self.local(&daemon.interface).to_owned();
        }
        side.sysctls =
            side.sysctls.into_iter().map(|(name, want)| (self.sysctl(name), want)).collect();
        side
    }

    fn sysctl(&self, name: Sysctl) -> Sysctl {
        match name.0.split('/').collect::<Vec<_>>()[..] {
            ["net", family, "conf", interface, key] => {
                Sysctl(format!("net/{family}/conf/{}/{key}", self.local(interface)))
            }
            _ => name,
        }
    }
}
