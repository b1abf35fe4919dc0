//! Asks for every VIP on every link, and records the directors' answers and adverts as they enter the switch.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use nix::sys::socket::{
    AddressFamily, LinkAddr, MsgFlags, SockFlag, SockType, recvfrom, sendto, setsockopt, socket,
    sockopt,
};

use super::configuration::Configuration;
use super::kernel::Device;
use super::network::VIP_LINKS;
use super::observation::{Facts, Subject};
use crate::document::CLIENT;
use crate::lab::Lab;

/// Longer than the longest advert interval.
const WINDOW: Duration = Duration::from_millis(1300);

/// The host number from which the client asks, in each VIP's subnet.
const ASKER: u8 = 98;

const ARP: [u8; 2] = [0x08, 0x06];
const IPV4: [u8; 2] = [0x08, 0x00];
const IPV6: [u8; 2] = [0x86, 0xdd];
const ICMPV6: u8 = 58;
const VRRP: u8 = 112;

/// Returns the facts of each director. `devices` has their links.
pub(super) fn observe(
    lab: &Lab,
    configuration: &Configuration,
    devices: &[Vec<Device>; 2],
) -> [Facts; 2] {
    let capture = lab.open_capture_socket();
    setsockopt(&capture, sockopt::RcvBufForce, &(32 << 20)).expect("root may set any buffer");
    lab.node(CLIENT.0).namespace.run_inside(|| send_requests(configuration));
    std::thread::sleep(WINDOW);
    let (mut facts, mut buffer) = (<[Facts; 2]>::default(), [0_u8; 512]);
    socket2::SockRef::from(&capture).set_nonblocking(true).expect("the socket is open");
    while let Ok((length, Some(from))) = recvfrom::<LinkAddr>(capture.as_raw_fd(), &mut buffer) {
        for (devices, facts) in devices.iter().zip(&mut facts) {
            let device = devices.iter().find(|it| it.switch_port == Some(from.ifindex()));
            if let Some(device) = device.filter(|_| from.pkttype() != libc::PACKET_OUTGOING) {
                record_frame(&buffer[..length], device, configuration, facts);
            }
        }
    }
    facts
}

fn send_requests(configuration: &Configuration) {
    let sender = socket(AddressFamily::Packet, SockType::Raw, SockFlag::SOCK_CLOEXEC, None)
        .expect("root may open a packet socket");
    let interfaces = nix::ifaddrs::getifaddrs().expect("the links can be listed");
    for interface in
        interfaces.filter(|it| VIP_LINKS.iter().any(|link| link.name == it.interface_name))
    {
        let Some(link) = interface.address.as_ref().and_then(|it| it.as_link_addr()) else {
            continue;
        };
        let mac = link.addr().expect("a veth has a MAC address");
        for (_, vip) in configuration.addresses() {
            let frame = match vip.address {
                IpAddr::V4(target) => arp_request(mac, target),
                IpAddr::V6(target) => neighbour_solicitation(mac, target),
            };
            sendto(sender.as_raw_fd(), &frame, link, MsgFlags::empty()).expect("the link is up");
        }
    }
}

/// RFC 826.
fn arp_request(mac: [u8; 6], target: Ipv4Addr) -> Vec<u8> {
    let [a, b, c, _] = target.octets();
    let header = [0, 1, 8, 0, 6, 4, 0, 1];
    [&[0xff; 6][..], &mac, &ARP, &header, &mac, &[a, b, c, ASKER], &[0; 6], &target.octets()]
        .concat()
}

/// RFC 4861 §4.3, from a link-local address.
fn neighbour_solicitation(mac: [u8; 6], target: Ipv6Addr) -> Vec<u8> {
    let [.., a, b, c] = target.octets();
    let source = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, ASKER.into()).octets();
    let group = [0xff, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0xff, a, b, c];
    let mut message = [&[135, 0, 0, 0, 0, 0, 0, 0][..], &target.octets(), &[1, 1], &mac].concat();
    let covered = [&source[..], &group, &[0, 32, 0, ICMPV6], &message].concat();
    let sum = covered.chunks(2).fold(0_u16, |sum, pair| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes([pair[0], pair[1]]));
        sum + u16::from(carry)
    });
    message[2..4].copy_from_slice(&(!sum).to_be_bytes());
    let header = [0x60, 0, 0, 0, 0, 32, ICMPV6, 255];
    [&[0x33, 0x33, 0xff, a, b, c][..], &mac, &IPV6, &header, &source, &group, &message].concat()
}

fn to_address(bytes: &[u8]) -> Option<IpAddr> {
    let ipv4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    ipv4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// Adds the facts of a frame that a director has sent on `device`. Returns `None` if it has none.
fn record_frame(
    frame: &[u8],
    device: &Device,
    configuration: &Configuration,
    facts: &mut Facts,
) -> Option<()> {
    let describe_mac = |bytes: &[u8]| {
        let mac = Vec::from_iter(bytes.iter().map(|byte| format!("{byte:02x}"))).join(":");
        if device.mac.as_ref() == Some(&mac) { "the link's MAC".to_owned() } else { mac }
    };
    let (source_mac, packet) = (frame.get(6..12)?, frame.get(14..)?);
    let link = device.name.clone();
    let (source, destination, message) = match <[u8; 2]>::try_from(frame.get(12..14)?).ok()? {
        ARP if *packet.get(7)? == 2 && *packet.get(27)? == ASKER => {
            let vip = to_address(packet.get(14..18)?)?;
            facts.add(Subject::Answer { vip, link }, describe_mac(packet.get(8..14)?));
            return Some(());
        }
        IPV6 if *packet.get(6)? == ICMPV6 && *packet.get(40)? == 136 && packet[39] == ASKER => {
            let vip = to_address(packet.get(48..64)?)?;
            configuration.find_vip(vip)?;
            facts.add(Subject::Answer { vip, link }, describe_mac(packet.get(66..72)?));
            return Some(());
        }
        IPV4 if *packet.get(9)? == VRRP => {
            (packet.get(12..16)?, packet.get(16..20)?, packet.get(20..)?)
        }
        IPV6 if *packet.get(6)? == VRRP => {
            (packet.get(8..24)?, packet.get(24..40)?, packet.get(40..)?)
        }
        _ => return None,
    };
    let vrid = *message.get(1)?;
    facts
        .add(Subject::Advert { vrid, link: link.clone() }, describe_advert(message, source.len())?);
    let (source, destination) = (to_address(source)?, to_address(destination)?);
    let path = format!("from {source} to {destination} with {}", describe_mac(source_mac));
    facts.add(Subject::AdvertPath { vrid, link }, path);
    Some(())
}

/// RFC 3768 §5.1 and RFC 9568 §5.1.
fn describe_advert(message: &[u8], address_len: usize) -> Option<String> {
    let (version, count) = (message.first()? >> 4, usize::from(*message.get(3)?));
    let (addresses, rest) = message.get(8..)?.split_at_checked(count * address_len)?;
    // A receiver accepts the addresses in any order.
    let mut addresses = Vec::from_iter(addresses.chunks(address_len).filter_map(to_address));
    addresses.sort();
    let password =
        String::from_utf8_lossy(rest.get(..8).filter(|_| version == 2).unwrap_or_default());
    let password = password.trim_end_matches('\0');
    Some(format!("version {version}, timing {:?}, {addresses:?} {password}", message.get(4..6)?))
}
