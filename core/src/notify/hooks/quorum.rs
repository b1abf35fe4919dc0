//! Computes the notify calls for services that lose or regain their quorum, with keepalived's arguments.

use std::collections::{BTreeMap, BTreeSet};

use crate::kernel_diff::ServiceKey;
use crate::kernel_target::Quorum;

impl Quorum {
    /// Returns the fields of the corresponding line in keepalived's `lvs_notify_fifo`.
    #[must_use]
    pub fn arguments(&self) -> [String; 3] {
        let state = if self.up { "UP" } else { "DOWN" };
        ["VS".to_owned(), self.service.keepalived_name(), state.to_owned()]
    }
}

/// The last notified quorum state of each service.
#[derive(Clone, Debug, Default)]
pub struct NotifiedQuorums(BTreeMap<ServiceKey, bool>);

impl NotifiedQuorums {
    /// Like [`Self::next`], but forgets the `muted` services, so that their state is reported when that ends.
    pub fn next_except(
        &mut self,
        mut quorums: Vec<Quorum>,
        muted: &BTreeSet<ServiceKey>,
    ) -> Option<Quorum> {
        self.0.retain(|service, _| !muted.contains(service));
        quorums.retain(|quorum| !muted.contains(&quorum.service));
        self.next(&quorums)
    }

    /// Returns the next quorum change and marks it as sent. DOWN comes before UP. A removed service is reported as
    /// down.
    pub fn next(&mut self, quorums: &[Quorum]) -> Option<Quorum> {
        let current: BTreeMap<ServiceKey, bool> =
            quorums.iter().map(|quorum| (quorum.service, quorum.up)).collect();
        self.0.retain(|service, up| *up || current.contains_key(service));
        let removed = self.0.keys().find(|service| !current.contains_key(service)).copied();
        if let Some(service) = removed {
            self.0.remove(&service);
            return Some(Quorum { service, up: false });
        }
        let changes = quorums.iter().filter(|new| self.0.get(&new.service) != Some(&new.up));
        let next = *changes.min_by_key(|new| new.up)?;
        self.0.insert(next.service, next.up);
        Some(next)
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;
    use crate::model::Protocol;

    #[test]
    fn each_quorum_change_is_notified_once_with_down_before_up() {
        let tcp_service = |address: &str, port| {
            let address: IpAddr = address.parse().unwrap();
            ServiceKey::Address { protocol: Protocol::Tcp, address, port }
        };
        let web = tcp_service("192.0.2.1", 80);
        let mail = tcp_service("2001:db8::1", 25);
        let marked = ServiceKey::Mark { ipv6: false, mark: 8 };
        let quorum_of = |service, up| Quorum { service, up };
        let mut notified = NotifiedQuorums::default();
        let steps: [(&[Quorum], &[&str]); 5] = [
            (
                &[quorum_of(web, true), quorum_of(mail, false), quorum_of(marked, true)],
                &["VS|[2001:db8::1]:tcp:25|DOWN", "VS|[192.0.2.1]:tcp:80|UP", "VS|FWM 8|UP"],
            ),
            (&[quorum_of(web, true), quorum_of(mail, false), quorum_of(marked, true)], &[]),
            (
                &[quorum_of(mail, true), quorum_of(web, false), quorum_of(marked, true)],
                &["VS|[192.0.2.1]:tcp:80|DOWN", "VS|[2001:db8::1]:tcp:25|UP"],
            ),
            // Removing a service that is already down causes no notification.
            (&[quorum_of(marked, true)], &["VS|[2001:db8::1]:tcp:25|DOWN"]),
            (&[quorum_of(marked, true), quorum_of(web, true)], &["VS|[192.0.2.1]:tcp:80|UP"]),
        ];
        for (number, (quorums, expected)) in steps.into_iter().enumerate() {
            let lines = std::iter::from_fn(|| notified.next(quorums));
            let lines: Vec<String> = lines.map(|quorum| quorum.arguments().join("|")).collect();
            assert_eq!(lines, expected, "step {number}");
        }
    }
}
