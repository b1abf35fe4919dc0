//! Computes the notify calls for real servers that go down or come up, with keepalived's arguments.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use crate::kernel_diff::ServiceKey;
use crate::kernel_target::RealServerAvailability;

impl RealServerAvailability {
    /// Returns the fields of the corresponding line in keepalived's `lvs_notify_fifo`.
    #[must_use]
    pub fn arguments(&self) -> [String; 4] {
        let Self { service, real_server, up } = self;
        let protocol = match service {
            ServiceKey::Address { protocol, .. } => protocol.name(),
            ServiceKey::Mark { .. } => "none",
        };
        let real_server = format!("[{}]:{protocol}:{}", real_server.ip(), real_server.port());
        let state = if *up { "UP" } else { "DOWN" };
        ["RS".to_owned(), real_server, service.keepalived_name(), state.to_owned()]
    }
}

/// The real servers that were last notified as down.
#[derive(Clone, Debug, Default)]
pub struct NotifiedRealServers(BTreeSet<(ServiceKey, SocketAddr)>);

impl NotifiedRealServers {
    /// Returns the changes to notify, DOWN before UP. Real servers that are initially up, or were removed, cause no
    /// notification.
    pub fn pending_changes(
        &mut self,
        statuses: Vec<RealServerAvailability>,
    ) -> Vec<RealServerAvailability> {
        let current: BTreeSet<(ServiceKey, SocketAddr)> =
            statuses.iter().map(|it| (it.service, it.real_server)).collect();
        self.0.retain(|key| current.contains(key));
        let has_changed =
            |it: &RealServerAvailability| it.up == self.0.contains(&(it.service, it.real_server));
        let mut changes: Vec<RealServerAvailability> =
            statuses.into_iter().filter(has_changed).collect();
        changes.sort_by_key(|it| it.up);
        changes
    }

    /// Records that a change was notified.
    pub fn mark_notified(&mut self, status: &RealServerAvailability) {
        let key = (status.service, status.real_server);
        match status.up {
            true => self.0.remove(&key),
            false => self.0.insert(key),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Protocol;

    #[test]
    fn real_server_changes_are_notified_with_down_before_up() {
        let web = ServiceKey::Address {
            protocol: Protocol::Tcp,
            address: [192, 0, 2, 1].into(),
            port: 80,
        };
        let marked = ServiceKey::Mark { ipv6: false, mark: 8 };
        let status = |service, last, up| RealServerAvailability {
            service,
            real_server: ([10, 0, 0, last], 80).into(),
            up,
        };
        let mut notified = NotifiedRealServers::default();
        let steps: [(&[RealServerAvailability], &[&str]); 5] = [
            (
                &[status(web, 3, true), status(web, 4, false)],
                &["RS|[10.0.0.4]:tcp:80|[192.0.2.1]:tcp:80|DOWN"],
            ),
            (&[status(web, 3, true), status(web, 4, false)], &[]),
            (
                &[status(web, 4, true), status(web, 3, false), status(marked, 3, false)],
                &[
                    "RS|[10.0.0.3]:tcp:80|[192.0.2.1]:tcp:80|DOWN",
                    "RS|[10.0.0.3]:none:80|FWM 8|DOWN",
                    "RS|[10.0.0.4]:tcp:80|[192.0.2.1]:tcp:80|UP",
                ],
            ),
            (&[], &[]),
            (&[status(web, 3, true)], &[]),
        ];
        for (number, (statuses, expected)) in steps.into_iter().enumerate() {
            let changes = notified.pending_changes(statuses.to_vec());
            changes.iter().for_each(|it| notified.mark_notified(it));
            let lines: Vec<String> = changes.iter().map(|it| it.arguments().join("|")).collect();
            assert_eq!(lines, expected, "step {number}");
        }
    }
}
