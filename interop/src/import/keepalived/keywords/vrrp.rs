//! Keywords of VRRP instances, sync groups and related blocks.

use super::definition::{Context, Keyword, changed, imported, not_needed, unsupported};

const SCRIPTS_NOTE: &str = "`notify.script` in `agent.toml`";
const ALERTS_NOTE: &str =
    "all recipients get all events; each event is sent once per fleet, not once per director";
const TRACKING_NOTE: &str =
    "failover depends only on the Raft-backed VIP lease, which a failed node loses";
const SYNC_WEIGHTS_NOTE: &str = "tracking weights always count for the whole failover set";
const PROCESS_NOTE: &str = "`track.process` in `agent.toml`";
const GARP_NOTE: &str = "the holder sends gratuitous ARP on its own schedule";
const GARP_INTERVAL_NOTE: &str = "set `vips[].garp.interval` for each VIP group of the interface";
const ADVERTS_NOTE: &str = "lvsmesh sends VRRP adverts, but elects its holder with Raft";
const VMAC_NOTE: &str = "the virtual MAC applies to the instance's own interface and addresses";
const HMAC_NOTE: &str = "no HMAC in VRRP; lease messages are authenticated";
const SOURCE_ADDRESS_NOTE: &str =
    "`vips[].vrrp.sources`, which lists the addresses of all directors";

pub(super) const INSTANCE: &[Keyword] = &[
    imported("interface", "`vips[].interface`"),
    imported("virtual_router_id", "`vips[].vrrp.vrid`"),
    changed(
        "priority",
        "`vips[].vrrp.priority` is set to the highest of the directors' priorities; `vips[].preference` keeps their order",
    ),
    imported("advert_int", "`vips[].vrrp.advert_interval`"),
    imported("version", "`vips[].vrrp.version`"),
    imported("virtual_ipaddress", "`vips[].addresses`").with_list(),
    imported("virtual_ipaddress_excluded", "`vips[].excluded`").with_list(),
    imported("authentication", "`vips[].vrrp.auth`").with_block(Context::Authentication),
    unsupported("auth_hmac", HMAC_NOTE).with_block(Context::AuthHmac).newer_versions_only(),
    not_needed(
        "state",
        "an election chooses the master; `vips[].preference` lists the preferred directors",
    ),
    imported("nopreempt", "`fleet.failback: never`"),
    imported(
        "preempt",
        "`fleet.failback: immediate`, which is also imported without this keyword, because keepalived preempts by default",
    ),
    imported("preempt_delay", "`fleet.failback`, delayed"),
    changed(
        "old_unicast_checksum",
        "`vips[].vrrp.checksum` chooses between the two checksums of version 3",
    ),
    changed("v3_checksum_as_v2", "`vips[].vrrp.checksum: plain`").newer_versions_only(),
    changed("mcast_dst_ip", "adverts go to 224.0.0.18 (RFC 9568 §5.1.1.2)"),
    imported("mcast_src_ip", SOURCE_ADDRESS_NOTE),
    imported("unicast_src_ip", SOURCE_ADDRESS_NOTE),
    changed(
        "track_src_ip",
        "a director that loses its source address warns, and uses the interface's first",
    ),
    imported("unicast_peer", "`vips[].vrrp.peers: unicast` and `vips[].vrrp.unicast_peers`")
        .with_list(),
    not_needed("unicast_ttl", "adverts are sent with TTL 255"),
    not_needed("unicast_fault_no_peer", "`lvsctl status` warns if there is no peer"),
    not_needed(
        "check_unicast_src",
        "any router outside the fleet counts as external, whether or not it is listed as a unicast peer",
    ),
    changed(
        "use_vmac",
        "`vips[].vrrp.virtual_mac`; lvsmesh names the device, and the VIP is on `lo`",
    ),
    unsupported("use_vmac_addr", VMAC_NOTE),
    changed(
        "vmac_xmit_base",
        "adverts always leave by the parent interface, multicast ones from the virtual MAC",
    ),
    not_needed("netlink_notify_msg", VMAC_NOTE).newer_versions_only(),
    unsupported("use_ipvlan", "no ipvlan device: the VIP is on the interface itself"),
    unsupported(
        "vrf",
        "there is no VRF setting: set `vips[].interface` to an interface in that VRF",
    ),
    not_needed("native_ipv6", "the address family follows from the addresses"),
    not_needed("accept", "the holder always accepts packets for the VIP"),
    unsupported(
        "no_accept",
        "the holder always accepts packets for the VIP; virtual services need that",
    ),
    imported("no_virtual_ipaddress", "`addresses: []`").newer_versions_only(),
    imported("virtual_routes", "`vips[].routes`").with_list(),
    imported("virtual_rules", "`vips[].rules`").with_list(),
    not_needed(
        "promote_secondaries",
        "the agent sets the sysctl itself while a VIP has its prefix",
    ),
    changed(
        "dont_track_primary",
        "without this link the other VIPs stay up, but a director that has it is preferred",
    ),
    not_needed("linkbeat_use_polling", "applies only to keepalived's link monitoring"),
    changed("lvs_sync_daemon_interface", "`fleet.ipvs.sync`; the holder is the sync master"),
    not_needed("kernel_rx_buf_size", "applies only to keepalived's own sockets"),
    not_needed("debug", "applies only to keepalived's own log"),
    not_needed("down_timer_adverts", ADVERTS_NOTE),
    not_needed(
        "timer_expired_backup",
        "a holder that is starved of CPU time loses its lease, so no delay limit is needed",
    )
    .newer_versions_only(),
    not_needed(
        "thread_timer_expired",
        "a holder that is starved of CPU time loses its lease, so no delay limit is needed",
    )
    .newer_versions_only(),
    not_needed("lower_prio_no_advert", ADVERTS_NOTE),
    not_needed("higher_prio_send_advert", ADVERTS_NOTE),
    not_needed("skip_check_adv_addr", ADVERTS_NOTE),
    changed("strict_mode", "as `vrrp_strict`, for one instance"),
    not_needed("owner_ignore_adverts", ADVERTS_NOTE).newer_versions_only(),
    changed(
        "garp_master_delay",
        "gratuitous ARP is always spread over five seconds; a delay of 0 halves `garp.repeat`",
    ),
    changed(
        "garp_master_repeat",
        "`vips[].garp.repeat`, doubled because keepalived sends a second burst after garp_master_delay",
    ),
    not_needed("garp_lower_prio_delay", GARP_NOTE),
    not_needed("garp_lower_prio_repeat", GARP_NOTE),
    imported("garp_master_refresh", "`vips[].garp.refresh`"),
    not_needed("garp_master_refresh_repeat", GARP_NOTE),
    not_needed("garp_extra_if", GARP_NOTE),
    not_needed("vmac_garp_intvl", GARP_NOTE).newer_versions_only(),
];

pub(super) const AUTHENTICATION: &[Keyword] = &[
    imported("auth_type", "`vips[].vrrp.auth.pass` for PASS; AH is not supported"),
    imported("auth_pass", "`vips[].vrrp.auth.pass`, its first 8 bytes as keepalived sends them"),
];

pub(super) const AUTH_HMAC: &[Keyword] = &[
    unsupported("key", HMAC_NOTE),
    unsupported("active_key", HMAC_NOTE),
    unsupported("anti_replay", HMAC_NOTE),
    unsupported("time_window", HMAC_NOTE),
    unsupported("mode", HMAC_NOTE),
];

pub(super) const NOTIFY: &[Keyword] = &[
    imported("notify_master", SCRIPTS_NOTE),
    imported("notify_backup", SCRIPTS_NOTE),
    imported("notify_fault", SCRIPTS_NOTE),
    imported("notify_stop", SCRIPTS_NOTE),
    imported("notify_deleted", SCRIPTS_NOTE),
    imported("notify", SCRIPTS_NOTE),
    unsupported("notify_master_rx_lower_pri", "use notify_master, which runs again after a split"),
    changed("notify_priority_changes", "a FIFO gets no line if only the priority changes"),
    changed("smtp_alert", ALERTS_NOTE),
];

pub(super) const TRACK: &[Keyword] = &[
    imported("track_interface", "`track.interface` in `agent.toml`").with_list(),
    imported("track_script", "`track.script` in `agent.toml`").with_list(),
    imported("track_file", "`track.file` in `agent.toml`").with_list(),
    imported("track_process", PROCESS_NOTE).with_list(),
    unsupported("track_bfd", TRACKING_NOTE).with_list(),
];

pub(super) const SYNC_GROUP: &[Keyword] = &[
    imported("group", "`vips[].failover_set`").with_list(),
    not_needed("global_tracking", SYNC_WEIGHTS_NOTE),
    not_needed("sync_group_tracking_weight", SYNC_WEIGHTS_NOTE),
];

pub(super) const GARP_GROUP: &[Keyword] = &[
    unsupported("garp_interval", GARP_INTERVAL_NOTE),
    unsupported("gna_interval", GARP_INTERVAL_NOTE),
    not_needed("interface", GARP_INTERVAL_NOTE),
    not_needed("interfaces", GARP_INTERVAL_NOTE).with_list(),
];

pub(super) const SCRIPT: &[Keyword] = &[
    imported("script", "`track.script.NAME.command`"),
    imported("interval", "`track.script.NAME.interval`"),
    imported("timeout", "`track.script.NAME.timeout`"),
    imported("weight", "`track.script.NAME.weight`"),
    imported("rise", "`track.script.NAME.rise`"),
    imported("fall", "`track.script.NAME.fall`"),
    imported("user", "`track.script.NAME.user`"),
    changed(
        "init_fail",
        "a mandatory script always starts as failed; a weight counts only from the first result",
    ),
];

pub(super) const TRACK_PROCESS: &[Keyword] = &[
    imported("process", PROCESS_NOTE),
    imported("param_match", PROCESS_NOTE),
    imported("weight", PROCESS_NOTE),
    imported("quorum", PROCESS_NOTE),
    imported("quorum_max", PROCESS_NOTE),
    imported("fork_delay", PROCESS_NOTE),
    imported("terminate_delay", PROCESS_NOTE),
    imported("delay", PROCESS_NOTE),
    imported("full_command", PROCESS_NOTE),
];
