//! Computes the operations that restore missing entries from a saved IPVS table.

use std::collections::BTreeSet;

use super::action::TableAction;
use super::ipvs_table::{ServiceKey, Table};

/// The actions that restore a saved table, and a summary of the entries left unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restoration {
    /// Actions that add the missing entries, each service before its destinations.
    pub actions: Vec<TableAction>,
    /// Number of services and destinations that already match the saved table.
    pub standing: usize,
    /// One line per entry that is not restored, because it exists with other settings or because lvsmesh manages the
    /// service.
    pub kept: Vec<String>,
}

/// Lists the actions that add the entries of `saved` that `observed` lacks. Never changes or removes an existing entry,
/// and never touches a service in `owned`.
#[must_use]
pub fn restore(observed: &Table, saved: &Table, owned: &BTreeSet<ServiceKey>) -> Restoration {
    let mut out = Restoration::default();
    for (&key, saved_service) in saved {
        let existing = observed.get(&key);
        if owned.contains(&key) {
            if existing == Some(saved_service) {
                out.standing += 1 + saved_service.destinations.len();
            } else {
                out.kept.push(format!(
                    "{key}: managed by lvsmesh, so it follows the document and was not restored"
                ));
            }
            continue;
        }
        match existing {
            None => out.actions.push(TableAction::AddService(key, saved_service.spec.clone())),
            Some(existing) if existing.spec == saved_service.spec => out.standing += 1,
            Some(existing) => out.kept.push(format!(
                "{key}: the kernel has `{}`, but the file has `{}`",
                existing.spec, saved_service.spec
            )),
        }
        for (&address, settings) in &saved_service.destinations {
            match existing.and_then(|existing| existing.destinations.get(&address)) {
                None => out.actions.push(TableAction::AddDestination(key, address, *settings)),
                Some(existing) if existing == settings => out.standing += 1,
                Some(existing) => out.kept.push(format!(
                    "{address} of {key}: the kernel has `{existing}`, but the file has `{settings}`"
                )),
            }
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::net::SocketAddr;

    use super::*;
    use crate::kernel_diff::{Destination, Method, ServiceSpec, VirtualService};
    use crate::model::Protocol;

    fn service_key(port: u16) -> ServiceKey {
        let address = "192.0.2.9".parse().unwrap();
        ServiceKey::Address { protocol: Protocol::Tcp, address, port }
    }

    fn real_server_addr(last: u8) -> SocketAddr {
        SocketAddr::new([198, 51, 100, last].into(), 80)
    }

    fn dr_destination(weight: u32) -> Destination {
        Destination { weight, method: Method::Route, upper: 0, lower: 0 }
    }

    fn virtual_service(scheduler: &str, real_servers: &[(u8, u32)]) -> VirtualService {
        VirtualService {
            spec: ServiceSpec {
                scheduler: scheduler.into(),
                flags: 0,
                timeout: 0,
                netmask: u32::MAX,
                engine: None,
            },
            destinations: real_servers
                .iter()
                .map(|&(last, weight)| (real_server_addr(last), dr_destination(weight)))
                .collect(),
            resting: [].into(),
        }
    }

    #[test]
    fn restore_adds_missing_entries_and_is_idempotent() {
        let saved = Table::from([
            (service_key(80), virtual_service("rr", &[(1, 3), (2, 0)])),
            (service_key(81), virtual_service("wlc", &[(1, 1)])),
        ]);
        let observed = Table::from([(service_key(80), virtual_service("rr", &[(1, 3), (7, 7)]))]);
        let restoration = restore(&observed, &saved, &BTreeSet::new());
        let expected = vec![
            TableAction::AddDestination(service_key(80), real_server_addr(2), dr_destination(0)),
            TableAction::AddService(service_key(81), virtual_service("wlc", &[]).spec),
            TableAction::AddDestination(service_key(81), real_server_addr(1), dr_destination(1)),
        ];
        assert_eq!(restoration, Restoration { actions: expected, standing: 2, kept: vec![] });

        let again = restore(&saved, &saved, &BTreeSet::new());
        assert_eq!(again, Restoration { standing: 5, ..Restoration::default() });
    }

    #[test]
    fn entries_with_other_settings_are_kept_and_reported() {
        let saved = Table::from([(service_key(80), virtual_service("rr", &[(1, 3)]))]);
        let observed = Table::from([(service_key(80), virtual_service("wlc", &[(1, 5)]))]);
        let restoration = restore(&observed, &saved, &BTreeSet::new());
        assert_eq!(restoration.actions, []);
        assert_eq!(
            restoration.kept,
            [
                "tcp 192.0.2.9:80: the kernel has `wlc`, but the file has `rr`",
                "198.51.100.1:80 of tcp 192.0.2.9:80: the kernel has `weight 5, route`, but the file has `weight 3, route`",
            ]
        );
    }

    #[test]
    fn managed_services_are_never_restored() {
        let saved = Table::from([
            (service_key(80), virtual_service("rr", &[(1, 3)])),
            (service_key(81), virtual_service("rr", &[(1, 3)])),
        ]);
        let matching = BTreeMap::from([(service_key(81), virtual_service("rr", &[(1, 3)]))]);
        for observed in [Table::new(), Table::from([(service_key(80), virtual_service("rr", &[]))])]
        {
            let observed = observed.into_iter().chain(matching.clone()).collect();
            let restoration =
                restore(&observed, &saved, &BTreeSet::from([service_key(80), service_key(81)]));
            let kept = vec![format!(
                "{}: managed by lvsmesh, so it follows the document and was not restored",
                service_key(80)
            )];
            let expected = Restoration { actions: vec![], standing: 2, kept };
            assert_eq!(restoration, expected, "{observed:?}");
        }
    }
}
