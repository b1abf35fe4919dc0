//! Finds the notify settings in a director's `agent.toml` that name a VIP group or a service which the document lacks.

use std::collections::BTreeSet;
use std::fmt;

use super::{Check, Finding};
use crate::kernel_target::service_keys;
use crate::model::{Document, VipIndex};

/// Maximum number of findings. More would hide the node's other warnings.
const MAX_FINDINGS: usize = 8;

/// A notify setting in `agent.toml`, and the object that it names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotifyTarget {
    /// The setting's key, such as `notify.script.promote`.
    pub key: String,
    pub object: NotifyObject,
}

/// What a notify setting names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NotifyObject {
    /// A VIP group, by name.
    Group(String),
    /// A service in keepalived's notation, which has its address and port or its firewall mark, but not its name.
    Service(String),
}

impl fmt::Display for NotifyObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Group(name) => write!(f, "VIP group `{name}`"),
            Self::Service(name) => write!(f, "service `{name}`"),
        }
    }
}

/// Returns the IPVS services of `document` in keepalived's notation.
pub(crate) fn keepalived_service_names(document: &Document) -> BTreeSet<String> {
    let groups = VipIndex::new(document);
    let mut names = BTreeSet::new();
    for service in &document.services {
        let keys = groups.get(&service.vip).into_iter().flat_map(|vip| service_keys(service, vip));
        names.extend(keys.map(|key| key.keepalived_name()));
    }
    names
}

/// Returns a warning for each target that is not in `declared`, which includes the groups on trial.
#[must_use]
pub fn check_notify_targets(targets: &[NotifyTarget], declared: &Document) -> Vec<Finding> {
    // The directors of a new fleet are configured before its first group.
    if declared.vips.is_empty() || targets.is_empty() {
        return Vec::new();
    }
    let services = keepalived_service_names(declared);
    let is_unknown = |target: &&NotifyTarget| match &target.object {
        NotifyObject::Group(name) => declared.vip(name).is_none(),
        NotifyObject::Service(name) => !services.contains(name),
    };
    let warning = |NotifyTarget { key, object }: &NotifyTarget| {
        let problem =
            format!("`{key}` in agent.toml has no effect, because the document has no {object}");
        let remedy = "correct or remove the setting, and run `systemctl reload lvs-agent`";
        Finding::warning(Check::Configuration, problem, remedy)
    };
    targets.iter().filter(is_unknown).take(MAX_FINDINGS).map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Fleet, Service, Vip};

    #[test]
    fn only_targets_that_a_document_with_groups_lacks_are_warnings() {
        let addresses = ["192.0.2.100", "2001:db8::100"].map(|it| it.parse().unwrap());
        let mut document = Document {
            fleet: Fleet::default(),
            vips: vec![Vip::new("www", "eth0", 51, addresses.into())],
            pools: Vec::new(),
            services: vec![Service::new("http", "www", 80, "web")],
        };
        let targets = [
            NotifyObject::Group("www".into()),
            NotifyObject::Group("web".into()),
            NotifyObject::Service("[192.0.2.100]:tcp:80".into()),
            NotifyObject::Service("[2001:db8::100]:tcp:80".into()),
            NotifyObject::Service("[192.0.2.100]:udp:80".into()),
        ]
        .map(|object| NotifyTarget { key: "notify.script.a".into(), object });
        let problems = |document: &Document| -> Vec<String> {
            check_notify_targets(&targets, document).into_iter().map(|it| it.what).collect()
        };
        let expected = ["VIP group `web`", "service `[192.0.2.100]:udp:80`"].map(|object| {
            format!(
                "`notify.script.a` in agent.toml has no effect, because the document has no {object}"
            )
        });
        assert_eq!(problems(&document), expected);

        document.vips[0].trial = true;
        assert_eq!(problems(&document), expected);

        document.vips.clear();
        assert_eq!(problems(&document), [""; 0]);
    }
}
