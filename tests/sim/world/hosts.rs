//! Hosts outside the fleet that use the first address of the first VIP group.

use std::net::{IpAddr, Ipv4Addr};

use lvsmesh_core::model::Auth;
use lvsmesh_core::packet::arp::Mac;
use lvsmesh_core::vip_engine::{AddressClaim, Packet};
use lvsmesh_core::vrrp::Advert;

use super::groups::possible_addresses;
use super::segments::advert_packet;
use super::{Event, MS, Time, World};

pub(super) const HOST_MAC: Mac = [2, 0, 0, 0, 9, 9];
const HOST_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 1, 0, 9));
const SEND_INTERVAL: Time = 1_000 * MS;
const MASTER_DOWN_INTERVAL: Time = 3_600 * MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Host {
    /// A real server without `arp_announce`: it sends ARP requests from the VIP, and answers nothing.
    Sends,
    /// A real server without `arp_ignore`, or a machine whose keepalived is frozen.
    Answers,
    /// Also sends gratuitous ARP.
    Announces,
    /// A VRRP master. It drops the fleet's adverts unless it `obeys` them.
    Master { priority: u8, obeys: bool },
    /// A VRRP router with another password and the highest priority. It drops the fleet's adverts.
    WrongPassword { has_address: bool },
    /// A VRRP backup, and when it last received a master's advert.
    Backup { priority: u8, heard_at: Time },
}

impl World {
    /// Replaces the host. It sends its first packets at once.
    pub(super) fn set_host(&mut self, host: Option<Host>) {
        self.trace_event(0, || format!("the other host is {host:?}"));
        self.segments.host = host;
        self.segments.host_generation += 1;
        self.schedule(self.now, Event::HostSends { generation: self.segments.host_generation });
    }

    pub(super) fn send_from_host(&mut self, generation: u64) {
        let Some(host) = self.segments.host.filter(|_| generation == self.segments.host_generation)
        else {
            return;
        };
        self.schedule(self.now + SEND_INTERVAL, Event::HostSends { generation });
        let claim = |is_request| {
            Packet::AddressClaim(AddressClaim {
                address: possible_addresses(0)[0],
                mac: HOST_MAC,
                is_request,
            })
        };
        let packets = match host {
            Host::Sends => vec![claim(true)],
            Host::Announces => vec![claim(false)],
            Host::Master { priority, .. } => {
                let advert = Advert { priority, ..Advert::from_vip(&self.segments.vips[0]) };
                vec![claim(false), advert_packet(HOST_ADDRESS, false, &advert)]
            }
            Host::WrongPassword { .. } => {
                let auth = Some(Auth::Pass("other".to_owned()));
                let advert =
                    Advert { priority: 250, auth, ..Advert::from_vip(&self.segments.vips[0]) };
                vec![advert_packet(HOST_ADDRESS, false, &advert)]
            }
            Host::Backup { priority, heard_at } if self.now >= heard_at + MASTER_DOWN_INTERVAL => {
                return self.set_host(Some(Host::Master { priority, obeys: true }));
            }
            Host::Answers | Host::Backup { .. } => Vec::new(),
        };
        for node in 0..self.segments.directors {
            packets.iter().for_each(|packet| self.deliver(node, 0, packet.clone()));
        }
    }

    pub(super) fn host_answers_for(&self, address: IpAddr) -> bool {
        matches!(
            self.segments.host,
            Some(
                Host::Answers
                    | Host::Announces
                    | Host::Master { .. }
                    | Host::WrongPassword { has_address: true }
            )
        ) && address == possible_addresses(0)[0]
    }

    pub(super) fn pass_advert_to_host(&mut self, advert: &Advert) {
        if let Some(Host::Master { priority, obeys: true } | Host::Backup { priority, .. }) =
            self.segments.host
            && advert.priority > priority
        {
            self.segments.host = Some(Host::Backup { priority, heard_at: self.now });
        }
    }
}
