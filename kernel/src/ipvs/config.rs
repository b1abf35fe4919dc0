//! Global IPVS operations: connection timeouts, connection sync daemons and zeroing counters.

use lvsmesh_core::kernel_diff::ipvs_settings::Timeouts;
use lvsmesh_core::kernel_diff::{ServiceKey, SyncDaemon, SyncRole};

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

    /// Sets this network namespace's connection timeouts. They apply at a connection's next state change. A value of 0
    /// leaves that timeout unchanged.
    ///
    /// # Errors
    ///
    /// `EINVAL` if any timeout exceeds `INT_MAX / HZ`, in which case nothing is changed.
    pub async fn set_timeouts(&mut self, timeouts: Timeouts) -> Result<(), KernelError> {
        let request = self.build_request(Command::SetConfig, layout::encode_timeouts(timeouts));
        let response = self.socket.query(&request).await;
        response.map(drop).map_err(|failure| to_kernel_error("set", "IPVS timeouts", failure))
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

    /// Starts a sync daemon. To reconfigure a running daemon, stop it first.
    ///
    /// # Errors
    ///
    /// `EEXIST` if a daemon with that role is running, `ENODEV` if there is no such interface. `EINVAL` if the group is
    /// not a multicast address, the interface name exceeds 15 bytes, or any destination's address family differs from
    /// its service's, which the sync protocol cannot represent.
    pub async fn start_daemon(&mut self, daemon: &SyncDaemon) -> Result<(), KernelError> {
        let object = format!("{} sync daemon on {}", daemon.role, daemon.interface);
        let request = self.build_request(Command::NewDaemon, layout::encode_daemon(daemon));
        let response = self.socket.query(&request).await;
        response.map(drop).map_err(|failure| to_kernel_error("start", &object, failure))
    }

    /// Stops the sync daemon with this role and waits for it to exit.
    ///
    /// # Errors
    ///
    /// `ESRCH` if no such daemon is running.
    pub async fn stop_daemon(&mut self, role: SyncRole) -> Result<(), KernelError> {
        let object = format!("{role} sync daemon");
        // If the daemon's thread has not run yet, the kernel stops it but sends no ACK: `kthread_stop` returns EINTR,
        // which netlink treats as the start of a dump. So a harmless request follows, whose ACK covers both.
        let requests = [
            self.build_request(Command::DelDaemon, layout::encode_role(role)),
            self.build_request(Command::GetInfo, Attributes::new()),
        ];
        let outcomes = self.socket.submit(&requests).await;
        outcomes.into_iter().try_for_each(|outcome| {
            outcome.map_err(|failure| to_kernel_error("stop", &object, failure))
        })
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
