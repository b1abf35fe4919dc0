//! Words outside VRRP instances and virtual servers.

use super::definition::{Context, Keyword, changed, idle, not, taken};

const ALERTS: &str =
    "all recipients get all events; each event is sent once per fleet, not once per director";
const SCRIPTS: &str = "no script is run at startup or shutdown: use a systemd unit, or `notify.script` in `agent.toml`";
const SNMP: &str = "no SNMP: metrics are available through Prometheus and OTLP";
const FIFO: &str = "`notify.fifo` in `agent.toml`";
const FIFO_SCRIPT: &str =
    "`notify.fifo` in `agent.toml` does not start a reader: run it as a separate service";
const ROUTES: &str = "static routes and rules belong in the system's network configuration";
const PROCESS_NOTE: &str = "applies only to keepalived's own processes";
const RELOAD: &str =
    "`lvsctl apply` validates a change and applies it to the whole fleet atomically";
const FIREWALL: &str = "lvsmesh needs no firewall rules for this";
const GARP: &str = "the holder sends gratuitous ARP on its own schedule";
const ADVERTS: &str = "lvsmesh sends VRRP adverts, but elects its holder with Raft";
const BUFFERS: &str = "applies only to keepalived's own sockets";
const BFD_NOTE: &str = "no BFD: a dead holder is detected when its lease expires";

pub(super) const TOP: &[Keyword] = &[
    taken("global_defs", "").holding(Context::Global),
    taken("vrrp_instance", "a VIP group in `vips`").holding(Context::Vrrp),
    taken("virtual_server", "one entry each in `services` and `pools`")
        .holding(Context::VirtualServer),
    taken("virtual_server_group", "the service listens on all of the group's addresses").listing(),
    changed("vrrp_sync_group", "all VIP groups of a fleet always move together")
        .holding(Context::SyncGroup),
    taken("vrrp_script", "`track.script` in `agent.toml`").holding(Context::VrrpScript),
    taken("vrrp_track_process", "`track.process` in `agent.toml`").holding(Context::TrackProcess),
    taken("track_process", "`track.process` in `agent.toml`")
        .holding(Context::TrackProcess)
        .newer(),
    taken("track_file", "`track.file` in `agent.toml`").holding(Context::TrackFile),
    taken("vrrp_track_file", "`track.file` in `agent.toml`").holding(Context::TrackFile),
    not("track_group", ROUTES).holding(Context::StaticTrackGroup),
    not("bfd_instance", BFD_NOTE).holding(Context::Bfd),
    idle("garp_group", GARP).holding(Context::GarpGroup),
    idle("linkbeat_interfaces", "applies only to keepalived's link monitoring").listing(),
    idle("linkbeat_use_polling", "applies only to keepalived's link monitoring"),
    idle("interface_up_down_delays", "applies only to keepalived's link monitoring").listing(),
    not("static_ipaddress", "static addresses belong in the system's network configuration")
        .listing(),
    not("static_routes", ROUTES).listing(),
    not("static_rules", ROUTES).listing(),
    not("SSL", "health checks send no client certificate").holding(Context::Ssl),
    not("net_namespace", "start lvs-agent in that network namespace instead"),
    not("net_namespace_ipvs", "lvs-agent programs IPVS in its own network namespace"),
    idle("namespace_with_ipsets", FIREWALL),
    idle("instance", PROCESS_NOTE),
    idle("use_pid_dir", PROCESS_NOTE),
    idle("child_wait_time", PROCESS_NOTE),
    taken("include", "the importer reads the included files in place of this line"),
    taken("includea", "the importer reads the included files in place of this line"),
    taken("includeb", "the importer reads the included files in place of this line"),
    taken("includem", "the importer reads the included files in place of this line"),
    taken("includer", "the importer reads the included files in place of this line"),
    taken("includew", "the importer reads the included files in place of this line"),
];

pub(super) const GLOBAL: &[Keyword] = &[
    changed("router_id", "used as the director's name if several files are given without --node"),
    changed("lvs_id", "used as the director's name if no other is given").old(),
    taken("vrrp_version", "default for `vips[].vrrp.version`"),
    taken("default_interface", "default for `vips[].interface`"),
    taken("lvs_timeouts", "`fleet.ipvs.timeouts`"),
    changed("lvs_sync_daemon", "`fleet.ipvs.sync`; the holder is the sync master"),
    idle("lvs_flush", "lvsmesh never flushes the table: it removes only what it created"),
    idle("lvs_flush_on_stop", "a stopping agent leaves the IPVS table in place"),
    idle("lvs_flush_onstop", "a stopping agent leaves the IPVS table in place"),
    taken("notification_email", "`fleet.notifications.mail.to`").listing(),
    taken("notification_email_from", "`fleet.notifications.mail.from`"),
    taken("smtp_server", "`fleet.notifications.mail.server`"),
    taken("smtp_helo_name", "`fleet.notifications.mail.helo`"),
    changed("smtp_connect_timeout", "`fleet.notifications.mail.timeout`, for the whole delivery"),
    changed("smtp_alert", ALERTS),
    changed("smtp_alert_vrrp", ALERTS),
    changed("smtp_alert_checker", ALERTS),
    not("no_email_faults", ALERTS),
    not("no_checker_emails", ALERTS),
    idle("checker_log_all_failures", "`lvsctl status` shows why a real server is down"),
    not("rs_init_notifies", SCRIPTS),
    not("startup_script", SCRIPTS),
    not("startup_script_timeout", SCRIPTS),
    not("shutdown_script", SCRIPTS),
    not("shutdown_script_timeout", SCRIPTS),
    taken("script_user", "`user` of each script in `agent.toml`"),
    idle("enable_script_security", "scripts that other users can change are always refused"),
    taken("notify_fifo", FIFO),
    not("notify_fifo_script", FIFO_SCRIPT),
    taken("vrrp_notify_fifo", FIFO),
    not("vrrp_notify_fifo_script", FIFO_SCRIPT),
    taken("lvs_notify_fifo", FIFO),
    not("lvs_notify_fifo_script", FIFO_SCRIPT),
    idle("fifo_write_vrrp_states_on_reload", FIFO),
    idle("vrrp_notify_priority_changes", FIFO),
    not("snmp_socket", SNMP),
    not("enable_snmp_keepalived", SNMP),
    not("enable_snmp_vrrp", SNMP),
    not("enable_snmp_checker", SNMP),
    not("enable_snmp_rfc", SNMP),
    not("enable_snmp_rfcv2", SNMP),
    not("enable_snmp_rfcv3", SNMP),
    not("enable_traps", SNMP),
    not("snmp_vrrp_stats_update_interval", SNMP).newer(),
    not("enable_dbus", "no D-Bus: use lvsctl or gRPC"),
    not("dbus_service_name", "no D-Bus: use lvsctl or gRPC"),
    not("dbus_no_interface_name", "no D-Bus: use lvsctl or gRPC").newer(),
    not("vrrp_mcast_group4", "adverts go to 224.0.0.18 (RFC 9568 §5.1.1.2)"),
    not("vrrp_mcast_group6", "adverts always go to ff02::12 (RFC 9568)"),
    changed("vrrp_garp_master_delay", "treated like the same keyword in a vrrp_instance"),
    changed("vrrp_garp_master_repeat", "default for `vips[].garp.repeat`"),
    idle("vrrp_garp_lower_prio_delay", GARP),
    idle("vrrp_garp_lower_prio_repeat", GARP),
    taken("vrrp_garp_master_refresh", "default for `vips[].garp.refresh`"),
    idle("vrrp_garp_master_refresh_repeat", GARP),
    taken("vrrp_garp_interval", "`vips[].garp.interval`"),
    changed(
        "vrrp_gna_interval",
        "`vips[].garp.interval`: the longer of the ARP and NA intervals is used",
    ),
    idle("vrrp_min_garp", GARP),
    idle("vrrp_garp_extra_if", GARP),
    idle("vrrp_vmac_garp_intvl", GARP),
    idle("vrrp_vmac_garp_all_if", GARP).newer(),
    idle("vrrp_down_timer_adverts", ADVERTS),
    idle("vrrp_lower_prio_no_advert", ADVERTS),
    idle("vrrp_higher_prio_send_advert", ADVERTS),
    idle("vrrp_check_unicast_src", ADVERTS),
    idle("vrrp_skip_check_adv_addr", ADVERTS),
    idle("vrrp_strict", ADVERTS),
    idle("vrrp_owner_ignore_adverts", ADVERTS).newer(),
    idle("log_unknown_vrids", ADVERTS),
    not("vrrp_iptables", FIREWALL),
    not("vrrp_ipsets", FIREWALL),
    not("nftables", FIREWALL),
    idle("nftables_priority", FIREWALL),
    idle("nftables_counters", FIREWALL),
    idle("nftables_ifindex", FIREWALL),
    not(
        "nftables_ipvs",
        "lvsmesh creates a service for each address instead of one fwmark service",
    ),
    idle("nftables_ipvs_priority", FIREWALL),
    idle("nftables_ipvs_start_fwmark", FIREWALL),
    idle("disable_local_igmp", "lvsmesh names its macvlan devices itself"),
    idle("vmac_prefix", "lvsmesh names its macvlan devices itself"),
    idle("vmac_addr_prefix", "lvsmesh names its macvlan devices itself"),
    idle(
        "dynamic_interfaces",
        "lvs-agent always tolerates interfaces that appear or disappear at run time",
    ),
    idle(
        "allow_if_changes",
        "lvs-agent always tolerates interfaces that appear or disappear at run time",
    )
    .old(),
    idle("vrrp_startup_delay", "a starting agent holds no VIP until it has the lease"),
    idle("vrrp_delay_after_boot", "a starting agent holds no VIP until it has the lease").newer(),
    idle(
        "timer_expired_backup",
        "a holder that is starved of CPU time loses its lease, so no delay limit is needed",
    )
    .newer(),
    idle(
        "thread_timer_expired",
        "a holder that is starved of CPU time loses its lease, so no delay limit is needed",
    )
    .newer(),
    idle("random_seed", "not applicable: no random values are generated"),
    idle("include_check", "an unreadable file is always reported"),
    idle("reload_check_config", RELOAD),
    idle("reload_time_file", RELOAD),
    idle("reload_repeat", RELOAD),
    idle("reload_file", RELOAD),
];

/// How keepalived's processes run: nothing that a document says.
pub(super) const PROCESS: &[Keyword] = &[
    idle("tmp_config_directory", PROCESS_NOTE),
    idle("config_save_dir", PROCESS_NOTE),
    idle("data_use_instance", PROCESS_NOTE),
    idle("json_version", PROCESS_NOTE).newer(),
    idle("umask", PROCESS_NOTE),
    idle("process_names", PROCESS_NOTE),
    idle("process_name", PROCESS_NOTE),
    idle("vrrp_process_name", PROCESS_NOTE),
    idle("checker_process_name", PROCESS_NOTE),
    idle("lvs_process_name", PROCESS_NOTE),
    idle("bfd_process_name", PROCESS_NOTE),
    idle("max_auto_priority", PROCESS_NOTE),
    idle("min_auto_priority_delay", PROCESS_NOTE),
    idle("vrrp_priority", PROCESS_NOTE),
    idle("checker_priority", PROCESS_NOTE),
    idle("bfd_priority", PROCESS_NOTE),
    idle("vrrp_no_swap", PROCESS_NOTE),
    idle("checker_no_swap", PROCESS_NOTE),
    idle("bfd_no_swap", PROCESS_NOTE),
    idle("vrrp_cpu_affinity", PROCESS_NOTE),
    idle("checker_cpu_affinity", PROCESS_NOTE),
    idle("bfd_cpu_affinity", PROCESS_NOTE),
    idle("vrrp_rt_priority", PROCESS_NOTE),
    idle("checker_rt_priority", PROCESS_NOTE),
    idle("bfd_rt_priority", PROCESS_NOTE),
    idle("vrrp_rlimit_rttime", PROCESS_NOTE),
    idle("checker_rlimit_rttime", PROCESS_NOTE),
    idle("bfd_rlimit_rttime", PROCESS_NOTE),
    idle("vrrp_rlimit_rtime", PROCESS_NOTE),
    idle("checker_rlimit_rtime", PROCESS_NOTE),
    idle("bfd_rlimit_rtime", PROCESS_NOTE),
    idle("vrrp_netlink_cmd_rcv_bufs", BUFFERS),
    idle("vrrp_netlink_cmd_rcv_bufs_force", BUFFERS),
    idle("vrrp_netlink_monitor_rcv_bufs", BUFFERS),
    idle("vrrp_netlink_monitor_rcv_bufs_force", BUFFERS),
    idle("lvs_netlink_cmd_rcv_bufs", BUFFERS),
    idle("lvs_netlink_cmd_rcv_bufs_force", BUFFERS),
    idle("lvs_netlink_monitor_rcv_bufs", BUFFERS),
    idle("lvs_netlink_monitor_rcv_bufs_force", BUFFERS),
    idle("process_monitor_rcv_bufs", BUFFERS),
    idle("process_monitor_rcv_bufs_force", BUFFERS),
    idle("vrrp_rx_bufs_policy", BUFFERS),
    idle("vrrp_rx_bufs_multiplier", BUFFERS),
    // Words that stand outside blocks, which keepalived reads here as well.
    not("net_namespace", "start lvs-agent in that network namespace instead"),
    not("net_namespace_ipvs", "lvs-agent programs IPVS in its own network namespace"),
    idle("namespace_with_ipsets", FIREWALL),
    idle("instance", PROCESS_NOTE),
    idle("use_pid_dir", PROCESS_NOTE),
    idle("child_wait_time", PROCESS_NOTE),
    idle("linkbeat_use_polling", "applies only to keepalived's link monitoring"),
];

pub(super) const TRACK_GROUP: &[Keyword] = &[not("group", ROUTES).listing()];

pub(super) const TRACK_FILE: &[Keyword] = &[
    taken("file", "`track.file.NAME.path`, or `pools[].check.file`"),
    taken("weight", "`track.file.NAME.weight`"),
    changed("init_file", "the file is not created; while it is absent, its value is 0"),
];

pub(super) const BFD: &[Keyword] = &[
    not("neighbor_ip", BFD_NOTE),
    not("neighbour_ip", BFD_NOTE),
    not("source_ip", BFD_NOTE),
    not("min_rx", BFD_NOTE),
    not("min_tx", BFD_NOTE),
    not("idle_tx", BFD_NOTE),
    not("multiplier", BFD_NOTE),
    not("multihop", BFD_NOTE).newer(),
    not("passive", BFD_NOTE),
    not("ttl", BFD_NOTE),
    not("hoplimit", BFD_NOTE),
    not("max_hops", BFD_NOTE),
    not("weight", BFD_NOTE),
    not("vrrp", BFD_NOTE),
    not("checker", BFD_NOTE),
];
