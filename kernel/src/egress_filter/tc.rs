//! Attaches the egress filter's program to the egress hook of an interface's `clsact` qdisc (tc-bpf(8)).

use std::os::fd::{AsRawFd as _, BorrowedFd};

use netlink_packet_core::{
    Emitable as _, NLM_F_ACK, NLM_F_CREATE, NLM_F_REPLACE, NLM_F_REQUEST, NetlinkMessage,
};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::tc::{
    TcAttribute, TcBpfFlags, TcFilterBpf, TcFilterBpfOption, TcHandle, TcHeader, TcMessage,
    TcOption,
};
use nix::errno::Errno;

use crate::vip_netlink_socket::RouteSocket;

/// The name that `tc filter show dev … egress` shows.
const FILTER_NAME: &str = "lvsmesh_gate";

/// The filter runs first, because a verdict from an earlier filter would bypass it. Packets that it passes go on to
/// later filters.
const FILTER_PRIORITY: u16 = 1;

/// The filter's handle within its priority: `lvsm` in ASCII. Other filters' handles start at 1.
const FILTER_HANDLE: u32 = 0x6c76_736d;

/// From <linux/if_ether.h>.
const ETH_P_ALL: u16 = 0x0003;

/// The egress hook of `clsact`.
const EGRESS: TcHandle = TcHandle::new(u16::MAX, TcHandle::MIN_EGRESS);

fn header(ifindex: i32, handle: TcHandle, parent: TcHandle) -> TcHeader {
    let mut header = TcHeader::default();
    (header.index, header.handle, header.parent) = (ifindex, handle, parent);
    header
}

fn filter_message(ifindex: i32) -> TcMessage {
    let mut header = header(ifindex, TcHandle::from(FILTER_HANDLE), EGRESS);
    header.info = u32::from(FILTER_PRIORITY) << 16 | u32::from(ETH_P_ALL.to_be());
    TcMessage::from_parts(header, vec![TcAttribute::Kind(TcFilterBpf::KIND.to_owned())])
}

fn send_request(
    socket: &mut RouteSocket,
    message: RouteNetlinkMessage,
    flags: u16,
) -> Result<(), Errno> {
    let mut message = NetlinkMessage::from(message);
    message.header.flags = NLM_F_REQUEST | NLM_F_ACK | flags;
    let mut bytes = Vec::new();
    message.emit(&mut bytes).map_err(|_| Errno::EINVAL)?;
    socket.send_and_wait_for_ack(&mut bytes)
}

/// Attaches the program to the interface's egress hook, replacing one left by an earlier run.
pub(super) fn attach(
    socket: &mut RouteSocket,
    ifindex: i32,
    program: BorrowedFd<'_>,
) -> Result<(), Errno> {
    let header = header(ifindex, TcHandle::new(u16::MAX, 0), TcHandle::CLSACT);
    let qdisc = TcMessage::from_parts(header, vec![TcAttribute::Kind("clsact".to_owned())]);
    // No NLM_F_EXCL, because another program may already use `clsact`. An existing `ingress` qdisc, which would apply
    // the filter to incoming packets, is still rejected because its kind differs.
    send_request(socket, RouteNetlinkMessage::NewQdisc(qdisc), NLM_F_CREATE)?;
    let mut filter = filter_message(ifindex);
    let program = u32::try_from(program.as_raw_fd()).map_err(|_| Errno::EBADF)?;
    filter.attributes.push(TcAttribute::Options(vec![
        TcOption::Bpf(TcFilterBpfOption::ProgFd(program)),
        TcOption::Bpf(TcFilterBpfOption::ProgName(FILTER_NAME.to_owned())),
        TcOption::Bpf(TcFilterBpfOption::Flags(TcBpfFlags::DirectAction)),
    ]));
    send_request(socket, RouteNetlinkMessage::NewFilter(filter), NLM_F_CREATE | NLM_F_REPLACE)
}

/// Removes the filter. The qdisc stays, because it does nothing by itself and other programs may use it.
pub(super) fn detach(socket: &mut RouteSocket, ifindex: i32) -> Result<(), Errno> {
    match send_request(socket, RouteNetlinkMessage::DelFilter(filter_message(ifindex)), 0) {
        // No such filter, no such hook, no such interface, no filters at all.
        Ok(()) | Err(Errno::ENOENT | Errno::EINVAL | Errno::ENODEV | Errno::EOPNOTSUPP) => Ok(()),
        Err(errno) => Err(errno),
    }
}
