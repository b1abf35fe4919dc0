//! What the same script is told of real servers: keepalived's words for one that goes down or comes up.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::quorum;
use crate::kernel_planner::RealServerAvailability;
use crate::plan::ServiceKey;

impl RealServerAvailability {
    /// The words of a line in keepalived's `lvs_notify_fifo`.
    #[must_use]
    pub fn arguments(&self) -> [String; 4] {
        let Self { service, real_server, up } = self;
        let protocol = match service {
            ServiceKey::Address { protocol, .. } => protocol.name(),
            ServiceKey::Mark { .. } => "none",
        };
        let real_server = format!("[{}]:{protocol}:{}", real_server.ip(), real_server.port());
        let word = if *up { "UP" } else { "DOWN" };
        ["RS".to_owned(), real_server, quorum::service(service), word.to_owned()]
    }
}

/// Real servers that the script knows as down.
#[derive(Clone, Debug, Default)]
pub struct NotifiedRealServers(BTreeSet<(ServiceKey, SocketAddr)>);

impl NotifiedRealServers {
    /// What is to be told; losses first. Of those that are up at first nobody needs to hear, nor of those that are gone.
    pub fn news(&mut self, standings: Vec<RealServerAvailability>) -> Vec<RealServerAvailability> {
        let there: BTreeSet<(ServiceKey, SocketAddr)> =
            standings.iter().map(|it| (it.service, it.real_server)).collect();
        self.0.retain(|known| there.contains(known));
        let is_news =
            |it: &RealServerAvailability| it.up == self.0.contains(&(it.service, it.real_server));
        let mut news: Vec<RealServerAvailability> = standings.into_iter().filter(is_news).collect();
        news.sort_by_key(|it| it.up);
        news
    }

    /// From now on that counts as told.
    pub fn told(&mut self, standing: &RealServerAvailability) {
        let known = (standing.service, standing.real_server);
        match standing.up {
            true => self.0.remove(&known),
            false => self.0.insert(known),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Protocol;

    #[test]
    fn a_real_server_is_told_of_when_it_changes_and_losses_first() {
        let web = ServiceKey::Address {
            protocol: Protocol::Tcp,
            address: [192, 0, 2, 1].into(),
            port: 80,
        };
        let marked = ServiceKey::Mark { ipv6: false, mark: 8 };
        let is = |service, last, up| RealServerAvailability {
            service,
            real_server: ([10, 0, 0, last], 80).into(),
            up,
        };
        let mut told = NotifiedRealServers::default();
        let steps: [(&[RealServerAvailability], &[&str]); 5] = [
            (
                &[is(web, 3, true), is(web, 4, false)],
                &["RS|[10.0.0.4]:tcp:80|[192.0.2.1]:tcp:80|DOWN"],
            ),
            (&[is(web, 3, true), is(web, 4, false)], &[]),
            (
                &[is(web, 4, true), is(web, 3, false), is(marked, 3, false)],
                &[
                    "RS|[10.0.0.3]:tcp:80|[192.0.2.1]:tcp:80|DOWN",
                    "RS|[10.0.0.3]:none:80|FWM 8|DOWN",
                    "RS|[10.0.0.4]:tcp:80|[192.0.2.1]:tcp:80|UP",
                ],
            ),
            (&[], &[]),
            (&[is(web, 3, true)], &[]),
        ];
        for (number, (standings, expected)) in steps.into_iter().enumerate() {
            let news = told.news(standings.to_vec());
            news.iter().for_each(|it| told.told(it));
            let lines: Vec<String> = news.iter().map(|it| it.arguments().join("|")).collect();
            assert_eq!(lines, expected, "step {number}");
        }
    }
}
