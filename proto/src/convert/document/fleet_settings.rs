//! Conversions for `fleet`, including `fleet.ipvs`.

use std::time::Duration;

use lvsmesh_core::document::Value;
use lvsmesh_core::model::{
    Connections, Failback, Fleet, Ipvs, NoQuorum, Notifications, Sync, SysctlProfile, Sysctls,
    Timeouts,
};

use super::field_values::{
    duration_if_non_zero, enum_keyword, list_value, map_value, number_if_non_zero,
    string_if_non_empty, to_millis,
};
use super::{notifications, service_registration};
use crate::v1;

pub(super) fn to_value(wire: &v1::Fleet) -> Value {
    map_value([
        ("name", string_if_non_empty(&wire.name)),
        ("no_quorum", enum_keyword(wire.no_quorum, "NO_QUORUM_", v1::NoQuorum::as_str_name)),
        ("failback", enum_keyword(wire.failback, "FAILBACK_", v1::Failback::as_str_name)),
        ("ipvs", wire.ipvs.as_ref().map(ipvs_value)),
        ("failback_delay", duration_if_non_zero(wire.failback_delay_ms)),
        ("notifications", wire.notifications.as_ref().map(notifications::to_value)),
        ("publish", Some(list_value(&wire.publish, service_registration::to_value))),
    ])
}

fn ipvs_value(wire: &v1::Ipvs) -> Value {
    let timeouts = |timeouts: &v1::IpvsTimeouts| {
        map_value([
            ("tcp", duration_if_non_zero(timeouts.tcp_ms)),
            ("tcp_fin", duration_if_non_zero(timeouts.tcp_fin_ms)),
            ("udp", duration_if_non_zero(timeouts.udp_ms)),
        ])
    };
    let sync = |sync: &v1::IpvsSync| {
        map_value([
            ("interface", string_if_non_empty(&sync.interface)),
            ("id", number_if_non_zero(sync.id)),
            ("group", string_if_non_empty(&sync.group)),
            ("port", number_if_non_zero(sync.port)),
            ("ttl", number_if_non_zero(sync.ttl)),
            ("maxlen", number_if_non_zero(sync.maxlen)),
        ])
    };
    let sysctl_value = |sysctl: &v1::IpvsSysctl| {
        map_value([
            ("name", string_if_non_empty(&sysctl.name)),
            ("value", Some(Value::Integer(sysctl.value.into()))),
        ])
    };
    let sysctls = |sysctls: &v1::IpvsSysctls| {
        let profile = v1::SysctlProfile::as_str_name;
        map_value([
            ("profile", enum_keyword(sysctls.profile, "SYSCTL_PROFILE_", profile)),
            ("values", Some(list_value(&sysctls.values, sysctl_value))),
        ])
    };
    map_value([
        ("timeouts", wire.timeouts.as_ref().map(timeouts)),
        ("sync", wire.sync.as_ref().map(sync)),
        ("sysctls", wire.sysctls.as_ref().map(sysctls)),
        (
            "connections",
            enum_keyword(wire.connections, "CONNECTIONS_", v1::Connections::as_str_name),
        ),
        ("notrack", wire.notrack.then_some(Value::Bool(true))),
    ])
}

impl From<&Fleet> for v1::Fleet {
    fn from(fleet: &Fleet) -> Self {
        let no_quorum = match fleet.no_quorum {
            NoQuorum::Strict => v1::NoQuorum::Strict,
            NoQuorum::Sticky => v1::NoQuorum::Sticky,
            NoQuorum::VrrpFallback => v1::NoQuorum::VrrpFallback,
            NoQuorum::Auto => v1::NoQuorum::Auto,
        };
        let failback = match fleet.failback {
            Failback::Never => v1::Failback::Never,
            Failback::Delayed(_) => v1::Failback::Delayed,
            Failback::Immediate => v1::Failback::Immediate,
        };
        Self {
            name: fleet.name.clone(),
            no_quorum: no_quorum.into(),
            failback: failback.into(),
            ipvs: (fleet.ipvs != Ipvs::default()).then(|| (&fleet.ipvs).into()),
            failback_delay_ms: fleet.failback.delay().map_or(0, to_millis),
            notifications: (fleet.notifications != Notifications::default())
                .then(|| (&fleet.notifications).into()),
            publish: fleet.publish.iter().map(Into::into).collect(),
        }
    }
}

impl From<&Ipvs> for v1::Ipvs {
    fn from(ipvs: &Ipvs) -> Self {
        let Ipvs { timeouts, sync: daemon, sysctls, connections, notrack } = ipvs;
        let duration = |duration: Option<Duration>| duration.map_or(0, to_millis);
        let sync = |sync: &Sync| v1::IpvsSync {
            interface: sync.interface.clone(),
            id: sync.id.into(),
            group: sync.group.to_string(),
            port: sync.port.into(),
            ttl: sync.ttl.into(),
            maxlen: sync.maxlen.map_or(0, u32::from),
        };
        let value =
            |(name, value): (&&str, &i64)| v1::IpvsSysctl { name: (*name).into(), value: *value };
        let profile = match sysctls.profile {
            SysctlProfile::Kernel => v1::SysctlProfile::Kernel,
            SysctlProfile::Recommended => v1::SysctlProfile::Recommended,
            SysctlProfile::Unset => v1::SysctlProfile::Unspecified,
        };
        let connections = match connections {
            Connections::Drop => v1::Connections::Drop,
            Connections::Keep => v1::Connections::Keep,
        };
        Self {
            timeouts: (*timeouts != Timeouts::default()).then(|| v1::IpvsTimeouts {
                tcp_ms: duration(timeouts.tcp),
                tcp_fin_ms: duration(timeouts.tcp_fin),
                udp_ms: duration(timeouts.udp),
            }),
            sync: daemon.as_ref().map(sync),
            sysctls: (*sysctls != Sysctls::default()).then(|| v1::IpvsSysctls {
                profile: profile.into(),
                values: sysctls.values.iter().map(value).collect(),
            }),
            connections: connections.into(),
            notrack: *notrack,
        }
    }
}
