//! What the same script is told of services: keepalived's words for a quorum that is lost or regained.

use std::collections::BTreeMap;

use crate::kernel_planner::Quorum;
use crate::plan::ServiceKey;

impl Quorum {
    /// The words of a line in keepalived's `lvs_notify_fifo`.
    #[must_use]
    pub fn arguments(&self) -> [String; 3] {
        let word = if self.up { "UP" } else { "DOWN" };
        ["VS".to_owned(), service(&self.service), word.to_owned()]
    }
}

/// keepalived's name for a service.
pub(super) fn service(key: &ServiceKey) -> String {
    match key {
        ServiceKey::Address { protocol, address, port } => {
            format!("[{address}]:{}:{port}", protocol.name())
        }
        ServiceKey::Mark { mark, .. } => format!("FWM {mark}"),
    }
}

/// What the script knows.
#[derive(Clone, Debug, Default)]
pub struct NotifiedQuorums(BTreeMap<ServiceKey, bool>);

impl NotifiedQuorums {
    /// The next thing to tell, which from then on counts as told: losses first, and of a service that is no more that it is down.
    pub fn next(&mut self, quorums: &[Quorum]) -> Option<Quorum> {
        let now: BTreeMap<ServiceKey, bool> =
            quorums.iter().map(|quorum| (quorum.service, quorum.up)).collect();
        self.0.retain(|service, up| *up || now.contains_key(service));
        let gone = self.0.keys().find(|service| !now.contains_key(service)).copied();
        if let Some(service) = gone {
            self.0.remove(&service);
            return Some(Quorum { service, up: false });
        }
        let news = quorums.iter().filter(|new| self.0.get(&new.service) != Some(&new.up));
        let next = *news.min_by_key(|new| new.up)?;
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
    fn each_quorum_is_told_in_keepaliveds_words_once_and_losses_first() {
        let of = |address: &str, port| {
            let address: IpAddr = address.parse().unwrap();
            ServiceKey::Address { protocol: Protocol::Tcp, address, port }
        };
        let web = of("192.0.2.1", 80);
        let mail = of("2001:db8::1", 25);
        let marked = ServiceKey::Mark { ipv6: false, mark: 8 };
        let is = |service, up| Quorum { service, up };
        let mut told = NotifiedQuorums::default();
        let steps: [(&[Quorum], &[&str]); 5] = [
            (
                &[is(web, true), is(mail, false), is(marked, true)],
                &["VS|[2001:db8::1]:tcp:25|DOWN", "VS|[192.0.2.1]:tcp:80|UP", "VS|FWM 8|UP"],
            ),
            (&[is(web, true), is(mail, false), is(marked, true)], &[]),
            (
                &[is(mail, true), is(web, false), is(marked, true)],
                &["VS|[192.0.2.1]:tcp:80|DOWN", "VS|[2001:db8::1]:tcp:25|UP"],
            ),
            // Of one that was down nobody needs to hear that it is gone.
            (&[is(marked, true)], &["VS|[2001:db8::1]:tcp:25|DOWN"]),
            (&[is(marked, true), is(web, true)], &["VS|[192.0.2.1]:tcp:80|UP"]),
        ];
        for (number, (quorums, expected)) in steps.into_iter().enumerate() {
            let lines = std::iter::from_fn(|| told.next(quorums));
            let lines: Vec<String> = lines.map(|quorum| quorum.arguments().join("|")).collect();
            assert_eq!(lines, expected, "step {number}");
        }
    }
}
