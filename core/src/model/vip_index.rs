//! Lookup of VIP groups by name, for loops over all services or groups. [`Document::vip`] searches the whole list each
//! time.

use std::collections::BTreeMap;

use super::{Document, Service, SetName, Vip};

impl Document {
    /// Returns the services of each VIP group that has any, by the group's name.
    #[must_use]
    pub fn services_by_group(&self) -> BTreeMap<&String, Vec<&Service>> {
        let mut by_group = BTreeMap::<_, Vec<_>>::new();
        for service in &self.services {
            by_group.entry(&service.vip).or_default().push(service);
        }
        by_group
    }
}

/// A document's VIP groups by name.
#[derive(Debug)]
pub struct VipIndex<'a>(BTreeMap<&'a str, &'a Vip>);

impl<'a> VipIndex<'a> {
    #[must_use]
    pub fn new(document: &'a Document) -> Self {
        Self(document.vips.iter().rev().map(|vip| (vip.name.as_str(), vip)).collect())
    }

    /// Like [`Document::vip`].
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&'a Vip> {
        self.0.get(name).copied()
    }

    /// Like [`Document::routed_group`].
    #[must_use]
    pub fn routed_group(&self, service: &Service) -> Option<&'a Vip> {
        self.get(&service.vip).filter(|vip| vip.is_routed())
    }

    /// Like [`Document::set_of`].
    #[must_use]
    pub fn set_of(&self, service: &Service) -> Option<&'a SetName> {
        self.get(&service.vip).filter(|vip| !vip.is_routed()).map(|vip| &vip.failover_set)
    }
}
