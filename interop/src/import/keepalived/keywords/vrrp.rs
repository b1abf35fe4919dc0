//! Words of VRRP instances and what belongs to them.

use super::definition::{Context, Keyword, changed, idle, not, taken};

const SCRIPTS: &str = "`notify.script` in `agent.toml`";
const ALERTS: &str =
    "all recipients get all events; each event is sent once per fleet, not once per director";
const TRACKING: &str =
    "failover depends only on the Raft-backed VIP lease, which a failed node loses";
const PROCESS: &str = "`track.process` in `agent.toml`";
const GARP: &str = "the holder sends gratuitous ARP on its own schedule";
const PACE: &str = "set `vips[].garp.interval` for each VIP group of the interface";
const ADVERTS: &str = "lvsmesh sends VRRP adverts, but elects its holder with Raft";
const MAC: &str = "the virtual MAC applies to the instance's own interface and addresses";
const HMAC: &str = "no HMAC in VRRP; lease messages are authenticated";
const SOURCE: &str = "adverts come from the interface's first address";

pub(super) const INSTANCE: &[Keyword] = &[
    taken("interface", "`vips[].interface`"),
    taken("virtual_router_id", "`vips[].vrrp.vrid`"),
    changed(
        "priority",
        "`vips[].vrrp.priority` is set to the highest of the directors' priorities; `vips[].preference` keeps their order",
    ),
    taken("advert_int", "`vips[].vrrp.advert_interval`"),
    taken("version", "`vips[].vrrp.version`"),
    taken("virtual_ipaddress", "`vips[].addresses`").listing(),
    taken("virtual_ipaddress_excluded", "`vips[].excluded`").listing(),
    taken("authentication", "`vips[].vrrp.auth`").holding(Context::Authentication),
    not("auth_hmac", HMAC).holding(Context::AuthHmac).newer(),
    idle(
        "state",
        "an election chooses the master; `vips[].preference` lists the preferred directors",
    ),
    taken("nopreempt", "`fleet.failback: never`"),
    taken(
        "preempt",
        "`fleet.failback: immediate`, which is also imported without this keyword, because keepalived preempts by default",
    ),
    taken("preempt_delay", "`fleet.failback`, delayed"),
    changed(
        "old_unicast_checksum",
        "`vips[].vrrp.checksum` chooses between the two checksums of version 3",
    ),
    changed("v3_checksum_as_v2", "`vips[].vrrp.checksum: plain`").newer(),
    not("mcast_dst_ip", "adverts go to 224.0.0.18 (RFC 9568 §5.1.1.2)"),
    not("mcast_src_ip", SOURCE),
    changed("unicast_src_ip", "adverts come from the interface's first address"),
    idle("track_src_ip", SOURCE),
    taken("unicast_peer", "`vips[].vrrp.peers: unicast` and `vips[].vrrp.unicast_peers`").listing(),
    idle("unicast_ttl", "adverts are sent with TTL 255"),
    idle("unicast_fault_no_peer", "`lvsctl status` warns if there is no peer"),
    idle(
        "check_unicast_src",
        "any router outside the fleet counts as external, whether or not it is listed as a unicast peer",
    ),
    taken(
        "use_vmac",
        "`vips[].vrrp.virtual_mac`; lvsmesh names the device, and the VIP is on `lo`",
    ),
    not("use_vmac_addr", MAC),
    idle("vmac_xmit_base", "adverts always leave by the parent interface"),
    idle("netlink_notify_msg", MAC).newer(),
    not("use_ipvlan", "no ipvlan device: the VIP is on the interface itself"),
    not("vrf", "there is no VRF setting: set `vips[].interface` to an interface in that VRF"),
    idle("native_ipv6", "the address family follows from the addresses"),
    idle("accept", "the holder always accepts packets for the VIP"),
    not("no_accept", "the holder always accepts packets for the VIP; virtual services need that"),
    taken("no_virtual_ipaddress", "`addresses: []`").newer(),
    taken("virtual_routes", "`vips[].routes`").listing(),
    taken("virtual_rules", "`vips[].rules`").listing(),
    idle("promote_secondaries", "VIPs are /32 addresses, so none is a secondary address"),
    idle("dont_track_primary", TRACKING),
    idle("linkbeat_use_polling", "applies only to keepalived's link monitoring"),
    changed("lvs_sync_daemon_interface", "`fleet.ipvs.sync`; the holder is the sync master"),
    idle("kernel_rx_buf_size", "applies only to keepalived's own sockets"),
    idle("debug", "applies only to keepalived's own log"),
    idle("down_timer_adverts", ADVERTS),
    idle("lower_prio_no_advert", ADVERTS),
    idle("higher_prio_send_advert", ADVERTS),
    idle("skip_check_adv_addr", ADVERTS),
    idle("strict_mode", ADVERTS),
    idle("owner_ignore_adverts", ADVERTS).newer(),
    changed(
        "garp_master_delay",
        "gratuitous ARP is always spread over five seconds; a delay of 0 halves `garp.repeat`",
    ),
    changed(
        "garp_master_repeat",
        "`vips[].garp.repeat`, doubled because keepalived sends a second burst after garp_master_delay",
    ),
    idle("garp_lower_prio_delay", GARP),
    idle("garp_lower_prio_repeat", GARP),
    taken("garp_master_refresh", "`vips[].garp.refresh`"),
    idle("garp_master_refresh_repeat", GARP),
    idle("garp_extra_if", GARP),
    idle("vmac_garp_intvl", GARP).newer(),
];

pub(super) const AUTHENTICATION: &[Keyword] = &[
    taken("auth_type", "`vips[].vrrp.auth.pass` for PASS; AH is not supported"),
    taken("auth_pass", "`vips[].vrrp.auth.pass`, its first 8 bytes as keepalived sends them"),
];

pub(super) const AUTH_HMAC: &[Keyword] = &[
    not("key", HMAC),
    not("active_key", HMAC),
    not("anti_replay", HMAC),
    not("time_window", HMAC),
    not("mode", HMAC),
];

/// In instances and in sync groups.
pub(super) const NOTIFY: &[Keyword] = &[
    taken("notify_master", SCRIPTS),
    taken("notify_backup", SCRIPTS),
    taken("notify_fault", SCRIPTS),
    taken("notify_stop", SCRIPTS),
    taken("notify_deleted", SCRIPTS),
    taken("notify", SCRIPTS),
    not("notify_master_rx_lower_pri", "use notify_master, which runs again after a split"),
    idle(
        "notify_priority_changes",
        "the VRRP priority is the same for the whole fleet, and does not change",
    ),
    changed("smtp_alert", ALERTS),
];

/// In instances and in sync groups.
pub(super) const TRACK: &[Keyword] = &[
    taken("track_interface", "`track.interface` in `agent.toml`").listing(),
    taken("track_script", "`track.script` in `agent.toml`").listing(),
    taken("track_file", "`track.file` in `agent.toml`").listing(),
    taken("track_process", PROCESS).listing(),
    not("track_bfd", TRACKING).listing(),
];

pub(super) const SYNC_GROUP: &[Keyword] = &[
    changed("group", "all VIP groups of a fleet always move together").listing(),
    idle("global_tracking", TRACKING),
    idle("sync_group_tracking_weight", TRACKING),
];

pub(super) const GARP_GROUP: &[Keyword] = &[
    not("garp_interval", PACE),
    not("gna_interval", PACE),
    idle("interface", PACE),
    idle("interfaces", PACE).listing(),
];

pub(super) const SCRIPT: &[Keyword] = &[
    taken("script", "`track.script.NAME.command`"),
    taken("interval", "`track.script.NAME.interval`"),
    taken("timeout", "`track.script.NAME.timeout`"),
    taken("weight", "`track.script.NAME.weight`"),
    taken("rise", "`track.script.NAME.rise`"),
    taken("fall", "`track.script.NAME.fall`"),
    taken("user", "`track.script.NAME.user`"),
    changed(
        "init_fail",
        "a mandatory script always starts as failed; a weight counts only from the first result",
    ),
];

pub(super) const TRACK_PROCESS: &[Keyword] = &[
    taken("process", PROCESS),
    taken("param_match", PROCESS),
    taken("weight", PROCESS),
    taken("quorum", PROCESS),
    taken("quorum_max", PROCESS),
    taken("fork_delay", PROCESS),
    taken("terminate_delay", PROCESS),
    taken("delay", PROCESS),
    taken("full_command", PROCESS),
];
