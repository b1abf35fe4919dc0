//! `lvsctl realserver`.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::time::Duration;

use lvsmesh_core::model::text::is_name;
use lvsmesh_core::model::{Document, PoolSource, RealServer, ServicePorts};
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;

use super::edit_object_fields::submit_edit;
use crate::client::Client;
use crate::command::changes::submit_revision::ChangeOptions;
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::Outcome;

const EXAMPLES: &str = "\
Examples:
  lvsctl realserver add 192.168.3.4 --pool web
  lvsctl realserver set 192.168.3.3 --weight 0             no new connections
  lvsctl realserver set 192.168.3.3:80 --weight 3 --pool web
  lvsctl realserver remove 192.168.3.3 --drain 10m         and wait until its connections have ended";

/// Add, change or remove one real server.
#[derive(Debug, clap::Subcommand)]
#[command(after_help = EXAMPLES)]
pub(crate) enum Realserver {
    /// Add a real server to a pool.
    Add(Add),
    /// Change a real server's weight; 0 gets no new connections.
    #[command(after_help = EXAMPLES)]
    Set(Set),
    /// Remove a real server from its pools. With `--drain 0`, also cuts one that is already removed and still drains.
    Remove(Remove),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Add {
    /// A node's name, ADDRESS or ADDRESS:PORT. The default port is that of the pool's first real server, or else the
    /// service's.
    #[arg(value_name = "REAL SERVER", add = Names::Nodes)]
    which: RealServerRef,

    /// The pool.
    #[arg(long, value_name = "NAME", add = Names::Pools)]
    pool: String,

    /// The weight.
    #[arg(short, long, value_name = "N", default_value_t = 1)]
    weight: u32,

    #[command(flatten)]
    change_options: ChangeOptions,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Set {
    #[command(flatten)]
    selector: RealServerSelector,

    /// The weight.
    #[arg(short, long, value_name = "N")]
    weight: u32,

    #[command(flatten)]
    change_options: ChangeOptions,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Remove {
    #[command(flatten)]
    selector: RealServerSelector,

    #[command(flatten)]
    change_options: ChangeOptions,
}

/// Selects real servers that are listed in the document.
#[derive(Clone, Debug, clap::Args)]
struct RealServerSelector {
    /// A node's name or ADDRESS, for all its ports, or ADDRESS:PORT.
    #[arg(value_name = "REAL SERVER", add = Names::RealServers)]
    which: RealServerRef,

    /// Only in this pool. Default: all pools that list it.
    #[arg(long, value_name = "NAME", add = Names::Pools)]
    pool: Option<String>,
}

/// A real server argument: an address, an address with a port, or a node name.
#[derive(Clone, Debug, PartialEq, Eq)]
enum RealServerRef {
    Address(IpAddr),
    AddressAndPort(SocketAddr),
    Node(String),
}

impl FromStr for RealServerRef {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Ok(address) = text.parse::<IpAddr>() {
            return Ok(Self::Address(address));
        }
        match text.parse() {
            Ok(socket_addr) => Ok(Self::AddressAndPort(socket_addr)),
            Err(_) if is_name(text) => Ok(Self::Node(text.to_owned())),
            Err(_) => Err(
                "expected a node's name, ADDRESS or ADDRESS:PORT, such as 192.168.3.3:80 or [fd00::3]:80",
            ),
        }
    }
}

impl RealServerRef {
    /// Returns the IP addresses that the argument stands for.
    async fn addresses(&self, options: &Options) -> Result<Vec<IpAddr>, Failure> {
        match self {
            Self::Address(address) => Ok(vec![*address]),
            Self::AddressAndPort(socket_addr) => Ok(vec![socket_addr.ip()]),
            Self::Node(name) => fetch_node_addresses(&options.client()?, name).await,
        }
    }
}

impl fmt::Display for RealServerRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => address.fmt(f),
            Self::AddressAndPort(socket_addr) => socket_addr.fmt(f),
            Self::Node(name) => name.fmt(f),
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum RealServerChange {
    SetWeight(u32),
    Remove,
}

impl Realserver {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        match self {
            Self::Add(Add { which: target, pool, weight, change_options }) => {
                let description = format!("add {target} to pool {pool}");
                change_options.validate()?;
                let addresses = target.addresses(options).await?;
                submit_edit(options, change_options, &description, |document, _| {
                    add_real_server(document, &target, &addresses, &pool, weight)
                })
                .await
            }
            Self::Set(Set { selector, weight, change_options }) => {
                let description = format!("weight of {} to {weight}", selector.which);
                change_options.validate()?;
                let addresses = selector.which.addresses(options).await?;
                submit_edit(options, change_options, &description, |document, _| {
                    let change = RealServerChange::SetWeight(weight);
                    selector.edit_document(document, &addresses, change)
                })
                .await
            }
            Self::Remove(Remove { selector, change_options }) => {
                selector.submit_removal(options, change_options).await
            }
        }
    }
}

async fn fetch_node_addresses(client: &Client, name: &str) -> Result<Vec<IpAddr>, Failure> {
    let status = client.fetch_status().await?;
    let node = status.nodes.iter().find(|node| node.name == name).ok_or_else(|| {
        Failure::new(Exit::NotFound, format!("node `{name}` not found"))
            .with_hint("`lvsctl node list` lists the nodes")
    })?;
    Ok(node.addresses.iter().filter_map(|address| address.parse().ok()).collect())
}

/// Adds `target`, which stands for `addresses`, once for each IP version that the pool uses.
fn add_real_server(
    document: &Document,
    target: &RealServerRef,
    addresses: &[IpAddr],
    pool: &str,
    weight: u32,
) -> Result<Document, Failure> {
    let mut changed = document.clone();
    let Some(target_pool) = changed.pools.iter_mut().find(|one| one.name == pool) else {
        return Err(Failure::new(Exit::NotFound, format!("pool `{pool}` not found")));
    };
    let PoolSource::Listed(listed) = &mut target_pool.source else {
        let message = format!("the real servers of {pool} come from service discovery");
        return Err(Failure::failed(message).with_hint("add it in the discovery source"));
    };
    let port = match (target, listed.first()) {
        (RealServerRef::AddressAndPort(socket_addr), _) => socket_addr.port(),
        (RealServerRef::Address(_) | RealServerRef::Node(_), Some(first)) => first.port,
        (RealServerRef::Address(_) | RealServerRef::Node(_), None) => {
            ServicePorts::new(document).default_port(pool)
        }
    };
    let mut new = usable_addresses(document, pool, listed, addresses);
    for server in listed.iter().filter(|it| it.port == port && addresses.contains(&it.address)) {
        new.retain(|address| address.is_ipv6() != server.address.is_ipv6());
    }
    if new.is_empty() {
        let message = format!("pool `{pool}` already lists {target}");
        return Err(
            Failure::failed(message).with_hint("change its weight with `lvsctl realserver set`")
        );
    }
    if ip_versions(new.iter().copied()).len() < new.len() {
        let new: Vec<String> = new.iter().map(ToString::to_string).collect();
        let message = format!("node `{target}` has several addresses: {}", new.join(", "));
        return Err(Failure::usage(message).with_hint("name the address to add"));
    }
    listed.extend(new.into_iter().map(|address| RealServer::new(address, port, weight)));
    Ok(changed)
}

/// Returns the `addresses` that have an IP version of the pool's real servers, or of its VIPs if it has none. Returns
/// all if none has, because a tunnel can carry the other version.
fn usable_addresses(
    document: &Document,
    pool: &str,
    listed: &[RealServer],
    addresses: &[IpAddr],
) -> Vec<IpAddr> {
    let versions = if listed.is_empty() {
        let services = document.services.iter().filter(|it| it.pool == pool);
        ip_versions(services.filter_map(|it| Some(it.served(document.vip(&it.vip)?))).flatten())
    } else {
        ip_versions(listed.iter().map(|it| it.address))
    };
    let usable: Vec<IpAddr> =
        addresses.iter().copied().filter(|it| versions.contains(&it.is_ipv6())).collect();
    if usable.is_empty() { addresses.to_vec() } else { usable }
}

/// Returns the IP versions of `addresses`, as whether they are IPv6.
fn ip_versions(addresses: impl Iterator<Item = IpAddr>) -> BTreeSet<bool> {
    addresses.map(|address| address.is_ipv6()).collect()
}

impl RealServerSelector {
    /// Removes the selected real servers from the document. With `--drain 0`, also ends the drains of those that are
    /// already removed.
    async fn submit_removal(
        &self,
        options: &Options,
        mut change_options: ChangeOptions,
    ) -> Result<Outcome, Failure> {
        change_options.validate()?;
        change_options.names_removal = true;
        let addresses = self.which.addresses(options).await?;
        if change_options.drain == Some(Duration::ZERO) {
            change_options.cut = self.fetch_draining(options, &addresses).await?;
        }
        let cuts = !change_options.cut.is_empty();
        let edit = |document: &Document, _| {
            let edited = self.edit_document(document, &addresses, RealServerChange::Remove);
            edited.or_else(|not_listed| if cuts { Ok(document.clone()) } else { Err(not_listed) })
        };
        let description = format!("remove {}", self.which);
        match submit_edit(options, change_options, &description, edit).await {
            Err(failure)
                if failure.exit_code == Exit::NotFound
                    && self.fetch_draining(options, &addresses).await.is_ok_and(|it| !it.is_empty()) =>
            {
                Err(failure.with_hint(
                    "it is already removed, and still drains; add `--drain 0` to cut its connections",
                ))
            }
            result => result,
        }
    }

    /// Returns the selected real servers that drain after their removal from a list.
    async fn fetch_draining(
        &self,
        options: &Options,
        addresses: &[IpAddr],
    ) -> Result<Vec<v1::RemovedServers>, Failure> {
        let request = v1::StatusRequest { pool_servers: true, ..Default::default() };
        let status = options.client()?.call(request, ControlClient::status).await?;
        let is_selected = |server: &v1::PoolServer| {
            server.state == "draining"
                && server.address.parse().is_ok_and(|it| self.selects(it, addresses))
        };
        let mut draining = Vec::new();
        for pool in status.pools {
            let servers = pool.servers.into_iter().filter(is_selected);
            let real_servers: Vec<String> = servers.map(|server| server.address).collect();
            if pool.source == "listed" && self.selects_pool(&pool.name) && !real_servers.is_empty()
            {
                draining.push(v1::RemovedServers { pool: pool.name, real_servers, drain_ms: 0 });
            }
        }
        Ok(draining)
    }

    fn selects_pool(&self, pool: &str) -> bool {
        self.pool.as_ref().is_none_or(|name| name == pool)
    }

    /// `addresses` are those that the argument stands for.
    fn selects(&self, server: SocketAddr, addresses: &[IpAddr]) -> bool {
        match &self.which {
            RealServerRef::Address(address) => server.ip() == *address,
            RealServerRef::AddressAndPort(socket_addr) => server == *socket_addr,
            RealServerRef::Node(_) => addresses.contains(&server.ip()),
        }
    }

    /// Returns a copy of `document` with the selected real servers changed or removed. `addresses` are those that the
    /// argument stands for.
    fn edit_document(
        &self,
        document: &Document,
        addresses: &[IpAddr],
        change: RealServerChange,
    ) -> Result<Document, Failure> {
        let is_selected = |server: &RealServer| self.selects(server.socket_addr(), addresses);
        let mut document = document.clone();
        let (mut found, mut discovered) = (false, Vec::new());
        for pool in &mut document.pools {
            if !self.selects_pool(&pool.name) {
                continue;
            }
            match &mut pool.source {
                PoolSource::Discovery(_) => discovered.push(pool.name.clone()),
                PoolSource::Listed(listed) => {
                    found |= listed.iter().any(is_selected);
                    match change {
                        RealServerChange::SetWeight(weight) => listed
                            .iter_mut()
                            .filter(|real_server| is_selected(real_server))
                            .for_each(|real_server| real_server.weight = weight),
                        RealServerChange::Remove => {
                            listed.retain(|real_server| !is_selected(real_server));
                        }
                    }
                }
            }
        }
        if found {
            return Ok(document);
        }
        let target = &self.which;
        let message = match &self.pool {
            None => format!("no pool lists {target}"),
            Some(pool) if document.pool(pool).is_none() => format!("pool `{pool}` not found"),
            Some(pool) => format!("pool `{pool}` does not list {target}"),
        };
        let failure = Failure::new(Exit::NotFound, message);
        Err(match discovered.as_slice() {
            [] => failure.with_hint("`lvsctl status` shows the real servers"),
            names => failure.with_hint(format!(
                "the real servers of {} come from service discovery: change them in the source",
                names.join(", ")
            )),
        })
    }
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::model::{Pool, Service, Vip};

    use super::*;

    fn sample_document() -> Document {
        let real = |last, port| RealServer::new([192, 0, 2, last].into(), port, 1);
        Document {
            pools: vec![
                Pool::new("web", vec![real(3, 80), real(3, 81), real(4, 80)]),
                Pool::new("mail", vec![real(3, 80)]),
            ],
            ..Document::default()
        }
    }

    fn weights_by_pool(document: &Document) -> Vec<Vec<u32>> {
        let listed = document.pools.iter().map(|pool| match &pool.source {
            PoolSource::Listed(all) => all.iter().map(|one| one.weight).collect(),
            PoolSource::Discovery(_) => vec![],
        });
        listed.collect()
    }

    #[test]
    fn selected_real_servers_are_reweighted_or_removed() {
        let edit = |which: &str, pool: Option<&str>, change| {
            let (which, pool) = (which.parse().unwrap(), pool.map(ToOwned::to_owned));
            let addresses = [[192, 0, 2, 4].into()];
            let document = RealServerSelector { which, pool }.edit_document(
                &sample_document(),
                &addresses,
                change,
            );
            document.map(|document| weights_by_pool(&document)).map_err(|failure| failure.message)
        };
        let set = |which: &str, pool| edit(which, pool, RealServerChange::SetWeight(0));
        assert_eq!(set("192.0.2.3", None), Ok(vec![vec![0, 0, 1], vec![0]]));
        assert_eq!(set("192.0.2.3:80", Some("web")), Ok(vec![vec![0, 1, 1], vec![1]]));
        assert_eq!(set("192.0.2.9", None), Err("no pool lists 192.0.2.9".into()));
        assert_eq!(set("192.0.2.3", Some("wbe")), Err("pool `wbe` not found".into()));
        assert_eq!(set("web-1", None), Ok(vec![vec![1, 1, 0], vec![1]]), "it is 192.0.2.4");
        let remove = |which: &str, pool| edit(which, pool, RealServerChange::Remove);
        assert_eq!(remove("192.0.2.3", None), Ok(vec![vec![1], vec![]]));
        assert_eq!(remove("192.0.2.3:81", Some("web")), Ok(vec![vec![1, 1], vec![1]]));
        assert!("192.0.2".parse::<RealServerRef>().is_err());
        assert_eq!(
            "[2001:db8::3]:80".parse::<RealServerRef>().unwrap().to_string(),
            "[2001:db8::3]:80"
        );
    }

    /// Adds `which`, which stands for `addresses`, and returns the pool's real servers.
    fn added(
        document: &Document,
        which: &str,
        addresses: &str,
        pool: &str,
    ) -> Result<String, String> {
        let addresses: Vec<IpAddr> = addresses.split(' ').map(|it| it.parse().unwrap()).collect();
        let document = add_real_server(document, &which.parse()?, &addresses, pool, 3)
            .map_err(|failure| failure.message)?;
        let Some(PoolSource::Listed(listed)) = document.pool(pool).map(|it| &it.source) else {
            return Err("not listed".to_owned());
        };
        let servers: Vec<_> =
            listed.iter().map(|it| format!("{}*{}", it.socket_addr(), it.weight)).collect();
        Ok(servers.join(" "))
    }

    #[test]
    fn duplicate_or_invalid_real_server_is_not_added() {
        let added = |which, address, pool| added(&sample_document(), which, address, pool);
        assert_eq!(
            added("192.0.2.4:80", "192.0.2.4", "mail").unwrap(),
            "192.0.2.3:80*1 192.0.2.4:80*3"
        );
        let duplicate = added("192.0.2.3:80", "192.0.2.3", "mail").unwrap_err();
        assert_eq!(duplicate, "pool `mail` already lists 192.0.2.3:80");
        assert_eq!(
            added("192.0.2.4:80", "192.0.2.4", "mial").unwrap_err(),
            "pool `mial` not found"
        );
    }

    #[test]
    fn node_is_added_with_its_one_address_of_each_ip_version_of_the_pool() {
        let added_node = |addresses| added(&sample_document(), "web-1", addresses, "mail");
        assert_eq!(added_node("2001:db8::4 192.0.2.4").unwrap(), "192.0.2.3:80*1 192.0.2.4:80*3");
        assert_eq!(
            added_node("10.0.0.3 192.0.2.3").unwrap_err(),
            "pool `mail` already lists web-1"
        );
        let several = "node `web-1` has several addresses: 10.0.0.4, 192.0.2.4";
        assert_eq!(added_node("10.0.0.4 192.0.2.4").unwrap_err(), several);

        let vips = ["192.0.2.100", "2001:db8::100"].map(|it| it.parse().unwrap());
        let mut empty = Document {
            vips: vec![Vip::new("web", "eth0", 51, vips.to_vec())],
            pools: vec![Pool::new("web", Vec::new())],
            services: vec![Service::new("http", "web", 80, "web")],
            ..Document::default()
        };
        let both = added(&empty, "web-1", "192.0.2.4 2001:db8::4", "web");
        assert_eq!(both.unwrap(), "192.0.2.4:80*3 [2001:db8::4]:80*3");
        empty.services.push(Service::new("https", "web", 443, "web"));
        assert_eq!(added(&empty, "192.0.2.4", "192.0.2.4", "web").unwrap(), "192.0.2.4:0*3");
    }
}
