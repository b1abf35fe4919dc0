//! UDP ports on which the kernel decapsulates GUE, managed over the generic netlink family `fou` (net/ipv4/fou.c,
//! <linux/fou.h>).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use lvsmesh_core::kernel_diff::PathAction;
use lvsmesh_core::kernel_diff::forwarding::GuePort;
use neli::genl::Nlattr;
use neli::types::Buffer;
use nix::errno::Errno;

use crate::error::{KernelError, describe_path_action, load_module};
use crate::genl::{Family, RequestKind, attribute_values, encode_attribute};

// <linux/fou.h>
const FAMILY: &str = "fou";
const VERSION: u8 = 1;
const FOU_CMD_ADD: u8 = 1;
const FOU_CMD_DEL: u8 = 2;
const FOU_CMD_GET: u8 = 3;
const FOU_ATTR_PORT: u16 = 1;
const FOU_ATTR_AF: u16 = 2;
const FOU_ATTR_TYPE: u16 = 4;
const FOU_ENCAP_GUE: u8 = 2;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;

/// Lists the Foo-over-UDP ports, each with whether it uses GUE. Returns `None` if the kernel lacks the `fou` module or
/// has not loaded it.
pub(crate) async fn list() -> Result<Option<BTreeMap<GuePort, bool>>, KernelError> {
    let to_error = |errno| KernelError::refused("list", "GUE ports", errno);
    let mut family = match Family::open(FAMILY, VERSION).await {
        Ok(family) => family,
        Err(Errno::ENOENT) => return Ok(None),
        Err(errno) => return Err(to_error(errno)),
    };
    let responses =
        family.request(RequestKind::Dump, FOU_CMD_GET, vec![]).await.map_err(to_error)?;
    Ok(Some(
        responses.iter().filter_map(|response| decode_port(attribute_values(response))).collect(),
    ))
}

/// Starts receiving GUE on a port. Tries once per process to load the `fou` module, because it has no alias that would
/// let the kernel load it automatically (Linux 6.1).
///
/// # Errors
///
/// `ENOENT` if the kernel has no Foo-over-UDP, `EADDRINUSE` if the port is in use.
pub(crate) async fn add(port: GuePort) -> Result<(), KernelError> {
    static MODPROBE_TRIED: AtomicBool = AtomicBool::new(false);

    let kind = encode_attribute(FOU_ATTR_TYPE, &[FOU_ENCAP_GUE]);
    let attributes: Vec<_> = encode_port(port).into_iter().chain([kind]).collect();
    let action = PathAction::AddPort(port);
    let outcome = send_port_command(&action, FOU_CMD_ADD, attributes.clone()).await;
    let is_module_missing =
        outcome.as_ref().is_err_and(|error| error.errno() == Some(Errno::ENOENT));
    if !is_module_missing || MODPROBE_TRIED.swap(true, Ordering::Relaxed) {
        return outcome;
    }
    if let Err(error) = load_module("fou") {
        tracing::warn!(%error, "cannot load the `fou` kernel module, which GUE tunnels need");
    }
    send_port_command(&action, FOU_CMD_ADD, attributes).await
}

/// Stops receiving GUE on a port.
///
/// # Errors
///
/// `ENOENT` if there is no such port.
pub(crate) async fn remove(port: GuePort) -> Result<(), KernelError> {
    send_port_command(&PathAction::RemovePort(port), FOU_CMD_DEL, encode_port(port).into()).await
}

async fn send_port_command(
    action: &PathAction,
    command: u8,
    attributes: Vec<Nlattr<u16, Buffer>>,
) -> Result<(), KernelError> {
    let (operation, object) = describe_path_action(action);
    let exchange = async {
        let mut family = Family::open(FAMILY, VERSION).await?;
        family.request(RequestKind::Single, command, attributes).await
    };
    exchange.await.map(drop).map_err(|errno| KernelError::refused(operation, object, errno))
}

fn encode_port(port: GuePort) -> [Nlattr<u16, Buffer>; 2] {
    let family = if port.ipv6 { AF_INET6 } else { AF_INET };
    [
        encode_attribute(FOU_ATTR_PORT, &port.port.to_be_bytes()),
        encode_attribute(FOU_ATTR_AF, &[family]),
    ]
}

fn decode_port<'a>(attributes: impl Iterator<Item = (u16, &'a [u8])>) -> Option<(GuePort, bool)> {
    let (mut port, mut ipv6, mut is_gue) = (None, None, false);
    for (kind, value) in attributes {
        match (kind, value) {
            (FOU_ATTR_PORT, &[high, low]) => port = Some(u16::from_be_bytes([high, low])),
            (FOU_ATTR_AF, &[family]) => ipv6 = Some(family == AF_INET6),
            (FOU_ATTR_TYPE, &[kind]) => is_gue = kind == FOU_ENCAP_GUE,
            _ => {}
        }
    }
    Some((GuePort { ipv6: ipv6?, port: port? }, is_gue))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::genl::Attributes;

    fn decode_attributes(
        attributes: impl IntoIterator<Item = Nlattr<u16, Buffer>>,
    ) -> Option<(GuePort, bool)> {
        let response: Attributes = attributes.into_iter().collect();
        decode_port(attribute_values(&response))
    }

    #[test]
    fn port_encoding_round_trips() {
        for ipv6 in [false, true] {
            let port = GuePort { ipv6, port: 6080 };
            let kind = |kind| encode_attribute(FOU_ATTR_TYPE, &[kind]);
            let gue = encode_port(port).into_iter().chain([kind(FOU_ENCAP_GUE)]);
            assert_eq!(decode_attributes(gue), Some((port, true)));
            let direct = encode_port(port).into_iter().chain([kind(1)]);
            assert_eq!(decode_attributes(direct), Some((port, false)));
        }
        assert_eq!(decode_attributes([encode_attribute(FOU_ATTR_AF, &[AF_INET])]), None, "no port");
        assert_eq!(decode_attributes([encode_attribute(FOU_ATTR_PORT, &[1])]), None, "half a port");
    }
}
