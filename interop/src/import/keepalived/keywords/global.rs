//! Words outside VRRP instances and virtual servers.

use super::keyword::{Context, Word, changed, idle, not, taken};

const ALERTS: &str = "whoever gets mail is told everything, once for the whole fleet";
const SCRIPTS: &str =
    "no script is run at these times: use a systemd unit, or `notify.script` in `agent.toml`";
const SNMP: &str = "no SNMP: metrics are on the agent's Prometheus page and go out over OTLP";
const FIFO: &str = "`notify.fifo` in `agent.toml`";
const FIFO_SCRIPT: &str =
    "`notify.fifo` in `agent.toml` starts no reader: run it as a service of its own";
const ROUTES: &str = "routes and rules that do not move stay in the system's network configuration";
const PROCESS_NOTE: &str = "how keepalived's own processes run";
const RELOAD: &str =
    "`lvsctl apply` changes the whole fleet at once and is refused whole if it is wrong";
const FIREWALL: &str = "lvsmesh uses no firewall rules of its own";
const GARP: &str = "the holder's gratuitous ARP has a schedule of its own";
const ADVERTS: &str = "lvsmesh announces itself by VRRP but is not governed by it";
const BUFFERS: &str = "sizes of keepalived's own sockets";
const BFD_NOTE: &str = "no BFD: a dead holder is noticed when its lease runs out";

pub(super) const TOP: &[Word] = &[
    taken("global_defs", "").holding(Context::Global),
    taken("vrrp_instance", "a VIP group in `vips`").holding(Context::Vrrp),
    taken("virtual_server", "`services` and a pool").holding(Context::VirtualServer),
    taken("virtual_server_group", "the service is on all of its addresses").listing(),
    changed("vrrp_sync_group", "all VIP groups of a fleet move together anyway")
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
    idle("linkbeat_interfaces", "how keepalived watches links").listing(),
    idle("linkbeat_use_polling", "how keepalived watches links"),
    idle("interface_up_down_delays", "how keepalived watches links").listing(),
    not(
        "static_ipaddress",
        "addresses that do not move stay in the system's network configuration",
    )
    .listing(),
    not("static_routes", ROUTES).listing(),
    not("static_rules", ROUTES).listing(),
    not("SSL", "probes show no certificate").holding(Context::Ssl),
    not("net_namespace", "start lvs-agent in that network namespace instead"),
    not("net_namespace_ipvs", "lvs-agent programs IPVS in its own network namespace"),
    idle("namespace_with_ipsets", FIREWALL),
    idle("instance", PROCESS_NOTE),
    idle("use_pid_dir", PROCESS_NOTE),
    idle("child_wait_time", PROCESS_NOTE),
    taken("include", "the file's lines are read in its place"),
    taken("includea", "the file's lines are read in its place"),
    taken("includeb", "the file's lines are read in its place"),
    taken("includem", "the file's lines are read in its place"),
    taken("includer", "the file's lines are read in its place"),
    taken("includew", "the file's lines are read in its place"),
];

pub(super) const GLOBAL: &[Word] = &[
    changed(
        "router_id",
        "names the director if several files are given and no --node names this one",
    ),
    changed("lvs_id", "names the director where a name is needed and none is given").old(),
    taken("vrrp_version", "`vips[].vrrp.version`, where the instance says none"),
    taken("default_interface", "`vips[].interface`, where the instance says none"),
    taken("lvs_timeouts", "`fleet.ipvs.timeouts`"),
    changed("lvs_sync_daemon", "`fleet.ipvs.sync`: follows whoever holds the VIPs"),
    idle("lvs_flush", "lvsmesh never flushes: it takes away only what it made"),
    idle("lvs_flush_on_stop", "an agent that stops leaves the table as it is"),
    idle("lvs_flush_onstop", "an agent that stops leaves the table as it is"),
    taken("notification_email", "`fleet.notifications.mail.to`").listing(),
    taken("notification_email_from", "`fleet.notifications.mail.from`"),
    taken("smtp_server", "`fleet.notifications.mail.server`"),
    taken("smtp_helo_name", "`fleet.notifications.mail.helo`"),
    changed("smtp_connect_timeout", "`fleet.notifications.mail.timeout`, of the whole delivery"),
    changed("smtp_alert", ALERTS),
    changed("smtp_alert_vrrp", ALERTS),
    changed("smtp_alert_checker", ALERTS),
    not("no_email_faults", ALERTS),
    not("no_checker_emails", ALERTS),
    idle("checker_log_all_failures", "`lvsctl status` says why a real server is down"),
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
    not("enable_dbus", "no D-Bus: lvsctl and gRPC have its verbs"),
    not("dbus_service_name", "no D-Bus: lvsctl and gRPC have its verbs"),
    not("dbus_no_interface_name", "no D-Bus: lvsctl and gRPC have its verbs").newer(),
    not("vrrp_mcast_group4", "adverts go to 224.0.0.18 (RFC 9568 §5.1.1.2)"),
    not("vrrp_mcast_group6", "adverts go to the group of RFC 9568"),
    changed("vrrp_garp_master_delay", "as in an instance"),
    changed("vrrp_garp_master_repeat", "`vips[].garp.repeat`, where the instance says none"),
    idle("vrrp_garp_lower_prio_delay", GARP),
    idle("vrrp_garp_lower_prio_repeat", GARP),
    taken("vrrp_garp_master_refresh", "`vips[].garp.refresh`, where the instance says none"),
    idle("vrrp_garp_master_refresh_repeat", GARP),
    taken("vrrp_garp_interval", "`vips[].garp.interval`"),
    changed("vrrp_gna_interval", "`vips[].garp.interval`: the longer of both"),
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
        "lvsmesh makes a service for each address instead of one for a firewall mark",
    ),
    idle("nftables_ipvs_priority", FIREWALL),
    idle("nftables_ipvs_start_fwmark", FIREWALL),
    idle("disable_local_igmp", "lvsmesh names its macvlan devices itself"),
    idle("vmac_prefix", "lvsmesh names its macvlan devices itself"),
    idle("vmac_addr_prefix", "lvsmesh names its macvlan devices itself"),
    idle("dynamic_interfaces", "an agent waits for its interfaces"),
    idle("allow_if_changes", "an agent waits for its interfaces").old(),
    idle("vrrp_startup_delay", "an agent that starts holds nothing until it has won the lease"),
    idle("vrrp_delay_after_boot", "an agent that starts holds nothing until it has won the lease")
        .newer(),
    idle("timer_expired_backup", "a holder that was not scheduled in time has lost its lease")
        .newer(),
    idle("thread_timer_expired", "a holder that was not scheduled in time has lost its lease")
        .newer(),
    idle("random_seed", "no random numbers are made here"),
    idle("include_check", "a file that cannot be read is reported"),
    idle("reload_check_config", RELOAD),
    idle("reload_time_file", RELOAD),
    idle("reload_repeat", RELOAD),
    idle("reload_file", RELOAD),
];

/// How keepalived's processes run: nothing that a document says.
pub(super) const PROCESS: &[Word] = &[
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
    idle("linkbeat_use_polling", "how keepalived watches links"),
];

pub(super) const TRACK_GROUP: &[Word] = &[not("group", ROUTES).listing()];

pub(super) const TRACK_FILE: &[Word] = &[
    taken("file", "`track.file.NAME.path`, or `pools[].check.file`"),
    taken("weight", "`track.file.NAME.weight`"),
    changed("init_file", "the file is not created; while it is absent, its value is 0"),
];

pub(super) const BFD: &[Word] = &[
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
