//! The framing that netfilter's netlink subsystems share.

use std::io;

use libc::{NLMSG_DONE, NLMSG_ERROR};
use netlink_packet_core::{NLM_F_REQUEST, NetlinkBuffer, NlasIterator};
use netlink_sys::Socket;

const NETLINK_HEADER_LEN: usize = 16;
/// Size of `nfgenmsg`, which starts each payload.
pub(crate) const FAMILY_HEADER_LEN: usize = 4;

/// Sends a request, and passes the payload of each reply to `visit`, until the dump ends or the request is acknowledged.
pub(crate) fn exchange(
    socket: &Socket,
    kind: u16,
    flags: u16,
    payload: &[u8],
    mut visit: impl FnMut(&[u8]),
) -> io::Result<()> {
    let length = u32::try_from(NETLINK_HEADER_LEN + payload.len()).map_err(io::Error::other)?;
    let mut request = Vec::from(length.to_ne_bytes());
    request.extend(kind.to_ne_bytes());
    request.extend((NLM_F_REQUEST | flags).to_ne_bytes());
    request.resize(NETLINK_HEADER_LEN, 0);
    request.extend(payload);
    socket.send(&request, 0)?;
    loop {
        let (datagram, _) = socket.recv_from_full()?;
        let mut rest = datagram.as_slice();
        while !rest.is_empty() {
            let message = NetlinkBuffer::new(rest).map_err(io::Error::other)?;
            if [NLMSG_DONE, NLMSG_ERROR].contains(&message.message_type().into()) {
                let code = message.payload().first_chunk().map_or(0, |it| i32::from_ne_bytes(*it));
                return if code < 0 { Err(io::Error::from_raw_os_error(-code)) } else { Ok(()) };
            }
            visit(message.payload());
            rest = rest.get((message.length() as usize).next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

/// Returns the value of the first attribute of this kind.
pub(crate) fn attribute(attributes: &[u8], kind: u16) -> Option<&[u8]> {
    Some(NlasIterator::new(attributes).ok()?.find(|it| it.kind_bare() == kind)?.value())
}
