//! The kernel's IPVS table, over the generic netlink family `IPVS`.

mod codec;
mod config;
mod connections;
mod consistent_dump;
pub mod copy_sockets;
mod socket;
mod statistics;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use codec::{Attributes, Malformed};
pub use connections::{Connection, Connections};
use consistent_dump::dump_consistently;
pub use lvsmesh_core::kernel_diff::ipvs_settings::Timeouts;
use lvsmesh_core::kernel_diff::{
    Action, Counters, GlobalsAction, ServiceKey, ServiceSpec, Table, TableAction, VirtualService,
};
pub use lvsmesh_core::kernel_diff::{SyncDaemon, SyncRole};
use nix::errno::Errno;
use socket::{Failure, MAX_BATCH_LEN, MAX_DUMP_ATTEMPTS, Request, Socket};
pub use statistics::Statistics;

use crate::TIMEOUT;
use crate::error::{KernelError, ServiceLabel, describe_action};
use crate::genl::Family;

/// `IPVS_GENL_VERSION`, <linux/ip_vs.h>.
const VERSION: u8 = 1;

const LIST: &str = "list";

/// `IPVS_CMD_*`, <linux/ip_vs.h>.
#[derive(Clone, Copy)]
enum Command {
    NewService = 1,
    SetService = 2,
    DelService = 3,
    GetService = 4,
    NewDest = 5,
    SetDest = 6,
    DelDest = 7,
    GetDest = 8,
    NewDaemon = 9,
    DelDaemon = 10,
    GetDaemon = 11,
    SetConfig = 12,
    GetConfig = 13,
    GetInfo = 15,
    Zero = 16,
}

/// Global information about the kernel's IPVS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Info {
    /// Version of IPVS itself: major, minor, patch. 1.2.1 since 2005.
    pub version: (u8, u8, u8),
    /// Number of buckets in the connection table.
    pub connection_table_size: u32,
}

/// The IPVS table with its counters and statistics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// Services and destinations.
    pub table: Table,
    /// Counters of each destination. They may be up to two seconds old, because the kernel's estimator updates them.
    pub counters: BTreeMap<(ServiceKey, SocketAddr), Counters>,
    /// Statistics of each service.
    pub services: BTreeMap<ServiceKey, Statistics>,
    /// Statistics of each destination.
    pub destinations: BTreeMap<(ServiceKey, SocketAddr), Statistics>,
}

/// A connection to IPVS in the network namespace of the thread that opened it. Every request needs CAP_NET_ADMIN, even
/// a read.
#[derive(Debug)]
pub struct Ipvs {
    socket: Socket,
    family_id: u16,
}

impl Ipvs {
    /// Opens the connection. Must be called inside a tokio runtime.
    ///
    /// # Errors
    ///
    /// [`KernelError::IpvsMissing`] if the lookup of the `IPVS` family fails with `ENOENT`.
    pub async fn open() -> Result<Self, KernelError> {
        const OPERATION: &str = "open";
        const OBJECT: &str = "the generic netlink family `IPVS`";

        let socket =
            Socket::open().map_err(|failure| to_kernel_error(OPERATION, OBJECT, failure))?;
        match Family::open("IPVS", VERSION).await {
            Ok(family) => Ok(Self { socket, family_id: family.id() }),
            Err(Errno::ENOENT) => Err(KernelError::IpvsMissing),
            Err(Errno::ETIMEDOUT) => Err(to_kernel_error(OPERATION, OBJECT, Failure::TimedOut)),
            Err(errno) => Err(to_kernel_error(OPERATION, OBJECT, Failure::Errno(errno))),
        }
    }

    /// Reads the IPVS version and the size of the connection table.
    ///
    /// # Errors
    ///
    /// If the request fails or times out. After `ENOENT` the module has been unloaded, so open a new connection.
    pub async fn info(&mut self) -> Result<Info, KernelError> {
        self.read_single(Command::GetInfo, "IPVS information", codec::decode_info).await
    }

    /// Sends a command without attributes, and decodes its only response.
    async fn read_single<T>(
        &mut self,
        command: Command,
        object: &str,
        decode: fn(&Attributes) -> Result<T, Malformed>,
    ) -> Result<T, KernelError> {
        let to_error = |failure: Failure| to_kernel_error("read", object, failure);
        let request = self.build_request(command, Attributes::new());
        let responses = self.socket.query(&request).await.map_err(to_error)?;
        let empty = || to_error(Failure::Malformed("it is empty".into()));
        decode(responses.first().ok_or_else(empty)?).map_err(|malformed| to_error(malformed.into()))
    }

    /// Lists all services with their destinations and counters. Dumps the services, then each service's destinations.
    ///
    /// A service that is removed between the two appears without destinations.
    ///
    /// # Errors
    ///
    /// If a request fails or times out, or if concurrent changes disturb every dump attempt. `ENOENT` if the module has
    /// been unloaded.
    pub async fn list(&mut self) -> Result<Listing, KernelError> {
        let mut listing = Listing::default();
        let services = self.services_with_statistics().await?;
        for (key, (spec, statistics)) in services {
            listing.services.insert(key, statistics);
            self.list_destinations(key, spec, &mut listing).await?;
        }
        Ok(listing)
    }

    /// Lists all services without their destinations, in a single dump.
    ///
    /// # Errors
    ///
    /// As [`list`](Self::list).
    pub async fn services(&mut self) -> Result<BTreeMap<ServiceKey, ServiceSpec>, KernelError> {
        let services = self.services_with_statistics().await?;
        Ok(services.into_iter().map(|(key, (spec, _))| (key, spec)).collect())
    }

    /// Lists all services with their statistics, but without their destinations.
    ///
    /// # Errors
    ///
    /// As [`list`](Self::list).
    pub async fn services_with_statistics(
        &mut self,
    ) -> Result<BTreeMap<ServiceKey, (ServiceSpec, Statistics)>, KernelError> {
        const OBJECT: &str = "IPVS services";

        let request = self.build_request(Command::GetService, Attributes::new());
        let decode_entry = |entry: &Attributes| {
            let service = codec::decode_service(entry)?;
            if service.is_none() {
                tracing::debug!("ignoring an IPVS service whose protocol is not TCP, UDP or SCTP");
            }
            Ok(service.map(|(key, spec, statistics)| (key, (spec, statistics))))
        };
        dump_consistently(&mut self.socket, &request, decode_entry)
            .await
            .map_err(|f| to_kernel_error(LIST, OBJECT, f))
    }

    /// Reads the given services with their destinations. Skips services that do not exist.
    ///
    /// # Errors
    ///
    /// As [`list`](Self::list).
    pub async fn read(&mut self, keys: &BTreeSet<ServiceKey>) -> Result<Table, KernelError> {
        Ok(self.list_only(keys).await?.table)
    }

    /// Like [`read`](Self::read), with the counters and statistics.
    ///
    /// # Errors
    ///
    /// As [`list`](Self::list).
    pub async fn list_only(&mut self, keys: &BTreeSet<ServiceKey>) -> Result<Listing, KernelError> {
        let mut listing = Listing::default();
        for &key in keys {
            let request = self.build_request(Command::GetService, codec::encode_service(key, None));
            let object = ServiceLabel(key).to_string();
            let responses = match self.socket.query(&request).await {
                Ok(responses) => responses,
                Err(Failure::Errno(Errno::ESRCH)) => continue,
                Err(failure) => return Err(to_kernel_error("read", &object, failure)),
            };
            let service = responses.first().map(codec::decode_service).transpose();
            let service =
                service.map_err(|malformed| to_kernel_error("read", &object, malformed.into()))?;
            let Some((_, spec, statistics)) = service.flatten() else {
                let detail = Failure::Malformed("the response contains no service".into());
                return Err(to_kernel_error("read", &object, detail));
            };
            listing.services.insert(key, statistics);
            self.list_destinations(key, spec, &mut listing).await?;
        }
        Ok(listing)
    }

    /// Lists a service's destination addresses in the kernel's iteration order, newest first. The list is empty if
    /// there is no such service.
    ///
    /// # Errors
    ///
    /// If the request fails or times out.
    pub async fn destination_order(
        &mut self,
        key: ServiceKey,
    ) -> Result<Vec<SocketAddr>, KernelError> {
        const OBJECT: &str = "IPVS destinations";

        let request = self.build_request(Command::GetDest, codec::encode_service(key, None));
        let dump =
            self.socket.dump(&request).await.map_err(|f| to_kernel_error(LIST, OBJECT, f))?;
        let decode_address = |entry| codec::decode_destination(key, entry).map(|(real, ..)| real);
        let order = dump.entries.iter().map(decode_address).collect::<Result<_, Malformed>>();
        order.map_err(|malformed| to_kernel_error(LIST, OBJECT, malformed.into()))
    }

    /// Reads a service's destinations, and adds the service with them to `listing`.
    async fn list_destinations(
        &mut self,
        key: ServiceKey,
        spec: ServiceSpec,
        listing: &mut Listing,
    ) -> Result<(), KernelError> {
        const OBJECT: &str = "IPVS destinations";

        let request = self.build_request(Command::GetDest, codec::encode_service(key, None));
        let decode_entry = |entry: &Attributes| {
            let (real, settings, counters, statistics) = codec::decode_destination(key, entry)?;
            Ok(Some((real, (settings, counters, statistics))))
        };
        let dumped = dump_consistently(&mut self.socket, &request, decode_entry).await;
        let mut destinations = BTreeMap::new();
        for (real, (settings, counters, statistics)) in
            dumped.map_err(|f| to_kernel_error(LIST, OBJECT, f))?
        {
            destinations.insert(real, settings);
            listing.counters.insert((key, real), counters);
            listing.destinations.insert((key, real), statistics);
        }
        listing.table.insert(key, VirtualService { spec, destinations, resting: [].into() });
        Ok(())
    }

    /// Adds a service.
    ///
    /// # Errors
    ///
    /// `EEXIST` if the service exists, `ENOENT` if the kernel has no such scheduler or persistence engine, `EINVAL` for
    /// an IPv6 prefix length outside 1 to 128.
    pub async fn add_service(
        &mut self,
        key: ServiceKey,
        spec: &ServiceSpec,
    ) -> Result<(), KernelError> {
        self.perform(&TableAction::AddService(key, spec.clone()).into()).await
    }

    /// Performs one IPVS action.
    ///
    /// # Errors
    ///
    /// As for [`Kernel::perform`](crate::Kernel::perform). `EOPNOTSUPP` for a non-IPVS action.
    pub async fn perform(&mut self, action: &Action) -> Result<(), KernelError> {
        let outcome = self.perform_all(&[action]).await.pop();
        outcome.expect("there is one outcome for each action")
    }

    /// Performs IPVS actions in order, with many requests in flight. Returns one result per action. A rejected action
    /// does not stop later ones.
    ///
    /// Errors are as for [`perform`](Self::perform). If responses are lost or late, every action that may be affected
    /// fails with an uncertain error ([`KernelError::is_uncertain`]), because it may have taken effect.
    pub async fn perform_all(&mut self, actions: &[&Action]) -> Vec<Result<(), KernelError>> {
        let mut outcomes = Vec::with_capacity(actions.len());
        // Leaves room for one more request, and is even, so that a pair of weight changes stays in one datagram.
        for batch in actions.chunks(MAX_BATCH_LEN - 2) {
            let mut requests = Vec::with_capacity(batch.len());
            let is_sent: Vec<_> = batch
                .iter()
                .map(|action| {
                    self.encode_action(action).map(|request| requests.push(request)).is_some()
                })
                .collect();
            // If a sync daemon's thread has not run yet, the kernel stops it but sends no ACK: `kthread_stop` returns
            // EINTR, which netlink treats as the start of a dump. So a harmless request follows, whose ACK covers both.
            if requests.last().is_some_and(|it| it.command == Command::DelDaemon as u8) {
                requests.push(self.build_request(Command::GetInfo, Attributes::new()));
            }
            let mut results = self.socket.submit(&requests).await.into_iter();
            outcomes.extend(batch.iter().zip(is_sent).map(|(action, is_sent)| {
                let outcome = match is_sent {
                    true => results.next().expect("there is one for each request"),
                    false => Err(Failure::Errno(Errno::EOPNOTSUPP)),
                };
                outcome.map_err(|failure| {
                    let (operation, object) = describe_action(action);
                    to_kernel_error(operation, &object, failure)
                })
            }));
        }
        outcomes
    }

    /// Encodes an action as a request. Returns `None` for a non-IPVS action.
    fn encode_action(&self, action: &Action) -> Option<Request> {
        use codec::{encode_destination, encode_service};

        let (command, attributes) = match action {
            Action::Table(action) => match action {
                TableAction::AddService(key, spec) => {
                    (Command::NewService, encode_service(*key, Some(spec)))
                }
                TableAction::SetService(key, spec) => {
                    (Command::SetService, encode_service(*key, Some(spec)))
                }
                TableAction::RemoveService(key) => {
                    (Command::DelService, encode_service(*key, None))
                }
                TableAction::AddDestination(key, real, settings) => {
                    (Command::NewDest, encode_destination(*key, *real, Some(settings)))
                }
                TableAction::SetDestination(key, real, settings) => {
                    (Command::SetDest, encode_destination(*key, *real, Some(settings)))
                }
                TableAction::RemoveDestination(key, real) => {
                    (Command::DelDest, encode_destination(*key, *real, None))
                }
            },
            Action::Globals(action) => match action {
                GlobalsAction::SetTimeout { which, seconds } => {
                    let mut timeouts = Timeouts::default();
                    *timeouts.get_mut(*which) = *seconds;
                    (Command::SetConfig, codec::config::encode_timeouts(timeouts))
                }
                GlobalsAction::StartDaemon(daemon) => {
                    (Command::NewDaemon, codec::config::encode_daemon(daemon))
                }
                GlobalsAction::StopDaemon(role) => {
                    (Command::DelDaemon, codec::config::encode_role(*role))
                }
            },
            Action::Host(_) | Action::Path(_) | Action::Marks(_) | Action::Conntrack(_) => {
                return None;
            }
        };
        Some(self.build_request(command, attributes))
    }

    fn build_request(&self, command: Command, attributes: Attributes) -> Request {
        Request { family_id: self.family_id, command: command as u8, version: VERSION, attributes }
    }
}

impl From<Malformed> for Failure {
    fn from(malformed: Malformed) -> Self {
        Self::Malformed(malformed.0)
    }
}

fn to_kernel_error(operation: &'static str, object: &str, failure: Failure) -> KernelError {
    match failure {
        Failure::Errno(errno) => KernelError::refused(operation, object, errno),
        Failure::TimedOut => {
            KernelError::TimedOut { operation, object: object.into(), after: TIMEOUT }
        }
        Failure::InconsistentDump => {
            KernelError::Unsteady { operation, object: object.into(), attempts: MAX_DUMP_ATTEMPTS }
        }
        Failure::Malformed(detail) => {
            KernelError::Malformed { operation, object: object.into(), detail }
        }
    }
}
