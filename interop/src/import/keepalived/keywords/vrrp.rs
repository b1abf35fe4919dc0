//! Words of VRRP instances and what belongs to them.

use super::keyword::{Context, Word, changed, idle, not, taken};

const SCRIPTS: &str = "`notify.script` in `agent.toml`";
const ALERTS: &str = "whoever gets mail is told everything, once for the whole fleet";
const TRACKING: &str = "only the lease decides who holds; a node that fails loses it";
const PROCESS: &str = "`track.process` in `agent.toml`";
const GARP: &str = "the holder's gratuitous ARP has a schedule of its own";
const PACE: &str = "say `vips[].garp.interval` for each VIP group of the interface";
const ADVERTS: &str = "lvsmesh announces itself by VRRP but is not governed by it";
const MAC: &str = "the virtual MAC is that of the instance's own interface and addresses";
const HMAC: &str = "no HMAC authentication: the lease's own messages are authenticated";
const SOURCE: &str = "adverts come from the interface's first address";

pub(super) const INSTANCE: &[Word] = &[
    taken("interface", "`vips[].interface`"),
    taken("virtual_router_id", "`vips[].vrrp.vrid`"),
    changed(
        "priority",
        "`vips[].vrrp.priority` is the highest of the pair; the order is `vips[].preference`",
    ),
    taken("advert_int", "`vips[].vrrp.advert_interval`"),
    taken("version", "`vips[].vrrp.version`"),
    taken("virtual_ipaddress", "`vips[].addresses`").listing(),
    taken("virtual_ipaddress_excluded", "`vips[].excluded`").listing(),
    taken("authentication", "`vips[].vrrp.auth`").holding(Context::Authentication),
    not("auth_hmac", HMAC).holding(Context::AuthHmac).newer(),
    idle("state", "nobody holds before it has the lease; the order is `vips[].preference`"),
    taken("nopreempt", "`fleet.failback: never`"),
    taken("preempt", "`fleet.failback: immediate`, also without this word"),
    taken("preempt_delay", "`fleet.failback`, delayed"),
    changed(
        "old_unicast_checksum",
        "`vips[].vrrp.checksum` chooses between the two checksums of version 3",
    ),
    changed("v3_checksum_as_v2", "`vips[].vrrp.checksum: plain`").newer(),
    not("mcast_dst_ip", "adverts go to 224.0.0.18 (RFC 9568 §5.1.1.2)"),
    not("mcast_src_ip", SOURCE),
    changed(
        "unicast_src_ip",
        "adverts come from the interface's first address; a peer that another file names here is a director",
    ),
    idle("track_src_ip", SOURCE),
    taken(
        "unicast_peer",
        "`vips[].vrrp.peers: unicast`; directors are known, others go to `vips[].vrrp.unicast_peers`",
    )
    .listing(),
    idle("unicast_ttl", "adverts go out with TTL 255"),
    idle("unicast_fault_no_peer", "`lvsctl status` says when there is no peer"),
    idle("check_unicast_src", "whoever is no member is a foreign router, listed or not"),
    taken("use_vmac", "`vips[].vrrp.virtual_mac`; the device has a name of lvsmesh's, and the VIP is on `lo`"),
    not("use_vmac_addr", MAC),
    idle("vmac_xmit_base", "adverts always leave by the parent interface"),
    idle("netlink_notify_msg", MAC).newer(),
    not("use_ipvlan", "no ipvlan device: the VIP is on the interface itself"),
    not("vrf", "no VRF: the interface is named"),
    idle("native_ipv6", "the addresses say which family it is"),
    idle("accept", "the holder answers at the address"),
    not("no_accept", "the holder answers at the address: a virtual service needs it to"),
    not("no_virtual_ipaddress", "a VIP group has addresses").newer(),
    taken("virtual_routes", "`vips[].routes`").listing(),
    taken("virtual_rules", "`vips[].rules`").listing(),
    idle("promote_secondaries", "VIPs are /32 addresses: none is another's primary"),
    idle("dont_track_primary", TRACKING),
    idle("linkbeat_use_polling", "how keepalived watches links"),
    changed("lvs_sync_daemon_interface", "`fleet.ipvs.sync`: follows whoever holds the VIPs"),
    idle("kernel_rx_buf_size", "sizes of keepalived's own sockets"),
    idle("debug", "keepalived's own log"),
    idle("down_timer_adverts", ADVERTS),
    idle("lower_prio_no_advert", ADVERTS),
    idle("higher_prio_send_advert", ADVERTS),
    idle("skip_check_adv_addr", ADVERTS),
    idle("strict_mode", ADVERTS),
    idle("owner_ignore_adverts", ADVERTS).newer(),
    changed("garp_master_delay", "announcements thin out over five seconds; 0 halves their number"),
    changed("garp_master_repeat", "`vips[].garp.repeat`: twice as many, as keepalived repeats them after garp_master_delay"),
    idle("garp_lower_prio_delay", GARP),
    idle("garp_lower_prio_repeat", GARP),
    taken("garp_master_refresh", "`vips[].garp.refresh`"),
    idle("garp_master_refresh_repeat", GARP),
    idle("garp_extra_if", GARP),
    idle("vmac_garp_intvl", GARP).newer(),
];

pub(super) const AUTHENTICATION: &[Word] = &[
    taken("auth_type", "`vips[].vrrp.auth.pass` for PASS; AH is not supported"),
    taken("auth_pass", "`vips[].vrrp.auth.pass`, its first 8 bytes as keepalived sends them"),
];

pub(super) const AUTH_HMAC: &[Word] = &[
    not("key", HMAC),
    not("active_key", HMAC),
    not("anti_replay", HMAC),
    not("time_window", HMAC),
    not("mode", HMAC),
];

/// In instances and in sync groups.
pub(super) const NOTIFY: &[Word] = &[
    taken("notify_master", SCRIPTS),
    taken("notify_backup", SCRIPTS),
    taken("notify_fault", SCRIPTS),
    taken("notify_stop", SCRIPTS),
    taken("notify_deleted", SCRIPTS),
    taken("notify", SCRIPTS),
    not(
        "notify_master_rx_lower_pri",
        "no script is run for adverts; `lvsctl events` shows a foreign master",
    ),
    idle(
        "notify_priority_changes",
        "the priority is the same for the whole fleet, and never changes by itself",
    ),
    changed("smtp_alert", ALERTS),
];

/// In instances and in sync groups.
pub(super) const TRACK: &[Word] = &[
    taken("track_interface", "`track.interface` in `agent.toml`").listing(),
    taken("track_script", "`track.script` in `agent.toml`").listing(),
    taken("track_file", "`track.file` in `agent.toml`").listing(),
    taken("track_process", PROCESS).listing(),
    not("track_bfd", TRACKING).listing(),
];

pub(super) const SYNC_GROUP: &[Word] = &[
    changed("group", "all VIP groups of a fleet move together anyway").listing(),
    idle("global_tracking", TRACKING),
    idle("sync_group_tracking_weight", TRACKING),
];

pub(super) const GARP_GROUP: &[Word] = &[
    not("garp_interval", PACE),
    not("gna_interval", PACE),
    idle("interface", PACE),
    idle("interfaces", PACE).listing(),
];

pub(super) const SCRIPT: &[Word] = &[
    taken("script", "`track.script.NAME.command`"),
    taken("interval", "`track.script.NAME.interval`"),
    taken("timeout", "`track.script.NAME.timeout`"),
    taken("weight", "`track.script.NAME.weight`"),
    taken("rise", "`track.script.NAME.rise`"),
    taken("fall", "`track.script.NAME.fall`"),
    taken("user", "`track.script.NAME.user`"),
    idle("init_fail", "nobody hands the VIPs to a director before its programs have passed"),
];

pub(super) const TRACK_PROCESS: &[Word] = &[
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
