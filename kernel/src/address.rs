//! Addresses and links, over rtnetlink.

mod events;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::unix::net::UnixDatagram;
use std::sync::Arc;

pub use events::{Event, Events};
use futures_util::StreamExt;
use lvsmesh_core::kernel_diff::Address;
use lvsmesh_core::kernel_diff::forwarding::DUMMY;
use netlink_packet_core::{
    NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_DUMP_INTR, NLM_F_EXCL, NLM_F_REQUEST,
    NetlinkMessage, NetlinkPayload,
};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::address::{
    AddressAttribute, AddressHeaderFlags, AddressMessage, AddressProtocol, AddressScope,
};
use netlink_packet_route::link::{LinkAttribute, LinkFlags, LinkMessage, State};
use netlink_sys::SocketAddr;
use rtnetlink::AddressMessageBuilder;
use rtnetlink::proto::{ConnectionHandle, NetlinkProtoError};
use tokio::sync::Mutex;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;

use crate::error::{Errno, KernelError};
use crate::interface::address_list::{self, ListedAddress};
use crate::interface::prefixed_vips::as_prefixed_vip;
use crate::{PROTOCOL_MARK, TIMEOUT};

/// Maximum number of attempts at a dump that keeps being interrupted.
const MAX_DUMP_ATTEMPTS: u32 = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// Interface index. It changes if the interface is deleted and recreated.
    pub index: u32,
    /// Name, 1 to 15 bytes.
    pub name: String,
    /// Hardware address, if the interface has a six-byte one.
    pub mac: Option<[u8; 6]>,
    /// `IFF_UP`: the interface is administratively up.
    pub up: bool,
    /// `IFF_LOWER_UP`: the driver detects a carrier.
    pub carrier: bool,
    /// Whether `IFLA_OPERSTATE` is up, or unknown as on many virtual interfaces (RFC 2863 §3.1.13). A bond, a bridge or
    /// 802.1X can keep it down.
    pub operational: bool,
    /// Whether the kernel answers ARP for this interface's addresses, i.e. it is neither a loopback nor `IFF_NOARP`.
    pub answers: bool,
    pub mtu: u32,
}

impl Link {
    /// Whether the interface can be expected to transmit packets.
    #[must_use]
    pub fn usable(&self) -> bool {
        self.up && self.carrier && self.operational
    }
}

/// An rtnetlink connection for links and addresses, in the network namespace of the thread that opened it.
///
/// Must be opened inside a tokio runtime. Dropping the connection aborts its task.
#[derive(Debug)]
pub struct Addresses {
    /// Not `rtnetlink::Handle`, which stops reading a dump when it is interrupted. The kernel would then refuse the
    /// next attempt with `EBUSY`, and the connection would log each remaining message.
    handle: ConnectionHandle<RouteNetlinkMessage>,
    connection_task: JoinHandle<Result<(), NetlinkProtoError>>,
    /// Socket for ioctls in the connection's network namespace.
    ioctl_socket: UnixDatagram,
    /// Blocking socket for link dumps, which the connection would queue whole.
    link_socket: Arc<Mutex<netlink_sys::Socket>>,
}

impl Drop for Addresses {
    fn drop(&mut self) {
        self.connection_task.abort();
    }
}

impl Addresses {
    /// Opens the connection.
    ///
    /// # Errors
    ///
    /// If the process has no file descriptors left.
    pub fn open() -> Result<Self, KernelError> {
        let (connection, handle, _) = rtnetlink::proto::new_connection(libc::NETLINK_ROUTE)
            .map_err(|error| {
                KernelError::from_io("open", "a route netlink socket", &io::Error::other(error))
            })?;
        let link_socket = netlink_sys::Socket::new(libc::NETLINK_ROUTE)
            .map_err(|error| KernelError::from_io("open", "a route netlink socket", &error))?;
        let link_socket = Arc::new(Mutex::new(link_socket));
        // Makes the kernel apply the filters of a dump request. Before Linux 4.20 it returns everything.
        let _filters = connection.set_netlink_strict_chk(true).is_ok();
        let ioctl_socket = UnixDatagram::unbound()
            .map_err(|error| KernelError::from_io("open", "a Unix socket", &error))?;
        Ok(Self { handle, connection_task: tokio::spawn(connection), ioctl_socket, link_socket })
    }

    /// Lists the network interfaces by name.
    ///
    /// # Errors
    ///
    /// If the request fails or times out, or if concurrent changes interrupt every dump attempt.
    pub async fn links(&self) -> Result<BTreeMap<String, Link>, KernelError> {
        let links = self.dump_links(parse_link).await?;
        Ok(links.into_iter().map(|link| (link.name.clone(), link)).collect())
    }

    /// Lists the addresses of all interfaces.
    ///
    /// # Errors
    ///
    /// As for [`links`](Self::links).
    pub async fn addresses(&self) -> Result<BTreeSet<Address>, KernelError> {
        for _ in 0..MAX_DUMP_ATTEMPTS {
            let listed = match address_list::current() {
                Ok(listed) => listed,
                Err(outdated) => {
                    let request = RouteNetlinkMessage::GetAddress(AddressMessage::default());
                    let messages = self.dump("list", "addresses", request).await?;
                    let listed = messages.iter().filter_map(ListedAddress::parse).collect();
                    address_list::store(outdated, &listed);
                    listed
                }
            };
            let mut addresses = BTreeSet::new();
            let mut has_deleted_interface = false;
            let mut names: BTreeMap<u32, Option<String>> = BTreeMap::new();
            for &ListedAddress { index, network, is_marked: marked } in listed.iter() {
                let name = match names.entry(index) {
                    Entry::Occupied(occupied) => occupied.into_mut(),
                    Entry::Vacant(vacant) => vacant.insert(self.interface_name(index)?),
                };
                let Some(interface) = name.clone() else {
                    // The interface was deleted after the dump.
                    has_deleted_interface = true;
                    continue;
                };
                let (address, prefix) = (network.addr(), network.prefix_len());
                addresses.insert(Address { interface, address, prefix, marked });
            }
            if !has_deleted_interface {
                return Ok(addresses);
            }
        }
        Err(unsteady("list", "addresses"))
    }

    /// Adds a /32 or /128 address with lvsmesh's protocol mark. The scope is host on `lo` and for the tunnels' dummy
    /// address, and global otherwise. IPv6 skips duplicate address detection, which would disable the address while
    /// another machine has it.
    ///
    /// # Errors
    ///
    /// `ENODEV` if there is no such interface, `EEXIST` if it has the address, `EPERM` without CAP_NET_ADMIN.
    pub async fn add(&self, interface: &str, address: IpAddr) -> Result<(), KernelError> {
        const OPERATION: &str = "add address";

        let mut message = self.address_message(OPERATION, interface, address).await?;
        // Host scope keeps the kernel from choosing the address as the source of outgoing packets.
        if interface == "lo" || address == DUMMY {
            message.header.scope = AddressScope::Host;
        }
        if address.is_ipv6() {
            message.header.flags |= AddressHeaderFlags::NoDad;
        }
        let mark = AddressProtocol::from(PROTOCOL_MARK);
        message.attributes.push(AddressAttribute::Protocol(mark));
        let flags = NLM_F_REQUEST | NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL;
        let request = RouteNetlinkMessage::NewAddress(message);
        let object = format!("{address} on {interface}");
        self.request_with_ack(OPERATION, &object, request, flags)
            .await
            .inspect(|()| address_list::discard())
    }

    /// Removes a /32 or /128 address, or a VIP that has kept its prefix.
    ///
    /// # Errors
    ///
    /// `ENODEV` if there is no such interface, `EADDRNOTAVAIL` if it lacks the address, `EPERM` without CAP_NET_ADMIN.
    pub async fn remove(&self, interface: &str, address: IpAddr) -> Result<(), KernelError> {
        const OPERATION: &str = "remove address";

        let mut message = self.address_message(OPERATION, interface, address).await?;
        let object = format!("{address} on {interface}");
        let delete = |message| {
            let request = RouteNetlinkMessage::DelAddress(message);
            self.request_with_ack(OPERATION, &object, request, NLM_F_REQUEST | NLM_F_ACK)
        };
        let error = match delete(message.clone()).await {
            Err(error) if error.errno() == Some(Errno::EADDRNOTAVAIL) => error,
            outcome => return outcome,
        };
        let request = RouteNetlinkMessage::GetAddress(AddressMessage::default());
        let prefixed = self.dump("list", "addresses", request).await?.iter().find_map(|listed| {
            let RouteNetlinkMessage::NewAddress(listed) = listed else { return None };
            as_prefixed_vip(listed)
                .filter(|it| it.addr() == address && listed.header.index == message.header.index)
        });
        message.header.prefix_len = prefixed.ok_or(error)?.prefix_len();
        delete(message).await
    }

    async fn address_message(
        &self,
        operation: &'static str,
        interface: &str,
        address: IpAddr,
    ) -> Result<AddressMessage, KernelError> {
        let links = self.dump_links(parse_link).await?;
        let index = links.iter().find(|link| link.name == interface).map(|link| link.index);
        let Some(index) = index else {
            let object = format!("{address} on {interface}");
            return Err(KernelError::refused(operation, object, Errno::ENODEV));
        };
        Ok(host_address_message(index, address))
    }

    /// Returns an interface's name, or `None` if it does not exist. Unlike a link dump, this takes no RTNL lock and
    /// reads no driver statistics.
    fn interface_name(&self, index: u32) -> Result<Option<String>, KernelError> {
        match rustix::net::netdevice::index_to_name(&self.ioctl_socket, index) {
            Ok(name) => Ok(Some(name)),
            Err(rustix::io::Errno::NODEV) => Ok(None),
            // The name is not UTF-8, so no document can refer to it.
            Err(rustix::io::Errno::ILSEQ) => Ok(Some(format!("(index {index})"))),
            Err(errno) => Err(KernelError::from_io(
                "read the name of",
                format!("the interface with index {index}"),
                &errno.into(),
            )),
        }
    }

    /// Lists what `reduce` keeps of each link, and retries if a concurrent change interrupts the dump.
    pub(crate) async fn dump_links<T: Send + 'static>(
        &self,
        reduce: fn(&LinkMessage) -> Option<T>,
    ) -> Result<Vec<T>, KernelError> {
        const OPERATION: &str = "list";
        const OBJECT: &str = "links";
        for _ in 0..MAX_DUMP_ATTEMPTS {
            let dump = async {
                let socket = Arc::clone(&self.link_socket).lock_owned().await;
                spawn_blocking(move || crate::interface::dump_links(&socket, reduce)).await?
            };
            let Ok(result) = timeout(TIMEOUT, dump).await else {
                return Err(KernelError::timed_out(OPERATION, OBJECT));
            };
            let links = result.map_err(|error| KernelError::from_io(OPERATION, OBJECT, &error))?;
            if !links.is_interrupted {
                return Ok(links.items);
            }
        }
        Err(unsteady(OPERATION, OBJECT))
    }

    /// Sends a dump request, and retries if a concurrent change interrupts the dump. The list is empty for an address
    /// family that the kernel lacks, such as IPv6 after a boot with `ipv6.disable=1`.
    pub(crate) async fn dump(
        &self,
        operation: &'static str,
        object: &str,
        request: RouteNetlinkMessage,
    ) -> Result<Vec<RouteNetlinkMessage>, KernelError> {
        for _ in 0..MAX_DUMP_ATTEMPTS {
            let flags = NLM_F_REQUEST | NLM_F_DUMP;
            match self.request(operation, object, request.clone(), flags).await {
                Ok(None) => {}
                Ok(Some(responses)) => return Ok(responses),
                Err(error) if error.errno() == Some(Errno::EAFNOSUPPORT) => return Ok(Vec::new()),
                Err(error) => return Err(error),
            }
        }
        Err(unsteady(operation, object))
    }

    /// Sends a request for a single object and returns the response messages.
    pub(crate) async fn query(
        &self,
        operation: &'static str,
        object: &str,
        request: RouteNetlinkMessage,
    ) -> Result<Vec<RouteNetlinkMessage>, KernelError> {
        let responses = self.request(operation, object, request, NLM_F_REQUEST | NLM_F_ACK).await?;
        Ok(responses.unwrap_or_default())
    }

    /// Creates a link. Fails with `EEXIST` if it exists.
    pub(crate) async fn add_link(
        &self,
        object: &str,
        link: LinkMessage,
    ) -> Result<(), KernelError> {
        let flags = NLM_F_REQUEST | NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL;
        self.request_with_ack("add", object, RouteNetlinkMessage::NewLink(link), flags).await
    }

    pub(crate) async fn remove_link(&self, object: &str, name: &str) -> Result<(), KernelError> {
        let request = RouteNetlinkMessage::DelLink(link_message(name));
        self.request_with_ack("remove", object, request, NLM_F_REQUEST | NLM_F_ACK).await
    }

    /// Sends a request and waits for the kernel's ACK or error.
    pub(crate) async fn request_with_ack(
        &self,
        operation: &'static str,
        object: &str,
        request: RouteNetlinkMessage,
        flags: u16,
    ) -> Result<(), KernelError> {
        self.request(operation, object, request, flags).await.map(|_| ())
    }

    /// Returns `None` for a dump that a concurrent change has interrupted.
    async fn request(
        &self,
        operation: &'static str,
        object: &str,
        request: RouteNetlinkMessage,
        flags: u16,
    ) -> Result<Option<Vec<RouteNetlinkMessage>>, KernelError> {
        let mut message = NetlinkMessage::from(request);
        message.header.flags = flags;
        let failure = |error: NetlinkProtoError| KernelError::Malformed {
            operation,
            object: object.into(),
            detail: error.to_string(),
        };
        let stream = self.handle.request(message, SocketAddr::new(0, 0)).map_err(failure)?;
        let Ok(responses) = timeout(TIMEOUT, stream.collect::<Vec<_>>()).await else {
            return Err(KernelError::timed_out(operation, object));
        };
        let mut messages = Vec::new();
        for response in responses {
            let response = match response {
                Ok(response) => response,
                // One object of an unknown kind must not hide the others. An unreadable error is no success.
                Err(NetlinkProtoError::MalformedMessage { header, .. })
                    if i32::from(header.message_type) != libc::NLMSG_ERROR =>
                {
                    continue;
                }
                Err(error) => return Err(failure(error)),
            };
            if response.header.flags & NLM_F_DUMP_INTR != 0 {
                return Ok(None);
            }
            if let Some(errno) = reported_error(&response) {
                return Err(KernelError::refused(operation, object, errno));
            }
            if let NetlinkPayload::InnerMessage(message) = response.payload {
                messages.push(message);
            }
        }
        Ok(Some(messages))
    }
}

/// Returns the error in a response: that of a rejected request, or that with which a dump has ended.
pub(crate) fn reported_error(response: &NetlinkMessage<RouteNetlinkMessage>) -> Option<Errno> {
    let code = if let NetlinkPayload::Error(error) = &response.payload {
        error.code
    } else if let NetlinkPayload::Done(done) = &response.payload {
        done.code?
    } else {
        return None;
    };
    (code < 0).then(|| Errno::from_raw(-code))
}

pub(crate) fn link_message(name: &str) -> LinkMessage {
    let mut message = LinkMessage::default();
    message.attributes.push(LinkAttribute::IfName(name.to_owned()));
    message
}

/// Builds the message for a /32 or /128 address.
pub(crate) fn host_address_message(index: u32, address: IpAddr) -> AddressMessage {
    match address {
        IpAddr::V4(address) => {
            AddressMessageBuilder::<Ipv4Addr>::new().ifindex(index).address(address, 32).build()
        }
        IpAddr::V6(address) => {
            AddressMessageBuilder::<Ipv6Addr>::new().ifindex(index).address(address, 128).build()
        }
    }
}

/// Returns the interface's own address. That is `IFA_LOCAL`, which differs from `IFA_ADDRESS` on point-to-point links.
/// IPv6 may have only `IFA_ADDRESS`.
pub(crate) fn local_address(message: &AddressMessage) -> Option<IpAddr> {
    let mut fallback = None;
    for attribute in &message.attributes {
        if let AddressAttribute::Local(address) = attribute {
            return Some(*address);
        }
        if let AddressAttribute::Address(address) = attribute {
            fallback = Some(*address);
        }
    }
    fallback
}

pub(crate) fn has_lvsmesh_protocol_mark(message: &AddressMessage) -> bool {
    let mark = AddressProtocol::from(PROTOCOL_MARK);
    message.attributes.contains(&AddressAttribute::Protocol(mark))
}

fn unsteady(operation: &'static str, object: &str) -> KernelError {
    KernelError::Unsteady { operation, object: object.into(), attempts: MAX_DUMP_ATTEMPTS }
}

fn parse_link(message: &LinkMessage) -> Option<Link> {
    let mut name = None;
    let mut mac = None;
    let (mut operational, mut mtu) = (true, 0);
    for attribute in &message.attributes {
        if let LinkAttribute::IfName(value) = attribute {
            name = Some(value.clone());
        } else if let LinkAttribute::Address(value) = attribute {
            mac = value.as_slice().try_into().ok();
        } else if let LinkAttribute::OperState(state) = attribute {
            operational = matches!(state, State::Up | State::Unknown);
        } else if let LinkAttribute::Mtu(value) = attribute {
            mtu = *value;
        }
    }
    Some(Link {
        index: message.header.index,
        name: name?,
        mac,
        up: message.header.flags.contains(LinkFlags::Up),
        carrier: message.header.flags.contains(LinkFlags::LowerUp),
        operational,
        answers: !message.header.flags.intersects(LinkFlags::Loopback | LinkFlags::NoArp),
        mtu,
    })
}
