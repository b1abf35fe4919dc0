//! Infrequent generic netlink requests: family ID lookup and Foo-over-UDP ports.
//!
//! Requests are sent one at a time, using neli. The IPVS table has its own socket ([`crate::ipvs`]), which keeps many
//! requests in flight.

use std::io::Cursor;

use neli::FromBytesWithInput;
use neli::consts::nl::NlmF;
use neli::consts::socket::NlFamily;
use neli::err::SocketError;
use neli::genl::{
    AttrTypeBuilder, Genlmsghdr, GenlmsghdrBuilder, Nlattr, NlattrBuilder, NoUserHeader,
};
use neli::nl::{NlPayload, Nlmsghdr, NlmsghdrBuilder};
use neli::socket::asynchronous::NlSocketHandle;
use neli::types::{Buffer, GenlBuffer};
use neli::utils::Groups;
use nix::errno::Errno;
use tokio::time::timeout;

use crate::TIMEOUT;

/// The netlink attributes of one nesting level.
pub(crate) type Attributes = GenlBuffer<u16, Buffer>;

/// Whether a request is for one object or for a dump.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
    /// A single request, which the kernel acknowledges.
    Single,
    /// A request for all objects (`NLM_F_DUMP`).
    Dump,
}

// <linux/genetlink.h>
const GENL_ID_CTRL: u16 = 0x10;
const CTRL_VERSION: u8 = 2;
const CTRL_CMD_GETFAMILY: u8 = 3;
const CTRL_ATTR_FAMILY_ID: u16 = 1;
const CTRL_ATTR_FAMILY_NAME: u16 = 2;

/// A connection to one family, in the network namespace of the thread that opened it.
pub(crate) struct Family {
    handle: NlSocketHandle,
    id: u16,
    version: u8,
    sequence: u32,
}

impl Family {
    /// Opens a connection, which may make the kernel load the family's module. Must be called inside a tokio runtime.
    ///
    /// # Errors
    ///
    /// `ENOENT` if the kernel has no such family, `ETIMEDOUT` on timeout, `EBADMSG` for an invalid response.
    pub(crate) async fn open(name: &str, version: u8) -> Result<Self, Errno> {
        let handle =
            NlSocketHandle::connect(NlFamily::Generic, None, Groups::empty()).map_err(to_errno)?;
        let mut family = Self { handle, id: GENL_ID_CTRL, version: CTRL_VERSION, sequence: 0 };
        let name = encode_attribute(CTRL_ATTR_FAMILY_NAME, &[name.as_bytes(), &[0]].concat());
        let responses = family.request(RequestKind::Single, CTRL_CMD_GETFAMILY, vec![name]).await?;
        let ids = responses.iter().flat_map(attribute_values);
        let mut ids = ids.filter(|(kind, _)| *kind == CTRL_ATTR_FAMILY_ID);
        let id = ids.find_map(|(_, value)| value.try_into().ok()).ok_or(Errno::EBADMSG)?;
        Ok(Self { id: u16::from_ne_bytes(id), version, ..family })
    }

    /// Returns the family ID, which is reassigned each time the module is loaded.
    pub(crate) const fn id(&self) -> u16 {
        self.id
    }

    /// Sends a request and returns the responses. The list is empty if the kernel sends only an ACK.
    ///
    /// # Errors
    ///
    /// The kernel's error, `ETIMEDOUT` after [`TIMEOUT`], or `EBADMSG` for an invalid response.
    pub(crate) async fn request(
        &mut self,
        kind: RequestKind,
        command: u8,
        attributes: Vec<Nlattr<u16, Buffer>>,
    ) -> Result<Vec<Attributes>, Errno> {
        self.sequence = self.sequence.wrapping_add(1);
        let payload = GenlmsghdrBuilder::<u8, u16, NoUserHeader>::default()
            .cmd(command)
            .version(self.version)
            .attrs(attributes.into_iter().collect())
            .build()
            .expect("command and version are set");
        let flags = match kind {
            RequestKind::Single => NlmF::REQUEST | NlmF::ACK,
            RequestKind::Dump => NlmF::REQUEST | NlmF::DUMP,
        };
        let message: Nlmsghdr<u16, Genlmsghdr<u8, u16>> = NlmsghdrBuilder::default()
            .nl_type(self.id)
            .nl_flags(flags)
            .nl_seq(self.sequence)
            .nl_payload(NlPayload::Payload(payload))
            .build()
            .expect("type, flags and payload are set");
        let exchange = async {
            self.handle.send(&message).await.map_err(to_errno)?;
            self.read_responses().await
        };
        timeout(TIMEOUT, exchange).await.unwrap_or(Err(Errno::ETIMEDOUT))
    }

    /// Reads the responses to the current sequence number. Skips late responses to abandoned requests.
    async fn read_responses(&self) -> Result<Vec<Attributes>, Errno> {
        let mut responses = Vec::new();
        loop {
            let (messages, _) = self.handle.recv::<u16, Buffer>().await.map_err(to_errno)?;
            for message in messages {
                let message = message.map_err(to_errno)?;
                if *message.nl_seq() != self.sequence {
                    continue;
                }
                match message.nl_payload() {
                    NlPayload::Payload(bytes) => responses.push(decode_attributes(bytes)?),
                    NlPayload::Err(error) => return Err(Errno::from_raw(-*error.error())),
                    // `NLMSG_DONE` carries a negative code if the dump was aborted.
                    NlPayload::DumpExtAck(end) if *end.error() < 0 => {
                        return Err(Errno::from_raw(-*end.error()));
                    }
                    NlPayload::Ack(_) | NlPayload::DumpExtAck(_) | NlPayload::Empty => {
                        return Ok(responses);
                    }
                }
            }
        }
    }
}

pub(crate) fn encode_attribute(kind: u16, value: &[u8]) -> Nlattr<u16, Buffer> {
    let kind = AttrTypeBuilder::default().nla_type(kind).build().expect("the type is set");
    NlattrBuilder::default()
        .nla_type(kind)
        .nla_payload(Buffer::from(value))
        .build()
        .expect("type and payload are set, and bytes encode as themselves")
}

/// Iterates over the type and value of each attribute in a response.
pub(crate) fn attribute_values(response: &Attributes) -> impl Iterator<Item = (u16, &[u8])> {
    response
        .iter()
        .map(|attribute| (*attribute.nla_type().nla_type(), attribute.nla_payload().as_ref()))
}

fn decode_attributes(bytes: &Buffer) -> Result<Attributes, Errno> {
    let bytes = bytes.as_ref();
    let message =
        Genlmsghdr::<u8, u16>::from_bytes_with_input(&mut Cursor::new(bytes), bytes.len());
    message.map(|message| message.attrs().clone()).map_err(|_| Errno::EBADMSG)
}

fn to_errno(error: SocketError) -> Errno {
    match error {
        SocketError::Io(io) => io.raw_os_error().map_or(Errno::EIO, Errno::from_raw),
        SocketError::Msg(_) | SocketError::Ser(_) | SocketError::De(_) => Errno::EBADMSG,
    }
}
