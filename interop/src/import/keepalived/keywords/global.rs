//! Keywords outside VRRP instances and virtual servers.

use super::definition::{Context, Keyword, changed, imported, not_needed, unsupported};

const ALERTS_NOTE: &str =
    "all recipients get all events; each event is sent once per fleet, not once per director";
const SCRIPTS_NOTE: &str = "no script is run at startup or shutdown: use a systemd unit, or `notify.script` in `agent.toml`";
const SNMP_NOTE: &str =
    "add `lvsctl snmp` to snmpd.conf: it serves the main tables of KEEPALIVED-MIB";
const SNMP_RFC_NOTE: &str =
    "`lvsctl snmp` serves only KEEPALIVED-MIB, not the MIBs of the VRRP RFCs";
const SNMP_INTERVAL_NOTE: &str = "`lvsctl snmp` refreshes its tables every two seconds";
const FIFO_NOTE: &str = "`notify.fifo` in `agent.toml`";
const FIFO_SCRIPT_NOTE: &str =
    "`notify.fifo` in `agent.toml` does not start a reader: run it as a separate service";
const ROUTES_NOTE: &str = "static routes and rules belong in the system's network configuration";
const PROCESS_NOTE: &str = "applies only to keepalived's own processes";
const RELOAD_NOTE: &str =
    "`lvsctl apply` validates a change and applies it to the whole fleet atomically";
const FIREWALL_NOTE: &str = "lvsmesh needs no firewall rules for this";
const GARP_NOTE: &str = "the holder sends gratuitous ARP on its own schedule";
const ADVERTS_NOTE: &str = "lvsmesh sends VRRP adverts, but elects its holder with Raft";
const BUFFERS_NOTE: &str = "applies only to keepalived's own sockets";
const IPROUTE_NOTE: &str = "routes and rules name their tables by number";
const BFD_NOTE: &str = "no BFD: a dead holder is detected when its lease expires";

pub(super) const TOP_LEVEL: &[Keyword] = &[
    imported("global_defs", "").with_block(Context::Global),
    imported("vrrp_instance", "a VIP group in `vips`").with_block(Context::Vrrp),
    imported("virtual_server", "one entry each in `services` and `pools`")
        .with_block(Context::VirtualServer),
    imported("virtual_server_group", "the service listens on all of the group's addresses")
        .with_list(),
    imported("vrrp_sync_group", "its VIP groups are in one failover set")
        .with_block(Context::SyncGroup),
    imported("vrrp_script", "`track.script` in `agent.toml`").with_block(Context::VrrpScript),
    imported("vrrp_track_process", "`track.process` in `agent.toml`")
        .with_block(Context::TrackProcess),
    imported("track_process", "`track.process` in `agent.toml`")
        .with_block(Context::TrackProcess)
        .newer_versions_only(),
    imported("track_file", "`track.file` in `agent.toml`").with_block(Context::TrackFile),
    imported("vrrp_track_file", "`track.file` in `agent.toml`").with_block(Context::TrackFile),
    unsupported("track_group", ROUTES_NOTE).with_block(Context::StaticTrackGroup),
    unsupported("bfd_instance", BFD_NOTE).with_block(Context::Bfd),
    not_needed("garp_group", GARP_NOTE).with_block(Context::GarpGroup),
    not_needed("linkbeat_interfaces", "applies only to keepalived's link monitoring").with_list(),
    not_needed("linkbeat_use_polling", "applies only to keepalived's link monitoring"),
    not_needed("interface_up_down_delays", "applies only to keepalived's link monitoring")
        .with_list(),
    unsupported(
        "static_ipaddress",
        "static addresses belong in the system's network configuration",
    )
    .with_list(),
    unsupported("static_routes", ROUTES_NOTE).with_list(),
    unsupported("static_rules", ROUTES_NOTE).with_list(),
    unsupported("SSL", "health checks send no client certificate").with_block(Context::Ssl),
    unsupported("net_namespace", "start lvs-agent in that network namespace instead"),
    unsupported("net_namespace_ipvs", "lvs-agent programs IPVS in its own network namespace"),
    not_needed("namespace_with_ipsets", FIREWALL_NOTE),
    not_needed("instance", PROCESS_NOTE),
    not_needed("use_pid_dir", PROCESS_NOTE),
    not_needed("child_wait_time", PROCESS_NOTE),
    imported("include", "the importer reads the included files in place of this line"),
    imported("includea", "the importer reads the included files in place of this line"),
    imported("includeb", "the importer reads the included files in place of this line"),
    imported("includem", "the importer reads the included files in place of this line"),
    imported("includer", "the importer reads the included files in place of this line"),
    imported("includew", "the importer reads the included files in place of this line"),
];

pub(super) const GLOBAL_DEFS: &[Keyword] = &[
    changed("router_id", "used as the director's name if several files are given without --node"),
    changed("lvs_id", "used as the director's name if no other is given").older_versions_only(),
    imported("vrrp_version", "default for `vips[].vrrp.version`"),
    changed("v3_checksum_as_v2", "default for `vips[].vrrp.checksum`").newer_versions_only(),
    imported("default_interface", "default for `vips[].interface`"),
    imported("lvs_timeouts", "`fleet.ipvs.timeouts`"),
    changed("lvs_sync_daemon", "`fleet.ipvs.sync`; the holder is the sync master"),
    not_needed("lvs_flush", "lvsmesh never flushes the table: it removes only what it created"),
    not_needed("lvs_flush_on_stop", "a stopping agent leaves the IPVS table in place"),
    not_needed("lvs_flush_onstop", "a stopping agent leaves the IPVS table in place"),
    imported("notification_email", "`fleet.notifications.mail.to`").with_list(),
    imported("notification_email_from", "`fleet.notifications.mail.from`"),
    imported("smtp_server", "`fleet.notifications.mail.server`"),
    imported("smtp_helo_name", "`fleet.notifications.mail.helo`"),
    changed("smtp_connect_timeout", "`fleet.notifications.mail.timeout`, for the whole delivery"),
    changed("smtp_alert", ALERTS_NOTE),
    changed("smtp_alert_vrrp", ALERTS_NOTE),
    changed("smtp_alert_checker", ALERTS_NOTE),
    unsupported("no_email_faults", ALERTS_NOTE),
    unsupported("no_checker_emails", ALERTS_NOTE),
    not_needed("checker_log_all_failures", "`lvsctl status` shows why a real server is down"),
    unsupported("rs_init_notifies", SCRIPTS_NOTE),
    unsupported("startup_script", SCRIPTS_NOTE),
    unsupported("startup_script_timeout", SCRIPTS_NOTE),
    unsupported("shutdown_script", SCRIPTS_NOTE),
    unsupported("shutdown_script_timeout", SCRIPTS_NOTE),
    imported("script_user", "`user` of each script in `agent.toml`"),
    not_needed("enable_script_security", "scripts that other users can change are always refused"),
    not_needed("use_symlink_paths", "a script is run by the path that is written")
        .newer_versions_only(),
    unsupported("set_supplementary_groups", "scripts run without supplementary groups")
        .newer_versions_only(),
    imported("notify_fifo", FIFO_NOTE),
    unsupported("notify_fifo_script", FIFO_SCRIPT_NOTE),
    imported("vrrp_notify_fifo", FIFO_NOTE),
    unsupported("vrrp_notify_fifo_script", FIFO_SCRIPT_NOTE),
    imported("lvs_notify_fifo", FIFO_NOTE),
    unsupported("lvs_notify_fifo_script", FIFO_SCRIPT_NOTE),
    not_needed("fifo_write_vrrp_states_on_reload", FIFO_NOTE),
    changed("vrrp_notify_priority_changes", "a FIFO gets no line if only the priority changes"),
    unsupported("snmp_socket", SNMP_NOTE),
    unsupported("enable_snmp_keepalived", SNMP_NOTE),
    unsupported("enable_snmp_vrrp", SNMP_NOTE),
    unsupported("enable_snmp_checker", SNMP_NOTE),
    unsupported("enable_snmp_rfc", SNMP_RFC_NOTE),
    unsupported("enable_snmp_rfcv2", SNMP_RFC_NOTE),
    unsupported("enable_snmp_rfcv3", SNMP_RFC_NOTE),
    unsupported(
        "enable_traps",
        "`lvsctl snmp` sends no traps; a notify script can call `snmptrap`",
    ),
    unsupported("snmp_vrrp_stats_update_interval", SNMP_INTERVAL_NOTE).newer_versions_only(),
    unsupported("snmp_vs_stats_update_interval", SNMP_INTERVAL_NOTE).newer_versions_only(),
    unsupported("snmp_rs_stats_update_interval", SNMP_INTERVAL_NOTE).newer_versions_only(),
    unsupported("enable_dbus", "no D-Bus: use lvsctl or gRPC"),
    unsupported("dbus_service_name", "no D-Bus: use lvsctl or gRPC"),
    unsupported("dbus_no_interface_name", "no D-Bus: use lvsctl or gRPC").newer_versions_only(),
    changed("vrrp_mcast_group4", "adverts go to 224.0.0.18 (RFC 9568 §5.1.1.2)"),
    changed("vrrp_mcast_group6", "adverts always go to ff02::12 (RFC 9568)"),
    changed("vrrp_garp_master_delay", "treated like the same keyword in a vrrp_instance"),
    changed("vrrp_garp_master_repeat", "default for `vips[].garp.repeat`"),
    not_needed("vrrp_garp_lower_prio_delay", GARP_NOTE),
    not_needed("vrrp_garp_lower_prio_repeat", GARP_NOTE),
    imported("vrrp_garp_master_refresh", "default for `vips[].garp.refresh`"),
    not_needed("vrrp_garp_master_refresh_repeat", GARP_NOTE),
    imported("vrrp_garp_interval", "`vips[].garp.interval`"),
    changed(
        "vrrp_gna_interval",
        "`vips[].garp.interval`: the longer of the ARP and NA intervals is used",
    ),
    not_needed("vrrp_min_garp", GARP_NOTE),
    not_needed("vrrp_garp_extra_if", GARP_NOTE),
    not_needed("vrrp_vmac_garp_intvl", GARP_NOTE),
    not_needed("vrrp_vmac_garp_all_if", GARP_NOTE).newer_versions_only(),
    not_needed("vrrp_down_timer_adverts", ADVERTS_NOTE),
    not_needed("vrrp_lower_prio_no_advert", ADVERTS_NOTE),
    not_needed("vrrp_higher_prio_send_advert", ADVERTS_NOTE),
    not_needed("vrrp_check_unicast_src", ADVERTS_NOTE),
    not_needed("vrrp_skip_check_adv_addr", ADVERTS_NOTE),
    changed(
        "vrrp_strict",
        "turns off authentication and `preempt_delay`; a difference where it implies `no_accept`",
    ),
    not_needed("vrrp_owner_ignore_adverts", ADVERTS_NOTE).newer_versions_only(),
    not_needed("log_unknown_vrids", ADVERTS_NOTE),
    unsupported("vrrp_iptables", FIREWALL_NOTE),
    unsupported("vrrp_ipsets", FIREWALL_NOTE),
    unsupported("nftables", FIREWALL_NOTE),
    not_needed("nftables_priority", FIREWALL_NOTE),
    not_needed("nftables_counters", FIREWALL_NOTE),
    not_needed("nftables_ifindex", FIREWALL_NOTE),
    unsupported(
        "nftables_ipvs",
        "lvsmesh creates a service for each address instead of one fwmark service",
    ),
    not_needed("nftables_ipvs_priority", FIREWALL_NOTE),
    not_needed("nftables_ipvs_start_fwmark", FIREWALL_NOTE),
    not_needed("disable_local_igmp", "lvsmesh names its macvlan devices itself"),
    not_needed("vmac_prefix", "lvsmesh names its macvlan devices itself"),
    not_needed("vmac_addr_prefix", "lvsmesh names its macvlan devices itself"),
    not_needed(
        "dynamic_interfaces",
        "lvs-agent always tolerates interfaces that appear or disappear at run time",
    ),
    not_needed(
        "allow_if_changes",
        "lvs-agent always tolerates interfaces that appear or disappear at run time",
    )
    .older_versions_only(),
    not_needed("vrrp_startup_delay", "a starting agent holds no VIP until it has the lease"),
    not_needed("vrrp_delay_after_boot", "a starting agent holds no VIP until it has the lease")
        .newer_versions_only(),
    not_needed("iproute_etc_dir", IPROUTE_NOTE).newer_versions_only(),
    not_needed("iproute_usr_dir", IPROUTE_NOTE).newer_versions_only(),
    not_needed("random_seed", "not applicable: no random values are generated"),
    not_needed("include_check", "an unreadable file is always reported"),
    not_needed("reload_check_config", RELOAD_NOTE),
    not_needed("reload_time_file", RELOAD_NOTE),
    not_needed("reload_repeat", RELOAD_NOTE),
    not_needed("reload_file", RELOAD_NOTE),
];

/// Keywords that tune keepalived's own processes. The document has no equivalent.
pub(super) const PROCESS_TUNING: &[Keyword] = &[
    not_needed("tmp_config_directory", PROCESS_NOTE),
    not_needed("config_save_dir", PROCESS_NOTE),
    not_needed("data_use_instance", PROCESS_NOTE),
    not_needed("json_version", PROCESS_NOTE).newer_versions_only(),
    not_needed("state_dump_file", PROCESS_NOTE).newer_versions_only(),
    not_needed("stats_dump_file", PROCESS_NOTE).newer_versions_only(),
    not_needed("json_dump_file", PROCESS_NOTE).newer_versions_only(),
    not_needed("state_file_location", PROCESS_NOTE).newer_versions_only(),
    not_needed("stats_file_location", PROCESS_NOTE).newer_versions_only(),
    not_needed("json_file_location", PROCESS_NOTE).newer_versions_only(),
    not_needed("umask", PROCESS_NOTE),
    not_needed("process_names", PROCESS_NOTE),
    not_needed("process_name", PROCESS_NOTE),
    not_needed("vrrp_process_name", PROCESS_NOTE),
    not_needed("checker_process_name", PROCESS_NOTE),
    not_needed("lvs_process_name", PROCESS_NOTE),
    not_needed("bfd_process_name", PROCESS_NOTE),
    not_needed("max_auto_priority", PROCESS_NOTE),
    not_needed("min_auto_priority_delay", PROCESS_NOTE),
    not_needed("vrrp_priority", PROCESS_NOTE),
    not_needed("checker_priority", PROCESS_NOTE),
    not_needed("bfd_priority", PROCESS_NOTE),
    not_needed("vrrp_no_swap", PROCESS_NOTE),
    not_needed("checker_no_swap", PROCESS_NOTE),
    not_needed("bfd_no_swap", PROCESS_NOTE),
    not_needed("vrrp_cpu_affinity", PROCESS_NOTE),
    not_needed("checker_cpu_affinity", PROCESS_NOTE),
    not_needed("bfd_cpu_affinity", PROCESS_NOTE),
    not_needed("vrrp_rt_priority", PROCESS_NOTE),
    not_needed("checker_rt_priority", PROCESS_NOTE),
    not_needed("bfd_rt_priority", PROCESS_NOTE),
    not_needed("vrrp_rlimit_rttime", PROCESS_NOTE),
    not_needed("checker_rlimit_rttime", PROCESS_NOTE),
    not_needed("bfd_rlimit_rttime", PROCESS_NOTE),
    not_needed("vrrp_rlimit_rtime", PROCESS_NOTE),
    not_needed("checker_rlimit_rtime", PROCESS_NOTE),
    not_needed("bfd_rlimit_rtime", PROCESS_NOTE),
    not_needed("vrrp_netlink_cmd_rcv_bufs", BUFFERS_NOTE),
    not_needed("vrrp_netlink_cmd_rcv_bufs_force", BUFFERS_NOTE),
    not_needed("vrrp_netlink_monitor_rcv_bufs", BUFFERS_NOTE),
    not_needed("vrrp_netlink_monitor_rcv_bufs_force", BUFFERS_NOTE),
    not_needed("lvs_netlink_cmd_rcv_bufs", BUFFERS_NOTE),
    not_needed("lvs_netlink_cmd_rcv_bufs_force", BUFFERS_NOTE),
    not_needed("lvs_netlink_monitor_rcv_bufs", BUFFERS_NOTE),
    not_needed("lvs_netlink_monitor_rcv_bufs_force", BUFFERS_NOTE),
    not_needed("process_monitor_rcv_bufs", BUFFERS_NOTE),
    not_needed("process_monitor_rcv_bufs_force", BUFFERS_NOTE),
    not_needed("vrrp_rx_bufs_policy", BUFFERS_NOTE),
    not_needed("vrrp_rx_bufs_multiplier", BUFFERS_NOTE),
    // Top-level keywords that keepalived also accepts in `global_defs`.
    unsupported("net_namespace", "start lvs-agent in that network namespace instead"),
    unsupported("net_namespace_ipvs", "lvs-agent programs IPVS in its own network namespace"),
    not_needed("namespace_with_ipsets", FIREWALL_NOTE),
    not_needed("instance", PROCESS_NOTE),
    not_needed("use_pid_dir", PROCESS_NOTE),
    not_needed("child_wait_time", PROCESS_NOTE),
    not_needed("linkbeat_use_polling", "applies only to keepalived's link monitoring"),
];

pub(super) const TRACK_GROUP: &[Keyword] = &[unsupported("group", ROUTES_NOTE).with_list()];

pub(super) const TRACK_FILE: &[Keyword] = &[
    imported("file", "`track.file.NAME.path`, or `pools[].check.file`"),
    imported("weight", "`track.file.NAME.weight`"),
    changed("init_file", "the file is not created; while it is absent, its value is 0"),
];

pub(super) const BFD: &[Keyword] = &[
    unsupported("neighbor_ip", BFD_NOTE),
    unsupported("neighbour_ip", BFD_NOTE),
    unsupported("source_ip", BFD_NOTE),
    unsupported("min_rx", BFD_NOTE),
    unsupported("min_tx", BFD_NOTE),
    unsupported("idle_tx", BFD_NOTE),
    unsupported("multiplier", BFD_NOTE),
    unsupported("multihop", BFD_NOTE).newer_versions_only(),
    unsupported("passive", BFD_NOTE),
    unsupported("ttl", BFD_NOTE),
    unsupported("hoplimit", BFD_NOTE),
    unsupported("max_hops", BFD_NOTE),
    unsupported("weight", BFD_NOTE),
    unsupported("vrrp", BFD_NOTE),
    unsupported("checker", BFD_NOTE),
];
