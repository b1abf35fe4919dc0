//! Accounts for every key of a VIP group, so that a new key does not compile until the export handles it.

use lvsmesh_core::model::{Garp, Vip, Vrrp};

use super::writer::Writer;

impl Writer {
    /// Notes the keys that keepalived lacks. The patterns must not get `..`.
    pub(super) fn add_vip_notes(&mut self, vip: &Vip) {
        let Vip {
            name,
            arbiters,
            // Written by `write_vrrp_instance`.
            addresses: _,
            excluded: _,
            interface: _,
            prefixes: _,
            labels: _,
            routes: _,
            rules: _,
            garp: Garp { repeat: _, refresh: _, interval: _ },
            // These decide which instances the director gets, their links and their priorities.
            failover_set: _,
            directors: _,
            preference: _,
            unnumbered: _,
            // `export` has a note for a routed group. keepalived adds any other VIP to its link, with its prefix.
            attach: _,
            routed: _,
            keep_prefix: _,
            // These only govern how the fleet behaves beside another router.
            probe: _,
            trial: _,
            vrrp:
                Vrrp {
                    coexist: _,
                    // Written by `write_vrrp_instance`.
                    vrid: _,
                    version: _,
                    advert_interval: _,
                    priority: _,
                    auth: _,
                    checksum: _,
                    peers: _,
                    virtual_mac: _,
                    sources: _,
                    interface: _,
                },
        } = vip;
        if !arbiters.is_empty() {
            self.add_note(format!("VIP group {name}: keepalived has no arbiters"));
        }
    }
}
