//! The [`Kernel`] implementation for Linux.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::kernel_diff::ip_forwarding::{Family, reply_sysctls, site_sysctls};
use lvsmesh_core::kernel_diff::{
    Action, Globals, HostAction, MarksAction, Observed, ServiceKey, ServiceSpec, Sysctl, Table,
};
use lvsmesh_core::kernel_diff::{ConntrackRules, IPV6_FORWARDING_SYSCTL, advertisement_sysctls};

use crate::address::Addresses;
use crate::error::{Errno, KernelError};
use crate::interface::ipv6_uplinks;
use crate::interface::reply_routes::ReplyRoutes;
use crate::ipvs::Ipvs;
use crate::socket_listing::VrrpDaemons;
use crate::{Kernel, Scope, conntrack, fou, nft, sysctl, tunnels_and_routes};

/// The Linux kernel of this machine, in the network namespace of the thread that opened it.
#[derive(Debug)]
pub struct Linux {
    addresses: Addresses,
    /// Opened on first use, and reopened after the module has been reloaded.
    ipvs: Option<Ipvs>,
    vrrp_daemons: VrrpDaemons,
    nft_tables: nft::table_watch::TableWatch,
    copy_guard: nft::copy_guard::CopyGuard,
    reply_routes: ReplyRoutes,
}

impl Linux {
    /// Opens the rtnetlink connection. IPVS is opened on first use. Must be called inside a tokio runtime.
    ///
    /// # Errors
    ///
    /// If the process has no file descriptors left.
    pub fn open() -> Result<Self, KernelError> {
        Ok(Self {
            addresses: Addresses::open()?,
            ipvs: None,
            vrrp_daemons: VrrpDaemons::default(),
            nft_tables: nft::table_watch::TableWatch::default(),
            copy_guard: nft::copy_guard::CopyGuard::default(),
            reply_routes: ReplyRoutes::default(),
        })
    }

    /// Returns the rtnetlink connection for links and addresses.
    #[must_use]
    pub fn addresses(&self) -> &Addresses {
        &self.addresses
    }

    /// Returns the IPVS connection, opening it if necessary.
    ///
    /// # Errors
    ///
    /// [`KernelError::IpvsMissing`] if the kernel has no IPVS.
    pub async fn ipvs(&mut self) -> Result<&mut Ipvs, KernelError> {
        if self.ipvs.is_none() {
            self.ipvs = Some(Ipvs::open().await?);
        }
        Ok(self.ipvs.as_mut().expect("it was opened above"))
    }

    /// Returns the IPVS connection, reopened if the module has been reloaded, or `None` if the kernel has no IPVS.
    async fn ipvs_if_present(&mut self) -> Result<Option<&mut Ipvs>, KernelError> {
        if let Some(ipvs) = &mut self.ipvs
            && let Err(error) = ipvs.info().await
            // The family ID is stale: a reloaded module gets a new ID.
            && error.errno() == Some(Errno::ENOENT)
        {
            self.ipvs = None;
        }
        match self.ipvs().await {
            Ok(ipvs) => Ok(Some(ipvs)),
            Err(KernelError::IpvsMissing) => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn find_reply_sysctls(
        &mut self,
        scope: &Scope,
        observed: &Observed,
    ) -> Result<BTreeSet<Sysctl>, KernelError> {
        let found = self.reply_routes.interfaces(&scope.nat_replies, &observed.addresses);
        let interfaces = found.map_err(|error| {
            KernelError::from_io("look up", "the routes to the real servers", &error)
        })?;
        if interfaces.is_empty() {
            return Ok(BTreeSet::new());
        }
        let has_force_forwarding = sysctl::read(&Family::Ipv6.interface_sysctl("all"))?.is_some();
        Ok(reply_sysctls(&interfaces, has_force_forwarding))
    }
}

fn interface_names() -> Vec<String> {
    let Ok(interfaces) = nix::net::if_::if_nameindex() else { return Vec::new() };
    interfaces.iter().map(|it| it.name().to_string_lossy().into_owned()).collect()
}

/// Adds the values of those sysctls that exist to `observed`.
fn read_sysctls(names: BTreeSet<Sysctl>, observed: &mut Observed) -> Result<(), KernelError> {
    for name in names {
        if let Some(value) = sysctl::read(&name)? {
            observed.sysctls.insert(name, value);
        }
    }
    Ok(())
}

impl Kernel for Linux {
    async fn has_other_vrrp_daemon(&mut self) -> bool {
        !self.vrrp_daemons.current().await.is_empty()
    }

    fn reset_untranslated_flows(&mut self, rules: &ConntrackRules) {
        conntrack::flows::delete_untranslated_in_background(rules);
    }

    async fn set_copy_guard(&mut self, is_wanted: bool) -> Result<(), KernelError> {
        if is_wanted { self.copy_guard.install().await } else { self.copy_guard.remove().await }
    }

    async fn nft_tables_changed(&mut self, tables: &[&'static str]) {
        self.nft_tables.changed(tables).await;
    }

    async fn observe(&mut self, scope: &Scope) -> Result<Observed, KernelError> {
        let ipvs = if scope.ipvs { self.ipvs_if_present().await? } else { None };
        let table = match ipvs {
            Some(ipvs) => Some(ipvs.list().await?.table),
            None => None,
        };
        let ipvs = if scope.globals { self.ipvs_if_present().await? } else { None };
        let globals = match ipvs {
            Some(ipvs) => {
                Some(Globals { timeouts: ipvs.timeouts().await?, daemons: ipvs.daemons().await? })
            }
            None => None,
        };
        let addresses = self.addresses.addresses().await?;
        let mut observed = Observed { table, addresses, globals, ..Observed::default() };
        if scope.paths {
            let tables = scope.route_tables.as_ref();
            observed.paths =
                tunnels_and_routes::read_tunnels_and_routes(&self.addresses, tables).await?;
        }
        if scope.gue {
            observed.paths.ports = fou::list().await?;
        }
        if scope.marks {
            observed.marks = nft::read_mark_table().await?;
        }
        if scope.conntrack {
            observed.conntrack = nft::conntrack::read_table().await;
        }
        observed.reply_sysctls = self.find_reply_sysctls(scope, &observed)?;
        let names = &scope.sysctls_to_read(&observed.addresses) | &observed.reply_sysctls;
        read_sysctls(names, &mut observed)?;
        read_sysctls(site_sysctls(&observed, interface_names), &mut observed)?;
        if observed.sysctls.get(&Sysctl(IPV6_FORWARDING_SYSCTL.to_owned())) == Some(&0) {
            let uplinks = ipv6_uplinks::read().map_err(|error| {
                KernelError::from_io("list", "the IPv6 routes and addresses", &error)
            })?;
            let mut interfaces = sysctl::ipv6_interfaces()?;
            interfaces.retain(|it| uplinks.needs_advertisements(it));
            for interface in interfaces {
                let [accept_ra, forwarding] = advertisement_sysctls(&interface);
                // Forwarding changes the meaning of no other value.
                if sysctl::read(&accept_ra)? == Some(1) {
                    observed.sysctls.insert(accept_ra, 1);
                    observed.sysctls.extend(sysctl::read(&forwarding)?.map(|it| (forwarding, it)));
                }
            }
        }
        Ok(observed)
    }

    async fn perform(&mut self, action: &Action) -> Result<(), KernelError> {
        match action {
            Action::Table(_) | Action::Globals(_) => self.ipvs().await?.perform(action).await,
            Action::Host(action) => match action {
                HostAction::AddAddress { interface, address } => {
                    self.addresses.add(interface, *address).await
                }
                HostAction::RemoveAddress { interface, address } => {
                    self.addresses.remove(interface, *address).await
                }
                HostAction::SetSysctl { name, value } => sysctl::write(name, *value),
            },
            Action::Path(action) => {
                tunnels_and_routes::perform_path_action(&self.addresses, action).await
            }
            Action::Marks(MarksAction::Set(rules)) => nft::replace_mark_table(rules).await,
            Action::Marks(MarksAction::Clear) => nft::delete_mark_table().await,
            Action::Conntrack(action) => nft::conntrack::perform(action).await,
        }
    }

    async fn perform_all(&mut self, actions: &[&Action]) -> Vec<Result<(), KernelError>> {
        let mut outcomes = Vec::with_capacity(actions.len());
        for batch in
            actions.chunk_by(|previous, next| previous.is_about_ipvs() == next.is_about_ipvs())
        {
            match batch {
                [first, ..] if first.is_about_ipvs() && self.ipvs().await.is_ok() => {
                    let ipvs = self.ipvs.as_mut().expect("it was opened above");
                    outcomes.extend(ipvs.perform_all(batch).await);
                }
                // Non-IPVS actions, and IPVS actions on a kernel without IPVS, which then fail individually.
                _ => {
                    for action in batch {
                        outcomes.push(self.perform(action).await);
                    }
                }
            }
        }
        outcomes
    }

    async fn services(&mut self) -> Result<Option<BTreeMap<ServiceKey, ServiceSpec>>, KernelError> {
        match self.ipvs_if_present().await? {
            Some(ipvs) => ipvs.services().await.map(Some),
            None => Ok(None),
        }
    }

    async fn read_services(
        &mut self,
        keys: &BTreeSet<ServiceKey>,
    ) -> Result<Option<Table>, KernelError> {
        match self.ipvs_if_present().await? {
            Some(ipvs) => ipvs.read(keys).await.map(Some),
            None => Ok(None),
        }
    }
}
