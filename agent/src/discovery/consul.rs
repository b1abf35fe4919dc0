//! Real servers from the catalogue of a Consul: the instances of a service, and whether they pass their checks there.
//!
//! Consul answers a question that names the last answer's index when something has changed, so that nothing is asked in vain.

use std::fmt::Write as _;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use lvsmesh_core::discovery::Targets;
use lvsmesh_core::model::{ConsulSource, RealServer};
use serde::Deserialize;
use tokio::time::sleep;

use super::source::Source;
use crate::external_clients::consul as wire;
use crate::external_clients::http_exchange::encoded;
use crate::external_clients::secret_files::Secrets;

/// An answer that is not there by then is taken for a failure.
const PATIENCE: Duration = Duration::from_secs(10);

/// Consul answers after so long although nothing has changed, or up to a sixteenth later.
const WAIT: Duration = Duration::from_secs(60);

/// After a failure, and at the least between two questions.
const REST: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(200);

/// A service that is asked for again and again.
#[derive(Debug)]
pub(super) struct Consul {
    source: ConsulSource,
    api: wire::Consul,
    /// That of the last answer; `None` if there is none.
    index: Option<u64>,
    /// What came unasked for, and was not passed on yet.
    news: Option<Targets>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Instance {
    node: Node,
    service: Service,
    #[serde(default)]
    checks: Vec<Check>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Node {
    address: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Service {
    #[serde(rename = "ID")]
    id: String,
    /// Empty: that of the node.
    #[serde(default)]
    address: String,
    port: i64,
    weights: Option<Weights>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Weights {
    passing: i64,
    warning: i64,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Check {
    status: String,
}

impl Consul {
    pub(super) fn new(source: &ConsulSource, secrets: &Secrets) -> Self {
        let ConsulSource { url, token_file, verify, tls, .. } = source;
        let api = wire::Consul::new(url, token_file.as_deref(), (tls, *verify), secrets);
        Self { source: source.clone(), api, index: None, news: None }
    }

    /// Asks for all instances. `after`: for an answer that is newer than that one, for which Consul takes its time.
    async fn ask(&self, after: Option<u64>) -> Result<(Option<u64>, Targets), String> {
        let ConsulSource { service, datacenter, tags, .. } = &self.source;
        let mut asked = format!("/v1/health/service/{}?", encoded(service));
        // Writing to a String cannot fail.
        for tag in tags {
            let _ = write!(asked, "tag={}&", encoded(tag));
        }
        if let Some(datacenter) = datacenter {
            let _ = write!(asked, "dc={}&", encoded(datacenter));
        }
        let mut patience = PATIENCE;
        if let Some(index) = after {
            let _ = write!(asked, "index={index}&wait={}s", WAIT.as_secs());
            patience += WAIT + WAIT / 16;
        }
        let failed = |reason: String| self.api.failed(&reason);
        let answer = self.api.ask(asked.trim_end_matches(['?', '&']), None, patience).await?;
        let index = answer.headers.get("x-consul-index");
        let index = index.and_then(|index| index.to_str().ok()?.parse().ok());
        let page = answer.page().map_err(|error| failed(error.into()))?;
        let instances: Vec<Instance> = serde_json::from_slice(&page)
            .map_err(|error| failed(format!("invalid response from Consul: {error}")))?;
        let found = targets(&instances);
        match found.ignored.first() {
            Some(why) if found.real_servers.is_empty() => Err(failed(why.clone())),
            Some(_) | None => Ok((index, found)),
        }
    }
}

impl Source for Consul {
    async fn due(&mut self) {
        sleep(if self.index.is_some() { PAUSE } else { REST }).await;
        while let Some(known) = self.index {
            match self.ask(Some(known)).await {
                Ok((index, _)) if index == Some(known) => {}
                Ok((index, found)) => {
                    // One that goes backwards is that of a Consul that began anew (its documentation, "Blocking Queries").
                    self.index = index.filter(|&index| index >= known);
                    self.news = Some(found);
                    return;
                }
                // The next snapshot says why.
                Err(_) => self.index = None,
            }
        }
    }

    async fn snapshot(&mut self) -> Result<Targets, String> {
        if let Some(news) = self.news.take() {
            return Ok(news);
        }
        let answer = self.ask(None).await;
        self.index = answer.as_ref().ok().and_then(|(index, _)| *index).filter(|&index| index > 0);
        answer.map(|(_, found)| found)
    }
}

/// Instances that can be real servers, weighted as Consul's own DNS weights them: one that warns has another weight, one that fails is down.
fn targets(instances: &[Instance]) -> Targets {
    let mut targets = Targets::default();
    for Instance { node, service, checks } in instances {
        let Service { id, address, port, weights } = service;
        let is = |status: &str| checks.iter().any(|check| check.status == status);
        let warns = is("warning");
        let fails =
            checks.iter().any(|check| check.status != "passing" && check.status != "warning");
        let address = if address.is_empty() { &node.address } else { address };
        let at =
            address.parse::<IpAddr>().ok().zip(u16::try_from(*port).ok().filter(|&port| port > 0));
        let Some((address, port)) = at else {
            targets.ignored.push(format!("instance {id}: invalid address {address}:{port}"));
            continue;
        };
        let weight = weights.as_ref().map_or(1, |it| if warns { it.warning } else { it.passing });
        let weight = u32::try_from(weight.clamp(0, 65_535)).unwrap_or_default();
        let at = SocketAddr::new(address, port);
        targets.unhealthy.extend(fails.then_some(at));
        targets.real_servers.push(RealServer::new(at.ip(), at.port(), weight));
    }
    targets
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instances_weigh_what_consuls_own_dns_says() {
        let instance = |id: &str, address: &str, port: i64, status: &str| {
            serde_json::json!({
                "Node": { "Address": "10.0.0.9" },
                "Service": { "ID": id, "Address": address, "Port": port, "Weights": { "Passing": 5, "Warning": 2 } },
                "Checks": [{ "Status": "passing" }, { "Status": status }],
            })
        };
        let said = serde_json::json!([
            instance("a", "10.0.0.1", 80, "passing"),
            instance("b", "10.0.0.2", 80, "warning"),
            instance("c", "10.0.0.3", 80, "critical"),
            instance("d", "", 81, "passing"),
            instance("e", "web.example", 80, "passing"),
            instance("f", "10.0.0.4", 0, "passing"),
            { "Node": { "Address": "10.0.0.8" }, "Service": { "ID": "g", "Port": 80 } },
        ]);
        let found = targets(&serde_json::from_value::<Vec<Instance>>(said).unwrap());
        assert_eq!(found.unhealthy, ["10.0.0.3:80".parse().unwrap()].into());
        let shown =
            found.real_servers.iter().map(|it| format!("{} {}", it.socket_addr(), it.weight));
        assert_eq!(
            shown.collect::<Vec<_>>(),
            ["10.0.0.1:80 5", "10.0.0.2:80 2", "10.0.0.3:80 5", "10.0.0.9:81 5", "10.0.0.8:80 1"]
        );
        assert_eq!(
            found.ignored,
            [
                "instance e: invalid address web.example:80",
                "instance f: invalid address 10.0.0.4:0"
            ]
        );
    }
}
