//! Reads the connection timeouts and the sync daemons, and zeroes counters.

use lvsmesh_core::kernel_diff::ipvs_settings::Timeouts;
use lvsmesh_core::kernel_diff::{ServiceKey, SyncDaemon};

use super::codec::{self, Attributes, config as layout};
use super::{Command, Ipvs, to_kernel_error};
use crate::error::{KernelError, ServiceLabel};

impl Ipvs {
    /// Reads this network namespace's connection timeouts. A timeout is 0 if IPVS was built without its protocol.
    ///
    /// # Errors
    ///
    /// If the request fails or times out. After `ENOENT` the module has been unloaded, so open a new connection.
    pub async fn timeouts(&mut self) -> Result<Timeouts, KernelError> {
        self.read_single(Command::GetConfig, "IPVS timeouts", layout::decode_timeouts).await
    }

    /// Lists this network namespace's running sync daemons: at most one per role, the master first.
    ///
    /// # Errors
    ///
    /// If the request fails or times out. After `ENOENT` the module has been unloaded, so open a new connection.
    pub async fn daemons(&mut self) -> Result<Vec<SyncDaemon>, KernelError> {
        const OPERATION: &str = "list";
        const OBJECT: &str = "IPVS sync daemons";

        let request = self.build_request(Command::GetDaemon, Attributes::new());
        let dump =
            self.socket.dump(&request).await.map_err(|f| to_kernel_error(OPERATION, OBJECT, f))?;
        dump.entries
            .iter()
            .map(layout::decode_daemon)
            .collect::<Result<_, _>>()
            .map_err(|malformed| to_kernel_error(OPERATION, OBJECT, malformed.into()))
    }

    /// Zeroes the counters of a service and its destinations. With `None`, zeroes all services and the totals. Existing
    /// connections are kept.
    ///
    /// # Errors
    ///
    /// `ESRCH` if there is no such service.
    pub async fn zero(&mut self, service: Option<ServiceKey>) -> Result<(), KernelError> {
        let (object, attributes) = match service {
            Some(key) => {
                (format!("counters of {}", ServiceLabel(key)), codec::encode_service(key, None))
            }
            None => ("counters of all services".to_owned(), Attributes::new()),
        };
        let request = self.build_request(Command::Zero, attributes);
        let response = self.socket.query(&request).await;
        response.map(drop).map_err(|failure| to_kernel_error("zero", &object, failure))
    }
}
