//! Words of virtual and real servers.

use super::definition::{Context, Keyword, changed, idle, not, taken};

const SCRIPTS: &str = "`notify.script` in `agent.toml`";
const ALERTS: &str =
    "all recipients get all events; each event is sent once per fleet, not once per director";
const SNMP: &str = "no SNMP: metrics are labelled with the names of services and pools";

pub(super) const VIRTUAL: &[Keyword] = &[
    taken("lb_algo", "`services[].scheduler`"),
    taken("lvs_sched", "`services[].scheduler`"),
    taken("lb_kind", "`services[].forwarding`"),
    taken("lvs_method", "`services[].forwarding`"),
    taken("protocol", "`services[].protocol`"),
    taken("persistence_timeout", "`services[].persistence`"),
    taken("persistence_granularity", "`services[].persistence_netmask`"),
    taken("persistence_engine", "`services[].persistence_engine`"),
    idle("nat_mask", "ignored by keepalived since version 1.1").old(),
    taken("ops", "`services[].one_packet`"),
    taken("flag-1", "`services[].flags`"),
    taken("flag-2", "`services[].flags`"),
    taken("flag-3", "`services[].flags`"),
    taken("sh-port", "`services[].flags`"),
    taken("sh-fallback", "`services[].flags`"),
    taken("mh-port", "`services[].flags`"),
    taken("mh-fallback", "`services[].flags`"),
    idle("hashed", "the kernel sets this flag itself"),
    taken("ip_family", "the address family of a fwmark service"),
    changed("ha_suspend", "health checks run on the leader, which holds the VIPs"),
    idle("omega", "a stopping agent does not remove real servers"),
    taken("quorum", "`pools[].quorum`"),
    taken("hysteresis", "`pools[].hysteresis`"),
    taken("quorum_up", SCRIPTS),
    taken("quorum_down", SCRIPTS),
    taken("sorry_server", "`pools[].sorry`, a pool of its own"),
    not("sorry_server_inhibit", "a sorry server is removed from the table when the pool recovers"),
    taken("sorry_server_lvs_method", "`forwarding` of the sorry server"),
    taken("weight", "default `weight` of the real servers"),
    taken("virtualhost", "`pools[].check.host`"),
    changed("smtp_alert", ALERTS),
    idle("snmp_name", SNMP),
    taken("real_server", "`pools[].real_servers`").holding(Context::RealServer),
];

pub(super) const REAL: &[Keyword] = &[
    taken("weight", "`weight`"),
    taken("lvs_method", "`forwarding`"),
    taken("lb_kind", "`forwarding`").newer(),
    taken("uthreshold", "`upper_threshold`"),
    taken("lthreshold", "`lower_threshold`"),
    taken("notify_up", SCRIPTS),
    taken("notify_down", SCRIPTS),
    taken("virtualhost", "`pools[].check.host`"),
    changed("smtp_alert", ALERTS),
    idle("snmp_name", SNMP),
    taken("TCP_CHECK", "`pools[].check`").holding(Context::Tcp),
    taken("HTTP_GET", "`pools[].check` of kind `http`").holding(Context::Http),
    taken(
        "SSL_GET",
        "`pools[].check` of kind `https`, with `verify: false`; no CBC, RSA or DHE cipher suites",
    )
    .holding(Context::Http),
    taken("SMTP_CHECK", "`pools[].check` of kind `smtp`").holding(Context::Smtp),
    taken("DNS_CHECK", "`pools[].check` of kind `dns`").holding(Context::Dns),
    taken("MISC_CHECK", "`pools[].check` of kind `command`").holding(Context::Misc),
    not("BFD_CHECK", "no BFD check: the real server is kept without it").holding(Context::BfdCheck),
    taken("PING_CHECK", "`pools[].check` of kind `ping`").holding(Context::Ping),
    taken("UDP_CHECK", "`pools[].check` of kind `udp`").holding(Context::Udp),
    taken("FILE_CHECK", "`pools[].check` of kind `file`, if its weight is 0")
        .holding(Context::FileCheck),
];

/// Defaults for the checks inside.
pub(super) const TIMING: &[Keyword] = &[
    taken("delay_loop", "`pools[].check.interval`"),
    taken("connect_timeout", "`pools[].check.timeout`"),
    taken("retry", "`pools[].check.retries`"),
    taken("delay_before_retry", "`pools[].check.delay_before_retry`"),
    idle("warmup", "probes are spread over the interval automatically"),
    taken("alpha", "`pools[].new_servers: down`"),
    taken("inhibit_on_failure", "`pools[].on_failure: drain`"),
];
