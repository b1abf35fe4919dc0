//! The IPVS sysctls that lvsmesh sets on directors.
//!
//! [`SYSCTL_RULES`] is the only place that decides them, and the table in `docs/reference/sysctls.md` is generated from
//! it. A sysctl gets the first of these values that exists:
//!
//! 1. that of its first [required](Precedence::Required) rule whose condition holds;
//! 2. the document's, from `values` or else from the profile;
//! 3. that of its first [default](Precedence::Default) rule whose condition holds.
//!
//! The plan is cached. If a condition gets a new input, `incremental.rs` must plan the director again when it changes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::forwarding_setup::NatSettings;
use super::holdings::GroupRoles;
use super::standby_tables::needs_backup_only;
use crate::kernel_diff::RealServerConfig;
use crate::model::{Connections, Document, OnFailure, PoolIndex, Scheduler, SysctlProfile};

/// The name of the sysctl below `net/ipv4/vs/`.
pub const EXPIRE_NODEST_CONN: &str = "expire_nodest_conn";
pub(super) const EXPIRE_QUIESCENT_TEMPLATE: &str = "expire_quiescent_template";

/// The `conn_reuse_mode` with which a SYN is scheduled anew, although the director has seen only the client's FIN.
const RESCHEDULE_AFTER_FIN: Value = Value::Fixed(3);

/// The rules, sorted by sysctl.
#[rustfmt::skip]
pub const SYSCTL_RULES: &[SysctlRule] = {
    use Precedence::{Default, Required};
    use Value::{Fixed, OneBelow, Unchanged};
    &[
        rule("backup_only",             Fixed(1),                Required, COPY_ON_IDLE_REAL_SERVER),
        // Each director runs the backup daemon, and would forward nothing.
        rule("backup_only",             Fixed(0),                Required, COPY),
        rule("backup_only",             Fixed(0),                Required, SYNC_IN_BOTH_ROLES),
        rule("backup_only",             Fixed(1),                Default,  STANDBY_KEEPS_PERSISTENT_SERVICE),
        // The kernel would give a client that reuses a closed port the real server of its old entry. After a drain or a
        // failure, that is not where the next director's hash sends it. With conntrack, rescheduling would drop the
        // SYN.
        rule("conn_reuse_mode",         RESCHEDULE_AFTER_FIN,    Default,  ONLY_HASHING_WITHOUT_CONNTRACK),
        rule("conntrack",               Fixed(1),                Required, SOURCE_NAT),
        rule(EXPIRE_NODEST_CONN,        Fixed(1),                Default,  CONNECTIONS_WITHOUT_PROFILE),
        rule(EXPIRE_NODEST_CONN,        Fixed(1),                Default,  UDP_FLOWS).warns(
            "so that UDP flows leave a dead real server; it also ends TCP connections to a removed real server at \
             their next packet",
        ),
        rule(EXPIRE_QUIESCENT_TEMPLATE, Fixed(1),                Default,  PERSISTENT_DRAIN).warns(
            "so that persistent clients leave a failed real server; they also leave a drained one",
        ),
        // A router may send ICMP errors to any director.
        rule("schedule_icmp",           Fixed(1),                Default,  ROUTED),
        // If the server sends first after a failover, the router's "fragmentation needed" finds no entry yet.
        rule("schedule_icmp",           Fixed(1),                Default,  HASHING_WITH_SLOPPY_TCP),
        // Accept mid-stream packets of connections that started on another director. A router may move a connection at
        // any packet.
        rule("sloppy_sctp",             Fixed(1),                Default,  ROUTED),
        rule("sloppy_sctp",             Fixed(1),                Default,  KEEP_WITHOUT_SYNC),
        rule("sloppy_tcp",              Fixed(1),                Default,  ROUTED),
        rule("sloppy_tcp",              Fixed(1),                Default,  HASHING_AROUND_TAKEOVER),
        // The first packet of a flow is skipped, so that a DNS query costs no record. A TCP connection is established
        // by its second.
        rule("sync_period",             Fixed(2),                Required, COPY_WITH_UDP),
        rule("sync_period",             Fixed(0),                Required, COPY),
        // Sync each connection immediately, then every 10 s while it has traffic. By default the kernel repeats a
        // connection only every 50 packets, so a quiet one would not reach a director that has rebooted.
        rule("sync_period",             Fixed(0),                Default,  ROUTED_WITH_SYNC),
        rule("sync_period",             Fixed(0),                Default,  KEPT_BY_SYNC_WITHOUT_TIMING),
        rule("sync_persist_mode",       Fixed(0),                Required, COPY),
        rule("sync_ports",              Fixed(1),                Required, COPY),
        rule("sync_qlen_max",           Unchanged,               Required, COPY),
        // The kernel would not sync a new entry whose timeout is below both 10 s and this period.
        rule("sync_refresh_period",     Fixed(1),                Required, COPY_WITH_SHORT_TIMEOUT),
        rule("sync_refresh_period",     Fixed(60),               Required, COPY),
        rule("sync_refresh_period",     Fixed(10),               Default,  ROUTED_WITH_SYNC),
        rule("sync_refresh_period",     Fixed(10),               Default,  KEPT_BY_SYNC_WITHOUT_TIMING),
        rule("sync_retries",            Fixed(0),                Required, COPY),
        rule("sync_sock_size",          Fixed(0),                Required, COPY),
        rule("sync_threshold",          Fixed(0),                Required, COPY),
        rule("sync_threshold",          Fixed(0),                Default,  ROUTED_WITH_SYNC),
        // The kernel requires a threshold below the period (`proc_do_sync_threshold`), and its default is 3.
        rule("sync_threshold",          OneBelow("sync_period"), Default,  SHORT_SYNC_PERIOD),
        // The second packet establishes a TCP connection, and the kernel does not sync at the first
        // (`ip_vs_sync_conn_needed`).
        rule("sync_threshold",          Fixed(2),                Default,  KEPT_BY_SYNC),
        rule("sync_version",            Fixed(1),                Required, COPY),
    ]
};

const COPY: Condition = Condition {
    text: "The [copy](../guides/connections.md) runs on the director",
    holds: |inputs| inputs.director.is_some_and(|director| director.roles.runs_copy),
};

const COPY_ON_IDLE_REAL_SERVER: Condition = Condition {
    text: "The copy runs on a standby that is a real server with direct routing or a tunnel, unless there are named \
           failover sets, routed groups, trials or foreign IPVS services",
    holds: |inputs| {
        inputs.director.is_some_and(|Director { roles, real_server_config, .. }| {
            roles.runs_copy
                && roles.allows_backup_only
                && roles.is_idle()
                && !real_server_config.addresses.is_empty()
        })
    },
};

const COPY_WITH_UDP: Condition = Condition {
    text: "The copy runs, and a UDP service lacks `one_packet`",
    holds: |inputs| inputs.meets(COPY) && inputs.meets(UDP_FLOWS),
};

const COPY_WITH_SHORT_TIMEOUT: Condition = Condition {
    text: "The copy runs, and a connection or persistence timeout is 10 s or less",
    holds: |inputs| {
        let timeouts = inputs.document.fleet.ipvs.timeouts;
        let persistence = inputs.document.services.iter().map(|it| it.persistence.timeout);
        let mut all = [timeouts.tcp, timeouts.udp].into_iter().flatten().chain(persistence);
        inputs.meets(COPY) && all.any(|timeout| (1..=10).contains(&timeout.as_secs()))
    },
};

const CONNECTIONS_WITHOUT_PROFILE: Condition = Condition {
    text: "A service lacks `one_packet`, and there is no `profile`",
    holds: |inputs| has_connections_without_profile(inputs.document),
};

const UDP_FLOWS: Condition = Condition {
    text: "A UDP service lacks `one_packet`",
    holds: |inputs| inputs.document.services.iter().any(|it| it.is_udp() && !it.one_packet),
};

const PERSISTENT_DRAIN: Condition = Condition {
    text: "A persistent service has `on_failure: drain`",
    holds: |inputs| {
        let pools = PoolIndex::new(inputs.document);
        inputs.document.services.iter().any(|service| {
            !service.persistence.timeout.is_zero()
                && pools.get(&service.pool).is_some_and(|pool| pool.on_failure == OnFailure::Drain)
        })
    },
};

const SOURCE_NAT: Condition = Condition {
    text: "The director may forward a NAT service with `source_nat`",
    holds: |inputs| inputs.director.is_some_and(|director| director.nat.has_source_nat),
};

const ROUTED: Condition = Condition {
    text: "There is a [routed VIP group](../guides/routed.md)",
    holds: |inputs| inputs.document.routed().next().is_some(),
};

const ROUTED_WITH_SYNC: Condition = Condition {
    text: "`sync`, with a routed VIP group",
    holds: |inputs| inputs.has_sync() && inputs.meets(ROUTED),
};

const SYNC_IN_BOTH_ROLES: Condition = Condition {
    text: "`sync`, with a routed VIP group or a named failover set",
    holds: |inputs| inputs.has_sync() && runs_both_sync_daemons(inputs.document),
};

const KEEP_WITHOUT_SYNC: Condition = Condition {
    text: "`connections: keep` without `sync`",
    holds: |inputs| inputs.connections() == Connections::Keep && !inputs.has_sync(),
};

const HASHING: Condition = Condition {
    text: "Hashing is used",
    holds: |inputs| {
        let mut services = inputs.document.services.iter();
        inputs.meets(KEEP_WITHOUT_SYNC)
            || (inputs.connections() == Connections::Auto
                && services.any(|it| it.is_tcp() && it.scheduler == Scheduler::Mh))
    },
};

const HASHING_AROUND_TAKEOVER: Condition = Condition {
    text: "Hashing is used (`connections: keep` without `sync`, or `auto` with a TCP service that has `mh`), on a \
           standby and [after a takeover](../guides/connections.md#hashing)",
    holds: |inputs| {
        inputs.meets(HASHING) && inputs.director.is_some_and(|it| it.roles.expects_takeover)
    },
};

const HASHING_WITH_SLOPPY_TCP: Condition = Condition {
    text: "Hashing is used, and `sloppy_tcp` is 1",
    holds: |inputs| inputs.meets(HASHING) && inputs.value("sloppy_tcp") == Some(1),
};

const ONLY_HASHING_WITHOUT_CONNTRACK: Condition = Condition {
    text: "Hashing is used, a standby gets no copy, and there is no `sync`, `source_nat` or `conntrack`",
    holds: |inputs| {
        let host = inputs.director.map(|director| &director.roles.copy_host);
        inputs.meets(HASHING)
            && (!inputs.meets(COPY)
                || inputs.meets(ROUTED)
                || host.is_some_and(|it| it.lacks_receiver))
            && !host.is_some_and(|it| it.has_conntrack)
            && !inputs.has_sync()
            && inputs.value("conntrack") != Some(1)
            && !inputs.document.services.iter().any(|it| it.source_nat)
    },
};

const KEPT_BY_SYNC: Condition = Condition {
    text: "`sync` without `connections: drop`",
    holds: |inputs| inputs.has_sync() && inputs.connections().are_kept(),
};

const KEPT_BY_SYNC_WITHOUT_TIMING: Condition = Condition {
    text: "`sync` without `connections: drop`, if you set neither `sync_period` nor `sync_refresh_period`",
    holds: |inputs| {
        inputs.meets(KEPT_BY_SYNC)
            && !inputs.configured.contains_key("sync_period")
            && !inputs.configured.contains_key("sync_refresh_period")
    },
};

const SHORT_SYNC_PERIOD: Condition = Condition {
    text: "`sync_period` is 1 to 3",
    holds: |inputs| matches!(inputs.value("sync_period"), Some(1..=3)),
};

const STANDBY_KEEPS_PERSISTENT_SERVICE: Condition = Condition {
    text: "`sync` without `connections: drop`, on a director that is a real server of a persistent service, unless \
           there are named failover sets, routed groups, trials or foreign IPVS services",
    holds: |inputs| {
        inputs.director.is_some_and(|director| {
            director.roles.allows_backup_only
                && needs_backup_only(inputs.document, director.real_server_config)
        })
    },
};

/// A value that lvsmesh gives a sysctl under a condition.
#[derive(Clone, Copy, Debug)]
pub struct SysctlRule {
    /// The name below `net/ipv4/vs/`.
    pub name: &'static str,
    pub value: Value,
    pub precedence: Precedence,
    pub condition: Condition,
    /// The purpose and the side effect, for a warning about a change that makes the rule apply. That warning says that
    /// the value is 1.
    warning: Option<&'static str>,
}

const fn rule(
    name: &'static str,
    value: Value,
    precedence: Precedence,
    condition: Condition,
) -> SysctlRule {
    SysctlRule { name, value, precedence, condition, warning: None }
}

impl SysctlRule {
    const fn warns(self, warning: &'static str) -> Self {
        Self { warning: Some(warning), ..self }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value {
    Fixed(i64),
    /// One less than the value of another sysctl.
    OneBelow(&'static str),
    /// The kernel's value stays.
    Unchanged,
}

/// Formats the value as Markdown, for the reference.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fixed(value) => write!(f, "{value}"),
            Self::OneBelow(name) => write!(f, "One below `{name}`"),
            Self::Unchanged => f.write_str("Unchanged"),
        }
    }
}

/// Whether a rule or the document decides, if both have a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Precedence {
    /// The document's `values` and its profile override the rule.
    Default,
    /// The rule overrides the document.
    Required,
}

/// When a rule applies.
#[derive(Clone, Copy, Debug)]
pub struct Condition {
    /// The description in the reference, as Markdown.
    pub text: &'static str,
    /// The test. It may read another sysctl's value, if the rules of that one do not read this one's.
    holds: fn(&Inputs<'_>) -> bool,
}

/// The inputs of the conditions that differ between directors.
#[derive(Clone, Copy)]
pub(super) struct Director<'a> {
    pub(super) roles: &'a GroupRoles,
    /// The same node's configuration as a real server.
    pub(super) real_server_config: &'a RealServerConfig,
    pub(super) nat: &'a NatSettings,
}

/// Everything that a condition can read.
struct Inputs<'a> {
    document: &'a Document,
    /// The document's own sysctls, from `values` and the profile.
    configured: BTreeMap<&'static str, i64>,
    /// `None` if the question concerns the whole fleet. No condition on a director then holds.
    director: Option<Director<'a>>,
}

impl<'a> Inputs<'a> {
    fn new(document: &'a Document, director: Option<Director<'a>>) -> Self {
        Self { document, configured: document.fleet.ipvs.sysctls.effective(), director }
    }

    /// Returns the value of a sysctl, or `None` if it is left as it is.
    fn value(&self, name: &str) -> Option<i64> {
        let value = self
            .rule_value(name, Precedence::Required)
            .or_else(|| self.configured.get(name).copied().map(Value::Fixed))
            .or_else(|| self.rule_value(name, Precedence::Default));
        match value? {
            Value::Fixed(value) => Some(value),
            Value::OneBelow(other) => Some(self.value(other)? - 1),
            Value::Unchanged => None,
        }
    }

    fn rule_value(&self, name: &str, precedence: Precedence) -> Option<Value> {
        let rule = SYSCTL_RULES.iter().find(|rule| {
            rule.name == name && rule.precedence == precedence && self.meets(rule.condition)
        });
        rule.map(|rule| rule.value)
    }

    fn meets(&self, condition: Condition) -> bool {
        (condition.holds)(self)
    }

    fn has_sync(&self) -> bool {
        self.document.fleet.ipvs.sync.is_some()
    }

    fn connections(&self) -> Connections {
        self.document.fleet.ipvs.connections
    }
}

/// Returns all IPVS sysctls of a director, including the document's own.
pub(super) fn director_sysctls(
    document: &Document,
    director: Director<'_>,
) -> BTreeMap<&'static str, i64> {
    let inputs = Inputs::new(document, Some(director));
    let with_rules = SYSCTL_RULES.iter().map(|rule| rule.name);
    let names: BTreeSet<&'static str> =
        inputs.configured.keys().copied().chain(with_rules).collect();
    names.into_iter().filter_map(|name| Some((name, inputs.value(name)?))).collect()
}

/// Returns the value of a sysctl whose rules depend only on the document.
pub(super) fn fleet_sysctl(document: &Document, name: &str) -> Option<i64> {
    Inputs::new(document, None).value(name)
}

/// Returns the IPVS sysctls that are enabled under every profile to move clients off a dead real server, each with its
/// purpose and side effect. Omits sysctls that the document sets.
#[must_use]
pub fn implied_sysctls(document: &Document) -> Vec<(&'static str, &'static str)> {
    let inputs = Inputs::new(document, None);
    SYSCTL_RULES
        .iter()
        .filter_map(|rule| {
            let warning = rule.warning?;
            let applies =
                !inputs.configured.contains_key(rule.name) && inputs.meets(rule.condition);
            applies.then_some((rule.name, warning))
        })
        .collect()
}

/// Whether the document names no sysctl profile, and has a service for which IPVS keeps connection entries.
pub(super) fn has_connections_without_profile(document: &Document) -> bool {
    document.fleet.ipvs.sysctls.profile == SysctlProfile::Unset
        && document.services.iter().any(|service| !service.one_packet)
}

/// Whether any director may forward, so that each runs both the master and the backup sync daemon.
pub(super) fn runs_both_sync_daemons(document: &Document) -> bool {
    document.routed().next().is_some() || document.named_sets().next().is_some()
}
