//! `events --service` and `--pool`.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use lvsmesh_core::events::Kind;
use lvsmesh_core::model::SetName;
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;

use crate::client::Client;
use crate::command::changes::get::fetch_latest_revision;
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};

#[derive(Debug, clap::Args)]
#[group(multiple = false)]
pub(super) struct Subject {
    /// Only the events of this service, its pools, their real servers, and its VIPs.
    #[arg(long, value_name = "NAME", add = Names::Services)]
    service: Option<String>,
    /// Only the events of this pool and its real servers.
    #[arg(long, value_name = "NAME", add = Names::Pools)]
    pool: Option<String>,
}

impl Subject {
    pub(super) const fn is_set(&self) -> bool {
        self.service.is_some() || self.pool.is_some()
    }
}

/// Selects events. The default accepts all.
#[derive(Debug, Default)]
pub(super) struct EventFilter {
    is_limited: bool,
    service: Option<String>,
    /// The service's VIP group, and the failover set of that unless it is routed.
    group: Option<(String, Option<SetName>)>,
    pools: BTreeSet<String>,
    /// The real servers that those pools have, or had according to the events so far. A drain names no pool.
    servers: BTreeSet<SocketAddr>,
    /// The nodes of the current real servers.
    nodes: BTreeSet<String>,
}

impl EventFilter {
    /// Fails if neither the document nor the retained `events` have the subject.
    pub(super) async fn new(
        client: &Client,
        subject: &Subject,
        events: &[v1::Event],
    ) -> Result<Self, Failure> {
        let Some(name) = subject.service.as_ref().or(subject.pool.as_ref()) else {
            return Ok(Self::default());
        };
        let document = fetch_latest_revision(client).await?.document;
        let mut filter =
            Self { is_limited: true, service: subject.service.clone(), ..Self::default() };
        filter.pools.extend(subject.pool.clone());
        let service =
            document.services.iter().find(|it| Some(&it.name) == subject.service.as_ref());
        if let Some(service) = service {
            filter.pools.extend(document.tiers(service).map(|pool| pool.name.clone()));
            filter.group = document.vip(&service.vip).map(|group| {
                (group.name.clone(), (!group.is_routed()).then(|| group.failover_set.clone()))
            });
        }
        let (kind, is_known) = match subject.service {
            Some(_) => {
                ("service", service.is_some() || events.iter().any(|it| it.service == *name))
            }
            None => {
                ("pool", document.pool(name).is_some() || events.iter().any(|it| it.pool == *name))
            }
        };
        if !is_known {
            return Err(Failure::new(Exit::NotFound, format!("{kind} `{name}` not found"))
                .with_hint(format!("`lvsctl {kind} list` lists them")));
        }

        let request = v1::StatusRequest { pool_servers: true, ..Default::default() };
        let status = client.call(request, ControlClient::status).await?;
        let pools = status.pools.iter().filter(|pool| filter.pools.contains(&pool.name));
        let servers = pools.flat_map(|pool| &pool.servers);
        filter.servers = servers.filter_map(|server| server.address.parse().ok()).collect();
        let nodes = status.nodes.into_iter();
        let nodes = nodes.filter(|node| node.addresses.iter().any(|it| filter.has_server(it)));
        filter.nodes = nodes.map(|node| node.name).collect();
        events.iter().for_each(|event| filter.learn_servers(event));
        Ok(filter)
    }

    pub(super) fn accepts(&mut self, event: &v1::Event) -> bool {
        if !self.is_limited {
            return true;
        }
        self.learn_servers(event);
        if let Some(service) = self.service.as_ref().filter(|_| !event.service.is_empty()) {
            return event.service == *service;
        }
        if !event.pool.is_empty() {
            return self.pools.contains(&event.pool);
        }
        if !event.real_server.is_empty() {
            return self.has_server(&event.real_server);
        }
        let is_of_kind = |kinds: &[Kind]| kinds.iter().any(|kind| kind.name() == event.kind);
        if is_of_kind(&[Kind::VipsMoved, Kind::VipsLost]) {
            let set = self.group.as_ref().and_then(|(_, set)| set.as_ref());
            return set == Some(&SetName::new(&event.failover_set));
        }
        let names_group = |(group, _): &(String, _)| event.target.split(", ").any(|it| it == group);
        self.nodes.contains(&event.node) || self.group.as_ref().is_some_and(names_group)
    }

    fn learn_servers(&mut self, event: &v1::Event) {
        if !self.pools.contains(&event.pool) {
            return;
        }
        self.servers.extend(event.real_server.parse::<SocketAddr>());
        if event.kind == Kind::ServersChanged.name() {
            let words = event.reason.split([' ', ',', ';']);
            self.servers.extend(words.filter_map(|word| word.parse::<SocketAddr>().ok()));
        }
    }

    /// Whether `ADDRESS` or `ADDRESS:PORT` is one of the real servers.
    fn has_server(&self, target: &str) -> bool {
        let has_address = |address: IpAddr| {
            let ports = SocketAddr::new(address, 0)..=SocketAddr::new(address, u16::MAX);
            self.servers.range(ports).next().is_some()
        };
        target.parse().is_ok_and(has_address)
            || target.parse().is_ok_and(|server: SocketAddr| self.servers.contains(&server))
    }
}
