//! Keywords of virtual and real servers.

use super::definition::{Context, Keyword, changed, imported, not_needed, unsupported};

const SCRIPTS_NOTE: &str = "`notify.script` in `agent.toml`";
const ALERTS_NOTE: &str =
    "all recipients get all events; each event is sent once per fleet, not once per director";
const SNMP_NOTE: &str = "`lvsctl snmp` reports the names of services, and none for real servers";

pub(super) const VIRTUAL_SERVER: &[Keyword] = &[
    imported("lb_algo", "`services[].scheduler`"),
    imported("lvs_sched", "`services[].scheduler`"),
    imported("lb_kind", "`services[].forwarding`"),
    imported("lvs_method", "`services[].forwarding`"),
    imported("protocol", "`services[].protocol`"),
    imported("persistence_timeout", "`services[].persistence`"),
    imported("persistence_granularity", "`services[].persistence_netmask`"),
    imported("persistence_engine", "`services[].persistence_engine`"),
    not_needed("nat_mask", "ignored by keepalived since version 1.1").older_versions_only(),
    imported("ops", "`services[].one_packet`"),
    imported("flag-1", "`services[].flags`"),
    imported("flag-2", "`services[].flags`"),
    imported("flag-3", "`services[].flags`"),
    imported("sh-port", "`services[].flags`"),
    imported("sh-fallback", "`services[].flags`"),
    imported("mh-port", "`services[].flags`"),
    imported("mh-fallback", "`services[].flags`"),
    not_needed("hashed", "the kernel sets this flag itself"),
    imported("ip_family", "the address family of a fwmark service"),
    changed("ha_suspend", "health checks run on the leader, which holds the VIPs"),
    imported("omega", "`notify.down_at_stop` in `agent.toml`"),
    imported("quorum", "`pools[].quorum`"),
    imported("hysteresis", "`pools[].hysteresis`"),
    imported("quorum_up", SCRIPTS_NOTE),
    imported("quorum_down", SCRIPTS_NOTE),
    imported("sorry_server", "`pools[].sorry`, a pool of its own"),
    unsupported(
        "sorry_server_inhibit",
        "a sorry server is removed from the table when the pool recovers",
    ),
    imported("sorry_server_lvs_method", "`forwarding` of the sorry server"),
    imported("weight", "default `weight` of the real servers"),
    imported("virtualhost", "`pools[].check.host`, or a `Host` header"),
    changed("smtp_alert", ALERTS_NOTE),
    not_needed("snmp_name", SNMP_NOTE),
    imported("real_server", "`pools[].real_servers`").with_block(Context::RealServer),
];

pub(super) const REAL_SERVER: &[Keyword] = &[
    imported("weight", "`weight`"),
    imported("lvs_method", "`forwarding`"),
    imported("lb_kind", "`forwarding`").newer_versions_only(),
    imported("uthreshold", "`upper_threshold`"),
    imported("lthreshold", "`lower_threshold`"),
    imported("notify_up", SCRIPTS_NOTE),
    imported("notify_down", SCRIPTS_NOTE),
    imported("virtualhost", "`pools[].check.host`, or a `Host` header"),
    changed("smtp_alert", ALERTS_NOTE),
    not_needed("snmp_name", SNMP_NOTE),
    imported("TCP_CHECK", "`pools[].check`").with_block(Context::Tcp),
    imported("HTTP_GET", "`pools[].check` of kind `http`").with_block(Context::Http),
    imported(
        "SSL_GET",
        "`pools[].check` of kind `https`, with `verify: false`; no CBC, RSA or DHE cipher suites",
    )
    .with_block(Context::Http),
    imported("SMTP_CHECK", "`pools[].check` of kind `smtp`").with_block(Context::Smtp),
    imported("DNS_CHECK", "`pools[].check` of kind `dns`").with_block(Context::Dns),
    imported("MISC_CHECK", "`pools[].check` of kind `command`").with_block(Context::Misc),
    unsupported("BFD_CHECK", "no BFD check: the real server is kept without it")
        .with_block(Context::BfdCheck),
    imported("PING_CHECK", "`pools[].check` of kind `ping`").with_block(Context::Ping),
    imported("UDP_CHECK", "`pools[].check` of kind `udp`").with_block(Context::Udp),
    imported("FILE_CHECK", "`pools[].check` of kind `file`, if its weight is 0")
        .with_block(Context::FileCheck),
];

/// Defaults that the health checks of a virtual or real server inherit.
pub(super) const CHECK_DEFAULTS: &[Keyword] = &[
    imported("delay_loop", "`pools[].check.interval`"),
    imported("connect_timeout", "`pools[].check.timeout`"),
    imported("retry", "`pools[].check.retries`"),
    imported("delay_before_retry", "`pools[].check.delay_before_retry`"),
    not_needed("warmup", "probes are spread over the interval automatically"),
    imported("alpha", "`pools[].new_servers: down`"),
    imported("inhibit_on_failure", "`pools[].on_failure: drain`"),
];
